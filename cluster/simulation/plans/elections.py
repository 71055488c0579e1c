"""The faults of the scenarios that try elections and manual failovers."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from cluster.simulation.faults import Fault

if TYPE_CHECKING:
    from cluster.simulation.scenarios import Cluster


def stale_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Cut a replica off from its master for a long time, and then let the master fail."""
    faults, master = [], rng.randrange(cluster.masters)
    replica = cluster.replicas_of(master)[0]
    for at_ms in range(500, duration_ms, 10_000):
        failed_ms = at_ms + rng.randint(5800, 6500)
        faults += [Fault(at_ms, "cut-link", (master, replica)), Fault(failed_ms, "kill", (master,))]
        faults += [Fault(failed_ms, "mend"), Fault(failed_ms + 2500, "start", (master,))]
    return faults


def moved_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Give a master that has lost its replicas one of another shard, and let it fail before that one has its data."""
    faults = []
    for at_ms in range(500, duration_ms, 8000):
        master, other = rng.sample(range(cluster.masters), 2)
        shard = (master, *cluster.replicas_of(master))
        faults.append(Fault(at_ms, "kill-all", shard[1:]))
        faults.append(Fault(at_ms + 500, "replicate", (cluster.replicas_of(other)[0], master)))
        faults.append(Fault(at_ms + 500 + rng.randint(50, 500), "kill-all", shard[:1]))
        faults.append(Fault(at_ms + 4000, "start", shard))
    return faults


def half_the_masters(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Kill as many first nodes at once as leave a majority of masters. With exactly half, nothing could be elected."""
    faults, everything = [], tuple(range(cluster.nodes))
    for round_number, at_ms in enumerate(range(600, duration_ms, 6000)):
        begin = cluster.masters * (round_number % 2)  # The first replicas are the masters by the second round.
        first = everything[begin : begin + cluster.masters]
        killed = tuple(rng.sample(first, (cluster.masters - 1) // 2))
        if rng.random() < 0.5:
            # Several replicas ask for votes at a time then, and messages overtake each other.
            faults.append(Fault(at_ms - 500, "slow-down", (), rng.choice((100, 800))))
            faults.append(Fault(at_ms - 500, "delay-vote-requests", (), 800))
        if rng.random() < 0.5:
            # Operators give the other masters new epochs, so that requests for votes can come too late.
            rest = [node for node in first if node not in killed]
            faults += [Fault(at_ms + 400 + 100 * step, "bump-epoch", (rest[step % 2],)) for step in range(12)]
        if rng.random() < 0.3:
            # An operator does not wait. All replicas request votes in the same epoch then, and not in turn.
            heirs = tuple((node + cluster.masters) % cluster.nodes for node in killed)
            faults.append(Fault(at_ms + 300, "failover-force", heirs))
        faults += [Fault(at_ms, "kill-all", killed), Fault(at_ms + rng.randint(200, 3500), "start", killed)]
        faults.append(Fault(at_ms + 3600, "mend"))
    return faults


def late_votes(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Delay votes until their voter has failed too, or until the candidate follows another master.

    The replica of the failed master requests votes 600 ms after the failure, and again 4000 to 4600 ms later.
    """
    faults: list[Fault] = []
    for at_ms in range(300, duration_ms, 10_000):
        master, voter, other = rng.sample(range(cluster.masters), 3)
        faults.append(Fault(at_ms, "kill", (master,)))
        if rng.random() < 0.6:
            # The votes for the first election arrive during the second one.
            end_ms = at_ms + 6500
            faults.append(Fault(at_ms, "delay-votes", (), 4800 if rng.random() < 0.5 else 5100))
            faults.append(Fault(at_ms + rng.randint(700, 1000), "stop", (voter,), 5500))
        else:
            # The votes arrive while the replica is to replace its next master.
            replica, end_ms = cluster.replicas_of(master)[0], at_ms + 4000
            faults.append(Fault(at_ms, "delay-votes", (), 1500))
            faults.append(Fault(at_ms + 1650, "replicate", (replica, other)))
            faults.append(Fault(at_ms + 1900, "failover-force", (replica,)))
        faults += [Fault(end_ms, "mend"), Fault(end_ms, "start", (master, voter))]
    return faults


def moved_candidate(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Give a candidate another failed master while its votes are on their way.

    Both shards of the cache have lost all data, so the empty candidate may replace either master. The candidate
    requests votes 4500 ms after the failure, or 500 ms later if the other shard has the first turn.
    """
    master, other = rng.sample(range(cluster.masters), 2)
    candidate = cluster.replicas_of(master)[0]
    lost = (master, other, *cluster.replicas_of(master), *cluster.replicas_of(other))
    return [
        *(Fault(1000, "kill-all", lost), Fault(1100, "start", (candidate,))),
        *(Fault(1100, "delay-votes", (), 800), Fault(rng.randint(5800, 6400), "replicate", (candidate, other))),
        *(Fault(7500, "mend"), Fault(7500, "start", lost)),
    ]


def late_candidate(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Delay requests for votes until the failed master is back, or until the cluster has newer epochs."""
    faults: list[Fault] = []
    for at_ms in range(300, duration_ms, 10_000):
        master, *others = rng.sample(range(cluster.masters), 3)
        back_ms = at_ms + 6000
        faults.append(Fault(at_ms, "kill", (master,)))
        faults.append(Fault(at_ms, "delay-vote-requests", (), rng.randint(2300, 4800)))
        if rng.random() < 0.5:
            back_ms = at_ms + rng.randint(2000, 3500)
        else:
            faults += [Fault(at_ms + 1300 + 400 * step, "bump-epoch", (others[step % 2],)) for step in range(8)]
        faults += [Fault(at_ms + 6000, "mend"), Fault(back_ms, "start", (master,))]
    return faults


def uninformed_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Stop a replica while another one replaces their master, and let it wait long for the news."""
    faults: list[Fault] = []
    for at_ms in range(300, duration_ms, 10_000):
        master = rng.randrange(cluster.masters)
        replica, successor = cluster.replicas_of(master)[:2]
        faults.append(Fault(at_ms, "cut-link", (replica, successor)))
        faults.append(Fault(at_ms, "delay-updates", (), 3000))
        faults.append(Fault(at_ms, "kill", (master,)))
        faults.append(Fault(at_ms, "stop", (replica,), rng.randint(2500, 3500)))
        faults += [Fault(at_ms + 6500, "mend"), Fault(at_ms + 6500, "start", (master,))]
    return faults


def double_takeover(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Order both replicas of a failed master to replace it without a vote. Both take the same epoch."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms, 5000):
        master = rng.randrange(cluster.masters)
        faults.append(Fault(at_ms, "kill", (master,)))
        faults.append(Fault(at_ms + rng.randint(100, 500), "failover-takeover", tuple(cluster.replicas_of(master))))
        faults.append(Fault(at_ms + 2500, "start", (master,)))
    return faults


def planned_failovers(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let masters and replicas swap their roles, while messages on one link overtake those on another."""
    faults: list[Fault] = []
    for at_ms in range(300, duration_ms - 1000, 2000):
        master = rng.randrange(cluster.masters)
        faults.append(Fault(at_ms, "skew-links", (), rng.choice((5, 50, 300))))
        # One of them is the master by now, and refuses.
        faults += [Fault(at_ms + 300, "failover", (node,)) for node in (master, cluster.replicas_of(master)[0])]
    return faults


def returning_master(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a stopped master return and serve before the requests for votes to replace it arrive."""
    faults: list[Fault] = []
    for at_ms in range(300, duration_ms, 10_000):
        faults.append(Fault(at_ms, "stop", (rng.randrange(cluster.masters),), rng.randint(2800, 3300)))
        faults.append(Fault(at_ms, "delay-vote-requests", (), rng.randint(2800, 3700)))
        faults.append(Fault(at_ms + 7000, "mend"))
    return faults
