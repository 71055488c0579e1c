"""The failovers that claims to slots do not prove, and that the id of the shard does.

No slots    A shard imports its first slots. A replica has become a master, still names the id of its shard, and has a
            greater config epoch than its former master. A replica that was reset names another id or none. Redis 7.0
            never names one.
All slots   A master that is not known as a node of this shard has taken all its slots, and has no others. It has joined
            the shard while this node was away, or it was empty and the slots were moved to it. Redis 7.0 follows it in
            both cases, even under ``cluster-allow-replica-migration no``.
"""

from __future__ import annotations

from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Extensions, Node
from cluster.gossip.ownership import open_slots, slot_config


def follow(ctx: Context, sender: Node, shard_id: str) -> None:
    """Follow ``sender`` if it has replaced a master without slots. ``shard_id`` is the id in its message."""
    state, former = ctx.state, sender.former_master
    if former is None or not shard_id or not sender.is_master or former.slot_count:
        return
    sender.former_master = None
    if shard_id != former.shard_id or sender.config_epoch <= former.config_epoch:
        return
    if former is not state.myself.shard_master:
        open_slots.follow_target(ctx, former, sender)
    else:
        slot_config.follow_successor(ctx, sender, is_successor=True)


def follow_unless_foreign(ctx: Context, sender: Node, shard_id: str) -> None:
    """Follow the possible successor, unless its message names the id of another shard."""
    state, master = ctx.state, ctx.state.myself.shard_master
    if not shard_id and sender.reads is not Extensions.REDIS_7:
        return  # It names the id when it has heard from this node.
    state.possible_successor = None
    if master is None or master.slot_count or not sender.slot_count:
        return
    if shard_id in ("", master.shard_id):
        slot_config.follow_successor(ctx, sender, is_successor=False)
