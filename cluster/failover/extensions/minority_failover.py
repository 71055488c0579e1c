"""The minority failover: a replica replaces a master that it reaches, but that is cut off from the other masters.

Such a master fails its quorum check and answers CLUSTERDOWN. In two cases, no election follows. The members of a
durable shard still hear their master. And if A loses its links to two of the masters A, B, C and D, it has no majority,
but two failure reports are no quorum either.

A replica that reaches a majority of masters therefore starts a manual failover (manual.py). That loses no write, even
if the partition has healed meanwhile.
"""

from __future__ import annotations

from typing import Final

from cluster.base.role_gate import Change
from cluster.failover import election, manual
from cluster.failover.shutdowns.successor_search import ATTEMPT_MS
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import Context
from cluster.gossip.extensions import successors
from cluster.gossip.extensions.causes import Cause, Trigger
from cluster.gossip.failure_detection import health
from cluster.gossip.nodes import ClusterHealth, Node
from cluster.gossip.state import FOREVER_MS

RETRY_MS: Final = 30_000


class MinorityFailover:
    """A replica's decision when to take over."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._due_ms = FOREVER_MS
        self._retry_ms = 0
        self._unable_ms = ctx.now_ms
        """When this replica last could not have replaced a master that did not serve."""

    def tick(self) -> None:
        """Start the failover if the master has been partitioned for long enough."""
        ctx, master = self._ctx, self._ctx.state.myself.master
        if master is None or master.health == ClusterHealth.OK or not master.slot_count:
            self._due_ms, self._retry_ms = FOREVER_MS, 0
            return
        if not self._can_replace(master):
            self._due_ms, self._unable_ms = FOREVER_MS, ctx.now_ms
            return
        if not self._is_partitioned(master):
            return  # The wait continues, because a report can expire before gossip repeats it.
        self._due_ms = min(self._due_ms, self._start_ms(master))
        if ctx.now_ms >= max(self._due_ms, self._retry_ms) and not ctx.state.manual.end_ms:
            self._retry_ms = ctx.now_ms + RETRY_MS
            ctx.log(LogLevel.WARNING, f"Master {master.node_id} cannot reach a majority of masters. Replacing it.")
            manual.start(ctx, Trigger(Cause.SILENCE))
            election.abandon(ctx)
            manual.ask_master_to_pause(ctx, master)

    def _is_partitioned(self, master: Node) -> bool:
        """Return whether so many masters report the master as failing that it has no majority."""
        state = self._ctx.state
        if master.is_fail:
            return state.rules.is_durable  # An ordinary shard holds its usual election.
        reports = sum(node.slot_count > 0 for node in master.fail_reports)
        return state.size - reports < state.quorum

    def _can_replace(self, master: Node) -> bool:
        """Return whether this replica may take over, and would reach a majority of masters in that role."""
        ctx, state = self._ctx, self._ctx.state
        if not ctx.local_node.is_in_sync():
            return False
        votes = 1 + sum(
            not node.is_suspected for node in state.nodes.values() if node.slot_count and node is not master
        )
        can_complete = votes >= state.quorum and ctx.age_ms(master.data_received_ms) <= ctx.node_timeout_ms
        return not successors.objection(ctx, Change.STEP_DOWN, state.myself, master, can_complete=can_complete)

    def _start_ms(self, master: Node) -> int:
        """Return when to start: after a master that has returned would serve again, and after other replicas' turns.

        A master that is marked as FAIL while this replica has followed it all along has not just returned. It is
        replaced at once, as in Redis.
        """
        ctx = self._ctx
        rejoin_ms = health.WRITABLE_DELAY_MS + min(ctx.node_timeout_ms, health.REJOIN_DELAY_MS_MAX)
        since_ms = self._unable_ms if master.is_fail else ctx.now_ms
        candidates = [node for node in master.replicas if not node.is_suspected and not node.is_nofailover]
        mine = (ctx.state.myself.replica_priority, ctx.state.myself.node_id)
        rank = sum((node.replica_priority, node.node_id) < mine for node in candidates)
        return max(ctx.now_ms, since_ms + rejoin_ms) + rank * ATTEMPT_MS
