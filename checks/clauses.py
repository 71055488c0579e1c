"""Counts how often each clause that protects data is true and false in the scripts of the dense generators.

    python -m checks.clauses --minutes 1

A clause is a condition in the sense of tests/conditions/mutants.py. Python evaluates an operand only if the earlier
ones have left the outcome open, so the rarer of its two counts tells how often it decides. A clause that always has the
same value could be removed, and no script would notice. build/clauses.txt lists all clauses, the rarest first. Each of
those at the top needs a fault in a generator, or a direct test.
"""

from __future__ import annotations

import argparse
import gc
import importlib
import itertools
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Final

from cluster.simulation.system.hashes import fix_hashes
from tests.conditions.files import PROTECT_DATA
from tests.conditions.mutants import Switch
from tests.conditions.trial import Importer
from tests.support.sources import matching

REPORT: Final = Path("build/clauses.txt")


class Tally(Switch):
    """A switch that changes nothing, and counts the values of each condition."""

    def __init__(self) -> None:
        super().__init__()
        self.counts: Counter[tuple[int, bool]] = Counter()

    def decide(self, number: int, value: object) -> object:
        self.counts[number, bool(value)] += 1
        return value

    def decisions(self, number: int) -> int:
        return min(self.counts[number, True], self.counts[number, False])


def _run(names: list[str], first_seed: int, limit_s: float) -> None:
    """Run seeds of each generator, and print those that fail. The simulator imports the server, so it comes last."""
    simulator = importlib.import_module("cluster.simulation.__main__")
    gc.freeze()  # As in the simulator's own command.
    gc.set_threshold(200_000, 2, 2)
    for name in names or importlib.import_module("cluster.simulation.dense").GENERATORS:
        end_s = time.process_time() + limit_s
        for seed in itertools.count(first_seed):
            if failure := simulator.failure_of(simulator.script_of(name, seed, simulator.parser().parse_args([]))):
                print(f"--scenario {name} --seed {seed}: {failure}", flush=True)
            if time.process_time() > end_s:
                print(f"{name}: {seed - first_seed + 1} scripts", flush=True)
                break


def _report(tally: Tally, paths: dict[str, list[str]]) -> None:
    for subject, files in paths.items():
        counts = [tally.decisions(number) for number, each in enumerate(tally.conditions) if each.path in files]
        print(f"{subject:24} {sum(map(bool, counts)):4} of {len(counts):4} clauses decide")
    REPORT.parent.mkdir(exist_ok=True)
    with REPORT.open("w") as report:
        for number in sorted(range(len(tally.conditions)), key=tally.decisions):
            path, line, text = tally.conditions[number]
            true, false = tally.counts[number, True], tally.counts[number, False]
            print(f"{path}:{line}: {true} true, {false} false: {text}", file=report)
    print(f"{REPORT} lists all clauses.")


def main(arguments: list[str]) -> None:
    words = argparse.ArgumentParser(prog="python -m checks.clauses", description=__doc__.splitlines()[0])
    words.add_argument("names", nargs="*", metavar="GENERATOR", help="default: all dense generators")
    words.add_argument("--minutes", type=float, default=1, help="the CPU time of each generator (default: 1)")
    words.add_argument("--seed", type=int, default=0, help="the first seed")
    options, tally = words.parse_args(arguments), Tally()
    paths = {
        subject: [f"{path}" for path in matching(Path("cluster"), *patterns.split()) if path.stem != "__init__"]
        for subject, patterns in PROTECT_DATA.items()
    }
    sys.meta_path[:0] = [Importer(path, tally) for files in paths.values() for path in files]
    _run(options.names, options.seed, 60 * options.minutes)
    _report(tally, paths)


if __name__ == "__main__":
    fix_hashes()
    main(sys.argv[1:])
