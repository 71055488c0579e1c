"""Slot ownership in a durable shard: the shard configuration is authoritative, and config epochs only publish it.

A new master inherits the configuration's slots with their migrating and importing states, so a migration continues
after a failover on either side. The shard gives up a slot only on an operator's command, or when a migrating slot has
no keys left. It answers any other claim with a greater config epoch.

In an atomic slot migration, only the migration ledger (slots/ledger.py) records that slots were granted to the target,
because a configuration spreads on the bus and can outlive an uncommitted log entry. The configuration keeps granted
slots until they are released after the commit, and a new master omits them from its claim.
"""

from __future__ import annotations

from cluster.extensions.durability.records import Migrations, Slots
from cluster.extensions.durability.shard import Shard
from cluster.gossip.nodes import Node
from cluster.gossip.state import ClusterState
from cluster.gossip.wire.messages import Header
from cluster.slots.ranges import (
    bitmap_to_slots,
    bits_to_ranges,
    bits_to_slots,
    compress,
    expand,
    lowest_slot,
    ranges_to_bits,
)


def describe(shard: Shard) -> Slots:
    """Return the slots of this master, for a shard configuration."""
    state = shard.ctx.state
    return Slots(tuple(bits_to_ranges(_held(shard))), _migrations(state.migrating), _migrations(state.importing))


def is_described(shard: Shard) -> bool:
    """Return whether the shard configuration has exactly the slots that this master holds."""
    return ranges_to_bits(shard.shard_config.slots.owned) == _held(shard)


def _held(shard: Shard) -> int:
    """Return the slots that this master claims, and those of the shard configuration that it has granted but not
    released.
    """
    granted = shard.ctx.state.migrations.granted
    kept = granted & ranges_to_bits(shard.shard_config.slots.owned) if granted and shard.is_active else 0
    return shard.ctx.state.myself.slot_bits | kept


def _migrations(table: dict[int, Node]) -> Migrations:
    by_peer: dict[str, list[int]] = {}
    for slot in sorted(table):
        by_peer.setdefault(table[slot].node_id, []).append(slot)
    return tuple((node_id, tuple(compress(slots))) for node_id, slots in by_peer.items())


def assign(shard: Shard, master: Node, claimed: int) -> None:
    """Give a new master of this shard those slots of the shard configuration that it claims."""
    ctx, owned = shard.ctx, ranges_to_bits(shard.shard_config.slots.owned) & claimed
    former = ctx.state.owners[lowest_slot(owned)] if owned else None
    if former is not None and former.slot_bits == owned:
        if former is master or ctx.hand_over_slots(former, master):
            return
    for slot in bits_to_slots(owned):
        ctx.assign_slot(slot, master)


def inherit(shard: Shard) -> None:
    """Give this node, which is elected, the slots and the open migrations of the shard configuration."""
    ctx, state, slots = shard.ctx, shard.ctx.state, shard.shard_config.slots
    state.close_slots()
    surplus = set(bitmap_to_slots(state.myself.slots)).difference(expand(slots.owned))
    assign(shard, state.myself, ~state.migrations.leaving)
    for node_id, ranges in slots.importing:
        for slot in expand(ranges):
            owner = state.owners[slot]
            # A former master's claim to the slot counts only if it is in a shard configuration.
            is_foreign = owner is not None and owner.node_id not in shard.shard_config.members
            state.set_importing(slot, owner if is_foreign else state.find(node_id))
    for node_id, ranges in slots.migrating:
        target = state.find(node_id)
        for slot in expand(ranges):
            state.set_migrating(slot, target)
            if target is None and state.owners[slot] is state.myself:
                surplus.add(slot)  # Some keys are on a node to which no client can be sent.
    for slot in surplus:
        ctx.unassign_slot(slot)


def may_give_up(shard: Shard, slot: int, claimant: Node) -> bool:
    """Return whether this master accepts another node's claim to one of its slots."""
    ctx = shard.ctx
    is_moved = slot in ctx.state.migrating and not ctx.local_node.keys_in_slot(slot)
    return shard.leads and is_moved and claimant.node_id not in shard.shard_config.members


def is_rival(shard: Shard, sender: Node, header: Header) -> bool:
    """Return whether a master that is no member claims the shard's slots, as a master does after a takeover.

    The first slot is enough, unless the master has the shard's id. Its first slot can be another one after a migration.
    """
    owned = shard.shard_config.slots.owned
    if not owned or header.master_id is not None or sender.node_id in shard.shard_config.members:
        return False
    is_of_my_shard = sender.shard_id == shard.ctx.state.myself.shard_id
    watched = ranges_to_bits(owned) if is_of_my_shard else 1 << owned[0].start
    return bool(int.from_bytes(header.slots, "little") & watched)


def follow_target(state: ClusterState, sender: Node, header: Header) -> None:
    """Let slots migrate to the successor of their target, if ``header`` shows a failover in the target's shard."""
    former: Node | None = sender.master
    successor: Node | None = sender
    if header.master_id is not None:
        if header.config_epoch < sender.config_epoch:
            return  # The sender's other link has delivered a header from before its election.
        former, successor = sender, state.find(header.master_id)
    if former is not None and successor is not None and not successor.is_myself:
        for slot in [slot for slot, target in state.migrating.items() if target is former]:
            state.set_migrating(slot, successor)
