"""Keeps a restarted member from reclaiming slots that another master has acquired while it was down.

Suppose that A and B, a majority of their shard, are down, and an operator gives their slots to X with TAKEOVER or
``fix``. If A and B returned and elected a master with a greater config epoch, X would delete keys that no other node
has. A member that finds such a later owner at startup therefore neither stands for election nor defends its slots. It
keeps its keys, and TAKEOVER lets it continue with the remaining slots.

This does not apply to a claim that appears while the shard works, which is stale or mistaken (slots.py), to durable
shards that a takeover has split (lineage.py), or to slots that are migrating. Sets of slots are integer bitmaps.
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.durability.shard import Shard
from cluster.gossip.nodes import Condition, Node
from cluster.gossip.wire.messages import Header
from cluster.slots.ranges import lowest_slot, ranges_to_bits

LISTEN_MS: Final = 1000
"""The longest time for which a member that has started waits for the first message of a node outside its shard."""

LATER_OWNER: Final = (
    "master {} took slot {} of this shard while this node was down, and would lose its keys to a master here. "
    "If the shard has continued elsewhere, stop this node and keep its files."
)


class LaterOwners:
    """The claims that a member has found at its start."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._claims: dict[str, int] = {}
        """The slots that each node has claimed as a master ever since this node's absence."""
        self._known_at_start: frozenset[str] = frozenset()
        self._is_absent = False
        """True from the start of a member until a master confirms its data."""
        self._listens_until_ms = 0

    def note_start(self) -> None:
        """Record that this process has started as a member."""
        self._known_at_start, self._is_absent = frozenset(self._shard.ctx.state.nodes), True

    def on_gossip(self, sender: Node, header: Header) -> None:
        """Note the claim in a PING or PONG."""
        claimed = int.from_bytes(header.slots, "little") if header.master_id is None else 0
        self._is_absent &= not self._shard.is_confirmed_by_master
        if not self._is_absent:
            # An election can precede the first message of a known node. A node that joins later is no later owner.
            claimed &= self._claims.get(sender.node_id, claimed if sender.node_id in self._known_at_start else 0)
        self._claims[sender.node_id] = claimed

    def is_listening(self) -> bool:
        """Return whether this node has just started, and another shard's node may still answer for the first time."""
        shard, ctx = self._shard, self._shard.ctx
        self._listens_until_ms = self._listens_until_ms or ctx.now_ms + LISTEN_MS
        if shard.is_confirmed_by_master or not self._is_absent or ctx.now_ms >= self._listens_until_ms:
            return False
        awaited = ctx.state.nodes.keys() - self._claims.keys() - {shard.my_id, *shard.shard_config.members}
        return any(not ctx.state.nodes[node_id].refused_since_ms for node_id in awaited)

    def objection(self) -> str:
        """Return why this node must not take a config epoch, or nothing."""
        state, slots = self._shard.ctx.state, self._shard.shard_config.slots
        moving = [one for _, ranges in (*slots.migrating, *slots.importing) for one in ranges]
        settled = ranges_to_bits(slots.owned) & ~ranges_to_bits(moving) & ~state.migrations.moving
        for node_id, claimed in self._claims.items():
            if claimed & settled and (node := state.find(node_id)) is not None and self._is_later(node):
                return LATER_OWNER.format(node_id, lowest_slot(claimed & settled))
        return ""

    def _is_later(self, node: Node) -> bool:
        """Return whether a master works, is no durable part of this shard, and wins against it by gossip's rule."""
        myself = self._shard.ctx.state.myself
        is_of_my_shard = node.node_id in self._shard.shard_config.members or node.shard_id == myself.shard_id
        if node.is_suspected or node is myself.master or (is_of_my_shard and Condition.IS_DURABLE in node.condition):
            return False
        return node.config_epoch >= (myself.shard_master or myself).config_epoch
