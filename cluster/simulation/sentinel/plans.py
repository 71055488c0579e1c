"""The faults of the scenarios with Sentinels. The machines are three servers, and then the Sentinels."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

import attrs

from cluster.simulation import configurations
from cluster.simulation.faults import Fault
from cluster.simulation.machines.server import Configuration
from cluster.simulation.plans.crashes import CRASH_OUTAGE_MS
from cluster.simulation.plans.outages import random_faults
from cluster.simulation.sentinel.world import SHORT_PERIODS

if TYPE_CHECKING:
    from cluster.simulation.scenarios import Cluster

SERVERS: Final = (0, 1, 2)
ROUND_MS: Final = 25_000
"""The time after which a story can begin again: the Sentinels have made the old master a replica."""
CACHE: Final[Configuration] = {"appendonly": False, "save": "", "repl_diskless_load": "swapdb"}
"""The settings of a server that has no file, not even its master's snapshot."""
_ONLY_IN_CLUSTERS: Final = ("move-slot", "open-slot", "bump-epoch", "duplicate", "skew-links")


def draw(rng: Random) -> Configuration:
    """Return a configuration of servers and Sentinels. Each choice is most often the default."""
    own = {"min_replicas_to_write": rng.choice((0, 0, 1)), "crash_timeout": rng.choice((0, 0, 500))}
    return configurations.draw(rng, 0) | own | rng.choice(({}, {}, SHORT_PERIODS))


def all_faults(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Return the faults of a cluster. Sentinels take the orders, and crashes of the master replace moves of slots."""
    faults = []
    for fault in random_faults(rng, cluster, duration_ms):
        if fault.kind in _ONLY_IN_CLUSTERS:
            fault = Fault(fault.at_ms, "crash", SERVERS, rng.choice((100, 800, 2000)))
        elif fault.kind.startswith("failover"):
            fault = attrs.evolve(fault, nodes=(rng.randrange(len(SERVERS), cluster.nodes),))
        faults.append(fault)
    return faults


def crashes_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash the master, which returns before the Sentinels notice it or after they have replaced it."""
    faults = []
    for at_ms in range(1000, duration_ms, ROUND_MS):  # A Sentinel connects to a server only once a second.
        faults.append(Fault(at_ms, "crash", SERVERS, rng.choice((100, 200, 2000, 2000))))
        faults.append(Fault(at_ms + CRASH_OUTAGE_MS, "expect-service"))
    return faults


def chained_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let one replica follow another, which then loses its master, or gets a new history from it."""
    faults: list[Fault] = []
    for at_ms in range(200, duration_ms, 4000):
        first, middle, last = rng.sample(SERVERS, 3) if at_ms > 200 else (0, *rng.sample(SERVERS[1:], 2))
        faults.append(Fault(at_ms, "replicate", (last, middle)))
        changed_ms = at_ms + rng.randint(200, 1000)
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
    """Kill the master while Sentinels cannot save, or only slowly, and restart one of them during the election."""
    sentinels = tuple(range(len(SERVERS), cluster.nodes))
    kind, value = rng.choice((("break-disk", 0), ("break-disk", 0), ("slow-disk", 150), ("slow-disk", 1250)))
    faults = [Fault(0, kind, sentinels, value)]
    for at_ms in range(300, duration_ms, 2 * ROUND_MS):
        sentinel, restart_ms = (rng.choice(sentinels),), at_ms + rng.randint(900, 2000)
        faults += [Fault(at_ms, "slow-down", (), rng.choice((10, 300))), Fault(at_ms, "crash", SERVERS, ROUND_MS)]
        faults += [Fault(restart_ms, "kill", sentinel), Fault(restart_ms + 10, "start", sentinel)]
        faults.append(Fault(at_ms + 3500, "mend"))
        if value < 1000:  # With slower disks, elections take longer than their time limit here.
            faults.append(Fault(at_ms + 3500, "await-service", (), 14_000))
    return faults


def forgetful_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart Sentinels that could not save their votes. One that has missed the election asks them in its epoch."""
    sentinels = tuple(range(len(SERVERS), cluster.nodes))
    return [
        Fault(0, "kill-all", sentinels[:1]),
        Fault(0, "break-disk", sentinels[1:]),
        Fault(0, "partition", SERVERS),
        Fault(rng.randint(2500, 3000), "kill-all", sentinels[1:]),
        Fault(3000, "start", sentinels),
    ]


def lost_cache_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the replicas without their data, and let the master stay away until one has replaced it."""
    back_ms = 500 + rng.randint(100, 2000)
    return [Fault(500, "kill-all", SERVERS), Fault(back_ms, "start", (1, 2)), Fault(back_ms, "await-service", (), 9000)]


def empty_master_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master without its data, before the Sentinels miss it. One replica may come back empty too."""
    servers, back_ms = rng.choice(((0,), (0, 1), (0, 2))), 500 + rng.randint(100, 1500)
    faults = [Fault(500, "kill-all", servers), Fault(back_ms, "start", servers)]
    return [*faults, Fault(back_ms + 3500, "expect-writes", (), back_ms + 3100)]


def restarts_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master within down-after-milliseconds. Its last writes have not reached a replica."""
    killed_ms = rng.randint(1000, 1300)
    back_ms = killed_ms + rng.randint(1000, 2000)
    return [
        *(Fault(killed_ms - 300, "cut-link", (0, index)) for index in (1, 2)),
        *(Fault(killed_ms, "kill", (0,)), Fault(killed_ms, "drop-master-link", (1, 2))),
        *(Fault(back_ms, "start", (0,)), Fault(back_ms, "mend"), Fault(back_ms + 500, "expect-writes", (), 1)),
    ]


def stale_replicas_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master while one replica or both have had no link to it for seconds."""
    stale, killed_ms = rng.choice(((1,), (2,), (1, 2), (1, 2))), rng.randint(1000, 2500)
    return [
        *(Fault(200, "cut-link", (0, index)) for index in stale),
        *(Fault(200, "drop-master-link", stale), Fault(killed_ms, "crash", (0,), 1200)),
        *(Fault(killed_ms + 1500, "mend"), Fault(killed_ms + 1500, "expect-writes", (), 1600)),
    ]


def empty_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart both replicas without a file, and the master with one before they have its data."""
    killed_ms = rng.randint(600, 1200)
    return [
        *(Fault(500, "kill-all", (1, 2)), Fault(510, "start", (1, 2))),
        *(Fault(killed_ms, "shut-down", (0,)), Fault(killed_ms + rng.randint(1500, 3000), "start", (0,))),
    ]
