"""An operator's routines on real processes. A routine fails if Hashslot loses a write that redis-server keeps.

    python -m checks.routines --minutes 10                      new routines of all scenarios
    python -m checks.routines --scenario operator --seed 7      one routine
    python -m checks.routines --minutes 10 --build ../old       the nodes of another checkout

Hashslot performs a routine once. If it loses an acknowledged write or does not recover, redis-server performs the same
routine, several times if necessary, and verdict.py compares them.
"""

from __future__ import annotations

import argparse
import fnmatch
import itertools
import os
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from multiprocessing.pool import ThreadPool
from pathlib import Path
from typing import Final

from checks.routines.operated_set import perform
from checks.routines.steps import FAILOVER_BEHAVIORS, SCENARIOS, Routine, draw_routine
from checks.routines.verdict import compare
from tests.support.processes import BUILD_VARIABLE
from tests.support.real_servers import real_redis_missing
from tests.support.servers import OurNode

PROGRAM: Final = "python -m checks.routines"


def describe(routine: Routine) -> str:
    """Return the setup and the numbered steps of a routine."""
    steps = (
        f"wait {step.duration_ms} ms" if step.kind == "wait" else " ".join([step.kind, *map(str, step.nodes)])
        for step in routine.steps
    )
    return (
        f"persistence: {' '.join(routine.persistence)}; clients that wait: {' '.join(routine.waits) or 'none'}\n"
        f"steps: {', '.join(f'({number}) {text}' for number, text in enumerate(steps))}"
    )


def check(name: str, seed: int, failover_behavior: str | None) -> str:
    """Check the routine of a seed, print its result, and return the kind of result."""
    routine = draw_routine(name, seed)
    routine = routine._replace(failover_behavior=failover_behavior or routine.failover_behavior)
    ours = perform("ours", routine)
    verdict = compare(routine, ours, lambda: perform("real", routine, ours.durations))
    text = f"seed {seed}, {name}, failover-behavior {routine.failover_behavior}: {verdict}"
    result = "not compared" if verdict.undecided else "passed"
    if verdict.failure:
        result = "FAILED"
        options = f"--scenario {name} --seed {seed} --failover-behavior {routine.failover_behavior}"
        text = f"{ours.logs}\n{text}\n{result}\n{describe(routine)}\nRepeat it: {PROGRAM} {options}"
    print(f"{text}\n", end="", flush=True)
    return result


def _check_all(names: Sequence[str], options: argparse.Namespace) -> Counter[str]:
    end, seeds = time.monotonic() + options.minutes * 60, itertools.count(options.seed)

    def work() -> Iterator[str]:
        while (seed := next(seeds)) == options.seed or time.monotonic() < end:
            yield check(names[seed % len(names)], seed, options.failover_behavior)

    with ThreadPool(options.jobs) as pool:
        return sum(pool.map(lambda _: Counter(work()), range(options.jobs)), Counter[str]())


def main(arguments: list[str]) -> int:
    """Run routines, and print a line for each. Return 1 if one has failed, or if none could be compared."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description="Check routine operations.")
    parser.add_argument("--minutes", type=float, default=0, help="start new routines for this long (default: run one)")
    parser.add_argument("--seed", type=int, default=0, help="the first seed (default: 0)")
    parser.add_argument("--scenario", default="*", help=f"{', '.join(SCENARIOS)}, or a pattern (default: all)")
    parser.add_argument("--failover-behavior", choices=FAILOVER_BEHAVIORS, help="(default: the seed decides)")
    parser.add_argument("--jobs", type=int, default=4, help="routines that run side by side (default: 4)")
    parser.add_argument("--build", type=Path, metavar="DIR", help="run the nodes of another checkout or build")
    options = parser.parse_args(arguments)
    names = fnmatch.filter(SCENARIOS, options.scenario)
    if not names:
        parser.error(f"no scenario matches {options.scenario!r}")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.build:
        if not (options.build / "cluster" / "node").is_dir():
            parser.error(f"{options.build} is not a checkout of Hashslot")
        os.environ[BUILD_VARIABLE] = str(options.build.resolve())
    if reason := real_redis_missing():
        print(f"routines are compared with redis-server: {reason}", file=sys.stderr)
        return 1
    OurNode.is_forked = True  # A node then starts almost as quickly as redis-server, even on a busy machine.
    results = _check_all(names, options)
    print(f"{results.total()} routines: {', '.join(f'{count} {result}' for result, count in results.most_common())}")
    return int(results["FAILED"] > 0 or results["passed"] == 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
