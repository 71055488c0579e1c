"""The scenarios with durable shards. Their rows are like those of scenarios.py."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final

import attrs

from cluster.simulation.durable import dense
from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.durable.stories import STORIES
from cluster.simulation.faults import Fault
from cluster.simulation.plans import silence
from cluster.simulation.scenarios import SCENARIOS, Cluster, Planner, Scenario, Settings

SHAPES: Final[list[tuple[Cluster, Settings]]] = [
    (Cluster(1, 2), {}),
    (Cluster(2, 2), {"repl_diskless_sync": False}),
    (Cluster(1, 4), {"repl_diskless_load": "swapdb"}),
    (Cluster(1, 2), {"cluster_node_timeout": 3000}),
    (Cluster(1, 3), {"cluster_node_timeout": 500}),
    (Cluster(3, 2), {"cluster_require_full_coverage": False}),
    (Cluster(2, 1), {}),
]
"""The clusters to simulate if the size is not given: each seed takes the next one."""

DURATION_MS: Final = 4000
_SYNCED: Final[Settings] = {"durable_writes": "yes", "appendfsync": "always", "cluster_blacklist_ttl": 4}
_IN_MEMORY: Final[Settings] = {"durable_writes": "yes", "appendonly": False, "save": ""}
_PATIENT: Final[Settings] = _SYNCED | {"cluster_node_timeout": 15_000}
_EMPTY_SLOT: Final = 5000
_LOAD_MS: Final = (0, 0, 1000)
_ENDS_OF_PROCESSES: Final = ("kill", "crash-later", "cut-power", "cut-power-later", "shut-down")


def _random(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Return the faults of the scenario ``random``, closer together, and with whole moves of slots."""
    faults = []
    for fault in SCENARIOS["random"].plan(rng, cluster, 2 * duration_ms):
        is_move = fault.kind in ("move-slot", "open-slot")
        kind, value = ("reshard", rng.choice(BUSY_SLOTS)) if is_move else (fault.kind, fault.value)
        faults.append(Fault(fault.at_ms // 2, kind, fault.nodes, value))
    return faults


def _forgetful(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Return random faults in which one member of a shard at a time loses its data, or the end of its file."""
    return [
        attrs.evolve(fault, kind="lose-memory", value=rng.randrange(2000))
        if fault.kind in _ENDS_OF_PROCESSES
        else fault
        for fault in _random(rng, cluster, duration_ms)
        if fault.kind != "new-history"  # All replicas would drop their data together.
    ]


def _resharding(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults = _random(rng, cluster, duration_ms)
    for at_ms in range(0, duration_ms, 500):
        faults.append(Fault(at_ms, "reshard", (rng.randrange(cluster.nodes),), rng.choice(BUSY_SLOTS)))
        if rng.random() < 0.3:
            faults.append(Fault(at_ms + rng.randrange(60), "crash", (rng.randrange(cluster.nodes),), 1000))
    return faults


def _rounds(story: Callable[[Random, list[int]], list[Fault]]) -> Planner:
    """Repeat a story every four seconds, and repair all in between. Its first node is the present master."""

    def plan(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
        faults, everybody = [], tuple(range(cluster.nodes))
        for at_ms in range(0, duration_ms, DURATION_MS):
            events = [Fault(0, "master-first"), *story(rng, [0, *rng.sample(everybody[1:], cluster.nodes - 1)])]
            events += [Fault(3500, kind, everybody) for kind in ("mend", "repair-disk", "start")]
            faults += [attrs.evolve(fault, at_ms=at_ms + fault.at_ms) for fault in events]
        return faults

    return plan


def _lost_witness(rng: Random, nodes: list[int]) -> list[Fault]:
    """Let a replica lag. The only other replica with the latest writes loses them, and the master is cut off."""
    master, witness, lagging = nodes[:3]
    return [
        Fault(0, "cut-link", (master, lagging)),
        Fault(500, "partition", (master,)),
        Fault(500, "lose-memory", (witness,), rng.randrange(300)),
    ]


def _bad_storage(rng: Random, nodes: list[int]) -> list[Fault]:
    """Let a replica lag. The other one does not store all of the latest writes, and the master is cut off."""
    master, witness, lagging = nodes[:3]
    stories = [
        [Fault(50, "appendonly-no", (witness,)), Fault(400, "appendonly-yes", (witness,), rng.choice((20, 1000)))],
        [Fault(50, "appendfsync", (witness,), 1), Fault(3400, "appendfsync", (witness,), 0)],
        [Fault(200, "fail-command", (witness,), 200)],
    ]
    return [
        Fault(0, "cut-link", (master, lagging)),
        *rng.choice(stories),
        Fault(500, "partition", (master,)),
        Fault(500, "lose-memory", (witness,), rng.randrange(300)),
    ]


def _blackout(rng: Random, nodes: list[int]) -> list[Fault]:
    """Cut the power of all nodes, after disks have failed. One node returns later than the others."""
    at_ms = rng.randrange(200, 900)
    rng.shuffle(nodes)
    return [
        Fault(0, "break-disk", tuple(nodes[: rng.randrange(3)])),
        Fault(at_ms, "cut-power", tuple(nodes)),
        Fault(at_ms, "repair-disk", tuple(nodes)),
        Fault(at_ms + 100, "start", tuple(nodes[:-1])),
    ]


def _rivals(rng: Random, nodes: list[int]) -> list[Fault]:
    """Force elections while the master works, and hears of them late or never."""
    master, first, second = nodes[:3]
    barrier = rng.choice([Fault(300, "partition", (master,)), Fault(rng.choice((0, 300)), "cut-link", (master, first))])
    return [
        Fault(0, "skew-links", (), rng.choice((1, 1, 50, 400))),
        Fault(0, "only-read", (master,) * rng.randrange(2)),
        barrier,
        Fault(300 + rng.randrange(20), "failover-force", rng.choice([(first,), (first, second)])),
        Fault(rng.randrange(300, 1200), rng.choice(("partition", "mend", "crash")), (rng.choice(nodes),), 500),
    ]


def _orphans(rng: Random, nodes: list[int]) -> list[Fault]:
    """Let one replica alone get the last writes. It is elected, and cut off before a majority has them."""
    master, heir = nodes[:2]
    return [
        Fault(0, "partition", (master, heir)),
        Fault(400, "mend"),
        Fault(400, "partition", (master,)),
        Fault(400, "failover-force", (heir,)),
        Fault(400, "cut-off-heir", (heir,), rng.randrange(20)),
    ]


def _impostor(_rng: Random, nodes: list[int]) -> list[Fault]:
    """Cut the master off with one replica, whose link acknowledges for all members."""
    return [Fault(0, "partition", tuple(nodes[:2])), Fault(0, "forge-acks", tuple(nodes[:2]), 2000)]


def _copies(rng: Random, nodes: list[int]) -> list[Fault]:
    """Cut the power of the master while its replicas load a snapshot, or while it writes what they do not get."""
    master, *replicas = nodes
    if rng.random() < 0.5:
        return [Fault(0, "partition", (master,)), Fault(rng.randrange(50, 300), "tear-write", tuple(nodes))]
    return [
        Fault(0, "new-history", (master,)),
        Fault(rng.randrange(700), "cut-power", (master,)),
        Fault(3400, "expect-election", tuple(replicas)),
    ]


def _shrinking(rng: Random, nodes: list[int]) -> list[Fault]:
    """Cut two nodes off, and let them forget some of the others."""
    gone = nodes[2 : rng.randint(3, len(nodes))]
    return [
        Fault(rng.choice((0, 0, 200, 400)), "partition", tuple(nodes[:2])),
        *[Fault(100, "forget", (node, *gone)) for node in nodes[:2]],
    ]


def _deaf_master(rng: Random, nodes: list[int]) -> list[Fault]:
    """Keep the replicas from the client port of their master, while its bus works."""
    return [Fault(rng.randrange(300), "close-client-port", (nodes[0],), 3200), Fault(3100, "expect-master")]


def _absent_replica(rng: Random, _cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """End durable writes, and begin them again while a replica loses its link to the master."""
    return [
        Fault(0, "end-durable-writes", (0,)),
        Fault(1000 + rng.randrange(1500), "switch-and-cut", (0, rng.choice((1, 2))), 1),
        Fault(3500, "expect-no-master"),
    ]


def _lonely_order(rng: Random, nodes: list[int]) -> list[Fault]:
    """Order the end of durable writes on a master that has not yet noticed that it is cut off."""
    return [
        Fault(0, "partition", (nodes[0],)),
        Fault(rng.randrange(20, 280), "end-durable-writes", (nodes[0],)),
        Fault(3400, "expect-durable", (nodes[0],)),
        Fault(3400, "expect-no-end", (nodes[0],)),
    ]


def _missed_slots(rng: Random, _cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """Delete a slot and add it again while the only replica is cut off. The master then loses its data."""
    return [
        Fault(0, "partition", (1,)),
        Fault(50, "give-up-slot", (0,), _EMPTY_SLOT),
        Fault(100, "claim-slot", (0,), _EMPTY_SLOT),
        Fault(rng.randrange(200, 600), "lose-memory", (0,), 100),
    ]


def _replacements(rng: Random, _cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """Replace a dead replica, and let another one die. An operator also tries to forget the only healthy replica."""
    healthy, dead, spare = rng.sample((1, 2, 3), 3)
    victim, survivor = rng.sample((healthy, spare), 2)
    return [
        Fault(0, "leave-shard", (spare,)),
        Fault(1000, "kill", (dead,)),
        *[Fault(1500, "forget", (0, healthy))] * rng.randrange(2),
        Fault(rng.randrange(1600, 2500), "join-shard", (spare, 0)),
        Fault(5000, "kill-all", (victim,)),
        Fault(7000, "expect-majority", (0, survivor)),
    ]


_ROWS: Final = {
    dense.DENSE: Scenario("dense faults and an operator's commands", dense.plan, load_ms=dense.LOAD_MS),
    "durable": Scenario("random faults in durable shards with appendfsync always", _random, _SYNCED, _LOAD_MS),
    "durable-everysec": Scenario("the same with appendfsync everysec", _forgetful, {"durable_writes": "yes"}, _LOAD_MS),
    "durable-memory": Scenario("the same without files", _forgetful, _IN_MEMORY, _LOAD_MS),
    "durable-resharding": Scenario(
        "slots move between durable shards whose masters fail", _resharding, _SYNCED, (0,), Cluster(2, 2)
    ),
    "durable-witness": Scenario(
        "the only replica with the latest writes loses them", _rounds(_lost_witness), _IN_MEMORY, (0,), Cluster(1, 2)
    ),
    "durable-storage": Scenario(
        "a replica changes its file or fails a command", _rounds(_bad_storage), _SYNCED, (0,), Cluster(1, 2)
    ),
    "durable-blackout": Scenario("a whole durable shard loses power", _rounds(_blackout), _SYNCED, (0,), Cluster(1, 2)),
    "durable-rivals": Scenario(
        "replicas force elections against a working master", _rounds(_rivals), _SYNCED, (0,), Cluster(1, 2)
    ),
    "durable-orphans": Scenario(
        "a new master is cut off with writes that no majority has", _rounds(_orphans), _SYNCED, (0,), Cluster(1, 4)
    ),
    "durable-impostor": Scenario(
        "a link acknowledges in the names of other members", _rounds(_impostor), _SYNCED, (0,), Cluster(1, 4)
    ),
    "durable-deaf": Scenario(
        "replicas reach only the bus of their master",
        _rounds(_deaf_master),
        _SYNCED | {"cluster_node_timeout": 1000},
        (0,),
        Cluster(1, 2),
    ),
    "durable-silence": Scenario(
        "the machine of a master falls silent", silence.durable_silence, _PATIENT, (0,), Cluster(1, 2)
    ),
    "durable-silence-of-five": Scenario(
        "the same in one of two shards with five members", silence.durable_silence, _PATIENT, (0,), Cluster(2, 4)
    ),
    "durable-false-alarms": Scenario(
        "a switch stalls, packets are lost or processes stand still, and no election follows",
        silence.durable_false_alarms,
        _PATIENT,
        (0,),
        Cluster(1, 2),
    ),
    "durable-absent": Scenario(
        "a replica misses the beginning of durable writes", _absent_replica, _SYNCED, (0,), Cluster(1, 2)
    ),
    "durable-orders": Scenario(
        "a cut-off master is told to end durable writes", _rounds(_lonely_order), _SYNCED, (0,), Cluster(1, 2)
    ),
    "durable-pairs": Scenario(
        "the last of two members has missed a change of slots", _missed_slots, _IN_MEMORY, (0,), Cluster(1, 1)
    ),
    "durable-replacements": Scenario(
        "dead replicas are replaced, and not forgotten", _replacements, _SYNCED, (0,), Cluster(1, 3)
    ),
    "durable-copies": Scenario(
        "a master loses power during full synchronisations and writes", _rounds(_copies), _SYNCED, (300,), Cluster(1, 2)
    ),
    "durable-members": Scenario(
        "a minority of a durable shard forgets other members", _rounds(_shrinking), _SYNCED, (0,), Cluster(1, 4)
    ),
}
DURABLE_SCENARIOS: Final = {name: attrs.evolve(row, duration_ms=DURATION_MS) for name, row in _ROWS.items()} | STORIES
