"""Refuses the slot commands that are unsafe when a durable shard is involved.

A durable shard answers every foreign claim with a greater epoch, so a conflict between two owners would never end. A
node therefore takes no slot that a reachable node of another durable shard claims in its latest message.

A key-by-key migration has no commit point in the source's log, so a failover could undo part of it, and new ones are
refused. A slot that is already open, as after an upgrade, must be released by the source first.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.base.errors import CommandError
from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Node
from cluster.gossip.state import Todo

_ATOMIC_MIGRATIONS: Final = "Use redis-cluster-cli reshard or CLUSTER MIGRATESLOTS"
KEY_BY_KEY: Final = (
    f"ERR Slots of a durable shard cannot be migrated key by key. {_ATOMIC_MIGRATIONS}. "
    "If the other node lacks that command, set durable-writes no during the migration"
).encode()
CLAIMED: Final = f"ERR Slot {{}} belongs to the durable shard of {{}}, which is up. {_ATOMIC_MIGRATIONS}"


def check_opening(ctx: Context, slot: int, other: Node, *, is_import: bool) -> None:
    """Raise CommandError if an end of this new migration is durable. Keys that are here already may still leave."""
    state = ctx.state
    if ctx.hooks.wanted_rules().commits_slots or other.rules.is_durable:
        is_open = (
            (slot in state.importing or ctx.local_node.keys_in_slot(slot)) if is_import else slot in state.migrating
        )
        if not is_open:
            raise CommandError(KEY_BY_KEY)


def check_unclaimed(ctx: Context, slots: Iterable[int]) -> None:
    """Raise CommandError if another durable shard has one of the slots."""
    claimants = _claimants(ctx)
    for slot in slots if claimants else ():
        for node in claimants:
            if _claims(node, slot):
                raise CommandError(CLAIMED.format(slot, node.node_id).encode())


def has_claimant(ctx: Context, slots: list[int]) -> bool:
    """Return whether another durable shard has one of the slots."""
    return any(_claims(node, slot) for node in _claimants(ctx) for slot in slots)


def postpones_taking(ctx: Context, slot: int) -> bool:
    """Return whether an imported slot must wait until its durable source gives it up. Raises CommandError.

    open_slots.take_released_slots takes the slot then.
    """
    state = ctx.state
    if state.myself.owns(slot) or not has_claimant(ctx, [slot]):
        return False
    if slot not in state.importing:
        check_unclaimed(ctx, [slot])
    state.awaited_imports |= 1 << slot
    return True


def announce(ctx: Context) -> None:
    """Tell all nodes at once which slots this durable shard has given up, so that they may take them."""
    if ctx.state.durable_members:
        ctx.todo(Todo.ANNOUNCE)


def _claimants(ctx: Context) -> list[Node]:
    """Return the reachable masters of other durable shards, and the replicas of those that are not reachable."""
    state = ctx.state
    return [
        node
        for node in state.nodes.values()
        if node.durable_claims and not node.is_suspected and node.node_id not in state.durable_members
        if node.master is None or node.master.is_suspected
    ]


def _claims(node: Node, slot: int) -> bool:
    return bool(node.durable_claims[slot >> 3] >> (slot & 7) & 1)
