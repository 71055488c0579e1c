"""Resume points: the replication ids and offsets that all identify exactly the current data set.

Pings, log markers and elections change the offset or the id, but not the data. Members of a durable shard that stop one
after another therefore hold equal data at different positions. They all know the position of the last write, so they
can resume from there without a full sync.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

WITHOUT_WRITES: Final = re.compile(
    rb"(?:\*1\r\n\$4\r\nPING\r\n|\*3\r\n\$8\r\nREPLCONF\r\n\$6\r\nGETACK\r\n\$\d+\r\n[^\r]*\r\n"
    rb"|\*5\r\n\$8\r\nREPLCONF\r\n\$6\r\nGETACK\r\n\$1\r\n\*\r\n\$4\r\nFACK\r\n\$1\r\n1\r\n)+"
)
"""The pattern of a part of the stream that has only pings, log markers and requests for acknowledgements."""


class ResumePoint(NamedTuple):
    """A replication id, an offset, and the database that the stream has selected there."""

    replid: str
    offset: int
    database: int = 0


class ResumePoints:
    """The resume points that a server knows besides its current offset."""

    def __init__(self) -> None:
        self._last_write = ResumePoint("", 0)
        self._idle_until = -1
        """The offset up to which no write has followed ``_last_write``."""
        self._later: ResumePoint | None = None
        self.master_is_restarted = False
        """True if the elected master's stream begins behind its last write, as after a restart."""

    def note_idle(self, replid: str, offset: int, size_bytes: int) -> None:
        """Note that bytes without a write follow ``offset``."""
        if offset != self._idle_until:
            self._last_write = ResumePoint(replid, offset)
        self._idle_until = offset + size_bytes
        self._later = None

    def forget(self) -> None:
        """Forget all resume points, because the data set or its history is replaced."""
        self._idle_until, self._later = -1, None

    def restore(self, last_write: ResumePoint, offset: int, later: ResumePoint | None) -> None:
        """Note that the data set at the current ``offset`` is that of the two resume points."""
        self._last_write, self._idle_until, self._later = last_write, offset, later

    def last_write(self, replid: str, offset: int) -> ResumePoint:
        """Return the earliest known resume point with the data set of the present one."""
        return self._last_write if offset == self._idle_until else ResumePoint(replid, offset)

    def later(self, offset: int) -> ResumePoint | None:
        """Return the resume point from which this server has gone back, unless the stream has grown since."""
        return self._later if offset == self._idle_until else None
