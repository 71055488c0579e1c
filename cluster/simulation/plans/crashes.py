"""The faults of the scenarios in which processes crash, or only seem to."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.keys import SLOTS_WITH_KEYS
from cluster.simulation.faults import FIREWALLS, Fault
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.scenarios import Cluster

CRASH_OUTAGE_MS: Final = 1500
"""A master that has crashed is replaced within this time, and one that has returned serves within it."""


def crashes(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash the master of a shard again and again. It starts again before or after its replica takes over."""
    faults, master = [], rng.randrange(cluster.masters)
    shard = (master, *cluster.replicas_of(master))
    slot = master * SLOT_COUNT // cluster.masters + 1
    for at_ms in range(500, duration_ms - 2000, 4500):
        faults.append(Fault(at_ms, "crash", shard, rng.choice((100, 300, 500, 600, 700, 1000, 2000))))
        faults.append(Fault(at_ms + CRASH_OUTAGE_MS, "expect-service", (), slot))
    return faults


def crashes_with_rivals(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """Crash the master of a shard three times. One replica is away at first, and the first successor at last."""
    master = rng.randrange(cluster.masters)
    first, second = cluster.replicas_of(master)[:2]
    faults = [Fault(200, "stop", (second,), 5000), Fault(7000, "stop", (first,), 2000)]
    for at_ms in (500, 3500, 7300):
        faults.append(Fault(at_ms, "crash", (master, first), 1200))
        faults.append(Fault(at_ms + CRASH_OUTAGE_MS, "expect-service", (), master * SLOT_COUNT // cluster.masters + 1))
    return faults


def crashes_without_heir(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash a master while its replica is stopped. When it is back, it serves, and so do the others."""
    faults = []
    for at_ms in range(500, duration_ms - 4000, 7000):
        master, back_ms = rng.randrange(cluster.masters), rng.randint(600, 2000)
        faults.append(Fault(at_ms, "crash", (master,), back_ms))
        # In the last round the replica may first report that it was in step, so the master is marked as FAIL. It
        # starts an election when it goes on, and a master that restarts after a lost election waits longer.
        delay_ms = 350 if at_ms + 7000 >= duration_ms - 4000 and rng.random() < 0.5 else -100
        faults.append(Fault(at_ms + delay_ms, "stop", tuple(cluster.replicas_of(master)), 4000))
        for slot in SLOTS_WITH_KEYS:
            faults.append(Fault(at_ms + back_ms + CRASH_OUTAGE_MS, "expect-service", (), slot))
        faults.append(Fault(at_ms + 4900, "expect-owner", (master,), master * SLOT_COUNT // cluster.masters + 1))
    return faults


def crashes_without_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash one master, or all but one, in a cluster without replicas. The others go on serving."""
    faults = []
    for at_ms in range(500, duration_ms - 3000, 4000):
        survivor, back_ms = rng.randrange(cluster.masters), rng.randint(600, 2000)
        crashed = tuple(node for node in range(cluster.masters) if node != survivor)
        faults.append(Fault(at_ms, "crash", crashed[: rng.choice((1, len(crashed)))], back_ms))
        survivors_slot = survivor * SLOT_COUNT // cluster.masters + 1
        faults.append(Fault(at_ms + back_ms, "expect-service", (), survivors_slot))
        for slot in SLOTS_WITH_KEYS:
            faults.append(Fault(at_ms + back_ms + CRASH_OUTAGE_MS, "expect-service", (), slot))
    return faults


def crashes_of_most(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash all masters but one. That one stops only if they do not return soon, and none can be replaced meanwhile."""
    faults, masters = [], range(cluster.masters)
    for at_ms in range(500, duration_ms - 2500, 2500):
        survivor, back_ms = rng.choice(masters), rng.choice((100, 200, 300, 700, 1000))
        faults.append(Fault(at_ms, "crash", tuple(node for node in masters if node != survivor), back_ms))
        if back_ms < 500:
            survivors_slot = survivor * SLOT_COUNT // cluster.masters + 1
            faults += [Fault(at_ms + ms, "expect-service", (), survivors_slot) for ms in range(0, 1000, 100)]
        for slot in SLOTS_WITH_KEYS:
            faults.append(Fault(at_ms + back_ms + CRASH_OUTAGE_MS - 100, "expect-service", (), slot))
    return faults


def late_news(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a crashed master return without a connection to its successor. The others tell it late."""
    faults = []
    for at_ms in range(500, duration_ms - 3000, 6000):
        master = rng.randrange(cluster.masters)
        shard = (master, cluster.replicas_of(master)[0])
        faults += [Fault(at_ms, "crash", shard, 1200), Fault(at_ms + 1100, "cut-link", shard)]
        faults.append(Fault(at_ms + 1100, "delay-updates", (), rng.randint(500, 1000)))
        faults.append(Fault(at_ms + 3500, "mend"))
    return faults


def firewalls(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Refuse the connections of some nodes, though all processes run. The proxy of a master ends too."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms - 2000, 4000):
        side = tuple(rng.sample(range(cluster.nodes), rng.randint(1, cluster.nodes // 2)))
        if rng.random() < 0.5:
            faults.append(Fault(at_ms, "end-proxy", (rng.randrange(cluster.masters),)))
        else:
            faults.append(Fault(at_ms, "reject", side, rng.randrange(len(FIREWALLS))))
            if rng.random() < 0.5:
                # Idle connections notice nothing. So some end now, and cannot be made again.
                faults += [Fault(at_ms + 300, "reset-links", side, parity) for parity in (0, 1)]
        faults.append(Fault(at_ms + rng.randint(300, 3000), "mend"))
    return faults
