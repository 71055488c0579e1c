"""Routines of an operator, made from a seed: stops and starts in any order, restores, and links that are down.

Role        A routine is a list of :class:`Fault` values that all have the time 0, so each step follows the one before.
            The simulator performs them with operators/steps.py, and checks/routines.py on real processes.
Invariants  A routine begins with a healthy set, whose first nodes are the masters. It ends with all processes started
            and all links mended.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from cluster.simulation.faults import Fault
from cluster.simulation.scenarios import Cluster, Scenario, Settings

PERSISTENCE: Final[dict[str, Settings]] = {
    "none": {"appendonly": False, "save": ""},
    "rdb": {"appendonly": False},
    "aof": {"appendonly": True},
}
"""The settings for each kind of persistence. Without ``save``, a server has the default save points."""
STOPS: Final = {"sigterm": 4, "shutdown": 3, "kill-all": 4, "shutdown-save": 1, "shutdown-nosave": 1, "shutdown-now": 1}
"""The ways to end a process, with their weights."""
SHORT_PAUSES_MS: Final = (0, 0, 200, 700, 1500)
"""Pauses on both sides of the crash timeout, and below the node timeout."""
SHORT_TIMEOUT_MS: Final = 4000
PATIENCE_MS: Final = 800
"""Of the pauses that can outlast the timeout, a fifth do so with the short one."""
SENTINEL_SERVERS: Final = Cluster(1, 2)


def step(kind: str, *nodes: int) -> Fault:
    """Return a step for these nodes."""
    return Fault(0, kind, nodes)


def wait(duration_ms: int) -> Fault:
    """Return a pause."""
    return Fault(0, "wait", (), duration_ms)


def random_persistence(rng: Random, cluster: Cluster) -> tuple[str, ...]:
    """Return the persistence of each server: one kind for all, one for each role, or one for each server."""
    kinds = list(PERSISTENCE)
    of_masters, of_replicas = rng.choices(kinds, k=2)
    by_role = (of_masters,) * cluster.masters + (of_replicas,) * (cluster.nodes - cluster.masters)
    return rng.choice(((of_masters,) * cluster.nodes, by_role, by_role, tuple(rng.choices(kinds, k=cluster.nodes))))


class _Operator:
    """The author of one routine, which is mostly about one shard."""

    def __init__(self, rng: Random, cluster: Cluster, processes: int, timeout_ms: int) -> None:
        self._rng = rng
        self._timeout_ms = timeout_ms
        self._master = rng.randrange(cluster.masters)
        self._replicas = cluster.replicas_of(self._master)
        self._everything = list(range(processes))
        self._usual_stop = self._any_stop()

    def routine(self) -> list[Fault]:
        """Return the steps."""
        rng, shard = self._rng, [self._master, *self._replicas]
        steps = [wait(600)]
        if rng.random() < 0.3:
            steps += [step("save", *shard), wait(500)]
        cut = rng.sample(self._replicas, rng.randint(1, len(self._replicas))) if rng.random() < 0.3 else []
        if cut:
            steps += [step("link-down", *cut), wait(2 * self._timeout_ms if self._is_patient() else 1500)]
        tasks: list[Callable[[], list[Fault]]] = [
            lambda: self._restart([self._master]),
            lambda: self._restart(shard),
            lambda: self._restart(self._everything),
            lambda: self._restart(rng.sample(self._everything, rng.randint(2, 4))),
            lambda: self._roll(rng.choice((shard, self._everything))),
            self._restore,
        ]
        steps += [*rng.choice(tasks)(), wait(2000)]
        return [*steps, step("link-up", *cut)] if cut else steps

    def _restart(self, nodes: Sequence[int]) -> list[Fault]:
        """Stop all these nodes, then start them."""
        steps = []
        for group in self._in_any_order(nodes):
            steps += [self._stop(*group), self._short_pause()]
        steps[-1] = self._any_pause()
        for number, group in enumerate(self._in_any_order(nodes)):
            steps += [step("start", *group), self._short_pause() if number else self._any_pause()]
        return steps

    def _roll(self, nodes: Sequence[int]) -> list[Fault]:
        """Restart one node after the other. An impatient operator does not wait until a replica has its data."""
        steps = []
        for node in self._rng.sample(nodes, len(nodes)):
            steps += [self._stop(node), self._short_pause(), step("start", node), wait(self._rng.choice((200, 2000)))]
        return steps

    def _restore(self) -> list[Fault]:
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

    def _stop(self, *nodes: int) -> Fault:
        return step(self._usual_stop if self._rng.random() < 0.7 else self._any_stop(), *nodes)

    def _short_pause(self) -> Fault:
        return wait(self._rng.choice(SHORT_PAUSES_MS))

    def _any_pause(self) -> Fault:
        return wait(self._timeout_ms + 4000) if self._is_patient() else self._short_pause()

    def _is_patient(self) -> bool:
        """Return whether a pause outlasts the timeout. The longer the timeout, the rarer is that."""
        return self._rng.randrange(self._timeout_ms) < PATIENCE_MS


def _routine(rng: Random, machines: Cluster, _duration_ms: int, *, timeout_ms: int, has_sentinels: bool) -> list[Fault]:
    servers = SENTINEL_SERVERS if has_sentinels else machines
    return [
        each
        for each in _Operator(rng, servers, machines.nodes, timeout_ms).routine()
        if each.kind != "wait" or each.value
    ]


def _scenario(text: str, timeout_ms: int, *, has_sentinels: bool = False) -> Scenario:
    settings: Settings = (
        {"down_after_milliseconds": timeout_ms, "min_replicas_to_write": 0}
        if has_sentinels
        else {"cluster_node_timeout": timeout_ms, "cluster_allow_replica_migration": False}
    )
    plan = functools.partial(_routine, timeout_ms=timeout_ms, has_sentinels=has_sentinels)
    return Scenario(text, plan, settings, load_ms=(0, 0, 300), has_sentinels=has_sentinels, has_operator=True)


ROUTINES: Final[dict[str, Scenario]] = {
    "operator": _scenario("an operator stops, restores and starts nodes with different persistence", 15_000),
    "operator-short-timeout": _scenario("the same, with a node timeout of four seconds", SHORT_TIMEOUT_MS),
    "operator-sentinels": _scenario("the same operator, for servers with Sentinels", 30_000, has_sentinels=True),
    "operator-sentinels-short-timeout": _scenario(
        "the same, with a down-after time of four seconds", SHORT_TIMEOUT_MS, has_sentinels=True
    ),
}
