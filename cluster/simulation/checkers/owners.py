"""Tracks the legitimate master of each slot in use, and opens loss windows when it changes or restarts.

The claim with the greatest config epoch wins, or without cluster mode the latest promotion. A window lets each item
fall back to the value that the new master has. None opens if promises.py demands all writes of the former master.
"""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node


class Claim(NamedTuple):
    """The role of a server when it was last inspected. It is kept after the process ends."""

    version: object = None
    slots: frozenset[int] = frozenset()
    rank: int = 0
    is_master: bool = True


class Owner(NamedTuple):
    """The rightful master of a slot, and the time at which it took over."""

    node: Node
    since_ms: int


class Owners(Rule):
    def _init_state(self) -> None:
        self.of: dict[int, Owner] = {}
        self.former: dict[int, Owner] = {}
        """The master that each slot had before its present one."""
        self._claims: dict[Node, Claim] = defaultdict(Claim)
        self._started: set[Node] = set()
        """The nodes whose latest process has not been inspected yet."""
        self.importers: dict[int, Node] = {}
        """The masters that have imported slots key by key. They hold some items before they own the slot."""

    # -- starts -----------------------------------------------------------------------------------------

    def started(self, node: Node) -> None:
        checker = self.world.checker
        self._started.add(node)
        for item in self.world.clients.items:
            checker.replies.end_branch(item, node)
            if self._may_serve_uninformed(node, item.slot):
                checker.replies.begin_branch(item, node)
        for slot, owner in self.of.items():
            if node in (owner.node, self.importers.get(slot)):
                checker.replies.open_window("restart", node, slot)  # files.py checks it.

    def _may_serve_uninformed(self, node: Node, slot: int) -> bool:
        """Return whether a replaced master starts in its old role, and no majority tells it of its successor."""
        is_replaced = slot in self.of and self.of[slot].node is not node
        is_unchecked = not node.in_cluster or self.world.checker.operator_acts.has_got("TAKEOVER", self.world.nodes)
        return is_replaced and node.claims(slot) and is_unchecked

    # -- claims -----------------------------------------------------------------------------------------

    def after_iteration(self, node: Node) -> None:
        state = node.server.cluster
        version = node.incarnation, node.is_master, state and (state.routing_version, state.myself.config_epoch)
        if version != self._claims[node].version and not node.is_loading and node in self.world.nodes:
            self._note_claim(node, version)
        if state is not None and state.importing and node.is_master:
            self.importers |= dict.fromkeys(state.importing, node)

    def _note_claim(self, node: Node, version: object) -> None:
        """Record a change of a node's role or slots, and reassign the slots that it wins or gives up."""
        before = self._claims[node]
        is_promoted = node.is_master and not before.is_master
        # Sentinels demote a replica that merely restarts as a master, as one does whose CONFIG REWRITE was lost.
        is_stray = self.world.sentinels and node in self._started
        self._started.discard(node)
        promoted_ms = self.world.now_ms if is_promoted and not is_stray else before.rank
        rank = node.state.myself.config_epoch if node.in_cluster else promoted_ms
        slots = frozenset(filter(node.claims, self.world.slots))
        self._claims[node] = Claim(version, slots, rank, node.is_master)
        for slot in self.world.slots:
            owner = self.of[slot].node if slot in self.of else None
            has_forgotten = slot not in slots and node in self.world.checker.operator_acts.changed_files
            if owner is node and (not node.is_master or has_forgotten):
                self._pass_to_rival(slot)
            elif slot in slots and owner is not node:
                if owner is None or self._wins(node, owner, slot, is_new=slot not in before.slots):
                    self._pass(slot, node)
                elif is_promoted:  # It has lost against the owner, but serves until it hears of that.
                    for item in self.world.checker.replies.items_in(slot):
                        self.world.checker.replies.begin_branch(item, node)
        if is_promoted:
            self._inherit_imports(node)

    def _wins(self, node: Node, owner: Node, slot: int, *, is_new: bool) -> bool:
        """Return whether a node's claim beats that of the owner. ``is_new``: it has not claimed the slot before."""
        theirs, checker = self._claims[owner], self.world.checker
        # The usual case: all nodes will follow the greater rank.
        is_greater = self._claims[node].rank > theirs.rank
        # The owner has given the slot up. An old claim does not count while the owner is a master: it may be outdated.
        has_left = slot not in theirs.slots and (is_new or not theirs.is_master)
        # A takeover's initiator has not heard of the epochs of its lost peers.
        is_lost = owner in self.world.away and checker.roles.are_of_one_shard(node, owner)
        replaces_lost = is_lost and checker.operator_acts.forced_ms(node) > 0
        # The target of a key-by-key migration has the keys, whatever its epoch is.
        ends_import = is_new and self.importers.get(slot) is node
        return is_greater or has_left or replaces_lost or ends_import

    def _pass_to_rival(self, slot: int) -> None:
        """Give the slot of a master that has stepped down, or has forgotten it, to another node that claims it."""
        if rivals := [node for node in self.world.nodes if node.is_running and slot in self._claims[node].slots]:
            self._pass(slot, max(rivals, key=lambda node: self._claims[node].rank))

    def _pass(self, slot: int, successor: Node) -> None:
        """Make a node the owner of a slot, and open the loss window that the change allows, if any."""
        checker, former = self.world.checker, self.of[slot].node if slot in self.of else None
        owner = Owner(successor, self.world.now_ms)
        self.former[slot], self.of[slot] = self.of.get(slot, owner), owner
        if former is None:
            return
        if not (is_succession := checker.roles.are_of_one_shard(former, successor)):
            for node in self.world.shard_of(successor):
                if node.is_ready and not node.is_loading:
                    checker.files[node].take_over(checker.replies.items_in(slot))
        window = "failover" if is_succession else "migration"
        window = "" if checker.promises.demands_all_writes(slot, former, successor) else window
        self.world.trace("checker", f"slot {slot} passes from {former} to {successor}, window: {window or 'none'}")
        for item in checker.replies.items_in(slot):
            checker.replies.end_branch(item, successor)
            if window and slot in self._claims[former].slots:
                checker.replies.fork_branch(item, former)
            if not is_succession and not successor.is_durable:
                checker.replies.end_guarantee(item)
        if window:
            checker.replies.open_window(window, successor, slot)

    def _inherit_imports(self, successor: Node) -> None:
        """Treat a new master as the successor for imported keys too, although its shard does not own their slot."""
        checker = self.world.checker
        for slot, former in self.importers.items():
            if former is not successor and checker.roles.are_of_one_shard(former, successor):
                self.importers[slot] = successor
                checker.replies.open_window("failover", successor, slot)

    def at_rest(self) -> None:
        self.importers = {slot: node for slot, node in self.importers.items() if slot in node.state.importing}

    def is_master_of(self, slot: int, node: Node) -> bool:
        """Return whether a node is the rightful master of a slot."""
        return slot in self.of and self.of[slot].node is node

    def is_in_shard(self, slot: int, node: Node) -> bool:
        """Return whether the rightful master of a slot is in the shard of this node."""
        return slot in self.of and self.world.checker.roles.are_of_one_shard(self.of[slot].node, node)
