"""Helpers for stories of Sentinels in the simulator: its start, its faults, and questions about its state."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

import attrs

from cluster.sentinel import directives
from cluster.sentinel.effects import Open
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import SentinelState, Timings
from cluster.simulation import convergence
from cluster.simulation.machines import topologies
from cluster.simulation.machines.node import PORT, Configuration, Node, address_of
from cluster.simulation.machines.sentinel import MASTER, Sentinel
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Endpoint
from cluster.simulation.world import World

HOST = address_of(0)
"""The address of the first master."""
LIMIT_MS = 30_000
NOW_MS = 1_000_000
KEY = "written"
CACHE: Configuration = {"appendonly": False, "save": "", "repl_diskless_load": "swapdb"}
"""The directives of a server that has no file, not even its master's snapshot."""
SHORT_PERIODS = {name.replace("-", "_"): value for name, value in topologies.SHORT_PERIODS.items()}
_OPTIONS = (
    *("quorum", "down_after_milliseconds", "failover_timeout", "crash_timeout"),
    *("parallel_syncs", "master_reboot_down_after_period"),
)


def started(
    seed: int = 0,
    *,
    nodes: int = 3,
    sentinels: int = 3,
    caches: Iterable[int] = (),
    priorities: Iterable[int] = (),
    **settings: int | bool | str,
) -> World:
    """Return servers that replicate and have one write, and Sentinels that know them. No client writes.

    The servers with the indexes in ``caches`` save nothing. ``priorities`` are those of the replicas. The settings are
    options of the master, periods of SENTINEL DEBUG, or directives. Each process costs time, so a test takes few.
    """
    options, periods = _take(settings, _OPTIONS), _take(settings, attrs.fields_dict(Timings))
    world = World(seed, **settings)
    master = world.new_node()
    for _ in range(1, nodes):
        world.new_node(replicaof=f"{HOST} {PORT}")
    for index in caches:
        world.nodes[index].directives |= CACHE
    for replica, priority in zip(world.nodes[1:], priorities, strict=False):
        replica.directives["replica_priority"] = priority
    for node in world.nodes:
        node.start()
    world.converge()
    write(master)
    topologies.start_sentinels(world, sentinels, options, periods)
    return world


def _take(settings: Configuration, names: Iterable[str]) -> dict[str, int]:
    return {name.replace("_", "-"): int(settings.pop(name)) for name in names if name in settings}


def alone(*lines: str) -> SentinelEngine:
    """Return a bare engine that has connected to the master, and to the instances of these directives."""
    sentinel = SentinelEngine(SentinelState(), Random(0), NOW_MS)
    sentinel.ctx.my_port = 26379
    for line in (f"monitor {MASTER} {HOST} {PORT} 1", *lines):
        directives.apply(sentinel.ctx, line.split())
    for effect in sentinel.started(NOW_MS) + sentinel.tick(NOW_MS):
        if isinstance(effect, Open):
            sentinel.connected(effect.connection, "10.1.0.1", NOW_MS)
    return sentinel


def write(server: Node) -> None:
    """Extend KEY."""
    assert server.command("APPEND", KEY, "x", wait_ms=1000)


def set_periods(world: World, **periods: int) -> None:
    """Change periods of all Sentinels, also for their later starts."""
    for sentinel in world.sentinels:
        sentinel.periods |= {name.replace("_", "-"): value for name, value in periods.items()}
        sentinel.send_periods()


def refresh(world: World) -> None:
    """Let all Sentinels ask all servers for INFO now."""
    usual_ms = world.sentinels[0].sentinel_engine.state.timings.info_period
    set_periods(world, info_period=100)
    world.run(250)
    set_periods(world, info_period=usual_ms)


def names(sentinel: Sentinel, since_ms: int = 0) -> list[str]:
    """Return the names of a Sentinel's events in order. ``since_ms`` is a time of the simulation."""
    lines = (line.split() for line in sentinel.log)
    return [name for at_ms, name, *_ in lines if int(at_ms) >= since_ms and name.startswith(("+", "-"))]


def events(world: World) -> set[str]:
    """Return the names of the events of all Sentinels."""
    return {name for sentinel in world.sentinels for name in names(sentinel)}


def copies_are_equal(world: World) -> bool:
    """Return whether all replicas are at their master's place in the stream."""
    return not convergence.lag(world) and all(is_master(node) or node.replication.state.link_up for node in world.nodes)


def has_new_master(world: World) -> bool:
    return any(map(is_master, world.nodes[1:]))


def is_master(node: Node) -> bool:
    return not node.replication.state.is_replica


def is_settled(world: World) -> bool:
    """Return whether the running Sentinels agree on a running master, and all other running servers follow it."""
    master, *rivals = {sentinel.master for sentinel in world.sentinels if sentinel.is_running}
    if rivals or not master.is_master:
        return False
    others = [node for node in world.nodes if node.is_running and node is not master]
    return all(node.replication.state.master_host == master.ip for node in others)


def settle(world: World) -> None:
    """Advance the time until :func:`is_settled` is true."""
    world.run_until(lambda: is_settled(world), LIMIT_MS)


def cut(world: World, one: Host, other: Host) -> None:
    """Drop all packets between two machines."""
    world.network.cut |= {(one.ip, other.ip), (other.ip, one.ip)}


def connections(source: Host, target: Host) -> list[Endpoint]:
    """Return the connections that one machine has made to another."""
    return [end for end in source.endpoints if end.is_outbound and end.peer is not None and end.peer.host is target]


def reset_connections_to_master(world: World) -> None:
    """Break the connections of all Sentinels to the master."""
    for sentinel in world.sentinels:
        for end in connections(sentinel, world.nodes[0]):
            world.network.reset(end)


def break_link(world: World, index: int) -> None:
    """Disconnect a replica from the master, and keep it from connecting again."""
    world.network.rejected[world.nodes[index].ip, HOST] = True
    assert world.nodes[index].command("CLIENT", "KILL", "TYPE", "master") == 1


def record_requests(world: World, server: Node) -> bytearray:
    """Return a buffer that gets all that other machines send to the port of ``server`` from now on."""
    sent, judge = bytearray(), world.network.on_send

    def on_send(end: Endpoint, data: bytes) -> None:
        judge(end, data)
        if end.is_outbound and end.port == PORT and end.peer is not None and end.peer.host is server:
            sent.extend(data)

    world.network.on_send = on_send
    return sent


def request_failover(sentinel: Sentinel, *options: str) -> bool:
    """Send SENTINEL FAILOVER. Return False if the Sentinel refuses it."""
    return sentinel.try_command("SENTINEL", "FAILOVER", MASTER, *options)
