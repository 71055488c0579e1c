"""The places in replication streams that have the present data set. A member of a durable shard continues from one.

Role        Pings, marks and elections move the offset and change the replication id, but not the data. So members that
            stop one after the other know equal data by different places. They all know the place of the last write.
Invariants  Each place here names exactly the present data set.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

WITHOUT_WRITES: Final = re.compile(
    rb"(?:\*1\r\n\$4\r\nPING\r\n|\*3\r\n\$8\r\nREPLCONF\r\n\$6\r\nGETACK\r\n\$\d+\r\n[^\r]*\r\n)+"
)
"""The pattern of a part of the stream that has only pings, marks and requests for acknowledgements."""


class ResumePoint(NamedTuple):
    """A history, the offset of a byte in it, and the database that is selected behind that byte."""

    replid: str
    offset: int
    database: int = 0


class ResumePoints:
    """The places that one server knows beside its present offset."""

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
        """Forget all places, because the data set or its history is replaced."""
        self._idle_until, self._later = -1, None

    def restore(self, last_write: ResumePoint, offset: int, later: ResumePoint | None) -> None:
        """Note that the data set at the present ``offset`` is that of the two places."""
        self._last_write, self._idle_until, self._later = last_write, offset, later

    def last_write(self, replid: str, offset: int) -> ResumePoint:
        """Return the earliest known place with the data set of the present one."""
        return self._last_write if offset == self._idle_until else ResumePoint(replid, offset)

    def later(self, offset: int) -> ResumePoint | None:
        """Return the place from which this server has gone back, unless the stream has grown since."""
        return self._later if offset == self._idle_until else None
