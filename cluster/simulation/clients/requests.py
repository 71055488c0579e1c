"""The writes and reads that clients send. The judges choose when and to which server, and check the logs.

Checks      Every fourth read takes all keys of its slot in one transaction, and compares them with the log (kinds.py).
"""

from __future__ import annotations

import functools
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.keys import ENTRY_BYTES, entry, log_key, numbers_in
from cluster.simulation.clients.kinds import JOBS, KINDS, TAKE_JOB, VECTORS, Kind, keys_of, kind_of, misfit, request

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.machines.server import SimulatedServer

BALLAST_SHARE: Final = 24
"""With ``maxmemory``, every third write is followed by an expiring key that takes this part of the memory."""
_SCRIPT: Final = """
local length = redis.call('APPEND', KEYS[1], ARGV[1])
for i = 2, #ARGV do redis.call(unpack(cjson.decode(ARGV[i]))) end
return length
"""


class Clients:
    """The clients of one simulation. A callback runs at the moment at which the server sends the reply."""

    def __init__(self, world: AnySimulation) -> None:
        self._world = world
        self.issued = 0
        """The number of the last write."""
        self.refused: Counter[str] = Counter()
        """The number of errors, by their first words."""
        self.split_slots: set[int] = set()
        """The slots that have moved key by key. A failure can keep some of their keys, and lose others."""
        self._reads = 0

    @functools.cached_property
    def _kinds(self) -> tuple[Kind, ...]:
        commands = self._world.nodes[0].server.commands
        return tuple(kind for kind in KINDS if kind is not VECTORS or commands.find(b"vadd"))

    def write(self, server: SimulatedServer, slot: int, on_reply: Callable[[int, int], None], port: int = 0) -> None:
        """Send a write. If the server acknowledges it, ``on_reply`` gets its number and the new length of the log."""
        self.issued += 1
        number = self.issued

        def answered(replies: list[Reply]) -> None:
            if results := self._results(server, replies[last]):
                on_reply(number, results[0] // ENTRY_BYTES)

        kind = kind_of(number, self._kinds)
        requests: list[list[Word]] = [["APPEND", log_key(slot), entry(number)]]
        if kind is not None:
            others = [request(line, slot, number) for line in kind.writes]
            requests = _as_script(slot, number, others) if number % 5 == 0 else _as_transaction(requests + others)
        last = len(requests) - 1
        if number % 8 == 2 and not port:
            requests.append(["PING"])  # A reply without data must not release the replies before it.
        if kind is JOBS:
            server.request([request(TAKE_JOB, slot)], lambda _replies: None, port)
        server.request(
            requests,
            answered,
            port or (server.settings.cluster_plain_port if number % 2 and server.serves(slot) else 0),
        )
        if server.settings.maxmemory and number % 3 == 0:
            size = server.settings.maxmemory // BALLAST_SHARE
            ballast = [request(line, slot, number) for line in (f"SETRANGE @# {size} x", "EXPIRE @# 3600")]
            server.request(_as_transaction(ballast), lambda _replies: None, port)

    def read(self, server: SimulatedServer, slot: int, on_reply: Callable[[list[int]], None], port: int = 0) -> None:
        """Read the log of a slot, also from a replica. ``on_reply`` gets its numbers unless the server refuses."""
        self._reads += 1
        self._read(server, slot, on_reply, port, compares=self._reads % 4 == 0)

    def compare_all(self) -> None:
        """Compare the keys of each slot with its log, on every server that answers."""
        for server in self._world.copies():
            for slot in server.writes() if server.is_awake else ():
                self._read(server, slot, lambda _numbers: None, compares=True)
        self._world.run(50)

    def _read(
        self,
        server: SimulatedServer,
        slot: int,
        on_reply: Callable[[list[int]], None],
        port: int = 0,
        *,
        compares: bool,
    ) -> None:
        def answered(replies: list[Reply]) -> None:
            if not (results := self._results(server, replies[-1])):
                return
            numbers = numbers_in(results[0])
            if compares and slot not in self.split_slots and (problem := misfit(numbers, results[1:], self._kinds)):
                self._world.checker.fail(f"{server} has keys in slot {slot} that do not fit its log: {problem}")
            on_reply(numbers)

        requests: list[list[Word]] = [["GET", log_key(slot)]]
        if compares:
            requests = _as_transaction(requests + [request(line, slot) for kind in self._kinds for line in kind.reads])
        server.request([["READONLY"], *requests] if server.settings.cluster_enabled else requests, answered, port)

    def _results(self, server: SimulatedServer, reply: Reply) -> list[Reply]:
        """Return the replies to the commands of a request, which may be a transaction. A refused request has none."""
        if isinstance(reply, Exception):
            self.refused[str(reply).partition(" ")[0]] += 1
            return []
        results = reply if isinstance(reply, list) else [reply]
        errors = [result for result in results if isinstance(result, Exception)]
        if errors and len(errors) < len(results):
            self._world.checker.fail(f"{server} has run only a part of a transaction: {errors[0]}")
        return [] if errors else results


def _as_transaction(requests: list[list[Word]]) -> list[list[Word]]:
    return [["MULTI"], *requests, ["EXEC"]]


def _as_script(slot: int, number: int, requests: list[list[Word]]) -> list[list[Word]]:
    keys = keys_of(slot)
    arrays = [b'["%b"]' % b'","'.join(words) for words in requests]  # type: ignore[arg-type]  # They are bytes.
    return [["EVAL", _SCRIPT, len(keys), *keys, entry(number), *arrays]]
