"""The configuration that a seed draws. Each choice is most often the default of a node.

Use         ``settings = draw(rng, masters) | settings_that_the_scenario_needs``.
Extras      Three names are no directives. The simulation takes them out: ``network_buffer_bytes``; ``spare_replicas``,
            further replicas of the first master; and ``followers``, servers without cluster mode that replicate it.
"""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import Final

from cluster.simulation.machines.server import PLAIN_PORT, Configuration

_LIMIT: Final[Configuration] = {"maxmemory": "1500kb", "repl_backlog_size": "64kb"}

CHOICES: Final[dict[str, list[tuple[int, Configuration]]]] = {
    "persistence": [
        (8, {"appendonly": False}),
        (2, {"appendonly": False, "save": "1 10"}),
        (2, {"appendonly": False, "save": ""}),
        (3, {"appendonly": True}),
        (1, {"appendonly": True, "auto_aof_rewrite_min_size": "2kb", "aof_use_rdb_preamble": False}),
        (3, {"appendonly": True, "appendfsync": "always"}),
        (1, {"appendonly": True, "appendfsync": "no"}),
    ],
    "coverage": [(3, {}), (1, {"cluster_require_full_coverage": False})],
    "migration": [(5, {}), (2, {"spare_replicas": 1}), (1, {"cluster_allow_replica_migration": False})],
    "validity": [(7, {}), (1, {"cluster_replica_validity_factor": 0})],
    "memory": [
        (12, {}),
        *((1, _LIMIT | {"maxmemory_policy": f"volatile-{kind}"}) for kind in ("lru", "lfu", "ttl", "random")),
    ],
    "follower": [(3, {}), (1, {"followers": 1})],
    "sending": [(4, {}), (1, {"repl_diskless_sync_delay": 1}), (2, {"repl_diskless_sync": False})],
    "loading": [(4, {}), (1, {"repl_diskless_load": "swapdb"}), (1, {"repl_diskless_load": "on-empty-db"})],
    "buffers": [(4, {}), (1, {"network_buffer_bytes": 8192})],
    "plain port": [(1, {}), (1, {"cluster_plain_port": PLAIN_PORT})],
}
"""The alternatives of each subject, with their weights."""
WITHOUT_CLUSTER: Final = ("coverage", "migration", "validity", "follower", "plain port")
"""The subjects that only a cluster has."""


def draw(rng: Random, masters: int, *, without: Collection[str] = ()) -> Configuration:
    """Return a configuration for so many shards, 0 without cluster mode. ``without``: subjects to leave out."""
    configuration: Configuration = {}
    for subject, rows in CHOICES.items():
        ((_, choice),) = rng.choices(rows, [weight for weight, _ in rows])
        applies = (masters or subject not in WITHOUT_CLUSTER) and (masters == 1 or subject != "plain port")
        if applies and subject not in without:
            configuration |= choice
    return configuration
