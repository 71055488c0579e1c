"""The connections of the plain port: whether each is served here, is passed on or waits, and when it closes.

Invariants  Only the serving master has plain sessions, and only it accepts a connection that is passed on. So there
            are no chains of relays.
            A waiting connection is not read. Its requests stay in the kernel.
            A close lets the replies to the requests that have run leave first, for up to DRAIN_MS.
Units       Monotonic ms.
"""

from __future__ import annotations

import contextlib
import os
import resource
import socket
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from cluster import clock, errors, system
from cluster.housekeeping import attempt
from cluster.node.clients.accepting import MAX_CLIENTS, address_of
from cluster.node.clients.listening import RESERVED_DESCRIPTORS, PausedListener
from cluster.node.plain.opening import Opening
from cluster.node.plain.relay import Relay, close_client
from cluster.resp.encode import error

if TYPE_CHECKING:
    from cluster.gossip.state import Node
    from cluster.node.clients.connection import Client
    from cluster.node.clients.timers import Timer
    from cluster.node.plain.port import PlainPort
    from cluster.node.server import Server

ELECTION_MS: Final = 3000
"""A new connection waits for a master for cluster-node-timeout plus this time."""
DRAIN_MS: Final = 2000
RETRY_MS: Final = 20
"""The time between two looks at the waiting connections."""
REVIEW_MS: Final = 100
"""The time between two looks at the relays."""
OPENINGS_MAX: Final = 128
"""Only the oldest waiting connections are opened together. Thousands would fill the master's tcp-backlog, and keep the
replication link out."""
UNANSWERED_MS: Final = 500
"""A node that has not answered a ping of the bus for this long is not expected to send replies."""


@attrs.define(eq=False)
class _Waiting:
    """A client's connection that has no master yet."""

    sock: socket.socket
    address: str
    since_ms: int
    opening: Opening | None = None


class Admission:
    """The connections of one node's plain port."""

    def __init__(self, server: Server, port: PlainPort) -> None:
        self._server = server
        self._port = port
        self._waiting: dict[_Waiting, None] = {}
        """The waiting connections, oldest first."""
        self.relays: set[Relay] = set()
        self._leaving: dict[Client, int] = {}
        """The sessions that close after their replies, with the time at which they close anyway."""
        self._lingering: dict[socket.socket, int] = {}
        """The closed connections whose last replies the kernel still sends, with the time at which that ends."""
        self._listeners: list[PausedListener] = []
        """The listeners of the port during a shutdown."""
        self._may_have_sessions = False
        self._cause = b""
        """The reason why the last attempt to reach the master has failed. While it is set, one attempt runs at most."""
        self._attempts = 0
        self._timer: Timer | None = None
        self._timer_ms = 0
        self._reviewed_ms = 0

    # The state of this node ---------------------------------------------------------------------------------

    def _obstacle(self) -> bytes:
        """Return the reason why this node is not the serving master, or nothing."""
        server = self._server
        cluster, stream = server.cluster, server.replication.state
        if cluster is None or not self._has_started():
            return b"the node is loading its data"
        if stream.is_replica or not cluster.myself.is_master:
            return b"the node is a replica"
        if server.conditions.refuses_data:
            return b"the master has no majority of its shard"
        if stream.is_yielding:
            return b"the master has lost its data"
        return b"the cluster is down" if cluster.health else b""

    def _has_started(self) -> bool:
        return self._server.bus is not None and self._server.bus.has_started

    def cause_to_wait(self) -> bytes:
        """Return the reason why this node takes no new plain session, or nothing."""
        server = self._server
        if server.stopping.in_progress:
            return b"the node is shutting down"
        if cause := self._obstacle():
            return cause
        if server.pauses.holds_stream():
            return b"the master is passing its role on"
        self._may_have_sessions = True
        return b""

    def _is_unanswering(self, node: Node, now_ms: int) -> bool:
        limit_ms = min(UNANSWERED_MS, self._server.settings.cluster_node_timeout // 2)
        return node.ping_sent_ms != 0 and now_ms - node.ping_sent_ms > limit_ms

    def _is_gone(self, node: Node, now_ms: int) -> bool:
        """Return whether a node has failed. FAIL alone does not tell: the flag outlasts the node's return."""
        return self._has_started() and node.is_suspected and self._is_unanswering(node, now_ms)

    def _target(self, now_ms: int) -> Node | None:
        """Return the node to which a connection is passed on now, or None."""
        cluster = self._server.cluster
        if cluster is None:
            return None
        if not self._has_started():  # nodes.conf may be outdated, and the bus is silent: try all nodes in turn.
            head = cluster.myself.shard_master
            others = [] if head is None else [node for node in (head, *head.replicas) if not node.is_myself]
            return others[self._attempts % len(others)] if others else None
        master = cluster.myself.master
        return None if master is None or self._is_gone(master, now_ms) else master

    def _is_replaced(self, node: Node) -> bool:
        cluster = self._server.cluster
        return cluster is not None and self._has_started() and node is not cluster.myself.master

    # Limits -------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        """Return the number of connections that wait or are passed on."""
        return len(self._waiting) + len(self.relays)

    def info(self) -> list[tuple[str, int]]:
        """Return the fields for INFO clients."""
        passed_on = sum(client.is_passed_on for client in self._server.sessions.by_id.values())
        return [
            ("plain_waiting_clients", len(self._waiting)),
            ("plain_relayed_clients", len(self.relays)),
            ("plain_clients_from_relays", passed_on),
        ]

    def has_room(self, others: int) -> bool:
        """Return whether maxclients and the limit of open files allow a new connection beside ``others``.

        A connection that waits or is passed on is one client with two descriptors.
        """
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        used = others + 2 * len(self) + len(self._lingering)
        has_files = files == resource.RLIM_INFINITY or used + RESERVED_DESCRIPTORS < files
        return has_files and others + len(self) < self._server.settings.maxclients

    def refusal_for_replicas(self, clients: int) -> bytes | None:
        """Return the error for a plain client that would take the place of an absent replica, else None."""
        server = self._server
        if server.cluster is None or server.bus is None:
            return None
        absent = max(len(server.cluster.myself.replicas) - len(server.replication.feed.replicas), 0)
        return None if self.has_room(clients + server.bus.connection_count() + absent) else MAX_CLIENTS

    # New connections ----------------------------------------------------------------------------------------

    def admit(self, sock: socket.socket, address: str) -> None:
        """Serve a new connection, pass it on, or let it wait."""
        now_ms = clock.monotonic_ms()
        waiting = _Waiting(sock, address or address_of(sock, "", peer=True), now_ms)
        self._waiting[waiting] = None
        may_connect = len(self._waiting) <= (1 if self._cause else OPENINGS_MAX)
        attempt(self._server.report_exception, partial(self._place, waiting, now_ms, may_connect=may_connect))
        self._set_timer(now_ms)

    def _place(self, waiting: _Waiting, now_ms: int, *, may_connect: bool) -> None:
        if refusal := self._port.refusal():
            self._refuse(waiting, refusal)
        elif not self.cause_to_wait():
            self._adopt(waiting)
        elif may_connect and (node := self._target(now_ms)) is not None:
            waiting.opening = Opening(self._server, node, partial(self._on_opened, waiting))
            waiting.opening.begin(waiting.address, address_of(waiting.sock, "", peer=False))

    def _adopt(self, waiting: _Waiting) -> None:
        reactor = self._server.reactor
        del self._waiting[waiting]
        if refusal := self.refusal_for_replicas(len(reactor)):
            self._refuse(waiting, refusal)
            return
        try:
            reactor.adopt(waiting.sock, waiting.address).is_plain = True
        except OSError:  # The kernel has a limit for epoll, see epoll(7).
            self._refuse(waiting, MAX_CLIENTS)

    def _on_opened(self, waiting: _Waiting, opening: Opening) -> None:
        waiting.opening = None
        self._cause = opening.cause
        if opening.refusal:
            self._refuse(waiting, opening.refusal)
        elif opening.link is None:
            self._attempts += 1
        else:
            del self._waiting[waiting]
            relay = Relay(self._server.reactor, waiting.sock, opening.link, opening.node, self._on_relay_closed)
            self.relays.add(relay)
            self._server.statistics.connections_received += 1
            relay.poll()

    def _refuse(self, waiting: _Waiting, refusal: bytes) -> None:
        self._server.statistics.rejected_connections += 1
        self._drop(waiting, error(refusal))

    def _drop(self, waiting: _Waiting, last_bytes: bytes = b"") -> None:
        self._waiting.pop(waiting, None)
        if waiting.opening is not None:
            waiting.opening.cancel()
            waiting.opening = None
        close_client(waiting.sock, last_bytes)

    def _review_waiting(self, now_ms: int, *, is_thorough: bool) -> None:
        """Try again for the waiting connections, and end the waits that are over.

        A quick review ends at the first connection that finds no master. So thousands of them delay no election.
        """
        limit_ms = self._server.settings.cluster_node_timeout + ELECTION_MS
        is_stalled, ahead = False, 0
        for waiting in list(self._waiting):
            opening = waiting.opening
            if opening is not None and self._is_in_vain(opening, now_ms):
                opening.cancel()
                opening = waiting.opening = None
                self._attempts += 1
            if now_ms - waiting.since_ms > limit_ms:
                self._refuse(waiting, self._error_after_wait(now_ms))
            elif opening is None and system.has_hung_up(waiting.sock):
                self._drop(waiting)  # The client has given up, and may have repeated its requests elsewhere.
            elif opening is None and not is_stalled:
                self._place(waiting, now_ms, may_connect=True)
            if waiting in self._waiting:
                ahead += 1
                is_stalled |= waiting.opening is None or bool(self._cause) or ahead >= OPENINGS_MAX
            if is_stalled and not is_thorough:
                return

    def _is_in_vain(self, opening: Opening, now_ms: int) -> bool:
        node = opening.node
        return self._is_replaced(node) or self._is_gone(node, now_ms) or opening.is_unanswered(now_ms)

    def _error_after_wait(self, now_ms: int) -> bytes:
        cluster = self._server.cluster
        if cluster is None or not self._has_started():
            return errors.LOADING
        master, cause = cluster.myself.master, self.cause_to_wait()
        if master is not None:
            silence = f"{master.ip}:{master.port} does not answer".encode()
            cause = silence if self._is_gone(master, now_ms) else self._cause or silence
        return b"MASTERDOWN No master serves this shard: " + cause

    # Closing ------------------------------------------------------------------------------------------------

    def review(self) -> None:
        """Act on the present roles: close the connections that have lost their master, and place the waiting ones."""
        now_ms = clock.monotonic_ms()
        self.review_sessions()
        self._review_relays(now_ms)
        self._review_waiting(now_ms, is_thorough=True)
        self._set_timer(now_ms)

    def review_sessions(self) -> None:
        """Close the plain sessions if this node is not the serving master."""
        if self._may_have_sessions and self._obstacle():
            self._may_have_sessions = False
            for client in list(self._server.sessions.by_id.values()):
                if client.is_plain:
                    self._dismiss(client, may_wait=True)

    def _dismiss(self, client: Client, *, may_wait: bool = False) -> None:
        """Run no further request of a session, and close it after its replies.

        With ``may_wait``, a subscriber of +switch-master stays until a successor is known.
        """
        if client.closed:
            return
        now_ms = clock.monotonic_ms()
        self._leaving.setdefault(client, now_ms + DRAIN_MS)
        self._set_timer(now_ms)
        self._server.sessions.cancel_wait(client)
        if not client.close_after_reply and (self._port.sentinel.tell_successor(client) or not may_wait):
            self._leaving[client] = now_ms + DRAIN_MS
            self._server.reactor.end_after_output(client)

    def _on_relay_closed(self, relay: Relay) -> None:
        self.relays.remove(relay)
        if (sock := relay.answered_socket) is not None:
            self.linger(sock)

    def linger(self, sock: socket.socket) -> None:
        """Keep a connection, which the caller closes next, open until the kernel has sent its replies.

        A further request to a closed socket would reset the connection, and so discard them.
        """
        if system.has_unsent_bytes(sock):
            now_ms = clock.monotonic_ms()
            with contextlib.suppress(OSError):
                self._lingering[socket.socket(fileno=os.dup(sock.fileno()))] = now_ms + DRAIN_MS
            self._set_timer(now_ms)

    def _review_relays(self, now_ms: int) -> None:
        server = self._server
        self._reviewed_ms = now_ms
        for node in {relay.node for relay in self.relays}:
            is_replaced = self._is_replaced(node)
            is_lost = self._is_gone(node, now_ms) or (is_replaced and self._is_unanswering(node, now_ms))
            if is_lost or node.port in server.faults.refused_ports:
                for relay in [relay for relay in self.relays if relay.node is node]:
                    relay.lose_master()
            elif is_replaced:
                for relay in [relay for relay in self.relays if relay.node is node]:
                    relay.drain(now_ms)
        for relay in list(self.relays):
            if relay.is_stuck():
                relay.close()
            elif relay.lost_ms:
                self._port.sentinel.review_subscriber(relay)
            elif relay.drained_ms and now_ms - relay.drained_ms > DRAIN_MS:
                relay.lose_master()

    def _review_leaving(self, now_ms: int) -> None:
        """End the waits that are over. A subscriber waits for DRAIN_MS, or as long as a stop waits for a successor."""
        for client, until_ms in list(self._leaving.items()):
            if client.closed or (now_ms >= until_ms and client.close_after_reply):
                del self._leaving[client]
                self._server.reactor.disconnect(client)
            elif not client.close_after_reply:
                self._dismiss(client, may_wait=now_ms < until_ms or self._server.stopping.in_progress)
        for sock, until_ms in list(self._lingering.items()):
            if now_ms >= until_ms or not system.has_unsent_bytes(sock):
                del self._lingering[sock]
                close_client(sock)

    def stop_accepting(self) -> None:
        """Let the kernel refuse new connections during a shutdown. Clients and balancers then try the next address."""
        self._listeners += map(PausedListener, self._server.reactor.acceptor.release_plain_port())
        for waiting in list(self._waiting):
            self._drop(waiting)

    def accept_again(self) -> None:
        """Undo :meth:`stop_accepting`, because the shutdown is cancelled."""
        server = self._server
        while self._listeners:
            try:
                server.reactor.acceptor.listen(self._listeners.pop().resume(server.settings.tcp_backlog))
            except OSError as failure:
                server.log.warning(f"Failed listening on cluster-plain-port again: {errors.reason_of(failure)}")

    def delays_shutdown(self) -> bool:
        """Close all connections after their replies, because the node stops. Return True while some are open."""
        now_ms = clock.monotonic_ms()
        for relay in list(self.relays):
            relay.drain(now_ms)
        for client in list(self._server.sessions.by_id.values()):
            if client.is_plain and client.last_command != b"shutdown":  # That client must hear of a failure.
                self._dismiss(client)
        self._review_leaving(now_ms)
        return bool(self.relays or self._leaving or self._lingering)

    def close(self) -> None:
        """Close the connections that wait or are passed on, because the process ends."""
        for waiting in list(self._waiting):
            self._drop(waiting)
        for relay in list(self.relays):
            relay.close()
        while self._lingering:
            self._lingering.popitem()[0].close()

    # The timer ----------------------------------------------------------------------------------------------

    def _set_timer(self, now_ms: int) -> None:
        if not (self._waiting or self.relays or self._leaving or self._lingering):
            return
        at_ms = now_ms + (RETRY_MS if self._waiting else REVIEW_MS)
        if self._timer is not None and self._timer.is_pending:
            if self._timer_ms <= at_ms:
                return
            self._timer.cancel()
        self._timer, self._timer_ms = self._server.timers.call_at(at_ms, self._tick), at_ms

    def _tick(self) -> None:
        now_ms = clock.monotonic_ms()
        self._set_timer(now_ms)  # First, so that an exception does not end the ticks.
        is_thorough = now_ms - self._reviewed_ms >= REVIEW_MS
        if is_thorough:
            self._review_relays(now_ms)
        self._review_waiting(now_ms, is_thorough=is_thorough)
        self._review_leaving(now_ms)
