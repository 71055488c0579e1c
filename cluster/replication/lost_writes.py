"""Lost writes: what a master accepted while it was cut off, and what its successor's history does not contain.

Role        Finds the point at which two histories part, and the commands beyond it. The module of the same name in
            cluster/node/replication/ asks the new master and writes the file.
Parting     A new master knows the history of its former one as ``replid2``, up to ``second_repl_offset``. If it has
            replaced another master since, only the replicas' last acknowledgement is known. The writes after it may
            have reached the new master.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final

import attrs

from cluster.resp.replies import INCOMPLETE, InvalidReply, ReplyReader

Command = list[bytes]
Key = tuple[int, bytes]
"""A database and the name of a key in it."""

_MESSAGES: Final = frozenset({b"PING", b"REPLCONF", b"PUBLISH", b"SPUBLISH"})
"""Commands in the stream that change no data. Sentinels publish on their master every two seconds."""
_NO_WRITES: Final = frozenset({b"MULTI", b"EXEC"})
_ALL_KEYS: Final = frozenset({b"FLUSHALL", b"FLUSHDB", b"SWAPDB"})
_COMMAND_STARTS: Final = b"\r\n*"
_SAMPLE_BYTES: Final = 64 * 1024


@attrs.frozen
class OwnStream:
    """The stored end of the stream that this server produced as a master."""

    replid: str
    first_offset: int
    """The offset of the first byte of ``data``."""
    confirmed_offset: int
    """The last offset that a replica has acknowledged; 0: none has."""
    database: int
    """The database that is selected at the end."""
    data: bytes = attrs.field(repr=False)

    @property
    def end_offset(self) -> int:
        """The offset after the last byte."""
        return self.first_offset + len(self.data)


@attrs.frozen
class LostStream:
    """The writes of a master that are not in the new history."""

    commands: list[tuple[int, Command]]
    """The commands with their databases. MULTI and EXEC are among them."""
    missing_bytes: int = 0
    """The size of earlier writes that the backlog no longer has."""
    is_exact: bool = True
    """False if the first of the writes may be in the new history."""

    @property
    def writes(self) -> int:
        """The number of writes."""
        return sum(command[0].upper() not in _NO_WRITES for _, command in self.commands)


def parting_offset(own: OwnStream, master: Mapping[str, str]) -> int | None:
    """Return the first offset that the new master does not have, or None if its history is another one.

    ``master`` is what it says in INFO replication.
    """
    if master.get("master_replid2") != own.replid:
        return None
    return int(master.get("second_repl_offset", "-1"))


def find_lost(own: OwnStream, first_lost: int, *, is_exact: bool) -> LostStream:
    """Return the writes from the offset ``first_lost`` on."""
    start = first_lost - own.first_offset
    before, lost = own.data[: max(start, 0)], own.data[max(start, 0) :]
    if start < 0:
        lost = _from_next_command(lost)
    commands = parse_commands(lost)
    return LostStream(
        list(_with_databases(commands, _selected(before, commands, own.database))), -min(start, 0), is_exact
    )


def parse_commands(data: bytes) -> list[Command]:
    """Return the commands of a part of the stream. An incomplete one at its end is left out. Raises ValueError."""
    reader = ReplyReader()
    reader.feed(data)
    commands: list[Command] = []
    try:
        while (command := reader.gets()) is not INCOMPLETE:
            if not isinstance(command, list) or not command or not all(isinstance(word, bytes) for word in command):
                raise ValueError("the replication stream has something that is no command")
            commands.append(command)
    except InvalidReply as error:
        raise ValueError(str(error)) from None
    return commands


def keys_by_count(commands: Iterable[tuple[int, Command]], keys_of: Callable[[Command], list[bytes]]) -> dict[Key, int]:
    """Return the number of writes for each key."""
    counts: dict[Key, int] = {}
    for database, command in commands:
        if command[0].upper() not in _NO_WRITES:
            for name in keys_of(command):
                key = database, name
                counts[key] = counts.get(key, 0) + 1
    return counts


def changes_everything(commands: Iterable[tuple[int, Command]]) -> bool:
    """Return whether one of the commands can change all keys."""
    return any(command[0].upper() in _ALL_KEYS for _, command in commands)


def with_databases(data: bytes) -> list[tuple[int, Command]]:
    """Return the commands of a stream that begins in database 0."""
    return list(_with_databases(parse_commands(data), 0))


def _with_databases(commands: Iterable[Command], database: int) -> Iterable[tuple[int, Command]]:
    for command in commands:
        if command[0].upper() == b"SELECT":
            database = int(command[-1])
        elif command[0].upper() not in _MESSAGES:
            yield database, command


def _selected(before: bytes, commands: list[Command], at_end: int) -> int:
    """Return the database that is selected where the lost writes begin."""
    selects = [command for command in parse_commands(_from_next_command(before)) if command[0].upper() == b"SELECT"]
    if selects:
        return int(selects[-1][-1])
    # Without a SELECT, the database has not changed.
    return 0 if any(command[0].upper() == b"SELECT" for command in commands) else max(at_end, 0)


def _from_next_command(data: bytes) -> bytes:
    """Drop the rest of a command at the beginning. The backlog can begin in the middle of one."""
    start = 0 if data.startswith(b"*") else _next_start(data, 0)
    while start >= 0 and not _is_sound(data[start : start + _SAMPLE_BYTES]):
        start = _next_start(data, start)
    return data[start:] if start >= 0 else b""


def _next_start(data: bytes, after: int) -> int:
    """Return the next place where a command can begin, or -1."""
    found = data.find(_COMMAND_STARTS, after)
    return found + 2 if found >= 0 else -1


def _is_sound(data: bytes) -> bool:
    """Return whether ``data`` begins with commands, and not with a value that looks like one."""
    try:
        parse_commands(data)
    except ValueError:
        return False
    return True
