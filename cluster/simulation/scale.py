"""Measures cluster bus traffic and failover time in large simulated clusters.

    python -m cluster.simulation.scale 10 100 --killed 1 49

Each cluster starts fully connected, with one replica per master. The program counts the bytes on the idle bus, and then
kills several masters at once or makes their hosts unresponsive.

The column ``detect`` is the time from the failure until the first node marks a killed master as FAIL, ``elect`` until
all of them are replaced, and ``agree`` until all nodes know that and serve. ``cpu`` is the CPU time per idle virtual
second: below 1000, the simulation is faster than real time.
"""

from __future__ import annotations

import argparse
import gc
import os
import sys
from typing import Final

from cluster.gossip.nodes import ClusterHealth
from cluster.gossip.state import ClusterState
from cluster.gossip.wire.codec import encode
from cluster.gossip.wire.messages import Message
from cluster.simulation.large.world import LargeWorld
from cluster.slots.hashing import SLOT_COUNT

SETTLE_MS: Final = 5000
"""The time before the measurement begins."""
_YOUNG_OBJECTS: Final = 50_000
"""The number of new objects between collections of garbage. Messages make no cycles, so there is little to collect."""


def start(nodes: int, seed: int, node_timeout_ms: int) -> LargeWorld:
    """Return a healthy cluster in which each master has a replica."""
    # A large cluster has tens of millions of objects that stay. The garbage collector need not look at them.
    gc.disable()
    world = LargeWorld(seed, nodes // 2, node_timeout_ms)
    gc.freeze()
    gc.set_threshold(_YOUNG_OBJECTS, 20, 1000)
    gc.enable()
    world.run(SETTLE_MS)
    return world


def measure_quiet(world: LargeWorld, quiet_ms: int) -> tuple[int, int]:
    """Return the bytes that a node sends in a second, and the CPU time in ms for a virtual second."""
    sent: list[Message] = []

    def count(message: Message) -> Message:
        sent.append(message)
        return message

    uncounted, world.carry = world.carry, count
    began_s = os.times().user
    world.run(quiet_ms)
    cpu_ms = round((os.times().user - began_s) * 1_000_000 / quiet_ms)
    world.carry = uncounted
    return sum(len(encode(message)) for message in sent) * 1000 // quiet_ms // len(world.nodes), cpu_ms


def measure_failover(world: LargeWorld, killed: int, *, is_unresponsive: bool = False) -> tuple[int, int, int]:
    """Kill masters. Return the times in ms until the first is FAIL, until all are replaced, until all nodes know it."""
    masters = len(world.nodes) // 2
    victims = world.nodes[:killed]
    ids = [victim.state.myself.node_id for victim in victims]
    successors = world.nodes[masters : masters + killed]
    others = world.nodes[killed:]
    failed_ms = world.now_ms
    for victim in victims:
        (victim.stop_responding if is_unresponsive else victim.kill)()
    limit_ms = 10 * world.settings.cluster_node_timeout + 60_000
    world.run_until(lambda: any(node.state.nodes[ids[0]].is_fail for node in others), limit_ms)
    detect_ms = world.now_ms - failed_ms
    world.run_until(lambda: all(successor.state.myself.is_master for successor in successors), limit_ms)
    elect_ms = world.now_ms - failed_ms
    new_owners = {index * SLOT_COUNT // masters: node.state.myself.node_id for index, node in enumerate(successors)}

    def agrees(state: ClusterState) -> bool:
        return state.health is ClusterHealth.OK and all(
            (owner := state.owners[slot]) is not None and owner.node_id == new_owner
            for slot, new_owner in new_owners.items()
        )

    world.run_until(lambda: all(agrees(node.state) for node in others), limit_ms)
    return detect_ms, elect_ms, world.now_ms - failed_ms


def _row(nodes: int, killed: int, options: argparse.Namespace) -> str:
    world = start(nodes, options.seed, options.node_timeout)
    bytes_per_second, cpu_ms = measure_quiet(world, options.seconds * 1000)
    times_ms = measure_failover(world, killed, is_unresponsive=options.silent) if killed else (0, 0, 0)
    return f"{nodes:5} {killed:6} {bytes_per_second:10,} B/s " + " ".join(f"{ms:7}" for ms in (*times_ms, cpu_ms))


def main(arguments: list[str]) -> int:
    """Measure clusters of the given sizes, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m cluster.simulation.scale", description="Measure large clusters.")
    parser.add_argument("nodes", type=int, nargs="+", help="the cluster sizes; even numbers, at least 6")
    parser.add_argument(
        "--killed", type=int, nargs="+", default=[1], help="the number of masters to kill at once; 0: none"
    )
    parser.add_argument("--silent", action="store_true", help="make their hosts unresponsive instead of killing")
    parser.add_argument("--node-timeout", type=int, default=15_000, help="cluster-node-timeout (default: 15000)")
    parser.add_argument("--seconds", type=int, default=10, help="the virtual time before the failure (default: 10)")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args(arguments)
    print("nodes killed    traffic     detect   elect   agree     cpu ms/s", flush=True)
    for nodes in options.nodes:
        for killed in options.killed:
            if killed <= (nodes // 2 - 1) // 2:  # Otherwise no majority is left to elect successors.
                print(_row(nodes, killed, options), flush=True)
                gc.unfreeze()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
