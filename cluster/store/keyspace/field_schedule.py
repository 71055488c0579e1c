"""The schedule of a database's hashes with expiring fields: which hash has the next field to delete.

A hash has an entry while one of its fields has an expiry time. No field expires before the entry's time. An entry may
outlive its key while the hash waits to be freed, so readers compare it with the stored value.

A hash owns its entry, and the entry leaves the schedule when it is freed. The many ways in which a key is deleted,
replaced or evicted therefore need no check for expiring fields.

Units: Unix ms.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from cluster.base.native.members import RankedTable

_SERIALS: Final = count()
_SERIAL_BYTES: Final = 8


class ScheduleEntry:
    """The entry of a hash in a schedule. Its name differs from that of an earlier hash with the same key."""

    __slots__ = ("name", "schedule")

    def __init__(self, schedule: RankedTable, key: bytes) -> None:
        self.name = next(_SERIALS).to_bytes(_SERIAL_BYTES, "big") + key
        self.schedule = schedule

    def __del__(self) -> None:
        self.schedule.discard(self.name)


def key_of(name: bytes) -> bytes:
    """Return the key in the name of an entry."""
    return name[_SERIAL_BYTES:]
