"""Silent machines: a node whose kernel does not answer is given up long before a node timeout has passed.

Role        Chooses the nodes that the adapter probes (probes.py), and measures their silence with each tick.
Evidence    A node is *unreachable* if its kernel has answered nothing for ``cluster-silence-timeout``. It is *lost* if
            this node has reached a majority in all that time. So no node is lost after a stall of the whole network,
            at whose end the replicas can meet each other before their master.
Invariants  A probe without a finding is neither silence nor an answer. Time in which this process has not looked is no
            silence. A busy or stopped process is never unreachable, and neither is a node behind a proxy.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Node

DURABLE_TIMEOUT_MS: Final = 1000
TIMEOUT_MS_MIN: Final = 500
"""TCP repeats a lost packet after 200 ms."""
DOUBT_MS: Final = 250
"""A kernel that has answered within this time counts for the majority."""
LOOK_MS_MAX: Final = 250
"""The time between two ticks counts up to this limit."""
EARLY_MS: Final = 50
"""Ticks are not exact to the millisecond."""


def timeout_ms(ctx: Context) -> int:
    """Return the silence timeout of this node's shard; 0: off."""
    setting = ctx.settings.cluster_silence_timeout
    if setting < 0:
        return 0 if ctx.state.rules.is_elected_by_masters else DURABLE_TIMEOUT_MS
    return setting and max(setting, TIMEOUT_MS_MIN)


def is_long(ctx: Context, silent_ms: int) -> bool:
    """Return whether the silence timeout is on, and has passed after this time."""
    return silent_ms > 0 and 0 < timeout_ms(ctx) <= silent_ms + EARLY_MS


def is_lost(ctx: Context, node: Node) -> bool:
    """Return whether ``node`` is unreachable, while a majority has answered."""
    return is_long(ctx, node.silent_ms)


def is_cut_off(ctx: Context) -> bool:
    """Return whether so many nodes that elect this master's successor are unreachable that the rest is no majority."""
    electors = _members(ctx)
    return sum(node.is_unreachable for node in electors) * 2 >= max(len(electors), 1)


def review(ctx: Context, elapsed_ms: int) -> None:
    """Count the findings of the probes, ``elapsed_ms`` after the previous tick. Then choose the nodes to probe."""
    state, step_ms = ctx.state, min(elapsed_ms, LOOK_MS_MAX)
    members = _members(ctx) if timeout_ms(ctx) else []
    for node in state.probed:
        is_silent = node.kernel_answers is False and ctx.age_ms(node.data_received_ms) > elapsed_ms and node in members
        node.unconfirmed_ms = node.unconfirmed_ms + step_ms if is_silent else 0
        node.silent_ms = min(node.silent_ms, node.unconfirmed_ms)
        node.is_unreachable = is_long(ctx, node.unconfirmed_ms)
    _run_clocks(members, step_ms)
    state.probed = tuple([node for node in members if not node.is_myself])


def _run_clocks(electors: Sequence[Node], step_ms: int) -> None:
    """Let the silence of these nodes grow if a majority of them answers. Otherwise it begins anew."""
    answers = sum(
        node.is_myself or (node.kernel_answers is not None and node.unconfirmed_ms < DOUBT_MS) for node in electors
    )
    has_majority = answers * 2 > len(electors)
    for node in electors:
        node.silent_ms = node.silent_ms + step_ms if has_majority and node.unconfirmed_ms else 0


def _members(ctx: Context) -> list[Node]:
    """Return the members of this node's durable shard that the cluster knows."""
    return [node for node in map(ctx.state.find, ctx.state.durable_members) if node is not None]
