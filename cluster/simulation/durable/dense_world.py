"""The simulation of shards whose operator may end the promise of durable writes, and the judge of where it ends.

Promise     The promise of a shard ends with ``durable-writes no``, with a takeover without a majority, and when a
            majority has lost the end of unsynced files. It holds again when all nodes of the shard agree on a master
            that commits writes. While it holds, durable/clients.py checks every reply. Otherwise the weaker
            rule of dense_history.py holds. ``no`` excuses no member for a write that was acknowledged before it.
Always      No node takes over without a majority in a shard that has been healthy since before the order. No taker
            lacks an acknowledged write of a member that it reaches. After a takeover, no node joins another shard by
            itself if that costs an acknowledged write.
In the end  Every shard serves. It gets a TAKEOVER only if it has lost the data of a majority.
"""

from __future__ import annotations

import re
from typing import Final

import attrs

from cluster.durability.records import Charter, Memory
from cluster.simulation.base import OBSERVE_MS, AnySimulation
from cluster.simulation.durable.checker import DurableChecker
from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.durable.dense_history import DenseHistory
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.machines.server import SimulatedServer
from cluster.slots.hashing import SLOT_COUNT

CALM_MS: Final = 1000
"""A shard that has been healthy for this long before a TAKEOVER must hold an ordinary election."""
_TAKEOVER: Final = "taking over without a majority"
_JOINS: Final = re.compile(r"node (\w+) (?:has taken over, and has all my data|lives, so I undo)")
_ORDINARY_TAKEOVER: Final = "Taking over the master"


@attrs.define(eq=False)
class Team:
    """A shard as its operator means it to be, and the state of its promise."""

    mode: str
    """The value of ``durable-writes`` in the configuration files."""
    slots: range
    nodes: list[DurableNode] = attrs.field(factory=list)
    is_promised: bool = False
    is_synced: bool = True
    """True if all nodes have always had ``appendfsync always``."""
    has_lost_majority: bool = False
    """True from the loss of a majority's data until a majority has data and a master again."""
    troubled_ms: int = 0
    """The last time at which the shard was not healthy."""
    cut_ms: int = 0
    """The last time at which the network was cut or slow."""
    owed: dict[int, set[int]] = attrs.field(factory=dict)
    """While only takeovers have ended the promise: the writes of each slot that clients had seen by then."""
    owed_since_ms: int = 0
    takeover_ms: int = 0
    """The time of the last order to take over."""
    was_flushed: bool = False
    """True if a node has accepted CLUSTER FLUSHSLOTS."""
    has_added_slots: bool = False
    """True if a node has accepted CLUSTER ADDSLOTS."""
    on_disk: dict[int, str] = attrs.field(factory=dict)
    """The id of the durable shard whose writes a node has in a synced file, by the index of the node."""

    @property
    def busy_slots(self) -> list[int]:
        return [slot for slot in BUSY_SLOTS if slot in self.slots]

    def charter(self) -> Charter | None:
        """Return the latest charter that a node of the shard follows."""
        charters = [node.shard.charter for node in self.nodes if node.shard.is_active and not node.shard.exile]
        return max(charters, key=lambda charter: charter.position, default=None)

    def leader(self) -> DurableNode | None:
        """Return the running master of the latest term."""
        leaders = [node for node in self.nodes if node.leads]
        return max(leaders, key=lambda node: node.shard.term, default=None)

    def master(self) -> DurableNode | None:
        """Return the node to which the operator sends a master's commands, also in a shard that is not durable."""
        if self.is_promised:
            return self.leader()
        ordinary = [node for node in self.nodes if not node.shard.is_active]
        masters = [node for node in ordinary if node.state.myself.slot_count]
        leader = self.leader()
        if leader is not None and (leader.state.myself.slot_count or not masters):
            return leader
        if not masters and self.was_flushed:
            masters = [node for node in ordinary if node.state.myself.is_master and node.state.myself.replicas]
        return max(masters, key=lambda node: node.state.myself.config_epoch, default=None)

    def keepers(self, charter: Charter) -> list[DurableNode]:
        """Return the members that keep their data: on a synced disk, or in a process that has lost nothing."""
        return [
            node
            for node in self.nodes
            if node.shard.is_active
            and not node.shard.exile
            and node.shard.charter.shard_id == charter.shard_id
            and node.node_id in charter.members
            and ((self.is_synced and self.on_disk.get(node.index) == charter.shard_id) or _has_intact_data(node))
        ]

    def note_files(self) -> None:
        """Note the members whose files keep their data. A file that was cut off, or has a gap, does not."""
        for node in self.nodes:
            if _has_intact_data(node) and node.has_synced_file and node.shard.storage is Memory.INTACT:
                self.on_disk[node.index] = node.shard.charter.shard_id
            elif not node.shard.is_active or node.durability.failed_commands.name or node.server.aof.was_truncated:
                self.on_disk.pop(node.index, None)


def _has_intact_data(node: DurableNode) -> bool:
    return node.is_running and node.shard.has_data and node.shard.memory is Memory.INTACT


class DenseChecker(DurableChecker):
    """The checker of takeovers."""

    def __init__(self, world: AnySimulation) -> None:
        super().__init__(world)
        self._roles: dict[int, tuple[bool, bool]] = {}
        """For each node: is it a master, and does it have ``durable-writes no``?"""

    def after_input(self, node: SimulatedServer) -> None:
        super().after_input(node)
        assert isinstance(self.world, DenseWorld) and isinstance(node, DurableNode)
        is_master, is_ordinary = role = node.state.myself.is_master, node.settings.durable_writes == "no"
        if node.is_starting or not self.world.teams[0].nodes or self._roles.get(node.index) == role:
            return
        self._roles[node.index] = role
        team = self.world.team_of(node)
        if is_master and is_ordinary and (node.state.myself.slot_count or node.state.myself.replicas):
            members = node.shard.charter.members if node.shard.is_active else ()
            self.world.end_promise(team, "durable-writes no", keeper_ids=members)
        if is_master and (node.forced_failover_ms > node.started_ms or not node.state.myself.slot_count):
            self.world.history.lower_to(team, node)

    def on_log(self, node: SimulatedServer, text: str) -> None:
        super().on_log(node, text)
        assert isinstance(self.world, DenseWorld) and isinstance(node, DurableNode)
        if text.startswith(_ORDINARY_TAKEOVER) and not node.shard.is_active:
            self.world.end_promise(self.world.team_of(node), "a takeover by a node that is no member")
        elif _TAKEOVER in text:
            team = self.world.team_of(node)
            self.world.judge(team)
            if team.troubled_ms < team.takeover_ms - CALM_MS:
                self.fail(f"{node} takes over without a majority in a healthy shard")
            if team.is_promised:
                owed = {slot: set(self.world.history.shown[slot]) for slot in team.busy_slots}
                self.world.end_promise(team, "a takeover without a majority")
                team.owed, team.owed_since_ms = owed, self.world.now_ms
            for other in team.nodes if team.cut_ms < team.takeover_ms - CALM_MS else ():
                is_member = other.node_id in node.shard.charter.members and other.node_id in node.state.nodes
                if is_member and other.is_running and other.started_ms < team.takeover_ms and other.shard.has_data:
                    self._check_loss(team, other, node, f"{node} takes over although it reaches {other}")
        elif (match := _JOINS.search(text)) and (team := self.world.team_of(node)).owed:
            for master in team.nodes:
                if master.node_id == match[1] and master.leads and node.shard.has_data:
                    self._check_loss(team, node, master, f"{node} joins {master} without an order")

    def _check_loss(self, team: Team, node: DurableNode, heir: DurableNode, text: str) -> None:
        """Fail if ``node`` has an acknowledged write that ``heir`` lacks."""
        assert isinstance(self.world, DenseWorld)
        for slot, owed in team.owed.items():
            if lost := self.world.history.kept(slot, owed, team.owed_since_ms) & set(node.numbers(slot)):
                if lost := lost - set(heir.numbers(slot)):
                    self.fail(f"{text}, and write {min(lost)} is lost")

    def _may_have_keys(self, node: DurableNode, slot: int) -> bool:
        """Allow for a FLUSHSLOTS that holds without the deletions before it, if neither was acknowledged.

        The keys stay. The history finds them when the operator has added the slots again.
        """
        assert isinstance(self.world, DenseWorld)
        owner = node.state.owners[slot]
        is_foreign = owner is not None and owner.node_id not in node.shard.charter.members
        return (self.world.team_of(node).was_flushed and not is_foreign) or super()._may_have_keys(node, slot)


class DenseWorld(DurableWorld):
    """The simulation of a cluster with durable and ordinary shards, and with an operator."""

    def __init__(self, seed: int, modes: tuple[str, ...], nodes: int, **settings: int | bool | str) -> None:
        """Prepare a cluster of ``nodes`` nodes. ``modes`` has the value of ``durable-writes`` for each shard."""
        count = len(modes)
        self.teams = [
            Team(mode, range(place * SLOT_COUNT // count, (place + 1) * SLOT_COUNT // count))
            for place, mode in enumerate(modes)
        ]
        self.has_moved_slots = False
        """True after the beginning of a whole move. The operator then adds no slots and changes no roles."""
        super().__init__(seed, 0, **settings)
        self.checker = DenseChecker(self)
        self.history: DenseHistory = DenseHistory(self)
        self.own_settings = {index: {"durable_writes": modes[index % count]} for index in range(nodes)}

    def start_cluster(self, masters: int, replicas_each: int) -> None:
        super().start_cluster(masters, replicas_each)
        for place, team in enumerate(self.teams):
            team.nodes = self.durable_nodes[place::masters]
            self.judge(team)

    def team_of(self, node: DurableNode) -> Team:
        return next(team for team in self.teams if node in team.nodes)

    def team_of_slot(self, slot: int) -> Team:
        """Return the shard that had the slot at first. Slots move only in runs in which no promise ends."""
        return next(team for team in self.teams if slot in team.slots)

    # -- the promise ----------------------------------------------------------------------------------

    def observe(self) -> None:
        for team in self.teams:
            self.judge(team)
            if team.nodes and not team.is_promised:
                self.history.settle(team)
        self.scheduler.after(OBSERVE_MS, self.observe)

    def judge(self, team: Team) -> None:
        """Note whether the shard is healthy, and end or renew its promise."""
        team.is_synced &= all(node.settings.appendonly and node.settings.appendfsync == "always" for node in team.nodes)
        if not self._is_healthy(team):
            team.troubled_ms = self.now_ms
        if self.network.cut or self.network.rejected or self.typical_delay_ms > OBSERVE_MS:
            team.cut_ms = self.now_ms
        team.note_files()
        charter = team.charter()
        if charter is not None and len(team.keepers(charter)) < charter.quorum:
            team.has_lost_majority = True
            if not team.is_synced and self.settings["appendonly"]:
                self.end_promise(team, "a majority has only unsynced files")
        elif (team.has_lost_majority or not team.is_promised) and self._is_united(team):
            team.has_lost_majority = False
            self.begin_promise(team)

    def begin_promise(self, team: Team) -> None:
        if not team.is_promised:
            for slot in team.busy_slots:
                self.history.cut(slot, self.history.shown[slot])  # Earlier requests had no promise.
            team.is_promised, team.owed = True, {}
            self.trace("world", f"PROMISE holds for {_names(team)}")

    def end_promise(self, team: Team, reason: str, keeper_ids: tuple[str, ...] = ()) -> None:
        """Demand of a shard only the writes that all its nodes have, until the promise holds again.

        The nodes with ``keeper_ids`` must get all writes so far before an election of Redis's kind can choose them.
        """
        team.owed = {}
        if team.is_promised:
            self.trace("world", f"PROMISE ends for {_names(team)}: {reason}")
            team.is_promised = False
            for node in team.nodes:
                if node.node_id not in keeper_ids:
                    self.history.lower_to(team, node)

    def _is_healthy(self, team: Team) -> bool:
        network, leader = self.network, team.leader()
        if leader is None or network.cut or network.rejected or self.typical_delay_ms > OBSERVE_MS:
            return False
        return self.is_complete(leader) and all(
            node.admits_clients() and _has_sound_disk(node) and node.state.nodes.keys() >= _ids(team)
            for node in team.nodes
        )

    def _is_united(self, team: Team) -> bool:
        """Return whether a master commits writes, and no other node can act on an earlier state of the shard."""
        leader = team.leader()
        if leader is None or leader.settings.durable_writes == "no" or not leader.admits_clients():
            return False
        shard = leader.shard
        return leader.durability.commits.committed >= shard.charter.position[1] and all(
            not (node.is_stopped or node.is_starting)
            and (
                (node.shard.charter.shard_id, node.shard.position[0]) == (shard.charter.shard_id, shard.term)
                and node.shard.term == shard.term
                if node.shard.is_active
                else not node.state.myself.slot_count
            )
            for node in team.nodes
        )

    # -- the end --------------------------------------------------------------------------------------

    def undo_orders(self, _began_ms: int) -> None:
        """Leave the repairs to ``dense_orders.repair``."""

    def is_ready(self, node: DurableNode) -> bool:
        if self.own_settings[node.index]["durable_writes"] == "no":
            return not node.durability.is_wanted
        return super().is_ready(node)

    def is_serving(self) -> bool:
        has_all_slots = all(
            sum(peer.slot_count for peer in node.state.nodes.values()) == SLOT_COUNT for node in self.nodes
        )
        are_whole = all(self._is_whole(team) for team in self.teams if team.nodes)
        return has_all_slots and are_whole and super().is_serving()

    def _is_whole(self, team: Team) -> bool:
        return (
            team.is_promised == (team.mode != "no")
            and sum(node.state.myself.is_master for node in team.nodes) == 1
            and all(len(node.state.nodes) == len(self.nodes) for node in team.nodes)
        )


def _has_sound_disk(node: DurableNode) -> bool:
    return not node.disk.is_failing and node.disk.free_bytes is None and node.disk.sync_ms <= OBSERVE_MS


def _ids(team: Team) -> set[str]:
    return {node.node_id for node in team.nodes}


def _names(team: Team) -> str:
    return " ".join(node.name for node in team.nodes)
