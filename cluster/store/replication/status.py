"""The replication status that the cluster engine reads: offsets, link age, and whether the data is complete."""

from __future__ import annotations

from cluster.gossip.state import FOREVER_MS
from cluster.store.replication.manager import Replication
from cluster.store.replication.replica import ReplicaState


class ReplicationStatus:
    """The part of LocalNode that replication answers."""

    def __init__(self, replication: Replication) -> None:
        self._replication = replication

    def replication_offset(self) -> int:
        state = self._replication.state
        return state.replica_offset if state.is_replica else state.master_repl_offset

    def is_replicating(self) -> bool:
        return self._replication.state.is_replica

    def master_link_age_ms(self, now_ms: int) -> int:
        """Return the time since the master's last data, which can be long before the loss of the connection is noticed.

        Redis counts from the loss. So it elects a replica that was partitioned from its master, however long ago.
        """
        state = self._replication.state
        if state.link_up and state.master is not None:
            return now_ms - state.master.last_interaction_ms
        if state.down_since_ms is None:
            return FOREVER_MS
        former = state.cached_master
        last_data_ms = state.down_since_ms if former is None else former.last_interaction_ms
        return now_ms - min(state.down_since_ms, last_data_ms)

    def master_link_lost_ms(self) -> int:
        return self._replication.state.down_since_ms or 0

    def replicas_heard_since(self, since_ms: int) -> int:
        online = [each for each in self._replication.feed.counted_replicas() if each.state is ReplicaState.ONLINE]
        return sum(replica.ack_ms >= since_ms and not replica.leaving for replica in online)

    def whole_stream_run_id(self) -> int | None:
        state = self._replication.state
        return state.whole_stream_run_id if state.has_whole_stream else None

    def is_in_sync(self) -> bool:
        return self._replication.state.link_up

    def has_missed_command(self) -> bool:
        return bool(self._replication.state.failed_command)

    def has_synchronised(self) -> bool:
        return self._replication.state.has_synchronised

    def was_in_full_sync(self, at_ms: int) -> bool:
        began_ms, ended_ms = self._replication.state.last_full_sync_ms
        return began_ms < at_ms < ended_ms

    def has_complete_data(self, now_ms: int) -> bool:
        replication = self._replication
        return replication.state.can_replace_master(now_ms, replication.settings.cluster_node_timeout)
