"""Lasting faults: one machine has a fault that never ends, and the first shard must acknowledge writes again.

A client on each node's machine tries a write every 300 ms. The shard is down if none is acknowledged between the 4th
and the 12th node timeout. Earlier writes do not count, because a node may serve until it notices the fault.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Final, NamedTuple

from checks.fault_matrix.world import BareWorld
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import BUS_PORT, PORT
from cluster.simulation.script import perform

NODE_TIMEOUT_MS: Final = 1000
FIRST_MS, LAST_MS = 4 * NODE_TIMEOUT_MS, 12 * NODE_TIMEOUT_MS
PAUSE_MS, REPLY_MS = 300, 100
DIRECTIVES: Final = {"cluster_node_timeout": NODE_TIMEOUT_MS, "repl_timeout": 4, "repl_ping_replica_period": 1}

PORTS: Final = {"bus": (BUS_PORT,), "data": (PORT,), "both": (PORT, BUS_PORT)}
FIREWALLS: Final = [" ".join(words) for words in itertools.product(("drop", "refuse"), ("outgoing", "incoming"), PORTS)]
DISK_STEPS: Final = {"broken disk": "break-disk x", "full disk": "fill-disk x", "hung fsync": "slow-disk x 100000"}
STEPS: Final = DISK_STEPS | {
    "frozen process": "freeze x",
    "no packets out": "mute x",
    "partition from peer": "cut x peer",
    "no packets from peer": "cut x peer inbound",
    "no packets to peer": "cut x peer outbound",
}
"""The simulator's step for each other fault of the machine ``x``."""
FAULTS: Final = [*FIREWALLS, *STEPS]
CUT_FROM_MASTERS: Final = "partition from other masters"
"""The machine still reaches its own shard and all replicas."""

SETUPS: Final = [
    ("2 1 1", "everysec", ("master", "replica"), FAULTS),
    ("2 2 1", "everysec", ("other master",), FAULTS),
    ("3:yes", "always", ("master", "replica"), FAULTS),
    ("3:on-request", "always", ("master",), FAULTS),
    ("3:yes 1 1", "always", ("master",), FAULTS),
    ("3:yes 3:yes", "always", ("master", "replica", "other master"), FAULTS),
    ("2 1 1", "everysec", ("master", "replica"), [CUT_FROM_MASTERS]),
    ("2 2 1", "everysec", ("other master",), [CUT_FROM_MASTERS]),
    ("3:on-request 1 1", "always", ("master",), [CUT_FROM_MASTERS]),
    ("3:yes 1 1", "always", ("master",), [CUT_FROM_MASTERS]),
    ("3:yes 3:yes", "always", ("master", "replica", "other master"), [CUT_FROM_MASTERS]),
]
"""The shards (nodes, and ``durable-writes`` after a colon), ``appendfsync``, the faulty roles, and their faults."""


class Case(NamedTuple):
    """One row of the matrix."""

    shards: str
    appendfsync: str
    role: str
    fault: str

    def __str__(self) -> str:
        return " | ".join(self)

    @property
    def faulty_index(self) -> int:
        """The index of the node with the fault. The masters come first, then the first replica of each shard."""
        return {"master": 0, "other master": 1, "replica": len(self.shards.split())}[self.role]

    @property
    def peer_index(self) -> int:
        """The index of the other end of a partial partition."""
        return 0 if self.faulty_index == 2 else 2

    @property
    def other_master_indexes(self) -> list[int]:
        """The indexes of the masters outside the faulty node's shard."""
        count = len(self.shards.split())
        return [index for index in range(count) if index != self.faulty_index % count]

    def run(self, on_trace: Callable[[str], None] | None = None) -> str:
        """Return ``ok`` or ``DOWN``."""
        world = BareWorld(1, appendfsync=self.appendfsync, failover_behavior="default", **DIRECTIVES)
        perform(world, f"cluster {self.shards}; wait 500")
        world.on_trace = on_trace
        self._inject(world)
        begin_ms = world.now_ms
        while world.now_ms < begin_ms + LAST_MS:
            world.run(PAUSE_MS)
            if _acknowledges_write(world) and world.now_ms >= begin_ms + FIRST_MS:
                return "ok"
        return "DOWN"

    def _inject(self, world: BareWorld) -> None:
        node, peer = world.nodes[self.faulty_index], world.nodes[self.peer_index]
        if self.fault in STEPS:
            world.names |= {"x": [node], "peer": [peer]}
            perform(world, STEPS[self.fault])
        elif self.fault == CUT_FROM_MASTERS:
            for index in self.other_master_indexes:
                perform(world, f"cut node{self.faulty_index} node{index}")
        else:
            action, direction, ports = self.fault.split()
            world.add_firewall(node, PORTS[ports], is_outgoing=direction == "outgoing", refuses=action == "refuse")


def _acknowledges_write(world: BareWorld) -> bool:
    masters = [node for node in world.nodes if node.claims(0)]
    return any(world.ask(node, "SET", tag_of(0), 1, timeout_ms=REPLY_MS) == b"OK" for node in masters)


CASES: Final = [
    Case(shards, appendfsync, role, fault)
    for shards, appendfsync, roles, faults in SETUPS
    for role, fault in itertools.product(roles, faults)
]
