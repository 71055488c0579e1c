"""Running totals over all clients, so that the cost of INFO and ``used_memory`` does not grow with their number.

Libraries such as ioredis send INFO on every new connection. If INFO visited all clients, 10,000 clients that reconnect
after a failover would cause 50 million visits. Instead, code that changes a client calls :meth:`ClientTotals.mark`, and
a reader first calls :meth:`ClientTotals.update`, which recounts only the marked clients.
"""

from __future__ import annotations

from typing import Final

from cluster.node.clients.connection import Client
from cluster.node.memory.meter import retained_bytes

_REPLICA: Final = 1
_BLOCKED: Final = 2
_WITH_TIMEOUT: Final = 4
_SUBSCRIBED: Final = 8
_WATCHING: Final = 16
_PROXIED: Final = 32


class RecentPeak:
    """The largest size in the current and the previous period."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._current_bytes = 0

    def note(self, size_bytes: int) -> None:
        self._current_bytes = max(self._current_bytes, size_bytes)
        self.size_bytes = max(self.size_bytes, size_bytes)

    def begin_period(self) -> None:
        self.size_bytes, self._current_bytes = self._current_bytes, 0


class ClientTotals:
    """The totals of one server as of the last update. Replicas count only in ``replicas``."""

    def __init__(self) -> None:
        self._marked: dict[Client, None] = {}
        self.memory_bytes = 0
        self.replicas = 0
        self.blocked = 0
        self.with_timeout = 0
        self.subscribed = 0
        self.watching = 0
        self.proxied = 0
        self.input_peak = RecentPeak()
        self.output_peak = RecentPeak()

    def add(self, client: Client) -> None:
        """Count a client at the next update."""
        client.is_counted = False
        self._marked[client] = None

    def mark(self, client: Client) -> None:
        """Record that a client may have changed. Has no effect before :meth:`add` and after :meth:`remove`."""
        if client.is_counted:
            self.add(client)

    def remove(self, client: Client) -> None:
        """Stop counting a client."""
        client.is_counted = False
        self._marked.pop(client, None)
        self._count(client, 0, 0)

    def update(self) -> None:
        """Recount the marked clients."""
        marked, self._marked = self._marked, {}
        for client in marked:
            if client.closed:
                self.remove(client)
                continue
            if client.replica is not None:
                self._count(client, _REPLICA, 0)
            else:
                self._count(client, _states_of(client), retained_bytes(client))
                self.input_peak.note(client.parser.buffered_bytes)
                self.output_peak.note(client.output_bytes())
            # These two change without another mark: the master's link, and a client in the middle of its pipeline.
            if client.is_master_link or (client.request is not None and client.blocked is None):
                self._marked[client] = None
            else:
                client.is_counted = True

    def _count(self, client: Client, states: int, size_bytes: int) -> None:
        self.memory_bytes += size_bytes - client.counted_bytes
        client.counted_bytes = size_bytes
        if states != client.counted_states:
            self._add_states(client.counted_states, -1)
            self._add_states(states, 1)
            client.counted_states = states

    def _add_states(self, states: int, step: int) -> None:
        self.replicas += step if states & _REPLICA else 0
        self.blocked += step if states & _BLOCKED else 0
        self.with_timeout += step if states & _WITH_TIMEOUT else 0
        self.subscribed += step if states & _SUBSCRIBED else 0
        self.watching += step if states & _WATCHING else 0
        self.proxied += step if states & _PROXIED else 0


def _states_of(client: Client) -> int:
    return (
        (_BLOCKED if client.is_blocked() else 0)
        | (_WITH_TIMEOUT if client.blocked is not None and client.blocked.deadline_ms is not None else 0)
        | (_SUBSCRIBED if client.subscriptions is not None else 0)
        | (_WATCHING if client.watching else 0)
        | (_PROXIED if client.is_proxied else 0)
    )
