"""Finds the writes that a partitioned master accepted, and that the replica which replaced it never received.

If A1 has replaced A, their histories diverge at A1's ``second_repl_offset``, and A's later commands are lost. If A1's
``replid2`` has been overwritten by another failover, only the replicas' last acknowledgement is known, and some writes
after it may have survived. Pub/Sub messages, imported keys, expiry and eviction do not count (stream_metadata.py).

The commands are parsed one at a time, because as objects they would take ten times the memory of the stream.
cluster/node/replication/lost_writes.py queries the new master and writes the file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

import attrs

from cluster.base.resp.encode import request_bytes
from cluster.base.resp.replies import INCOMPLETE, InvalidReply, ReplyReader
from cluster.store.replication.backlog import Backlog
from cluster.store.replication.stream_metadata import StreamMetadata

Command = list[bytes]
Key = tuple[int, bytes]
"""A database and the name of a key in it."""

_MESSAGES: Final = frozenset({b"PING", b"REPLCONF", b"PUBLISH", b"SPUBLISH"})
"""Commands in the stream that change no data. Sentinels publish on their master every two seconds."""
_NO_WRITES: Final = frozenset({b"MULTI", b"EXEC"})
_COMMAND_STARTS: Final = b"\r\n*"
_SAMPLE_BYTES: Final = 64 * 1024
COUNTED_KEYS_MAX: Final = 10_000


@attrs.frozen
class OwnStream:
    """The stored end of the stream that this server produced as a master."""

    replid: str
    confirmed_offset: int
    """The last offset that a replica has acknowledged; 0: none has."""
    notes: StreamMetadata = attrs.field(repr=False)
    backlog: Backlog = attrs.field(repr=False)


@attrs.frozen
class LostStream:
    """The writes of a master that are not in the new history."""

    own: OwnStream
    first_offset: int
    is_exact: bool
    """False if the first of the writes may be in the new history."""

    @property
    def missing_bytes(self) -> int:
        """The size of earlier writes that the backlog no longer has."""
        return max(self.own.backlog.first_byte_offset - self.first_offset, 0)

    @property
    def inherited_bytes(self) -> int:
        """The size of the first commands, which an earlier master has produced. They have no stream metadata."""
        return max(self.own.notes.first_offset - self.first_offset, 0)

    def commands(self) -> Iterator[tuple[int, Command]]:
        """Yield the commands with their databases. MULTI and EXEC are among them, if a write is between the two."""
        backlog, notes = self.own.backlog, self.own.notes
        offset = _first_command(backlog) if self.missing_bytes else self.first_offset
        database = notes.database_at(offset)
        opening: list[tuple[int, Command]] = []
        for command in _parse(_parts(backlog, offset)):
            offset += request_bytes(command)
            name = command[0].upper()
            if name == b"SELECT":
                database = int(command[-1])
            elif name in _MESSAGES or notes.is_imported(offset) or notes.is_housekeeping(offset):
                continue
            elif name == b"MULTI":
                opening = [(database, command)]
            elif name == b"EXEC" and opening:
                opening = []
            else:
                yield from opening
                opening = []
                yield database, command


@attrs.define
class WriteCounts:
    """The number of writes, in total and for each of the first COUNTED_KEYS_MAX keys."""

    total: int = 0
    by_key: dict[Key, int] = attrs.Factory(dict)
    has_more_keys: bool = False


def divergence_offset(own: OwnStream, master: Mapping[str, str]) -> int | None:
    """Return the first offset that the new master does not have, or None if its history is another one.

    ``master`` is what it says in INFO replication.
    """
    if master.get("master_replid2") != own.replid:
        return None
    return int(master.get("second_repl_offset", "-1"))


def _parts(backlog: Backlog, offset: int) -> Iterator[bytes]:
    while data := backlog.read(offset, _SAMPLE_BYTES):
        offset += len(data)
        yield data


def _parse(parts: Iterable[bytes]) -> Iterator[Command]:
    """Yield the commands of a part of the stream. An incomplete one at its end is left out. Raises ValueError."""
    reader = ReplyReader()
    try:
        for data in parts:
            reader.feed(data)
            while (command := reader.gets()) is not INCOMPLETE:
                if not isinstance(command, list) or not command or not all(isinstance(word, bytes) for word in command):
                    raise ValueError("the replication stream contains data that is not a command")
                yield command
    except InvalidReply as error:
        raise ValueError(str(error)) from None


def deleted_names(stream: bytes) -> set[bytes] | None:
    """Return the keys that a part of the stream deletes; None if it has other writes, or cannot be parsed."""
    names: set[bytes] = set()
    try:
        for name, *arguments in _parse([stream]):
            if name.upper() in (b"DEL", b"UNLINK"):
                names.update(arguments)
            elif name.upper() not in (*_MESSAGES, *_NO_WRITES, b"SELECT"):
                return None
    except ValueError:
        return None
    return names


def count_writes(commands: Iterable[tuple[int, Command]], keys_of: Callable[[Command], list[bytes]]) -> WriteCounts:
    counts = WriteCounts()
    for database, command in commands:
        if command[0].upper() not in _NO_WRITES:
            counts.total += 1
            for key in dict.fromkeys(touched_keys(database, command, keys_of(command))):
                if key in counts.by_key or len(counts.by_key) < COUNTED_KEYS_MAX:
                    counts.by_key[key] = counts.by_key.get(key, 0) + 1
                else:
                    counts.has_more_keys = True
    return counts


def touched_keys(database: int, command: Command, names: Sequence[bytes]) -> list[Key]:
    """Return the keys that a command reads or writes. The command table has only ``names``, in ``database``."""
    name = command[0].upper()
    if name == b"MOVE" and len(command) == 3 and command[2].isdigit():
        return [(database, command[1]), (int(command[2]), command[1])]
    if name == b"COPY" and len(command) >= 3:
        targets = [int(word) for word in command[3:] if word.isdigit()]  # Only the option DB has a number.
        return [(database, command[1]), (targets[-1] if targets else database, command[2])]
    return [(database, key) for key in names]


def _first_command(backlog: Backlog) -> int:
    """Return the offset of the first whole command. The backlog can begin in the middle of one."""
    offset, may_begin = backlog.first_byte_offset, True
    while data := backlog.read(offset, _SAMPLE_BYTES):
        if may_begin and data.startswith(b"*") and _is_sound(data[:_SAMPLE_BYTES]):
            break
        found = data.find(_COMMAND_STARTS)
        may_begin = found >= 0
        offset += found + 2 if may_begin else max(len(data) - 2, 1)
    return offset


def _is_sound(data: bytes) -> bool:
    """Return whether ``data`` begins with commands, and not with a value that looks like one."""
    try:
        list(_parse([data]))
    except ValueError:
        return False
    return True
