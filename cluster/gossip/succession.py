"""A failover in a shard without slots, which imports its first ones. No claim to a slot shows such a failover.

Evidence    A replica has become a master, still names the id of its shard, and has a greater config epoch than its
            former master. A replica that was reset names another id or none. Redis 7.0 never names one.
"""

from __future__ import annotations

from cluster.gossip import open_slots, slot_config
from cluster.gossip.engine_context import Context
from cluster.gossip.state import Node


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
    elif not state.durable_members:
        slot_config.reconfigure_as_replica_of(ctx, sender, is_successor=True)
