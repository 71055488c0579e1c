"""Dense generators: each builds short scripts that put one mechanism under stress many times.

A script of ../generator.py draws from all features, and so seldom meets a given mechanism at a bad moment. A dense
script starts the smallest topology that has its mechanism, and repeats one round of faults and ``heal``. ``dice`` has
the choices that all share, and each other module has the generators of one subject.
"""

from typing import Final

from cluster.simulation.dense.crashes import crashes
from cluster.simulation.dense.durable import durable
from cluster.simulation.dense.migrations import atomic_migrations, key_migrations
from cluster.simulation.dense.passwords import passwords
from cluster.simulation.dense.replacements import replacements
from cluster.simulation.dense.restarts import restarts
from cluster.simulation.dense.sentinels import sentinels

GENERATORS: Final = {
    "dense-restarts": ("a master restarts beside its replica, with each kind of persistence", restarts),
    "dense-replacements": ("nodes with cluster-members lose their disks, and are replaced", replacements),
    "dense-crashes": ("a master of an ordinary shard crashes, falls silent, or only seems to", crashes),
    "dense-atomic-migrations": ("faults hit each state of an atomic slot migration", atomic_migrations),
    "dense-key-migrations": ("faults hit a key-by-key migration", key_migrations),
    "dense-sentinels": ("Sentinels replace a master while servers and Sentinels fail", sentinels),
    "dense-passwords": ("the password of the cluster bus changes while a node fails", passwords),
    "dense-durable": ("the members of a durable shard lose power, files and links", durable),
}
"""The description and the generator of each scenario."""
