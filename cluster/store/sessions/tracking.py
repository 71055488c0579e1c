"""Client-side caching: invalidation messages for keys that clients have cached (tracking.c).

In the default mode the table remembers which keys a tracking client has read. When such a key changes, the client gets
one invalidation message. In broadcasting mode clients name prefixes instead. They get all changes below their prefixes,
once per event-loop iteration. The table observes the keyspace while a client tracks or a key is remembered.

A client with a :class:`Tracking` record is in ``clients``. A client gets the invalidations of its own command after the
reply. Entries of clients that disconnected or stopped tracking stay until their key changes.

Source: Redis 7.0.15, tracking.c, ``call`` and ``processCommand`` in server.c.

An invalidation names a key only if both the tracking client and the target of its REDIRECT may access that key. This
never leaves a cache stale: where a client may have cached a key that cannot be named, it is told to drop all keys.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.base.resp.encode import RESP2, RESP3, bulk, bulk_array, integer
from cluster.store.acl.key_names import Grant, grants_of, is_narrowed, may_access, may_read, reads_all_keys
from cluster.store.acl.users import User
from cluster.store.keyspace.block_dict import BlockDict, GrowingDict, with_room
from cluster.store.keyspace.database import Database
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Command, Flag
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.server import Server

_INVALIDATE: Final = RESP3.push_header(2) + bulk(b"invalidate")
_REDIRECTED: Final = RESP2.push_header(3) + bulk(b"message") + bulk(b"__redis__:invalidate")
"""The beginnings of an invalidation. RESP2 clients receive redirected ones as messages of a channel."""
_EVICTIONS_PER_ROUND: Final = 100
_CANDIDATES: Final = 128
_ITEM_BYTES: Final = 90
_FIRST_SPLIT: Final = 25_000
"""Every tracked read uses the table, and blocks cost it a twentieth more. A dict of this size still grows quickly."""


class Tracking:
    """The options of CLIENT TRACKING ON."""

    def __init__(self) -> None:
        self.redirect_id = 0
        """Id of the client that gets the invalidations instead; 0: none (REDIRECT)."""
        self.is_broadcast = False
        self.is_opt_in = False
        self.is_opt_out = False
        self.is_noloop = False
        self.is_caching = False
        """True after CLIENT CACHING: the next command is the exception to OPTIN or OPTOUT."""
        self.is_broken = False
        """True if the client of ``redirect_id`` has disconnected."""
        self.prefixes: set[bytes] = set()
        self.prefix_bytes = 0
        """The length of all prefixes together; set by :meth:`TrackingTable.enable`."""
        self.grants: set[Grant] = set()
        """The key permissions under which the client fills its cache."""

    def remembers(self) -> bool:
        """Return whether the keys of the command that is running are remembered."""
        if self.is_broadcast:
            return False
        return self.is_caching if self.is_opt_in else not (self.is_opt_out and self.is_caching)


class _Broadcast:
    """The clients of one prefix, and the keys below it that changed in this event-loop iteration."""

    __slots__ = ("clients", "keys", "locations")

    def __init__(self) -> None:
        self.clients: dict[Session, None] = {}
        self.keys: dict[bytes, Session | None] = {}
        """Changed keys, each with the client that changed it last; None if no client did."""
        self.locations: set[tuple[int, bytes]] = set()
        """The database index and the name of each changed key."""


class _Changes:
    """The keys of one broadcast, which are filtered and encoded once per user."""

    def __init__(self, changers: dict[bytes, Session | None], locations: set[tuple[int, bytes]]) -> None:
        self.changers = changers
        self._locations = locations
        self._by_user: dict[User, tuple[list[bytes], bytes]] = {}

    def readable_by(self, user: User) -> tuple[list[bytes], bytes]:
        """Return the sorted keys that a user may read, as a list and as a RESP array."""
        if user not in self._by_user:
            if reads_all_keys(user):
                keys = sorted(self.changers)
            else:
                keys = sorted({key for database, key in self._locations if may_read(user, database, key)})
            self._by_user[user] = (keys, bulk_array(keys))
        return self._by_user[user]


class TrackingTable:
    """Client-side caching of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._keyspace = server.keyspace
        self.clients: dict[Session, None] = {}
        self.keys: BlockDict[bytes, int | set[int]] = BlockDict({}, _FIRST_SPLIT)
        """Remembered keys with the ids of the clients that may have cached them. A single id needs no set."""
        self.item_count = 0
        """Number of ids in ``keys``."""
        self._key_bytes = 0
        self.prefixes: GrowingDict[bytes, _Broadcast] = {}
        self._prefix_lengths: dict[int, int] = {}
        """The number of prefixes of each length. A changed key needs one lookup per length, not one per prefix."""
        self._changed_prefixes: set[bytes] = set()
        self.pending: list[bytes | None] = []
        """Keys that the running command invalidated for its own client, in order; None stands for all keys."""
        self._current: Session | None = None
        self._eviction_candidates: list[bytes] = []
        self._evicted_block = 0
        self._rounds_over_limit = 0

    @property
    def memory_bytes(self) -> int:
        """The memory of the remembered keys."""
        return self._key_bytes + _ITEM_BYTES * self.item_count

    # Clients that track ---------------------------------------------------------------------------------------

    def enable(self, client: Session, wanted: Tracking) -> None:
        """Turn tracking on (CLIENT TRACKING ON). A client that tracks already keeps its prefixes."""
        if client.tracking is not None:
            wanted.prefixes |= client.tracking.prefixes
            wanted.is_caching = client.tracking.is_caching
        wanted.prefix_bytes = sum(map(len, wanted.prefixes))
        wanted.grants = grants_of(client.user)
        client.tracking = wanted
        for prefix in wanted.prefixes:
            if prefix not in self.prefixes:
                self.prefixes = with_room(self.prefixes)
                self.prefixes[prefix] = _Broadcast()
                self._prefix_lengths[len(prefix)] = self._prefix_lengths.get(len(prefix), 0) + 1
            self.prefixes[prefix].clients[client] = None
        self.clients[client] = None
        self._keyspace.observe(self.key_changed)

    def disable(self, client: Session) -> None:
        """Turn tracking off for a client (CLIENT TRACKING OFF)."""
        record, client.tracking = client.tracking, None
        if record is None:
            return
        for prefix in record.prefixes:
            broadcast = self.prefixes[prefix]
            del broadcast.clients[client]
            if not broadcast.clients:
                del self.prefixes[prefix]
                self._changed_prefixes.discard(prefix)
                if others := self._prefix_lengths.pop(len(prefix)) - 1:
                    self._prefix_lengths[len(prefix)] = others
        del self.clients[client]
        self._stop_if_idle()

    def permissions_changed(self, client: Session) -> None:
        """Invalidate a client's whole cache if AUTH or an ACL change took keys from it.

        For example, a client caches ``a`` and loses ``~a``. It is not told when ``a`` changes, so it would otherwise
        serve the old value even after it got the permission back.
        """
        record = client.tracking
        if record is not None:
            before, record.grants = record.grants, grants_of(client.user)
            if is_narrowed(before, record.grants):
                self._invalidate_all(client)

    def _stop_if_idle(self) -> None:
        if not self.clients and not self.keys:
            self._keyspace.unobserve(self.key_changed)

    # The client whose command runs ----------------------------------------------------------------------------

    def begin_command(self, client: Session) -> None:
        """Record that the following changes are made by this client."""
        self._current = client

    def send_pending(self) -> None:
        """Send the client whose command is running the invalidations that the command caused."""
        if self.pending:
            pending, self.pending = self.pending, []
            client = self._current
            if client is not None and client.tracking is not None:
                for key in pending:
                    if key is None:
                        self._send(client, self._receiver(client).encoder.null)
                    else:
                        self._send_key(client, key)

    def end_command(self, client: Session) -> None:
        """Finish a command after its reply was written: send its invalidations, end the effect of CLIENT CACHING."""
        self.send_pending()
        self._current = None
        record = client.tracking
        if (
            record is not None
            and record.is_caching
            and client.transaction is None
            and not client.last_command.startswith(b"client")
        ):
            record.is_caching = False  # CLIENT CACHING applies to one command or one whole transaction.

    # The default mode -----------------------------------------------------------------------------------------

    def remember(self, client: Session, command: Command, argv: list[bytes]) -> None:
        """Remember the keys of a command that a tracking client ran, if it is a read command."""
        record = client.tracking
        if record is None or not command.flags & Flag.READONLY or command.runs_script:
            return
        self.remember_keys(client, command, argv)

    def remember_keys(self, client: Session, command: Command, argv: list[bytes]) -> None:
        """Remember the keys of any command; also used for scripts that read keys."""
        record = client.tracking
        if record is None or not record.remembers() or command.flags & Flag.PUBSUB:
            return
        if command.single_key:
            self._remember_key(argv[1], client.id)
        else:
            for key in keys_of(command, argv):
                self._remember_key(key, client.id)

    def _remember_key(self, key: bytes, client_id: int) -> None:
        block = self.keys.block_of(key)
        holders = block.get(key)
        if holders is None:
            self.keys[key] = client_id
            self._key_bytes += len(key)
        elif isinstance(holders, set):
            if client_id in holders:
                return
            holders.add(client_id)
        elif holders != client_id:
            block[key] = {holders, client_id}
        else:
            return
        self.item_count += 1

    def key_changed(self, database: Database, key: bytes) -> None:
        """Invalidate a changed key for its clients (trackingInvalidateKey). This is the observer of the keyspace."""
        if self._prefix_lengths and not (database.keyspace.hidden.has_key(key) and key in database.table):
            # As in Redis, broadcasting clients are told of changes by their own scripts, even with NOLOOP.
            has_no_changer = database.keyspace.is_housekeeping or self._server.scripting.current is not None
            changer = None if has_no_changer else self._current
            for length in self._prefix_lengths:
                prefix = key[:length]
                broadcast = self.prefixes.get(prefix)
                if broadcast is not None:
                    self._changed_prefixes.add(prefix)
                    broadcast.keys[key] = changer
                    broadcast.locations.add((database.index, key))
        holders = self.keys.pop(key, None)
        if holders is not None:
            self._invalidate(key, holders)
            self._stop_if_idle()

    def forget(self, key: bytes) -> None:
        """Invalidate a key that has not changed here, if it is remembered: it is evicted, or its slot has moved."""
        holders = self.keys.pop(key, None)
        if holders is not None:
            self._invalidate(key, holders, at_once=True)
            self._stop_if_idle()

    def _invalidate(self, key: bytes, holders: int | set[int], *, at_once: bool = False) -> None:
        client_ids = sorted(holders) if isinstance(holders, set) else [holders]
        self.item_count -= len(client_ids)
        self._key_bytes -= len(key)
        sessions = self._server.sessions.by_id
        for client_id in client_ids:
            target: Session | None = sessions.get(client_id)
            if target is None or target.tracking is None or target.tracking.is_broadcast:
                continue
            if target is self._current:
                if target.tracking.is_noloop:
                    continue
                if not at_once:
                    self.pending.append(key)
                    continue
            self._send_key(target, key)

    def _send_key(self, client: Session, key: bytes) -> None:
        if self._may_access(client, key):
            receiver = self._receiver(client)
            is_named = receiver is client or self._may_access(receiver, key)
            self._send(client, bulk_array((key,)) if is_named else receiver.encoder.null)

    def _may_access(self, client: Session, key: bytes) -> bool:
        return self._is_logged_in(client) and may_access(client.user, key)

    def _invalidate_all(self, client: Session) -> None:
        if client is self._current:
            self.pending.append(None)
        else:
            self._send(client, self._receiver(client).encoder.null)

    def all_keys_gone(self) -> None:
        """Tell all tracking clients, in either mode, that all keys are invalid (FLUSHALL, FLUSHDB, a new data set)."""
        for client in sorted(self.clients, key=lambda client: client.id):
            self._invalidate_all(client)
        self.keys.clear()
        self.item_count = self._key_bytes = 0
        self._stop_if_idle()

    def limit(self) -> None:
        """Enforce tracking-table-max-keys: remove the oldest keys and invalidate them for their clients.

        If a round ends above the limit, the next round may remove more keys (trackingLimitUsedSlots).
        """
        most_keys = self._server.settings.tracking_table_max_keys
        excess = len(self.keys) - most_keys
        if not most_keys or excess <= 0:
            self._rounds_over_limit = 0
            return
        effort = _EVICTIONS_PER_ROUND * (self._rounds_over_limit + 1)
        while len(self.keys) > most_keys + max(excess - effort, 0):
            self.forget(self._next_candidate())
        self._rounds_over_limit = self._rounds_over_limit + 1 if excess > effort else 0

    def _next_candidate(self) -> bytes:
        """Return one of the oldest keys, which may have been invalidated since it was chosen.

        Each block supplies a batch in turn, because finding the first key of a dict is slow after many deletions.
        """
        candidates, blocks = self._eviction_candidates, self.keys.blocks
        while not candidates:
            self._evicted_block = (self._evicted_block + 1) % len(blocks)
            candidates.extend(islice(blocks[self._evicted_block], _CANDIDATES))
            candidates.reverse()
        return candidates.pop()

    # Broadcasting mode ----------------------------------------------------------------------------------------

    def broadcast(self) -> None:
        """Send the changed keys to the clients of each prefix. Call it before the event loop sleeps."""
        if not self._changed_prefixes:
            return
        changed, self._changed_prefixes = self._changed_prefixes, set()
        for prefix in sorted(changed):
            broadcast = self.prefixes[prefix]
            changes = _Changes(broadcast.keys, broadcast.locations)
            broadcast.keys, broadcast.locations = {}, set()
            for client in tuple(broadcast.clients):
                self._send_changes(client, changes)

    def _send_changes(self, client: Session, changes: _Changes) -> None:
        record = client.tracking
        if record is None or not self._is_logged_in(client):
            return
        keys, encoded = changes.readable_by(client.user)
        if record.is_noloop:
            keys = [key for key in keys if changes.changers[key] is not client]
            encoded = bulk_array(keys)
        if not keys:
            return
        receiver = self._receiver(client)
        is_named = self._is_logged_in(receiver) and (
            receiver.user is client.user or set(keys).issubset(changes.readable_by(receiver.user)[0])
        )
        self._send(client, encoded if is_named else receiver.encoder.null)

    # Sending --------------------------------------------------------------------------------------------------

    def _is_logged_in(self, client: Session) -> bool:
        """Return whether ``client.user`` applies. A client that is logged out also has the default user there."""
        return client.authenticated or self._server.acl.default.needs_no_password

    def _receiver(self, client: Session) -> Session:
        """Return the connected target of a client's REDIRECT, or else the client itself."""
        record = client.tracking
        if record is None or not record.redirect_id:
            return client
        target: Session | None = self._server.sessions.by_id.get(record.redirect_id)
        return client if target is None else target

    def _send(self, client: Session, what: bytes) -> None:
        """Send an invalidation (an array of keys, or null) to a client or to the client it redirects to."""
        record = client.tracking
        assert record is not None
        target: Session | None = client
        if record.redirect_id:
            target = self._server.sessions.by_id.get(record.redirect_id)
            if target is None:
                record.is_broken = True
                if client.encoder.version > 2:
                    client.push(client.encoder.push([bulk(b"tracking-redir-broken"), integer(record.redirect_id)]))
                return
        assert target is not None
        if target.replica is not None:
            return
        if target.encoder.version > 2:
            target.push(_INVALIDATE + what)
        elif record.redirect_id and target.subscriptions is not None:
            target.push(_REDIRECTED + what)
        # RESP2 has no push messages: without REDIRECT such a client gets nothing.
