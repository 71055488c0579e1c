"""The faults of the scenarios that put data at risk: restarts, backups, loads, and slots that move key by key."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from cluster.simulation.clients.keys import SLOTS_WITH_KEYS
from cluster.simulation.faults import Fault
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.scenarios import Cluster


def rolling_restart(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart one node after the other. Before a master, let a replica take over, as operators do; or forget that."""
    faults, at_ms = [], 300
    masters = rng.sample(range(cluster.masters), cluster.masters)
    order = [node for master in masters for node in (*cluster.replicas_of(master), master)]
    while at_ms < duration_ms:
        for node in order:
            replicas = cluster.replicas_of(node) if node < cluster.masters else []
            if replicas and rng.random() < 0.7:
                if rng.random() < 0.7:
                    faults.append(Fault(at_ms, "slow-down", (), 100))
                    at_ms += 300
                    if rng.random() < 0.5:
                        # The replica has to catch up before it takes over.
                        faults.append(Fault(at_ms, "reset-replication", (node,)))
                        at_ms += rng.randint(0, 200)
                faults += [Fault(at_ms, "failover", (replicas[0],)), Fault(at_ms + 1000, "mend")]
                at_ms += 1100
            elif replicas:
                # The replica lacks the master's last writes. After the start, the backlog does not have them either.
                faults += [Fault(at_ms - 200, "slow-down", (), 100), Fault(at_ms, "reset-replication", (node,))]
            faults.append(Fault(at_ms, "shut-down", (node,)))
            at_ms += rng.choice((100, 300, 1500 if replicas else 100))
            faults += [Fault(at_ms, "mend"), Fault(at_ms, "start", (node,))]
            at_ms += rng.choice((300, 1200))
    return [fault for fault in faults if fault.at_ms < duration_ms]


def reshard_during_failover(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Move slots between two masters while a third one fails and is replaced."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms, 10_000):
        victim, target, third = rng.sample(range(cluster.masters), 3)
        # Both masters choose the same epoch.
        faults.append(Fault(at_ms + 5000, "bump-epoch", (third, cluster.replicas_of(victim)[0])))
        faults.append(Fault(at_ms, "kill", (victim,)))
        if rng.random() < 0.5:
            for step in range(12):
                slot, moved_ms = rng.choice(SLOTS_WITH_KEYS), at_ms + 200 * step + rng.randrange(200)
                faults.append(Fault(moved_ms, "move-slot-now", (target,), slot))
        else:
            # Old messages of a master arrive after newer ones that took another connection. Often the target does not
            # know the epoch of the source yet.
            faults += [Fault(at_ms, "slow-down", (), 500), Fault(at_ms + 4000, "mend")]
            moved_ms = at_ms
            for step in range(12):
                moved_ms += rng.choice((10, 100, 500))
                new_owner, source = ((target, third), (third, target))[step % 2]
                slot = rng.choice([slot for slot in SLOTS_WITH_KEYS if slot * cluster.masters // SLOT_COUNT == source])
                faults.append(Fault(moved_ms, "move-slot-now", (new_owner,), slot))
        faults.append(Fault(at_ms + 4500, "start", (victim,)))
    return faults


def old_backups(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Move a slot, and start both masters from backups that are older than the move.

    The target returns first, with its old epoch and without the slot. The source returns within the crash timeout,
    and gets the slot back. Or the target fails again before it hears of its newer epoch, and its replica, which knows
    of the move, takes over. If it returned before that, the source would have come first, which needs an operator.
    """
    target = rng.randrange(cluster.masters - 1)  # The last master has the greatest epoch, and would keep it.
    source = rng.choice([master for master in range(cluster.masters) if master != target])
    slot = rng.choice([slot for slot in SLOTS_WITH_KEYS if slot * cluster.masters // SLOT_COUNT == source])
    both, back_ms = (source, target), 2000 + rng.randint(200, 400)
    faults = [
        *(Fault(500, "back-up", both), Fault(1000, "move-slot", (target,), slot)),
        *(Fault(2000, "kill-all", both), Fault(2000, "restore", both)),
        *(Fault(2000, "start", (target,)), Fault(back_ms, "start", (source,))),
    ]
    if rng.random() < 0.5:
        faults += [Fault(1900, "delay-updates", (), 1000), Fault(2900, "kill-all", (target,)), Fault(2900, "mend")]
        faults.append(Fault(2900, "await-successor", (target,), target * SLOT_COUNT // cluster.masters + 1))
    return faults


def lost_cache(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart all replicas of a master without data, and let the master stay away until one has replaced it."""
    faults: list[Fault] = []
    for at_ms in range(300, duration_ms, 12_000):
        master = rng.randrange(cluster.masters)
        replicas = tuple(cluster.replicas_of(master))
        faults.append(Fault(at_ms, "kill-all", (master, *replicas)))
        back_ms = at_ms + rng.randint(100, 500)
        faults += [Fault(back_ms + rng.randint(0, 500), "start", (replica,)) for replica in replicas]
        faults.append(Fault(back_ms + 8000, "expect-service", (), master * SLOT_COUNT // cluster.masters + 1))
        faults.append(Fault(back_ms + 8000, "start", (master,)))
    return faults


def half_lost_cache(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Restart one replica of a cache without data, and let the master fail before that one has the data again."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms, 10_000):
        master = rng.randrange(cluster.masters)
        victim, other = rng.sample(cluster.replicas_of(master), 2)
        # The other one has the data, and learns late that the master has failed.
        faults += [Fault(at_ms, "kill-all", (master, victim)), Fault(at_ms, "stop", (other,), rng.randint(900, 1500))]
        faults += [Fault(at_ms + 100, "start", (victim,)), Fault(at_ms + 5000, "start", (master,))]
    return faults


def half_moved_slot(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a master fail while one of its slots moves to another one. Often that move is finished later."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms, 6000):
        source, target = rng.sample(range(cluster.masters), 2)
        slot = rng.choice([slot for slot in SLOTS_WITH_KEYS if slot * cluster.masters // SLOT_COUNT == source])
        faults.append(Fault(at_ms, "open-slot", (target,), slot))
        faults.append(Fault(at_ms + rng.randint(0, 500), rng.choice(("kill", "partition")), (source,)))
        if rng.random() < 0.5:
            faults.append(Fault(at_ms + rng.randint(2500, 3500), "move-slot-now", (target,), slot))
        faults += [Fault(at_ms + 4000, "mend"), Fault(at_ms + rng.randint(4000, 4500), "start", (source,))]
    return faults


def disk_full(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Fill disks, also of masters that are to vote, and let another master fail meanwhile."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms, 6000):
        full = tuple(rng.sample(range(cluster.nodes), rng.randint(1, max(1, cluster.nodes // 3))))
        victim = rng.randrange(cluster.nodes)
        faults.append(Fault(at_ms, rng.choice(("break-disk", "fill-disk")), full, rng.choice((0, 100, 3000))))
        faults.append(Fault(at_ms + rng.randint(0, 1000), rng.choice(("save-in-background", "rewrite")), full))
        faults.append(Fault(at_ms + rng.randint(0, 1500), "kill", (victim,)))
        faults.append(Fault(at_ms + rng.randint(2000, 3500), "repair-disk", full))
        faults.append(Fault(at_ms + rng.randint(3500, 4500), "start", (victim,)))
    return faults


def late_replica(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let a replica ask for a snapshot while one is being written for another replica."""
    faults: list[Fault] = []
    for at_ms in range(500, duration_ms - 2000, 4000):
        master = rng.randrange(cluster.masters)
        faults.append(Fault(at_ms, "new-history", (master,)))
        faults.append(
            Fault(at_ms + rng.randint(50, 400), "reset-replication", (rng.choice(cluster.replicas_of(master)),))
        )
    return faults


def replica_loading(rng: Random, cluster: Cluster, duration_ms: int) -> list[Fault]:
    """Let the replicas of a master load its data set again, and let the master fail before, during or after that."""
    faults: list[Fault] = []
    for at_ms in range(1200, duration_ms, 8000):
        master = rng.randrange(cluster.masters)
        shard = (master, *cluster.replicas_of(master))
        faults.append(Fault(at_ms, "new-history", shard))
        faults.append(Fault(at_ms + rng.randint(200, 2000), "failover-force", shard[1:]))  # Refused while they load.
        fails_ms, back_ms = at_ms + rng.randint(700, 1500), at_ms + rng.randint(3000, 4000)
        if rng.random() < 0.5:
            # The load fails at its end, and there is no master then from which the replica could load again.
            faults.append(Fault(at_ms, "damage-snapshot", shard[1:]))
            faults.append(Fault(at_ms + 4000, "failover-force", shard[1:2]))
            fails_ms, back_ms = at_ms + rng.randint(1100, 1500), at_ms + 4500
        faults.append(Fault(fails_ms, rng.choice(("kill", "cut-power", "partition")), shard[:1]))
        if rng.random() < 0.5:
            some = tuple(rng.sample(shard[1:], rng.randint(1, len(shard) - 1)))
            faults.append(Fault(at_ms + rng.choice((100, 500, 2000)), "reset-replication", some))
        faults += [Fault(back_ms, "mend"), Fault(back_ms, "start", shard)]
    return faults
