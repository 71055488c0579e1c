"""Scenarios: faults as an operator knows them, made from a seed.

Role        :data:`SCENARIOS` is the table for ``--scenario``. Each row has a function that returns the faults of one
            run, and the settings with which they matter. docs/simulation.md tells how to add a row.
Invariants  The faults depend on the seed and on the size of the cluster alone, never on the run. So any part of the
            list can be tried again.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final, TypeAlias

import attrs

from cluster.simulation.data_set import SLOTS_WITH_KEYS
from cluster.simulation.faults import FIREWALLS, Fault
from cluster.slots.hashing import SLOT_COUNT

Settings: TypeAlias = dict[str, int | bool | str]

CRASH_OUTAGE_MS: Final = 1500
"""A master that has crashed is replaced within this time, and one that has returned serves within it."""


@attrs.frozen
class Cluster:
    """The size of a simulated cluster. Its first nodes are the masters; the others replicate them in turn."""

    masters: int
    replicas_each: int

    @property
    def nodes(self) -> int:
        return self.masters * (1 + self.replicas_each)

    def replicas_of(self, master: int) -> list[int]:
        """Return the first replicas of a master."""
        return list(range(self.masters + master, self.nodes, self.masters))

    def racks(self) -> list[tuple[int, ...]]:
        """Return three racks. No rack has two nodes of a shard, if there are at most two replicas for each master."""
        racks: list[list[int]] = [[], [], []]
        for master in range(self.masters):
            for place, node in enumerate((master, *self.replicas_of(master))):
                racks[(master + place) % 3].append(node)
        return [tuple(rack) for rack in racks]


Planner: TypeAlias = Callable[[Random, Cluster, int], list[Fault]]
"""Returns the faults for a random source, a cluster, and the duration in milliseconds."""


@attrs.frozen
class Scenario:
    """A row of the table."""

    text: str
    plan: Planner
    settings: Settings = attrs.field(factory=dict)
    load_ms: tuple[int, ...] = (0, 3000)
    """The possible times that a load of a data set takes."""
    cluster: Cluster | None = None
    """The smallest cluster in which it makes sense. None: each seed takes another size."""
    has_sentinels: bool = False
    """True for a master with two replicas and three Sentinels instead of a cluster."""
    has_operator: bool = False
    """True if the faults are a routine (routines.py), and each server has a persistence of its own."""
    duration_ms: int = 20_000
    """The time with faults, unless the caller names another."""
    persistence: tuple[str, ...] = ()
    """The persistence of each server in a routine. Empty: the seed chooses it."""


# -- the scenarios --------------------------------------------------------------------------------------

_RANDOM_KINDS: Final[list[tuple[int, str, Callable[[Random], int]]]] = [
    # Weight, kind, value.
    (6, "kill", lambda rng: 0),
    (4, "crash-later", lambda rng: rng.randrange(40)),
    (3, "cut-power", lambda rng: 0),
    (14, "start", lambda rng: 0),
    (6, "stop", lambda rng: rng.randrange(3000)),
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
    (4, "repair-disk", lambda rng: 0),
    (2, "set-clock", lambda rng: rng.choice((-3_600_000, -500, 500, 3_600_000))),
    (4, "new-history", lambda rng: 0),
    (8, "failover", lambda rng: 0),
    (2, "failover-force", lambda rng: 0),
    (4, "move-slot", lambda rng: rng.randrange(SLOT_COUNT)),
    (2, "open-slot", lambda rng: rng.choice(SLOTS_WITH_KEYS)),
    (2, "bump-epoch", lambda rng: 0),
]
_EVERY_NODE: Final = frozenset({"start", "repair-disk"})


def _random(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, at_ms = [], 0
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
        at_ms += rng.choice((10, 100, 500, 1000, 2000, 4000))
    return faults


def _rack_loss(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, racks = [], cluster.racks()
    for at_ms in range(1000, duration_ms, 12_000):
        rack = rng.choice(racks)
        faults += [Fault(at_ms, "cut-power", rack), Fault(at_ms + rng.randint(200, 8000), "start", rack)]
    return faults


def _switch_failure(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, racks = [], cluster.racks()
    for at_ms in range(1000, duration_ms, 10_000):
        rack, mended_ms = rng.choice(racks), at_ms + rng.randint(1000, 6000)
        faults += [Fault(at_ms, "partition", rack), Fault(mended_ms, "mend")]
        if rng.random() < 0.5:
            # The old master reaches all nodes but its successor. The others have to tell it.
            master = min(rack)  # The first nodes are the masters.
            faults.append(Fault(mended_ms, "cut-link", (master, cluster.replicas_of(master)[0])))
            faults.append(Fault(mended_ms + 3500, "mend"))
    return faults


def _restart_without_network(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Kill a master, and start it again in a partition after it was replaced."""
    faults, master = [], rng.randrange(cluster.masters)
    for at_ms in range(1000, duration_ms, 20_000):
        back_ms = at_ms + rng.randint(10_000, 13_000)
        faults += [Fault(at_ms, "kill", (master,)), Fault(back_ms, "partition", (master,))]
        faults += [Fault(back_ms, "start", (master,)), Fault(back_ms + rng.randint(2000, 5000), "mend")]
    return faults


def _stale_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Cut a replica off from its master for a long time, and then let the master fail."""
    faults, master = [], rng.randrange(cluster.masters)
    replica = cluster.replicas_of(master)[0]
    for at_ms in range(1000, duration_ms, 20_000):
        failed_ms = at_ms + rng.randint(9000, 12_000)
        faults += [Fault(at_ms, "cut-link", (master, replica)), Fault(failed_ms, "kill", (master,))]
        faults += [Fault(failed_ms, "mend"), Fault(failed_ms + 5000, "start", (master,))]
    return faults


def _moved_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Give a master that has lost its replicas one of another shard, and let it fail before that one has its data."""
    faults = []
    for at_ms in range(1000, duration_ms, 16_000):
        master, other = rng.sample(range(cluster.masters), 2)
        shard = (master, *cluster.replicas_of(master))
        faults.append(Fault(at_ms, "kill-all", shard[1:]))
        faults.append(Fault(at_ms + 500, "replicate", (cluster.replicas_of(other)[0], master)))
        faults.append(Fault(at_ms + 500 + rng.randint(50, 1000), "kill-all", shard[:1]))
        faults.append(Fault(at_ms + 10_000, "start", shard))
    return faults


def _crashes(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash the master of a shard again and again. It starts again before or after its replica takes over."""
    faults, master = [], rng.randrange(cluster.masters)
    shard = (master, *cluster.replicas_of(master))
    slot = master * SLOT_COUNT // cluster.masters + 1
    for at_ms in range(1000, duration_ms - 2000, 8000):
        faults.append(Fault(at_ms, "crash", shard, rng.choice((100, 300, 500, 600, 700, 1000, 3000, 5000))))
        faults.append(Fault(at_ms + CRASH_OUTAGE_MS, "expect-service", (), slot))
    return faults


def _crashes_with_rivals(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """Crash the master of a shard three times. One replica is away at first, and the first successor at last."""
    master = rng.randrange(cluster.masters)
    first, second = cluster.replicas_of(master)[:2]
    faults = [Fault(500, "stop", (second,), 9000), Fault(13_000, "stop", (first,), 4000)]
    for at_ms in (1000, 6000, 14_000):
        faults.append(Fault(at_ms, "crash", (master, first), 2000))
        faults.append(Fault(at_ms + CRASH_OUTAGE_MS, "expect-service", (), master * SLOT_COUNT // cluster.masters + 1))
    return faults


def _crashes_without_heir(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash a master while its replica is stopped. When it is back, it serves, and so do the others."""
    faults = []
    for at_ms in range(1000, duration_ms - 7000, 10_000):
        master, back_ms = rng.randrange(cluster.masters), rng.randint(600, 4000)
        faults.append(Fault(at_ms, "crash", (master,), back_ms))
        # In the last round the replica first reports that it was in step, so the master is marked as FAIL. The replica
        # starts an election when it goes on, and a master that restarts after a lost election waits longer.
        delay_ms = 350 if at_ms + 10_000 >= duration_ms - 7000 else -100
        faults.append(Fault(at_ms + delay_ms, "stop", tuple(cluster.replicas_of(master)), 7000))
        for slot in SLOTS_WITH_KEYS:
            faults.append(Fault(at_ms + back_ms + CRASH_OUTAGE_MS, "expect-service", (), slot))
        faults.append(Fault(at_ms + 7900, "expect-owner", (master,), master * SLOT_COUNT // cluster.masters + 1))
    return faults


def _crashes_without_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash one master, or all but one, in a cluster without replicas. The others go on serving."""
    faults = []
    for at_ms in range(1000, duration_ms - 5000, 8000):
        survivor, back_ms = rng.randrange(cluster.masters), rng.randint(600, 4000)
        crashed = tuple(node for node in range(cluster.masters) if node != survivor)
        faults.append(Fault(at_ms, "crash", crashed[: rng.choice((1, len(crashed)))], back_ms))
        survivors_slot = survivor * SLOT_COUNT // cluster.masters + 1
        faults.append(Fault(at_ms + back_ms, "expect-service", (), survivors_slot))
        for slot in SLOTS_WITH_KEYS:
            faults.append(Fault(at_ms + back_ms + CRASH_OUTAGE_MS, "expect-service", (), slot))
    return faults


def _crashes_of_most(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash all masters but one. That one stops only if they do not return soon, and none can be replaced meanwhile."""
    faults, masters = [], range(cluster.masters)
    for at_ms in range(1000, duration_ms - 2500, 2500):
        survivor, back_ms = rng.choice(masters), rng.choice((100, 200, 300, 700, 1000))
        faults.append(Fault(at_ms, "crash", tuple(node for node in masters if node != survivor), back_ms))
        if back_ms < 500:
            survivors_slot = survivor * SLOT_COUNT // cluster.masters + 1
            faults += [Fault(at_ms + ms, "expect-service", (), survivors_slot) for ms in range(0, 1000, 100)]
        for slot in SLOTS_WITH_KEYS:
            faults.append(Fault(at_ms + back_ms + CRASH_OUTAGE_MS - 100, "expect-service", (), slot))
    return faults


def _late_news(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a crashed master return without a connection to its successor. The others tell it late."""
    faults = []
    for at_ms in range(1000, duration_ms, 9000):
        master = rng.randrange(cluster.masters)
        shard = (master, cluster.replicas_of(master)[0])
        faults += [Fault(at_ms, "crash", shard, 1200), Fault(at_ms + 1100, "cut-link", shard)]
        faults.append(Fault(at_ms + 1100, "delay-updates", (), rng.randint(500, 1000)))
        faults.append(Fault(at_ms + 5000, "mend"))
    return faults


def _crashes_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Crash the master, which returns before the Sentinels notice it or after they have replaced it."""
    faults = []
    for at_ms in range(1000, duration_ms - 2000, 30_000):  # The old master is converted to a replica after ten seconds.
        faults.append(Fault(at_ms, "crash", (0, 1, 2), rng.choice((100, 200, 5000, 8000))))
        faults.append(Fault(at_ms + CRASH_OUTAGE_MS, "expect-service"))
    return faults


def _firewalls(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Refuse the connections of some nodes, though all processes run. The proxy of a master ends too."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 9000):
        side = tuple(rng.sample(range(cluster.nodes), rng.randint(1, cluster.nodes // 2)))
        if rng.random() < 0.5:
            faults.append(Fault(at_ms, "end-proxy", (rng.randrange(cluster.masters),)))
        else:
            faults.append(Fault(at_ms, "reject", side, rng.randrange(len(FIREWALLS))))
            if rng.random() < 0.5:
                # Idle connections notice nothing. So some end now, and cannot be made again.
                faults += [Fault(at_ms + 300, "reset-links", side, parity) for parity in (0, 1)]
        faults.append(Fault(at_ms + rng.randint(300, 8000), "mend"))
    return faults


def _frozen_master(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Stop one master after the other, mostly for longer than an election takes."""
    masters = rng.sample(range(cluster.masters), cluster.masters)
    return [
        Fault(at_ms, "stop", (masters[number % len(masters)],), rng.choice((800, 2500, 5500, 5500)))
        for number, at_ms in enumerate(range(1000, duration_ms, 6000))
    ]


def _half_the_masters(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Kill as many first nodes at once as leave a majority of masters. With exactly half, nothing could be elected."""
    faults, everything = [], tuple(range(cluster.nodes))
    for round_number, at_ms in enumerate(range(1000, duration_ms, 10_000)):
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
            faults += [Fault(at_ms + 900 + 100 * step, "bump-epoch", (rest[step % 2],)) for step in range(12)]
        if rng.random() < 0.3:
            # An operator does not wait. All replicas request votes in the same epoch then, and not in turn.
            heirs = tuple((node + cluster.masters) % cluster.nodes for node in killed)
            faults.append(Fault(at_ms + 300, "failover-force", heirs))
        faults += [Fault(at_ms, "kill-all", killed), Fault(at_ms + rng.randint(200, 7000), "start", killed)]
        faults.append(Fault(at_ms + 8000, "mend"))
    return faults


def _late_votes(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Delay votes until their voter has failed too, or until the candidate follows another master.

    The replica of the failed master requests votes 1000 to 1300 ms after the failure, and again 4000 ms later.
    """
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 18_000):
        master, voter, other = rng.sample(range(cluster.masters), 3)
        faults.append(Fault(at_ms, "kill", (master,)))
        if rng.random() < 0.6:
            # The votes for the first election arrive during the second one.
            faults.append(Fault(at_ms, "delay-votes", (), 4800))
            faults.append(Fault(at_ms + rng.randint(1500, 2700), "kill", (voter,)))
        else:
            # The votes arrive while the replica is to replace its next master.
            replica = cluster.replicas_of(master)[0]
            faults.append(Fault(at_ms, "delay-votes", (), 1500))
            faults.append(Fault(at_ms + 1650, "replicate", (replica, other)))
            faults.append(Fault(at_ms + 1900, "failover-force", (replica,)))
        faults += [Fault(at_ms + 10_000, "mend"), Fault(at_ms + 15_000, "start", (master, voter))]
    return faults


def _moved_candidate(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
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
        *(Fault(9000, "mend"), Fault(9000, "start", lost)),
    ]


def _late_candidate(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Delay requests for votes until the failed master is back, or until the cluster has newer epochs."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 18_000):
        master, *others = rng.sample(range(cluster.masters), 3)
        back_ms = at_ms + 15_000
        faults.append(Fault(at_ms, "kill", (master,)))
        faults.append(Fault(at_ms, "delay-vote-requests", (), rng.randint(2300, 4800)))
        if rng.random() < 0.5:
            back_ms = at_ms + rng.randint(2000, 3500)
        else:
            faults += [Fault(at_ms + 1300 + 400 * step, "bump-epoch", (others[step % 2],)) for step in range(8)]
        faults += [Fault(at_ms + 10_000, "mend"), Fault(back_ms, "start", (master,))]
    return faults


def _uninformed_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Stop a replica while another one replaces their master, and let it wait long for the news."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 18_000):
        master = rng.randrange(cluster.masters)
        replica, successor = cluster.replicas_of(master)[:2]
        faults.append(Fault(at_ms, "cut-link", (replica, successor)))
        faults.append(Fault(at_ms, "delay-updates", (), 3000))
        faults.append(Fault(at_ms, "kill", (master,)))
        faults.append(Fault(at_ms, "stop", (replica,), rng.randint(4500, 7000)))
        faults += [Fault(at_ms + 11_000, "mend"), Fault(at_ms + 15_000, "start", (master,))]
    return faults


def _double_takeover(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Order both replicas of a failed master to replace it without a vote. Both take the same epoch."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 12_000):
        master = rng.randrange(cluster.masters)
        faults.append(Fault(at_ms, "kill", (master,)))
        faults.append(Fault(at_ms + rng.randint(100, 1000), "failover-takeover", tuple(cluster.replicas_of(master))))
        faults.append(Fault(at_ms + 8000, "start", (master,)))
    return faults


def _chained_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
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


def _sentinel_disks(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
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


def _lost_cache_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the replicas without their data, and let the master stay away until one has replaced it."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 19_000):
        absent, *others = rng.sample(range(3), 3) if at_ms > 1000 else range(3)
        back_ms = at_ms + rng.randint(100, 3000)
        faults += [Fault(at_ms, "kill-all", (0, 1, 2)), Fault(back_ms, "start", tuple(others))]
        faults += [Fault(at_ms + 18_000, "expect-service"), Fault(at_ms + 18_000, "start", (absent,))]
    return faults


def _empty_master_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master without its data, before the Sentinels miss it. One replica may come back empty too."""
    servers = rng.choice(((0,), (0, 1), (0, 2)))
    faults = [Fault(2000, "kill-all", servers), Fault(2000 + rng.randint(100, 3000), "start", servers)]
    return [*faults, Fault(12_000, "expect-writes", (), 10_100)]


def _restarts_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master within down-after-milliseconds. Its last writes may not have reached a replica."""
    killed_ms = rng.randint(2000, 3000)
    return [
        *(Fault(killed_ms - 300, "cut-link", (0, index)) for index in (1, 2)),
        *(Fault(killed_ms, "shut-down", (0,)), Fault(killed_ms, "reset-replication", (1, 2))),
        *(Fault(killed_ms + rng.randint(1000, 5000), "start", (0,)), Fault(9000, "mend")),
        Fault(12_000, "expect-writes", (), 1),
    ]


def _stale_replicas_with_sentinels(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart the master while one replica or both have had no link to it for seconds."""
    stale = rng.choice(((1,), (2,), (1, 2)))
    killed_ms = rng.randint(3000, 6000)
    return [
        *(Fault(1000, "reset-replication", stale), *(Fault(1000, "cut-link", (0, index)) for index in stale)),
        *(Fault(killed_ms, "crash", (0,), 2000), Fault(killed_ms + 3000, "mend")),
        Fault(killed_ms + 6000, "expect-writes", (), 6100),
    ]


def _empty_replicas(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart both replicas without a file, and the master with one before they have its data."""
    killed_ms = rng.randint(1400, 1800)
    return [
        *(Fault(1000, "kill-all", (1, 2)), Fault(1010, "start", (1, 2))),
        *(Fault(killed_ms, "shut-down", (0,)), Fault(killed_ms + 100, "start", (0,))),
    ]


def _flapping_link(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    faults, at_ms = [], 1000
    one = rng.randrange(cluster.masters)
    others = [*cluster.replicas_of(one), (one + 1) % cluster.masters]
    while at_ms < duration_ms:
        if rng.random() < 0.3:
            # A connection breaks in the middle of a command.
            faults.append(Fault(at_ms, "slow-down", (), 100))
            for _ in range(4):
                at_ms += rng.randint(600, 1000)
                faults.append(Fault(at_ms, "reset-replication", (one,)))
        faults.append(Fault(at_ms, "cut-link", (one, rng.choice(others))))
        at_ms += rng.randint(100, 2500)
        faults.append(Fault(at_ms, "mend"))
        if rng.random() < 0.3:
            faults.append(Fault(at_ms, "reset-links", (one,), rng.randrange(2)))
        at_ms += rng.randint(100, 2500)
    return faults


def _rolling_restart(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart one node after the other. Before a master, let a replica take over, as operators do; or forget that."""
    faults, at_ms = [], 2000
    order = [node for master in range(cluster.masters) for node in (*cluster.replicas_of(master), master)]
    while at_ms < duration_ms:
        for node in order:
            replicas = cluster.replicas_of(node) if node < cluster.masters else []
            if replicas and rng.random() < 0.7:
                if rng.random() < 0.5:
                    faults.append(Fault(at_ms, "slow-down", (), 100))
                    at_ms += 500
                    if rng.random() < 0.5:
                        # The replica has to catch up before it takes over.
                        faults.append(Fault(at_ms, "reset-replication", (node,)))
                        at_ms += rng.randint(0, 200)
                faults += [Fault(at_ms, "failover", (replicas[0],)), Fault(at_ms + 2500, "mend")]
                at_ms += 3000
            elif replicas:
                # The replica lacks the master's last writes. After the start, the backlog does not have them either.
                faults += [Fault(at_ms - 200, "slow-down", (), 100), Fault(at_ms, "reset-replication", (node,))]
            faults.append(Fault(at_ms, "shut-down", (node,)))
            at_ms += rng.choice((100, 500, 3000))
            faults += [Fault(at_ms, "mend"), Fault(at_ms, "start", (node,))]
            at_ms += rng.choice((1500, 4000))
    return [fault for fault in faults if fault.at_ms < duration_ms]


def _planned_failovers(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let masters and replicas swap their roles, while messages on one link overtake those on another."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 3000):
        master = rng.randrange(cluster.masters)
        faults.append(Fault(at_ms, "skew-links", (), rng.choice((5, 50, 300))))
        # One of them is the master by now, and refuses.
        faults += [Fault(at_ms + 300, "failover", (node,)) for node in (master, cluster.replicas_of(master)[0])]
    return faults


def _reshard_during_failover(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Move slots between two masters while a third one fails and is replaced."""
    faults: list[Fault] = []
    for at_ms in range(2000, duration_ms, 20_000):
        victim, target, third = rng.sample(range(cluster.masters), 3)
        # Both masters choose the same epoch.
        faults.append(Fault(at_ms + 14_000, "bump-epoch", (third, cluster.replicas_of(victim)[0])))
        faults.append(Fault(at_ms, "kill", (victim,)))
        if rng.random() < 0.5:
            for step in range(12):
                slot, moved_ms = rng.choice(SLOTS_WITH_KEYS), at_ms + 200 * step + rng.randrange(200)
                faults.append(Fault(moved_ms, "move-slot-now", (target,), slot))
        else:
            # Old messages of a master arrive after newer ones that took another connection. Often the target does not
            # know the epoch of the source yet.
            faults += [Fault(at_ms, "slow-down", (), 500), Fault(at_ms + 9000, "mend")]
            moved_ms = at_ms
            for step in range(12):
                moved_ms += rng.choice((10, 100, 700))
                new_owner, source = ((target, third), (third, target))[step % 2]
                slot = rng.choice([slot for slot in SLOTS_WITH_KEYS if slot * cluster.masters // SLOT_COUNT == source])
                faults.append(Fault(moved_ms, "move-slot-now", (new_owner,), slot))
        faults.append(Fault(at_ms + 12_000, "start", (victim,)))
    return faults


def _old_backups(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Move a slot, and start both masters from backups that are older than the move.

    The target returns first, with its old epoch and without the slot. The source returns within the crash timeout,
    and gets the slot back. Or the target fails again before it hears of its newer epoch, and its replica, which knows
    of the move, takes over.
    """
    target = rng.randrange(cluster.masters - 1)  # The last master has the greatest epoch, and would keep it.
    source = rng.choice([master for master in range(cluster.masters) if master != target])
    slot = rng.choice([slot for slot in SLOTS_WITH_KEYS if slot * cluster.masters // SLOT_COUNT == source])
    both, back_ms = (source, target), 4000 + rng.randint(200, 400)
    faults = [
        *(Fault(1000, "back-up", both), Fault(1500, "move-slot", (target,), slot)),
        *(Fault(4000, "kill-all", both), Fault(4000, "restore", both)),
        *(Fault(4000, "start", (target,)), Fault(back_ms, "start", (source,))),
    ]
    if rng.random() < 0.5:
        faults += [Fault(3900, "delay-updates", (), 1000), Fault(4900, "kill-all", (target,)), Fault(4900, "mend")]
    return faults


def _old_failure_marks(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Stop the cluster after a master has failed and before it is replaced. Its nodes.conf files name it as failed."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 14_000):
        master, stopped_ms = rng.randrange(cluster.masters), at_ms + rng.randint(2000, 4000)
        faults += [Fault(at_ms, "delay-vote-requests", (), 6000), Fault(at_ms, "kill", (master,))]
        faults.append(Fault(stopped_ms, "kill-all", tuple(range(cluster.nodes))))
        faults.append(Fault(stopped_ms, "mend"))
        started = rng.sample(range(cluster.nodes), cluster.nodes)
        faults += [Fault(stopped_ms + 100 + rng.randint(0, 300), "start", (node,)) for node in started]
    return faults


def _returning_master(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a stopped master return and serve before the requests for votes to replace it arrive."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 18_000):
        faults.append(Fault(at_ms, "stop", (rng.randrange(cluster.masters),), rng.randint(5500, 6500)))
        faults.append(Fault(at_ms, "delay-vote-requests", (), rng.randint(5500, 7500)))
        faults.append(Fault(at_ms + 16_000, "mend"))
    return faults


def _lost_cache(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart all replicas of a master without data, and let the master stay away until one has replaced it."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 18_000):
        master = rng.randrange(cluster.masters)
        replicas = tuple(cluster.replicas_of(master))
        faults.append(Fault(at_ms, "kill-all", (master, *replicas)))
        back_ms = at_ms + rng.randint(100, 3000)
        faults += [Fault(back_ms + rng.randint(0, 500), "start", (replica,)) for replica in replicas]
        faults.append(Fault(back_ms + 9500, "expect-service", (), master * SLOT_COUNT // cluster.masters + 1))
        faults.append(Fault(back_ms + 10_000, "start", (master,)))
    return faults


def _half_lost_cache(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart one replica of a cache without data, and let the master fail before that one has the data again."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 18_000):
        master = rng.randrange(cluster.masters)
        victim, other = rng.sample(cluster.replicas_of(master), 2)
        # The other one has the data, and learns late that the master has failed.
        faults += [Fault(at_ms, "kill-all", (master, victim)), Fault(at_ms, "stop", (other,), rng.randint(900, 1500))]
        faults += [Fault(at_ms + 100, "start", (victim,)), Fault(at_ms + 12_000, "start", (master,))]
    return faults


def _half_moved_slot(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a master fail while one of its slots moves to another one. Often that move is finished later."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 9000):
        source, target = rng.sample(range(cluster.masters), 2)
        slot = rng.choice([slot for slot in SLOTS_WITH_KEYS if slot * cluster.masters // SLOT_COUNT == source])
        faults.append(Fault(at_ms, "open-slot", (target,), slot))
        faults.append(Fault(at_ms + rng.randint(0, 500), rng.choice(("kill", "partition")), (source,)))
        if rng.random() < 0.5:
            faults.append(Fault(at_ms + rng.randint(2500, 6000), "move-slot-now", (target,), slot))
        faults += [Fault(at_ms + 6000, "mend"), Fault(at_ms + rng.randint(6000, 8000), "start", (source,))]
    return faults


def _disk_full(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Fill disks, also of masters that are to vote, and let another master fail meanwhile."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 13_000):
        full = tuple(rng.sample(range(cluster.nodes), rng.randint(1, max(1, cluster.nodes // 3))))
        victim = rng.randrange(cluster.nodes)
        faults.append(Fault(at_ms, "break-disk", full))
        faults.append(Fault(at_ms + rng.randint(0, 3000), "kill", (victim,)))
        faults.append(Fault(at_ms + rng.randint(4000, 9000), "repair-disk", full))
        faults.append(Fault(at_ms + rng.randint(9000, 12_000), "start", (victim,)))
    return faults


def _late_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a replica ask for a snapshot while one is being written for another replica."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 6000):
        master = rng.randrange(cluster.masters)
        faults.append(Fault(at_ms, "new-history", (master,)))
        faults.append(
            Fault(at_ms + rng.randint(100, 700), "reset-replication", (rng.choice(cluster.replicas_of(master)),))
        )
    return faults


def _replica_loading(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let the replicas of a master load its data set again, and let the master fail before, during or after that."""
    faults: list[Fault] = []
    for at_ms in range(1000, duration_ms, 14_000):
        master = rng.randrange(cluster.masters)
        shard = (master, *cluster.replicas_of(master))
        faults.append(Fault(at_ms, "new-history", shard))
        faults.append(Fault(at_ms + rng.randint(400, 2500), "failover-force", shard[1:]))  # Refused while they load.
        fails_ms, back_ms = at_ms + rng.randint(0, 3000), at_ms + rng.randint(5000, 11_000)
        if rng.random() < 0.5:
            # The load fails at its end, and there is no master then from which the replica could load again.
            faults.append(Fault(at_ms, "damage-snapshot", shard[1:]))
            faults.append(Fault(at_ms + 12_400, "failover-force", shard[1:2]))
            fails_ms, back_ms = at_ms + rng.randint(2300, 4000), at_ms + 13_500
        faults.append(Fault(fails_ms, rng.choice(("kill", "cut-power", "partition")), shard[:1]))
        if rng.random() < 0.5:
            some = tuple(rng.sample(shard[1:], rng.randint(1, len(shard) - 1)))
            faults.append(Fault(at_ms + rng.choice((100, 1000, 6000)), "reset-replication", some))
        faults += [Fault(back_ms, "mend"), Fault(back_ms, "start", shard)]
    return faults


SCENARIOS: Final[dict[str, Scenario]] = {
    "random": Scenario("all kinds of faults and orders, in random order", _random),
    "rack-loss": Scenario("a rack loses its power: a third of the nodes, of different shards", _rack_loss),
    "switch-failure": Scenario("a rack is cut off, while its clients go on writing", _switch_failure),
    "restart-without-network": Scenario(
        "a master was replaced, and starts again without a network",
        _restart_without_network,
        {"cluster_node_timeout": 4000},
    ),
    "stale-replica": Scenario(
        "a master fails when its replica has not heard from it for long",
        _stale_replica,
        {"cluster_node_timeout": 1000, "cluster_replica_validity_factor": 2, "repl_ping_replica_period": 1},
        (0,),
        cluster=Cluster(3, 1),
    ),
    "moved-replica": Scenario(
        "a master fails just after it was given a replica of another shard",
        _moved_replica,
        load_ms=(3000, 6000),
        cluster=Cluster(3, 1),
    ),
    "crashes": Scenario(
        "a master crashes again and again, and starts again after a tenth of a second to five seconds",
        _crashes,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "crashes-with-rivals": Scenario(
        "a master crashes, gets its role back, and crashes again; another replica must succeed it then",
        _crashes_with_rivals,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 2),
    ),
    "crashes-without-heir": Scenario(
        "a master crashes and returns, and its replica cannot replace it",
        _crashes_without_heir,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "crashes-without-replicas": Scenario(
        "some or most masters of a cluster without replicas crash and return",
        _crashes_without_replicas,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(5, 0),
    ),
    "crashes-of-most": Scenario(
        "all masters but one crash and return",
        _crashes_of_most,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "late-news": Scenario(
        "a crashed master returns, and hears late of its successor",
        _late_news,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "firewalls": Scenario(
        "firewalls and proxies refuse connections to processes that run",
        _firewalls,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "frozen-master": Scenario("a master's process stands still for some seconds, and goes on", _frozen_master),
    "half-the-masters": Scenario(
        "nearly half of the masters die at the same moment", _half_the_masters, cluster=Cluster(5, 1)
    ),
    "late-votes": Scenario(
        "votes arrive late, when they mean nothing any more", _late_votes, load_ms=(0,), cluster=Cluster(3, 1)
    ),
    "moved-candidate": Scenario(
        "a replica is given another failed master during its election",
        _moved_candidate,
        {"appendonly": False, "save": "", "cluster_node_timeout": 1000},
        load_ms=(0,),
        cluster=Cluster(5, 1),
    ),
    "late-candidate": Scenario(
        "requests for votes arrive late, when the cluster has changed",
        _late_candidate,
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "uninformed-replica": Scenario(
        "a replica wakes after its master was replaced, and is told late",
        _uninformed_replica,
        load_ms=(0,),
        cluster=Cluster(3, 2),
    ),
    "double-takeover": Scenario(
        "an operator lets two replicas take over the same master", _double_takeover, cluster=Cluster(3, 2)
    ),
    "flapping-link": Scenario(
        "a master's connections to its replicas and to another master come and go",
        _flapping_link,
    ),
    "rolling-restart": Scenario(
        "all nodes are restarted, one after the other, without an append-only file",
        _rolling_restart,
        {"appendonly": False},
        (0, 1000),
    ),
    "planned-failovers": Scenario(
        "masters and replicas swap their roles, and some links are slower than others", _planned_failovers, load_ms=(0,)
    ),
    "reshard-during-failover": Scenario(
        "slots move while another master is replaced",
        _reshard_during_failover,
        {"cluster_require_full_coverage": False},
    ),
    "old-backups": Scenario(
        "two masters start from backups that are older than the move of a slot",
        _old_backups,
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "old-failure-marks": Scenario(
        "the whole cluster is restarted after a master has failed", _old_failure_marks, load_ms=(0, 300)
    ),
    "returning-master": Scenario(
        "a stopped master serves again while an election to replace it goes on",
        _returning_master,
        {"cluster_node_timeout": 4000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
    ),
    "lost-cache": Scenario(
        "a cache loses a master, and its replicas come back empty",
        _lost_cache,
        {"appendonly": False, "save": "", "cluster_node_timeout": 1000, "cluster_replica_validity_factor": 10},
        load_ms=(0,),
    ),
    "half-lost-cache": Scenario(
        "a cache loses a master, and one of its replicas comes back empty",
        _half_lost_cache,
        {"appendonly": False, "save": ""},
        load_ms=(0,),
        cluster=Cluster(3, 2),
    ),
    "half-moved-slot": Scenario("a master fails while one of its slots moves", _half_moved_slot),
    "disk-full": Scenario("disks are full or read-only while a master fails", _disk_full),
    "replica-loading": Scenario(
        "a master fails while its replicas load a snapshot", _replica_loading, load_ms=(1000, 6000, 9000)
    ),
    "late-replica": Scenario(
        "a replica joins a snapshot that is being written for another one",
        _late_replica,
        {"repl_diskless_sync": False},
        load_ms=(3000,),
        cluster=Cluster(3, 2),
    ),
    "sentinels": Scenario(
        "a master, two replicas and three Sentinels, with all kinds of faults",
        _random,
        {"crash_timeout": 500},
        has_sentinels=True,
    ),
    "sentinel-crashes": Scenario(
        "a master with Sentinels crashes and returns",
        _crashes_with_sentinels,
        {"down_after_milliseconds": 30_000, "crash_timeout": 500},
        load_ms=(0,),
        has_sentinels=True,
    ),
    "sentinel-disks": Scenario(
        "a master fails while Sentinels cannot save their state, or only slowly", _sentinel_disks, has_sentinels=True
    ),
    "sentinel-lost-cache": Scenario(
        "a cache with Sentinels loses its master, and its replicas come back empty",
        _lost_cache_with_sentinels,
        {"appendonly": False, "save": ""},
        load_ms=(0,),
        has_sentinels=True,
    ),
    "sentinel-empty-master": Scenario(
        "a master with Sentinels comes back empty before they miss it",
        _empty_master_with_sentinels,
        {"appendonly": False, "save": "", "down_after_milliseconds": 30_000, "min_replicas_to_write": 0},
        load_ms=(0,),
        has_sentinels=True,
    ),
    "sentinel-restarts": Scenario(
        "a master with Sentinels restarts within down-after-milliseconds",
        _restarts_with_sentinels,
        {"down_after_milliseconds": 30_000},
        load_ms=(0,),
        has_sentinels=True,
    ),
    "sentinel-stale-replicas": Scenario(
        "a master with Sentinels and a crash timeout restarts while its replicas have no link",
        _stale_replicas_with_sentinels,
        {"down_after_milliseconds": 30_000, "crash_timeout": 500, "min_replicas_to_write": 0},
        load_ms=(0,),
        has_sentinels=True,
    ),
    "sentinel-empty-replicas": Scenario(
        "a master with Sentinels is restarted while its replicas have no data yet",
        _empty_replicas,
        {"appendonly": False},
        load_ms=(3000,),
        has_sentinels=True,
    ),
    "chained-replicas": Scenario(
        "a replica follows another replica, whose master fails or begins again",
        _chained_replicas,
        {"repl_diskless_load": "swapdb"},
        has_sentinels=True,
    ),
}
