"""Dense generators: each builds short scripts that put one mechanism under stress many times.

A script of ../generator.py draws from all features, and so seldom meets a given mechanism at a bad moment. A dense
script starts the smallest topology that has its mechanism, and repeats one round of faults and ``heal``. ``dice`` has
the choices that all share, and each other module has the generators of one subject.
"""

from typing import Final

from cluster.simulation.dense.durable import durable
from cluster.simulation.dense.restarts import restarts

GENERATORS: Final = {
    "dense-restarts": ("a master restarts beside its replica, with each kind of persistence", restarts),
    "dense-durable": ("the members of a durable shard lose power, files and links", durable),
}
"""The description and the generator of each scenario."""
