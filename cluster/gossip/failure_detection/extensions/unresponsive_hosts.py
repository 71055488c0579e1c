"""Detects a dead or disconnected machine from missing TCP acknowledgements, long before the node timeout expires.

This module chooses the nodes to probe (../transport/probes.py), and evaluates the results on each tick. A node is
*unreachable* if its kernel has acknowledged nothing for ``cluster-silence-timeout``, and *lost* if this node reached a
majority throughout that time. The distinction matters after an outage of the whole network: replicas A1 and A2 may
reach each other just before they reach their healthy master A, and must not replace it.

The members of a durable shard probe each other, and cluster/extensions/durability/ acts on the results. For ordinary
shards, masters probe each other and replicas probe their master. A lost master is treated as crashed (crashes.py), and
a master that reaches no majority stops serving. Its writes until then are lost, so ordinary shards do this only if the
timeout is explicitly set to a positive value.

An inconclusive probe counts neither way, and time during which this process was blocked does not count. A busy or
suspended process is never unreachable, and neither is a node behind a proxy.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import Context
from cluster.gossip.failure_detection import health
from cluster.gossip.failure_detection.extensions import crashes
from cluster.gossip.nodes import ClusterHealth, Node
from cluster.gossip.state import Todo

DURABLE_TIMEOUT_MS: Final = 1000
TIMEOUT_MS_MIN: Final = 500
"""TCP retransmits a lost packet after 200 ms."""
DOUBT_MS: Final = 250
"""A kernel that has answered within this time counts for the majority."""
STEP_MS_MAX: Final = 250
"""The time between two ticks counts up to this limit."""
AGREEMENT_MS: Final = 1000
"""A replica withdraws its in-sync report if its unreachable master is not marked as FAIL within this time, because that
master may still be accepting writes.
"""
EARLY_MS: Final = 50
"""Ticks are not exact to the millisecond."""


def timeout_ms(ctx: Context) -> int:
    """Return the silence timeout of this node's shard; 0: off."""
    setting = ctx.settings.cluster_silence_timeout
    if setting < 0:
        return DURABLE_TIMEOUT_MS if ctx.state.rules.is_durable else 0
    return setting and max(setting, TIMEOUT_MS_MIN)


def is_long(ctx: Context, unresponsive_ms: int) -> bool:
    """Return whether the silence timeout is on, and has passed after this time."""
    return 0 < timeout_ms(ctx) <= unresponsive_ms + EARLY_MS


def is_lost(ctx: Context, node: Node) -> bool:
    """Return whether ``node`` is unreachable, while a majority has answered."""
    return is_long(ctx, node.unresponsive_ms)


def is_partitioned(ctx: Context) -> bool:
    """Return whether so many members of this durable shard are unreachable that the others are no majority."""
    members = ctx.hooks.electors()
    return sum(node.is_unreachable for node in members) * 2 >= max(len(members), 1)


def review(ctx: Context, elapsed_ms: int) -> bool:
    """Evaluate the probe results, ``elapsed_ms`` after the previous tick. Return True if a master is newly PFAIL.

    Also choose the nodes to probe. An unreachable node stays among them for a node timeout, whatever its role becomes.
    """
    state, step_ms = ctx.state, min(elapsed_ms, STEP_MS_MAX)
    if not state.probed and not timeout_ms(ctx):
        return False
    members, voters = ctx.hooks.electors() if timeout_ms(ctx) else [], _voters(ctx)
    master = [state.myself.master] if state.myself.master is not None and timeout_ms(ctx) else []
    kept = [node for node in state.probed if node.is_unreachable and node.unconfirmed_ms < ctx.node_timeout_ms]
    wanted = dict.fromkeys(node for node in (*members, *voters, *master, *kept) if not node.is_myself)
    for node in state.probed:
        is_unresponsive = (
            node.kernel_answers is False and ctx.age_ms(node.data_received_ms) > elapsed_ms and node in wanted
        )
        _set_silence(ctx, node, node.unconfirmed_ms + step_ms if is_unresponsive else 0)
    state.probed = tuple(wanted)
    _run_clocks(members, step_ms)
    _run_clocks([node for node in voters if node.is_myself or node not in members], step_ms)
    if not state.rules.is_durable:
        _review_own_shard(ctx, voters, elapsed_ms)
    lost = [node for node in voters if is_lost(ctx, node) and not node.rules.is_durable]
    suspects = [node for node in lost if not node.is_suspected and crashes.can_be_replaced(ctx, node)]
    for node in suspects:
        crashes.suspect_early(ctx, node, "its host is unresponsive")
    return bool(suspects)


def _set_silence(ctx: Context, node: Node, unconfirmed_ms: int) -> None:
    was_unreachable = node.is_unreachable
    node.unconfirmed_ms, node.is_unreachable = unconfirmed_ms, is_long(ctx, unconfirmed_ms)
    node.unresponsive_ms = min(node.unresponsive_ms, unconfirmed_ms)
    if node.is_unreachable == was_unreachable or node.refused_since_ms or node in ctx.hooks.electors():
        return
    if node.is_unreachable:
        node.crashed_ms = ctx.now_ms - unconfirmed_ms
        crashes.report_if_in_sync(ctx, node)
    else:
        crashes.note_sign_of_life(ctx, node)
        crashes.withdraw_report(ctx, node)


def _run_clocks(electors: Sequence[Node], step_ms: int) -> None:
    """Advance these nodes' timeouts if a majority of them answers; otherwise restart the timeouts."""
    answers = sum(
        node.is_myself or (node.kernel_answers is not None and node.unconfirmed_ms < DOUBT_MS) for node in electors
    )
    has_majority = answers * 2 > len(electors)
    for node in electors:
        node.unresponsive_ms = node.unresponsive_ms + step_ms if has_majority and node.unconfirmed_ms else 0


def _review_own_shard(ctx: Context, voters: Sequence[Node], elapsed_ms: int) -> None:
    """Apply the rules for the master and the replicas of an ordinary shard."""
    state, master = ctx.state, ctx.state.myself.master
    if master is not None and not master.is_fail and master.unconfirmed_ms > timeout_ms(ctx) + AGREEMENT_MS:
        crashes.withdraw_report(ctx, master)
    if not voters:
        return  # A master that knows no replica stops too, because one that it has forgotten can be elected.
    if is_long(ctx, elapsed_ms):
        ctx.todo(Todo.ANNOUNCE)  # This machine may have been frozen. If it has a successor, the answers name that.
    if state.health is ClusterHealth.OK and sum(node.is_unreachable for node in voters) >= state.quorum:
        ctx.log(
            LogLevel.WARNING,
            "The hosts of a majority of masters have been unresponsive for cluster-silence-timeout "
            f"({timeout_ms(ctx)} ms). Another node may serve this node's slots soon. "
            "Waiting for a majority of masters to answer.",
        )
        health.wait_for_majority(ctx)


def _voters(ctx: Context) -> list[Node]:
    """Return the masters with slots, if this node is one of them and probing is enabled for ordinary shards."""
    if ctx.settings.cluster_silence_timeout <= 0 or not ctx.state.myself.slot_count:
        return []
    voters = [node for node in ctx.state.nodes.values() if node.slot_count]
    has_ordinary = not all((ctx.state if node.is_myself else node).rules.is_durable for node in voters)
    return voters if has_ordinary else []
