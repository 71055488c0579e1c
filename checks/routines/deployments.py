"""Routines of untidy deployments, made from a seed. deployed_set.py performs them, and promises.py checks them.

The servers of a shard can differ in persistence, share a directory, or have a fixed ``replicaof``. A supervisor stops
them with a timeout, machines start late, and operators copy directories. Only the first shard has replicas, and the
tasks concern that shard, so that a routine needs few processes.

CHECKS.md counts fixed seeds, so a change to the order or the weights of the draws means measuring its table again. From
FIRST_RUNBOOK_SEED on, every second seed draws a runbook, which can also use plain replication.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from checks.routines.runbooks import draw_runbook
from checks.routines.steps import FAILOVER_BEHAVIORS, PERSISTENCE, Routine, Scenario, Shape, Step, step, wait

DURABLE: Final = "deployment-durable"
DEPLOYMENTS: Final = ("deployment", DURABLE)
"""The names of the scenarios. Durable shards have their own, because they have only one failover behaviour."""
TIMEOUTS_MS: Final = (5000, 5000, 15_000)
GAPS_MS: Final = (0, 500, 2500, 4000)
"""The times between the stops or starts of two machines."""
LATENESS_MS: Final = (8000, 28_000)
"""The times by which a late start misses the timeout: enough for one election, or for several."""
SAVES_MS: Final = (3000, 6000, 7000, 12_000)
"""The durations of a large snapshot, which fit into the stop timeout twice, once or not at all, even if a busy
machine adds a quarter."""
STOP_TIMEOUT_MS: Final = 10_000
"""The time between SIGTERM and SIGKILL, as in Docker."""
MASTER: Final = 0
FIRST_RUNBOOK_SEED: Final = 150


def draw_deployment(name: str, seed: int) -> Routine:
    """Return the routine of a seed in one of the DEPLOYMENTS."""
    rng = Random(f"{name} {seed}")
    if name != DURABLE and seed >= FIRST_RUNBOOK_SEED and seed % 2:
        return draw_runbook(rng)
    return _Author(rng, is_durable=name == DURABLE).routine()


def stops_race(routine: Routine, number: int) -> bool:
    """Return whether this step and the next send SIGTERM without a gap, so that chance decides who exits first."""
    return [each.kind for each in routine.steps[number : number + 2]] == ["stop-with-timeout"] * 2


class _Author:
    """The generator of one routine."""

    def __init__(self, rng: Random, *, is_durable: bool) -> None:
        self._rng, self._is_durable = rng, is_durable
        is_cluster = is_durable or rng.random() < 0.6
        shape = Shape(1, 2) if is_durable else Shape(3 if is_cluster else 1, rng.choice((1, 1, 2)), is_lean=True)
        sentinels = 0 if is_cluster else rng.choice((1, 1, 3))
        self._scenario = Scenario((shape,), rng.choice(TIMEOUTS_MS), is_cluster, sentinels)
        self._shape, self._shard = shape, shape.shards()[0]
        self._others = [node for node in range(shape.nodes + sentinels) if node not in self._shard]
        """The other masters, or the Sentinels."""
        self._has_fixed_replicaof = not is_cluster and rng.random() < 0.5
        self._shares_directory = not is_durable and rng.random() < 0.15

    def routine(self) -> Routine:
        """Return one or two tasks, of which the first can be a failover that prepares the second."""
        rng, persistence = self._rng, self._persistence()
        has_own_directory = not self._shares_directory
        tasks: dict[Callable[[], list[Step]], int] = {
            self._restart: 8,
            self._restart_with_large_snapshots: 2,
            self._crash: 2,
            self._drill: 2 if has_own_directory else 8,
            self._run_a_copy: (8 if self._is_durable else 3) * (self._scenario.is_cluster and has_own_directory),
            self._move_to_a_copy: has_own_directory and not self._is_durable,
        }
        earlier: list[Callable[[], list[Step]]] = [self._restart, self._crash, self._drill, self._switch_over]
        steps = [wait(1500)]
        if rng.random() < (0.8 if self._has_fixed_replicaof else 0.4):
            steps += [*rng.choice(earlier)(), step("settle"), step("look-up-roles"), wait(1500)]
        steps += [*rng.choices(list(tasks), list(tasks.values()))[0](), wait(2000)]
        return Routine(
            self._scenario,
            self._shape,
            persistence,
            tuple(each for each in steps if each != wait(0)),
            failover_behavior="hashslot" if self._is_durable else rng.choice(FAILOVER_BEHAVIORS),
            has_fixed_replicaof=self._has_fixed_replicaof,
            shares_directory=self._shares_directory,
            is_durable=self._is_durable,
        )

    def _persistence(self) -> tuple[str, ...]:
        """Return one kind for all servers, or other kinds for the replicas than for the masters."""
        rng, shape = self._rng, self._shape
        if self._is_durable or self._shares_directory:
            return ("synced-aof" if self._is_durable else "rdb",) * shape.nodes
        of_masters = rng.choice(("none", "rdb", "rdb", "aof", "aof"))
        of_replicas = rng.choice(([of_masters], [kind for kind in PERSISTENCE if kind != of_masters]))
        return (of_masters,) * shape.masters + tuple(rng.choices(of_replicas, k=shape.replicas_each))

    # Tasks ------------------------------------------------------------------------------------------------------------

    def _restart(self, stop: str = "") -> list[Step]:
        """Stop the master, its shard or everything, and start them again in any order. One machine can be late."""
        rng = self._rng
        shard = [[node] for node in self._shard]
        everything = [*shard, self._others] if self._others else shard
        machines = rng.choice(([[MASTER]], shard, shard, everything, everything))
        is_quiet = rng.random() < 0.3
        steps = [*[step("pause-clients")] * is_quiet, *self._perhaps_save()]
        steps += self._stops(stop or self._any_stop(), rng.sample(machines, len(machines)))
        steps += [step("resume-clients")] * is_quiet
        order, gap = rng.sample(machines, len(machines)), self._gap()
        pauses = [wait(rng.choice((0, 1000))), *[gap] * (len(order) - 1)]
        if rng.random() < 0.4:
            late = rng.choice(([MASTER], order[-1]))
            order.sort(key=lambda machine: machine == late)
            pauses[-1] = wait(self._scenario.timeout_ms + rng.choice(LATENESS_MS))
        for pause, machine in zip(pauses, order, strict=True):
            steps += [pause, step("start", *machine)]
        return steps

    def _restart_with_large_snapshots(self) -> list[Step]:
        slow_down = Step("slow-down-saves", tuple(self._shard), self._rng.choice(SAVES_MS))
        steps = self._restart("stop-with-timeout")
        steps.insert([each.kind for each in steps].index("stop-with-timeout"), slow_down)
        return steps

    def _crash(self) -> list[Step]:
        """Kill the master, and restart it promptly, as a supervisor does."""
        return [*self._perhaps_save(), step("kill", MASTER), wait(self._rng.choice((0, 1000))), step("start", MASTER)]

    def _drill(self) -> list[Step]:
        """Stop the master, wait until a replica is promoted, and start the old master again."""
        steps = [*self._perhaps_save(), *self._stops(self._any_stop(), [[MASTER]]), step("await-promotion", MASTER)]
        return [*steps, wait(1500), step("start", MASTER)]

    def _switch_over(self) -> list[Step]:
        """Promote a replica. SENTINEL FAILOVER leaves two masters for a while, so the clients pause for it."""
        if self._scenario.is_cluster:
            return [step("make-master", self._rng.choice(self._shard[1:]))]
        steps = [step("sentinel-failover", self._others[0]), step("await-promotion", MASTER), step("await-health")]
        return [step("pause-clients"), *steps, step("resume-clients")]

    def _run_a_copy(self) -> list[Step]:
        """Run a server on a copy of a node's directory, at another address, as for staging or to test a backup."""
        rng, steps = self._rng, []
        for _ in range(rng.randint(1, 3) if self._is_durable else 1):
            node = rng.choice((MASTER, *self._shard))
            steps += [*self._perhaps_save(), step("copy-directory", node), self._gap()]
            steps += [step("declare-restore", node)] * (rng.random() < 0.4)
            steps += [step("start-copy", node), wait(rng.choice((3000, 12_000, 25_000))), step("kill-copy"), wait(1500)]
        return steps

    def _move_to_a_copy(self) -> list[Step]:
        """Move the master to another disk, from a copy that has all its writes."""
        steps = [step("pause-clients"), step("save", MASTER), step("copy-directory", MASTER)]
        steps += [wait(self._rng.choice((1000, 12_000))), *self._stops("stop-with-timeout", [[MASTER]])]
        return [*steps, step("resume-clients"), step("use-copy", MASTER), self._gap(), step("start", MASTER)]

    # Choices ----------------------------------------------------------------------------------------------------------

    def _perhaps_save(self) -> list[Step]:
        """Let some servers reach a save point. Save points fall at different times on different servers."""
        servers = self._shard + self._others * self._scenario.is_cluster
        nodes = self._rng.choice(([], [MASTER], self._shard, servers, [self._rng.choice(servers)]))
        return [step("save", *nodes), wait(1000)] if nodes else []

    def _any_stop(self) -> str:
        return self._rng.choice(("stop-with-timeout",) * 3 + ("kill",) * 2)

    def _stops(self, kind: str, machines: Sequence[Sequence[int]]) -> list[Step]:
        """Stop one machine after the other, without waiting for the previous one to exit."""
        gap = self._gap()
        steps = [each for machine in machines for each in (gap, step(kind, *machine))][1:]
        return steps if kind == "kill" else [*steps, step("await-exit")]

    def _gap(self) -> Step:
        return wait(self._rng.choice(GAPS_MS))
