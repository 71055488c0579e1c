"""The names of the clients' keys."""

from __future__ import annotations

import itertools
from typing import Final

from cluster.slots.hashing import key_slot

_TAGS: Final[dict[int, bytes]] = {}
_CANDIDATES: Final = (b"{%d}" % number for number in itertools.count())


def tag_of(slot: int) -> bytes:
    """Return a hash tag of the slot."""
    while slot not in _TAGS:
        tag = next(_CANDIDATES)
        _TAGS.setdefault(key_slot(tag), tag)
    return _TAGS[slot]
