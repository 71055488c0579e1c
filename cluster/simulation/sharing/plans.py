"""The plans in which users and libraries change on several nodes at once, among faults."""

from __future__ import annotations

from random import Random
from typing import Final

from cluster.simulation.durable.scenarios import DURABLE_SCENARIOS
from cluster.simulation.faults import Fault
from cluster.simulation.scenarios import Cluster, Scenario, Settings
from cluster.simulation.sharing.steps import USER_LINES, USERS

_SHARED: Final[Settings] = {"cluster_share_users": True, "cluster_share_functions": True, "user": USER_LINES}
_CHANGES: Final = ("change-user", "change-user", "delete-user", "load-library", "load-library", "delete-library")
_OUTAGES: Final = (
    ("kill", "start"),
    ("kill", "lose-records", "start"),
    ("crash-later", "start"),
    ("partition", "mend"),
    ("partition", "mend"),
    ("break-disk", "repair-disk"),
    ("stop",),
    ("reset-links",),
    ("failover",),
)


def changes_among_faults(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Return outages of single nodes, and changes."""
    faults = []
    for _ in range(duration_ms // 1000):
        at_ms, node = rng.randrange(duration_ms), (rng.randrange(cluster.nodes),)
        for kind in rng.choice(_OUTAGES):
            faults.append(Fault(at_ms, kind, node, rng.randrange(1, 2000 if kind == "stop" else 20)))
            at_ms += rng.randrange(100, 2000)
    return faults + changes(rng, cluster, duration_ms)


def changes(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Return changes of users and libraries, of which each goes to one or two nodes."""
    faults = []
    for _ in range(duration_ms // 250):
        nodes = tuple(rng.sample(range(cluster.nodes), rng.choice((1, 2))))
        faults.append(Fault(rng.randrange(duration_ms), rng.choice(_CHANGES), nodes, rng.randrange(USERS)))
    return faults


SHARING_SCENARIOS: Final = {
    "shared-users": Scenario(
        "users and libraries change on several nodes, which crash, are cut off or lose their records",
        changes_among_faults,
        _SHARED,
        load_ms=(0, 300),
        cluster=Cluster(3, 1),
        duration_ms=4000,
    ),
    "shared-users-durable": Scenario(
        "the same in a durable shard",
        changes_among_faults,
        _SHARED | DURABLE_SCENARIOS["durable"].settings,
        load_ms=(0,),
        cluster=Cluster(1, 2),
        duration_ms=4000,
    ),
}
