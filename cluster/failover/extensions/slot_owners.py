"""The interface through which atomic slot migration (cluster.slots.migration_engine) reads and changes slot owners.

Slots that this node has given away count as unclaimed until their new owner claims them. Sets of slots are integer
bitmaps.
"""

from __future__ import annotations

from cluster.gossip.engine_context import SAVE, SAVE_FSYNC, SAVE_UPDATE, Context
from cluster.gossip.extensions.persistence_levels import SAVES_AT_STOP, SAVES_NOTHING, UNKNOWN
from cluster.gossip.nodes import Node
from cluster.gossip.ownership import my_role
from cluster.gossip.state import Todo
from cluster.slots.ledger import Peer
from cluster.slots.migration_context import Master
from cluster.slots.ranges import bits_to_slots, lowest_slot


class SlotOwners:
    """The part of one cluster engine that atomic slot migrations use.

    Its effects leave with the next ``before_sleep``.
    """

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self.on_promotion = ctx.hooks.on_promotion

    def my_id(self) -> str:
        return self._ctx.state.myself.node_id

    def my_epoch(self) -> int:
        return self._ctx.state.myself.config_epoch

    def is_master(self) -> bool:
        return self._ctx.state.myself.is_master

    def open_slots_error(self) -> bytes:
        """Return an error while slots move key by key, or nothing."""
        if self._ctx.state.importing:
            return b"ERR Slots are being manually imported"
        return b"ERR Slots are being manually migrated" if self._ctx.state.migrating else b""

    def slots_under_way(self) -> int:
        """Return the slots from which a MIGRATE is about to delete keys."""
        return self._ctx.local_node.slots_under_way()

    def mine(self) -> int:
        """Return the slots of this node's shard."""
        master = self._ctx.state.myself.shard_master
        return 0 if master is None else master.slot_bits

    def importing(self) -> int:
        """Return the slots that this node imports key by key."""
        return sum(1 << slot for slot in self._ctx.state.importing)

    def owner_of_first(self, slots: int) -> Peer:
        owner = self._ctx.state.owners[lowest_slot(slots)]
        return Peer() if owner is None else Peer(owner.node_id, owner.shard_id)

    def is_owner(self, node_id: str, slots: int) -> bool:
        node = self._ctx.state.find(node_id)
        return node is not None and not slots & ~node.slot_bits

    def claimed(self, slots: int, by: Peer | None = None) -> int:
        """Return those of the slots that another master claims; with ``by``, a master of that shard."""
        state, bits = self._ctx.state, 0
        target = None if by is None else self._master(by)
        for node in state.nodes.values():
            if node.slot_count and not self._is_of_my_shard(node):
                if by is None or node is target or node.node_id == by.node_id or node.shard_id == by.shard_id:
                    bits |= node.slot_bits
        return slots & bits & ~state.not_claimed

    def unclaimed(self, slots: int) -> int:
        """Return those of the slots that no node claims, whether of this shard or of another."""
        state = self._ctx.state
        for node in state.nodes.values():
            slots &= ~node.slot_bits | state.not_claimed
        return slots

    def is_any_other_master_silent(self) -> bool:
        """Return whether the latest master of another shard does not work, so that the shard's claims are unknown.

        A failed master that has been replaced does not count, because it stays listed until an operator removes it.
        """
        state = self._ctx.state
        masters = sorted((node for node in state.nodes.values() if node.is_master), key=_rank_in_shard)
        latest = {node.shard_id: node for node in masters if node.shard_id != state.myself.shard_id}
        return not all(map(_is_working_master, latest.values()))

    def is_claimed_by_former_master(self, slots: int) -> bool:
        """Return whether a master that this one has replaced claims all these slots.

        Between equal epochs, the collision has yet to decide which master stays.
        """
        state = self._ctx.state
        owner = state.owners[lowest_slot(slots)]
        if owner is None or owner.shard_id != state.myself.shard_id or owner.config_epoch >= state.myself.config_epoch:
            return False
        return not slots & (~owner.slot_bits | state.not_claimed)

    def _is_of_my_shard(self, node: Node) -> bool:
        """A former master of this shard counts unless it has a greater epoch, because then it has replaced this one."""
        myself = self._ctx.state.myself
        is_former = node.shard_id == myself.shard_id and node.config_epoch <= myself.config_epoch
        return node is myself.shard_master or is_former

    def peer(self, node_id: str) -> Peer | None:
        node = self._ctx.state.find(node_id)
        return None if node is None or node.in_handshake else Peer(node_id, node.shard_id)

    def obstacle(self, source_id: str, target_id: str, *, has_keys: bool) -> str:
        """Return why the target's shard would keep the keys less safely than the source's, or nothing."""
        state = self._ctx.state
        ends = source, target = state.nodes[source_id], state.nodes[target_id]
        ordinary = [node for node in ends if not (state.rules if node.is_myself else node.rules).is_durable]
        if ordinary == [target]:
            return "The target's shard is not durable. Set durable-writes yes there, or no here"
        is_saved = has_keys and UNKNOWN < source.persistence_level < SAVES_AT_STOP
        if is_saved and target.persistence_level == SAVES_NOTHING and not target.replicas:
            return "The target has neither a replica nor persistence, so its crash would lose saved keys"
        for master in ordinary:
            for node in master.replicas if master.is_myself or master.is_hashslot else ():
                if node.answered_link_created_ms and not (node.is_hashslot or node.is_suspected):
                    return f"The replica {node.node_id} could not finish an atomic migration. Migrate key by key"
        return ""

    def master_of(self, peer: Peer) -> Master | None:
        """Return the present master of the peer's shard, or None if no node of that shard is known."""
        node = self._master(peer)
        if node is None:
            return None
        is_working = _is_working_master(node)
        return Master(node.node_id, is_working, node.is_hashslot, node.rules, is_replica=not node.is_master)

    def _master(self, peer: Peer) -> Node | None:
        """Return the latest master of the peer's shard. Without one, return a node that may become its master."""
        state = self._ctx.state
        nodes = [node for node in state.nodes.values() if node.shard_id == peer.shard_id and not node.is_myself]
        if not nodes and (node := state.find(peer.node_id)) is not None:
            nodes = [node.master or node]  # The shard's id can be unknown after a start.
        nodes = [node for node in nodes if not node.is_myself]
        return max(nodes, key=_rank_in_shard, default=None)

    def give(self, slots: int, peer: Peer, epoch: int = 0) -> None:
        """Stop claiming the slots, and send clients to the peer's shard. ``epoch``: that of the master's last claim."""
        ctx, target = self._ctx, self._master(peer)
        slots &= ~self.claimed(slots)
        if not slots:
            return
        ctx.assign_slots(slots, target if target is not None and target.is_master else None)
        if target is not None and target.is_master:
            ctx.state.recent_migrations.note_given(slots, ctx.state.not_claimed, epoch, ctx.now_ms, ctx.node_timeout_ms)
            ctx.state.not_claimed |= slots
        # The target's claim follows at once, so only note_departed decides whether a sync delays it.
        ctx.todo(SAVE_UPDATE)

    def take(self, slots: int, former: Peer | None) -> None:
        """Claim the slots under a new config epoch. A replica notes its master as their owner."""
        ctx, master = self._ctx, self._ctx.state.myself.shard_master
        if master is None:
            return
        ctx.assign_slots(slots, master)
        ctx.state.not_claimed &= ~slots
        ctx.todo(SAVE_UPDATE)
        if master.is_myself:
            ctx.take_next_epoch()
            ctx.todo(Todo.ANNOUNCE)
            if former is not None and (source := self._master(former)) is not None:
                ctx.state.recent_migrations.note_imported(bits_to_slots(slots), source, ctx.now_ms, ctx.node_timeout_ms)

    def note_migrations(self, granted: int, released: int, moving: int) -> None:
        """Note the slots that the shard has granted or released, and those of all its open migrations."""
        migrations = self._ctx.state.migrations
        migrations.granted, migrations.leaving, migrations.moving = granted, granted | released, moving

    def departed(self) -> int:
        return self._ctx.state.migrations.departed

    def grants(self) -> str:
        return self._ctx.state.migrations.grants

    def note_departed(self, slots: int, grants: str) -> None:
        """Record in nodes.conf that these slots have migrated away, and which migrations await their answer.

        Without a synced append-only file, only nodes.conf tells after a power cut that a grant has outdated the keys.
        """
        state, settings = self._ctx.state, self._ctx.settings
        if (slots, grants) != (state.migrations.departed, state.migrations.grants):
            is_only_record = grants and (not settings.appendonly or settings.appendfsync == "no")
            state.migrations.departed, state.migrations.grants = slots, grants
            self._ctx.todo(SAVE_FSYNC if is_only_record else SAVE)

    def last_slot_may_be_gone(self, peer: Peer) -> None:
        """Let a master without slots follow the peer, if the settings say so."""
        state, successor = self._ctx.state, self._master(peer)
        if not state.myself.slot_count and not state.importing and successor is not None and successor.is_master:
            my_role.on_last_slot_migrated(self._ctx, successor)


def _rank_in_shard(node: Node) -> tuple[bool, int, bool]:
    """Return a key that is greatest for the latest master of a shard."""
    return node.is_master, node.config_epoch, not node.is_suspected


def _is_working_master(node: Node) -> bool:
    has_answered = node.answered_link_created_ms != 0  # Before that, its kind and its claims are unknown.
    return node.is_master and node.has_address and has_answered and not node.is_suspected
