"""Rebalances masters across availability zones, by a manual failover to a replica that has just started.

Each graceful shutdown moves a master to another zone, so a rolling update can gather a majority of the masters in one
zone, whose loss would then stop the cluster.

A process takes over at most once, and only until the cluster has settled after its start, so roles do not flap and an
operator's later failover stands. One replica acts at a time: it sets the CLAIMS_ROLE flag and waits for competing
claims. The smaller id goes first, and the other counts the masters again afterwards. A replica that is building a
search index waits, because as a master it would fail the queries of the whole cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

from cluster.base.role_gate import Change
from cluster.extensions.bootstrap.node_info import Stage
from cluster.failover import election, manual
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import Context
from cluster.gossip.extensions import successors
from cluster.gossip.extensions.causes import Cause, Trigger
from cluster.gossip.failure_detection.failure_detector import is_heard
from cluster.gossip.nodes import ClusterHealth, Node
from cluster.gossip.state import Todo

HEARING_MS: Final = 300
"""The time for the claims of other replicas to arrive."""
REST_MS: Final = 5000
"""The cluster has settled when all nodes have answered for this long, and no role has changed."""
CHANCE_MS: Final = 600_000
"""The time after which a replica gives up, if the cluster does not settle."""
READY_MS: Final = 10_000
"""The longest time for which /ready waits. An update that went on sooner would stop a node during the failover."""
RETRY_MS: Final = 15_000
ATTEMPTS_MAX: Final = 2
"""The most failovers that a replica begins. Each pauses the writes of its master."""
TAKING_ROLE: Final = "this replica is taking over from its master to balance the zones"


class EvenZones:
    """One process's attempt to balance the zones."""

    def __init__(self, ctx: Context, builds_index: Callable[[], bool] = lambda: False) -> None:
        self._ctx = ctx
        self._builds_index = builds_index
        self.is_over = False
        self._master: Node | None = None
        """The master with which this replica first was in sync."""
        self._in_sync_ms = self._claimed_ms = self._tried_ms = 0
        self._unsettled_ms = 0
        """The last time at which the masters changed, a node was not at rest, or a failover would have helped."""
        self._attempts = 0
        self._masters: list[Node] = []

    def reason_to_wait(self) -> str | None:
        """Return why /ready waits, or None."""
        is_late = self._master is not None and self._ctx.age_ms(self._in_sync_ms) >= READY_MS
        is_due = not self.is_over and not is_late and self._ctx.local_node.is_in_sync() and self._would_even()
        return TAKING_ROLE if is_due and not self._builds_index() else None

    def tick(self, stage: Stage) -> None:
        """Take the next step."""
        if self.is_over:
            return
        ctx, state = self._ctx, self._ctx.state
        # A node that starts as a master may have been replaced. A replica shows that it has not.
        has_role = ctx.local_node.is_in_sync() or ctx.local_node.replicas_heard_since(0) > 0
        if self._master is None and has_role:
            self._master = state.myself.shard_master
            self._in_sync_ms = self._unsettled_ms = ctx.now_ms
        if self._builds_index():
            self._in_sync_ms = ctx.now_ms  # The limits count from the end of the build.
        self.is_over = stage is Stage.BOOTSTRAPPING or (self._master is not None and self._has_lost_chance())
        if self.is_over:
            self._claim(False)
        elif not state.manual.end_ms:
            self._advance()

    def _has_lost_chance(self) -> bool:
        ctx, state = self._ctx, self._ctx.state
        if state.myself.master is not self._master:
            return True
        if state.manual.end_ms:
            return state.manual.trigger.cause is not Cause.EVEN_ZONES
        masters = self._voters()
        if masters != self._masters or self._would_even() or not all(map(self._is_at_rest, state.nodes.values())):
            self._masters, self._unsettled_ms = masters, ctx.now_ms
        is_late = ctx.age_ms(self._unsettled_ms) >= REST_MS or ctx.age_ms(self._in_sync_ms) >= CHANCE_MS
        return is_late or self._attempts >= ATTEMPTS_MAX

    def _advance(self) -> None:
        ctx, myself = self._ctx, self._ctx.state.myself
        rivals = [node.node_id for node in ctx.state.nodes.values() if self._is_rival(node)]
        if not self._would_even() or not self._may_act() or any(name < myself.node_id for name in rivals):
            self._claim(False)
        elif rivals:
            return  # A rival with a greater id withdraws, or has begun already.
        elif not myself.claims_role:
            self._claim(True)
        elif ctx.age_ms(self._claimed_ms) >= HEARING_MS:
            master = myself.master
            assert master is not None
            self._attempts, self._tried_ms = self._attempts + 1, ctx.now_ms
            ctx.log(LogLevel.WARNING, f"Cluster members: taking over from {master.node_id}, to balance the zones.")
            manual.start(ctx, Trigger(Cause.EVEN_ZONES))
            election.abandon(ctx)
            manual.ask_master_to_pause(ctx, master)

    def _claim(self, is_on: bool) -> None:
        ctx = self._ctx
        if ctx.state.myself.claims_role != is_on:
            ctx.state.myself.claims_role, self._claimed_ms = is_on, ctx.now_ms
            ctx.todo(Todo.ANNOUNCE)

    def _voters(self) -> list[Node]:
        return [node for node in self._ctx.state.nodes.values() if node.slot_count]

    def _is_rival(self, node: Node) -> bool:
        return node.claims_role and not node.is_myself and is_heard(self._ctx, node)

    def _is_at_rest(self, node: Node) -> bool:
        return is_heard(self._ctx, node) and not (_leaves(node) or node.has_no_data or node.claims_role)

    def _would_even(self) -> bool:
        """Return whether this replica may be a master, and the zones would gain by that.

        They gain if its master's zone has two masters more than its own. With one more, they gain if its own zone can
        pass a role on to a zone with still fewer masters.
        """
        ctx, myself, master = self._ctx, self._ctx.state.myself, self._ctx.state.myself.master
        if not ctx.settings.cluster_even_zones or master is None or not master.slot_count:
            return False
        if successors.objection(ctx, Change.STEP_DOWN, myself, master) or not successors.has_memory(myself, master):
            return False
        if myself.replica_priority > master.replica_priority:
            return False
        masters = self._voters()
        counts, mine = Counter(map(_zone, masters)), _zone(myself)
        if not mine or "" in counts:
            return False
        # With masters in zones A, A, B and none in C, a move from A to B helps if B's master can then move on to C.
        next_zones = [
            _zone(replica)
            for node in masters
            if _zone(node) == mine
            for replica in node.replicas
            if replica.replica_priority <= node.replica_priority
        ]
        fewest = min(counts[zone] for zone in (mine, *next_zones) if zone)
        return counts[_zone(master)] > max(counts[mine], fewest + 1)

    def _may_act(self) -> bool:
        """Return whether a failover now would be quick, and would disturb no stop and no slot migration."""
        ctx, state, local_node, master = self._ctx, self._ctx.state, self._ctx.local_node, self._ctx.state.myself.master
        assert master is not None
        if ctx.age_ms(self._tried_ms) < RETRY_MS or ctx.hooks.failover_refusal(False) or self._builds_index():
            return False
        if state.health is not ClusterHealth.OK or state.importing or state.migrating or state.migrations.moving:
            return False
        if (
            not local_node.is_in_sync()
            or local_node.has_missed_command()
            or local_node.replication_offset() < master.repl_offset
        ):
            return False
        heard = [node for node in state.nodes.values() if is_heard(ctx, node)]
        return not any(map(_leaves, heard)) and all(node in heard for node in self._voters())


def _zone(node: Node) -> str:
    return node.profile.availability_zone


def _leaves(node: Node) -> bool:
    return node.is_stopping or node.waits_to_stop
