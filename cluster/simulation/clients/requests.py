"""The writes and reads that clients send. The judges choose when and to which server, and check the replies."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.simulation.clients.connection import Reply
from cluster.simulation.clients.keys import ENTRY_BYTES, entry, log_key, numbers_in

if TYPE_CHECKING:
    from cluster.simulation.machines.server import SimulatedServer


class Clients:
    """The clients of one simulation. A callback runs at the moment at which the server sends the reply."""

    def __init__(self) -> None:
        self.issued = 0
        """The number of the last write."""
        self.refused: Counter[str] = Counter()
        """The number of errors, by their first words."""

    def write(self, server: SimulatedServer, slot: int, on_reply: Callable[[int, int], None]) -> None:
        """Send a write. If the server acknowledges it, ``on_reply`` gets its number and the new length of the log."""
        self.issued += 1
        number = self.issued

        def answered(replies: list[Reply]) -> None:
            if not self._is_refusal(replies[-1]):
                on_reply(number, replies[-1] // ENTRY_BYTES)

        server.request([["APPEND", log_key(slot), entry(number)]], answered)

    def read(self, server: SimulatedServer, slot: int, on_reply: Callable[[list[int]], None]) -> None:
        """Read the log of a slot, also from a replica. ``on_reply`` gets its numbers unless the server refuses."""

        def answered(replies: list[Reply]) -> None:
            if not self._is_refusal(replies[-1]):
                on_reply(numbers_in(replies[-1]))

        reading: list[list[str | bytes | int]] = [["READONLY"]] if server.settings.cluster_enabled else []
        server.request([*reading, ["GET", log_key(slot)]], answered)

    def _is_refusal(self, reply: Reply) -> bool:
        if isinstance(reply, Exception):
            self.refused[str(reply).partition(" ")[0]] += 1
        return isinstance(reply, Exception)
