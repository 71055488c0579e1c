"""Metadata about a master's replication stream, which lost_writes.py needs and cannot derive from the backlog.

It holds the offsets of:

* database changes, because the last SELECT may have left the backlog;
* deletions by expiry or eviction, because they look like a client's DEL;
* keys imported by an atomic slot migration, because the source still has them.

Entries for bytes that have left the backlog are dropped whenever the number of entries has doubled.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from typing import Final

from cluster.store.keyspace.effects import Housekeeping
from cluster.store.replication.unit_encoding import NO_DATABASE, encode_command

_ENTRIES_MIN: Final = 1024


class StreamMetadata:
    """The metadata of a stream from ``first_offset`` on."""

    def __init__(self, first_offset: int) -> None:
        self.first_offset = first_offset
        self.database = NO_DATABASE
        """The database of the last write."""
        self.is_crowded = False
        """True when it is time for :meth:`drop_before`."""
        self._change_offsets = array("q")
        self._change_databases = array("q")
        self._housekeeping_offsets = array("q")
        self._import_starts = array("q")
        self._import_ends = array("q")
        self._entries_until_trim = _ENTRIES_MIN

    def note_database(self, offset: int, database: int) -> None:
        """Note that the writes from ``offset`` on go to this database."""
        if database != self.database:
            self.database = database
            self._change_offsets.append(offset)
            self._change_databases.append(database)
            self._count_entry()

    def note_unit(self, offset: int, commands: list[tuple[int, list[bytes]]], data: bytes) -> None:
        """Note the commands of a unit. ``data`` is their encoding, which begins at ``offset``."""
        self.note_database(offset, commands[0][0])
        if len(commands) == 1:
            if type(commands[0][1]) is Housekeeping:
                self._note_housekeeping(offset + len(data))
            return
        self.note_database(offset + len(data), commands[-1][0])
        if any(type(argv) is Housekeeping for _, argv in commands):
            end = 0
            for _, argv in commands:
                encoded = encode_command(argv)
                end = data.index(encoded, end) + len(encoded)  # Only MULTI and SELECT stand between the commands.
                if type(argv) is Housekeeping:
                    self._note_housekeeping(offset + end)

    def _note_housekeeping(self, end_offset: int) -> None:
        self._housekeeping_offsets.append(end_offset)
        self._count_entry()

    def note_imported(self, offset: int, end_offset: int) -> None:
        """Note that an atomic slot migration imported the commands from ``offset`` up to ``end_offset``."""
        if self._import_ends and self._import_ends[-1] == offset:
            self._import_ends[-1] = end_offset
        else:
            self._import_starts.append(offset)
            self._import_ends.append(end_offset)
            self._count_entry()

    def _count_entry(self) -> None:
        self._entries_until_trim -= 1
        self.is_crowded = self._entries_until_trim <= 0

    def drop_before(self, offset: int) -> None:
        """Drop the entries that only the stream before ``offset`` needs."""
        old_changes = max(bisect_right(self._change_offsets, offset) - 1, 0)
        del self._change_offsets[:old_changes]
        del self._change_databases[:old_changes]
        del self._housekeeping_offsets[: bisect_left(self._housekeeping_offsets, offset)]
        old_imports = bisect_left(self._import_ends, offset)
        del self._import_starts[:old_imports]
        del self._import_ends[:old_imports]
        notes = len(self._change_offsets) + len(self._housekeeping_offsets) + len(self._import_ends)
        self._entries_until_trim = max(notes, _ENTRIES_MIN)
        self.is_crowded = False

    def database_at(self, offset: int) -> int:
        """Return the database of the unit at ``offset``. Before the first write it is 0."""
        count = bisect_right(self._change_offsets, offset)
        return self._change_databases[count - 1] if count else 0

    def is_imported(self, end_offset: int) -> bool:
        """Return whether the command that ends before this offset comes from the source of an atomic slot migration."""
        index = bisect_left(self._import_ends, end_offset)
        return index < len(self._import_ends) and self._import_starts[index] < end_offset

    def is_housekeeping(self, end_offset: int) -> bool:
        """Return whether the command that ends before this offset is a deletion that no client has asked for."""
        offsets = self._housekeeping_offsets
        index = bisect_left(offsets, end_offset)
        return index < len(offsets) and offsets[index] == end_offset
