"""The story that a seed draws from the four tables.

Story       A set-up and some workloads, then *episodes*. An episode is one or two chores, the faults that meet them,
            and the step ``heal``. Each seed has few rows, so that those act often (swarm testing).
Scenarios   ``only`` names rows. From a table in which it names some, a seed draws no others. Named options are on.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Final, NamedTuple, Protocol

from cluster.dialects.table import REDIS_7_0
from cluster.simulation.story import steps_in
from cluster.simulation.tables.chores import CHORES
from cluster.simulation.tables.faults import FAULTS
from cluster.simulation.tables.row import Chore, Fault, is_met
from cluster.simulation.tables.setups import FILES, OPTIONS, SHAPES, cluster_of
from cluster.simulation.tables.workloads import WORKLOADS

FAULTS_AT_ONCE: Final = (0, 1, 1, 1, 1, 1, 2, 2)
"""An episode takes one of these numbers of faults, unless its scenario has others."""
_DURATIONS: Final = "20|20|300|1200|2500"
"""A blow ends before the crash timeout, before the node timeout, or after a failover."""
_TRIES: Final = 2000
_COMMON: Final = "set repl-timeout 7; set repl-ping-replica-period 3"
"""As in Redis, a replica waits for that timeout if its master's machine falls silent during a copy."""


class Wishes(NamedTuple):
    """The options of the command that shape a drawn story."""

    dialect: str = REDIS_7_0
    episodes: int = 2
    nodes: int | None = None
    """The size of the cluster, if a cluster is drawn."""


class _Row(Protocol):
    @property
    def needs(self) -> str: ...
    @property
    def weight(self) -> float: ...


class _Draw:
    """The choices of one seed."""

    def __init__(self, seed: int, only: Collection[str]) -> None:
        self.rng, self._only = Random(f"story {seed}"), only
        self.given: set[str] = set()
        """The words that the set-up and the workloads give."""

    def candidates(self, table: Mapping[str, _Row]) -> list[str]:
        """Return the rows of a table that the scenario names. Without any, return all rows that have a weight."""
        return [name for name in table if name in self._only] or [name for name in table if table[name].weight]

    def choose(self, table: Mapping[str, _Row], names: list[str]) -> str:
        """Draw one of these rows by its weight. A row without weight is there only if its scenario names it."""
        return self.rng.choices(names, [table[name].weight or 1 for name in names])[0]

    def one(self, table: Mapping[str, _Row]) -> str:
        """Return a row whose needs the set-up meets, or any candidate if none fits."""
        fitting = [name for name in self.candidates(table) if is_met(table[name].needs, self.given)]
        return self.choose(table, fitting or self.candidates(table))

    def setup(self, nodes: int | None) -> list[str]:
        """Return the steps up to the start of the clients."""
        name = self.one(SHAPES)
        shape = SHAPES[name]
        if nodes is not None and shape.steps.startswith("cluster"):
            name, shape = "", cluster_of(nodes, is_durable="ordinary" not in shape.gives)
        self.given |= {name, *shape.gives.split()}
        files = self.one(FILES)
        self.given |= {files, *FILES[files].gives.split()}
        rows = [FILES[files]]
        for name, option in OPTIONS.items():
            is_drawn = self.rng.random() < option.weight / 4 or name in self._only
            if is_drawn and is_met(option.needs, self.given):
                self.given |= {name, *option.gives.split()}
                rows.append(option)
        workloads = dict.fromkeys(self.one(WORKLOADS) for _ in range(self.rng.randint(1, 4)))
        self.given |= set(workloads)
        return [
            *(row.steps for row in rows),
            shape.steps,
            *(row.then for row in rows),
            f"clients {' '.join(workloads)}",
        ]

    def episode(self, faults_at_once: Sequence[int]) -> list[str]:
        """Return the steps of chores and faults that fit the set-up and each other, or none if no try finds such."""
        for _ in range(_TRIES):
            chores = [self.choose(CHORES, self.candidates(CHORES)) for _ in range(self.rng.choice((1, 1, 2)))]
            faults = [self.choose(FAULTS, self.candidates(FAULTS)) for _ in range(self.rng.choice(faults_at_once))]
            rows: list[Chore | Fault] = [*map(CHORES.__getitem__, chores), *map(FAULTS.__getitem__, faults)]
            if self._fit_together([*chores, *faults], rows):
                return self._steps_of([CHORES[name] for name in chores], [FAULTS[name] for name in faults])
        return []

    def _fit_together(self, names: list[str], rows: list[Chore | Fault]) -> bool:
        """Return whether the set-up and the other rows meet the needs of each row. So a row can forbid its double."""
        words = [[name, *row.gives.split()] for name, row in zip(names, rows, strict=True)]
        return all(
            is_met(row.needs, self.given.union(*words[:place], *words[place + 1 :])) for place, row in enumerate(rows)
        )

    def _steps_of(self, chores: list[Chore], faults: list[Fault]) -> list[str]:
        """Return the steps of an episode. Blows run in the background of the first chore; absences enclose all chores.

        The machine that a row calls ``{x}`` gets the name ``x0`` for the first fault, ``x1`` for the second, and so on.
        """
        before, blows, after = ["hurry 200; wait 200..500", chores[0].before], [], []
        for number, fault in enumerate(faults):
            name = f"x{number}"
            naming = f"name {fault.victim} ={{x}}"
            if {"blow", "tool-blow"}.intersection(fault.gives.split()):
                moment = chores[0].moments if self.rng.random() < 0.7 else ""
                steps = (naming, moment or "wait 0..100|0..600; hurry 30 10; wait 2..20", fault.begin)
                text = ";".join((*steps, f"wait {_DURATIONS}", fault.end)).format(x=name)
                blows.append(f"meanwhile {', '.join(steps_in(text))}")
            else:
                before.append(f"{naming}; {fault.begin}".format(x=name))
                after.append(fault.end.format(x=name))
        if "durable" in self.given and len(faults) + (CHORES["full-copy"] in chores) > 1:
            before.append("call-operator")  # A majority may lose its data. The shard then waits for a TAKEOVER.
        others = (f"heal; {chore.before}; {chore.steps}" for chore in chores[1:])
        return [*before, *blows, chores[0].steps, *others, *after, "heal"]


def draw(
    seed: int, only: Collection[str], wishes: Wishes, faults_at_once: Sequence[int] = FAULTS_AT_ONCE
) -> tuple[str, ...]:
    """Return the steps of a seed."""
    choices = _Draw(seed, only)
    choices.given.add(wishes.dialect)
    texts = [_COMMON, *choices.setup(wishes.nodes)]
    for _ in range(wishes.episodes):
        texts += choices.episode(faults_at_once)
    return steps_in("\n".join(texts))
