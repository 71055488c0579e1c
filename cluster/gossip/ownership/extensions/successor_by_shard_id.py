"""Uses the shard id to recognise a failover in the three cases where slot claims are ambiguous.

First, master A may have no slots yet, because it is importing its first ones. Its replica A1 has replaced it if A1 is
now a master with the same shard id and a greater config epoch. A replica that was merely reset announces another id or
none, and Redis 7.0 never announces one.

Second, a master X that A does not know as a member of its shard may claim exactly A's slots. Either X joined the shard
and was promoted while A was down, or X was an empty master to which the slots were migrated. Redis 7.0 makes A a
replica of X in both cases, even with ``cluster-allow-replica-migration no``; the shard id tells them apart.

Third, A returns with an outdated table. Its former replica B may lead another shard by now, or a third shard may take
A's last slot, and A follows that master. A therefore remembers its shard, and goes back when a master with slots
announces that id. Otherwise the shard could be left without a replica.
"""

from __future__ import annotations

from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Extensions, Node
from cluster.gossip.ownership import my_role
from cluster.gossip.ownership.extensions import open_slots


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
        my_role.follow_successor(ctx, sender, is_successor=True)


def follow_unless_foreign(ctx: Context, sender: Node, shard_id: str) -> None:
    """Follow the possible successor, unless its message names the id of another shard."""
    state, master = ctx.state, ctx.state.myself.shard_master
    if not shard_id and sender.reads is not Extensions.REDIS_7:
        return  # It names the id when it has heard from this node.
    state.possible_successor = None
    if master is None or master.slot_count or not sender.slot_count:
        return
    if shard_id in ("", master.shard_id):
        my_role.follow_successor(ctx, sender, is_successor=False)


def return_to_my_shard(ctx: Context, sender: Node, shard_id: str) -> None:
    """Follow ``sender`` if it serves the shard that this node has just left."""
    state = ctx.state
    if shard_id and shard_id == my_role.remembered_shard_id(ctx) and sender.slot_count and state.myself.is_replica:
        if sender is not state.myself.master:
            my_role.follow_successor(ctx, sender, is_successor=False)
        state.former_shard_id = ""
