"""The faults of the scenario ``random``, and of those in which racks, links and machines fail."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.keys import SLOTS_WITH_KEYS
from cluster.simulation.faults import FIREWALLS, Fault

if TYPE_CHECKING:
    from cluster.simulation.scenarios import Cluster

_RANDOM_KINDS: Final[list[tuple[int, str, Callable[[Random], int]]]] = [
    # Weight, kind, value.
    (6, "kill", lambda rng: 0),
    (4, "crash-later", lambda rng: rng.randrange(40)),
    (3, "cut-power", lambda rng: 0),
    (2, "cut-power-later", lambda rng: rng.randrange(40)),
    (3, "shut-down", lambda rng: 0),
    (18, "start", lambda rng: 0),
    (6, "stop", lambda rng: rng.randrange(2500)),
    (6, "partition", lambda rng: 0),
    (2, "partition-one-way", lambda rng: 0),
    (3, "cut-link", lambda rng: 0),
    (2, "reject", lambda rng: rng.randrange(len(FIREWALLS))),
    (2, "end-proxy", lambda rng: 0),
    (8, "mend", lambda rng: 0),
    (3, "slow-down", lambda rng: rng.choice((10, 100, 800))),
    (3, "skew-links", lambda rng: rng.choice((10, 100, 800))),
    (2, "lose", lambda rng: rng.choice((2, 10))),
    (2, "duplicate", lambda rng: 10),
    (3, "reset-links", lambda rng: rng.randrange(2)),
    (3, "reset-replication", lambda rng: 0),
    (2, "break-disk", lambda rng: 0),
    (2, "fill-disk", lambda rng: rng.choice((0, 100, 3000))),
    (2, "slow-disk", lambda rng: rng.choice((5, 30, 150))),
    (3, "save-in-background", lambda rng: 0),
    (3, "rewrite", lambda rng: 0),
    (5, "repair-disk", lambda rng: 0),
    (2, "set-clock", lambda rng: rng.choice((-3_600_000, -500, 500, 3_600_000))),
    (4, "new-history", lambda rng: 0),
    (8, "failover", lambda rng: 0),
    (2, "failover-force", lambda rng: 0),
    (6, "move-slot", lambda rng: rng.choice(SLOTS_WITH_KEYS)),
    (2, "open-slot", lambda rng: rng.choice(SLOTS_WITH_KEYS)),
    (2, "bump-epoch", lambda rng: 0),
]
_EVERY_NODE: Final = frozenset({"start", "repair-disk", "save-in-background", "rewrite"})


def random_faults(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, at_ms = [], 300
    weights = [weight for weight, _, _ in _RANDOM_KINDS]
    while at_ms < duration_ms:
        ((_, kind, value),) = rng.choices(_RANDOM_KINDS, weights)
        if kind.startswith("partition"):
            count = rng.randint(1, cluster.nodes // 2)
        elif kind in _EVERY_NODE:
            count = rng.choice((1, cluster.nodes))
        else:
            count = 2 if kind == "cut-link" else 1
        faults.append(Fault(at_ms, kind, tuple(rng.sample(range(cluster.nodes), count)), value(rng)))
        at_ms += rng.choice((10, 50, 100, 300, 600, 1200))
    return faults


def rack_loss(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, racks = [], cluster.racks()
    for at_ms in range(rng.choice((500, 2500)), duration_ms, 6000):
        rack = rng.choice(racks)
        faults += [Fault(at_ms, "cut-power", rack), Fault(at_ms + rng.randint(200, 3000), "start", rack)]
    return faults


def switch_failure(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, racks = [], cluster.racks()
    for at_ms in range(500, duration_ms, 7000):
        rack, mended_ms = rng.choice(racks), at_ms + rng.choice((rng.randint(1000, 4000), 4000))
        faults += [Fault(at_ms, "partition", rack), Fault(mended_ms, "mend")]
        if rng.random() < 0.5:
            # The old master reaches all nodes but its successor. The others have to tell it.
            master = min(rack)  # The first nodes are the masters.
            faults.append(Fault(mended_ms, "cut-link", (master, cluster.replicas_of(master)[0])))
            faults.append(Fault(mended_ms + 2300, "mend"))
    return faults


def restart_without_network(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Kill a master, and start it again in a partition after it was replaced."""
    faults, master = [], rng.randrange(cluster.masters)
    for at_ms in range(500, duration_ms, 8000):
        back_ms = at_ms + rng.randint(1500, 2500)
        faults += [Fault(at_ms, "kill", (master,)), Fault(back_ms, "partition", (master,))]
        faults += [Fault(back_ms, "start", (master,)), Fault(back_ms + rng.randint(2000, 4000), "mend")]
    return faults


def frozen_master(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Stop one master after the other, mostly for longer than an election takes."""
    faults, masters = [], rng.sample(range(cluster.masters), cluster.masters)
    for number, at_ms in enumerate(range(500, duration_ms - 2000, 5000)):
        master, stop_ms = masters[number % len(masters)], rng.choice((800, 2500, 3000, 4500))
        faults.append(Fault(at_ms, "stop", (master,), stop_ms))
        if rng.random() < 0.7:
            # Its clients reach it before the news of its successor does.
            faults += [Fault(at_ms, "partition", (master,)), Fault(at_ms + stop_ms + 200, "mend")]
    return faults


def flapping_link(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, at_ms = [], 300
    one = rng.randrange(cluster.masters)
    others = [*cluster.replicas_of(one), (one + 1) % cluster.masters]
    while at_ms < duration_ms:
        if rng.random() < 0.3:
            # A connection breaks in the middle of a command.
            faults.append(Fault(at_ms, "slow-down", (), 100))
            for _ in range(3):
                at_ms += rng.randint(600, 1000)
                faults.append(Fault(at_ms, "reset-replication", (one,)))
        faults.append(Fault(at_ms, "cut-link", (one, rng.choice(others))))
        at_ms += rng.randint(100, 2500)
        faults.append(Fault(at_ms, "mend"))
        if rng.random() < 0.3:
            faults.append(Fault(at_ms, "reset-links", (one,), rng.randrange(2)))
        at_ms += rng.randint(100, 1000)
    return faults


def old_failure_marks(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Stop the cluster after a master has failed and before it is replaced. Its nodes.conf files name it as failed."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms, 8000):
        master, stopped_ms = rng.randrange(cluster.masters), at_ms + rng.randint(1000, 2000)
        faults += [Fault(at_ms, "delay-vote-requests", (), 6000), Fault(at_ms, "kill", (master,))]
        faults.append(Fault(stopped_ms, "kill-all", tuple(range(cluster.nodes))))
        faults.append(Fault(stopped_ms, "mend"))
        started = rng.sample(range(cluster.nodes), cluster.nodes)
        faults += [Fault(stopped_ms + 100 + rng.randint(0, 300), "start", (node,)) for node in started]
    return faults
