"""The scenarios ``tool*``: an operator's tasks for the real tool, most of them with one fault while it works."""

from __future__ import annotations

from random import Random
from typing import Final

import attrs

from cluster.simulation.faults import Fault
from cluster.simulation.operators.routines import step, wait
from cluster.simulation.scenarios import Cluster, Scenario, Settings

TASKS: Final = (
    ("tool-reshard",),
    ("tool-reshard-key-by-key",),
    ("half-move", "tool-fix"),
    ("tool-del-node", "tool-add-node"),
    ("tool-shutdown",),
    ("tool-backup", "tool-restore"),
    ("tool-backup", "tool-reshard", "tool-restore"),
    ("half-move", "tool-backup", "tool-fix", "tool-restore"),
)
FAULTS: Final[dict[str, tuple[int, ...]]] = {
    "kill": (0,),
    "crash-later": (3, 10, 30),
    "cut-power": (0,),
    "shut-down": (0,),
    "stop": (200, 1500),
    "fill-disk": (0, 300),
    "failover": (0,),
    "partition": (0,),
    "reset-links": (0, 1),
    "slow-down": (10, 25),
    "cut-tool": (0,),
    "reset-tool": (0,),
    "kill-tool": tuple(range(40)),
}
"""The faults during a job, with their values."""
JOB_MS: Final = {"tool-shutdown": 850, "tool-reshard": 350, "tool-del-node": 300, "tool-add-node": 400}
"""About the time that a job takes without faults. The others take 200 ms."""


def _job(rng: Random, cluster: Cluster, kind: str) -> list[Fault]:
    first = Fault(0, kind, (rng.randrange(cluster.nodes),), rng.randrange(100))
    if not kind.startswith("tool-"):
        return [first]
    if rng.random() < 0.3:
        return [first, step("tool-finish")]
    (fault,) = rng.choices(list(FAULTS), [3 if name in ("kill", "kill-tool") else 1 for name in FAULTS])
    is_for_replica = fault == "failover" or rng.random() < 0.25
    node = rng.choice(range(cluster.masters, cluster.nodes) if is_for_replica else range(cluster.masters))
    return [
        first,
        wait(0 if fault == "slow-down" else rng.randrange(JOB_MS.get(kind, 200))),
        Fault(0, fault, (node,), rng.choice(FAULTS[fault])),
        wait(rng.choice((100, 100, 400, 1500))),
        Fault(0, "tool-finish", (), 1),
    ]


def _plan(rng: Random, cluster: Cluster, _duration_ms: int) -> list[Fault]:
    tasks, steps = rng.sample(TASKS, rng.choice((1, 2))), []
    for task in tasks:
        for kind in task:
            steps += [*_job(rng, cluster, kind), wait(100)]
    if rng.random() < 0.3 and not any("tool-del-node" in task for task in tasks):
        node = rng.randrange(cluster.nodes)
        copy, put_back = rng.choice(((("copy-data", "back-up"), "restore"), (("copy-data",), "put-data-back")))
        stop = step(rng.choice(("sigterm", "shutdown-now", "kill-all")), node)
        steps = [*(step(kind, node) for kind in copy), *steps, stop, step(put_back, node), step("start", node)]
        steps += [wait(300), step("fix-after-start")]
    return [wait(700), *steps]


_RANDOM: Final = Scenario(
    "an operator uses the real redis-cluster-cli during faults, and restarts nodes from older files",
    _plan,
    load_ms=(0, 0, 200),
    cluster=Cluster(3, 1),
    duration_ms=0,
    undrawn=(),
)
_FINISH: Final = step("tool-finish")


def _story(text: str, settings: Settings, *steps: Fault) -> Scenario:
    return attrs.evolve(_RANDOM, text=text, plan=lambda *_: [wait(500), *steps], settings=settings, load_ms=(0,))


TOOL_SCENARIOS: Final[dict[str, Scenario]] = {
    "tool": _RANDOM,
    "tool-cache": _story(
        "a cache keeps its data over shutdown, and a later crash of a shard brings no old data back",
        {"appendonly": False, "save": ""},
        *(step("tool-shutdown"), _FINISH, wait(700), step("kill-all", 0, 3), step("start", 0), step("expect-empty", 0)),
    ),
    "tool-far-backup": _story(
        "the masters get the orders of a backup at different times",
        {},
        *(step("tool-backup"), Fault(0, "slow-down", (), 25), wait(700), Fault(0, "tool-finish", (), 1)),
        *(step("tool-restore"), _FINISH),
    ),
}
