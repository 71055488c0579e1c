"""Reads the position of an append-only file from its marks (aof_marks.py), before the file is loaded.

The search runs backwards to the last heading, and the commands from there on are counted. The result is exact, unless
the file ends inside a write whose bytes differ from the stream's. It is then bounded by that write.
"""

from __future__ import annotations

import contextlib
import os
import re
import zlib
from collections.abc import Iterator, Mapping, Sequence
from typing import BinaryIO, Final, NamedTuple

from cluster.base.errors import AofError
from cluster.base.machine import MACHINE
from cluster.store.persistence.aof_directory import AofDirectory
from cluster.store.persistence.aof_marks import HEADING, MARK, NONE, PING, Position, encode_ping, is_mark
from cluster.store.persistence.aof_reader import AofReader, end_of_data
from cluster.store.persistence.snapshot import DATA_SOURCE_FIELD, HISTORY_FIELD
from cluster.store.persistence.snapshot_head import HEAD_BYTES, SnapshotHead, parse_head
from cluster.store.replication.history import ReplicationHistory, Span, parse_history, with_ancestor

SEARCH_BYTES: Final = 1 << 20
"""How far the search goes back in a file that does not begin with a heading, and so may have none."""
_CHECKSUM_BYTES: Final = 8
_WINDOW_BYTES: Final = 64 << 10
_HEADING_BYTES_MAX: Final = HEAD_BYTES
_NUMBER: Final = rb"(\d{1,19})"
_HEADING_TEXT: Final = re.compile(HEADING + rb" %b %b ([01]) (-|\d{1,19}) (\S+) (\S+) ([^\r]*)" % (_NUMBER, _NUMBER))
_HEADING: Final = re.compile(re.escape(PING) + rb"\d{1,4}\r\n" + _HEADING_TEXT.pattern + rb"\r\n")
_MARK_TEXT: Final = re.compile(MARK + rb" %b ([01]) %b" % (_NUMBER, _NUMBER))


def position_of_snapshot(aux: Mapping[bytes, bytes]) -> Position:
    """Return what the auxiliary fields of a snapshot say. Those of other servers have only an id and an offset."""
    replid, offset = aux.get(b"repl-id", b""), aux.get(b"repl-offset", b"")
    span = b":".join((replid, offset, offset))
    history = parse_history(aux.get(HISTORY_FIELD, span + b" " + span).decode("latin-1"))
    return Position(history, aux.get(DATA_SOURCE_FIELD, b"").decode("latin-1"))


def base_fingerprint(directory: AofDirectory) -> str:
    """Return checksums of the base file's name and end. If it cannot be read, a load reports that."""
    with contextlib.suppress(OSError):
        if (base := directory.manifest.base) is not None:
            with MACHINE.files.open_file(directory.path(base.name), "rb") as file:
                size = file.seek(0, os.SEEK_END)
                file.seek(max(size - _CHECKSUM_BYTES, 0))
                return f"{zlib.crc32(os.fsencode(base.name)):08x}-{size}-{file.read().hex()}"
    return NONE


def _is_replaced(named: str, present: str) -> bool:
    """Return whether a base has other content under the same name. A rewrite gives it a new name."""
    return named != present and named.partition("-")[0] == present.partition("-")[0]


def read_position(paths: Sequence[str], base: str) -> Position:
    """Return the position that the files of a manifest give. ``base``: a fingerprint. Raises OSError."""
    start, parts = Position(), []
    for path in reversed(paths):
        with MACHINE.files.open_file(path, "rb") as file:
            first_bytes = file.read(HEAD_BYTES)
            if (head := parse_head(first_bytes)).is_snapshot:
                start = position_of_snapshot(head.aux)
                break
            size, found = end_of_data(file, MACHINE.files.fstat(file.fileno()).st_size), None
            for found in _headings_backwards(file, size, size if _HEADING.match(first_bytes) else SEARCH_BYTES):
                if found.end + found.length <= size:
                    break
        parts.append((path, found, size))
        if found is not None and found.end + found.length <= size:
            break
    reader = _Counter(start, base)
    for path, found, size in reversed(parts):
        with MACHINE.files.open_file(path, "rb") as file:
            reader.read(file, found.place if found else None, size)
    return reader.position


def end_of_commands(path: str) -> int:
    """Return the size of a file without the headings at its end, which change no data. Raises OSError."""
    with MACHINE.files.open_file(path, "rb") as file:
        end = MACHINE.files.fstat(file.fileno()).st_size
        while (last := next(_headings_backwards(file, end, _HEADING_BYTES_MAX), None)) and last.end == end:
            end = last.place
    return end


def read_aof_head(path: str) -> SnapshotHead:
    """Read the beginning of a base or incr file. One with only headings is empty. Raises OSError."""
    with MACHINE.files.open_file(path, "rb") as file:
        first_bytes = file.read(HEAD_BYTES)
    return SnapshotHead(is_empty=not end_of_commands(path)) if _HEADING.match(first_bytes) else parse_head(first_bytes)


class _Found(NamedTuple):
    place: int
    end: int
    length: int


def _headings_backwards(file: BinaryIO, size: int, limit_bytes: int) -> Iterator[_Found]:
    """Yield the headings that begin in the last ``limit_bytes``. A value that looks like one names another place."""
    stop, floor = size, max(size - limit_bytes, 0)
    while stop > floor:
        start = max(stop - _WINDOW_BYTES, floor)
        file.seek(start)
        window = file.read(min(stop + _HEADING_BYTES_MAX, size) - start)
        at = stop - start
        while (at := window.rfind(PING, 0, at + len(PING) - 1)) >= 0:
            if (match := _HEADING.match(window, at)) and int(match[1]) == start + at:
                yield _Found(start + at, start + match.end(), int(match[2]))
        stop = start


class _Write(NamedTuple):
    """A write that a heading or a mark describes."""

    start: int
    end: int
    has_select: bool
    position: Position
    offset: int | None


class _Counter:
    """Follows the position through the commands of one file after the other."""

    def __init__(self, position: Position, base: str) -> None:
        self.position, self._base = position, base
        self._offset: int | None = None
        """The offset of the stream at ``_place``, or None if commands without a heading have no position."""
        self._place = 0
        self._write: _Write | None = None
        self._has_news = False
        """True if a command after ``_place`` has changed the data."""

    def read(self, file: BinaryIO, heading_place: int | None, size: int) -> None:
        """Count the complete commands and transactions from a heading on. Without one, any command is another's."""
        place = end = heading_place or 0
        self._begin_at(place)
        file.seek(place)
        reader, is_in_transaction = AofReader(file, size, offset=place), False
        with contextlib.suppress(AofError):  # The load cuts a torn command off, and reports other damage.
            while batch := reader.batch():
                if heading_place is None:
                    return self._lose_position()
                for argv, after in batch:
                    name = argv[0].upper()
                    if is_mark(argv):
                        self._count_up_to(end)
                        self._take_mark(argv[1], after)
                    elif name == b"SELECT":
                        if not (self._write and self._write.has_select and after <= self._write.end):
                            self._lose_position()
                        continue
                    elif name == b"EXEC" or not is_in_transaction:
                        is_in_transaction = name == b"MULTI"
                        self._has_news |= not is_in_transaction
                    if not is_in_transaction:
                        end = after
                        if self._write and end >= self._write.end:
                            self._count_up_to(end)
        return self._count_up_to(end)

    def _begin_at(self, place: int) -> None:
        self._offset, self._place = None, place
        if place:
            self.position = Position()

    def _take_mark(self, text: bytes, start: int) -> None:
        if (match := _HEADING_TEXT.fullmatch(text)) and int(match[1]) + len(encode_ping(text)) == start:
            length, has_select, offset, base, source, history = (each.decode("latin-1") for each in match.groups()[1:])
            position = Position(parse_history(history), "" if source == NONE else source)
            if _is_replaced(base, self._base):
                position = self.position = Position()
            counted = int(offset) if offset != NONE and position.history.ancestors else None
            self._write = _Write(start, start + int(length), has_select == "1", position, counted)
        elif (match := _MARK_TEXT.fullmatch(text)) and self._offset is not None:
            counted = int(match[3])
            position = _advanced(self.position, counted, counted) if counted > self._offset else self.position
            self._write = _Write(start, start + int(match[1]), match[2] == b"1", position, counted)
        else:
            self._lose_position()
        self._place = start

    def _count_up_to(self, end: int) -> None:
        """Move the position to the end of a command."""
        write = self._write
        if write is not None and end == write.end:
            self.position, self._offset = write.position, write.offset
        elif write is not None and end < write.end:
            self._count_torn(write, end)
        elif write is None and self._offset is not None:
            self._offset += end - self._place
            if self._has_news:
                self.position = _advanced(self.position, self._offset, self._offset)
        elif self._has_news:
            self._lose_position()
        self._place, self._write, self._has_news = end, None, False

    def _count_torn(self, write: _Write, end: int) -> None:
        """Count the part of a write that a crash has left."""
        before, after = self.position, write.position
        if self._has_news and write.offset is None:
            self._lose_position()
        elif self._has_news and write.offset is not None:
            replid = after.history.ancestors[0].replid
            reached = before.history.span_of(replid)
            lower, upper = reached.offset if reached else 0, write.offset - 1
            if reached and self._offset == write.offset - (write.end - write.start):
                lower = upper = write.offset - (write.end - end)
            self.position = _advanced(Position(before.history, after.data_source), lower, max(lower, upper), replid)
        self._offset = None

    def _lose_position(self) -> None:
        """Note commands that no heading accounts for. The data set still contains its ancestors."""
        self.position = Position(ReplicationHistory(None, self.position.history.ancestors))
        self._offset, self._write = None, None


def _advanced(position: Position, offset: int, reach: int, replid: str = "") -> Position:
    """Return the position after further writes, by default in its latest history."""
    ancestors = position.history.ancestors
    span = Span(replid or ancestors[0].replid, offset, reach)
    return Position(ReplicationHistory(span, with_ancestor(span, ancestors)), position.data_source)
