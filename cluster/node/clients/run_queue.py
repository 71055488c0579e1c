"""The FIFO queue of clients whose requests were deferred because a time slice expired (time_slices.py).

While the queue is not empty, new requests join its end, as does the rest of a pipeline that has used up a slice, so no
client starves. Replicas and the short health checks of Sentinels and probes have priority. Other short requests
overtake batch clients within their share of the time (short_requests.py).

The reactor does not read from a queued client. This bounds the client's input, and lets its requests run even if it has
closed the connection.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.node.clients.short_requests import SHORT_REQUESTS_MAX, ShortShare
from cluster.store.sessions.session import BlockedState

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server

DEFERRED: Final = BlockedState("resuming", None, lambda: None)
"""The state of a client in the run queue.

Its next requests are in ``queued``. It does not count as a blocked client.
"""
_URGENT_COMMANDS: Final = frozenset(
    [
        *(b"auth", b"hello", b"client", b"ping", b"info", b"role", b"publish", b"subscribe", b"sentinel"),
        *(b"multi", b"slaveof", b"replicaof", b"config", b"exec"),  # A Sentinel changes a role with these.
        *(b"replconf", b"psync", b"sync"),
    ]
)
_URGENT_REQUESTS_MAX: Final = 16
_URGENT_UNPARSED_BYTES_MAX: Final = 16 * 1024
"""Resuming a client also runs its unparsed input, which can hold any number of requests."""


def _is_urgent(client: Client) -> bool:
    if client.replica is not None:
        return True
    if client.transaction is not None or len(client.queued) > _URGENT_REQUESTS_MAX:
        return False
    if client.parser.buffered_bytes > _URGENT_UNPARSED_BYTES_MAX:
        return False
    return all(argv[0].lower() in _URGENT_COMMANDS for argv in client.queued)


def _is_short(client: Client) -> bool:
    """Return whether a client has few requests. One that was blocked can have piled up many in small reads."""
    if client.is_batch or client.parser.buffered_bytes > _URGENT_UNPARSED_BYTES_MAX:
        return False
    return len(client.queued) <= SHORT_REQUESTS_MAX


class RunQueue:
    """The clients of one server that wait for a time slice."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._urgent: deque[Client] = deque()
        self._others: deque[Client] = deque()
        self.has_clients = False
        self.short_share: Final = ShortShare()

    def add(self, client: Client) -> None:
        """Defer the requests in a client's ``queued``."""
        client.blocked = DEFERRED
        self._server.sessions.totals.mark(client)
        (self._urgent if _is_urgent(client) else self._others).append(client)
        self.has_clients = True
        self._server.reactor.wake()

    def has_urgent(self) -> bool:
        """Return whether the next event-loop iteration for the run queue is one for urgent clients."""
        return bool(self._urgent)

    def serve(self) -> bool:
        """Run requests until the time slice is over. Return True if they were urgent or short ones, which went first.

        Those get an event-loop iteration of their own, so that their replies wait for no slow command.
        """
        went_first = self.has_urgent()
        if went_first:
            self._serve_in_order(self._urgent)
        elif self._serve_short():
            went_first = True
        else:
            began_ns = clock.monotonic_ns()
            self._serve_in_order(self._others)
            self.short_share.earn(clock.monotonic_ns() - began_ns)
        self.has_clients = bool(self._urgent or self._others)
        return went_first

    def _serve_in_order(self, clients: deque[Client]) -> None:
        while clients and not self._server.time_slices.is_over:
            self._resume(clients.popleft())

    def _serve_short(self) -> bool:
        """Serve the short requests behind a batch client while their share allows. Return whether there was one."""
        if not self.short_share.has_credit() or not self._others or not self._others[0].is_batch:
            return False
        has_served = False
        for client in [each for each in self._others if _is_short(each)]:
            if not self.short_share.has_credit() or self._server.time_slices.is_over:
                break
            if client in self._others:  # A busy script serves the whole queue while it runs.
                has_served, began_ns = True, clock.monotonic_ns()
                self._others.remove(client)
                self._resume(client)
                self.short_share.spend(clock.monotonic_ns() - began_ns)
        return has_served

    def _resume(self, client: Client) -> None:
        if client.blocked is DEFERRED and not client.closed:
            client.blocked = None
            self._server.sessions.totals.mark(client)
            self._server.dispatcher.resume(client, together=True)
