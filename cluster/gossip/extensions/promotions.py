"""Records the cause, voters and outage of this node's promotion for the event history. No decision depends on it.

The record is part of the cluster state, so it is rolled back with a command whose result cannot be saved.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.gossip.engine_context import Context
from cluster.gossip.extensions.causes import Cause, Loss, Promotion, Trigger
from cluster.gossip.nodes import Node

KEPT: Final = 8
"""The number of records to keep. cluster/extensions/history/observer.py reads them after each save."""


def cause_of_absence(node: Node) -> Cause:
    """Return why ``node`` does not answer, according to the signs that this node has.

    A node that has restarted accepts connections while it loads its data, and sends nothing.
    """
    if node.is_stopping:
        return Cause.SHUTDOWN
    if node.is_unreachable:
        return Cause.UNRESPONSIVE_MACHINE
    is_unheard_since_crash = node.crashed_ms >= max(node.data_received_ms, 1)
    return Cause.CRASH if node.refused_since_ms or is_unheard_since_crash else Cause.SILENCE


def cause_of_failure(ctx: Context, master: Node) -> Cause:
    """Return why ``master`` was marked as FAIL. It may have restarted since, and not serve yet."""
    is_back = master.data_received_ms > master.fail_since_ms > 0
    has_crashed = master.crashed_ms > max(master.fail_since_ms - 2 * ctx.node_timeout_ms, 0)
    return Cause.CRASH if is_back and has_crashed else cause_of_absence(master)


def describe(ctx: Context, cause: Cause, voter_ids: Iterable[str], loss: Loss, term: int = 0) -> Promotion:
    """Describe the promotion that begins now. ``cause`` applies unless the failover is manual."""
    manual, master = ctx.state.manual, ctx.state.myself.master
    voters = tuple(sorted(voter_ids))
    is_manual = manual.can_start or not voters  # Only TAKEOVER needs no votes.
    trigger = manual.trigger if is_manual else Trigger(cause)
    has_whole_stream = manual.can_start and manual.master_offset >= 0 and trigger.cause is not Cause.EMPTY_MASTER
    if trigger.cause is Cause.RESTORE:
        loss = Loss.SINCE_BACKUP
    elif has_whole_stream and loss is not Loss.INCOMPLETE_COPY:
        loss = Loss.NONE
    began_ms = 0 if master is None else _outage_began_ms(ctx, master, trigger.cause, is_manual=is_manual)
    outage_ms = ctx.now_ms - began_ms if began_ms > 0 else None
    former_id = "" if master is None else master.node_id
    return Promotion(ctx.now_ms, trigger, former_id, voters, outage_ms, loss, term)


def keep(ctx: Context, promotion: Promotion) -> None:
    """Store the record, when this node has its new config epoch."""
    state = ctx.state
    state.promotions = (*state.promotions[1 - KEPT :], promotion._replace(epoch=state.myself.config_epoch))


def _outage_began_ms(ctx: Context, master: Node, cause: Cause, *, is_manual: bool) -> int:
    """Return the earliest time at which ``master`` can have stopped serving; 0 or less if that is not known."""
    manual = ctx.state.manual
    if not master.data_received_ms:
        return 0  # This process has never heard it.
    if master.refused_since_ms or cause is Cause.CRASH:
        return master.crashed_ms
    if cause is Cause.EMPTY_MASTER:
        return ctx.local_node.master_link_lost_ms() if ctx.local_node.has_synchronised() else 0
    if manual.can_start and manual.master_offset >= 0:
        return manual.began_ms
    if is_manual and not master.is_suspected:
        return ctx.now_ms  # It serves until it hears of its successor.
    streamed_ms = ctx.now_ms - ctx.local_node.master_link_age_ms(ctx.now_ms)
    is_unresponsive = ctx.age_ms(master.data_received_ms) >= ctx.node_timeout_ms
    return max(streamed_ms, master.data_received_ms) if is_unresponsive else streamed_ms
