"""The table of all steps. A step is a function of the world, its machines and its values.

A step that yields waits (flow.py), or takes no time, can run in the background.
"""

from __future__ import annotations

from typing import Final

from cluster.simulation.operator import advice, backups, commands, job, membership, recovery, routines, slots
from cluster.simulation.steps import (
    beginnings,
    disks,
    durable,
    expectations,
    flow,
    members,
    moves,
    network,
    orders,
    processes,
    sentinels,
    sharing,
)

_MODULES: Final = (
    *(beginnings, flow, processes, network, disks, orders, expectations),
    *(durable, moves, sentinels, members, sharing),
    *(commands, advice, job, slots, membership, routines, backups, recovery),
)
STEPS: Final = {name: step for module in _MODULES for name, step in module.STEPS.items()}
assert len(STEPS) == sum(len(module.STEPS) for module in _MODULES), "two steps have one name"
