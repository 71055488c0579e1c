"""An operator's routines on real processes. A routine fails if Hashslot loses a write that redis-server keeps,
or revives a key that stays deleted there.

    python -m checks.routines --minutes 10                      new routines of all scenarios
    python -m checks.routines --scenario operator --seed 7      one routine
    python -m checks.routines --minutes 10 --build ../old       the nodes of another checkout
    python -m checks.routines --scenario deployment --count 150 --failover-behavior redis hashslot --results build/r

Hashslot performs a routine once. If it loses an acknowledged write or does not recover, redis-server performs the same
routine, several times if necessary, and verdict.py compares them. In the scenarios of deployments.py, redis-server
performs every routine, and promises.py compares them, repeats either side if necessary, and counts in both directions.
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

from checks.routines import promises
from checks.routines.deployed_set import deploy
from checks.routines.deployments import DEPLOYMENTS, DURABLE, draw_deployment
from checks.routines.operated_set import perform
from checks.routines.outcome import Outcome
from checks.routines.results import Results
from checks.routines.steps import FAILOVER_BEHAVIORS, SCENARIOS, Routine, draw_routine
from checks.routines.verdict import compare
from tests.support.clusters import NOT_YET
from tests.support.processes import BUILD_VARIABLE
from tests.support.real_servers import real_redis_missing
from tests.support.servers import OurNode

PROGRAM: Final = "python -m checks.routines"
NAMES: Final = (*SCENARIOS, *DEPLOYMENTS)


def describe(routine: Routine) -> str:
    """Return the setup and the numbered steps of a routine."""
    scenario = routine.scenario
    setup = {
        "cluster": scenario.is_cluster,
        f"Sentinels: {scenario.sentinels}": scenario.sentinels,
        f"timeout: {scenario.timeout_ms} ms": scenario.timeout_ms,
        f"persistence: {' '.join(routine.persistence)}": True,
        f"clients that wait: {' '.join(routine.waits)}": routine.waits,
        "fixed replicaof": routine.has_fixed_replicaof,
        "shared directory": routine.shares_directory,
    }
    steps = (
        " ".join(
            [f"({number})", step.kind, *map(str, step.nodes), *[f"{step.duration_ms} ms"] * bool(step.duration_ms)]
        )
        for number, step in enumerate(routine.steps)
    )
    return f"{'; '.join(text for text, applies in setup.items() if applies)}\nsteps: {', '.join(steps)}"


def _print(name: str, seed: int, routine: Routine, summary: str, result: str, logs: str) -> None:
    text = f"seed {seed}, {name}, failover-behavior {routine.failover_behavior}: {summary}"
    if result in ("FAILED", "own loss", "by chance"):
        options = f"--scenario {name} --seed {seed} --failover-behavior {routine.failover_behavior}"
        text = f"{logs}\n{text}\n{result}\n{describe(routine)}\nRepeat it: {PROGRAM} {options}"
    print(f"{text}\n", end="", flush=True)


def check(name: str, seed: int, failover_behavior: str | None) -> str:
    """Check the routine of a seed in one of the SCENARIOS, print its result, and return the kind of result."""
    routine = draw_routine(name, seed)
    routine = routine._replace(failover_behavior=failover_behavior or routine.failover_behavior)
    ours = perform("ours", routine)
    verdict = compare(routine, ours, lambda: perform("real", routine, ours.durations))
    result = "FAILED" if verdict.failure else "not compared" if verdict.undecided else "passed"
    _print(name, seed, routine, str(verdict), result, ours.logs)
    return result


def check_deployment(name: str, seed: int, failover_behavior: str | None, results: Results) -> promises.Comparison:
    """Check the routine of a seed in one of the DEPLOYMENTS, and print its result."""
    drawn = routine = draw_deployment(name, seed)
    if failover_behavior and not routine.is_durable:
        routine = routine._replace(failover_behavior=failover_behavior)
    stem, numbers = f"{routine.failover_behavior}/{name}-{seed}", itertools.count(2)
    ours = results.outcome(stem, routine, lambda: deploy("ours", routine))
    redis = results.outcome(f"redis-server/{name}-{seed}", drawn, lambda: deploy("real", drawn))

    def run_redis() -> Outcome:
        return results.outcome(f"{stem}-redis-{next(numbers)}", drawn, lambda: deploy("real", drawn, ours.durations))

    def run_ours() -> Outcome:
        return results.outcome(f"{stem}-again-{next(numbers)}", routine, lambda: deploy("ours", routine))

    comparison = promises.compare(routine, ours, redis, run_redis, run_ours)
    _print(name, seed, routine, str(comparison), comparison.result, "" if results.directory else ours.logs)
    return comparison


def _check_all(names: Sequence[str], options: argparse.Namespace) -> Counter[str]:
    end, results = time.monotonic() + options.minutes * 60, Results(options.results)
    behaviors, numbers = options.failover_behavior or [None], itertools.count()
    comparisons: list[promises.Comparison] = []

    def check_any(name: str, seed: int, behavior: str | None) -> str:
        if name not in DEPLOYMENTS:
            return check(name, seed, behavior)
        comparisons.append(comparison := check_deployment(name, seed, behavior, results))
        return comparison.result

    def work() -> Iterator[str]:
        while (number := next(numbers)) < options.count * len(behaviors) or time.monotonic() < end:
            seed, behavior = options.seed + number // len(behaviors), behaviors[number % len(behaviors)]
            name = names[seed % len(names)]
            if name == DURABLE and number % len(behaviors):
                continue  # A durable shard has only one behaviour.
            try:
                yield check_any(name, seed, behavior)
            except NOT_YET as error:  # The other routines of a long run go on.
                print(f"seed {seed}, {name}: a set could not be started: {error}", flush=True)
                yield "FAILED"

    with ThreadPool(options.jobs) as pool:
        counts = sum(pool.map(lambda _: Counter(work()), range(options.jobs), chunksize=1), Counter[str]())
    if len(comparisons) > 1:
        print(*promises.table(comparisons), sep="\n")
    return counts


def main(arguments: list[str]) -> int:
    """Run routines, and print a line for each. Return 1 if one has failed, or if none could be compared."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description="Check routine operations.")
    parser.add_argument("--minutes", type=float, default=0, help="start new routines for this long")
    parser.add_argument("--count", type=int, default=1, help="run at least this many seeds (default: 1)")
    parser.add_argument("--seed", type=int, default=0, help="the first seed (default: 0)")
    parser.add_argument("--scenario", default="*", help=f"{', '.join(NAMES)}, or a pattern (default: all)")
    parser.add_argument(
        "--failover-behavior", nargs="+", choices=FAILOVER_BEHAVIORS, help="(default: the seed decides)"
    )
    parser.add_argument("--jobs", type=int, default=4, help="routines that run side by side (default: 4)")
    parser.add_argument("--build", type=Path, metavar="DIR", help="run the nodes of another checkout or build")
    parser.add_argument(
        "--results",
        type=Path,
        metavar="DIR",
        help="keep deployments' outcomes and logs here, and run only those that it lacks",
    )
    options = parser.parse_args(arguments)
    names = fnmatch.filter(NAMES, options.scenario)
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
    return int(results["FAILED"] > 0 or results.total() == results["not compared"])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
