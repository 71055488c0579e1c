"""Checks a routine of deployments.py against the promises of docs/how-it-works/consistency.md, and counts the results.

A durable shard loses nothing and recovers. Any other set recovers if Redis does. By default it loses nothing that Redis
keeps, and with ``failover-behavior redis`` it also changes its master no more often. With ``hashslot`` it may be worse
than Redis in single routines, but what a server with persistence discards of Redis's writes is in a reported file.

Chance decides whether a master that is away for about the timeout is replaced, and which of two equal replicas wins. So
a difference fails only if it is consistent: every run of Hashslot has one, and no run of Redis.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final

import attrs

from checks.routines.outcome import Outcome, Write
from checks.routines.steps import Routine
from checks.routines.verdict import REDIS_RUNS, lost_by_both

OUR_RUNS: Final = 3
"""If both sides have an outcome equally often, it is in all these runs and none of REDIS_RUNS less than once in 100."""


@attrs.frozen
class Comparison:
    """One outcome of a routine on Hashslot, and its outcomes on Redis.

    The counts use the first run of each side, so that each has one attempt. The others only explain a difference.
    """

    routine: Routine
    ours: Outcome
    runs: Sequence[Outcome]
    repeats: Sequence[Outcome] = ()
    """Further runs of Hashslot."""

    @property
    def lost_only_here(self) -> list[Write]:
        """The lost writes for which no run of Redis has a like loss."""
        shared = set(lost_by_both(self.routine, self.ours.lost, self.runs))
        return [write for write in self.ours.lost if write not in shared]

    @property
    def silent(self) -> list[Write]:
        """Those of them that a server with persistence has discarded without a reported file."""
        return [write for write in self.lost_only_here if write.key in self.ours.discarded - self.ours.reported]

    @property
    def is_down_only_here(self) -> bool:
        """Whether every run of Redis has got further in the routine."""
        steps = len(self.ours.durations)
        return bool(self.ours.problem) and not any(run.problem and len(run.durations) <= steps for run in self.runs)

    @property
    def difference(self) -> str:
        """The way in which the first run is worse than all of Redis, although its behaviour must not be, or nothing."""
        behavior = self.routine.failover_behavior
        if behavior != "hashslot" and self.lost_only_here:
            return "writes are lost that Redis keeps"
        changes_more = all(master_changes(self.ours) > master_changes(run) for run in self.runs)
        return "the master has changed more often than on Redis" if behavior == "redis" and changes_more else ""

    @property
    def is_by_chance(self) -> bool:
        """Whether a further run of Hashslot has passed, although the first differs from Redis."""
        return any(Comparison(self.routine, repeat, self.runs).result == "passed" for repeat in self.repeats)

    @property
    def broken_promise(self) -> str:
        """The promise that this outcome breaks, or nothing."""
        routine, ours = self.routine, self.ours
        promises = {
            "a durable shard has lost writes": routine.is_durable and ours.lost,
            "the set has not recovered": ours.problem if routine.is_durable else self.is_down_only_here,
            "writes were discarded without a reported file": self.silent and routine.failover_behavior != "redis",
            self.difference: self.difference and not self.is_by_chance,
        }
        return next((text for text, is_broken in promises.items() if is_broken), "")

    @property
    def result(self) -> str:
        """The kind of result. In an "own loss", Hashslot loses writes that Redis keeps, but breaks no promise."""
        if self.broken_promise:
            return "FAILED"
        if self.difference:
            return "by chance"
        return "own loss" if self.lost_only_here else "not compared" if self.ours.problem else "passed"

    def __str__(self) -> str:
        ours, only_here = self.ours, self.lost_only_here
        parts = [f"{len(ours.writes)} writes, lost: {_summary(ours)}"]
        parts += [f"repeated: {', '.join(map(_summary, self.repeats))}"] * bool(self.repeats)
        parts += [f"Redis: {', '.join(map(_summary, self.runs))}"] * bool(self.runs)
        if only_here:
            steps = " ".join(map(str, sorted({write.step for write in only_here})))
            reported = sum(write.key in ours.reported for write in only_here)
            parts += [f"{len(only_here)} only here (steps {steps}), {reported} reported, {len(self.silent)} silent"]
        return "; ".join(filter(None, [*parts, ours.problem, self.broken_promise or self.difference]))


def _summary(outcome: Outcome) -> str:
    return f"{len(outcome.lost)}{' and down' * bool(outcome.problem)}"


def master_changes(outcome: Outcome) -> int:
    """Return how often the client of the first shard has had to turn to another master."""
    return len(list(groupby(write.server for write in outcome.writes if write.shard == 0))[1:])


def compare(
    routine: Routine, ours: Outcome, redis: Outcome, run_redis: Callable[[], Outcome], run_ours: Callable[[], Outcome]
) -> Comparison:
    """Add runs of Redis until one explains Hashslot's outcome, and then runs of Hashslot until one is like Redis's.

    Nothing excuses a durable shard, and no second attempt excuses a set that has not recovered.
    """
    comparison = Comparison(routine, ours, [redis])
    while comparison.result in ("FAILED", "own loss") and len(comparison.runs) < REDIS_RUNS and not routine.is_durable:
        comparison = attrs.evolve(comparison, runs=[*comparison.runs, run_redis()])
    while comparison.broken_promise == comparison.difference != "" and 1 + len(comparison.repeats) < OUR_RUNS:
        comparison = attrs.evolve(comparison, repeats=[*comparison.repeats, run_ours()])
    return comparison


ROWS: Final[Mapping[str, Callable[[Comparison], object]]] = {
    "routines": lambda each: True,
    "lose writes": lambda each: each.ours.lost,
    "lose writes on Redis": lambda each: each.runs[0].lost,
    "lose writes, and none on Redis": lambda each: each.ours.lost and not each.runs[0].lost,
    "lose none, but some on Redis": lambda each: each.runs[0].lost and not each.ours.lost,
    "do not recover": lambda each: each.ours.problem,
    "do not recover on Redis": lambda each: each.runs[0].problem,
    "lose writes that Redis keeps": lambda each: each.lost_only_here,
    "differ from Redis by chance": lambda each: each.is_by_chance,
    "break a promise": lambda each: each.broken_promise,
}


def table(comparisons: Sequence[Comparison]) -> Iterator[str]:
    """Yield the lines of a table with the ROWS, and a column for each failover behaviour and for durable shards."""
    columns: dict[str, list[Comparison]] = {}
    for each in comparisons:
        columns.setdefault("durable" if each.routine.is_durable else each.routine.failover_behavior, []).append(each)
    names = sorted(columns, reverse=True)
    yield f"{'':32}{''.join(f'{name:>13}' for name in names)}"
    for row, applies in ROWS.items():
        yield f"{row:32}{''.join(f'{sum(bool(applies(each)) for each in columns[name]):13}' for name in names)}"
