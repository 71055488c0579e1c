"""Helpers for stories of Sentinels in the simulator: its start, its faults, and questions about its state."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.sentinel import directives
from cluster.sentinel.effects import Open
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import SentinelState
from cluster.simulation.machines.server import PORT, address_of
from cluster.simulation.sentinel.machines import MASTER, SimulatedSentinel, WatchedServer
from cluster.simulation.sentinel.plans import CACHE
from cluster.simulation.sentinel.world import SentinelWorld
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Endpoint

HOST = address_of(0)
"""The address of the first master."""
LIMIT_MS = 30_000
NOW_MS = 1_000_000


def started(
    seed: int = 0,
    *,
    nodes: int = 3,
    sentinels: int = 3,
    caches: Iterable[int] = (),
    priorities: Iterable[int] = (),
    lines: Iterable[str] = (),
    **settings: int | bool | str,
) -> SentinelWorld:
    """Return servers that replicate and have one write, and Sentinels that know them. No client writes.

    The servers with the indexes in ``caches`` save nothing. ``priorities`` are those of the replicas. Each process
    costs time, so a story takes as few as it needs.
    """
    world = SentinelWorld(seed, nodes, sentinels, **{"min_replicas_to_write": 0} | settings)
    world.own_settings = {index: dict(CACHE) for index in caches}
    for index, priority in enumerate(priorities, 1):
        world.own_settings.setdefault(index, {})["replica_priority"] = priority
    for sentinel in world.sentinels:
        sentinel.lines += lines
    world.start_servers()
    write(world, world.nodes[0])
    world.start_sentinels()
    return world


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


def write(world: SentinelWorld, server: WatchedServer) -> None:
    """Write to slot 0, and wait for the reply."""
    count = len(world.history.writes.get(0, ()))
    world.history.write(server, 0)
    world.run_until(lambda: len(world.history.writes.get(0, ())) > count, 1000)


def refresh(world: SentinelWorld) -> None:
    """Let all Sentinels ask all servers for INFO now."""
    usual_ms = world.sentinels[0].engine.state.timings.info_period
    world.set_timings(info_period=100)
    world.run(250)
    world.set_timings(info_period=usual_ms)


def names(sentinel: SimulatedSentinel, since_ms: int = 0) -> list[str]:
    """Return the names of a Sentinel's events in order. ``since_ms`` is a time of the simulation."""
    return [name for at_ms, name, _ in sentinel.events if at_ms >= since_ms]


def events(world: SentinelWorld) -> set[str]:
    """Return the names of the events of all Sentinels."""
    return {name for sentinel in world.sentinels for name in names(sentinel)}


def has_new_master(world: SentinelWorld) -> bool:
    return any(map(is_master, world.nodes[1:]))


def is_master(node: WatchedServer) -> bool:
    return not node.replication.state.is_replica


def is_settled(world: SentinelWorld) -> bool:
    """Return whether the running Sentinels agree on a running master, and all other running servers follow it."""
    addresses = {sentinel.master.current_address().ip for sentinel in world.sentinels if sentinel.is_running}
    master = world.server_at(addresses.pop())
    if addresses or master is None or not master.is_running or not is_master(master):
        return False
    others = [node for node in world.nodes if node.is_running and node is not master]
    return all(node.replication.state.master_host == master.ip for node in others)


def settle(world: SentinelWorld) -> None:
    """Advance the time until :func:`is_settled` is true."""
    world.run_until(lambda: is_settled(world), LIMIT_MS)


def cut(world: SentinelWorld, one: Host, other: Host) -> None:
    """Drop all packets between two machines."""
    world.network.cut |= {(one.ip, other.ip), (other.ip, one.ip)}


def connections(source: Host, target: Host) -> list[Endpoint]:
    """Return the connections that one machine has made to another."""
    return [end for end in source.endpoints if end.is_outbound and end.peer is not None and end.peer.host is target]


def reset_connections_to_master(world: SentinelWorld) -> None:
    """Break the connections of all Sentinels to the master."""
    for sentinel in world.sentinels:
        for end in connections(sentinel, world.nodes[0]):
            world.network.reset(end)


def break_link(world: SentinelWorld, index: int) -> None:
    """Disconnect a replica from the master, and keep it from connecting again."""
    world.network.rejected[world.nodes[index].ip, HOST] = True
    assert world.nodes[index].command("CLIENT", "KILL", "TYPE", "master") == 1


def record_requests(world: SentinelWorld, server: WatchedServer) -> bytearray:
    """Return a buffer that gets all that other machines send to the port of ``server`` from now on."""
    sent, judge = bytearray(), world.network.on_send

    def on_send(end: Endpoint, data: bytes) -> None:
        judge(end, data)
        if end.is_outbound and end.port == PORT and end.peer is not None and end.peer.host is server:
            sent.extend(data)

    world.network.on_send = on_send
    return sent


def order_failover(sentinel: SimulatedSentinel, mode: FailoverMode = FailoverMode.FORCE) -> bool:
    """Send SENTINEL FAILOVER, which is COORDINATED in the mode NORMAL. Return False if the Sentinel refuses it."""
    try:
        sentinel.fail_over(mode)
    except CommandError:
        return False
    return True
