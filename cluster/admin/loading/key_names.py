"""A set of key names that takes about ten bytes for each, however long they are."""

from __future__ import annotations

import zlib
from collections import defaultdict
from typing import Final

_BUCKETS: Final = 1 << 15


class KeyNames:
    """Hashes of 79 bits. Among a billion names, two have the same one with a chance of about one in a million."""

    def __init__(self) -> None:
        self._buckets: dict[int, bytearray] = defaultdict(bytearray)

    def add(self, database: int, key: bytes) -> bool:
        """Add a name. Return False if the set has it already."""
        bucket, digest = self._place(database, key)
        if digest in bucket:
            return False
        bucket += digest
        return True

    def has(self, database: int, key: bytes) -> bool:
        bucket, digest = self._place(database, key)
        return digest in bucket

    def _place(self, database: int, key: bytes) -> tuple[bytearray, bytes]:
        return self._buckets[zlib.crc32(key) % _BUCKETS], (hash(key) ^ database).to_bytes(8, signed=True)
