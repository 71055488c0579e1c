"""Finds the hash slot that a glob pattern is confined to, and a hash tag that maps to a given slot."""

from __future__ import annotations

import re
import string
from functools import cache
from itertools import product
from typing import Final

from cluster.slots.hashing import key_slot

_LITERAL_START: Final = re.compile(rb"[^*?[\\]*")
_HASH_TAG: Final = re.compile(rb"[^{]*\{[^}]+\}")
_CHARACTERS: Final = (string.digits + string.ascii_uppercase + string.ascii_lowercase).encode()


def pattern_slot(pattern: bytes) -> int | None:
    """Return the slot of all keys that match a glob pattern; None if they can be in several slots."""
    start = _LITERAL_START.match(pattern)
    assert start is not None
    return key_slot(start[0]) if start[0] == pattern or _HASH_TAG.match(start[0]) else None


def tag_of_slot(slot: int) -> bytes:
    """Return a short text of letters and digits that hashes to ``slot``."""
    # A CRC is linear: that of a text is the XOR of those of its start (followed by zeros) and of its end.
    ends = _ends()
    starts = (bytes(start) for length in range(3) for start in product(_CHARACTERS, repeat=length))
    return next(start + end for start in starts if (end := ends.get(slot ^ key_slot(start + b"\0\0"))))


@cache
def _ends() -> dict[int, bytes]:
    """Return texts of two characters by their slots."""
    return {key_slot(end): end for end in map(bytes, product(_CHARACTERS[::-1], repeat=2))}
