"""Steps that stop and start nodes as the manual describes, and the jobs ``set-timeout`` and ``copy-config``."""

from __future__ import annotations

from typing import Final

from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import CONFIG_PATH, Node
from cluster.simulation.operator.advice import field_of
from cluster.simulation.operator.job import Job, Words, master_of
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World

_BALANCES_ZONES: Final = "Cluster members: taking over from"
_POLL_MS: Final = 200
_EXIT_MS: Final = 100
"""A process ends within this time after it has closed its connections."""


def _is_back(world: World, node: Node) -> bool:
    """Return whether the manual lets the operator continue with the next node."""
    if not node.is_ready or not node.is_awake:
        return False
    is_linked = node.is_master or field_of(node, "master_link_status") == "up"
    if not is_linked or (node.in_cluster and field_of(node, "cluster_state") != "ok"):
        return False
    master = master_of(world, node)
    if not node.is_durable or not master.is_ready:
        return not node.is_durable
    return field_of(node, "durable_state") == "ok" and not field_of(master, "durable_silent_members")


def restart_in_turn(world: World, nodes: list[Node]) -> None:
    """Restart nodes one after another, in any order."""
    for node in world.rng.sample(nodes, len(nodes)):
        world.clients.hurry(200)
        process = node.process
        node.shut_down()
        world.scheduler.run_until(world.now_ms + world.patience_ms, lambda: not process.is_alive)  # noqa: B023
        node.start_when_down()
        end_ms = world.now_ms + world.patience_ms
        while not _is_back(world, node):
            if world.now_ms > end_ms:
                world.fail(f"{node} does not come back")
            world.run(_POLL_MS)


class Shutdown(Job):
    """``shutdown``, and a start of all nodes in any order."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._roles, self._began_ms = self._present_roles(), world.now_ms

    def command_line(self) -> Words:
        self._roles, self._began_ms = self._present_roles(), self.world.now_ms
        return "shutdown", self.contact(), "--wait", 3, "--allow-unsaved"

    def _present_roles(self) -> dict[Node, tuple[Node, int]]:
        return {node: (node.master, node.state.myself.slot_count) for node in self.world.present if node.is_ready}

    def ended(self, *, has_succeeded: bool) -> None:
        world = self.world
        world.run(_EXIT_MS)
        running = [node for node in world.present if self.has_stayed_up(node)]
        if has_succeeded and running:
            world.fail(f"shutdown has succeeded, but {running} still run")
        if not self.may_meet_fault and self.cli.has_printed("No node was stopped") and running != world.present:
            world.fail(f"shutdown has refused, but only {running} still run")
        for node in running if self.cli.status != 1 else ():
            node.try_command("CLIENT", "UNPAUSE")  # The write pause left by a killed CLI would last for 30 seconds.
        self._accept_zone_balancing()
        started_ms = world.now_ms
        for node in world.rng.sample(world.present, len(world.present)):
            node.start_when_down()
            world.run(world.rng.choice((0, 100)))
        if not self.may_meet_fault:
            late = self._late_masters(started_ms)
            world.converge()
            self._accept_zone_balancing()
            for former in late:
                self._accept_successor(former.master)
            self._require_roles()

    def _late_masters(self, started_ms: int) -> list[Node]:
        """Return the masters that still load after the node timeout. As in Redis, they do not answer the bus."""
        world = self.world
        masters = [node for node, (master, _) in self._roles.items() if master is node]
        end_ms = started_ms + int(world.settings["cluster_node_timeout"])
        while any(node.is_loading for node in masters) and world.now_ms < end_ms:
            world.run(_POLL_MS)
        return [node for node in masters if node.is_loading and node.disk.load_ms]

    def _accept_successor(self, successor: Node) -> None:
        former, _ = self._roles[successor]
        _, slot_count = self._roles[former]
        self._roles |= {node: (successor, 0) for node, (master, _) in self._roles.items() if master is former}
        self._roles[successor] = successor, slot_count

    def _accept_zone_balancing(self) -> None:
        """Expect the new roles of a shard that has failed over to balance the zones, before the stop or after it."""
        for successor in list(self._roles):
            if successor.has_logged(_BALANCES_ZONES, self._began_ms) and successor.state.myself.is_master:
                self._accept_successor(successor)

    def _require_roles(self) -> None:
        """Require the roles from before the run. As at any time, a spare replica may migrate to an orphaned master."""
        roles = self._present_roles()
        # A master that had a replica before the run is no orphan, unless the shutdown has made it one.
        had_replicas = {master for node, (master, _) in self._roles.items() if master is not node}
        migrants = [node for node in roles if self.has_migrated(node) and not node.is_master]
        migrants = [node for node in migrants if node.master not in had_replicas]
        if roles != self._roles | {node: roles[node] for node in migrants}:
            self.world.fail(f"the roles were {self._roles} before shutdown, and are {roles}")


class Setting(Job):
    """A job that gives all nodes a setting, at once and in their files."""

    def __init__(self, world: World, name: str, value: int) -> None:
        super().__init__(world)
        self._name, self._value = name, value

    def missing(self, nodes: list[Node]) -> str:
        for node in nodes:
            lines = (node.disk.read(CONFIG_PATH) or b"").decode().splitlines()
            saved = [line.split()[1] for line in lines if line.startswith(f"{self._name} ")]
            if getattr(node.settings, self._name.replace("-", "_")) != self._value or saved[-1:] != [str(self._value)]:
                return f"{node} or its file lacks {self._name} {self._value}"
        return ""

    def execute(self) -> None:
        super().execute()
        self.world.settings[self._name.replace("-", "_")] = self._value


class SetTimeout(Setting):
    """``set-timeout``, to a slightly longer time."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "cluster-node-timeout", int(world.settings["cluster_node_timeout"]) + 100)

    def command_line(self) -> Words:
        return "set-timeout", self.contact(), self._value


class CopyConfig(Setting):
    """``copy-config`` of a setting that an operator has changed on ``source``."""

    def __init__(self, world: World, source: Node) -> None:
        super().__init__(world, "slowlog-max-len", world.rng.randrange(200, 10_000))
        self._source = source

    def command_line(self) -> Words:
        self._source.try_command("CONFIG", "SET", self._name, self._value)
        self._source.try_command("CONFIG", "REWRITE")
        targets = [contact(node) for node in self.world.present if node is not self._source]
        return "copy-config", contact(self._source), *targets, "--setting", self._name

    def missing(self, nodes: list[Node]) -> str:
        return super().missing(nodes) if not self.may_meet_fault or self.has_stayed_up(self._source) else ""


STEPS: Final[Steps] = {
    "restart-in-turn": restart_in_turn,
    "shutdown": lambda world, _nodes: Shutdown(world).execute(),
    "set-timeout": lambda world, _nodes: SetTimeout(world).execute(),
    "copy-config": lambda world, nodes: CopyConfig(world, nodes[0]).execute(),
}
