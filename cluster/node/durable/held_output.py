"""The replies that wait for a majority of a durable shard (cluster/durability/commits.py has the rule).

Invariants  The reactor passes all output through :meth:`HeldReplies.exchange`. A client's replies keep their order.
            Replies that show no data do not wait, so INFO, CLUSTER and a replica's handshake work without a majority.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from cluster import clock
from cluster.durability.commits import DROP, SEND, WAIT, Commits, Ticket
from cluster.node.clients.connection import Client

if TYPE_CHECKING:
    from cluster.node.server import Server


class HeldReplies:
    """The held replies of one server."""

    def __init__(self, server: Server, commits: Commits) -> None:
        self._server = server
        self._commits = commits
        self._batches: deque[tuple[Ticket, list[tuple[Client, bytes]]]] = deque()
        self.covers_all = False
        """True if the replies of all clients wait, and not only those of clients that have asked for it."""
        self.covers_messages = False
        """True if messages to subscribers, to tracking clients and to monitors wait."""

    def is_needed_for(self, clients: list[Client]) -> bool:
        """Return whether the output of one of these clients needs a ticket."""
        for client in clients:  # noqa: SIM110 - A generator would cost more than the loop.
            if self._needs_ticket(client):
                return True
        return False

    def _needs_ticket(self, client: Client) -> bool:
        if client.held_bytes:
            return True
        if not (self.covers_all or client.is_durable or client.is_durable_once) or client.replica is not None:
            return False
        if client.shows_data:
            return True
        is_listening = client.subscriptions is not None or client.tracking is not None or client.is_monitor
        return is_listening and self.covers_messages

    def exchange(self, clients: list[Client]) -> list[Client]:
        """Take the output that must wait, and give back the output whose wait is over. Return the clients to serve."""
        now_ms = clock.monotonic_ms()
        ticket = self._commits.ticket(now_ms)
        is_safe = self._commits.verdict(ticket, now_ms) == SEND
        ready: list[Client] = []
        held: list[tuple[Client, bytes]] = []
        for client in clients:
            if client.held_bytes or (not is_safe and client.out and self._needs_ticket(client)):
                client.write_scheduled = False
                self._hold(client, held)
            else:
                ready.append(client)
            client.is_durable_once = False
        if held:
            self._batches.append((ticket, held))
        while self._batches:
            verdict = self._commits.verdict(self._batches[0][0], now_ms)
            if verdict == WAIT:
                break
            for client, data in self._batches.popleft()[1]:
                client.held_bytes -= len(data)
                if verdict == DROP:
                    self._server.reactor.disconnect(client)
                elif not client.closed:
                    if not client.write_scheduled:
                        if client.out:  # An eviction or a busy script has caused a flush between its requests.
                            self._batches.append((ticket, []))
                            self._hold(client, self._batches[-1][1])
                        client.write_scheduled = True
                        ready.append(client)
                    client.out.append(data)
        return ready

    def _hold(self, client: Client, held: list[tuple[Client, bytes]]) -> None:
        data = b"".join(client.out)
        client.out.clear()
        client.held_bytes += len(data)
        held.append((client, data))
        if client.held_bytes > self._server.fast_path.unlimited_output_bytes:
            if self._server.sessions.exceeds_hard_limit(client, client.held_bytes):
                self._server.reactor.drop_for_its_output(client)

    def drop_all(self, clients: list[Client]) -> None:
        """Disconnect the clients whose replies wait, or would have to, because the shard is no longer durable."""
        waiting = [client for _, held in self._batches for client, _ in held]
        self._batches.clear()
        for client in waiting + [client for client in clients if client.shows_data and self._needs_ticket(client)]:
            self._server.reactor.disconnect(client)
