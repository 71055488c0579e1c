"""Steps for clusters that bootstrap from ``cluster-members``, and for the names and addresses of machines."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation import convergence
from cluster.simulation.machines.external_server import Neighbour
from cluster.simulation.machines.node import PORT, Node, address_of
from cluster.simulation.steps.flow import Steps, Wait
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import LOOPBACK
from cluster.simulation.world import World
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.placement import MINIMUM_MASTERS, master_count

_FIRST_NEW_ADDRESS: Final = 2000


def list_members(world: World, _nodes: list[Node], count: int, replicas: int) -> None:
    """Add machines up to this count, and list them all in each one's ``cluster-members``. No process starts."""
    if not world.nodes:
        masters = master_count(count, replicas)
        world.slots = [number * SLOT_COUNT // masters + offset for number in range(masters) for offset in (1, 100)]
    while len(world.nodes) < count:
        world.new_node(cluster_enabled=True)
    world.network.names |= {node.name: node.ip for node in world.nodes}
    entries = " ".join(f"{node.name}:{PORT}" for node in world.nodes)
    for node in world.nodes:
        node.directives |= {"cluster_members": entries, "cluster_replicas": replicas}


def form(world: World, _nodes: list[Node], count: int, replicas: int) -> None:
    """Start nodes with ``cluster-members`` and ``cluster-replicas``, and wait until they have bootstrapped."""
    list_members(world, [], count, replicas)
    for node in world.nodes:
        node.start_when_down()
    world.run_while(lambda: convergence.why_not_converged(world) or convergence.lag(world))


def zones(world: World, _nodes: list[Node], count: int) -> None:
    """Put the machines into so many zones, in turn. The next start of each reads its zone."""
    for place, node in enumerate(world.nodes):
        node.directives["availability_zone"] = f"zone{place % count}"


def expect_whole(world: World, _nodes: list[Node], within_ms: int | None = None) -> None:
    """Fail unless the world converges with complete shards, which are durable if ``create`` would make them so."""

    def gap() -> str:
        size = world.nodes[0].settings.cluster_replicas + 1
        must_elect = sum(node.state.myself.slot_count > 0 for node in world.nodes) < MINIMUM_MASTERS
        for node in world.nodes:
            shard = [other for other in world.nodes if other.master is node.master]
            if len(shard) != size or len(node.state.durable_members) != (size if must_elect else 0):
                return f"{node} is in the shard {shard}, with {len(node.state.durable_members)} durable members"
        return ""

    world.run_while(lambda: convergence.why_not_converged(world) or gap(), limit_ms=within_ms)


def new_address(world: World, nodes: list[Node], stale_ms: int = 0) -> None:
    """Switch machines off, and give them new addresses. Each name keeps its old one for up to ``stale_ms``."""
    for node in nodes:
        move(world, {node: address_of(_FIRST_NEW_ADDRESS + len(world.network.hosts))}, stale_ms)


def swap_addresses(world: World, nodes: list[Node], stale_ms: int = 0) -> None:
    """Switch machines off, and give each the address of the one before it."""
    move(world, {node: nodes[place - 1].ip for place, node in enumerate(nodes)}, stale_ms)


def move(world: World, addresses: dict[Node, str], stale_ms: int) -> None:
    """Switch machines off, and give them these addresses. An address without a machine answers nothing."""
    for node in addresses:
        node.cut_power()
        Host(world.network, "vacant", node.ip).is_powered = False
    for node, ip in addresses.items():
        node.ip, world.network.hosts[ip] = ip, node
        _publish_name(node, world.rng.randint(0, stale_ms))


def hide_name(world: World, nodes: list[Node], duration_ms: int) -> None:
    """Let the names of these machines have no address for a while."""
    for node in nodes:
        world.network.names.pop(node.name, None)
        _publish_name(node, duration_ms)


def _publish_name(node: Node, after_ms: int) -> None:
    node.scheduler.after(after_ms, lambda: node.network.names.update({node.name: node.ip}))


def slow_names(world: World, _nodes: list[Node], lookup_ms: int) -> None:
    """Let each lookup of a name take so long, until ``repair-network``."""
    world.network.lookup_ms = lookup_ms


def hide_callers(world: World, nodes: list[Node]) -> None:
    """Make all connections appear to come from this machine, as through NAT, or by default from loopback."""
    world.network.shown_source = nodes[0].ip if nodes else LOOPBACK


def neighbour(world: World, nodes: list[Node], duration_ms: int) -> Iterator[Wait]:
    """Run a node of a second deployment for a while, and fail if it joins this cluster.

    That node has the entry of the first machine, and an outdated name leads it to the last one.
    """
    stranger = Neighbour(nodes[0], nodes[-1])
    yield Wait(duration_ms)
    if stranger.in_cluster and len(stranger.state.nodes) > 1:
        world.fail(f"{stranger} has joined its neighbour's cluster")
    stranger.cut_power()


STEPS: Final[Steps] = {
    "list-members": list_members,
    "form": form,
    "zones": zones,
    "neighbour": neighbour,
    "expect-whole": expect_whole,
    "new-address": new_address,
    "swap-addresses": swap_addresses,
    "hide-name": hide_name,
    "hide-callers": hide_callers,
    "slow-names": slow_names,
}
