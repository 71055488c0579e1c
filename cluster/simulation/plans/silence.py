"""The faults of the scenarios in which machines fall silent, or only seem to. Node 0 is a master."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from cluster.simulation.faults import Fault

if TYPE_CHECKING:
    from cluster.simulation.scenarios import Cluster

SILENCE_OUTAGE_MS: Final = 1500
"""A master whose machine has fallen silent is replaced within this time."""
_SILENCES: Final = ("partition", "partition-one-way", "cut-power")


def _false_alarm(rng: Random, cluster: Cluster) -> list[Fault]:
    """Return faults that end after three seconds, and must not replace node 0."""
    at_ms, nodes = rng.randrange(200, 300), tuple(range(cluster.nodes))
    stalled_switch = [
        *[Fault(at_ms, "partition", (node,)) for node in nodes],
        Fault(at_ms + 2000, "mend"),
        Fault(at_ms + 2000, "partition", (0,)),  # The others meet each other first.
        Fault(at_ms + 2500, "mend"),
    ]
    stopped_observers = [
        Fault(at_ms, "partition", (0,)),
        Fault(at_ms + 210, "stop-all", nodes[1:], 2000),
        Fault(at_ms + 2450, "mend"),
    ]
    busy_master = [Fault(at_ms, "stop", (0,), 2500)]
    late_retransmissions = [Fault(at_ms, "stall-links", (0,), 2500)]
    lost_packets = [Fault(at_ms, "lose", (), 5), Fault(at_ms + 2500, "mend")]
    return rng.choice((stalled_switch, stopped_observers, busy_master, late_retransmissions, lost_packets))


def durable_silence(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """Silence the master of a durable shard, in a shard of five together with a replica."""
    at_ms, replicas = rng.randrange(200, 400), cluster.replicas_of(0)
    lost = (0, *rng.sample(replicas, rng.randrange(len(replicas) // 2)))
    return [
        Fault(at_ms, rng.choice(_SILENCES), lost),
        Fault(at_ms + SILENCE_OUTAGE_MS, "expect-commits", tuple(node for node in replicas if node not in lost)),
        Fault(at_ms + SILENCE_OUTAGE_MS, "expect-cut-off", (0,)),
    ]


def durable_false_alarms(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    return [*_false_alarm(rng, cluster), Fault(4000, "expect-commits", (0,)), Fault(4000, "expect-first-term", (0,))]


def silent_master(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """Silence a master. Its replica serves soon, and no other node does."""
    at_ms = rng.randrange(200, 400)
    return [
        Fault(at_ms, rng.choice(_SILENCES), (0,)),
        Fault(at_ms + SILENCE_OUTAGE_MS, "expect-owner", tuple(cluster.replicas_of(0)), 0),
    ]


def silent_master_without_heir(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    """Cut a master off that has served without its replica for some seconds. It keeps its role."""
    at_ms = rng.randrange(2400, 3000)
    return [
        Fault(0, "cut-link", (0, cluster.replicas_of(0)[0])),
        Fault(at_ms, "partition", (0,)),
        Fault(at_ms + 2000, "mend"),
        Fault(at_ms + 3500, "expect-owner", (0,), 0),
    ]


def false_alarms(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    return [*_false_alarm(rng, cluster), Fault(4500, "expect-owner", (0,), 0)]
