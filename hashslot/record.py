"""Records the commands that an application sends. Each server appends them to a file (DEBUG FAULT RECORD)."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Self

from hashslot import resp
from hashslot.passwords import without_passwords
from hashslot.server import Server
from hashslot.slots import key_slot

_FILE: Final = "commands.record"
_SHOWN_CHARACTERS: Final = 100


@dataclasses.dataclass(frozen=True, repr=False)
class Command:
    """One command that a server has received."""

    name: str
    """The first word, in capitals."""
    arguments: tuple[bytes, ...]
    keys: tuple[bytes, ...]
    """The keys among the arguments. Those of EXEC are the keys of its transaction."""
    time: float
    """The real Unix time in seconds, also if the test has set the server's clock."""
    server: Server
    database: int
    round_trip: tuple[int, int, int]
    """A value that the commands of one pipeline share."""

    def __str__(self) -> str:
        return " ".join([repr(word)[2:-1] for word in self.shown_words])

    @property
    def shown_words(self) -> list[bytes]:
        """The name and the arguments, without passwords."""
        return without_passwords((self.name.encode(), *self.arguments))

    def __repr__(self) -> str:
        return f"<{str(self)[:_SHOWN_CHARACTERS]} at {self.server.name}>"

    @property
    def cluster_problem(self) -> str | None:
        """The reason why a cluster of Redis 7.0 refuses the command, or None."""
        if len(set(map(key_slot, self.keys))) > 1:
            return "CROSSSLOT: its keys are in different slots"
        words = [word.upper() for word in self.arguments]
        options = list(itertools.pairwise(words[1:]))
        copies_away = self.name == "COPY" and any(name == b"DB" and value != b"0" for name, value in options[1:])
        if self.database or copies_away or self.name in ("MOVE", "SWAPDB"):
            return "a cluster has only database 0"
        if self.name in ("SORT", "SORT_RO"):
            if any(name == b"GET" or (name == b"BY" and b"*" in value) for name, value in options):
                return "its pattern reads keys of other slots"
        return None


class Record:
    """The commands that the servers have received since the call of ``ServerSet.record``.

    Recording ends at ``stop``, at the end of a ``with`` block, or when the set is reset.
    """

    def __init__(self, servers: Sequence[Server], on_stop: Callable[[Record], None]) -> None:
        self._on_stop = on_stop
        self._commands: list[Command] = []
        self._readers = {server: resp.Reader() for server in servers}
        self._offsets = dict.fromkeys(servers, 0)
        for server in servers:
            with contextlib.suppress(FileNotFoundError):
                self._offsets[server] = (server.directory / _FILE).stat().st_size

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"Record({self.commands})"

    def stop(self) -> None:
        """Stop recording."""
        if self._readers:
            self._collect()
            self._readers = {}
            self._on_stop(self)

    @property
    def commands(self) -> list[Command]:
        """The commands of all servers, in time order."""
        self._collect()
        return sorted(self._commands, key=lambda command: command.time)

    @property
    def names(self) -> list[str]:
        """The name of each command."""
        return [command.name for command in self.commands]

    @property
    def round_trips(self) -> int:
        """How often clients waited for a server. A pipeline counts once per server."""
        return len({command.round_trip for command in self.commands})

    @property
    def cluster_problems(self) -> list[Command]:
        """The commands that a cluster would refuse. Their ``cluster_problem`` says why."""
        return [command for command in self.commands if command.cluster_problem]

    def _collect(self) -> None:
        for server in self._readers:
            self._commands += self._read(server)

    def _read(self, server: Server) -> Iterator[Command]:
        reader = self._readers[server]
        with contextlib.suppress(FileNotFoundError), open(server.directory / _FILE, "rb") as file:
            file.seek(self._offsets[server])
            reader.feed(file.read())
            self._offsets[server] = file.tell()
        while reader.replies:
            unix_us, client_id, trip_us, database, keys, (name, *arguments) = reader.replies.popleft()
            yield Command(
                name=name.upper().decode(errors="replace"),
                arguments=tuple(arguments),
                keys=tuple(keys),
                time=unix_us / 1e6,
                server=server,
                database=database,
                round_trip=(server.port, client_id, trip_us),
            )
