"""Replica priorities: a master fails right after a series of writes, and the right replica must replace it.

That is the preferred replica if it is in sync, and any other if it is stale or down. Each replica is the preferred one
in turn, so that the order of the node ids cannot produce the result.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Final, NamedTuple

from checks.fault_matrix.world import BareWorld
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import Node
from cluster.simulation.script import perform

NODE_TIMEOUT_MS: Final = 1000
LIMIT_MS: Final = 12 * NODE_TIMEOUT_MS
FAULTS: Final = {
    "crash": "kill node0",
    "power cut": "cut-power node0",
    "graceful shutdown": "terminate node0",
    "full disk": "fill-disk node0",
    "partition from other masters": "cut node0 node1; cut node0 node2",
}
STATES: Final = {"in sync": "wait 1", "stale": "cut preferred node0", "down": "cut-power preferred"}
"""The step that brings the preferred replica into each state."""


class Case(NamedTuple):
    """One row of the matrix."""

    shards: str
    fault: str
    state: str

    def __str__(self) -> str:
        return f"{self.shards} | {self.fault} | preferred replica {self.state}"

    def run(self, on_trace: Callable[[str], None] | None = None) -> str:
        """Return ``ok``, ``DOWN``, ``WIPE`` for a lost write, or ``RANK`` for the wrong successor."""
        size = int(self.shards.split()[0].partition(":")[0])
        outcomes = (self._run_preferring(index, on_trace) for index in range(size - 1))
        return next((outcome for outcome in outcomes if outcome != "ok"), "ok")

    def _run_preferring(self, index: int, on_trace: Callable[[str], None] | None) -> str:
        world = BareWorld(1, cluster_node_timeout=NODE_TIMEOUT_MS, cluster_allow_replica_migration=False)
        perform(world, f"cluster {self.shards}; wait 500")
        world.on_trace = on_trace
        master, replicas = world.nodes[0], world.nodes[len(self.shards.split()) :]
        for place, replica in enumerate(replicas):
            replica.command("CONFIG", "SET", "cluster-replica-priority", (place - index) % len(replicas))
        world.names["preferred"] = [replicas[index]]
        perform(world, f"wait 100; {STATES[self.state]}")
        count = max(_increment(world, master) for _ in range(5))
        assert count, "the master has acknowledged no write"
        perform(world, FAULTS[self.fault])
        end_ms = world.now_ms + LIMIT_MS
        while world.now_ms < end_ms:
            count = max(count, _increment(world, master))
            for node in replicas:
                if written := node.claims(0) and _increment(world, node):
                    is_right = (node is replicas[index]) == (self.state == "in sync")
                    return "WIPE" if written <= count else "ok" if is_right else "RANK"
        return "DOWN"


def _increment(world: BareWorld, node: Node) -> int:
    """Return the new value of a counter, or 0 if the node does not acknowledge the write."""
    reply = world.ask(node, "INCR", tag_of(0), timeout_ms=100) if node.is_running else None
    world.run(50)
    return reply if isinstance(reply, int) else 0


_ENDS: Final = ("crash", "power cut", "graceful shutdown")
CASES: Final = [
    *itertools.starmap(Case, itertools.product(("3 1 1", "3:yes 1 1"), FAULTS, ["in sync"])),
    *itertools.starmap(Case, itertools.product(["3 1 1"], _ENDS, ("stale", "down"))),
    *itertools.starmap(Case, itertools.product(["5:yes"], _ENDS, STATES)),
]
