"""Decides whether a new connection to the plain port is served locally, proxied, kept waiting or refused.

Only the serving master opens plain sessions, and only it accepts a proxied connection, so relays form no chains.
A waiting connection is not read. Its requests stay in the kernel. Only the time without a master counts as a wait, not
the time behind other connections.

Units: monotonic ms.
"""

from __future__ import annotations

import contextlib
import resource
import socket
from collections import OrderedDict
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base import clock, errors
from cluster.base.machine import MACHINE
from cluster.base.resp.encode import error
from cluster.base.unexpected_exceptions import attempt
from cluster.node.clients.accepting import ACCEPTS_MAX, MAX_CLIENTS, address_of
from cluster.node.clients.listening import RESERVED_DESCRIPTORS, PausedListener
from cluster.node.plain.opening import Opening
from cluster.node.plain.outage import ELECTION_MS, Outage
from cluster.node.plain.relay import close_client
from cluster.node.tls.login import certificate_names

if TYPE_CHECKING:
    from cluster.node.plain.port import PlainPort
    from cluster.node.server import Server
    from cluster.node.timers import Timer

RETRY_MS: Final = 20
"""The pause after a failed attempt to reach the master."""
REVIEW_MS: Final = 100
"""The interval for checking all waiting connections."""
SHORT_WAIT_MS: Final = 300
"""The wait of a connection in a long outage."""
OPENINGS_MAX: Final = 128
"""Only the oldest waiting connections are opened together. Thousands would fill the master's tcp-backlog, and keep the
replication link out."""
_NO_MASTER: Final = b"MASTERDOWN No master serves this shard: "
_BUSY: Final = _NO_MASTER + b"the node is busy running a script. Send SCRIPT KILL or SHUTDOWN NOSAVE to its client port"


@attrs.define(eq=False)
class _Waiting:
    """A client's connection that has no master yet."""

    sock: socket.socket
    address: str
    since_ms: int
    awaits_reply: bool = False
    """True if the client has sent a request, and has kept its connection open while no master answered."""

    def peek_for_request(self) -> None:
        with contextlib.suppress(OSError):
            if not self.awaits_reply and MACHINE.network.peek(self.sock):
                self.awaits_reply = not MACHINE.network.has_hung_up(self.sock)

    def has_given_up(self) -> bool:
        """Return whether the client has stopped waiting, and may have repeated its requests elsewhere.

        A client that sends and closes at once has not given up. It counts on its requests being run.
        """
        return self.awaits_reply and MACHINE.network.has_hung_up(self.sock)


class Admission:
    """The connections of one node's plain port that have no master yet."""

    def __init__(self, server: Server, port: PlainPort) -> None:
        self._server = server
        self._port = port
        self._roles = port.roles
        self._queue: OrderedDict[_Waiting, None] = OrderedDict()
        """The clients for which no connection to the master is being opened yet, oldest first."""
        self._openings: dict[_Waiting, Opening] = {}
        self._listeners: list[PausedListener] = []
        """The listeners of the port during a shutdown."""
        self._outage = Outage()
        self._cause = b""
        """The reason why the last attempt to reach the master has failed. While it is set, one attempt runs at most."""
        self._attempts = 0
        self._retry_ms = 0
        self._served_ms = 0
        """The last time at which a connection got a master."""
        self._timer: Timer | None = None
        self._reviewed_ms = 0

    # Limits -------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        """Return the number of connections that wait or are proxied."""
        return len(self._queue) + len(self._openings) + len(self._port.closing.relays)

    def info(self) -> list[tuple[str, int]]:
        """Return the fields for INFO clients."""
        totals = self._server.sessions.totals
        totals.update()
        return [
            ("plain_waiting_clients", len(self._queue) + len(self._openings)),
            ("plain_relayed_clients", len(self._port.closing.relays)),
            ("plain_clients_from_relays", totals.proxied),
        ]

    def has_room(self, others: int) -> bool:
        """Return whether maxclients and the limit of open files allow a new connection beside ``others``.

        A connection that waits or is proxied is one client with two descriptors.
        """
        files = MACHINE.process.descriptor_limit()
        used = others + 2 * len(self) + len(self._port.closing.lingering)
        has_files = files == resource.RLIM_INFINITY or used + RESERVED_DESCRIPTORS < files
        return has_files and others + len(self) < self._server.settings.maxclients

    def refusal_for_replicas(self, clients: int) -> bytes | None:
        """Return the error for a plain client that would take the place of an absent replica, else None."""
        server = self._server
        if server.cluster is None or server.bus is None:
            return None
        absent = max(len(server.cluster.myself.replicas) - len(server.replication.feed.counted_replicas()), 0)
        return None if self.has_room(clients + server.bus.connection_count() + absent) else MAX_CLIENTS

    # New connections ----------------------------------------------------------------------------------------

    def admit(self, sock: socket.socket, address: str) -> None:
        """Serve a new connection, proxy it, or let it wait."""
        now_ms = clock.monotonic_ms()
        self._queue[_Waiting(sock, address or address_of(sock, "", peer=True), now_ms)] = None
        attempt(self._server.report_exception, self._advance, now_ms)
        self._set_timer(now_ms)

    def _advance(self, now_ms: int) -> None:
        """Dispatch a bounded batch of the oldest connections, so that a long queue does not delay heartbeats.

        Stop at the first connection that must keep waiting.
        """
        for _ in range(ACCEPTS_MAX):
            if not self._queue or not self._dispatch(next(iter(self._queue)), now_ms):
                return

    def _dispatch(self, waiting: _Waiting, now_ms: int) -> bool:
        """Take a connection out of the queue. Return False if it must stay there."""
        port = self._port
        if waiting.has_given_up():
            self._drop(waiting)
        elif refusal := port.refusal():
            self._refuse(waiting, refusal)
        elif not self._roles.cause_to_wait():
            self._adopt(waiting, now_ms)
        elif (node := self._roles.target(now_ms, self._attempts)) is None:
            if not self._server.scripting.is_busy:
                return False
            self._refuse(waiting, _BUSY)  # This node takes no part in an election until the script ends.
        elif now_ms < self._retry_ms or len(self._openings) >= (1 if self._cause else OPENINGS_MAX):
            return False
        elif len(self._openings) + len(port.closing.relays) >= port.link_ports.most:
            self._refuse(waiting, MAX_CLIENTS)
        else:
            opening = Opening(self._server, node, port.link_ports, partial(self._on_opened, waiting))
            del self._queue[waiting]
            self._openings[waiting] = opening
            names = certificate_names(self._server, waiting.sock)
            opening.begin(waiting.address, address_of(waiting.sock, "", peer=False), names)
        return True

    def _adopt(self, waiting: _Waiting, now_ms: int) -> None:
        reactor = self._server.reactor
        del self._queue[waiting]
        self._note_service(now_ms)
        if refusal := self.refusal_for_replicas(len(reactor)):
            self._refuse(waiting, refusal)
            return
        self._port.closing.may_have_sessions = True
        try:
            client = reactor.adopt(waiting.sock, waiting.address)
            client.is_plain = client.suits_sentinel = True
        except OSError:  # The kernel has a limit for epoll, see epoll(7).
            self._refuse(waiting, MAX_CLIENTS)

    def _on_opened(self, waiting: _Waiting, opening: Opening) -> None:
        now_ms = clock.monotonic_ms()
        if opening.link is None and not opening.refusal:
            self._cause, self._retry_ms = opening.cause, now_ms + RETRY_MS
            self._note_outage(now_ms, now_ms)
            self._queue_again(waiting)
            return
        del self._openings[waiting]
        self._note_service(now_ms)
        if opening.link is None:
            self._refuse(waiting, opening.refusal)
        else:
            self._server.statistics.connections_received += 1
            self._port.closing.add_relay(waiting.sock, opening.link, opening.node)
        self._advance(now_ms)

    def _queue_again(self, waiting: _Waiting) -> None:
        self._openings.pop(waiting).cancel()
        self._attempts += 1
        self._queue[waiting] = None
        self._queue.move_to_end(waiting, last=False)

    def _refuse(self, waiting: _Waiting, refusal: bytes) -> None:
        self._server.statistics.rejected_connections += 1
        self._drop(waiting, error(refusal))

    def _drop(self, waiting: _Waiting, last_bytes: bytes = b"") -> None:
        self._queue.pop(waiting, None)
        if (opening := self._openings.pop(waiting, None)) is not None:
            opening.cancel()
        close_client(waiting.sock, last_bytes)

    # Waiting ------------------------------------------------------------------------------------------------

    @property
    def _wait_ms(self) -> int:
        return self._server.settings.cluster_node_timeout + ELECTION_MS

    def _note_service(self, now_ms: int) -> None:
        self._served_ms = now_ms
        self.forget_outage()

    def _note_outage(self, since_ms: int, now_ms: int) -> None:
        self._outage.note(since_ms, now_ms, self._wait_ms)

    def forget_outage(self) -> None:
        """Let new connections wait for the full time again."""
        self._cause = b""
        self._outage.end()

    def watch_outage(self, now_ms: int) -> None:
        """Measure the time without a master, also while no connection waits."""
        self._outage.tick(now_ms)
        if self._port.refusal() or not self._roles.cause_to_wait():
            self.forget_outage()
        elif self._roles.target(now_ms) is None:
            self._note_outage(self._roles.lost_master_ms(now_ms), now_ms)
        elif not self._cause:
            self._outage.end()

    def review(self, *, is_thorough: bool = True) -> None:
        """Try again for the waiting connections. A thorough review also ends the waits that are over."""
        now_ms = clock.monotonic_ms()
        self._set_timer(now_ms)  # First, so that an exception does not end the ticks.
        for waiting, opening in reversed(list(self._openings.items())):
            if self._roles.is_replaced(opening.node) or self._roles.is_gone(opening.node, now_ms):
                self._queue_again(waiting)
            elif opening.is_unanswered(now_ms):
                opening.time_out()
        if is_thorough:  # Before the next attempt, which would keep the oldest connection waiting.
            self._reviewed_ms = now_ms
            self.watch_outage(now_ms)
            self._end_waits(now_ms)
        attempt(self._server.report_exception, self._advance, now_ms)

    def _end_waits(self, now_ms: int) -> None:
        wait_ms = self._wait_ms
        for waiting in [*self._openings, *self._queue]:
            waited_ms = now_ms - max(waiting.since_ms, self._served_ms)
            if waited_ms < REVIEW_MS:
                continue
            if waited_ms > wait_ms:
                self._note_outage(now_ms - waited_ms, now_ms)
            is_hopeless = waiting in self._queue and self._outage.is_long(now_ms, wait_ms)
            if waited_ms > (SHORT_WAIT_MS if is_hopeless else wait_ms):
                self._refuse(waiting, self._error_after_wait(now_ms))
            elif waiting.has_given_up():
                self._drop(waiting)
            else:
                waiting.peek_for_request()

    def _error_after_wait(self, now_ms: int) -> bytes:
        cluster = self._server.cluster
        if cluster is None or not self._roles.has_started():
            return errors.LOADING
        master, cause = cluster.myself.master, self._roles.cause_to_wait()
        if master is not None:
            silence = f"{master.ip}:{master.port} does not answer".encode()
            cause = silence if self._roles.is_gone(master, now_ms) else self._cause or silence
        return _NO_MASTER + cause

    def _set_timer(self, now_ms: int) -> None:
        if (self._queue or self._openings) and not (self._timer and self._timer.is_pending):
            self._timer = self._server.timers.call_at(now_ms + RETRY_MS, self._tick)

    def _tick(self) -> None:
        self.review(is_thorough=clock.monotonic_ms() - self._reviewed_ms >= REVIEW_MS)

    # Stopping -----------------------------------------------------------------------------------------------

    def stop_accepting(self) -> None:
        """Let the kernel refuse new connections during a shutdown. Clients and balancers then try the next address."""
        self._listeners += map(PausedListener, self._server.reactor.acceptor.release_plain_port())
        self.close()

    def accept_again(self) -> None:
        """Undo :meth:`stop_accepting`, because the shutdown is cancelled."""
        server = self._server
        while self._listeners:
            try:
                server.reactor.acceptor.listen(self._listeners.pop().resume(server.settings))
            except OSError as failure:
                server.log.warning(f"Failed listening on cluster-plain-port again: {errors.reason_of(failure)}")

    def close(self) -> None:
        """Close the connections that wait."""
        for waiting in [*self._openings, *self._queue]:
            self._drop(waiting)
