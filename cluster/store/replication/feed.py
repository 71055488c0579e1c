"""The replication stream of a master: what is replicated, and how it reaches the replicas.

This module converts the effects of commands to the replication stream and stores it in the backlog. It sends it to the
replicas that are ready for it, and records their acknowledgements. WAIT is in waits.py, and pings and timeouts are in
feed_cron.py.

``state.master_repl_offset`` counts every byte at once, also bytes that :meth:`settle` has not moved to the backlog yet.
A server with replicas has a backlog, unless all of them are being disconnected. A replica with replicas of its own
encodes nothing. It passes on its master's bytes, so that the whole chain has the same history, ids and offsets.
``active`` is False when no effects are needed. The dispatcher then does not collect them.

:meth:`feed` encodes a write and appends its bytes to a list. Before the sleep, these pieces move to the backlog, where
each replica has a cursor. One :class:`SendStream` then takes the new bytes to all replicas: the backlog's own objects
where possible. So a write costs no effect of its own.

:class:`Replication` returns what the methods here collect in ``effects``.

See Redis 7.0 replication.c (replicationFeedSlaves, replicationCron, WAIT), server.c (propagatePendingCommands,
beforeSleep), networking.c (client-output-buffer-limit).
"""

from __future__ import annotations

from typing import final

from cluster.base.settings import Settings
from cluster.store.replication.backlog import CHUNK_BYTES, Backlog, object_bytes
from cluster.store.replication.effects import (
    CloseReplica,
    CollectEffects,
    Effect,
    Log,
    SendStream,
    SendStreamSoon,
)
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from cluster.store.replication.resume_points import WITHOUT_WRITES
from cluster.store.replication.server_view import ServerView
from cluster.store.replication.state import ReplicationState
from cluster.store.replication.stream_metadata import StreamMetadata
from cluster.store.replication.unit_encoding import (
    LARGE_BYTES,
    NO_DATABASE,
    encode_requests,
    encode_unit,
    has_large_arg,
    joined_unless_large,
    large_chunks,
)
from cluster.store.replication.waits import Waits

PUSH_BYTES_MAX = 1 << 20
"""The largest part of the shared stream that a connection gets at a time. It gets the next part after it has sent this
one.

The rest stays in the shared backlog. If the kernel accepts the whole part at once, the next one follows soon
(:class:`SendStreamSoon`). Otherwise the reactor continues when the socket is writable again."""

KEPT_BYTES_MAX = 12 << 20
KEPT_SHARE_OF_MAXMEMORY = 20
"""The limits of the stream that the backlog retains although it exceeds repl-backlog-size and no connection reads it:
for the report of lost writes (lost_writes.py), or for a member of a durable shard
(extensions/durability/stream_retention.py)."""

_VIEW_BYTES = 320
"""The size of a memoryview, which holds the rest of a partly sent piece."""

PING = b"*1\r\n$4\r\nPING\r\n"
OVERCOMING = "overcoming of output buffer limits."
_GETACK = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"
_GETACK_AFTER_SYNC = b"*5" + _GETACK[2:] + b"$4\r\nFACK\r\n$1\r\n1\r\n"
"""Redis and Valkey ignore the further arguments."""


@final
class ReplicationFeed:
    """The replication stream of a server, and the replicas that read it."""

    def __init__(
        self, state: ReplicationState, settings: Settings, server_view: ServerView, effects: list[Effect]
    ) -> None:
        self.state = state
        self.settings = settings
        self._server_view = server_view
        self._effects = effects
        self.backlog: Backlog | None = None
        self.replicas: list[Replica] = []
        """All connections that get the stream. Rules about copies of the data use :meth:`counted_replicas`."""
        self.waits = Waits(self.replicas, effects)
        self.active = False
        self.good_replicas = 0
        self.no_replicas_since_ms = 0
        self.selected_database = NO_DATABASE
        self.notes = StreamMetadata(1)
        self._selects_after_multi = settings.compat_mode.selects_after_multi
        self.confirmed_offset = 0
        """The last offset of the stream that a replica surely has; 0: none has been a replica of this master."""
        self._kept_offset: int | None = None
        """The first offset that the backlog keeps beyond its size. It tells which writes were lost in a failover."""
        self._reserved_offset: int | None = None
        """The first offset that a member of the durable shard lacks."""
        self._reserve_bytes = 0
        self._announcements: dict[int, Announcement] = {}
        self._unsettled: list[bytes] = []
        self._unfinished: list[tuple[Replica, int]] = []
        """The replicas that get more of the stream in this event-loop iteration, each with its target offset."""
        self._limits_checked_at = 0
        """The end of the stream at the last check of the replicas' output limits before a sleep."""

    # --- producing the stream ----------------------------------------------------------------------------------------

    def feed(self, commands: list[tuple[int, list[bytes]]], encoded: bytes | None = None) -> None:
        """Replicate the effects of a unit (a command, a transaction or a script) as (database, command) pairs.

        Replicas get several effects as one transaction, so that no client sees half of the unit. ``encoded`` is the
        result of ``encode_writes`` (base/native/kernel.py), which the AOF shares.
        """
        if not self.active or not commands:
            return
        if encoded is not None and commands[0][0] == self.selected_database:
            self._unsettled.append(encoded)
            self.state.master_repl_offset += len(encoded)
            return
        if len(commands) == 1 and type(commands[0][1]) is list and has_large_arg(commands[0][1]):
            self._feed_large(*commands[0])
            return
        data = encode_unit(commands, self.selected_database, self._selects_after_multi)
        self.selected_database = commands[-1][0]
        self.notes.note_unit(self.state.master_repl_offset + 1, commands, data)
        self._unsettled.append(data)
        self.state.master_repl_offset += len(data)

    def _feed_large(self, database: int, argv: list[bytes]) -> None:
        pieces = large_chunks(database, argv, self.selected_database)
        self.selected_database = database
        self.notes.note_database(self.state.master_repl_offset + 1, database)
        self._unsettled += pieces
        self.state.master_repl_offset += sum(map(len, pieces))

    def feed_requests(self, requests: list[tuple[int, list[bytes]]], encoded: bytes | None = None) -> None:
        """Replicate requests that are units of their own. ``encoded``: see :func:`encode_requests`."""
        if not self.active:
            return
        database = requests[0][0]
        if encoded is None and (has_large_arg(requests[0][1]) or any(other != database for other, _ in requests)):
            for request in requests:
                self.feed([request])
            return
        data = encode_requests(requests, self.selected_database, encoded)
        if database != self.selected_database:
            self.selected_database = database
            self.notes.note_database(self.state.master_repl_offset + 1, database)
        self._unsettled.append(data)
        self.state.master_repl_offset += len(data)

    def note_imported(self, first_offset: int) -> None:
        """Note that the stream from this offset to its end has only commands of an atomic slot migration's source."""
        if first_offset <= self.state.master_repl_offset:
            self.notes.note_imported(first_offset, self.state.master_repl_offset + 1)

    def feed_without_database(self, data: bytes) -> None:
        """Replicate an encoded command that uses no key (PING, REPLCONF GETACK)."""
        if self.active:
            self.state.resume_points.note_idle(self.state.replid, self.state.master_repl_offset, len(data))
            self._unsettled.append(data)
            self.state.master_repl_offset += len(data)

    def proxy(self, data: bytes, is_whole: bool = True) -> None:
        """Pass on the bytes from the master that were executed here, unchanged. Does nothing without a backlog."""
        if self.backlog is not None and data:
            if is_whole and WITHOUT_WRITES.fullmatch(data):
                self.state.resume_points.note_idle(self.state.replid, self.state.master_repl_offset, len(data))
            self._unsettled.append(data)
            self.state.master_repl_offset += len(data)

    def has_news_for_replicas(self) -> bool:
        """Return whether this event-loop iteration has added writes that replicas will get at its end."""
        return self.active and len(self._unsettled) > 0 and len(self.replicas) > 0

    def settle(self) -> None:
        """Move new bytes to the backlog. Call this before using the backlog or the replicas' cursors."""
        if self._unsettled:
            self._store_unsettled()
            if self.backlog is not None:
                self.backlog.trim(self._first_needed())

    def _store_unsettled(self) -> None:
        unsettled = self._unsettled
        backlog = self.backlog
        if backlog is not None:
            if self.state.master_repl_offset - backlog.next_offset < CHUNK_BYTES:
                backlog.append(unsettled[0] if len(unsettled) == 1 else b"".join(unsettled))
            else:
                for piece in joined_unless_large(unsettled, CHUNK_BYTES // 2):
                    if len(piece) <= LARGE_BYTES:
                        backlog.append(piece)
                        continue
                    for start in range(0, len(piece), LARGE_BYTES):
                        backlog.append(piece[start : start + LARGE_BYTES])
                        backlog.trim(self._first_needed())  # The next part can use the freed memory.
            if self.notes.is_crowded:
                self.notes.drop_before(backlog.first_byte_offset)
        unsettled.clear()

    def reserve_from(self, offset: int | None) -> None:
        """Let the backlog keep the stream from ``offset`` on, up to KEPT_BYTES_MAX. None ends that.

        A replica that continues must stay below its output buffer limit. Otherwise it would be disconnected repeatedly.
        """
        hard_bytes = self.settings.client_output_buffer_limit["replica"].hard_bytes
        self._reserve_bytes = min(self._kept_bytes_max(), hard_bytes // 2 or KEPT_BYTES_MAX)
        if offset != self._reserved_offset:
            self._reserved_offset = offset
            if self.backlog is not None:
                self.backlog.trim(self._first_needed())

    def begins_with_own_history(self) -> bool:
        """Return True if the backlog has nothing of the former history, as after a restart or a snapshot."""
        return self.backlog is not None and self.backlog.first_byte_offset == self.state.second_repl_offset

    def stop_retention(self) -> None:
        """Stop the retention that :meth:`keep_unconfirmed` started."""
        self._kept_offset = None

    def is_only_kept(self, offset: int) -> bool:
        """Return True if the backlog would have dropped ``offset``, but for the report of lost writes."""
        if self._kept_offset is None or self.backlog is None:
            return False
        slowest = self._slowest_cursor()
        return offset < self.backlog.next_offset - self.backlog.size_bytes and (slowest is None or offset < slowest)

    def _first_needed(self) -> int | None:
        """Return the first offset that the backlog must keep whatever its size, or None."""
        slowest = self._slowest_cursor()
        if self._reserved_offset is not None:
            reserved = max(self._reserved_offset, self.state.master_repl_offset - self._reserve_bytes)
            slowest = reserved if slowest is None else min(slowest, reserved)
        if self._kept_offset is None or self.backlog is None:
            return slowest
        self._kept_offset = max(self._kept_offset, self.backlog.next_offset - self._kept_bytes_max())
        return self._kept_offset if slowest is None else min(slowest, self._kept_offset)

    def _kept_bytes_max(self) -> int:
        maxmemory = self.settings.maxmemory
        return min(KEPT_BYTES_MAX, maxmemory // KEPT_SHARE_OF_MAXMEMORY) if maxmemory else KEPT_BYTES_MAX

    def _slowest_cursor(self) -> int | None:
        slowest: int | None = None
        for replica in self.replicas:
            if replica.cursor is not None and (slowest is None or replica.cursor < slowest):
                slowest = replica.cursor
        return slowest

    # --- the step before the loop sleeps -----------------------------------------------------------------------------

    def before_sleep(self, now_ms: int) -> None:
        """Answer clients in WAIT, request acknowledgements, and send the stream to all replicas that are ready."""
        waits = self.waits
        if waits.waiters:
            waits.answer()
        if waits.requests_acks and not self._server_view.writes_paused():
            if self.replicas:
                self.feed_without_database(_GETACK_AFTER_SYNC if waits.requests_syncs else _GETACK)
            waits.requests_acks = waits.requests_syncs = False
        if not self.replicas or self.backlog is None:
            self.settle()
            return
        if self._unsettled:
            self._store_unsettled()
        self._serve_replicas(self.backlog, now_ms)

    def _serve_replicas(self, backlog: Backlog, now_ms: int) -> None:
        end = backlog.next_offset
        previous_end = self._limits_checked_at
        has_grown = end != previous_end
        self._limits_checked_at = end
        parts: list[tuple[Replica, bytes]] = []
        is_behind = False
        for replica in self.replicas:
            cursor = replica.cursor
            if cursor is None or cursor == end or replica.leaving:
                continue
            if has_grown and self.exceeds_limits(replica, now_ms):
                replica.is_too_slow = True
                client = self._server_view.describe_session(replica.session)
                self.drop(replica, f"Client {client} scheduled to be closed ASAP for {OVERCOMING}")
                continue
            if replica.state is ReplicaState.ONLINE and not replica.start_stream_on_ack and not replica.session.unsent:
                # Send everything that this event-loop iteration has added, because the replies to the writing clients
                # follow. A replica that was behind before gets twice that amount and at least one part, so that it
                # catches up without keeping clients waiting.
                if not self._add_part(replica, backlog, parts):
                    is_behind = is_behind or cursor < previous_end
                    self._unfinished.append((replica, cursor + 2 * (end - previous_end)))
        if has_grown or parts:
            backlog.trim(self._first_needed())
        if parts:
            self._effects.append(SendStream(parts))
        if is_behind:
            self._effects.append(SendStreamSoon())

    def next_parts(self) -> list[tuple[Replica, bytes]]:
        """Return the next parts of a :class:`SendStream`, until this event-loop iteration's writes are sent.

        A replica whose connection has not accepted the last part gets no further one now.
        """
        parts: list[tuple[Replica, bytes]] = []
        if not self._unfinished:
            return parts
        unfinished = self._unfinished
        self._unfinished = []
        backlog = self.backlog
        if backlog is None:
            return parts
        for replica, goal in unfinished:
            cursor = replica.cursor
            if cursor is not None and cursor < goal and not replica.leaving and not replica.session.unsent:
                if not self._add_part(replica, backlog, parts):
                    self._unfinished.append((replica, goal))
        backlog.trim(self._first_needed())
        return parts

    @staticmethod
    def _add_part(replica: Replica, backlog: Backlog, parts: list[tuple[Replica, bytes]]) -> bool:
        """Add the next part of the stream for a replica to ``parts``; return whether it was the last one."""
        cursor = replica.cursor
        assert cursor is not None
        data = backlog.read(cursor, PUSH_BYTES_MAX)
        if not data:
            return True
        cursor += len(data)
        replica.cursor = cursor
        parts.append((replica, data))
        return cursor == backlog.next_offset

    def stream_bytes_for(self, replica: Replica) -> int:
        """Return how many bytes of the shared stream a replica still has to get."""
        if self.backlog is None or replica.cursor is None:
            return 0
        return max(0, self.backlog.next_offset - replica.cursor)

    def exceeds_limits(self, replica: Replica, now_ms: int) -> bool:
        """Return True if a replica exceeds client-output-buffer-limit, or its soft limit for too long."""
        limits = self.settings.client_output_buffer_limit["replica"]
        held = self.stream_bytes_for(replica) + replica.session.output_bytes()
        # Ignore hard limits below the backlog's size: a disconnected replica could return at once with a partial
        # resync.
        if limits.hard_bytes and held >= max(limits.hard_bytes, self.settings.repl_backlog_size):
            return True
        if not limits.soft_bytes or held < limits.soft_bytes:
            replica.soft_limit_since_ms = None
            return False
        if replica.soft_limit_since_ms is None:
            replica.soft_limit_since_ms = now_ms
            return False
        return (now_ms - replica.soft_limit_since_ms) // 1000 > limits.soft_seconds

    def drop(self, replica: Replica, reason: str) -> None:
        """Log the reason, and disconnect a replica."""
        self._effects.append(Log("warning", reason))
        self.disconnect(replica)

    def disconnect(self, replica: Replica, *, when_sent: bool = False) -> None:
        replica.leaving = True
        self._effects.append(CloseReplica(replica, when_sent))

    # --- replicas come and go ----------------------------------------------------------------------------------------

    def announcement(self, session_id: int) -> Announcement:
        """Return what a connection has announced with REPLCONF. It is kept until :meth:`forget`."""
        return self._announcements.setdefault(session_id, Announcement())

    def proves_whole_stream(self) -> bool:
        """Return whether this is a master for which an early failover is requested. See whole_stream.py."""
        return not self.state.is_replica and (self.state.has_watchful_sentinel or self.settings.asks_for_early_failover)

    def counted_replicas(self) -> list[Replica]:
        """Return the replicas without the readers of the stream.

        If a backup tool satisfied WAIT 1 while replica B lags, a failover to B would lose the confirmed write.
        """
        return [replica for replica in self.replicas if not replica.is_reader]

    def add(self, replica: Replica) -> None:
        self.replicas.append(replica)
        self.refresh_active()

    def remove(self, replica: Replica, now_ms: int) -> None:
        """Remove a replica whose connection was closed, or that did not become a replica."""
        if replica not in self.replicas:
            return
        self.replicas.remove(replica)
        replica.cursor = None
        is_alone = not any(other.state is ReplicaState.ONLINE for other in self.counted_replicas())
        if is_alone and not replica.is_too_slow and not replica.is_reader:
            self.keep_unconfirmed()
        if self.backlog is not None:
            # Trim now and not at the next write. Otherwise the replica could return and get all the data again for
            # which it was disconnected.
            self.backlog.trim(self._first_needed())
        if not self.replicas:
            self.no_replicas_since_ms = now_ms
        self.refresh_good_replicas(now_ms)
        self.refresh_active()

    def keep_unconfirmed(self) -> None:
        """Keep the writes that no replica has confirmed, up to KEPT_BYTES_MAX: they are lost if one has taken over."""
        if self.confirmed_offset and not self.state.is_replica and self._kept_offset is None:
            self._kept_offset = self.confirmed_offset + 1

    def forget(self, session_id: int) -> None:
        """Drop what a closed connection has announced."""
        self._announcements.pop(session_id, None)

    def put_online(self, replica: Replica, now_ms: int) -> bool:
        """Put a replica online after its snapshot was sent.

        Returns False if the replica wanted only the snapshot. The caller then disconnects it.
        """
        if replica.announced.rdb_only:
            replica.state = ReplicaState.RDB_TRANSMITTED
            text = f"RDB transfer completed, rdb only replica ({replica.name}) should be disconnected asap"
            self._effects.append(Log("notice", text))
            return False
        replica.state = ReplicaState.ONLINE
        replica.ack_ms = now_ms  # The replica sent no ACK while it loaded the snapshot.
        self.refresh_good_replicas(now_ms)
        self._effects.append(Log("notice", f"Synchronization with replica {replica.name} succeeded"))
        return True

    def disconnect_replicas(self) -> None:
        """Disconnect all replicas, because the replication id or the history has changed. They connect again."""
        for replica in self.replicas:
            self.disconnect(replica)

    def find(self, host: str, port: int) -> Replica | None:
        """Return the replica with this announced address, or None."""
        for replica in self.counted_replicas():
            if replica.host.lower() == host.lower() and replica.announced.listening_port == port:
                return replica
        return None

    # --- backlog -----------------------------------------------------------------------------------------------------

    def create_backlog(self) -> None:
        """Start storing the stream, from the next byte on."""
        if self.backlog is None:
            self.backlog = Backlog.starting_after(self.state.master_repl_offset, self.settings.repl_backlog_size)
            self.refresh_active()

    def free_backlog(self) -> None:
        """Stop storing the stream. No replica may be reading it."""
        self._unsettled.clear()
        self.backlog = None
        self.stop_retention()
        for replica in self.replicas:
            replica.cursor = None
        self.refresh_active()

    @property
    def buffer_bytes(self) -> int:
        """The memory of the stored stream, for the backlog and all replicas together."""
        size = self.backlog.memory_bytes if self.backlog is not None else 0
        counted: set[int] = set()
        for replica in self.replicas:
            size += self._own_bytes(replica, counted)
        return size

    def _own_bytes(self, replica: Replica, counted: set[int]) -> int:
        """Return the memory of a replica's output, without data shared with the backlog or ``counted`` replicas."""
        size = replica.session.output_bytes()
        backlog, end = self.backlog, replica.cursor
        # The last piece ends at the replica's cursor, unless it is not part of the stream.
        for piece in reversed(replica.session.unsent):
            size -= len(piece)
            whole: object = piece
            if isinstance(piece, memoryview):
                size += _VIEW_BYTES
                whole = piece.obj
            assert isinstance(whole, bytes)
            is_shared = id(whole) in counted
            if end is not None and backlog is not None:
                is_shared = is_shared or backlog.shares(whole, end)
                end -= len(whole)
            if not is_shared:
                counted.add(id(whole))
                size += object_bytes(len(whole))
        return size

    def resize_backlog(self) -> None:
        """Apply a new repl-backlog-size."""
        self.settle()
        if self.backlog is not None:
            self.backlog.resize(self.settings.repl_backlog_size, self._first_needed())

    def refresh_active(self) -> None:
        """Update ``active`` after a change of the backlog or of ``state.is_replica``."""
        active = self.backlog is not None and not self.state.is_replica
        if active != self.active:
            self.active = active
            if active:
                self.notes = StreamMetadata(self.state.master_repl_offset + 1)
                self.selected_database = NO_DATABASE
            self._effects.append(CollectEffects(active))

    # --- acknowledgements --------------------------------------------------------------------------------------------

    def acknowledge(self, replica: Replica, offset: int, now_ms: int) -> None:
        """Record that the replica has processed the stream up to ``offset`` (REPLCONF ACK)."""
        replica.acknowledged_offset = max(replica.acknowledged_offset, offset)
        replica.has_acknowledged, replica.ack_ms = True, now_ms
        if not replica.is_reader:
            self.confirmed_offset = max(self.confirmed_offset, min(offset, self.state.master_repl_offset))
            self._kept_offset = None
        if replica.state is ReplicaState.ONLINE:
            replica.start_stream_on_ack = False
        elif replica.state is ReplicaState.WAIT_BGSAVE_END:
            replica.acknowledged_early = True
        is_empty = not self.state.master_repl_offset
        if is_empty and self.settings.compat_mode.pings_empty_stream and not self._server_view.writes_paused():
            self.feed_without_database(PING)  # CLUSTER SLOTS omits a replica while its offset is 0.

    def acknowledge_sync(self, replica: Replica, offset: int) -> None:
        """Record that the replica has the stream up to ``offset`` on its disk (FACK)."""
        replica.synced_offset = max(replica.synced_offset, offset)

    # --- min-replicas-to-write ---------------------------------------------------------------------------------------

    def refresh_good_replicas(self, now_ms: int) -> None:
        """Count the online replicas whose last sign of life is within min-replicas-max-lag."""
        settings = self.settings
        if not settings.min_replicas_to_write or not settings.min_replicas_max_lag:
            return
        self.good_replicas = sum(
            replica.state is ReplicaState.ONLINE and (now_ms - replica.ack_ms) // 1000 <= settings.min_replicas_max_lag
            for replica in self.counted_replicas()
        )

    def enough_good_replicas(self) -> bool:
        """Return True if a write may be accepted (otherwise NOREPLICAS)."""
        settings = self.settings
        return (
            self.state.is_replica
            or not settings.min_replicas_to_write
            or not settings.min_replicas_max_lag
            or self.good_replicas >= settings.min_replicas_to_write
        )
