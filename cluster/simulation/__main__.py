"""The simulator's command: runs seeds, and explains the first that fails.

    python -m cluster.simulation FIRST [LAST]                    the seeds from FIRST to LAST - 1
    python -m cluster.simulation --seed 7 --scenario rack-loss --trace -
    python -m cluster.simulation --for 5                         new seeds of all scenarios, for five minutes
    python -m cluster.simulation 0 5000 --scenario durable-dense --jobs 2      name all seeds that fail

docs/reference/simulator.md describes the options and the trace.
"""

from __future__ import annotations

import argparse
import fnmatch
import gc
import itertools
import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from random import Random
from typing import TextIO

import attrs

from cluster import clock
from cluster.dialects.table import IN_ALL
from cluster.simulation.runs import ALL_SCENARIOS, SENTINELS, Run, as_test, failure_of, plan_run, run, shorten
from cluster.simulation.system.hashes import fix_hashes

LAST_LINES = 40


def main(arguments: list[str]) -> int:
    """Run the simulations that the arguments name. Return the exit code."""
    options = _parser().parse_args(arguments)
    names = fnmatch.filter(ALL_SCENARIOS, options.scenario or ("random" if options.for_minutes is None else "*"))
    if not names:
        width = max(map(len, ALL_SCENARIOS))
        print(*(f"{name:{width}}  {row.text}" for name, row in ALL_SCENARIOS.items()), sep="\n")
        return 0 if options.scenario == "list" else 2
    seeds: Iterable[int]
    if options.for_minutes is not None:
        seeds = _until(clock.monotonic_ms() + round(options.for_minutes * 60_000), options.seed or options.first or 0)
    elif options.seed is not None:
        seeds = [options.seed]
    else:
        first = options.first or 0
        seeds = range(first, options.last if options.last is not None else first + 1)
    scenarios = ((names[seed % len(names)], seed) for seed in seeds)
    if options.jobs:
        return _survey(list(scenarios), options)
    count = duration_ms = 0
    for scenario, seed in scenarios:
        plan = _plan(scenario, seed, options)
        count, duration_ms = count + 1, duration_ms + plan.duration_ms
        if not _try(scenario, plan, options):
            return 1
    print(f"{count} seeds, none failed ({duration_ms / 60_000:,.1f} virtual minutes with faults)")
    return 0


def _survey(scenarios: list[tuple[str, int]], options: argparse.Namespace) -> int:
    """Run all seeds in several processes, and print a line for each that fails. Return the exit code."""
    failed = 0
    with ProcessPoolExecutor(options.jobs) as pool:
        failures = pool.map(failure_of, [_plan(scenario, seed, options) for scenario, seed in scenarios])
        for (scenario, seed), failure in zip(scenarios, failures, strict=True):
            if failure is not None:
                failed += 1
                print(f"seed {seed}, scenario {scenario}: {failure}", flush=True)
    print(f"{len(scenarios)} seeds, {failed or 'none'} failed")
    return int(failed > 0)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m cluster.simulation", description="Simulate clusters with faults.")
    parser.add_argument("first", type=int, nargs="?", metavar="FIRST", help="the first seed")
    parser.add_argument("last", type=int, nargs="?", metavar="LAST", help="the end of the seeds; it is not run itself")
    parser.add_argument("--seed", type=int, help="run this seed alone, or begin with it (--for)")
    parser.add_argument("--nodes", type=int, help="the size of the cluster; without it, each seed takes another one")
    parser.add_argument(
        "--sentinels",
        type=int,
        default=SENTINELS,
        choices=range(3, 10),
        metavar="N",
        help="the number of Sentinels in their scenarios (3 to 9)",
    )
    parser.add_argument("--compatible-with", choices=IN_ALL, help="the dialect; without it, each seed draws one")
    parser.add_argument(
        "--minutes", type=float, help="virtual minutes with faults (default: a tenth, or as the story needs)"
    )
    parser.add_argument("--scenario", help="the kind of faults, or a pattern such as `durable*`; `list` prints all")
    parser.add_argument(
        "--trace", metavar="FILE", help="write all events of the run to this file, or to - (the screen)"
    )
    parser.add_argument(
        "--runs-to-shorten", type=int, default=200, metavar="N", help="simulations that a failure may cost"
    )
    series = parser.add_mutually_exclusive_group()
    series.add_argument("--for", dest="for_minutes", type=float, metavar="MINUTES", help="run seeds for so long")
    series.add_argument("--jobs", type=int, metavar="N", help="run all seeds in N processes, and name those that fail")
    return parser


def _until(end_ms: int, first: int) -> Iterator[int]:
    for seed in itertools.count(first):
        if clock.monotonic_ms() >= end_ms:
            return
        yield seed


def _plan(scenario: str, seed: int, options: argparse.Namespace) -> Run:
    try:
        plan = plan_run(
            scenario,
            seed,
            nodes=options.nodes,
            sentinels=options.sentinels,
            duration_ms=None if options.minutes is None else round(options.minutes * 60_000),
            takeover=seed % 5 == 0,
        )
    except ValueError as problem:
        sys.exit(f"--nodes: {problem}")
    dialect = options.compatible_with or Random(f"dialect {seed}").choice(IN_ALL)
    return attrs.evolve(plan, settings={"compatible_with": dialect} | plan.settings)


def _try(scenario: str, plan: Run, options: argparse.Namespace) -> bool:
    """Run one seed and print the outcome. Return False if it has failed."""
    seed = plan.seed
    lines: list[str] = []
    file: TextIO | None = None
    if options.trace is not None:
        is_screen = options.trace == "-"
        file = sys.stdout if is_screen else open(options.trace, "w", encoding="utf-8")  # noqa: SIM115  # Closed below.

    def on_trace(line: str) -> None:
        if file is not None:
            print(line, file=file)
        else:
            lines.append(line)

    try:
        outcome = run(plan, on_trace)
    except Exception as failure:
        print(f"seed {seed}, scenario {scenario}: {type(failure).__name__}: {failure}\n\nThe end of its trace:\n")
        print(*lines[-LAST_LINES:], sep="\n")
        if not options.runs_to_shorten or plan.rows:
            return False
        print("\nLooking for the faults that are needed …", flush=True)
        short = shorten(plan, options.runs_to_shorten)
        print(f"{len(short.faults)} of {len(plan.faults)} faults are needed. With them: {failure_of(short)}\n")
        print(f"As a test, for tests/simulation/test_found_faults.py:\n\n{as_test(short)}")
        return False
    finally:
        if file is not None and file is not sys.stdout:
            file.close()
    print(f"seed {seed}, {scenario}: {outcome}", flush=True)
    return True


if __name__ == "__main__":
    fix_hashes()
    gc.freeze()  # The collector would take a fifth of the time: each start of a node makes many objects.
    gc.set_threshold(200_000, 2, 2)
    sys.exit(main(sys.argv[1:]))
