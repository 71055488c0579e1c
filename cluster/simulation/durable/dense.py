"""The plan of the scenario ``durable-dense``: faults 5 to 800 ms apart that follow a master and hit groups.

Each seed draws a cluster, its files, and a few of the THEMES. A run with few kinds of faults repeats each of them
often, and so reaches states that an even mixture of all kinds does not.
"""

from __future__ import annotations

from random import Random
from typing import Final, NamedTuple

from cluster.simulation import configurations
from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.faults import Fault
from cluster.simulation.scenarios import Cluster, Settings

DENSE: Final = "durable-dense"
LOAD_MS: Final = (0, 100, 300, 600)
GAPS_MS: Final = (5, 5, 20, 50, 50, 200, 200, 400, 800)

_SHAPES: Final[list[tuple[int, tuple[str, ...], int]]] = [
    # Weight, durable-writes of each shard, replicas of each master.
    (20, ("yes",), 2),
    (2, ("yes",), 1),
    (4, ("yes",), 3),
    (4, ("yes",), 4),
    (2, ("yes", "yes"), 2),
    (1, ("yes", "no"), 2),
    (1, ("yes", "no", "no"), 2),
]
_FILES: Final[list[Settings]] = [
    {"appendfsync": "always"},
    {"appendfsync": "always"},
    {"appendfsync": "always"},
    {"appendfsync": "everysec"},
    {"appendonly": False, "save": ""},
    {"appendonly": False},
]
_DRAWN: Final = ("coverage", "memory", "sending", "loading", "buffers", "plain port")
"""The subjects of configurations.py that a seed draws."""
_SETTINGS: Final[Settings] = {
    "durable_writes": "yes",
    "cluster_allow_replica_migration": False,
    "cluster_blacklist_ttl": 2,
}


class Row(NamedTuple):
    """A kind of fault in a theme."""

    kind: str
    target: str
    """A key of the table in :func:`_nodes`."""
    values: tuple[int, ...] = (0,)


_RECKLESS: Final = (0, 0, 0, 1)
_REPAIRS: Final = [Row("start", "all"), Row("start", "all"), Row("mend", "none")]
THEMES: Final[dict[str, list[Row]]] = {
    "power": [
        Row("cut-power", "group"),
        Row("cut-power", "group"),
        Row("cut-power-later", "group", (0, 1, 2, 3, 5, 8, 20)),
        Row("start", "all"),
        Row("start", "group"),
    ],
    "processes": [
        Row("kill-all", "group"),
        Row("shut-down", "group"),
        Row("crash-later", "one", (0, 1, 2, 3, 5, 8, 20)),
        Row("stop", "one", (100, 400, 1200)),
        Row("start", "all"),
    ],
    "partitions": [
        Row("partition", "group"),
        Row("partition-one-way", "one"),
        Row("cut-link", "pair"),
        Row("reject", "one", (0, 1, 2)),
        Row("mend", "none"),
    ],
    "delays": [
        Row("skew-links", "none", (10, 100, 400)),
        Row("slow-down", "none", (20, 100)),
        Row("reset-links", "one"),
    ],
    "copies": [Row("new-history", "master"), Row("damage-snapshot", "replica"), Row("reset-replication", "one")],
    "disks": [Row("break-disk", "one"), Row("fill-disk", "one", (0, 100, 1000)), *[Row("repair-disk", "all")] * 3],
    "slow disks": [Row("slow-disk", "group", (0, 0, 5, 30))],
    "saves": [Row("save-in-background", "group"), Row("rewrite", "group")],
    "failovers": [Row("failover", "replica"), Row("failover-force", "replica"), Row("failover-force", "group")],
    "takeovers": [Row("take-over", "replica"), Row("take-over", "one")],
    "forgetting": [Row("forget", "pair"), Row("meet", "one", (0, 1, 2)), Row("join", "all")],
    "new nodes": [
        Row("replace-machine", "one", _RECKLESS),
        Row("replace-disk", "one", _RECKLESS),
        Row("forget-dead", "group"),
        Row("set-config-epoch", "all", (1, 50)),
        *[Row("join", "all")] * 3,
    ],
    "resets": [
        Row("reset-soft", "one", _RECKLESS),
        Row("reset-hard", "one", _RECKLESS),
        Row("change-shard", "replica"),
        Row("forget-dead", "all"),
        *[Row("join", "all")] * 2,
    ],
    "slots": [
        Row("delete-slot", "one"),
        Row("flush-slots", "one"),
        Row("add-slots", "master"),
        Row("bump-epoch", "one"),
        Row("save-config", "one"),
    ],
    "modes": [Row("set-durable-writes", "one", (0, 1)), Row("set-durable-writes", "master", (0, 1, 1))],
    "settings": [
        Row("set-node-timeout", "group", (500, 1000, 2000)),
        Row("set-crash-timeout", "group", (0, 100, 500)),
        Row("set-no-failover", "one", (0, 1)),
    ],
    "files": [
        Row("appendonly-no", "one"),
        Row("appendonly-yes", "group", (0, 300, 1500)),
        Row("appendfsync", "one", (0, 1)),
    ],
    "commands": [Row("fail-command", "replica", (100,))],
    "deletes": [Row("delete-keys", "master", (10, 50)), Row("flush-shard", "master")],
    "moves": [Row("reshard", "any", tuple(BUSY_SLOTS))],
}
_WITH_MOVES: Final = ("power", "processes", "partitions", "delays", "copies", "failovers")
"""The themes that moves of slots are known to survive."""


def choose_cluster(rng: Random) -> tuple[Cluster, tuple[str, ...], Settings]:
    """Return the size of a cluster, the value of ``durable-writes`` in each shard, and the other settings."""
    _, modes, replicas = rng.choices(_SHAPES, [weight for weight, _, _ in _SHAPES])[0]
    drawn = configurations.draw(rng, len(modes), without=configurations.CHOICES.keys() - _DRAWN)
    return Cluster(len(modes), replicas), modes, drawn | _SETTINGS | rng.choice(_FILES)


def plan(rng: Random, cluster: Cluster, duration_ms: int, *, may_move: bool = False) -> list[Fault]:
    """Return the faults of one run. ``may_move``: the cluster has durable shards with ``appendfsync always`` alone."""
    if may_move and rng.random() < 0.3:
        themes = ["moves", *rng.sample(_WITH_MOVES, 2)]
    else:
        themes = rng.sample([name for name in THEMES if name != "moves"], rng.randint(2, 6))
    rows = _REPAIRS + [row for name in themes for row in THEMES[name]]
    # The monotonic clocks of two nodes differ by less than a sixth.
    faults = [Fault(0, "clock-rate", (node,), rng.choice((0, 0, 80, 160))) for node in range(cluster.nodes)]
    at_ms = 0
    while at_ms < duration_ms:
        kind, target, values = row = rng.choice(rows)
        if kind == "fail-command":
            rows.remove(row)  # Each further failure doubles the pause before a replica's next synchronisation.
        value = rng.randrange(cluster.masters) if kind == "change-shard" else rng.choice(values)
        shard = rng.choice((0, 0, rng.randrange(cluster.masters)))
        faults += [Fault(at_ms, "focus", (), shard), Fault(at_ms, kind, _nodes(rng, cluster, target), value)]
        at_ms += rng.choice(GAPS_MS)
    return faults


def _nodes(rng: Random, cluster: Cluster, target: str) -> tuple[int, ...]:
    """Return the nodes of a fault. After the fault ``focus``, node 0 is a master, and its replicas follow."""
    shard = tuple(range(1 + cluster.replicas_each))
    one, replica = (rng.choice(shard),), (rng.choice(shard[1:]),)
    choices: dict[str, list[tuple[int, ...]]] = {
        "none": [()],
        "master": [(0,)],
        "replica": [replica],
        "one": [(0,), one, one],
        "pair": [tuple(rng.sample(shard, 2))],
        "group": [(0,), (0,), one, (0, *replica), shard[1:], shard],
        "any": [(rng.randrange(cluster.nodes),)],
        "all": [tuple(range(cluster.nodes))],
    }
    return rng.choice(choices[target])
