"""The ids of stream entries: integers of 128 bits, the milliseconds in the upper half, the sequence in the lower.

Ids must not be keys of a dict or members of a set. Python's hash of an id is 8 * milliseconds + sequence, so the ids of
a busy stream collide.
"""

from __future__ import annotations

from typing import Final

StreamId = int

MAX_PART: Final = (1 << 64) - 1
MAX_ID: Final = (1 << 128) - 1


def make_id(milliseconds: int, sequence: int) -> StreamId:
    """Build an id from two numbers of 64 bits."""
    return milliseconds << 64 | sequence
