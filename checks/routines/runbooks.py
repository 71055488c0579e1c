"""Routines that take the roles for fixed, as a written runbook does, and that interrupt a master's restart.

They have the form of those in deployments.py, but the operator never looks up which server is the master.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final

from checks.routines.steps import FAILOVER_BEHAVIORS, PERSISTENCE, Routine, Scenario, Shape, Step, step, wait

TIMEOUT_MS: Final = 15_000
"""Longer than every absence in a runbook, so that Redis keeps its roles."""
MASTER: Final = 0


def draw_runbook(rng: Random) -> Routine:
    """Return a runbook for a cluster, a set with Sentinels, or plain replication."""
    is_cluster, sentinels = rng.choice(((True, 0), (True, 0), (False, 1), (False, 0)))
    shape = Shape(3 if is_cluster else 1, rng.choice((1, 1, 2)), is_lean=True)
    task = rng.choice(list(RUNBOOKS))
    of_masters = rng.choice(RUNBOOKS[task])
    of_replicas = rng.choice(([of_masters], PERSISTENCE))
    persistence = (of_masters,) * shape.masters + tuple(rng.choices(of_replicas, k=shape.replicas_each))
    steps = [wait(1500), *task(rng, shape.shards()[0][1:]), wait(2000)]
    scenario = Scenario((shape,), TIMEOUT_MS, is_cluster, sentinels)
    return Routine(scenario, shape, persistence, tuple(steps), failover_behavior=rng.choice(FAILOVER_BEHAVIORS))


def _stop(*nodes: int) -> list[Step]:
    return [step("stop-with-timeout", *nodes), step("await-exit")]


def _stop_or_kill(rng: Random, node: int) -> list[Step]:
    return rng.choice((_stop(node), [step("kill", node)]))


def _crash_loop(rng: Random, _replicas: list[int]) -> list[Step]:
    """Kill the master three times, the first time also during its start."""
    steps = [
        step("kill", MASTER),
        step("launch", MASTER),
        wait(rng.choice((100, 300, 1000))),
        step("kill-at-once", MASTER),
    ]
    restart = [step("start", MASTER), step("await-health"), wait(1000)]
    return [*steps, *restart, *[step("kill", MASTER), *restart] * 2]


def _interrupt_the_refill(rng: Random, replicas: list[int]) -> list[Step]:
    """Restart the master from an old snapshot, and kill it or a replica while the newer data is on its way."""
    victim = rng.choice((MASTER, replicas[0]))
    steps = [step("save", MASTER), wait(1000), step("pause-clients"), step("save", *replicas)]
    steps += [Step("slow-down-saves", tuple(replicas), 3000), step("kill", MASTER), step("resume-clients")]
    return [*steps, step("launch", MASTER), wait(1500), step("kill-at-once", victim), step("start", victim)]


def _lose_the_files(rng: Random, _replicas: list[int]) -> list[Step]:
    """Start the master without its data files, and later restart it once more."""
    steps = [*_stop_or_kill(rng, MASTER), step("lose-data-files", MASTER), step("start", MASTER), step("await-health")]
    return [*steps, wait(1000), *_stop_or_kill(rng, MASTER), step("start", MASTER)]


def _roll(rng: Random, replicas: list[int]) -> list[Step]:
    """Restart each server as soon as the one before is in sync."""
    order = rng.choice(([*replicas, MASTER], [MASTER, *replicas]))
    return [each for node in order for each in (*_stop(node), step("start", node), step("await-health"))]


def _retire_a_replica(rng: Random, replicas: list[int]) -> list[Step]:
    """Restart the master, and then empty the server that the inventory lists as its replica."""
    steps = [*_stop_or_kill(rng, MASTER), wait(3000), step("start", MASTER), step("settle")]
    return [*steps, step("try-to-flush", replicas[0]), step("shutdown-nosave", replicas[0]), step("start", replicas[0])]


def _crash_with_lagging_replicas(_rng: Random, replicas: list[int]) -> list[Step]:
    """Save and kill the master while its last writes wait in its own buffers."""
    steps = [step("suspend", *replicas), step("fill-links", MASTER), wait(1000), step("pause-clients")]
    steps += [step("save", MASTER), step("kill-at-once", MASTER), step("resume", *replicas), step("resume-clients")]
    return [*steps, wait(3000), step("start", MASTER)]


def _restore_under_writes(rng: Random, _replicas: list[int]) -> list[Step]:
    """Give the master a backup after an accident, while its replicas run and clients keep trying."""
    steps = [step("back-up", MASTER), wait(500), step("flush", MASTER), wait(500), *_stop(MASTER)]
    return [*steps, step("put-snapshot-back", MASTER), wait(rng.choice((200, 5000))), step("start", MASTER)]


def _flush_without_replicas(rng: Random, replicas: list[int]) -> list[Step]:
    """Delete all keys while the replicas are down, and restart the master before they return."""
    steps = [*_stop(*replicas), step("pause-clients"), step("flush", MASTER), *_stop(MASTER), step("resume-clients")]
    return [*steps, step("start", MASTER), wait(rng.choice((200, 2500))), step("start", *replicas)]


RUNBOOKS: Final[dict[Callable[[Random, list[int]], list[Step]], tuple[str, ...]]] = {
    _crash_loop: PERSISTENCE,
    _interrupt_the_refill: ("none", "rdb"),
    _lose_the_files: ("rdb", "aof"),
    _roll: PERSISTENCE,
    _retire_a_replica: PERSISTENCE,
    _crash_with_lagging_replicas: ("rdb", "aof"),
    _restore_under_writes: ("rdb", "aof"),  # Without persistence, the backup is the master's own last snapshot.
    _flush_without_replicas: PERSISTENCE,
}
"""Each task, with the kinds of persistence that its master can have."""
