"""A job runs one CLI command until it succeeds, and verifies its effect.

The effect must be visible as soon as the command exits with 0. After an injected fault, the operator waits for
convergence and repeats the command. After any other failure, the operator follows the printed advice and repeats it. A
command that still fails must have refused without changing anything, and only a script with ``call-operator`` accepts
that.

All canary keys (canary_keys.py) are verified after a success, and those written concurrently after every attempt.
"""

from __future__ import annotations

import abc
from collections.abc import Sequence
from typing import Final, TypeAlias

from cluster.simulation.clients.applications import SHORT_PAUSE_MS_MAX
from cluster.simulation.machines.cli import RUN_MS_MAX, contact
from cluster.simulation.machines.node import Node
from cluster.simulation.operator import advice
from cluster.simulation.operator.canary_keys import Content, Writer, canary_keys_in, differences, owner_of
from cluster.simulation.world import World

Words: TypeAlias = Sequence[str | int]
_State: TypeAlias = tuple[int, bool, str]
"""The number of a server's start, whether it is a master, and the replication id of a master."""
RETRIES: Final = 3
KEEPALIVE_MS: Final = 1500
"""After this time, the CLI notices a machine without power. Its real timeouts would cost much to simulate."""


class Job(abc.ABC):
    """The base class of all jobs. :meth:`execute` calls the other methods."""

    busy_ms, pause_ms_max = 400, SHORT_PAUSE_MS_MAX
    """The time from the start of a run in which the clients hurry, and their longest pause then."""

    def __init__(self, world: World) -> None:
        self.world, self.cli = world, world.cli
        self.may_meet_fault = False
        """True during a run that can meet a disruptive fault."""
        self.writer, self._began_ms = Writer(world), world.now_ms
        self._servers: dict[Node, _State] = {}
        self._layout: object = None
        self._canary_keys: Content | None = None
        """The canary keys before the writer's writes. None: the next run reads it."""

    # -- the parts in which commands differ -------------------------------------------------------------

    @abc.abstractmethod
    def command_line(self) -> Words:
        """Prepare a run, and return its command line; or nothing, if no work is left."""

    def before_step(self, node: Node, request: bytes) -> None:
        """Let clients act just before a step of the CLI reaches a node."""
        self.writer.write_in(self.slots_near(node), request)

    def has_migrated(self, replica: Node) -> bool:
        """Return whether a replica has migrated to an orphaned master since the job began."""
        return replica.has_logged("Migrating to orphaned master", self._began_ms)

    def slots_near(self, node: Node) -> list[int]:
        """Return the slots in use whose keys a step at this node can harm."""
        own = [slot for slot in self.world.slots if self.world.checker.owners.is_in_shard(slot, node)]
        return own or self.world.slots

    def watch(self) -> None:  # noqa: B027 - Most jobs observe nothing.
        """Look at the world after each event of a run."""

    def has_succeeded(self) -> bool:
        return self.cli.status == 0

    def has_refused(self) -> bool:
        """Return whether the last run has reported an error, and has changed no process, role, slot or canary key."""
        keys = (self._canary_keys or {}) | self.writer.written
        is_unchanged = self._layout == _layout(self.world) and not differences(keys, canary_keys_in(self.world))
        return self.cli.status == 1 and is_unchanged

    def ended(self, *, has_succeeded: bool) -> None:  # noqa: B027 - Most jobs report nothing.
        """Tell the checker what a run has done, and check what it must have left alone."""

    def missing(self, nodes: list[Node]) -> str:
        """Return the part of the command's effect that these nodes lack, or nothing."""
        return ""

    def recover(self) -> None:
        """Bring the cluster into the state in which an operator repeats the command."""
        self.world.heal()

    def expected_canary_keys(self, before: Content) -> Content:
        """Return the canary keys that must be there after a success, apart from the writer's writes."""
        return before

    def forget_canary_keys(self) -> None:
        """Let the next run begin with the canary keys that it finds."""
        self._canary_keys = None

    # -- the course of a job ----------------------------------------------------------------------------

    def execute(self) -> None:
        """Run the command until it succeeds or has refused for good, and then require a converged world."""
        world = self.world
        has_met_fault = self.may_meet_fault = world.scripts > 0
        forget_removed_nodes(world)  # The fault may hit this removal, and outlast its own steps.
        has_succeeded = self.run()
        if has_met_fault:
            self.recover()
            if not self.is_undisturbed():
                self.forget_canary_keys()
            self.may_meet_fault = False
            if not has_succeeded or self.missing(world.present):
                has_succeeded = self.run()
        if not (has_succeeded := has_succeeded or self._retry(has_met_fault=has_met_fault)):
            if world.operator is None or not self.has_refused():
                world.fail(f"the CLI fails without a fault: {self.cli.lines[-3:]}")
            world.trace("checker", "the CLI has refused, and the operator gives up")
        world.converge()
        if has_succeeded:
            self._require_effect(world.present)
            self.require_canary_keys()

    def _retry(self, *, has_met_fault: bool) -> bool:
        """Repeat a failed command after following its advice. Return whether it has succeeded.

        A refusal after a fault may need only time, for example until a node that is back has lost its FAIL flag.
        """
        for _ in range(RETRIES):
            if not advice.follow(self.world, self.cli.lines):
                if not (has_met_fault and self.has_refused()):
                    break
                self.world.run(advice.SOON_MS)
            if self.run():
                return True
        return False

    def run(self) -> bool:
        """Run the command once. Return whether it has succeeded."""
        if not (words := self.command_line()):
            return True
        if self._canary_keys is None or self._servers != _states(self.world):
            self._canary_keys, self.writer = canary_keys_in(self.world), Writer(self.world)
        self._servers, self._layout = _states(self.world), _layout(self.world)
        self.world.clients.hurry(self.busy_ms, self.pause_ms_max)
        self.cli.before_step = self.before_step
        self.cli.start(*words)
        self._wait()
        self.cli.before_step = None
        has_succeeded = self.has_succeeded()
        self.ended(has_succeeded=has_succeeded)
        if has_succeeded:
            self._require_effect([node for node in self.world.present if self.has_stayed_up(node)])
        if not self.is_undisturbed():
            self.forget_canary_keys()
        else:
            self.require_canary_keys(is_done=has_succeeded)
        return has_succeeded

    def require_canary_keys(self, *, is_done: bool = True) -> None:
        """Fail unless the writer's writes are there. If the command is done, compare all other canary keys too."""
        if self._canary_keys is not None:
            expected = (self.expected_canary_keys(self._canary_keys) if is_done else {}) | self.writer.written
            if wrong := differences(expected, canary_keys_in(self.world)):
                self.world.fail(f"after the CLI's run, {len(wrong)} keys are lost or too many: {wrong[:3]}")

    def _wait(self) -> None:
        world, cli = self.world, self.cli

        def has_ended() -> bool:
            self.watch()
            return not cli.is_running

        for _ in range(RUN_MS_MAX // KEEPALIVE_MS):
            power_cuts = {node: node.power_cuts for node in world.nodes}
            world.scheduler.run_until(world.now_ms + KEEPALIVE_MS, has_ended)
            if has_ended():
                return
            cli.reset(*(node for node, count in power_cuts.items() if node.power_cuts != count))
        world.fail(f"{cli} still runs: {cli.lines[-3:]}")

    def _require_effect(self, nodes: list[Node]) -> None:
        if missing := self.missing(nodes):
            self.world.fail(f"the CLI has succeeded, but {missing}: {self.cli.lines[-2:]}")

    # -- facts ------------------------------------------------------------------------------------------

    def has_stayed_up(self, node: Node) -> bool:
        """Return whether a node still has the process that it had at the start of the run."""
        return node.is_ready and node in self._servers and node.incarnation == self._servers[node][0]

    def is_undisturbed(self) -> bool:
        """Return whether no fault has ended a server or changed a role since the start of the run."""
        return not self.may_meet_fault or self._servers == _states(self.world)

    def contact(self, *unfit: Node) -> str:
        """Return the address of any node of the cluster. Without cluster mode, it is the master's."""
        nodes = [node for node in self.world.present if node.in_cluster and node not in unfit]
        return contact(self.world.rng.choice(nodes) if nodes else owner_of(self.world, self.world.slots[0]))


def _states(world: World) -> dict[Node, _State]:
    ready = [node for node in world.nodes if node.is_ready]
    return {node: (node.incarnation, node.is_master, node.replication.state.replid * node.is_master) for node in ready}


def _layout(world: World) -> object:
    """Return the process, the master and the slots of each running node."""
    ready = [node for node in world.nodes if node.is_ready]
    return {node: (node.incarnation, node.master, node.in_cluster and node.state.myself.slot_bits) for node in ready}


def forget_removed_nodes(world: World) -> None:
    """Repeat ``del-node`` for a node that has missed a removal, as the command has advised."""
    ids = {node.node_id for node in world.nodes if node.in_cluster}
    for node in world.present:
        if node.is_ready and node.in_cluster:
            for ghost in sorted(node.state.nodes.keys() - ids):
                world.cli.call("del-node", contact(node), ghost)


def master_of(world: World, node: Node) -> Node:
    """Return the master of a node's shard. A node that has left the shard is a master too, but has no slots."""
    shard = world.shard_of(node)
    return max(shard, key=lambda other: (other.is_master, other.in_cluster and other.state.myself.slot_count > 0))
