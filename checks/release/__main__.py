"""Run the steps of a release that have not yet passed on this source. The exit status is 0 if all have passed."""

from __future__ import annotations

import argparse
import json
import signal
import sys
from pathlib import Path
from typing import Final

from checks.release.results import has_passed, is_complete, publish, summary, table
from checks.release.runner import Runner
from checks.release.steps import all_steps
from cluster import __version__

ROOT: Final = Path(__file__).resolve().parents[2]


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m checks.release", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="STEP", help="run only these steps")
    parser.add_argument("--list", action="store_true", help="print the names of the steps as JSON, and run nothing")
    parser.add_argument("--minutes", type=float, default=5, help="the length of each random search (default: 5)")
    parser.add_argument("--seed", type=int, default=0, help="the first seed of each random search (default: 0)")
    parser.add_argument("--more-pythons", default="", help="other Pythons that get a wheel for this machine")
    options = parser.parse_args(arguments)
    steps = all_steps(options.minutes, options.seed, options.more_pythons)
    names = [step.name for step in steps]
    if unknown := [name for name in options.names if name not in names]:
        parser.error(f"no such step: {', '.join(unknown)}. The steps are: {', '.join(names)}")
    if options.list:
        print(json.dumps(names))
        return 0
    chosen = [step for step in steps if not options.names or step.name in options.names]
    runner = Runner(ROOT)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda _number, _frame: runner.stopping.set())
    runner.run(chosen)
    results = runner.results(steps)
    print(f"\n{table(results)}")
    if is_complete(results):
        method = f"Measured on {__version__} with `MINUTES={options.minutes:g}`"
        publish(ROOT / "checks/CHECKS.md", f"{method}: {summary(results)}\n")
        print("No step has failed, and checks/CHECKS.md now says so.")
    if remaining := [step.name for step in chosen if not has_passed(results[step.name])]:
        print(f"Not passed: {' '.join(remaining)}. The same command runs only these.")
    return int(bool(remaining))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
