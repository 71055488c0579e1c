"""Scenarios: faults as an operator knows them, made from a seed.

Role        :data:`SCENARIOS` is the table for ``--scenario``. Each row has a function that returns the faults of one
            run, and the settings with which they matter. The functions are in the folder ``plans``.
            docs/reference/simulator.md tells how to add a row.
Invariants  The faults depend on the seed and on the size of the cluster alone, never on the run. So any part of the
            list can be tried again.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final, TypeAlias

import attrs

from cluster.simulation.faults import Fault
from cluster.simulation.plans import crashes as crash_plans
from cluster.simulation.plans import data as data_plans
from cluster.simulation.plans import elections as election_plans
from cluster.simulation.plans import outages as outage_plans
from cluster.simulation.plans import silence as silence_plans
from cluster.simulation.sentinel import plans as sentinel_plans

Settings: TypeAlias = dict[str, int | bool | str]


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
    load_ms: tuple[int, ...] = (0, 0, 300, 1500)
    """The possible times that a load of a data set takes."""
    cluster: Cluster | None = None
    """The smallest cluster in which it makes sense. None: each seed takes another size."""
    has_sentinels: bool = False
    """True for a master with two replicas and three Sentinels instead of a cluster."""
    has_operator: bool = False
    """True if the faults are a routine (routines.py), and each server has a persistence of its own."""
    duration_ms: int = 6000
    """The time with faults, unless the caller names another."""
    persistence: tuple[str, ...] = ()
    """The persistence of each server in a routine. Empty: the seed chooses it."""
    undrawn: tuple[str, ...] = ("persistence", "coverage", "migration", "validity", "memory", "follower")
    """The subjects of configurations.py that the seed does not draw, because the story depends on them."""


_WATCHFUL: Final[Settings] = {"cluster_node_timeout": 15_000, "cluster_silence_timeout": 1000}

SCENARIOS: Final[dict[str, Scenario]] = {
    "random": Scenario(
        "all kinds of faults and orders, in random order", outage_plans.random_faults, duration_ms=6000, undrawn=()
    ),
    "rack-loss": Scenario(
        "a rack loses its power: a third of the nodes, of different shards",
        outage_plans.rack_loss,
        duration_ms=5000,
        undrawn=(),
    ),
    "switch-failure": Scenario(
        "a rack is cut off, while its clients go on writing", outage_plans.switch_failure, duration_ms=5000, undrawn=()
    ),
    "restart-without-network": Scenario(
        "a master was replaced, and starts again without a network",
        outage_plans.restart_without_network,
        {"cluster_node_timeout": 4000},
        duration_ms=5000,
    ),
    "stale-replica": Scenario(
        "a master fails when its replica has not heard from it for long",
        election_plans.stale_replica,
        {"cluster_node_timeout": 1000, "cluster_replica_validity_factor": 2, "repl_ping_replica_period": 1},
        (0,),
        cluster=Cluster(3, 1),
        duration_ms=5000,
    ),
    "moved-replica": Scenario(
        "a master fails just after it was given a replica of another shard",
        election_plans.moved_replica,
        load_ms=(1500, 3000),
        cluster=Cluster(3, 1),
        duration_ms=4000,
    ),
    "crashes": Scenario(
        "a master crashes again and again, and starts again after a tenth of a second to five seconds",
        crash_plans.crashes,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=4000,
    ),
    "silent-master": Scenario(
        "the machine of a master falls silent, in ordinary shards with a silence timeout",
        silence_plans.silent_master,
        _WATCHFUL,
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=3000,
    ),
    "silent-master-without-heir": Scenario(
        "the same, after the master has served without its replica",
        silence_plans.silent_master_without_heir,
        _WATCHFUL,
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=6500,
    ),
    "false-alarms": Scenario(
        "a switch stalls, packets are lost or processes stand still, and the silence timeout replaces no master",
        silence_plans.false_alarms,
        _WATCHFUL,
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=4500,
    ),
    "random-silence": Scenario(
        "random faults in ordinary shards with a silence timeout",
        outage_plans.random_faults,
        {"cluster_node_timeout": 3000, "cluster_silence_timeout": 500},
        undrawn=(),
    ),
    "crashes-with-rivals": Scenario(
        "a master crashes, gets its role back, and crashes again; another replica must succeed it then",
        crash_plans.crashes_with_rivals,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 2),
        duration_ms=5000,
    ),
    "crashes-without-heir": Scenario(
        "a master crashes and returns, and its replica cannot replace it",
        crash_plans.crashes_without_heir,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=5000,
    ),
    "crashes-without-replicas": Scenario(
        "some or most masters of a cluster without replicas crash and return",
        crash_plans.crashes_without_replicas,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(5, 0),
        duration_ms=5000,
    ),
    "crashes-of-most": Scenario(
        "all masters but one crash and return",
        crash_plans.crashes_of_most,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=5600,
    ),
    "late-news": Scenario(
        "a crashed master returns, and hears late of its successor",
        crash_plans.late_news,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=5000,
    ),
    "firewalls": Scenario(
        "firewalls and proxies refuse connections to processes that run",
        crash_plans.firewalls,
        {"cluster_node_timeout": 15_000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=5000,
    ),
    "frozen-master": Scenario(
        "a master's process stands still for some seconds, and goes on",
        outage_plans.frozen_master,
        duration_ms=5200,
        undrawn=(),
    ),
    "half-the-masters": Scenario(
        "nearly half of the masters die at the same moment",
        election_plans.half_the_masters,
        cluster=Cluster(5, 1),
        duration_ms=4000,
    ),
    "late-votes": Scenario(
        "votes arrive late, when they mean nothing any more",
        election_plans.late_votes,
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=4000,
    ),
    "moved-candidate": Scenario(
        "a replica is given another failed master during its election",
        election_plans.moved_candidate,
        {"appendonly": False, "save": "", "cluster_node_timeout": 1000},
        load_ms=(0,),
        cluster=Cluster(5, 1),
        duration_ms=5000,
    ),
    "late-candidate": Scenario(
        "requests for votes arrive late, when the cluster has changed",
        election_plans.late_candidate,
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=5000,
    ),
    "uninformed-replica": Scenario(
        "a replica wakes after its master was replaced, and is told late",
        election_plans.uninformed_replica,
        load_ms=(0,),
        cluster=Cluster(3, 2),
        duration_ms=5000,
    ),
    "double-takeover": Scenario(
        "an operator lets two replicas take over the same master",
        election_plans.double_takeover,
        cluster=Cluster(3, 2),
        duration_ms=3000,
        undrawn=(),
    ),
    "flapping-link": Scenario(
        "a master's connections to its replicas and to another master come and go",
        outage_plans.flapping_link,
        duration_ms=5000,
        undrawn=(),
    ),
    "rolling-restart": Scenario(
        "all nodes are restarted, one after the other, without an append-only file",
        data_plans.rolling_restart,
        {"appendonly": False},
        (0, 300),
        duration_ms=6000,
        undrawn=(),
    ),
    "planned-failovers": Scenario(
        "masters and replicas swap their roles, and some links are slower than others",
        election_plans.planned_failovers,
        load_ms=(0,),
        duration_ms=5000,
        undrawn=(),
    ),
    "reshard-during-failover": Scenario(
        "slots move while another master is replaced",
        data_plans.reshard_during_failover,
        {"cluster_require_full_coverage": False},
        duration_ms=5000,
        undrawn=(),
    ),
    "old-backups": Scenario(
        "two masters start from backups that are older than the move of a slot",
        data_plans.old_backups,
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=4000,
    ),
    "old-failure-marks": Scenario(
        "the whole cluster is restarted after a master has failed",
        outage_plans.old_failure_marks,
        load_ms=(0, 300),
        duration_ms=5000,
    ),
    "returning-master": Scenario(
        "a stopped master serves again while an election to replace it goes on",
        election_plans.returning_master,
        {"cluster_node_timeout": 2000},
        load_ms=(0,),
        cluster=Cluster(3, 1),
        duration_ms=5000,
    ),
    "lost-cache": Scenario(
        "a cache loses a master, and its replicas come back empty",
        data_plans.lost_cache,
        {"appendonly": False, "save": "", "cluster_node_timeout": 1000, "cluster_replica_validity_factor": 10},
        load_ms=(0,),
        duration_ms=5000,
    ),
    "half-lost-cache": Scenario(
        "a cache loses a master, and one of its replicas comes back empty",
        data_plans.half_lost_cache,
        {"appendonly": False, "save": ""},
        load_ms=(0,),
        cluster=Cluster(3, 2),
        duration_ms=5000,
    ),
    "half-moved-slot": Scenario(
        "a master fails while one of its slots moves", data_plans.half_moved_slot, duration_ms=5000, undrawn=()
    ),
    "disk-full": Scenario(
        "disks are full or read-only while a master fails", data_plans.disk_full, duration_ms=5000, undrawn=()
    ),
    "replica-loading": Scenario(
        "a master fails while its replicas load a snapshot",
        data_plans.replica_loading,
        load_ms=(1000, 4000, 4000),
        duration_ms=4000,
    ),
    "late-replica": Scenario(
        "a replica joins a snapshot that is being written for another one",
        data_plans.late_replica,
        {"repl_diskless_sync": False},
        load_ms=(1600,),
        cluster=Cluster(3, 2),
        duration_ms=3500,
    ),
    "sentinels": Scenario(
        "a master, two replicas and three Sentinels, with all kinds of faults",
        sentinel_plans.all_faults,
        has_sentinels=True,
        duration_ms=5000,
        undrawn=(),
    ),
    "sentinel-crashes": Scenario(
        "a master with Sentinels crashes and returns",
        sentinel_plans.crashes_with_sentinels,
        {"down_after_milliseconds": 30_000, "crash_timeout": 500},
        load_ms=(0,),
        has_sentinels=True,
        duration_ms=2500,
    ),
    "sentinel-disks": Scenario(
        "a master fails while Sentinels cannot save their state, or only slowly",
        sentinel_plans.sentinel_disks,
        load_ms=(0,),
        has_sentinels=True,
        duration_ms=4000,
    ),
    "sentinel-lost-votes": Scenario(
        "Sentinels restart after votes that they could not save",
        sentinel_plans.forgetful_sentinels,
        has_sentinels=True,
        duration_ms=6000,
    ),
    "sentinel-lost-cache": Scenario(
        "a cache with Sentinels loses its master, and its replicas come back empty",
        sentinel_plans.lost_cache_with_sentinels,
        sentinel_plans.CACHE | {"failover_timeout": 2000},
        load_ms=(0,),
        has_sentinels=True,
        duration_ms=3000,
    ),
    "sentinel-empty-master": Scenario(
        "a master with Sentinels comes back empty before they miss it",
        sentinel_plans.empty_master_with_sentinels,
        sentinel_plans.CACHE | {"down_after_milliseconds": 30_000, "min_replicas_to_write": 0},
        load_ms=(0,),
        has_sentinels=True,
        duration_ms=4000,
    ),
    "sentinel-restarts": Scenario(
        "a master with Sentinels restarts within down-after-milliseconds",
        sentinel_plans.restarts_with_sentinels,
        {"down_after_milliseconds": 30_000},
        load_ms=(0,),
        has_sentinels=True,
        duration_ms=3000,
    ),
    "sentinel-stale-replicas": Scenario(
        "a master with Sentinels and a crash timeout restarts while its replicas have no link",
        sentinel_plans.stale_replicas_with_sentinels,
        {"down_after_milliseconds": 30_000, "crash_timeout": 500, "min_replicas_to_write": 0},
        load_ms=(0,),
        has_sentinels=True,
        duration_ms=3000,
    ),
    "sentinel-empty-replicas": Scenario(
        "a master with Sentinels is restarted while its replicas have no data yet",
        sentinel_plans.empty_replicas,
        {"appendonly": False, "repl_diskless_load": "swapdb"},
        load_ms=(0, 300),
        has_sentinels=True,
        duration_ms=3000,
    ),
    "chained-replicas": Scenario(
        "a replica follows another replica, whose master fails or begins again",
        sentinel_plans.chained_replicas,
        {"repl_diskless_load": "swapdb", "failover_timeout": 2000},
        load_ms=(0, 300),
        has_sentinels=True,
        duration_ms=3000,
    ),
}
