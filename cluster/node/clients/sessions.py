"""The table of connected clients: new, blocked, resumed and closed ones, and the limits of their output.

Units: bytes, monotonic ms.
"""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from cluster.base import clock
from cluster.base.resp.encode import error
from cluster.base.resp.parser import ParserLimits
from cluster.base.settings import encode_text
from cluster.base.unexpected_exceptions import attempt
from cluster.node.clients.accepting import address_of
from cluster.node.clients.client_list import describe, flags_of
from cluster.node.clients.connection import Client
from cluster.node.clients.run_queue import DEFERRED
from cluster.node.clients.totals import ClientTotals
from cluster.node.timers import Timer
from cluster.store.sessions.session import CLIENT_UNBLOCK_KINDS, BlockedState, ReplyMode, Session
from cluster.store.sessions.transactions import unwatch_all

if TYPE_CHECKING:
    from cluster.node.server import Server

_ROLE_CHANGED = b"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
_SURVIVE_ROLE_CHANGE: Final = ("postponed", "shutdown", "import", "resuming", "cursor")
_RESTART_AT_ROLE_CHANGE: Final = ("query", "shards")
"""Search queries start over, because their rows so far may show writes that the new master lacks."""
_RESUMING = BlockedState("resuming", None, lambda: None)
"""The state of a client whose wait is over. The requests it sent meanwhile run before the loop sleeps."""
CHECK_BATCH: Final = 1000
"""The number of clients that the periodic check visits before requests are served again."""
_CHECK_PAUSE_MS: Final = 10
SMALL_OUTPUT_BYTES: Final = 16 * 1024
"""Unsent output up to this size never exceeds client-output-buffer-limit. Even after a limit of 1 byte, a client
can read the reply to CONFIG SET, and raise the limit. In Redis, such output fits into a buffer that each client has
anyway (PROTO_REPLY_CHUNK_BYTES)."""


class Sessions:
    """The clients of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.by_id: dict[int, Client] = {}
        self.totals: ClientTotals = ClientTotals()
        self.parser_limits: ParserLimits = ParserLimits(max_bulk_bytes=server.settings.proto_max_bulk_len)
        self._last_id = 0
        self._resuming: list[Session] = []
        self._next_check: Timer | None = None

    def apply_bulk_limit(self) -> None:
        """Apply a change of proto-max-bulk-len to the parsers of all clients."""
        self.parser_limits.max_bulk_bytes = self._server.settings.proto_max_bulk_len

    # Connecting and disconnecting ---------------------------------------------------------------------------

    def add(self, sock: socket.socket, address: str = "") -> Client:
        """Create the session of an accepted connection. ``address``: that of the peer, if it is known."""
        server = self._server
        self._last_id += 1
        client = Client(server, self._last_id, sock, self.parser_limits)
        client.address = address or address_of(sock, server.settings.unixsocket, peer=True)
        client.local_address = address_of(sock, server.settings.unixsocket, peer=False)
        client.created_ms = client.last_active_ms = clock.monotonic_ms()
        self.set_authenticated(client, authenticated=server.acl.default.needs_no_password)
        self.by_id[client.id] = client
        self.totals.add(client)
        server.statistics.connections_received += 1
        return client

    def remove(self, client: Client) -> None:
        """Remove the session from every table, after the reactor closed its connection."""
        server = self._server
        self.by_id.pop(client.id, None)
        self.totals.remove(client)
        if server.client_limit.limit_bytes:
            server.client_limit.forget(client)
        self.cancel_wait(client)
        if client.watching:
            unwatch_all(client)
        server.monitors.remove(client)
        if client.subscriptions is not None:
            server.channels.remove_all(client)
        if client.tracking is not None:
            server.tracking.disable(client)
        server.stopping.forget(client)
        server.backups.forget(client)
        effects = server.replication.engine.session_closed(client.id, client.replica, clock.monotonic_ms())
        if effects:
            server.replication.perform(effects)
        client.replica = None  # Breaks a reference cycle.

    def close(self, session: Session, *, after_reply: bool = False) -> None:
        """Disconnect a client; with ``after_reply`` only after all its output was sent."""
        if session.is_master_link:
            self._server.replication.link_lost()
        elif after_reply:
            self._server.reactor.output.end_after_output(session)  # type: ignore[arg-type]
        else:
            self._server.reactor.disconnect(session)  # type: ignore[arg-type]

    def tick(self) -> None:
        """Disconnect the clients that are idle for too long or do not read their replies. Called once a second."""
        if self._next_check is not None and self._next_check.is_pending:
            return
        self.totals.input_peak.begin_period()
        self.totals.output_peak.begin_period()
        if len(self.by_id) <= CHECK_BATCH:
            self._check_batch(list(self.by_id), 0)
        else:  # Listing so many clients is enough work for this iteration, which also runs the other periodic jobs.
            self._schedule_check(list(self.by_id), 0)

    def _schedule_check(self, ids: list[int], start: int) -> None:
        due_ms = clock.monotonic_ms() + _CHECK_PAUSE_MS
        self._next_check = self._server.timers.call_at(due_ms, partial(self._check_batch, ids, start))

    def _check_batch(self, ids: list[int], start: int) -> None:
        now_ms, timeout_ms = clock.monotonic_ms(), self._server.settings.timeout * 1000
        end, limit = start + CHECK_BATCH, self._server.client_limit
        if end < len(ids):
            self._schedule_check(ids, end)
        for client_id in ids[start:end]:
            client = self.by_id.get(client_id)
            if client is None or client.replica is not None or client.is_master_link:
                continue
            if limit.limit_bytes:
                attempt(self._server.report_exception, limit.note, client)
            client.large_value_bytes //= 2
            if client.unsent_bytes or client.held_bytes or client.parser.pending:
                self.totals.mark(client)  # Its buffers count for the new period's peaks.
            waits = client.blocked is not None or client.subscriptions is not None or client.is_monitor
            waits = waits or client.is_sentinel_client()  # A Sentinel has no timeout.
            if timeout_ms and not waits and now_ms - client.last_active_ms > timeout_ms:
                self._server.log.verbose("Closing idle client")
                attempt(self._server.report_exception, self._server.reactor.disconnect, client)
            elif client.unsent_bytes and self.exceeds_output_limit(client, now_ms):
                attempt(self._server.report_exception, self._server.reactor.output.drop_for_its_output, client)

    def set_authenticated(self, session: Session, *, authenticated: bool) -> None:
        """Log a client in or out as ``session.user``, which must be set before. This also sets the parser's limits."""
        client = cast(Client, session)
        client.authenticated = authenticated
        client.parser.authenticated = authenticated or self._server.acl.default.needs_no_password
        if client.tracking is not None:
            self._server.tracking.permissions_changed(client)

    def describe(self, session: Session) -> str:
        """Return the session's line of CLIENT LIST."""
        return describe(session, self._server.event_loop.now_ms)  # type: ignore[arg-type]

    def flags_of(self, session: Session) -> str:
        """Return the letters of the session's ``flags`` in CLIENT LIST."""
        return flags_of(cast(Client, session))

    def redirection(self, session: Session) -> bytes | None:
        """Return the error that sends a client to this node's master; None if the client is to stay."""
        state = self._server.replication.state
        if not session.follows_redirects or state.master_host is None or self._server.cluster is not None:
            return None
        return b"REDIRECT %b:%d" % (encode_text(state.master_host), state.master_port)

    # Waiting ------------------------------------------------------------------------------------------------

    def block(self, session: Session, blocked: BlockedState) -> None:
        """Block a client: its further requests are queued until :meth:`unblock`."""
        session.blocked = blocked
        self._mark(session)
        if blocked.deadline_ms is not None:
            blocked.timer = self._server.timers.call_at(blocked.deadline_ms, lambda: self._time_out(session, blocked))

    def postpone(self, session: Session, argv: list[bytes]) -> BlockedState:
        """Block a client with this request at the front of its queue, so that it passes all checks again later."""
        session.queued.appendleft(argv)
        blocked = BlockedState("postponed", None, lambda: None)
        self.block(session, blocked)
        return blocked

    def _mark(self, session: Session) -> None:
        if isinstance(session, Client):
            self.totals.mark(session)

    def cancel_wait(self, session: Session) -> None:
        """End the wait of a client that leaves, without a reply. A client in the run queue keeps its place."""
        if session.blocked is DEFERRED:
            return
        blocked, session.blocked = session.blocked, None
        self._mark(session)
        if blocked is not None:
            blocked.cancel()

    def shorten_wait(self, session: Session, by_ms: int) -> None:
        """Let the timeout of a blocked client come earlier."""
        blocked = session.blocked
        if blocked is not None and blocked.deadline_ms is not None and blocked.timer is not None:
            blocked.timer.cancel()
            blocked.deadline_ms -= by_ms
            if blocked.deadline_ms <= clock.monotonic_ms():
                self._time_out(session, blocked)
            else:
                self.block(session, blocked)

    def _time_out(self, session: Session, blocked: BlockedState) -> None:
        if session.blocked is blocked:
            blocked.on_cancel()
            self.unblock(session, blocked.on_timeout())

    def unblock(self, session: Session, reply: bytes | None) -> None:
        """Unblock a client and send ``reply``, if any. Its queued requests run before the event loop sleeps.

        They do not run now, because a command such as EXEC may be ending the wait.
        """
        server = self._server
        blocked = session.blocked
        if blocked is not None and blocked.timer is not None:
            blocked.timer.cancel()
        if blocked is not None and blocked.kind in CLIENT_UNBLOCK_KINDS and session.request is not None:
            session.commands_run += 1
            if blocked.uncounted is not None:
                server.handlers.count(*blocked.uncounted)
            if blocked.on_reply is not None:
                blocked.on_reply(reply)
            if server.conditions.tracks_hot_keys:
                server.hot_keys.record_unblocked(session, session.request, reply)
            if server.settings.slowlog_log_slower_than == 0:  # The duration excludes the wait.
                server.slow_log.add(session, session.request, 0)
        session.blocked = _RESUMING
        self._mark(session)
        session.request = None
        self._resuming.append(session)
        if reply is not None:
            session.write(reply)
            if session.reply_mode == ReplyMode.SKIPPING:
                session.reply_mode = ReplyMode.ON
        server.reactor.request_flush()

    def resume_unblocked(self) -> None:
        """Run the requests that clients sent while they were blocked (processUnblockedClients)."""
        while self._resuming:
            resuming, self._resuming = self._resuming, []
            for session in resuming:
                if session.blocked is _RESUMING:
                    session.blocked = None
                    self._mark(session)
                    self._server.dispatcher.resume(session)  # type: ignore[arg-type]

    def unblock_all(self) -> None:
        """End the waits that depend on the node's role, because it has become a replica or has a new master.

        In a cluster, clients that wait for a key of another node were redirected before.
        """
        for client in list(self.by_id.values()):
            blocked = client.blocked
            if blocked is None or blocked.kind in _SURVIVE_ROLE_CHANGE:
                continue
            if blocked.keys and client.readonly and client.last_command == b"xread":
                continue
            if blocked.kind in _RESTART_AT_ROLE_CHANGE and client.request is not None:
                blocked.cancel()
                client.queued.appendleft(client.request)
                self.unblock(client, None)
            elif blocked.keys and (redirection := self.redirection(client)):
                blocked.cancel()
                self.unblock(client, error(redirection))
            else:
                blocked.cancel()
                client.blocked = None
                if blocked.uncounted is not None:
                    self._server.handlers.count(*blocked.uncounted)
                    blocked.uncounted[0].failed_calls += 1
                    self._server.statistics.count_error(_ROLE_CHANGED)
                client.write(error(_ROLE_CHANGED))
                self.close(client, after_reply=True)

    # Limits of output ---------------------------------------------------------------------------------------

    def exceeds_output_limit(self, client: Client, now_ms: int) -> bool:
        """Return whether the client's unsent output exceeds client-output-buffer-limit for its class.

        False for replicas: the replication feed applies their limit, because it also knows what waits in the backlog.
        """
        if client.replica is not None or client.is_master_link:
            return False
        limit = self._server.settings.client_output_buffer_limit[client.client_type()]
        size = client.unsent_bytes
        if self.exceeds_hard_limit(client, size):
            return True
        if not limit.soft_bytes or size < limit.soft_bytes or size <= SMALL_OUTPUT_BYTES:
            client.soft_limit_since_ms = None
            return False
        if client.soft_limit_since_ms is None:
            client.soft_limit_since_ms = now_ms
            return False
        return now_ms - client.soft_limit_since_ms > limit.soft_seconds * 1000

    def exceeds_hard_limit(self, client: Session, size: int) -> bool:
        """Return whether ``size`` bytes of unsent output exceed the hard limit of the client's class."""
        if client.replica is not None or client.is_master_link:
            return False
        hard_bytes = self._server.settings.client_output_buffer_limit[client.client_type()].hard_bytes
        return 0 < hard_bytes <= size and size > SMALL_OUTPUT_BYTES
