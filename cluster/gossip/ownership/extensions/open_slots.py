"""Keeps the MIGRATING and IMPORTING states of slots correct across failovers, as Valkey 8.0 does.

All nodes of a shard know its open slots, which a snapshot carries to a new replica. If A is migrating a slot to B and
B1 replaces B, the migration continues between A and B1.

The target completes an import on its own only if the source gave up the slot after the import began. An older message
must not count, because the source deletes the keys of a slot that it loses.

See clusterUpdateSlotsConfigWith() and clusterEncodeOpenSlotsAuxField() in Valkey's cluster_legacy.c.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import SAVE, SAVE_UPDATE, Context
from cluster.gossip.nodes import Node
from cluster.gossip.outgoing import broadcast_pong, ping_unless_pending
from cluster.gossip.state import ClusterState
from cluster.slots.hashing import SLOT_COUNT

_ENTRY: Final = re.compile(r"(\d{1,5})([<>])(\w{40}),", re.ASCII)


def encode(state: ClusterState) -> str:
    """Return the open slots for a snapshot, as in ``7<source-id,9>target-id,``."""
    tables = (("<", state.importing), (">", state.migrating))
    return "".join(f"{slot}{arrow}{node.node_id}," for arrow, table in tables for slot, node in table.items())


def replace_with(ctx: Context, text: str) -> None:
    """Replace a replica's open slots with those in its master's snapshot. Entries with unknown nodes are skipped."""
    state = ctx.state
    if not (text or state.importing or state.migrating):
        return
    state.close_slots()
    for number, arrow, node_id in _ENTRY.findall(text):
        if int(number) < SLOT_COUNT:
            (state.set_importing if arrow == "<" else state.set_migrating)(int(number), state.find(node_id))
    ctx.todo(SAVE)


def follow_owner(state: ClusterState, slot: int, owner: Node) -> None:
    """Update the open state of a slot that ``owner`` has just won. An import goes on from the new owner.

    Redis 7.0.15 ignores claims to an importing slot. So if its owner fails, the importing node answers CLUSTERDOWN.
    """
    if slot in state.importing:
        state.set_importing(slot, None if owner is state.myself.shard_master else owner)
    if state.myself.is_replica and state.migrating.get(slot) is owner:
        state.set_migrating(slot, None)


def follow_claims(ctx: Context, claimant: Node) -> None:
    """Update the migrating slots after ``claimant`` got slots: it may own one now, or have replaced a target."""
    state = ctx.state
    if claimant.shard_id == state.myself.shard_id:
        return
    if state.myself.is_replica or ctx.settings.compat_mode.closes_slots_by_gossip:
        for slot in [slot for slot in state.migrating if state.owners[slot] is claimant]:
            state.set_migrating(slot, None)
    for target in dict.fromkeys(state.migrating.values()):
        if target is not claimant and not target.slot_count and target.shard_id == claimant.shard_id:
            follow_target(ctx, target, claimant)


def follow_target(ctx: Context, former: Node, successor: Node) -> None:
    """Let the slots that migrate to ``former`` migrate to its successor."""
    for slot, target in list(ctx.state.migrating.items()):
        if target is former:
            ctx.state.set_migrating(slot, successor)
            ctx.log(
                LogLevel.NOTICE,
                f"Failover occurred in migration target. Slot {slot} is now being migrated to node "
                f"{ctx.named(successor)} in shard {successor.shard_id}.",
            )
            ctx.todo(SAVE)


def take_released_slots(ctx: Context, source: Node, asked_ms: int) -> None:
    """Take the importing slots that ``source`` no longer claims, because CLUSTER SETSLOT NODE reached only that end.

    ``asked_ms`` is the time of the PING that the current message of ``source`` answers; 0: it is no answer.

    Only a master that serves may do so. Suppose that B1 replaces the target B and completes the import, and that B then
    restarts. If B heard the source before B1, its new epoch would win back all slots of the shard, without their keys.
    """
    state, myself = ctx.state, ctx.state.myself
    takes_all = ctx.settings.compat_mode.closes_slots_by_gossip and not state.rules.commits_slots
    released = state.not_claimed if takes_all else state.not_claimed & state.awaited_imports
    if not released or not myself.is_master or not source.is_master or state.is_down:
        return
    slots = [
        slot for slot, node in state.importing.items() if node is source is state.owners[slot] and released >> slot & 1
    ]
    if not slots:
        return
    if asked_ms <= state.import_began_ms:
        ping_unless_pending(ctx, source)
        return
    for slot in slots:
        ctx.assign_slot(slot, myself)
        state.set_importing(slot, None)
        ctx.log(
            LogLevel.NOTICE,
            f"Slot {slot} is no longer being imported from node {ctx.named(source)} in shard {source.shard_id}; "
            "Clear my importing source for the slot.",
        )
    ctx.take_next_epoch()
    ctx.todo(SAVE_UPDATE)
    broadcast_pong(ctx)
