"""A set of key names that takes about ten bytes for each, however long they are."""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Iterable
from typing import Final
from zlib import crc32

_BUCKETS: Final = 1 << 15
_pack: Final = struct.Struct("<q").pack


class KeyNames:
    """Hashes of 79 bits. Among a billion names, two have the same one with a chance of about one in a million."""

    def __init__(self) -> None:
        self._buckets: dict[int, bytearray] = defaultdict(bytearray)

    def add(self, database: int, keys: Iterable[bytes]) -> list[bytes]:
        """Add names. Return those that the set has had already."""
        buckets, known = self._buckets, []
        for key in keys:
            bucket, digest = buckets[crc32(key) % _BUCKETS], _pack(hash(key) ^ database)
            if bucket.find(digest) < 0:
                bucket += digest
            else:
                known.append(key)
        return known

    def lacking(self, database: int, keys: Iterable[bytes]) -> list[bytes]:
        buckets = self._buckets
        return [key for key in keys if buckets[crc32(key) % _BUCKETS].find(_pack(hash(key) ^ database)) < 0]
