"""Helpers for stories of Sentinels in the simulator: its start, its faults, and questions about its state."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.server import address_of
from cluster.simulation.sentinel.world import MASTER, SentinelWorld, SimulatedSentinel, WatchedServer

HOST, PORT = address_of(0), 6379
"""The address of the first master. All servers have this port."""
LIMIT_MS = 120_000


def started(
    seed: int = 0,
    *,
    nodes: int = 3,
    sentinels: int = 3,
    quorum: int = 2,
    caches: Iterable[int] = (),
    lines: Iterable[str] = (),
) -> SentinelWorld:
    """Return servers that replicate and have data, and Sentinels that have just started. No client writes.

    The servers with the indexes in ``caches`` save nothing. The Sentinels wait for down-after-milliseconds even after a
    crash: test_crashes.py tests the shorter way.
    """
    world = SentinelWorld(seed, nodes, sentinels, min_replicas_to_write=min(1, nodes - 1))
    for index in caches:
        world.nodes[index].settings.appendonly, world.nodes[index].settings.save = False, ""
    for node in world.nodes:
        node.start()
    world.observe()
    world.run_until(world.history.copies_are_equal, LIMIT_MS)
    assert world.history.write(world.nodes[0], 0)
    for sentinel in world.sentinels:
        _monitor, *timeouts = sentinel.disk
        sentinel.disk = [f"monitor {MASTER} {HOST} {PORT} {quorum}", *timeouts, *lines]
        sentinel.start()
    return world


def discovered(world: SentinelWorld) -> SentinelWorld:
    """Advance the time until all Sentinels know each other and all servers."""
    world.run_until(world.is_discovered, LIMIT_MS)
    return world


def names(sentinel: SimulatedSentinel, since_ms: int = 0) -> list[str]:
    """Return the names of a Sentinel's events in order. ``since_ms`` is a time of the simulation."""
    return [name for at_ms, name, _ in sentinel.events if at_ms - sentinel.clock_offset_ms >= since_ms]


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


def cut(world: SentinelWorld, one: Machine, other: Machine) -> None:
    """Drop all packets between two machines."""
    world.network.cut |= {(one.ip, other.ip), (other.ip, one.ip)}


def reset_connections_to_master(world: SentinelWorld) -> None:
    """Break the connections of all Sentinels to the master."""
    for sentinel in world.sentinels:
        for connection in (sentinel.master.link.commands, sentinel.master.link.pubsub):
            if connection is not None:
                sentinel.reset_connection(connection)


def order_failover(sentinel: SimulatedSentinel, mode: FailoverMode = FailoverMode.FORCE) -> bool:
    """Send SENTINEL FAILOVER, which is COORDINATED in the mode NORMAL. Return False if the Sentinel refuses it."""
    try:
        sentinel.fail_over(mode)
    except CommandError:
        return False
    return True
