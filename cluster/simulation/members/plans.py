"""The scenarios of clusters that form themselves."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final, TypeAlias

from cluster.simulation.faults import Fault
from cluster.simulation.scenarios import Cluster, Scenario
from cluster.simulation.sharing.plans import changes
from cluster.simulation.sharing.steps import USER_LINES

SHAPES: Final = (
    Cluster(3, 1),
    Cluster(1, 2),
    Cluster(3, 0),
    Cluster(3, 1),
    Cluster(1, 2),
    Cluster(2, 2),
    Cluster(1, 2),
)
"""Each seed takes the next one."""
SERVING_MS: Final = 5000
"""The time within which a cluster without further faults is whole."""

_Mishap: TypeAlias = Callable[[Random, Cluster, int], list[Fault]]
"""Returns the faults of one mishap that begins at a time."""


def _some(rng: Random, cluster: Cluster, least: int = 1) -> tuple[int, ...]:
    return tuple(
        rng.sample(range(cluster.nodes), rng.choice((least, rng.randint(least, cluster.nodes), cluster.nodes)))
    )


def _one(rng: Random, cluster: Cluster) -> tuple[int]:
    return (rng.choice((0, rng.randrange(cluster.nodes))),)  # Node 0 is the founder.


def _starts(rng: Random, nodes: tuple[int, ...], at_ms: int, spread_ms: int = 1000) -> list[Fault]:
    return [Fault(at_ms + 1 + rng.randrange(spread_ms), "start", (node,)) for node in nodes]


def _crash(rng: Random, cluster: Cluster, at_ms: int) -> list[Fault]:
    nodes, kind = _one(rng, cluster), rng.choice(("kill-all", "cut-power", "cut-power-later"))
    return [Fault(at_ms, kind, nodes, rng.randrange(1, 40)), *_starts(rng, nodes, at_ms + 200)]


def _lost_disk(rng: Random, cluster: Cluster, at_ms: int) -> list[Fault]:
    nodes = _one(rng, cluster)
    return [Fault(at_ms, "empty-disk", nodes, rng.randrange(2)), *_starts(rng, nodes, at_ms, rng.choice((20, 2000)))]


def _network(rng: Random, cluster: Cluster, at_ms: int) -> list[Fault]:
    fault = rng.choice(
        (
            Fault(at_ms, "partition", _some(rng, cluster)),
            Fault(at_ms, "partition-one-way", _one(rng, cluster)),
            Fault(at_ms, "stall-links", _one(rng, cluster), rng.randrange(2500)),
            Fault(at_ms, "stop-all", _one(rng, cluster), rng.randrange(2500)),
            Fault(at_ms, "slow-down", (), rng.choice((50, 300))),
            Fault(at_ms, "lose", (), 10),
        )
    )
    return [fault, Fault(at_ms + rng.randrange(200, 2500), "mend")]


def _names(rng: Random, cluster: Cluster, at_ms: int) -> list[Fault]:
    return [Fault(at_ms, rng.choice(("hide-name", "slow-names")), _some(rng, cluster), rng.randrange(2000))]


def _addresses(rng: Random, cluster: Cluster, at_ms: int, stale_ms: int = 3000) -> list[Fault]:
    kind, least = rng.choice((("new-address", 1), ("swap-addresses", 2)))
    nodes = _some(rng, cluster, least)
    return [Fault(at_ms, kind, nodes, rng.choice((0, stale_ms))), *_starts(rng, nodes, at_ms)]


def _prompt_addresses(rng: Random, cluster: Cluster, at_ms: int) -> list[Fault]:
    return _addresses(rng, cluster, at_ms, stale_ms=0)


def _longer_list(rng: Random, cluster: Cluster, at_ms: int) -> list[Fault]:
    new = tuple(range(cluster.nodes, cluster.nodes + cluster.replicas_each + 1))
    return [Fault(at_ms, "lengthen-list"), *_starts(rng, new, at_ms)]


_MISHAPS: Final[tuple[_Mishap, ...]] = (
    *(_crash, _lost_disk, _network, _addresses) * 2,
    *(_lost_disk, _names, _longer_list),
)


def _founding(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    faults = _starts(rng, tuple(range(cluster.nodes)), 0, 400)
    for mishap in rng.choices(_MISHAPS, k=rng.randint(1, 4)):
        faults += mishap(rng, cluster, rng.randrange(400, rng.choice((1300, 2500))))
    return faults + changes(rng, cluster, 2500)


def _healing(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    faults = _starts(rng, tuple(range(cluster.nodes)), 0, 100)
    for mishap in rng.choices(_MISHAPS, k=rng.randint(2, 4)):
        faults += mishap(rng, cluster, rng.randrange(2000, 4000))
    return faults + changes(rng, cluster, 4000)


def _in_time(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    faults = _starts(rng, tuple(range(cluster.nodes)), 0, 2000)
    for mishap in (_prompt_addresses, _lost_disk):
        faults.append(Fault(max(fault.at_ms for fault in faults), "await-whole", (), SERVING_MS))
        faults += mishap(rng, cluster, faults[-1].at_ms + SERVING_MS)
    return [*faults, Fault(max(fault.at_ms for fault in faults), "await-whole", (), SERVING_MS)]


MEMBERS_SCENARIOS: Final = {
    "members-founding": Scenario(
        "nodes found a cluster from their list, among crashes, lost disks, new addresses and partitions",
        _founding,
        {"user": USER_LINES},
        duration_ms=0,
    ),
    "members-healing": Scenario(
        "the same faults, and a longer list, after the founding", _healing, {"user": USER_LINES}, duration_ms=0
    ),
    "members-in-time": Scenario(
        "a cluster is whole within five seconds of its last start, of new addresses and of a lost disk",
        _in_time,
        {"cluster_node_timeout": 15_000},
        duration_ms=0,
    ),
}
