"""The simulation of nodes that get nothing but ``cluster-members`` and ``cluster-replicas``. No operator helps them.

In the end  All machines of the list are in one cluster that knows no other node. Each shard is complete, and is durable
            if ``create`` would make it so. judges.py checks the writes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, cast

from cluster.forming.cards import Stage
from cluster.forming.engine import Forming
from cluster.placement import MINIMUM_MASTERS
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import DIR, PORT, SimulatedServer, address_of
from cluster.simulation.members.judges import MembersChecker, MembersHistory
from cluster.simulation.system.host import Host
from cluster.simulation.world import World

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation


class MembersWorld(World):
    """Machines with names. None runs until a fault starts it."""

    def __init__(self, seed: int, **settings: int | bool | str) -> None:
        super().__init__(seed, 0, **{"appendfsync": "always"} | settings)
        self.checker = MembersChecker(self)
        self.history: MembersHistory = MembersHistory(self)
        self.replicas = int(self.settings["cluster_replicas"])
        self.machines: list[SimulatedNode] = []
        """The machines of the list, and those for one more shard."""
        self.has_empty_disk = False
        """True from the loss of a disk until the cluster is whole again."""
        self._next_address = 1000

    def start_cluster(self, masters: int, replicas_each: int) -> None:
        """Set up the machines and their names."""
        self.machines = [SimulatedNode(self, index) for index in range((masters + 1) * (replicas_each + 1))]
        self.network.names |= {machine.name: machine.ip for machine in self.machines}
        self.list_machines(masters * (replicas_each + 1))

    def list_machines(self, count: int) -> None:
        """Put the first machines into the list that each node reads at its next start."""
        self.nodes[:] = self.machines[:count]
        self.settings["cluster_members"] = " ".join(f"{node.name}:{PORT}" for node in self.nodes)

    def hosts(self) -> list[SimulatedServer]:
        return list(self.machines)

    def started(self) -> list[SimulatedNode]:
        """Return the nodes that run, and have loaded their data."""
        return [node for node in self.nodes if node.is_running and node.has_started]

    def engines(self) -> list[Forming]:
        """Return the forming engine of each node that has run, also of those that are down now."""
        formings = [node.server.forming for node in self.nodes if node.has_started]
        return [forming.engine for forming in formings if forming is not None]

    def with_names(self, text: str) -> str:
        for node in self.nodes:
            text = text.replace(node.node_id, f"{node.name}/{node.node_id[:4]}") if node.has_started else text
        return text

    # -- faults ---------------------------------------------------------------------------------------

    def empty_disk(self, machine: SimulatedServer) -> None:
        """Delete all files of a machine that is down."""
        machine.disk.replace_files(DIR, {})
        machine.has_started, self.has_empty_disk = False, True
        self.history.emptied(machine)
        self.shared.disk_was_lost()

    def new_address(self) -> str:
        self._next_address += 1
        return address_of(self._next_address)

    def move(self, addresses: dict[SimulatedServer, str], stale_ms: int) -> None:
        """Give other addresses to machines that are down. Each name keeps its old one for up to ``stale_ms``."""
        for machine in addresses:
            Host(self.network, "nobody", machine.ip).is_powered = False
        for machine, ip in addresses.items():
            machine.ip, self.network.hosts[ip] = ip, machine
            self.publish(machine, self.rng.randint(0, stale_ms))

    def publish(self, machine: SimulatedServer, after_ms: int) -> None:
        """Let a machine's name give its address after this time."""
        self.scheduler.after(after_ms, lambda: self.network.names.update({machine.name: machine.ip}))

    def heal(self) -> None:
        self.network.lookup_ms = 0
        super().heal()

    # -- checks ---------------------------------------------------------------------------------------

    def is_healed(self) -> bool:
        for node in self.started():  # The operator rolls out the longer list to nodes that wait with the shorter one.
            if len(node.settings.cluster_members) < len(self.nodes) and len(node.state.nodes) == 1:
                node.kill()
                node.start()
        return self.is_whole()

    def is_whole(self) -> bool:
        """Return whether all machines of the list serve in one cluster with complete shards."""
        stages = {engine.stage for engine in self.engines()}
        if len(self.started()) < len(self.nodes) or stages != {Stage.MEMBER} or not super().is_healed():
            return False
        addresses = {node.node_id: node.ip for node in self.nodes}
        sizes = Counter((node.state.myself.master or node.state.myself).node_id for node in self.nodes)
        owners = sum(bool(node.state.myself.slot_count) for node in self.nodes)
        voters = self.replicas + 1 if owners < MINIMUM_MASTERS else 0
        return set(sizes.values()) == {self.replicas + 1} and all(
            {peer.node_id: peer.ip for peer in node.state.nodes.values()} == addresses
            and len(addresses.keys() & _voters(node)) == len(_voters(node)) == voters
            and (node.state.myself.is_master or node.replication.state.link_up)
            for node in self.nodes
        )


def _voters(node: SimulatedNode) -> tuple[str, ...]:
    assert node.server.forming is not None
    return node.server.forming.engine.own.voters


def _empty_disk(world: MembersWorld, machines: list[SimulatedServer], value: int) -> None:
    """Kill a process or, with the value 1, cut its power, and empty its disk. Only a founding loses several disks."""
    for machine in machines:
        world.has_empty_disk &= not world.is_whole()
        if not world.has_empty_disk or all(engine.is_void or engine.stage is Stage.EMPTY for engine in world.engines()):
            machine.cut_power() if value else machine.kill()
            world.empty_disk(machine)


def _move(world: MembersWorld, machines: list[SimulatedServer], value: int) -> None:
    """Switch machines off, and give them new addresses. Their names are up to ``value`` milliseconds late."""
    for machine in machines:
        machine.cut_power()
    world.move({machine: world.new_address() for machine in machines}, value)


def _swap(world: MembersWorld, machines: list[SimulatedServer], value: int) -> None:
    """The same, but each machine gets the address of the next one."""
    for machine in machines:
        machine.cut_power()
    world.move({machine: machines[index - 1].ip for index, machine in enumerate(machines)}, value)


def _hide_name(world: MembersWorld, machines: list[SimulatedServer], value: int) -> None:
    for machine in machines:
        world.network.names.pop(machine.name, None)
        world.publish(machine, value)


def _slow_names(world: MembersWorld, _machines: list[SimulatedServer], value: int) -> None:
    world.network.lookup_ms = value


def _lengthen(world: MembersWorld, _machines: list[SimulatedServer], _value: int) -> None:
    world.list_machines(len(world.machines))


def _await_whole(world: MembersWorld, _machines: list[SimulatedServer], value: int) -> None:
    world.run_until(world.is_whole, value)


MEMBERS_STEPS: Final = cast(
    "dict[str, Callable[[AnySimulation, list[SimulatedServer], int], None]]",
    {
        "empty-disk": _empty_disk,
        "new-address": _move,
        "swap-addresses": _swap,
        "hide-name": _hide_name,
        "slow-names": _slow_names,
        "lengthen-list": _lengthen,
        "await-whole": _await_whole,
    },
)
