"""Routines of an operator, made from a seed: stops and starts in any order, restores, and links that are down.

operated_set.py performs the steps of a routine on real processes, each after the one before.

A routine begins with a healthy set, whose processes are the masters, their replicas in turn, and the Sentinels. It ends
with all processes started and all links repaired.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Final, NamedTuple

PERSISTENCE: Final = ("none", "rdb", "aof")
STOPS: Final = {"sigterm": 4, "shutdown": 3, "kill-all": 4, "shutdown-save": 1, "shutdown-nosave": 1, "shutdown-now": 1}
"""The ways to end a process, with their weights."""
SHORT_PAUSES_MS: Final = (0, 0, 200, 700, 1500)
"""Pauses on both sides of the crash timeout, and below the node timeout."""
PATIENCE_MS: Final = 800
"""Of the pauses that can outlast the timeout, a fifth do so with a timeout of four seconds."""


class Scenario(NamedTuple):
    """A kind of routines."""

    timeout_ms: int
    """The node timeout, or the down-after time of the Sentinels."""
    sentinels: int = 0
    """The number of Sentinels. 0: the servers are a cluster."""


SCENARIOS: Final = {
    "operator": Scenario(15_000),
    "operator-short-timeout": Scenario(4000),
    "operator-sentinels": Scenario(30_000, sentinels=3),
    "operator-sentinels-short-timeout": Scenario(4000, sentinels=3),
}


class Shape(NamedTuple):
    """The number of shards, and their size."""

    masters: int
    replicas_each: int

    @property
    def nodes(self) -> int:
        return self.masters * (1 + self.replicas_each)


class Step(NamedTuple):
    """An action on the processes with these indexes, or a pause."""

    kind: str
    nodes: tuple[int, ...] = ()
    duration_ms: int = 0


class Routine(NamedTuple):
    """A set of processes, and what an operator does with them."""

    scenario: Scenario
    shape: Shape
    persistence: tuple[str, ...]
    """The persistence of each server."""
    steps: tuple[Step, ...]


def step(kind: str, *nodes: int) -> Step:
    """Return a step for these processes."""
    return Step(kind, nodes)


def wait(duration_ms: int) -> Step:
    """Return a pause."""
    return Step("wait", (), duration_ms)


def draw_routine(name: str, seed: int) -> Routine:
    """Return the routine of a seed in one of the SCENARIOS."""
    scenario, rng = SCENARIOS[name], Random(f"{name} {seed}")
    shape = Shape(1, 2) if scenario.sentinels else Shape(3, rng.choice((1, 1, 2)))
    steps = tuple(each for each in _Operator(rng, shape, scenario).routine() if each != wait(0))
    return Routine(scenario, shape, _persistence(rng, shape), steps)


def _persistence(rng: Random, shape: Shape) -> tuple[str, ...]:
    """Return one kind of persistence for all servers, one for each role, or one for each server."""
    of_masters, of_replicas = rng.choices(PERSISTENCE, k=2)
    by_role = (of_masters,) * shape.masters + (of_replicas,) * (shape.nodes - shape.masters)
    return rng.choice(((of_masters,) * shape.nodes, by_role, by_role, tuple(rng.choices(PERSISTENCE, k=shape.nodes))))


class _Operator:
    """The author of one routine, which is mostly about one shard."""

    def __init__(self, rng: Random, shape: Shape, scenario: Scenario) -> None:
        self._rng = rng
        self._timeout_ms = scenario.timeout_ms
        self._master = rng.randrange(shape.masters)
        self._replicas = list(range(shape.masters + self._master, shape.nodes, shape.masters))
        self._everything = list(range(shape.nodes + scenario.sentinels))
        self._usual_stop = self._any_stop()

    def routine(self) -> list[Step]:
        """Return the steps."""
        rng, shard = self._rng, [self._master, *self._replicas]
        steps = [wait(600)]
        if rng.random() < 0.3:
            steps += [step("save", *shard), wait(500)]
        cut = rng.sample(self._replicas, rng.randint(1, len(self._replicas))) if rng.random() < 0.3 else []
        if cut:
            steps += [step("link-down", *cut), wait(2 * self._timeout_ms if self._is_patient() else 1500)]
        tasks: list[Callable[[], list[Step]]] = [
            lambda: self._restart([self._master]),
            lambda: self._restart(shard),
            lambda: self._restart(self._everything),
            lambda: self._restart(rng.sample(self._everything, rng.randint(2, 4))),
            lambda: self._roll(rng.choice((shard, self._everything))),
            self._restore,
        ]
        steps += [*rng.choice(tasks)(), wait(2000)]
        return [*steps, step("link-up", *cut)] if cut else steps

    def _restart(self, nodes: Sequence[int]) -> list[Step]:
        """Stop all these nodes, then start them."""
        steps = []
        for group in self._in_any_order(nodes):
            steps += [self._stop(*group), self._short_pause()]
        steps[-1] = self._any_pause()
        for number, group in enumerate(self._in_any_order(nodes)):
            steps += [step("start", *group), self._short_pause() if number else self._any_pause()]
        return steps

    def _roll(self, nodes: Sequence[int]) -> list[Step]:
        """Restart one node after the other. An impatient operator does not wait until a replica has its data."""
        steps = []
        for node in self._rng.sample(nodes, len(nodes)):
            steps += [self._stop(node), self._short_pause(), step("start", node), wait(self._rng.choice((200, 2000)))]
        return steps

    def _restore(self) -> list[Step]:
        """Make a backup, lose all keys by accident, and start the master from the backup."""
        master = self._master
        accident = [step("copy-data", master), wait(500), step("flush", master), wait(500)]
        stopped = self._rng.choice(([master], [*self._replicas, master]))
        steps = [*accident, *(step(self._rng.choice(("sigterm", "shutdown")), node) for node in stopped)]
        steps += [step("put-data-back", master), self._any_pause()]
        return steps + [step("start", node) for node in reversed(stopped)]

    def _in_any_order(self, nodes: Sequence[int]) -> list[list[int]]:
        """Return groups of nodes: all at once, or each alone with masters first, with replicas first, or at random."""
        singles = [[node] for node in sorted(nodes)]
        return self._rng.choice(([list(nodes)], singles, singles[::-1], self._rng.sample(singles, len(singles))))

    def _any_stop(self) -> str:
        return self._rng.choices(list(STOPS), list(STOPS.values()))[0]

    def _stop(self, *nodes: int) -> Step:
        return step(self._usual_stop if self._rng.random() < 0.7 else self._any_stop(), *nodes)

    def _short_pause(self) -> Step:
        return wait(self._rng.choice(SHORT_PAUSES_MS))

    def _any_pause(self) -> Step:
        return wait(self._timeout_ms + 4000) if self._is_patient() else self._short_pause()

    def _is_patient(self) -> bool:
        """Return whether a pause outlasts the timeout. The longer the timeout, the rarer is that."""
        return self._rng.randrange(self._timeout_ms) < PATIENCE_MS
