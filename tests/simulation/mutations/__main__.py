"""The command that tries the mutations."""

from __future__ import annotations

import argparse
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.simulation.mutations import MUTATIONS, ROOT, Mutation

FIRST_SHARE = 0.4
"""The part of the time for the scenario that is tried first."""
TIME_IS_OVER = (-signal.SIGXCPU, -signal.SIGKILL)
"""The exit codes of a simulator that has used all its time."""
SIMULATOR = [sys.executable, "-m", "cluster.simulation", "--runs-to-shorten", "0", "--compatible-with", "redis-7.0"]


def find(mutation: Mutation, seconds: float) -> tuple[str, float]:
    """Run seeds with this mutation. Return the failure, or nothing, and the seconds that it took."""
    with tempfile.TemporaryDirectory(prefix="hashslot-mutation-") as folder:
        shutil.copytree(ROOT / "cluster", Path(folder, "cluster"))  # With its bytecode, which saves seconds.
        mutation.apply(Path(folder))
        began_s = _child_seconds()
        failure = _simulate(folder, seconds * FIRST_SHARE, "--scenario", mutation.scenario, str(mutation.seed))
        failure = failure or _simulate(folder, seconds * (1 - FIRST_SHARE))
        return failure, _child_seconds() - began_s


def objection(failure: str) -> str:
    """Return why ``failure`` has not found the mutation, or nothing if it has."""
    named = re.match(r"seed (\d+), scenario ([\w-]+):", failure)
    if named is None:
        return "the simulator has ended without a failed seed"
    if re.search(r"\b(NameError|ImportError|ModuleNotFoundError|SyntaxError)\b", failure):
        return "the mutated code cannot run"
    command = [*SIMULATOR, "--seed", named[1], "--scenario", named[2]]
    if subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode:
        return "this run fails without the mutation too"
    return ""


def _child_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _simulate(folder: str, seconds: float, *options: str) -> str:
    """Run seeds with the package in ``folder`` for a time. Return the failure, or nothing."""
    limit_s = round(seconds) + 1
    command = [*SIMULATOR, "--for", "1e9", *options]
    # The copy comes first in sys.path, because it is in the current directory.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    ended = subprocess.run(
        ["sh", "-c", f'ulimit -t {limit_s}; exec "$@"', "sh", *command],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    if ended.returncode in TIME_IS_OVER:
        return ""
    lines = [line for line in ended.stdout.splitlines() if line.startswith("seed ") and ", scenario " in line]
    return lines[-1] if lines else f"exit code {ended.returncode}, {ended.stderr[-300:]!r}"


def main(arguments: list[str]) -> int:
    """Try the mutations and print a table. Return 1 if one was not found."""
    parser = argparse.ArgumentParser(description="Put small errors into the engines, and look whether they are found.")
    parser.add_argument("--minutes", type=float, default=10, help="the time for each mutation (default: 10)")
    parser.add_argument("--only", action="append", help="the name of a mutation; may be given several times")
    parser.add_argument("--list", action="store_true", help="print the names")
    options = parser.parse_args(arguments)
    chosen = [mutation for mutation in MUTATIONS if not options.only or mutation.name in options.only]
    if options.list:
        print(*(f"{mutation.name:32} {mutation.breaks}" for mutation in MUTATIONS), sep="\n")
        return 0
    found = 0
    for mutation in chosen:
        failure, took_s = find(mutation, options.minutes * 60)
        if not failure:
            failure = f"NOT FOUND: {mutation.breaks}"
        elif reason := objection(failure):
            failure = f"NOT FOUND: {reason}: {failure}"
        else:
            found += 1
        print(f"{mutation.name:32} {took_s:6.0f} s  {failure}", flush=True)
    print(f"{found} of {len(chosen)} mutations found within {options.minutes:g} minutes each")
    return int(found < len(chosen))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
