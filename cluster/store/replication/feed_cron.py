"""The periodic work for a master's stream: pings, timeouts of replicas, and repl-backlog-ttl."""

from __future__ import annotations

from cluster.base.unexpected_exceptions import ReportException, attempt
from cluster.store.replication.effects import Effect, Log, SendToReplica
from cluster.store.replication.feed import OVERCOMING, PING, ReplicationFeed
from cluster.store.replication.replica import Replica, ReplicaState
from cluster.store.replication.server_view import ServerView

SILENCE_MS = 2000
"""After this time without an acknowledgement, the replicas may be out of reach. They acknowledge once a second."""


class FeedCron:
    """The cron of one feed, which runs once a second."""

    def __init__(
        self, feed: ReplicationFeed, server_view: ServerView, effects: list[Effect], report_exception: ReportException
    ) -> None:
        self._feed = feed
        self._server_view = server_view
        self._effects = effects
        self._report_exception = report_exception
        # Start at 1, so that the first ping is not sent at once.
        self._cron_loops = 1

    def run(self, now_ms: int, *, stood_still: bool = False) -> None:
        """Ping replicas, disconnect dead ones, and free a backlog that has not been used for a long time.

        ``stood_still``: this process was blocked for a long time, so the replicas' last signs of life are unknown.
        """
        if self._feed.replicas and self._cron_loops % self._feed.settings.repl_ping_replica_period == 0:
            self._ping()
        self._cron_loops += 1
        if not stood_still:
            is_streaming = self._server_view.stream_snapshot_is_running()
            for replica in self._feed.replicas:
                attempt(self._report_exception, self._keep_alive_or_drop, replica, now_ms, is_streaming)
            self._feed.refresh_good_replicas(now_ms)
            counted = self._feed.counted_replicas()
            if counted and all(now_ms - replica.ack_ms > SILENCE_MS for replica in counted):
                self._feed.keep_unconfirmed()
        self._expire_backlog(now_ms)

    def _ping(self) -> None:
        # During the last phase of a failover, master and replica compare their offsets, which must not change.
        holding_still = (
            self._server_view.manual_failover_in_progress() or self._feed.state.failover_deadline_ms is not None
        )
        if not (holding_still and self._server_view.writes_paused()):
            self._feed.feed_without_database(PING)

    def _keep_alive_or_drop(self, replica: Replica, now_ms: int, streaming: bool) -> None:
        if replica.leaving:
            return
        if self._feed.exceeds_limits(replica, now_ms):
            client = self._server_view.describe_session(replica.session)
            replica.is_too_slow = True
            self._feed.disconnect(replica)
            self._effects.append(Log("warning", f"Client {client} closed for {OVERCOMING}"))
            return
        timeout_ms = self._feed.settings.repl_timeout * 1000
        if replica.state is ReplicaState.WAIT_BGSAVE_START or (
            replica.state is ReplicaState.WAIT_BGSAVE_END and not streaming
        ):
            # An empty line is not part of the stream. It only keeps the connection alive.
            self._effects.append(SendToReplica(replica, b"\n"))
        elif replica.state is ReplicaState.ONLINE:
            # A replica that loads a snapshot sends line ends, which are no commands.
            replica.ack_ms = max(replica.ack_ms, replica.session.last_active_ms)
            if not replica.pre_psync and now_ms - replica.ack_ms > timeout_ms:
                self._feed.drop(replica, f"Disconnecting timedout replica (streaming sync): {replica.name}")
            elif self._lacks_promise(replica):
                self._feed.drop(replica, f"Disconnecting replica {replica.name} once, to enable crash detection")
        elif (
            replica.state is ReplicaState.WAIT_BGSAVE_END
            and replica.partial_write_since_ms is not None
            and now_ms - replica.partial_write_since_ms > timeout_ms
        ):
            # This replica delays all others, because they share a stream. A replica that reads a file may be slow.
            self._feed.drop(replica, f"Disconnecting timedout replica (full sync): {replica.name}")

    def _lacks_promise(self, replica: Replica) -> bool:
        """Return whether a replica would get the promise of whole_stream.py now, and can resume without a snapshot.

        It keeps its link while writes are paused, because a shutdown or a failover may be waiting for it.
        """
        can_resume = replica.has_acknowledged and not replica.session.unsent and not self._server_view.writes_paused()
        announced = replica.announced
        return can_resume and announced.is_direct and not announced.has_promise and self._feed.proves_whole_stream()

    def _expire_backlog(self, now_ms: int) -> None:
        ttl_s = self._feed.settings.repl_backlog_ttl
        if self._feed.replicas or not ttl_s or self._feed.backlog is None or self._feed.state.is_replica:
            return
        if now_ms - self._feed.no_replicas_since_ms <= ttl_s * 1000:
            return
        # Without a backlog, the offset does not count further writes. A replica with this history could then not notice
        # that it lacks them. The replication id is therefore replaced together with the backlog.
        self._feed.state.note_ancestor()
        self._feed.state.change_replication_id()
        self._feed.state.clear_replication_id2()
        self._feed.free_backlog()
        text = f"Replication backlog freed after {ttl_s} seconds without connected replicas."
        self._effects.append(Log("notice", text))
