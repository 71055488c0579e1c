"""Graceful shutdown: a master hands its role over to a replica before it exits.

The master sets the STOPPING flag in its messages and sends MFSTART to a replica, which begins a manual failover
(manual.py). Replicas that do not understand this request, such as Redis, get ``CLUSTER FAILOVER`` instead.
successor_search.py chooses among the replicas that the role gate accepts (cluster/base/role_gate.py).

The master pauses writes only when the replica asks it to. The request may arrive after the shutdown was cancelled, and
the replica must not take over without the writes since then. Masters that stop together take turns in the order of
their ids, because each voter has one vote per epoch.
"""

from __future__ import annotations

from typing import Final

from cluster.base import role_gate
from cluster.base.role_gate import Change, Facts
from cluster.failover import election, manual
from cluster.gossip import outgoing
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import Context
from cluster.gossip.extensions import persistence_levels, successors
from cluster.gossip.extensions.causes import Cause, Trigger
from cluster.gossip.nodes import Condition, Link, Node
from cluster.gossip.wire.messages import EMPTY, Message, MessageType

TURN_MS: Final = 2000
"""The longest wait for each master whose turn is before."""


class GracefulShutdown:
    """The part of the cluster engine that a node uses when it shuts down."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._is_requested = False

    def announce(self, now_ms: int, *, is_stopping: bool, saves: bool = False, fails_over: bool = False) -> None:
        """Tell all nodes that this one is shutting down, or that it is not any more.

        ``saves`` and ``fails_over`` are the options SAVE and FAILOVER of SHUTDOWN.
        """
        self._is_requested = fails_over
        ctx = self._ctx
        ctx.now_ms = now_ms
        ctx.state.myself.is_stopping = is_stopping
        ctx.state.myself.persistence_level = min(
            persistence_levels.my_persistence_level(ctx.settings),
            persistence_levels.SAVES_AT_STOP if saves else persistence_levels.SAVES_NOTHING,
        )
        successors.refresh_memory(ctx)
        outgoing.broadcast_pong(ctx, with_gossip=False)
        if ctx.state.myself.waits_to_stop:
            # In a cluster-wide shutdown, this message is the replicas' only proof of the final offset. It goes over
            # both links, because the exit can reset one, and an older message on the other could arrive after it.
            for link in filter(None, (node.inbound_link for node in ctx.state.myself.replicas)):
                outgoing.send_ping(ctx, link, MessageType.PONG)

    def successors(self) -> list[Node]:
        """Return the replicas of this master that could be elected now.

        The caller must check a replica that announces no persistence level.
        """
        return [node for node, objection in self.objections().items() if not objection]

    def objections(self) -> dict[Node, str]:
        """Return the role gate's answer for each replica, if this node is a master that needs a successor."""
        state = self._ctx.state
        if not state.myself.is_master or not state.needs_master:
            return {}
        return {node: role_gate.objection(*self.question_about(node)) for node in state.myself.replicas}

    def question_about(self, replica: Node) -> tuple[Change, Facts]:
        """Return the question for the role gate whether ``replica`` may take over from this master."""
        ctx, state, myself = self._ctx, self._ctx.state, self._ctx.state.myself
        change = Change.HANDOVER
        voters = [node for node in state.nodes.values() if node.slot_count]
        if not myself.is_stopping:  # A hopeless election would pause the commands that still work, such as PUBLISH.
            change, voters = Change.STEP_DOWN, list(filter(self._can_save_vote, voters))
        votes = sum(node is myself or _is_reachable(node) for node in voters)
        has_votes = votes >= state.quorum or state.rules.is_durable  # A durable shard needs no votes of other masters.
        can_complete = has_votes and _is_reachable(replica)
        return change, successors.facts_about(ctx, change, replica, myself, self._is_requested, can_complete)

    def _can_save_vote(self, node: Node) -> bool:
        if node.is_myself:
            return "nodes.conf" not in self._ctx.state.failing_files
        return Condition.HAS_BAD_DISK not in node.condition

    def wait_for_turn_ms(self) -> int:
        """Return how long this master should wait at most for other masters that are shutting down too."""
        state = self._ctx.state
        return TURN_MS * sum(
            node.is_stopping and node.node_id < state.myself.node_id and _is_reachable(node)
            for node in state.nodes.values()
            if node.slot_count
        )

    def request_handover(self, replica: Node, now_ms: int) -> None:
        """Ask ``replica`` to take over."""
        ctx = self._ctx
        ctx.now_ms = now_ms
        outgoing.send(ctx, (replica.link,), outgoing.build_header(ctx, MessageType.MFSTART), EMPTY)


def on_handover_request(ctx: Context, master: Node) -> None:
    """Take over from the master, which stops or has a failing disk.

    The master's ``failover-behavior`` or its operator has allowed the change, so this node's setting does not count.
    It asks the role gate again because the master's knowledge of this replica may be outdated.
    """
    myself = ctx.state.myself
    if master.is_stopping:
        change, cause, reason = Change.HANDOVER, Cause.GRACEFUL_SHUTDOWN, "is shutting down"
    else:
        change, cause, reason = Change.STEP_DOWN, Cause.STEPPED_DOWN, "cannot write to its disk"
    if successors.objection(ctx, change, myself, master, is_requested=True):
        return
    ctx.log(LogLevel.WARNING, f"Master {master.node_id} {reason} and wants me to replace it.")
    manual.start(ctx, Trigger(cause))
    election.abandon(ctx)
    manual.ask_master_to_pause(ctx, master)


def on_mfstart(ctx: Context, link: Link, sender: Node | None, message: Message) -> None:
    """Handle MFSTART. From this node's master it requests a handover, and from a replica a pause, as in Redis."""
    if sender is not None and sender is ctx.state.myself.master:
        on_handover_request(ctx, sender)
    else:
        manual.on_pause_request(ctx, link, sender, message)


def register(ctx: Context) -> None:
    ctx.handlers[MessageType.MFSTART] = lambda link, sender, message: on_mfstart(ctx, link, sender, message)


def _is_reachable(node: Node) -> bool:
    return node.link is not None and not node.is_suspected
