"""The simulation of shards whose operator may end the promise of durable writes, and the judge of where it ends.

Promise     The promise of a shard ends with ``durable-writes no``, with a takeover without a majority, and when a
            majority has lost the end of unsynced files. It holds again when all nodes of the shard agree on a master
            that commits writes. While it holds, durable/clients.py checks every reply.
Always      No node takes over without a majority in a shard that has been healthy since before the order.
In the end  Every shard serves. It gets a TAKEOVER only if it has lost the data of a majority.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import takewhile
from typing import Final

import attrs

from cluster.durability.records import Charter, Memory
from cluster.simulation.base import OBSERVE_MS
from cluster.simulation.durable.clients import BUSY_SLOTS, DurableHistory
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableChecker, DurableWorld
from cluster.simulation.machines.data_set import Command
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import SimulatedServer
from cluster.slots.hashing import SLOT_COUNT

CALM_MS: Final = 1000
"""A shard that has been healthy for this long before a TAKEOVER must hold an ordinary election."""
_TAKEOVER: Final = "taking over without a majority"


@attrs.define(eq=False)
class Team:
    """A shard as its operator means it to be, and the state of its promise."""

    mode: str
    """The value of ``durable-writes`` in the configuration files."""
    slots: range
    nodes: list[DurableNode] = attrs.field(factory=list)
    is_promised: bool = False
    era: int = 0
    """A number that grows with each end of the promise. A reply counts only in the era of its request."""
    is_synced: bool = True
    """True if all nodes have always had ``appendfsync always``."""
    has_lost_majority: bool = False
    """True from the loss of a majority's data until a majority has data and a master again."""
    troubled_ms: int = 0
    """The last time at which the shard was not healthy."""
    takeover_ms: int = 0
    """The time of the last order to take over."""
    was_flushed: bool = False
    """True if a node has accepted CLUSTER FLUSHSLOTS."""
    has_added_slots: bool = False
    """True if a node has accepted CLUSTER ADDSLOTS."""

    def charter(self) -> Charter | None:
        """Return the latest charter that a node of the shard follows."""
        charters = [node.shard.charter for node in self.nodes if node.shard.is_active]
        return max(charters, key=lambda charter: charter.position, default=None)

    def leader(self) -> DurableNode | None:
        """Return the running master of the latest term."""
        leaders = [node for node in self.nodes if node.is_running and node.shard.leads]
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
            and node.shard.charter.shard_id == charter.shard_id
            and node.shard.my_id in charter.members
            and (self._has_synced_data(node, charter) or _has_intact_data(node))
        ]

    def _has_synced_data(self, node: DurableNode, charter: Charter) -> bool:
        """A copy that no master has confirmed does not count: the node may have acknowledged more before it."""
        if not self.is_synced:
            return False
        bookmarks = (command[1].decode().split(":") for command in reversed(node.disk.log) if command[0] == b"BOOKMARK")
        present = takewhile(lambda words: words != ["none"], bookmarks)  # Earlier ones describe data that is gone.
        return any(words[0] == charter.shard_id and int(words[3]) != Memory.LOST for words in present)


def _has_intact_data(node: DurableNode) -> bool:
    return node.is_running and node.shard.has_data and node.shard.memory is Memory.INTACT


class DenseChecker(DurableChecker):
    """The checker of takeovers."""

    def on_log(self, node: SimulatedNode, text: str) -> None:
        super().on_log(node, text)
        if _TAKEOVER in text:
            assert isinstance(self.world, DenseWorld) and isinstance(node, DurableNode)
            team = self.world.team_of(node)
            self.world.judge(team)
            if team.troubled_ms < team.takeover_ms - CALM_MS:
                self.fail(f"{node} takes over without a majority in a healthy shard")
            self.world.end_promise(team, "a takeover without a majority")

    def _may_have_keys(self, node: DurableNode, slot: int) -> bool:
        """Allow for a FLUSHSLOTS that holds without the deletions before it, if neither was acknowledged.

        The keys stay. The history finds them when the operator has added the slots again.
        """
        assert isinstance(self.world, DenseWorld)
        owner = node.state.owners[slot]
        is_foreign = owner is not None and owner.node_id not in node.shard.charter.members
        return (self.world.team_of(node).was_flushed and not is_foreign) or super()._may_have_keys(node, slot)


class DenseHistory(DurableHistory):
    """The clients of shards that are not always durable."""

    def __init__(self, world: DenseWorld) -> None:
        super().__init__(world)
        self._dense_world = world

    def move_begun(self, slots: int, target: SimulatedServer) -> None:
        self._dense_world.has_moved_slots = True

    def is_promised(self, slot: int) -> bool:
        return self._dense_world.team_of_slot(slot).is_promised

    def _answer(self, node: DurableNode, slot: int, on_reply: Callable[[], None], *writes: Command) -> None:
        team = self._dense_world.team_of_slot(slot)
        reply = partial(_in_era, team, team.era if team.is_promised else -1, on_reply)
        if node.durability.is_wanted:
            node.answer(reply, *writes)
        elif not writes or node.execute(*writes):
            reply()


def _in_era(team: Team, era: int, on_reply: Callable[[], None]) -> None:
    if team.era == era:
        on_reply()


class DenseWorld(DurableWorld):
    """The simulation of a cluster with durable and ordinary shards, and with an operator."""

    def __init__(self, seed: int, modes: tuple[str, ...], nodes: int, **settings: int | bool | str) -> None:
        """Prepare a cluster of ``nodes`` nodes. ``modes`` has the value of ``durable-writes`` for each shard."""
        count = len(modes)
        self.teams = [
            Team(mode, range(place * SLOT_COUNT // count, (place + 1) * SLOT_COUNT // count))
            for place, mode in enumerate(modes)
        ]
        self.dead_ids: list[str] = []
        """The ids of the nodes that will never return."""
        self.has_moved_slots = False
        """True after the beginning of a whole move. The operator then adds no slots and changes no roles."""
        super().__init__(seed, 0, **settings)
        self.checker = DenseChecker(self)
        self.history = DenseHistory(self)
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
        self.scheduler.after(OBSERVE_MS, self.observe)

    def judge(self, team: Team) -> None:
        """Note whether the shard is healthy, and end or renew its promise."""
        team.is_synced &= all(node.settings.appendonly and node.settings.appendfsync == "always" for node in team.nodes)
        if not self._is_healthy(team):
            team.troubled_ms = self.now_ms
        charter = team.charter()
        if charter is not None and len(team.keepers(charter)) < charter.quorum:
            team.has_lost_majority = True
            if not team.is_synced and any(node.disk.log for node in team.nodes):
                self.end_promise(team, "a majority has only unsynced files")
        elif (team.has_lost_majority or not team.is_promised) and self._is_united(team):
            team.has_lost_majority = False
            if not team.is_promised:
                team.is_promised = True
                self.trace("world", f"PROMISE holds for {_names(team)}")

    def end_promise(self, team: Team, reason: str) -> None:
        """Forget what clients have seen of a shard, and check none of its replies until the promise holds again."""
        if team.is_promised:
            self.trace("world", f"PROMISE ends for {_names(team)}: {reason}")
            team.is_promised, team.era = False, team.era + 1
            for slot in BUSY_SLOTS:
                if slot in team.slots:
                    self.history.shown[slot] = []

    def _is_healthy(self, team: Team) -> bool:
        network, leader = self.network, team.leader()
        if leader is None or network.cut or network.rejected or network.typical_delay_ms > OBSERVE_MS:
            return False
        return self.is_complete(leader) and all(
            node.admits_clients() and not node.disk.is_failing and node.state.nodes.keys() >= _ids(team)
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


def _ids(team: Team) -> set[str]:
    return {node.shard.my_id for node in team.nodes}


def _names(team: Team) -> str:
    return " ".join(node.name for node in team.nodes)
