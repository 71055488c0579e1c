"""Chooses the slots that a node claims in a takeover, from the cluster's current view instead of its own.

Suppose that slot 7 migrates to X while member C is down. A takeover gives C the greatest config epoch, so if C claimed
the slots of its stale configuration, X would delete the keys of slot 7. C therefore pings all nodes first. A slot has
left if a node of another shard confirms the owner that gossip names, and C deletes its own stale keys of that slot. C
also claims the slots that a former master of its shard has gained, although it lacks their keys.

If the responses leave a slot's owner in doubt, the node does not take over and keeps all keys. Responses can be stale
too, so a shard that has never served yields to later claims. Sets of slots are integer bitmaps.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import reduce
from operator import or_
from typing import Final

from cluster.extensions.durability.records import Migrations, Slots
from cluster.extensions.durability.shard import Shard
from cluster.gossip import outgoing
from cluster.gossip.effects import DeleteKeysInSlots
from cluster.gossip.engine_context import SAVE_UPDATE_FSYNC
from cluster.gossip.nodes import Condition, Node
from cluster.gossip.state import Todo
from cluster.gossip.wire.messages import Header
from cluster.slots.ranges import bits_to_ranges, bits_to_slots, lowest_slot, ranges_to_bits

PING_MS: Final = 250
"""The time between two rounds of pings. Each answer brings at most one UPDATE about a new owner."""

UNKNOWN_MASTER: Final = (
    "master {} claims slots of this shard, and this node does not know it. If that master belongs to this cluster, "
    "send this node CLUSTER MEET with its address, and repeat the command"
)
SERVED_ELSEWHERE: Final = (
    "the shard has continued without this node, and node {} has its data. A takeover would erase that data. "
    "Stop this node, and copy its files if you need its writes"
)
UNRESPONSIVE_MASTER: Final = (
    "slots may have moved to master {}, and no node of its shard confirms or denies that. Start that shard. If it is "
    "gone for good, send this node CLUSTER FORGET with that id, and repeat the command"
)
DISPUTED: Final = "the cluster does not agree yet whether node {} has slot {}. Repeat the command"
ALL_LEFT: Final = "all slots of this shard belong to other shards now. Stop this node, and keep its files"


class TakeoverSlots:
    """The claims that a node hears between an operator's command and its takeover."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._state = shard.ctx.state
        self._claims: dict[str, tuple[int, int]] = {}
        """The slots and the config epoch in the latest message of each node. A replica names those of its master."""
        self._outsiders: set[str] = set()
        """The nodes that have answered from an unrelated durable shard, or from none."""
        self._pinged_ms = 0
        self._unknown = ("", 0)
        """The last unknown master that has outbid this shard, and the time of its ping."""

    # -- the inquiry ------------------------------------------------------------------------------------

    def begin(self) -> None:
        """Forget the answers to an earlier command."""
        self._claims, self._outsiders = {}, set()

    @property
    def needs_inquiry(self) -> bool:
        """True if the cluster has a node that is no member, and so may know of a migration."""
        return any(node_id not in self._shard.shard_config.members for node_id in self._state.nodes)

    def ask(self) -> None:
        """Ping all nodes. A node that sees outdated slots in the ping sends an UPDATE."""
        ctx = self._shard.ctx
        if self.needs_inquiry and ctx.age_ms(self._pinged_ms) >= PING_MS:
            self._pinged_ms = ctx.now_ms
            for node in self._state.nodes.values():
                outgoing.ping_unless_pending(ctx, node)

    def on_gossip(self, sender: Node, header: Header) -> None:
        """Note the claim in a PING or PONG."""
        if self._state.manual.accepts_loss:
            self._claims[sender.node_id] = (int.from_bytes(header.slots, "little"), header.config_epoch)

    def on_outsider(self, sender: Node) -> None:
        """Note a node that has answered a PreVote with NOT_MEMBER."""
        self._outsiders.add(sender.node_id)

    def on_unknown_ping(self, header: Header) -> None:
        """Note the claim of a master that has joined the cluster while this node was away."""
        master = self._state.myself.shard_master
        if self._shard.is_active and master is not None and header.master_id is None:
            if header.config_epoch > master.config_epoch and int.from_bytes(header.slots, "little") & self._owned:
                self._unknown = (header.sender, self._shard.ctx.now_ms)

    # -- the reasons against a takeover -----------------------------------------------------------------

    def objection(self) -> str:
        """Return why this node must not take over with these answers, or nothing."""
        rules = (self._unknown_master, self._served_elsewhere, self._unresponsive_master, self._dispute, self._all_left)
        return next(filter(None, (rule() for rule in rules)), "") if self._owned else ""

    def _unknown_master(self) -> str:
        """Gossip ignores an unknown master's claim, but that master would accept the claim of this node."""
        ctx, (node_id, pinged_ms) = self._shard.ctx, self._unknown
        is_recent = ctx.age_ms(pinged_ms) <= ctx.node_timeout_ms
        return UNKNOWN_MASTER.format(node_id) if is_recent and self._state.find(node_id) is None else ""

    def _served_elsewhere(self) -> str:
        """Nodes that have ended durable writes, or begun them anew, do not know this node's shard (lineage.py)."""
        for node in self._heard():
            master = node.shard_master
            if master is not None and self._is_of_my_shard(master) and self._claims[node.node_id][0] & self._owned:
                if self._has_gone_on(node, master):
                    return SERVED_ELSEWHERE.format(node.node_id)
        return ""

    def _has_gone_on(self, node: Node, master: Node) -> bool:
        if Condition.IS_DURABLE in node.condition:
            return node is not master and {node.node_id, master.node_id} <= self._outsiders
        # A replica of the shard configuration's master may only have missed the beginning of durable writes.
        has_later_master = master.node_id != self._shard.shard_config.members[0] and not master.is_myself
        return node is master or (has_later_master and Condition.HAS_KEYS in node.condition)

    def _unresponsive_master(self) -> str:
        """An unresponsive master would lose its keys if it has the slots.

        If it has not, this node may have the only copy.
        """
        others = [node for node in self._state.nodes.values() if node.slot_count and not self._is_of_my_shard(node)]
        unconfirmed = self._owned & ~self._left()
        if named := next((node for node in others if node.slot_bits & unconfirmed), None):
            return UNRESPONSIVE_MASTER.format(named.node_id)
        answering = {node.shard_master for node in self._heard()}
        unresponsive = [node for node in others if node not in answering]
        if unresponsive and self._may_have_missed_move(unconfirmed):
            return UNRESPONSIVE_MASTER.format(unresponsive[0].node_id)
        return ""

    def _may_have_missed_move(self, slots: int) -> bool:
        state, myself = self._state, self._state.myself
        has_no_witness = all(self._is_of_my_shard(node.shard_master or node) for node in self._heard())
        is_given_up = bool(slots & state.not_claimed)
        # The table of a durable master keeps its slots against all claims, and so does not show a migration.
        is_outbid = myself.is_master and any(node.config_epoch > myself.config_epoch for node in state.nodes.values())
        return has_no_witness or is_given_up or is_outbid

    def _dispute(self) -> str:
        """A master whose claim has lost in gossip is about to give the slot up, or to take a greater epoch."""
        kept = self._owned & ~self._left()
        for node in self._heard():
            if node.is_master and not self._is_of_my_shard(node) and (both := self._claims[node.node_id][0] & kept):
                return DISPUTED.format(node.node_id, lowest_slot(both))
        return ""

    def _all_left(self) -> str:
        """The node would serve nothing, and delete all its keys. After ``fix``, they can be the only copy."""
        return "" if self._owned & ~self._left() or self._gained() else ALL_LEFT

    # -- the result -------------------------------------------------------------------------------------

    def settle(self) -> Slots:
        """Return the slots for the first shard configuration of the new shard.

        Give those that have left to their owners.
        """
        shard, old = self._shard, self._shard.shard_config.slots
        left, gained = self._left(), self._gained()
        for owner, slots in self._losses():
            shard.ctx.assign_slots(slots & self._state.myself.slot_bits, owner)
        self._state.not_claimed &= ~(self._owned & ~left)
        if left:
            shard.log(f"the slots {_text(left)} have moved to other shards. I delete my keys of these slots.")
        if gained:
            shard.log(f"the slots {_text(gained)} moved to this shard while I was down. I may lack all their keys.")
        owned = ranges_to_bits(old.owned) & ~left | gained
        return Slots(tuple(bits_to_ranges(owned)), _without(old.migrating, left), _without(old.importing, gained))

    def _losses(self) -> list[tuple[Node, int]]:
        """Return the masters of other shards, each with those of this shard's slots that it is confirmed to own."""
        myself, losses = self._state.myself, []
        for node in self._heard():
            owner, (claimed, epoch) = node.shard_master, self._claims[node.node_id]
            if owner is not None and not self._is_of_my_shard(owner):
                won = owner.slot_bits | (myself.slot_bits if epoch > myself.config_epoch else 0)
                losses.append((owner, claimed & won & self._owned))
        return losses

    def _left(self) -> int:
        return _union(slots for _, slots in self._losses())

    def _gained(self) -> int:
        state = self._state
        held = _union(node.slot_bits for node in state.nodes.values() if node.slot_count and self._is_of_my_shard(node))
        claimed_elsewhere = _union(
            self._claims[node.node_id][0] for node in self._heard() if node.is_master and not self._is_of_my_shard(node)
        )
        # Slots that only this node's table assigns are in no shard configuration, so no majority agreed to them.
        excluded = state.myself.slot_bits | state.not_claimed | state.migrations.leaving | claimed_elsewhere
        return held & ~excluded & ~self._owned

    # -- after the takeover -----------------------------------------------------------------------------

    def claimed_later(self, sender: Node, header: Header) -> int:
        """Return the slots of this master that another shard claims under an epoch of which it had not heard."""
        myself = self._state.myself
        is_later = header.master_id is None and header.config_epoch >= myself.config_epoch
        if not is_later or self._is_of_my_shard(sender):
            return 0
        return int.from_bytes(header.slots, "little") & myself.slot_bits

    def yield_to(self, sender: Node, header: Header) -> None:
        """Give up the slots of :meth:`claimed_later`.

        Call this only on the master of a shard that a takeover has created, and that has never served.
        """
        shard, ctx = self._shard, self._shard.ctx
        # The id of a node's shard is known only after its first answer.
        if sender.answered_link_created_ms and (slots := self.claimed_later(sender, header)):
            shard.log(f"the slots {_text(slots)} have moved to {sender.node_id} before my takeover. I give them up.")
            for slot in bits_to_slots(slots):
                self._state.set_migrating(slot, None)
            ctx.assign_slots(slots, sender)
            self.drop_moved_keys()
            ctx.todo(SAVE_UPDATE_FSYNC | Todo.ANNOUNCE)

    def drop_moved_keys(self) -> None:
        """Delete the keys of slots that other shards have. A master without slots keeps all keys, as in _all_left."""
        ctx, state = self._shard.ctx, self._state
        theirs = _union(node.slot_bits for node in state.nodes.values() if not self._is_of_my_shard(node))
        moved = (slot for slot in bits_to_slots(theirs & ~state.migrations.moving) if slot not in state.importing)
        if state.myself.slot_count and (slots := tuple(filter(ctx.local_node.keys_in_slot, moved))):
            state.stale_keys.outdated |= sum(1 << slot for slot in slots)  # For a start from an older snapshot.
            ctx.emit(DeleteKeysInSlots(slots))

    # -- the nodes --------------------------------------------------------------------------------------

    @property
    def _owned(self) -> int:
        """The slots of the shard configuration, without those that the ledger has granted.

        Their migration ends by its own rules.
        """
        return ranges_to_bits(self._shard.shard_config.slots.owned) & ~self._state.migrations.leaving

    def _heard(self) -> list[Node]:
        return [node for node in map(self._state.find, self._claims) if node is not None]

    def _is_of_my_shard(self, node: Node) -> bool:
        """Return whether a node is or was in this shard. A member that was reset can lead another shard by now."""
        is_member = node.node_id in self._shard.shard_config.members and node.node_id not in self._outsiders
        return is_member or node.shard_id == self._state.myself.shard_id


def _union(sets: Iterable[int]) -> int:
    return reduce(or_, sets, 0)


def _without(migrations: Migrations, slots: int) -> Migrations:
    """Return the open migrations, without those of slots that have changed their shard."""
    rests = [(node_id, ranges_to_bits(ranges) & ~slots) for node_id, ranges in migrations]
    return tuple((node_id, tuple(bits_to_ranges(rest))) for node_id, rest in rests if rest)


def _text(slots: int) -> str:
    return ",".join(map(str, bits_to_ranges(slots)))
