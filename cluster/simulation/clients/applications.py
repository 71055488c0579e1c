"""The simulated clients of a world, and their request rate.

Each client pauses for a random time between two operations. The pauses are long, because requests cost CPU time.
A script shortens them with ``burst`` around a fault or a role change, so that requests are in flight when it happens.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.client import Client
from cluster.simulation.clients.items import Item
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.tables.workloads import WORKLOADS

if TYPE_CHECKING:
    from cluster.simulation.world import World

PAUSE_MS_MAX: Final = 1200
SHORT_PAUSE_MS_MAX: Final = 120


class Applications:
    def __init__(self, world: World) -> None:
        self._world = world
        self.all: list[Client] = []
        self.is_reading = self.is_writing = True
        self.usual_pause_ms_max = PAUSE_MS_MAX
        self.padding = b""
        """A suffix that makes every third written value large."""
        self._hurry_until_ms = self._short_pause_ms_max = 0

    @property
    def items(self) -> list[Item]:
        return [client.item for client in self.all]

    @property
    def pause_ms_max(self) -> int:
        """The current maximum pause between two operations of a client."""
        is_hurried = self._world.now_ms < self._hurry_until_ms
        return min(self._short_pause_ms_max, self.usual_pause_ms_max) if is_hurried else self.usual_pause_ms_max

    def add(self, names: Iterable[str]) -> None:
        """Start a client of each of these workloads for each slot in use."""
        for name in names:
            workload = WORKLOADS[name]
            for slot in self._world.slots:
                keys = tuple(tag_of(slot) + name.encode() + suffix for suffix in workload.suffixes)
                item = Item(slot, keys, workload.database, workload.asks_for_durability)
                self.all.append(Client(self._world, workload, item))
                self.all[-1].wake()

    def hurry(self, duration_ms: int, pause_ms_max: int = SHORT_PAUSE_MS_MAX) -> None:
        """Limit each pause to ``pause_ms_max`` for the next ``duration_ms``, including the current ones."""
        self._hurry_until_ms, self._short_pause_ms_max = self._world.now_ms + duration_ms, pause_ms_max
        for client in self.all:
            client.wake(self._world.rng.randrange(pause_ms_max))

    @contextmanager
    def without_writes(self) -> Iterator[None]:
        """Stop the writes, and wait until every item has been read. The writes go on after the block."""
        was_writing, self.is_writing, begin_ms = self.is_writing, False, self._world.now_ms
        self.is_reading = True
        for client in self.all:
            client.wake()
        self._world.run_while(lambda: self._reason_to_wait(client for client in self.all if client.read_ms < begin_ms))
        yield
        self.is_writing = was_writing

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Stop the reads too, and wait for the last replies. The clients go on after the block."""
        self.is_reading = False
        self._world.run_while(lambda: self._reason_to_wait(client for client in self.all if client.is_busy))
        yield
        self.is_reading = True
        self.hurry(0)

    @staticmethod
    def _reason_to_wait(waiting: Iterable[Client]) -> str:
        """Describe the first of these clients for a timeout's message. Without any, return "", which ends the wait."""
        return next((f"the client of {client.item} gets {client.last_error or 'no answer'}" for client in waiting), "")
