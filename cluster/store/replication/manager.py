"""The replication engine of a server: its state, the stream to its replicas, and changes of its role or master.

This module has a method for every input: commands, the end of connections and snapshots, and time. The node's adapter
calls these methods. :class:`MasterConnection` adds what happens on the link to the master, and requests.py a replica's
PSYNC. The rules are in role.py, feed.py, full_sync.py and coordinated_failover.py.

* Every input returns effects. Perform them at once, in order, before the next input.
* Call ``before_sleep`` after each batch of inputs and writes, before their replies leave the process.
* Call ``cron`` once a second.
* Writes go to ``feed`` directly: ``feed.feed``, and ``applied`` on a replica. They have no effects.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from cluster.base.settings import Settings
from cluster.base.unexpected_exceptions import ReportException, attempt, reraise
from cluster.store.replication.coordinated_failover import CoordinatedFailover
from cluster.store.replication.effects import Effect, Log, StartSnapshot
from cluster.store.replication.empty_master_guard import EmptyMasterGuard
from cluster.store.replication.feed import ReplicationFeed
from cluster.store.replication.feed_cron import FeedCron
from cluster.store.replication.full_sync import FullSync
from cluster.store.replication.lost_writes import OwnStream
from cluster.store.replication.replica import Replica
from cluster.store.replication.role import Role
from cluster.store.replication.server_view import ServerView
from cluster.store.replication.state import FailoverState, ReplicationState

STOOD_STILL_MS = 3000
"""After a pause of this length between two runs of the cron, unread data may be waiting in the kernel."""


class Replication:
    """The replication engine of one server. Adapter and commands may read its state; only the engine writes it."""

    def __init__(
        self, settings: Settings, server_view: ServerView, random: Random, report_exception: ReportException = reraise
    ) -> None:
        self.settings = settings
        self.server_view = server_view
        self.state = ReplicationState(random=random)
        self.effects: list[Effect] = []
        """The effects that the rules have collected during this input; :meth:`take` returns them."""
        self.feed = ReplicationFeed(self.state, settings, server_view, self.effects)
        self.feed_cron = FeedCron(self.feed, server_view, self.effects, report_exception)
        self.full_sync = FullSync(self.feed, server_view, self.effects)
        self.role = Role(self.feed, server_view, self.effects)
        self.failover = CoordinatedFailover(self.state, self.feed, self.role, self.effects)
        self.guard = EmptyMasterGuard(self.state, settings, server_view, self.effects)
        self.sync_partial_ok = 0
        self.sync_partial_err = 0
        self._report_exception = report_exception
        self._last_cron_ms: int | None = None

    def take(self) -> list[Effect]:
        """Return the effects collected so far, and forget them."""
        effects = self.effects.copy()
        self.effects.clear()
        return effects

    def reset_statistics(self) -> None:
        self.full_sync.count = self.sync_partial_ok = self.sync_partial_err = 0

    # --- role --------------------------------------------------------------------------------------------------------

    def set_master(self, host: str, port: int, now_ms: int) -> list[Effect]:
        """Become a replica of the master at this address, or change the master."""
        self.role.set_master(host, port, now_ms)
        return self.take()

    def unset_master(self, now_ms: int) -> list[Effect]:
        """Become a master whose history continues that of the former master.

        The caller first executes the commands that the former master has sent: no master could send them again.
        """
        self.role.unset_master(now_ms)
        return self.take()

    def start_failover(self, target: tuple[str, int] | None, timeout_ms: int, force: bool, now_ms: int) -> list[Effect]:
        """Start to pass this master's role to a replica (FAILOVER). Raises FailoverRefused."""
        self.failover.start(target, timeout_ms, force, now_ms)
        return self.take()

    def abort_failover(self, reason: str, now_ms: int) -> list[Effect]:
        """Stop a failover and remain master."""
        self.failover.abort(reason, now_ms)
        return self.take()

    # --- the link to the master --------------------------------------------------------------------------------------

    def cancel_link(self) -> list[Effect]:
        """Close the connection to the master in any state. The cron opens the next one."""
        self.role.cancel_link()
        return self.take()

    def retry_link(self, now_ms: int) -> list[Effect]:
        """Connect again at once after a failed transfer."""
        self.role.retry_link(now_ms)
        return self.take()

    def link_lost(self, now_ms: int, *, desynchronised: bool = False) -> list[Effect]:
        """Handle the loss of the established link. ``desynchronised``: the master's stream was invalid."""
        self.role.link_lost(now_ms, desynchronised=desynchronised)
        return self.take()

    def begin_load(self, *, is_received: bool) -> None:
        """Record that the snapshot is being loaded. ``is_received``: all of it has arrived."""
        if self.state.transfer is not None:
            self.state.transfer.is_loading = True
            self.state.transfer.is_received = is_received

    def attach_to_new_history(self) -> list[Effect]:
        """Drop the history, because another data set replaces the old one now."""
        self.role.attach_to_new_history()
        return self.take()

    def take_own_stream(self) -> OwnStream | None:
        """Return the stored stream if it may have writes that the master does not have. Later calls return None.

        Call this when the master has announced a full synchronisation, and before the old data is dropped.
        """
        state, feed = self.state, self.feed
        feed.settle()
        if not state.has_own_writes or feed.backlog is None:
            return None
        state.has_own_writes = False
        return OwnStream(state.replid, feed.confirmed_offset, feed.notes, feed.backlog.copy())

    def received(self, size_bytes: int, now_ms: int) -> None:
        """Note that bytes of the master's stream have arrived."""
        master = self.state.master
        if master is not None:
            master.last_interaction_ms = now_ms
            master.read_offset += size_bytes

    def applied(self, data: bytes, database: int = 0, is_whole: bool = True) -> None:
        """Note executed bytes of the master's stream, and add them to this server's own stream.

        ``database`` is the one that the stream has selected after them. ``is_whole``: they are whole commands.
        """
        master = self.state.master
        if not data or master is None:
            return
        if master.acknowledges:
            master.applied_offset += len(data)
        master.database = database
        self.feed.proxy(data, is_whole)

    def send_ack(self) -> list[Effect]:
        """Send the applied offset to the master."""
        self.role.send_ack()
        return self.take()

    # --- start-up ----------------------------------------------------------------------------------------------------

    def follow_at_start(self, host: str, port: int) -> list[Effect]:
        """Become a replica before the data is loaded, as the replicaof directive requires. The cron connects later."""
        self.role.follow_at_start(host, port)
        return self.take()

    def restore_history(
        self, replid: str, offset: int, stream_database: int, now_ms: int, *, as_replica: bool
    ) -> list[Effect]:
        """Restore the position in a replication stream from a snapshot that was loaded at the start.

        A replica tries to continue from there. A master cannot: after the snapshot it may have sent further writes,
        which only its replicas have. However, a replica that has no more than the snapshot can continue with it.
        """
        state = self.state
        # A new shard's first snapshot is empty, and stays for long.
        state.has_complete_data = self.server_view.has_keys()
        if as_replica:
            state.replid = replid
            state.master_repl_offset = offset
            self.role.cache_myself(now_ms, stream_database)
            return self.take()
        state.replid2 = replid
        state.second_repl_offset = offset + 1
        state.master_repl_offset = offset
        self.feed.create_backlog()
        self.feed.no_replicas_since_ms = now_ms
        return self.take()

    # --- periodic ----------------------------------------------------------------------------------------------------

    def before_sleep(self, now_ms: int) -> list[Effect]:
        """Send the stream to replicas, answer clients in WAIT, and continue a failover. Call this before each sleep."""
        self.feed.before_sleep(now_ms)
        if self.state.failover is FailoverState.WAIT_FOR_SYNC:
            self.failover.update(now_ms, is_moving_keys=self.server_view.is_moving_keys())
        return self.take()

    def cron(self, now_ms: int) -> list[Effect]:
        """Do the periodic work, once a second. If a step raises an unexpected exception, the others still run."""
        # After a long command or a stop of the process, unread data waits in the kernel. It must be read before a
        # timeout is applied.
        stood_still = self._last_cron_ms is not None and now_ms - self._last_cron_ms >= STOOD_STILL_MS
        self._last_cron_ms = now_ms
        steps: list[Callable[[], None]] = [
            lambda: self.failover.update(now_ms, is_moving_keys=self.server_view.is_moving_keys()),
            lambda: self.role.maintain_link(now_ms, stood_still=stood_still),
            lambda: self.feed_cron.run(now_ms, stood_still=stood_still),
            lambda: self.full_sync.start_if_due(now_ms),
            self.full_sync.remove_file_if_unneeded,
            lambda: self.feed.before_sleep(now_ms),
        ]
        for step in steps:
            attempt(self._report_exception, step)
        return self.take()

    # --- replicas ----------------------------------------------------------------------------------------------------

    def session_closed(self, session_id: int, replica: Replica | None, now_ms: int) -> list[Effect]:
        """Remove the data about a closed client connection. ``replica`` is its record if it was a replica."""
        self.feed.forget(session_id)
        if replica is not None and replica in self.feed.replicas:
            self.effects.append(Log("warning", f"Connection with replica {replica.name} lost."))
            was = replica.state
            self.feed.remove(replica, now_ms)
            self.full_sync.replica_gone(was)
        return self.take()

    def snapshot_started(self, order: StartSnapshot, success: bool) -> list[Effect]:
        """Continue after the child of a StartSnapshot was forked, or could not be forked."""
        self.full_sync.started(order, success)
        return self.take()

    def snapshot_done(self, success: bool, is_streamed: bool, now_ms: int) -> list[Effect]:
        """Handle the end of a snapshot, requested here or not. A streamed one was sent completely."""
        self.full_sync.done(success, is_streamed, now_ms)
        return self.take()

    def file_sent(self, replica: Replica, now_ms: int) -> list[Effect]:
        """Continue with the stream after the whole snapshot file was passed to the replica's connection."""
        self.full_sync.file_sent(replica, now_ms)
        return self.take()
