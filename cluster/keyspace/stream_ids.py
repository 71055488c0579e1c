"""The ids of stream entries: integers of 128 bits, the milliseconds in the upper half, the sequence in the lower.

Ids must not be keys of a dict or members of a set. Python's hash of an id is 8 * milliseconds + sequence, so the ids of
a busy stream collide.
"""

from __future__ import annotations

from typing import Final

StreamId = int

MAX_PART: Final = (1 << 64) - 1
MAX_ID: Final = (1 << 128) - 1
_SMALL: Final = 1 << 60


def make_id(milliseconds: int, sequence: int) -> StreamId:
    """Build an id from two numbers of 64 bits."""
    return milliseconds << 64 | sequence


def as_int64(difference: int) -> int:
    """Convert a number to a signed 64-bit integer; greater numbers overflow as in C."""
    if -_SMALL < difference < _SMALL:  # The arithmetic of large numbers is slow.
        return difference
    return ((difference + (1 << 63)) & MAX_PART) - (1 << 63)
