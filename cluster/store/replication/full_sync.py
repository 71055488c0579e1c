"""The master's side of a full synchronisation: one snapshot for all waiting replicas.

This module decides when a snapshot is taken, whether it goes to disk or directly to the replicas, and which replicas it
can serve. It takes each replica through the states wait_bgsave → (send_bulk) → online. The adapter makes and sends the
snapshot itself. :class:`Replication` returns the effects that the methods here collect.

The stream for a replica begins directly after the offset in its +FULLRESYNC, and the snapshot was taken at this offset.
So no byte is missing and none comes twice. The stream after this offset begins with SELECT. A replica can join a
running snapshot only if another replica waits for it, because the stream since its start is stored only then.

See Redis 7.0 replication.c (syncCommand, startBgsaveForReplication, updateSlavesWaitingBgsave,
shouldStartChildReplication), rdb.c (rdbPopulateSaveInfo).
"""

from __future__ import annotations

from cluster.base.compat.families import Family
from cluster.store.replication.effects import (
    DelaySmallPackets,
    Effect,
    KillSnapshotChild,
    Log,
    LogLevel,
    RemoveSnapshotFile,
    SendSnapshotFile,
    SendToReplica,
    StartSnapshot,
)
from cluster.store.replication.feed import ReplicationFeed
from cluster.store.replication.psync import full_resync_reply
from cluster.store.replication.replica import Capability, RdbRequirement, Replica, ReplicaState
from cluster.store.replication.server_view import SaveInfo, ServerView
from cluster.store.replication.unit_encoding import NO_DATABASE


class FullSync:
    """The replicas that wait for a snapshot, and the snapshots for them."""

    def __init__(self, feed: ReplicationFeed, server_view: ServerView, effects: list[Effect]) -> None:
        self.state = feed.state
        self.feed = feed
        self.settings = feed.settings
        self._server_view = server_view
        self._effects = effects
        self.count = 0
        """The number of requested full synchronisations (``sync_full`` in INFO)."""
        self.snapshot_is_for_replicas = False
        """True if the snapshot file exists only because a replica needed it (rdb-del-sync-files)."""

    def _log(self, level: LogLevel, text: str) -> None:
        self._effects.append(Log(level, text))

    def save_info(self) -> SaveInfo | None:
        """Return the current position in the stream for a snapshot, or None if no reader could use it."""
        state = self.state
        if not state.is_replica:
            if self.feed.backlog is None:
                return None
            # Without a database, the next command in the stream has its own SELECT, so 0 is harmless.
            return SaveInfo(state.replid, state.master_repl_offset, max(self.feed.selected_database, 0))
        client = state.master or state.cached_master
        if client is None:
            return None
        failed_command = b"" if state.rules.is_durable else state.failed_command  # A durable member gives up its data.
        return SaveInfo(state.replid, state.master_repl_offset, client.database, failed_command=failed_command)

    def request(self, replica: Replica) -> None:
        """Register a replica that needs a full synchronisation. It gets its reply when the snapshot is taken."""
        self.count += 1
        replica.state = ReplicaState.WAIT_BGSAVE_START
        if self.settings.repl_disable_tcp_nodelay:
            self._effects.append(DelaySmallPackets(replica))
        self.feed.add(replica)
        if self.feed.backlog is None:
            # Earlier writes were not counted in the offset. A new id prevents replicas from continuing from there.
            self.state.change_replication_id()
            self.state.clear_replication_id2()
            self.feed.create_backlog()
            self._log(
                "notice",
                "Replication backlog created, my new replication IDs are "
                f"'{self.state.replid}' and '{self.state.replid2}'",
            )
        if self._server_view.disk_snapshot_is_running():
            self._join_disk_snapshot(replica)
        elif self._server_view.stream_snapshot_is_running():
            self._log("notice", "Current BGSAVE has socket target. Waiting for next BGSAVE for SYNC")
        elif self.settings.repl_diskless_sync and Capability.EOF in replica.announced.capabilities and self._delay_s():
            # More replicas may arrive during the delay, and one stream serves all that are there when it begins.
            self._log("notice", "Delay next BGSAVE for diskless SYNC")
        elif self._server_view.child_is_active():
            self._log(
                "notice",
                "No BGSAVE in progress, but another BG operation is active. BGSAVE for replication delayed",
            )
        else:
            self._start(replica.announced.capabilities, self._kind(replica))

    def _delay_s(self) -> int:
        """Return the time to wait for further replicas. A shard that cannot serve without them does not wait.

        Unlike in Redis, neither does an empty master in a cluster. Its snapshot costs nothing, and until it is sent,
        no replica of a new cluster can take over.
        """
        if self.settings.cluster_enabled and not self._server_view.has_keys():
            return 0
        online = sum(replica.state is ReplicaState.ONLINE for replica in self.feed.counted_replicas())
        is_urgent = self.state.is_bootstrapping or online < self.state.replicas_needed
        return 0 if is_urgent else self.settings.repl_diskless_sync_delay

    def _join_disk_snapshot(self, replica: Replica) -> None:
        wanted = replica.announced
        for other in self.feed.replicas:
            if other.state is not ReplicaState.WAIT_BGSAVE_END:
                continue
            if other.announced.rdb_only and not wanted.rdb_only:
                continue  # The stream is not stored for that replica.
            if other.announced.capabilities in wanted.capabilities and self._kind(other) == self._kind(replica):
                self._begin(replica, other.initial_offset)
                self._log("notice", "Waiting for end of BGSAVE for SYNC")
                return
            break
        self._log("notice", "Can't attach the replica to the current BGSAVE. Waiting for next BGSAVE for SYNC")

    def _begin(self, replica: Replica, offset: int) -> None:
        """Assign a replica to the snapshot that was taken at ``offset``. The stream is stored for it from there."""
        replica.initial_offset = offset
        replica.state = ReplicaState.WAIT_BGSAVE_END
        if not replica.announced.rdb_only:
            replica.cursor = offset + 1
        # A replica that loads a snapshot has no database selected.
        self.feed.selected_database = NO_DATABASE
        if not replica.pre_psync:
            self._effects.append(SendToReplica(replica, full_resync_reply(self.state.replid, offset)))

    def _kind(self, replica: Replica) -> tuple[RdbRequirement, Family]:
        return replica.announced.snapshot_kind(self.settings)

    def _waiting(self) -> list[Replica]:
        return [r for r in self.feed.replicas if r.state is ReplicaState.WAIT_BGSAVE_START and not r.leaving]

    def start_if_due(self, now_ms: int) -> None:
        """Start the snapshot for waiting replicas if it is due. Call this once a second and when a child ends."""
        waiting = self._waiting()
        if not waiting or self._server_view.child_is_active():
            return
        kind = self._kind(waiting[0])
        group = [replica for replica in waiting if self._kind(replica) == kind]
        settings = self.settings
        # Use whole seconds of the clock, like Redis. The snapshot may thus begin up to a second earlier.
        longest_s = max(now_ms // 1000 - replica.since_ms // 1000 for replica in group)
        enough = 0 < settings.repl_diskless_sync_max_replicas <= len(group)
        if settings.repl_diskless_sync and not enough and longest_s < self._delay_s():
            return
        common = group[0].announced.capabilities
        for replica in group[1:]:
            common &= replica.announced.capabilities
        self._start(common, kind)

    def _start(self, capabilities: Capability, kind: tuple[RdbRequirement, Family]) -> None:
        """Start a snapshot for the waiting replicas that need this ``kind``. All must support ``capabilities``."""
        requirement = kind[0]
        is_streamed = Capability.EOF in capabilities and (
            self.settings.repl_diskless_sync or requirement is not RdbRequirement.NONE
        )
        self._log("notice", f"Starting BGSAVE for SYNC with target: {'replicas sockets' if is_streamed else 'disk'}")
        info = self.save_info()
        if info is None:
            self._log(
                "warning",
                "BGSAVE for replication: replication information not available, "
                "can't generate the RDB file right now. Try later.",
            )
            self._refuse_waiting()
            return
        group = tuple(replica for replica in self._waiting() if self._kind(replica) == kind)
        self._effects.append(StartSnapshot(info, group, requirement, is_streamed))

    def started(self, order: StartSnapshot, success: bool) -> None:
        """Assign the replicas to their snapshot, whose child was forked. Without ``success``, refuse them."""
        if not success:
            self._refuse_waiting()
            return
        if not order.is_streamed and self.settings.rdb_del_sync_files:
            self.snapshot_is_for_replicas = True
        for replica in order.replicas:
            self._begin(replica, order.info.offset)

    def _refuse_waiting(self) -> None:
        self._log("warning", "BGSAVE for replication failed")
        for replica in self._waiting():
            self._effects.append(SendToReplica(replica, b"-ERR BGSAVE failed, replication can't continue\r\n"))
            self.feed.disconnect(replica, when_sent=True)

    def done(self, success: bool, is_streamed: bool, now_ms: int) -> None:
        """Handle the end of the child. For a streamed snapshot, the replicas have received all of it."""
        for replica in self.feed.replicas:
            if replica.state is not ReplicaState.WAIT_BGSAVE_END or replica.leaving:
                continue
            if not success:
                self._log("warning", "SYNC failed. BGSAVE child returned an error")
                self.feed.disconnect(replica)
            elif is_streamed:
                self._streamed(replica, now_ms)
            else:
                replica.state = ReplicaState.SEND_BULK
                self._effects.append(SendSnapshotFile(replica))
        self.start_if_due(now_ms)

    def _streamed(self, replica: Replica, now_ms: int) -> None:
        self._log(
            "notice",
            f"Streamed RDB transfer with replica {replica.name} succeeded (socket). "
            "Waiting for REPLCONF ACK from slave to enable streaming",
        )
        if self.feed.put_online(replica, now_ms):
            replica.start_stream_on_ack = not replica.acknowledged_early
        else:
            self.feed.disconnect(replica, when_sent=True)

    def file_sent(self, replica: Replica, now_ms: int) -> None:
        """Continue with the stream after the whole snapshot file was passed to the replica's connection."""
        if replica.state is ReplicaState.SEND_BULK and not self.feed.put_online(replica, now_ms):
            self.feed.disconnect(replica, when_sent=True)

    def replica_gone(self, was: ReplicaState) -> None:
        """Kill a running snapshot if the replica that has left in state ``was`` was the only one to need it."""
        others = any(r.state is ReplicaState.WAIT_BGSAVE_END for r in self.feed.replicas)
        if (
            was is ReplicaState.WAIT_BGSAVE_END
            and not others
            and not self.settings.save
            and self._server_view.disk_snapshot_is_running()
        ):
            self._effects.append(KillSnapshotChild())

    def remove_file_if_unneeded(self) -> None:
        """Delete a snapshot file that was written only for replicas and is not needed. Call this once a second."""
        if not self.settings.rdb_del_sync_files:
            self.snapshot_is_for_replicas = False
        if not self.snapshot_is_for_replicas or self.settings.save or self.settings.appendonly:
            return
        if any(replica.is_synchronising and not replica.leaving for replica in self.feed.replicas):
            return
        self.snapshot_is_for_replicas = False
        self._log("notice", "Removing the RDB file used to feed replicas in a persistence-less instance")
        self._effects.append(RemoveSnapshotFile())
