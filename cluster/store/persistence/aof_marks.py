"""Writes the marks by which an append-only file names its own position in the replication stream.

A *heading* has the whole replication history. A *mark* has only an offset. Each describes the data set at the end of
the ``length`` bytes that follow it, so whatever part of a write survives a power cut has its description before it:

    PING "hashslot <its place in the file> <length> <has SELECT> <offset or -> <base> <data source or -> <history>"
    PING "@ <length> <has SELECT> <offset>"

Most writes need neither, because the file and the stream advance by the same bytes. Suppose that a mark says 1000, and
two SETs of 45 bytes follow without one. The file then ends at offset 1090. If the master next sends its replicas a PING
of 14 bytes, the third SET gets a mark that says 1149.

A write with a SELECT always gets a mark. Redis, Valkey and earlier releases begin their first write with SELECT, so the
reader (aof_position.py) can tell their commands from ours.

Both are commands, and not ``#`` annotations, because those programs append to a torn annotation. It then swallows the
header of their first command, and their next start fails.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, final

from cluster.store.replication.feed import ReplicationFeed
from cluster.store.replication.history import ReplicationHistory

PING: Final = b"*2\r\n$4\r\nPING\r\n$"
HEADING: Final = b"hashslot"
MARK: Final = b"@"
_BEGINNINGS: Final = (HEADING + b" ", MARK + b" ")
NONE: Final = "-"
HEADING_INTERVAL_BYTES: Final = 256 << 10
"""A heading is repeated after this much, so that a start finds one near the end of the file."""


class Position(NamedTuple):
    """What the data files say about their data set."""

    history: ReplicationHistory = ReplicationHistory()
    data_source: str = ""
    """See :attr:`ReplicationState.data_source`."""


def is_mark(argv: list[bytes]) -> bool:
    """Return whether a command is a heading or a mark. Other PINGs carry data, such as the migration ledger."""
    return len(argv) == 2 and argv[0] == b"PING" and argv[1].startswith(_BEGINNINGS)


def encode_ping(text: bytes) -> bytes:
    return b"%b%d\r\n%b\r\n" % (PING, len(text), text)


@final
class AofMarks:
    """``describe`` returns the present history, and whether the next writes may leave its position where it is."""

    def __init__(self, feed: ReplicationFeed, describe: Callable[[], tuple[ReplicationHistory, bool]]) -> None:
        self._feed = feed
        self._state = feed.state
        self._describe = describe
        self._replid = self._data_source = ""
        self._is_counted = False
        """True if a stream counts the writes. Otherwise the file has a position only at its headings."""
        self._offset = 0
        """The offset at which a reader will find the file to end."""
        self._heading_due_at = self._unmarked_until = 0
        self._has_history = False
        self.base = NONE
        """The fingerprint of the base file. The headings do not count beside a backup that has taken its place."""
        self.ending: Position | None = None
        """What the file is known to say, until the next command."""
        self.has_new_history = False
        """True if the last write has begun with a heading that must be fsynced, whatever appendfsync says."""

    @property
    def is_outdated(self) -> bool:
        """True if the last heading no longer describes the data set, apart from the offset."""
        state = self._state
        if state.replid != self._replid or state.data_source != self._data_source:
            return True
        return self._is_counted == (self._feed.backlog is None)

    def invalidate(self) -> None:
        """Let the next write begin with a heading."""
        self._replid = ""

    def file_was_read(self, ending: Position) -> None:
        """Note the position that the file gives at the start, so that no heading repeats it."""
        self.ending = ending

    def forget_file(self) -> None:
        """Assume nothing about the file, because it is new or a write has failed."""
        self._replid, self.ending = "", None

    def before_write(self, place: int, length: int, has_select: bool) -> bytes:
        """Return what precedes ``length`` bytes of commands that bring the file up to the present data set."""
        state = self._state
        # Each event-loop iteration with a write comes here, so the usual case is first, and calls nothing.
        # The stream of a durable shard has log markers, which are no writes, even if their size happens to match.
        if place < self._unmarked_until and state.replid == self._replid and state.data_source == self._data_source:
            if state.master_repl_offset - self._offset == length and not has_select and state.required_replid is None:
                self._offset += length
                return b""
            if not self._is_counted and self._feed.backlog is None:
                return b""
        if not length:
            return b""
        self.ending, self.has_new_history = None, False
        if place >= self._heading_due_at or self.is_outdated or state.master_repl_offset < self._offset:
            heading = self._heading(place, length, has_select)
            self._unmarked_until = self._heading_due_at
            return heading
        self._unmarked_until = self._heading_due_at
        if not self._is_counted:
            return b""
        self._offset = max(self._offset, state.last_write.offset)
        return encode_ping(b"%b %d %d %d" % (MARK, length, has_select, self._offset))

    def heading_alone(self, place: int) -> bytes:
        """Return a heading for a file that has the whole data set, or nothing if it would add nothing."""
        ending, self._unmarked_until = self.ending, 0
        heading = self._heading(place, 0, False)
        self.ending = Position(self._describe()[0], self._data_source)
        if self.ending != ending:
            return heading
        self._heading_due_at = 0  # The next write still needs one.
        return b""

    def _heading(self, place: int, length: int, has_select: bool) -> bytes:
        state, self.has_new_history = self._state, self.is_outdated
        history, is_pinned = self._describe()
        self._replid, self._data_source, self._offset = state.replid, state.data_source, state.master_repl_offset
        self._is_counted = self._feed.backlog is not None
        self._has_history = self._has_history or len(history.ancestors) > 0
        self._heading_due_at = 0 if is_pinned and self._has_history else place + HEADING_INTERVAL_BYTES
        if not self._has_history:
            return b""
        offset = str(self._offset) if self._is_counted else NONE
        text = f" {place} {length} {has_select:d} {offset} {self.base} {state.data_source or NONE} {history}"
        return encode_ping(HEADING + text.encode())
