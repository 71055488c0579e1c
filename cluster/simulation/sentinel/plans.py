"""The faults of the scenarios with Sentinels."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from cluster.simulation.faults import Fault
from cluster.simulation.plans.crashes import CRASH_OUTAGE_MS

if TYPE_CHECKING:
    from cluster.simulation.scenarios import Cluster


def crashes_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash the master, which returns before the Sentinels notice it or after they have replaced it."""
    faults = []
    for at_ms in range(1000, duration_ms - 2000, 30_000):  # The old master is converted to a replica after ten seconds.
        faults.append(Fault(at_ms, "crash", (0, 1, 2), rng.choice((100, 200, 5000, 8000))))
        faults.append(Fault(at_ms + CRASH_OUTAGE_MS, "expect-service"))
    return faults


def chained_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let one replica follow another, which then loses its master, or gets a new history from it."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms, 5000):
        first, middle, last = rng.sample(range(3), 3)
        faults.append(Fault(at_ms, "replicate", (last, middle)))
        changed_ms = at_ms + rng.randint(500, 1500)
        match rng.choice(("link", "history", "master")):
            case "link":
                faults += [Fault(changed_ms, "cut-link", (first, middle))]
                faults += [Fault(changed_ms, "reset-replication", (middle,)), Fault(changed_ms + 1500, "mend")]
            case "history":
                faults.append(Fault(changed_ms, "new-history", (first,)))
            case _:
                # The old master becomes a replica, and still has one.
                faults.append(Fault(changed_ms, "failover", (cluster.nodes - 1,)))
    return faults


def sentinel_disks(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Kill a server while Sentinels cannot save, or only slowly, and restart one of them during the election."""
    sentinels = (3, 4, 5)
    kind, value = rng.choice((("break-disk", 0), ("break-disk", 0), ("slow-disk", 300), ("slow-disk", 2500)))
    faults = [Fault(0, kind, sentinels, value)]
    for at_ms in range(1000, duration_ms, 19_000):
        server, sentinel = rng.randrange(3) if at_ms > 1000 else 0, rng.choice(sentinels)
        restart_ms = at_ms + rng.randint(900, 2500)
        faults += [Fault(at_ms, "slow-down", (), rng.choice((10, 300))), Fault(at_ms, "kill", (server,))]
        faults += [Fault(restart_ms, "kill", (sentinel,)), Fault(restart_ms + 10, "start", (sentinel,))]
        faults += [Fault(at_ms + 5000, "mend"), Fault(at_ms + 18_000, "start", (server,))]
        if value < 1000:  # With slower disks, elections take longer than their time limit here.
            faults.append(Fault(at_ms + 17_900, "expect-service"))
    return faults


def lost_cache_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the replicas without their data, and let the master stay away until one has replaced it."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 19_000):
        absent, *others = rng.sample(range(3), 3) if at_ms > 1000 else range(3)
        back_ms = at_ms + rng.randint(100, 3000)
        faults += [Fault(at_ms, "kill-all", (0, 1, 2)), Fault(back_ms, "start", tuple(others))]
        faults += [Fault(at_ms + 18_000, "expect-service"), Fault(at_ms + 18_000, "start", (absent,))]
    return faults


def empty_master_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master without its data, before the Sentinels miss it. One replica may come back empty too."""
    servers = rng.choice(((0,), (0, 1), (0, 2)))
    faults = [Fault(2000, "kill-all", servers), Fault(2000 + rng.randint(100, 3000), "start", servers)]
    return [*faults, Fault(12_000, "expect-writes", (), 10_100)]


def restarts_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master within down-after-milliseconds. Its last writes may not have reached a replica."""
    killed_ms = rng.randint(2000, 3000)
    return [
        *(Fault(killed_ms - 300, "cut-link", (0, index)) for index in (1, 2)),
        *(Fault(killed_ms, "shut-down", (0,)), Fault(killed_ms, "reset-replication", (1, 2))),
        *(Fault(killed_ms + rng.randint(1000, 5000), "start", (0,)), Fault(9000, "mend")),
        Fault(12_000, "expect-writes", (), 1),
    ]


def stale_replicas_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master while one replica or both have had no link to it for seconds."""
    stale = rng.choice(((1,), (2,), (1, 2)))
    killed_ms = rng.randint(3000, 6000)
    return [
        *(Fault(1000, "reset-replication", stale), *(Fault(1000, "cut-link", (0, index)) for index in stale)),
        *(Fault(killed_ms, "crash", (0,), 2000), Fault(killed_ms + 3000, "mend")),
        Fault(killed_ms + 6000, "expect-writes", (), 6100),
    ]


def empty_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart both replicas without a file, and the master with one before they have its data."""
    killed_ms = rng.randint(1400, 1800)
    return [
        *(Fault(1000, "kill-all", (1, 2)), Fault(1010, "start", (1, 2))),
        *(Fault(killed_ms, "shut-down", (0,)), Fault(killed_ms + 100, "start", (0,))),
    ]
