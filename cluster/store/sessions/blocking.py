"""Clients blocked on keys (BLPOP and similar commands), and the order in which they are served.

A blocking command that finds no data adds its client to this table. While the table has clients, it observes the
keyspace. A changed key with blocked clients becomes *ready*, a stream only if it is new or has new entries. After the
command, transaction or script that changed it, :meth:`BlockingTable.serve` serves these clients. Each client served is
a unit of its own for replication.

The table holds exactly the clients blocked on keys. Clients are served in the order in which they blocked on the key,
keys in the order in which they became ready. Without blocked clients none of this code is called.

Source: blocked.c (handleClientsBlockedOnKeys, blockForKeys), timeout.c.

A slot is closed while an atomic slot migration transfers its ownership.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from cluster.base import clock
from cluster.base.errors import INTERNAL, CommandError
from cluster.base.resp.encode import error
from cluster.base.settings import Settings
from cluster.base.unexpected_exceptions import attempt
from cluster.slots.hashing import key_slot
from cluster.slots.routing import Outcome, Request, route, route_blocked, slot_of_keys
from cluster.store.keyspace.block_dict import GrowingDict, with_room
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.long_double import milliseconds
from cluster.store.keyspace.packed import class_of
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.redirections import readonly_flag, refusal_reply
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.gossip.state import ClusterState
    from cluster.node.server import Server
    from cluster.node.timers import Timer

_BAD_TIMEOUT: Final = b"ERR timeout is not a float or out of range"
_LONGEST_SLEEP_MS: Final = 1000
"""The longest sleep of a client that waits for a point in time, which commands and clock changes can move."""
_RETRY_MS: Final = 100

_NO_READS_WHEN_DOWN: Final = Settings(cluster_allow_reads_when_down=False)
"""The routing policy for blocked clients: while the cluster is down, no client could write the awaited data."""


class KeyWaiter:
    """A client blocked on any of ``keys``.

    ``serve(key, value)`` is called when a key holds a value of ``value_type``, which may be packed. It executes the
    command, adds the commands to replicate to the keyspace's effects, and returns the reply. It returns None if the
    client stays blocked. A CommandError that it raises becomes the reply.
    """

    def __init__(
        self,
        client: Session,
        database: Database,
        kind: str,
        keys: tuple[bytes, ...],
        value_type: type,
        serve: Callable[[bytes, Any], bytes | None],
        *,
        is_write: bool = True,
        if_gone: Callable[[bytes, bool], bytes] | None = None,
        destination: bytes | None = None,
        shared_group: bytes | None = None,
    ) -> None:
        self.client = client
        self.database = database
        self.kind = kind
        """One of the CLIENT_UNBLOCK_KINDS kinds of :class:`BlockedState`."""
        self.keys = keys
        self.value_type = value_type
        self.serve = serve
        self.is_write = is_write
        self.if_gone = if_gone
        """Returns the error when a key is no longer a stream, given whether it exists. None: stay blocked."""
        self.destination = destination
        """A further key to which ``serve`` writes."""
        self.shared_group = shared_group
        """The consumer group, if ``serve`` does nothing once it has read the whole stream. Needs ``if_gone``."""
        self.timer: Timer | None = None
        """The timer of :meth:`BlockingTable.wake_in_time`."""


class Pop(ABC):
    """A request that takes elements from the first of its keys that exists, such as BLPOP or ZMPOP."""

    def __init__(self, kind: str, value_type: type, keys: list[bytes], destination: bytes | None = None) -> None:
        """The arguments are those of :class:`KeyWaiter`."""
        self.kind = kind
        self.value_type = value_type
        self.keys = keys
        self.destination = destination

    @abstractmethod
    def take(self, client: Session, key: bytes) -> tuple[bytes, list[bytes]] | None:
        """Return the reply and the command to replicate, or None if the key is missing. Raises CommandError."""


class BlockingTable:
    """All clients of one server that are blocked on keys."""

    def __init__(self, server: Server, end_unit: Callable[[], None]) -> None:
        self._server = server
        self._keyspace = server.keyspace
        self._end_unit = end_unit
        self._blocked: dict[KeyWaiter, None] = {}
        self.waiters: GrowingDict[tuple[int, bytes], dict[KeyWaiter, None]] = {}
        """The same waiters by database index and key."""
        self._attached: GrowingDict[tuple[int, bytes], dict[bytes | None, int]] = {}
        """The number of waiters that have ``if_gone`` set, by ``shared_group``, for the keys that have some."""
        self._streams: GrowingDict[tuple[int, bytes], tuple[StreamValue, int]] = {}
        """The streams among the awaited keys, each with the number of entries that had been appended when last seen."""
        self._routing_version = -1
        self.ready: dict[tuple[int, bytes], None] = {}
        """Keys that :meth:`serve` must check, in the order of their first change. This object is never replaced."""

    def __bool__(self) -> bool:
        return bool(self._blocked)

    @property
    def attached_key_count(self) -> int:
        """The number of keys whose deletion would unblock a client."""
        return len(self._attached)

    # Waiting --------------------------------------------------------------------------------------------------

    def wait(self, waiter: KeyWaiter, deadline_ms: int | None) -> None:
        """Block the client until one of its keys has data or ``deadline_ms`` (None: never) has passed."""
        client = waiter.client
        if not self._blocked:
            self._keyspace.observe(self.key_changed)
        self._blocked[waiter] = None
        for key in waiter.keys:
            db_key = (waiter.database.index, key)
            queue = self.waiters.get(db_key)
            if queue is None:
                self.waiters = with_room(self.waiters)
                queue = self.waiters[db_key] = {}
            queue[waiter] = None
            if waiter.value_type is StreamValue:
                self._is_same_stream(waiter.database, db_key)
            if waiter.if_gone is not None:
                self._attached = with_room(self._attached)
                counts = self._attached[db_key] = self._attached.get(db_key) or {}
                counts[waiter.shared_group] = counts.get(waiter.shared_group, 0) + 1
        client.asking = False  # ASKING applies to one command only.
        self._server.sessions.block(
            client,
            BlockedState(
                kind=waiter.kind,
                deadline_ms=deadline_ms,
                on_timeout=lambda: client.encoder.null_array,
                on_cancel=lambda: self._remove(waiter),
                keys=waiter.keys,
            ),
        )

    def wake_in_time(self, waiter: KeyWaiter, time_left_ms: Callable[[bytes], int]) -> None:
        """Set a timer that retries a blocked client when one of its keys becomes due, even if no key changes."""
        sleep_ms: int = _LONGEST_SLEEP_MS
        for key in waiter.keys:
            left_ms = time_left_ms(key)
            if left_ms <= 0:
                self.signal(waiter.database, key)
                self._server.reactor.request_flush()
            sleep_ms = min(sleep_ms, left_ms if left_ms > 0 else _RETRY_MS)
        at_ms = clock.monotonic_ms() + sleep_ms
        waiter.timer = self._server.timers.call_at(at_ms, lambda: self.wake_in_time(waiter, time_left_ms))

    def may_write(self, key: bytes) -> bool:
        """Return whether a client that a timer has woken may change a key. Its request passed the checks earlier."""
        server = self._server
        cluster, slot = server.cluster, key_slot(key)
        return not (
            server.pauses.holds_writes()
            or server.pauses.closed_slots >> slot & 1
            or server.loader.is_loading
            or server.replication.state.awaits_election
        ) and (cluster is None or route_blocked(cluster, Request.WRITE, slot) is Outcome.HERE)

    def _remove(self, waiter: KeyWaiter) -> None:
        if waiter.timer is not None:
            waiter.timer.cancel()
        for key in waiter.keys:
            db_key = (waiter.database.index, key)
            queue = self.waiters.get(db_key)
            if queue is None or waiter not in queue:
                continue
            del queue[waiter]
            if waiter.if_gone is not None:
                counts = self._attached[db_key]
                if others := counts.pop(waiter.shared_group) - 1:
                    counts[waiter.shared_group] = others
                elif not counts:
                    del self._attached[db_key]
            if not queue:
                del self.waiters[db_key]
                self._streams.pop(db_key, None)
        self._blocked.pop(waiter, None)
        if not self._blocked:
            self._keyspace.unobserve(self.key_changed)

    def _release(self, waiter: KeyWaiter, reply: bytes) -> None:
        self._remove(waiter)
        self._server.sessions.unblock(waiter.client, reply)

    def with_sources(self, slots: set[int]) -> set[int]:
        """Return these slots, and those from which blocked clients would move elements into them (BLMOVE)."""
        if self._server.cluster is not None and self._server.plain is None:
            return slots  # Both keys have one slot.
        ways = {
            (key_slot(key), key_slot(waiter.destination))
            for waiter in self._blocked
            if waiter.destination is not None
            for key in waiter.keys
        }
        while sources := {source for source, destination in ways if destination in slots} - slots:
            slots = slots | sources
        return slots

    # Serving --------------------------------------------------------------------------------------------------

    def key_changed(self, database: Database, key: bytes) -> None:
        """Record that a key changed. This is the observer of the keyspace."""
        db_key = (database.index, key)
        if db_key in self.waiters and not database.keyspace.hidden.has_key(key):
            if not self._is_same_stream(database, db_key):
                self.ready[db_key] = None

    def signal(self, database: Database, key: bytes) -> None:
        """Make a key ready, whether it has changed or not (signalKeyAsReady)."""
        db_key = (database.index, key)
        if db_key in self.waiters and not database.keyspace.hidden.has_key(key):
            self.ready[db_key] = None

    def _is_same_stream(self, database: Database, db_key: tuple[int, bytes]) -> bool:
        """Record the state of a key, and return whether it holds the same stream as before, with no new entry.

        XDEL, XTRIM, XSETID and EXPIRE change a stream, but wake no reader, and so do not decide whose turn it is.
        """
        value, before = database.peek(db_key[1]), self._streams.pop(db_key, None)
        if not isinstance(value, StreamValue):
            return False
        self._streams = with_room(self._streams)
        self._streams[db_key] = value, value.appended
        return before is not None and before[0] is value and before[1] == value.appended

    def contents_replaced(self, database: Database) -> None:
        """Check all awaited keys of a database again after SWAPDB or FLUSHALL, which change many keys at once."""
        for index, key in self.waiters:
            if index == database.index and not self._is_same_stream(database, (index, key)):
                if (index, key) in self._attached or key in database.table:
                    self.ready[index, key] = None

    def serve(self) -> None:
        """Serve the clients blocked on keys that are ready. Call it between units of execution."""
        ready = self.ready
        self._keyspace.renew_time()  # A key may have expired during the transaction that filled it.
        try:
            while ready:
                for db_key in list(ready):  # Finding the first key of a dict is slow after many deletions.
                    ready.pop(db_key, None)
                    if db_key in self.waiters:
                        self._serve_key(*db_key)
        except Exception:
            self._server.fail_stop()

    def _serve_key(self, index: int, key: bytes) -> None:
        database, queue = self._keyspace.databases[index], self.waiters[index, key]
        is_left = database.is_expired(key) and self._server.settings.compat_mode.wake_leaves_expired_key
        value = None if is_left else database.claim(key)
        # Usually the first clients take all elements. A long queue is copied only if one of them stays blocked.
        while value is not None and queue and self._serve_waiter(next(iter(queue)), key, value):
            value = database.claim(key)
        if value is not None and len(queue) > 1 and not self._has_nothing_left(index, key, value):
            for waiter in list(queue)[1:]:
                if self._serve_waiter(waiter, key, value) and (value := database.claim(key)) is None:
                    break
        self._finish_unit()  # The lookup may have deleted an expired key.
        if queue and value is None and self._server.cluster is not None:
            self._redirect_readers(self._server.cluster, index, key, key_slot(key))
        if (index, key) in self._attached and type(value) is not StreamValue:
            for waiter in list(queue):
                if waiter.if_gone is not None:
                    self._release(waiter, self._refuse(waiter, waiter.if_gone(key, value is not None)))
        if self._keyspace.unpacked:
            self._keyspace.pack()

    def _has_nothing_left(self, index: int, key: bytes, value: object) -> bool:
        """Return whether all waiters of a key are consumers of one group that has read the whole stream."""
        queue = self.waiters[index, key]
        name = next(iter(queue)).shared_group
        if name is None or self._attached[index, key][name] != len(queue) or not isinstance(value, StreamValue):
            return False
        group = value.groups.get(name)
        return group is not None and group.last_id >= value.last_id

    def _serve_waiter(self, waiter: KeyWaiter, key: bytes, value: object) -> bool:
        """Run the command of a blocked client if the value has its type. Return whether the client is unblocked."""
        if class_of(value) is not waiter.value_type:
            return False
        server, client = self._server, waiter.client
        server.tracking.begin_command(client)
        client.defers_messages = server.dispatcher.replies_first
        try:
            self._check_permission(client)
            reply = waiter.serve(self._source(waiter, key), value)
        except CommandError as refusal:
            reply = self._refuse(waiter, refusal.message)
        except Exception:
            if waiter.is_write:
                server.exceptions.fail_stop(session=client, key=key)
            server.report_exception()
            reply = error(INTERNAL)
        self._finish_unit()
        if reply is not None:
            self._release(waiter, reply)
            client.write_offset = server.replication.state.master_repl_offset
            client.aof_position = server.aof.position
        client.push_deferred()
        server.tracking.end_command(client)
        return reply is not None

    def _check_permission(self, client: Session) -> None:
        """Refuse the request of a blocked client whose user has lost the permission for it. Raises CommandError."""
        server, argv = self._server, client.request
        if client.user.is_unrestricted or argv is None:
            return
        command = server.commands.resolve(argv)
        denial = None if command is None else server.acl.check(client.user, command, argv, client.db.index)
        if denial is not None:
            server.acl_adapter.note_denial(client, denial.reason, denial.subject(argv))
            if client.blocked is not None:
                client.blocked.uncounted = None  # A rejected command does not count as a call.
            raise CommandError(denial.reply_text())

    def _source(self, waiter: KeyWaiter, key: bytes) -> bytes:
        """Return the key that serves a client which ``key`` has woken. Its type may be wrong."""
        if waiter.kind != "stream" and self._server.settings.compat_mode.pops_from_first_key:
            for earlier in waiter.keys:
                if earlier == key or waiter.database.claim(earlier) is not None:
                    return earlier
        return key

    def _refuse(self, waiter: KeyWaiter, message: bytes) -> bytes:
        """Count the failure of a blocked client's command and return the encoded error."""
        self._server.statistics.count_error(message)
        command = self._server.commands.find(waiter.client.last_command)
        if command is not None and message.startswith(b"NOPERM"):
            command.rejected_calls += 1
        elif command is not None:
            command.failed_calls += 1
        return error(message)

    def _finish_unit(self) -> None:
        if self._keyspace.effects:
            self._end_unit()

    # Cluster redirections -------------------------------------------------------------------------------------

    def redirect(self, *, at_once: bool = False) -> None:
        """Redirect blocked clients whose keys this cluster node no longer serves. Call it periodically.

        ``at_once``: look at the clients although the slot table has not changed.
        """
        server = self._server
        cluster = server.cluster
        if cluster is None or not self._blocked or (cluster.routing_version == self._routing_version and not at_once):
            return
        self._routing_version = cluster.routing_version
        for waiter in list(self._blocked):
            attempt(server.report_exception, self._redirect_waiter, waiter, cluster)

    def refuse_all(self, message: bytes) -> None:
        """End all waits for keys: with a redirection if there is one, else with this error."""
        self.redirect(at_once=True)
        for waiter in list(self._blocked):
            self._release(waiter, self._refuse(waiter, message))

    def _redirect_waiter(self, waiter: KeyWaiter, cluster: ClusterState) -> None:
        closed, slot = self._server.pauses.closed_slots, key_slot(waiter.keys[0])
        if closed and closed >> slot & 1:
            return  # The target of the migration would send the client back.
        self._follow(waiter, cluster, route_blocked(cluster, _routing_flags(waiter), slot))

    def _redirect_readers(self, cluster: ClusterState, index: int, key: bytes, slot: int) -> None:
        """Reroute the clients blocked on a deleted stream, because it may have migrated to another node.

        XREAD of several streams waits until the slot has moved, because it would get TRYAGAIN until then. Clients that
        wait for a list or a sorted set do so too: their keys do not exist, so none of them moves.
        """
        if slot in cluster.importing or (cluster.owners[slot] is cluster.myself and slot not in cluster.migrating):
            return
        for waiter in list(self.waiters.get((index, key)) or ()):
            if waiter.kind == "stream" and (waiter.if_gone is not None or len(waiter.keys) == 1):
                keys = list(waiter.keys)
                missing = len(keys) - sum(map(waiter.database.contains, keys))
                outcome = route(cluster, _routing_flags(waiter), keys, slot_of_keys(keys), missing, _NO_READS_WHEN_DOWN)
                self._follow(waiter, cluster, outcome)

    def _follow(self, waiter: KeyWaiter, cluster: ClusterState, outcome: Outcome) -> None:
        """Send a blocked client away, unless routing lets it stay."""
        if outcome is Outcome.HERE:
            return
        if waiter.client.is_plain and self._server.plain is not None:
            self._server.plain.disconnect(waiter.client)
        else:
            self._release(waiter, refusal_reply(waiter.client, cluster, outcome, key_slot(waiter.keys[0])))


def _routing_flags(waiter: KeyWaiter) -> int:
    return readonly_flag(waiter.client, key_slot(waiter.keys[0])) | (Request.WRITE if waiter.is_write else 0)


def may_block(client: Session) -> bool:
    """Return whether a command without data may block its client.

    In transactions, in scripts and on the link from the master it replies at once, as after a timeout.
    """
    return not (client.in_exec or client.is_master_link or client.is_script)


def pop_first(client: Session, pop: Pop) -> bytes | None:
    """Take elements from the first key that has any; return the reply, or None. Raises CommandError."""
    for key in pop.keys:
        taken = pop.take(client, key)
        if taken is not None:
            client.propagated_commands = [taken[1]]
            return taken[0]
    return None


def pop_or_block(client: Session, pop: Pop, timeout_ms: int) -> bytes | None:
    """Like :func:`pop_first`, but block the client if there are no elements. A timeout of 0 is none."""
    reply = pop_first(client, pop)
    if reply is not None:
        return reply
    if not may_block(client):
        return client.encoder.null_array if pop.destination is None else client.encoder.null
    _block(client, pop, clock.monotonic_ms() + timeout_ms if timeout_ms else None)
    return None


def _block(client: Session, pop: Pop, deadline_ms: int | None) -> None:
    db = client.db

    def serve(key: bytes, _value: object) -> bytes | None:
        taken = pop.take(client, key)
        if taken is None:
            return None
        db.keyspace.propagate(db.index, taken[1])
        return taken[0]

    keys = tuple(dict.fromkeys(pop.keys))
    waiter = KeyWaiter(client, db, pop.kind, keys, pop.value_type, serve, destination=pop.destination)
    client.server.blocking.wait(waiter, deadline_ms)


def _check_end(client: Session, timeout_ms: int) -> None:
    if (
        client.server.settings.compat_mode.refuses_endless_timeout
        and timeout_ms + client.db.keyspace.now_ms > INT64_MAX
    ):
        raise CommandError(b"ERR timeout is out of range")


def parse_timeout_ms(client: Session, text: bytes) -> int:
    """Parse a timeout in whole milliseconds. Raises CommandError."""
    timeout_ms = parse_integer(text, b"ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError(b"ERR timeout is negative")
    _check_end(client, timeout_ms)
    return timeout_ms


def parse_seconds(client: Session, text: bytes) -> int:
    """Parse a timeout in seconds, and return it in milliseconds. Raises CommandError."""
    timeout_ms = milliseconds(text)
    if timeout_ms is None:
        raise CommandError(_BAD_TIMEOUT)
    _check_end(client, timeout_ms)
    # Redis 7.0 converts a number that does not fit 64 bits to the smallest integer, whatever its sign.
    if timeout_ms < 0 or timeout_ms.bit_length() > 63:
        raise CommandError(b"ERR timeout is negative")
    return timeout_ms
