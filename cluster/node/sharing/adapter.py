"""``server.sharing``: connects the engines for shared records with the bus, the time, and the clients that wait.

Records are in effect and on disk before a bus message announces them, unless the disk fails. Messages are processed
between commands, and never inside the cluster engine.

Units: monotonic ms.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, error
from cluster.extensions.sharing.engine import UNRESPONSIVE_PEER_MS
from cluster.extensions.sharing.messages import SharingMessage, decode_message, encode_message
from cluster.gossip import outgoing
from cluster.gossip.wire.messages import SHARING_MODULE_ID, Header, MessageType, Module
from cluster.node.sharing.libraries import SharedLibraries
from cluster.node.sharing.users import NODE_USER, SharedUsers, is_shared
from cluster.store.acl.checks import Reason
from cluster.store.acl.passwords import is_salted
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.registry import Flag
from cluster.store.sessions.session import BlockedState

if TYPE_CHECKING:
    from cluster.gossip.engine_context import Context
    from cluster.gossip.nodes import Link, Node
    from cluster.node.server import Server
    from cluster.node.sharing.indexes import SharedIndexes
    from cluster.node.sharing.kind import SharedKind
    from cluster.node.timers import Timer
    from cluster.store.acl.users import User
    from cluster.store.sessions.registry import Command, Handler
    from cluster.store.sessions.session import Session

SPREAD_MS: Final = 2000
"""The longest time for which the reply to a change waits for other nodes."""
REPEAT_MS: Final = 4000
"""The time for which a change is repeated if concurrent ones replace it."""
PAUSE_MS: Final = 1000
"""A process that was stalled for this long may have missed a change. Ticks come twice in this time."""
BUSY_TICK_MS: Final = 50
"""The time between ticks while clients wait."""
_PROBES: Final = frozenset({b"ping", b"info"})
_NOT_COMMITTED: Final = b"NOREPLICAS The change is not committed: no majority of %b it. It may still take effect."
_REPEAT: Final = b""
"""In place of a reply: the client's command must run again."""
_OVERWRITTEN: Final = b"TRYAGAIN Concurrent changes on other nodes keep replacing this one"
_IN_TRANSACTION: Final = b"ERR In this cluster, a transaction cannot change shared %b, because it cannot wait"


class Sharing:
    def __init__(self, server: Server, ctx: Context) -> None:
        """Read the files, and join the cluster engine. Raises ConfigError."""
        self._server = server
        self._ctx = ctx
        self.users = SharedUsers(server) if server.settings.shares_users else None
        if self.users is not None:
            server.acl_adapter.leave_users_to_sharing()
        self.libraries = SharedLibraries(server) if server.settings.shares_functions else None
        self.indexes: SharedIndexes | None = None
        self.kinds: dict[int, SharedKind] = {kind.number: kind for kind in (self.users, self.libraries) if kind}
        self.is_behind = False
        """True while this node catches up, and requests wait."""
        self.behind_since_ms = 0
        """While it does: the time from which it has accepted connections with users that may be outdated."""
        self._inbox: list[tuple[Node, Link, int, SharingMessage]] = []
        self._waiting: dict[Session, Callable[[int], bytes | None]] = {}
        """The blocked clients. Each function gets the time, and returns the reply when the wait is over."""
        self._leaving: set[Session] = set()
        """Those of them that are disconnected after their reply."""
        self._repeated: dict[Session, tuple[list[bytes] | None, int]] = {}
        """The requests that run again, each with the time of its first run."""
        self._changing: Session | None = None
        self._alive_ms = 0
        """The last time at which the process ran; 0: its data is not loaded yet."""
        self._step_timer: Timer | None = None
        self._tick_timer: Timer | None = None
        self._tick_ms = 0
        ctx.state.shares_records = True
        ctx.hooks.on_header.append(self._on_header)
        ctx.hooks.on_promotion.append(lambda: self._catch_up(ctx.now_ms))

    def start(self) -> None:
        """Begin to catch up. Called when the data is loaded."""
        self._alive_ms = clock.monotonic_ms()
        self._catch_up(self._alive_ms)
        self._tick()

    def add_indexes(self, indexes: SharedIndexes) -> None:
        """Share indexes too. A node that runs has nothing to catch up on, because it has had none."""
        self.indexes = self.kinds[indexes.number] = indexes
        if self._server.bus is not None and self._server.bus.has_started:
            self._alive_ms = self._alive_ms or clock.monotonic_ms()
            self._step_soon()

    def reason_to_wait(self) -> str | None:
        """Return why this node is not ready for clients, or None."""
        if self.is_behind or not self._alive_ms:
            return f"catching up on shared {' and '.join(kind.name for kind in self.kinds.values())}"
        return None

    def cluster_left(self) -> None:
        """Take note of CLUSTER RESET."""
        for kind in self.kinds.values():
            kind.engine.leave_cluster()
        if self.indexes is not None:
            self.indexes.forget()
        self._step_soon()

    # Clients ------------------------------------------------------------------------------------------------

    def holds(self, client: Session, cmd: Command, argv: list[bytes]) -> bool:
        """Return whether a request must wait until this node has caught up. Raises CommandError."""
        if client.is_master_link or client.replica is not None or self._server.scripting.is_busy:
            return False
        if argv == [b"REPLCONF", b"REFILL", b"STATUS"]:
            return False  # A starting master must learn that its replica is loading.
        if (
            not self._alive_ms
            and self._may_be_revoked(client, cmd)
            and not (cmd.flags & Flag.NO_AUTH or cmd.name == b"info")
        ):
            cmd.rejected_calls += 1  # The bus starts only after the load, so the request cannot wait for it.
            raise CommandError(errors.LOADING)
        self.hold_if_overdue()  # A pause ends by the clock, possibly before its timer runs.
        if not self.is_behind:
            return False
        if self.users is None and self.libraries is None:
            return bool(cmd.name.startswith(b"ft."))
        is_node = self.users is not None and client.user is self.users.node_user
        is_probe = cmd.name in _PROBES and not self._may_be_revoked(client, cmd)
        return not (is_node or is_probe or (cmd.name == b"auth" and argv[1] == NODE_USER))

    def _may_be_revoked(self, client: Session, cmd: Command) -> bool:
        """Return whether the cluster may have deleted or disabled a client's user while this node was down.

        Operators need ``default`` to watch or stop a loading node, so it counts only for other administrative commands.
        """
        users, user = self.users, client.user
        if users is None or users.engine.has_caught_up or len(self._ctx.state.nodes) == 1:
            return False
        if user is self._server.acl.default:
            return cmd.flags & Flag.ADMIN != 0 and cmd.name != b"shutdown"
        return is_shared(user.name) and user is not users.node_user

    def shares_any(self, names: list[bytes]) -> bool:
        """Return whether a change of the users with these names is for :meth:`change_users`."""
        return self.users is not None and any(map(is_shared, names))

    def change_users(self, client: Session, users: list[User], removed: list[bytes], reply: bytes) -> bytes | None:
        """Define and remove users for a client. Return ``reply``, or block the client. Raises CommandError."""
        assert self.users is not None
        self._refuse_uncommitted(client, self.users, has_rivals=len(self._ctx.state.nodes) > 1)
        self._changing = client if may_block(client) else None
        try:
            self.users.change(users, removed)
        finally:
            self._changing = None
        return self._confirm(client, self.users, reply)

    def closes_later(self, client: Session) -> bool:
        """Return True if a client that must be disconnected waits for the reply to a change, and gets that first."""
        is_waiting = client is self._changing or client in self._waiting
        if is_waiting:
            self._leaving.add(client)
        return is_waiting

    def change_libraries(
        self, client: Session, argv: list[bytes], run: Callable[[Session, list[bytes]], bytes]
    ) -> bytes | None:
        """Run a command that changes libraries. Return its reply, or block the client. Raises CommandError."""
        libraries = self.libraries
        if libraries is None or client.is_master_link or self._server.sessions.by_id.get(client.id) is not client:
            return run(client, argv)  # The command comes from the master, from a file or from an atomic slot migration.
        self._refuse_uncommitted(client, libraries, has_rivals=False)
        if argv[1].lower() == b"load":
            libraries.check_size(len(argv[-1]))
        libraries.begin_change()
        repeated = libraries.repeated_reply(argv)
        client.prevent_propagation = repeated is not None  # The changes of begin_change are in the stream already.
        reply = repeated or run(client, argv)
        libraries.end_change()
        return self._confirm(client, libraries, reply)

    def change_indexes(self, client: Session, argv: list[bytes], run: Handler) -> bytes | None:
        """Run a command that changes indexes or aliases. Return its reply, or block the client. Raises CommandError."""
        indexes = self.indexes
        assert indexes is not None
        self._refuse_uncommitted(client, indexes, has_rivals=self._has_other_shards())
        client.prevent_propagation = True
        indexes.reconcile()
        before = indexes.present()
        if (reply := run(client, argv)) is None:  # The command has blocked the client, and goes on later.
            return None
        indexes.share_change(before)
        return self._confirm(client, indexes, reply)

    def data_flushed(self, client: Session) -> bytes | None:
        """Drop the indexes after a client's flush of database 0, unless another shard has keys there.

        Return OK, or block the client. Clients flush one master after the other, so the last flush drops the indexes.
        """
        indexes, state = self.indexes, self._ctx.state
        if indexes is None or self._server.loader.is_loading:
            return OK
        if client.is_master_link:  # The records may be ahead of the stream, or behind it.
            self._step_soon()
            return OK
        engine = indexes.engine
        records = {name: one for name, one in engine.records.by_name.items() if one.value is not None}

        def drop() -> bool:
            with contextlib.suppress(CommandError):  # The keys are gone in any case, and the replicas must get that.
                if names := [name for name, one in records.items() if indexes.engine.records.by_name.get(name) == one]:
                    indexes.commit(dict.fromkeys(names))
                    return True
            return False

        if not self._has_other_shards():
            return self._confirm(client, indexes, OK) if drop() else OK
        indexes.reconcile()
        if not (records and state.myself.slot_count and may_block(client)):
            return OK
        engine.poll()
        revision, end_ms = engine.records.revision, clock.monotonic_ms() + SPREAD_MS

        def answer(now_ms: int) -> bytes | None:
            if engine.are_others_empty(revision) and drop():
                self._waiting[client] = self._wait_for_spread(client, indexes, OK)
                return None
            return OK if now_ms >= end_ms or engine.has_spread(revision) else None

        self._step_soon()
        self._block(client, answer)
        return None

    def _has_other_shards(self) -> bool:
        return any(node.slot_count and not node.is_myself for node in self._ctx.state.nodes.values())

    def _refuse_uncommitted(self, client: Session, kind: SharedKind, *, has_rivals: bool) -> None:
        """``has_rivals``: other nodes can edit another part of the same record, so the command may have to repeat."""
        if (has_rivals or self._server.shard.voters()) and not may_block(client):
            raise CommandError(_IN_TRANSACTION % kind.name.encode())
        if not self._alive_ms:
            raise CommandError(errors.LOADING)

    def _confirm(self, client: Session, kind: SharedKind, reply: bytes) -> bytes | None:
        """Return the reply to a change, or block the client until the change has spread."""
        answer = self._wait_for_spread(client, kind, reply)
        if not may_block(client):
            return reply
        self._block(client, answer)
        return None

    def _wait_for_spread(self, client: Session, kind: SharedKind, reply: bytes) -> Callable[[int], bytes | None]:
        """Return a wait for the reachable nodes, for most masters, and in a durable shard for most of its members.

        Suppose that masters A and B each add a field to an index at the same moment, and that B's record wins. A learns
        that while it waits, and runs its client's command again, on top of B's definition.
        """
        self._step_soon()
        engine, revision, members = kind.engine, kind.engine.records.revision, self._server.shard.voters()
        end_ms, committed, kind.committed = clock.monotonic_ms() + SPREAD_MS, kind.committed, {}
        request, first_ms = self._repeated.pop(client, (None, 0))
        first_ms = first_ms if request is not None and request is client.request else clock.monotonic_ms()

        def answer(now_ms: int) -> bytes | None:
            if members and not engine.is_stored_by_majority(revision, members):
                return error(_NOT_COMMITTED % b"this shard has stored") if now_ms >= end_ms else None
            is_known = engine.has_spread(revision) and not engine.awaits_invited_peers(now_ms)
            if now_ms < end_ms and not is_known:
                return None
            if not engine.has_reached_most_masters(revision):
                return error(_NOT_COMMITTED % b"the masters has") if now_ms >= end_ms else None
            if client in self._leaving or not any(kind.is_overwritten(*item) for item in committed.items()):
                engine.outrank_absent_peers(committed, revision)
                return reply
            if now_ms - first_ms >= REPEAT_MS:
                return error(_OVERWRITTEN)
            self._repeated = {one: times for one, times in self._repeated.items() if now_ms - times[1] < 2 * REPEAT_MS}
            self._repeated[client] = client.request, first_ms
            return _REPEAT

        return answer

    def is_login_of_node(self, client: Session, name: bytes) -> bool:
        """Return whether AUTH with this name is for :meth:`log_node_in`."""
        return name == NODE_USER and self.users is not None and may_block(client)

    def log_node_in(self, client: Session, secret: bytes) -> None:
        """Block a client until its secret is known as that of a peer.

        The peer's bus message may come after its AUTH.
        """
        server, users, end_ms = self._server, self.users, clock.monotonic_ms() + UNRESPONSIVE_PEER_MS
        assert users is not None

        def answer(now_ms: int) -> bytes | None:
            if users.is_secret_of_peer(secret):
                client.user = users.node_user
                client.certificate_names = ()
                server.sessions.set_authenticated(client, authenticated=True)
                return OK
            if now_ms < end_ms:
                return None
            server.acl_adapter.note_denial(client, Reason.AUTH, b"AUTH", user_name=NODE_USER)
            return error(errors.WRONGPASS)

        self._block(client, answer)
        self._step_soon()

    def refuses_later(self, client: Session, name: bytes) -> bool:
        """Return True if a wrong password was costly to check, and block the client until its refusal.

        Otherwise one pipeline of wrong passwords would stall the node for seconds.
        """
        user, end_ms = self._server.acl.find(name), clock.monotonic_ms() + BUSY_TICK_MS
        if user is None or not any(map(is_salted, user.passwords)) or not may_block(client):
            return False
        self._block(client, lambda now_ms: error(errors.WRONGPASS) if now_ms >= end_ms else None)
        self._plan_tick(end_ms)
        return True

    def _block(self, client: Session, answer: Callable[[int], bytes | None]) -> None:
        def cancel() -> None:
            self._waiting.pop(client, None)
            self._leaving.discard(client)

        self._waiting[client] = answer
        self._server.sessions.block(client, BlockedState("sharing", None, lambda: None, cancel))

    def _answer_clients(self, now_ms: int) -> None:
        server = self._server
        for client, answer in list(self._waiting.items()):
            if (reply := answer(now_ms)) is not None:
                del self._waiting[client]
                if reply.startswith(b"-"):
                    server.statistics.count_error(reply[1:-2])
                if reply == _REPEAT:
                    assert client.request is not None
                    client.queued.appendleft(client.request)
                server.sessions.unblock(client, reply or None)
                if client in self._leaving:
                    self._leaving.remove(client)
                    server.sessions.close(client, after_reply=True)
        if self.is_behind and not any(kind.engine.away_ms for kind in self.kinds.values()):
            self.is_behind = False
            server.pauses.retry_postponed()

    # The bus ------------------------------------------------------------------------------------------------

    def _on_header(self, sender: Node, _header: Header) -> None:
        now_ms = self._ctx.now_ms
        for kind in self.kinds.values():
            if kind.engine.hear(sender, now_ms):
                self._step_soon()
            if kind.engine.away_ms:
                self._hold_requests()

    def on_message(self, link: Link, sender: Node, body: Module) -> None:
        """Take the message of a peer."""
        if not self._ctx.state.is_in_command:
            try:
                self._inbox.append((sender, link, body.type, decode_message(body.payload)))
            except ValueError:
                return
            self._step_soon()

    def _send(self, link: Link, number: int, message: SharingMessage) -> None:
        header = outgoing.build_header(self._ctx, MessageType.MODULE)
        outgoing.send(self._ctx, [link], header, Module(SHARING_MODULE_ID, number, encode_message(message)))

    # Time ---------------------------------------------------------------------------------------------------

    @property
    def _pause_ms(self) -> int:
        return max(min(PAUSE_MS, self._ctx.node_timeout_ms), 4 * BUSY_TICK_MS)

    def keep_alive(self, now_ms: int) -> None:
        """Detect a process stall. Call this before clients are served."""
        if self._alive_ms:
            if now_ms - self._alive_ms >= self._pause_ms:
                self._catch_up(now_ms, has_stalled=True)
            self._alive_ms = now_ms

    def hold_if_overdue(self) -> None:
        """Let requests wait for the libraries if this master has just become able to load them.

        A master cannot write during a pause, or while its durable shard has no majority. The FCALL that has waited for
        the same reason must not run first.
        """
        if self._alive_ms and self.libraries is not None and self.libraries.is_overdue():
            self._hold_requests()
            self._step_soon()

    def _catch_up(self, now_ms: int, *, has_stalled: bool = False) -> None:
        for kind in self.kinds.values():
            kind.engine.catch_up(now_ms, has_stalled=has_stalled)
        self._hold_requests()
        self._step_soon()

    def _hold_requests(self) -> None:
        if not self.is_behind:
            self.is_behind, self.behind_since_ms = True, self._alive_ms
            self._server.conditions.refresh()

    def _step_soon(self) -> None:
        if self._step_timer is None or not self._step_timer.is_pending:
            self._step_timer = self._server.timers.call_at(clock.monotonic_ms(), self._step)

    def _tick(self) -> None:
        self._step(is_tick=True)

    def _plan_tick(self, at_ms: int) -> None:
        if self._tick_timer is None or not self._tick_timer.is_pending or at_ms < self._tick_ms:
            if self._tick_timer is not None:
                self._tick_timer.cancel()
            self._tick_ms, self._tick_timer = at_ms, self._server.timers.call_at(at_ms, self._tick)

    def _step(self, *, is_tick: bool = False) -> None:
        """Process the messages that have arrived, save the records, send messages, and answer clients."""
        server, now_ms = self._server, clock.monotonic_ms()
        self.keep_alive(now_ms)
        self._plan_tick(now_ms + (BUSY_TICK_MS if self.is_behind or self._waiting else self._pause_ms // 2))
        if self._alive_ms and not server.scripting.is_busy:
            self._exchange(now_ms, is_tick=is_tick)
        has_waited = self.is_behind or self._waiting
        self._answer_clients(now_ms)
        if has_waited or self._ctx.bus_effects:
            server.reactor.request_flush()

    def _exchange(self, now_ms: int, *, is_tick: bool) -> None:
        inbox, self._inbox = self._inbox, []
        for sender, link, number, message in inbox:
            if (kind := self.kinds.get(number)) is not None:
                kind.receive(sender, link, message)
            elif not message.is_answer:
                self._send(link, number, SharingMessage(True, message.asked_ms, message.revision))
        for kind in self.kinds.values():
            if is_tick:
                kind.engine.tick()
            kind.reconcile()
            kind.save(tries_again=is_tick)
            kind.engine.has_no_keys = not (self._server.loader.is_loading or len(self._server.keyspace.databases[0]))
            for link, message in kind.engine.take_messages(now_ms, is_tick=is_tick):
                self._send(link, kind.number, message)
