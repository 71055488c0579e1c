"""A job: one command of the real tool, from its first run to its success.

Promises    After exit status 0, the command's effect is there at once. Only a fault lets a command fail, or undoes its
            effect. A second run in the calm cluster then succeeds.
Ballast     The clients have few keys. Ballast is more keys than one batch of a command holds. No client reads it, so a
            job checks it, unless a server has ended or changed its role meanwhile.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

from cluster.simulation.clients.applications import SHORT_PAUSE_MS_MAX
from cluster.simulation.clients.connection import Word
from cluster.simulation.clients.items import Item
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import Node
from cluster.simulation.machines.tool import RUN_MS_MAX, contact
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World

Words: TypeAlias = Sequence[str | int]
KEEPALIVE_MS: Final = 1500
"""After this time, the tool notices a machine without power. Its real timeouts would cost much to simulate."""


class Job:
    """The base class of all jobs. :meth:`carry_out` calls the other methods."""

    busy_ms, pause_ms_max = 400, SHORT_PAUSE_MS_MAX
    """The time from the start of a run in which the clients hurry, and their longest pause then."""

    def __init__(self, world: World) -> None:
        self.world, self.tool = world, world.tool
        self.is_troubled = False
        """True during a run that can meet a blow."""
        self._servers: dict[Node, tuple[int, bool]] = {}

    # -- the parts in which commands differ -------------------------------------------------------------

    def words(self) -> Words:
        """Prepare a run, and return its command line; or nothing, if no work is left."""
        raise NotImplementedError

    def watch(self) -> None:
        """Look at the world after each event of a run."""

    def has_succeeded(self) -> bool:
        return self.tool.status == 0

    def is_rightly_refused(self) -> bool:
        """Return whether the manual lets the command fail in this calm world."""
        return False

    def ended(self, *, has_succeeded: bool) -> None:
        """Tell the judge what a run has done, and check what it must have left alone."""

    def missing(self, nodes: list[Node]) -> str:
        """Return the part of the command's effect that these nodes lack, or nothing."""
        return ""

    def recover(self) -> None:
        """Bring the cluster into the state in which an operator repeats the command."""
        self.world.heal()

    def expected_ballast(self, before: set[Item]) -> set[Item]:
        """Return the ballast that must be there after a success."""
        return before

    # -- the course of a job ----------------------------------------------------------------------------

    def carry_out(self) -> None:
        """Run the command, and again if blows have come between. Fail unless its effect is there in a calm world."""
        world = self.world
        _remove_ghosts(world)
        self.is_troubled = world.scripts > 0
        has_succeeded = self.run()
        if self.is_troubled:
            self.recover()
            self.is_troubled = False
            if not has_succeeded or self.missing(world.present):
                has_succeeded = self.run()
        if not has_succeeded and not self.is_rightly_refused():
            world.fail(f"the tool fails without a fault: {self.tool.lines[-3:]}")
        world.calm_down()
        if has_succeeded:
            self._require_effect(world.present)

    def run(self) -> bool:
        """Run the command once. Return whether it has succeeded."""
        if not (words := self.words()):
            return True
        self._servers, ballast = _states(self.world), ballast_in(self.world)
        self.world.clients.hurry(self.busy_ms, self.pause_ms_max)
        self.tool.start(*words)
        self._wait()
        has_succeeded = self.has_succeeded()
        self.ended(has_succeeded=has_succeeded)
        if has_succeeded:
            self._require_effect([node for node in self.world.present if self.has_stayed_up(node)])
        if has_succeeded and self.is_undisturbed():
            if wrong := sorted(map(str, self.expected_ballast(ballast) ^ ballast_in(self.world))):
                self.world.fail(f"the tool has succeeded, but {len(wrong)} keys are lost or too many: {wrong[:3]}")
        return has_succeeded

    def _wait(self) -> None:
        world, tool = self.world, self.tool

        def has_ended() -> bool:
            self.watch()
            return not tool.is_running

        for _ in range(RUN_MS_MAX // KEEPALIVE_MS):
            power_cuts = {node: node.power_cuts for node in world.nodes}
            world.scheduler.run_until(world.now_ms + KEEPALIVE_MS, has_ended)
            if has_ended():
                return
            tool.reset(*(node for node, count in power_cuts.items() if node.power_cuts != count))
        world.fail(f"{tool} still runs: {tool.lines[-3:]}")

    def _require_effect(self, nodes: list[Node]) -> None:
        if missing := self.missing(nodes):
            self.world.fail(f"the tool has succeeded, but {missing}: {self.tool.lines[-2:]}")

    # -- facts ------------------------------------------------------------------------------------------

    def has_stayed_up(self, node: Node) -> bool:
        """Return whether a node still has the process that it had at the start of the run."""
        return node.is_ready and node in self._servers and node.incarnation == self._servers[node][0]

    def is_undisturbed(self) -> bool:
        """Return whether no fault has ended a server or changed a role since the start of the run."""
        return not self.is_troubled or self._servers == _states(self.world)

    def contact(self, *unfit: Node) -> str:
        """Return the address of any node of the cluster. Without cluster mode, it is the master's."""
        nodes = [node for node in self.world.present if node.in_cluster and node not in unfit]
        return contact(self.world.rng.choice(nodes) if nodes else owner_of(self.world, self.world.slots[0]))


def _states(world: World) -> dict[Node, tuple[int, bool]]:
    return {node: (node.incarnation, node.is_master) for node in world.nodes if node.is_ready}


def _remove_ghosts(world: World) -> None:
    """Repeat ``del-node`` for a node that has missed a removal, as the command has advised."""
    ids = {node.node_id for node in world.nodes if node.in_cluster}
    for node in world.present:
        if node.is_ready and node.in_cluster:
            for ghost in sorted(node.state.nodes.keys() - ids):
                world.tool.call("del-node", contact(node), ghost)


def owner_of(world: World, slot: int) -> Node:
    """Return the rightful master of a slot in use, which may be down."""
    return world.judge.owners.of[slot].node


def master_of(world: World, node: Node) -> Node:
    """Return the master of a node's shard. A node that has left the shard is a master too, but has no slots."""
    shard = world.shard_of(node)
    return max(shard, key=lambda other: (other.is_master, other.in_cluster and other.state.myself.slot_count > 0))


def ballast_in(world: World) -> set[Item]:
    """Return the ballast that the rightful masters have, and the masters that import a slot."""
    found: set[Item] = set()
    for slot in world.slots if world.tool.ballast else ():
        holders = [owner_of(world, slot), *importers_of(world, slot)]
        items = [item for item in world.tool.ballast if item.slot == slot]
        found.update(item for item in items for node in holders if node.has_started and item.value_on(node))
    return found


def importers_of(world: World, slot: int) -> list[Node]:
    """Return the masters that get a slot key by key."""
    return [node for node in world.present if node.is_master and node.in_cluster and slot in node.state.importing]


def ballast(world: World, _nodes: list[Node], count: int) -> None:
    """Write about so many further keys into the slots in use."""
    for slot in world.slots if count else ():
        first = len(world.tool.ballast)
        keys = [tag_of(slot) + b"ballast%d" % (first + number) for number in range(count // len(world.slots))]
        pairs: list[Word] = [word for key in keys for word in (key, b"1")]
        owner_of(world, slot).order("MSET", *pairs)
        world.tool.ballast += [Item(slot, (key,)) for key in keys]
    world.run(50)


STEPS: Final[Steps] = {"ballast": ballast}
