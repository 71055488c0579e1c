"""The keys of the clients. Each slot in use has a log: a string to which every write appends its own number.

So a lost, doubled or invented write can be recognised, and the reply to a write tells its place among the others.
"""

from __future__ import annotations

import functools
import itertools
from typing import Final

from cluster.slots.hashing import SLOT_COUNT, key_slot

SLOTS_WITH_KEYS: Final = range(0, SLOT_COUNT, 700)
"""The slots to which clients write."""
ENTRY_BYTES: Final = 7

_TAGS: Final[dict[int, bytes]] = {}
_CANDIDATES: Final = (b"{%d}" % number for number in itertools.count())


def tag_of(slot: int) -> bytes:
    """Return a hash tag of the slot."""
    while slot not in _TAGS:
        tag = next(_CANDIDATES)
        _TAGS.setdefault(key_slot(tag), tag)
    return _TAGS[slot]


@functools.cache
def log_key(slot: int) -> bytes:
    return tag_of(slot) + b"log"


def entry(number: int) -> bytes:
    """Return the bytes that a write appends to its log."""
    return b"%6d," % number


def numbers_in(log: object) -> list[int]:
    """Return the numbers in a log, which may be missing."""
    assert log is None or isinstance(log, bytes | bytearray)
    return list(map(int, log.split(b",")[:-1])) if log else []
