"""An operator's routines on real processes: Hashslot beside redis-server. A routine that loses data only here fails.

    python -m checks.routines --minutes 10                      new routines of all scenarios
    python -m checks.routines --scenario operator --seed 7      one routine

Both sets take each step at the same time, and get the same keys between the steps. Only keys that both have
acknowledged are compared. The routines are those of routine_steps.py. Units: seconds.
"""

from __future__ import annotations

import argparse
import fnmatch
import itertools
import sys
import time
from collections.abc import Sequence
from typing import Final

import attrs

from checks.operated_set import OperatedSet
from checks.routine_steps import SCENARIOS, Routine, Step, draw_routine
from tests.support.real_servers import real_redis_missing

WRITE_MS: Final = 200
"""The time between two writes to a shard during a pause."""
SETTLE_SECONDS: Final = 90.0
NEAR_TIMEOUT: Final = (-1.1, 3.0)
"""If a master is away for the timeout plus a time in this range, chance decides whether it is replaced."""


@attrs.frozen
class Comparison:
    """The outcome of a routine. The numbers count keys that both sets have acknowledged."""

    keys: int
    lost_by_both: int
    lost_only_here: int
    lost_only_by_redis: int
    undecided: str = ""
    """The reason for which the sets cannot be compared."""
    never_settled: bool = False
    """True if Redis returned to one master for each shard, with all replicas connected, and Hashslot did not."""

    @property
    def has_failed(self) -> bool:
        return (self.never_settled or self.lost_only_here > 0) and not self.undecided

    def __str__(self) -> str:
        text = (
            f"{self.keys} keys, lost by both: {self.lost_by_both}, only by Redis: {self.lost_only_by_redis}, "
            f"only here: {self.lost_only_here}"
        )
        text += "; Hashslot did not settle" * self.never_settled
        return f"{text}; not compared: {self.undecided}" if self.undecided else text


def compare(routine: Routine) -> Comparison:
    """Perform a routine on both sets. If Hashslot does worse, print the ends of its logs."""
    with OperatedSet("ours", routine) as ours, OperatedSet("real", routine) as real:
        _perform(routine.steps, (ours, real))
        is_settled, redis_is_settled = ours.settle(SETTLE_SECONDS), real.settle(SETTLE_SECONDS)
        keys = ours.acknowledged() & real.acknowledged()
        lost_here, lost_there = keys - ours.keys(), keys - real.keys()
        chance = _near_timeout(routine, ours.absences) if is_settled and lost_here - lost_there else ""
        comparison = Comparison(
            len(keys),
            len(lost_here & lost_there),
            len(lost_here - lost_there),
            len(lost_there - lost_here),
            chance if redis_is_settled else "Redis did not settle",
            never_settled=not is_settled,
        )
        if comparison.has_failed:
            print(ours.logs())
        return comparison


def _perform(steps: Sequence[Step], sets: Sequence[OperatedSet]) -> None:
    numbers = itertools.count()

    def write() -> None:
        number = next(numbers)
        for each in sets:
            each.write(number)

    for step in steps:
        write()
        if step.kind != "wait":
            for each in sets:  # Hashslot is first and slower, so that the step ends at the same time for both.
                each.perform(step)
            continue
        end = time.monotonic() + step.duration_ms / 1000
        while (rest := end - time.monotonic()) > 0:
            time.sleep(min(rest, WRITE_MS / 1000))
            write()


def _near_timeout(routine: Routine, absences: Sequence[float]) -> str:
    earliest, latest = (routine.scenario.timeout_ms / 1000 + margin for margin in NEAR_TIMEOUT)
    near = [seconds for seconds in absences if earliest < seconds < latest]
    return f"a master was away for {near[0]:.1f} s, which is near the timeout" if near else ""


def describe(routine: Routine) -> str:
    """Return the persistence and the steps of a routine."""
    steps = (
        f"wait {step.duration_ms} ms" if step.kind == "wait" else " ".join([step.kind, *map(str, step.nodes)])
        for step in routine.steps
    )
    return f"persistence: {' '.join(routine.persistence)}\nsteps: {', '.join(steps)}"


def main(arguments: list[str]) -> int:
    """Run routines, and print a line for each. Return 1 if one has failed."""
    parser = argparse.ArgumentParser(prog="python -m checks.routines", description="Check routine operations.")
    parser.add_argument("--minutes", type=float, default=0, help="start new routines for this long (default: run one)")
    parser.add_argument("--seed", type=int, default=0, help="the first seed (default: 0)")
    parser.add_argument("--scenario", default="*", help=f"{', '.join(SCENARIOS)}, or a pattern (default: all)")
    options = parser.parse_args(arguments)
    names = fnmatch.filter(SCENARIOS, options.scenario)
    if not names:
        parser.error(f"no scenario matches {options.scenario!r}")
    if reason := real_redis_missing():
        print(f"routines are compared with redis-server: {reason}", file=sys.stderr)
        return 1
    end, outcomes = time.monotonic() + options.minutes * 60, list[Comparison]()
    while not outcomes or time.monotonic() < end:
        seed = options.seed + len(outcomes)
        name = names[seed % len(names)]
        routine = draw_routine(name, seed)
        outcomes.append(compare(routine))
        print(f"seed {seed}, {name}: {outcomes[-1]}", flush=True)
        if outcomes[-1].has_failed:
            print(f"FAILED\n{describe(routine)}\nRepeat it: {parser.prog} --scenario {name} --seed {seed}", flush=True)
    failed, undecided = sum(each.has_failed for each in outcomes), sum(bool(each.undecided) for each in outcomes)
    print(f"{len(outcomes)} routines, {failed} failed, {undecided} not compared")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
