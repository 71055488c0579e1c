"""The command that tries the mutations."""

from __future__ import annotations

import argparse
import contextlib
import functools
import gc
import io
import os
import re
import resource
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

from cluster.simulation import __main__ as simulator
from cluster.simulation.script import Script, steps_in
from cluster.simulation.shrinking import failure_of
from cluster.simulation.system.hashes import fix_hashes
from tests.simulation.mutations import MUTATIONS, ROOT, Mutation

FIRST_SHARE = 0.4
"""The part of the time for the scenario that is tried first."""
SCRIPT = "script"
"""The file with a row's own script. A failure names it as its scenario."""
SCRIPT_SHARE = 0.05
TIME_IS_OVER = (-signal.SIGXCPU, -signal.SIGKILL)
"""The exit codes of a simulator that has used all its time."""
MODE = "redis-7.0"
OPTIONS = ["--runs-to-shorten", "0", "--compatible-with", MODE]
FAILED_SEED = re.compile(r"seed (\d+), scenario ([\w-]+):")
FAILED_TEST = "FAILED "
BROKEN_CODE = re.compile(r"\b(Name|UnboundLocal|Attribute|Import|ModuleNotFound|Syntax)Error\b")
"""The errors of an outdated row, such as one whose replacement uses a name that has been renamed since."""


@contextlib.contextmanager
def mutant(mutation: Mutation) -> Iterator[str]:
    """Yield a directory with a copy of the package that has the mutation."""
    with tempfile.TemporaryDirectory(prefix="hashslot-mutation-") as directory:
        # The bytecode saves seconds. Its temporary files, which other processes write, can vanish during the copy.
        shutil.copytree(ROOT / "cluster", Path(directory, "cluster"), ignore=shutil.ignore_patterns("*.pyc.*"))
        mutation.apply(Path(directory))
        yield directory


def find(mutation: Mutation, seconds: float) -> tuple[str, float]:
    """Run the test or the scripts of a mutation. Return the failure, or nothing, and the seconds that it took."""
    with mutant(mutation) as directory:
        began_s = child_seconds()
        if mutation.test:
            failure = _run_test(Path(directory), mutation.test)
        elif mutation.script:
            Path(directory, SCRIPT).write_text(mutation.script)
            failure = _simulate(directory, seconds * SCRIPT_SHARE, "--story", SCRIPT, str(mutation.seed))
            failure = failure or _simulate(directory, seconds * (1 - SCRIPT_SHARE), "--scenario", mutation.scenario)
        else:
            failure = _simulate(directory, seconds * FIRST_SHARE, "--scenario", mutation.scenario, str(mutation.seed))
            failure = failure or _simulate(directory, seconds * (1 - FIRST_SHARE))
        return failure, child_seconds() - began_s


def objection(mutation: Mutation, failure: str) -> str:
    """Return why ``failure`` has not found the mutation, or nothing if it has."""
    if not failure:
        return "no run has failed"
    named = FAILED_SEED.match(failure)
    if mutation.test and not failure.startswith(FAILED_TEST):
        return "pytest has ended without a failed test"
    if not mutation.test and named is None:
        return "the simulator has ended without a failed seed"
    if BROKEN_CODE.search(failure):
        return "the mutated code cannot run"
    if named and named[2] == SCRIPT:
        passes = failure_of(Script(int(named[1]), steps_in(mutation.script), {"compatible_with": MODE})) is None
    else:
        passes = _passes(named[1], named[2]) if named else not _run_test(ROOT, mutation.test)
    return "" if passes else "this run fails without the mutation too"


@functools.cache
def _passes(seed: str, scenario: str) -> bool:
    """Return whether a seed passes without a mutation. Many rows share their seed."""
    with contextlib.redirect_stdout(io.StringIO()):
        return simulator.main([*OPTIONS, "--seed", seed, "--scenario", scenario]) == 0


def _run_test(directory: Path, test: str) -> str:
    """Run a test with the package in ``directory``. Return the failure, or nothing."""
    path = shlex.join([str(directory), ".", "tools"])
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "--tb=no", "-p", "no:cacheprovider", "-o", f"pythonpath={path}", test],
        cwd=ROOT,
        env=os.environ | {"COLUMNS": "400"},  # pytest cuts the line of a failure to this width.
        capture_output=True,
        text=True,
        check=False,
    )
    return _failure(ended, [line for line in ended.stdout.splitlines() if line.startswith(FAILED_TEST)])


def _failure(ended: subprocess.CompletedProcess[str], lines: list[str]) -> str:
    """Return the last line that names a failure, or else the way in which a failed process has ended."""
    if ended.returncode == 0:
        return ""
    return lines[-1] if lines else f"exit code {ended.returncode}, {ended.stderr[-300:]!r}"


def child_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _simulate(directory: str, seconds: float, *options: str) -> str:
    """Run seeds with the package in ``directory`` for a time. Return the failure, or nothing."""
    ended = run_simulator(directory, seconds, "--for", "1e9", *options)
    if ended.returncode in TIME_IS_OVER:
        return ""
    return _failure(ended, [line for line in ended.stdout.splitlines() if FAILED_SEED.match(line)])


def run_simulator(directory: str, seconds: float, *options: str) -> subprocess.CompletedProcess[str]:
    """Run the simulator of the package in ``directory`` for at most this CPU time."""
    limit_s = round(seconds) + 1
    command = [sys.executable, "-m", "cluster.simulation", *OPTIONS, *options]
    # The copy comes first in sys.path, because it is in the current directory.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    return subprocess.run(
        ["sh", "-c", f'ulimit -t {limit_s}; exec "$@"', "sh", *command],
        cwd=directory,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )


def main(arguments: list[str]) -> int:
    """Try the mutations and print a table. Return 1 if one was not found."""
    parser = argparse.ArgumentParser(description="Put small errors into the engines, and look whether they are found.")
    parser.add_argument("--minutes", type=float, default=10, help="the time for each mutation (default: 10)")
    parser.add_argument("--only", action="append", help="the name of a mutation; may be given several times")
    parser.add_argument("--jobs", type=int, help="the mutations to try at once (default: the number of cores)")
    parser.add_argument("--list", action="store_true", help="print the names")
    options = parser.parse_args(arguments)
    chosen = [mutation for mutation in MUTATIONS if not options.only or mutation.name in options.only]
    if unknown := set(options.only or ()) - {mutation.name for mutation in chosen}:
        parser.error(f"no such mutation: {', '.join(sorted(unknown))}")
    if options.list:
        print(*(f"{mutation.name:32} {mutation.breaks}" for mutation in MUTATIONS), sep="\n")
        return 0
    missed, moved = [], []
    with ProcessPoolExecutor(options.jobs) as pool:
        tries = {pool.submit(find, mutation, options.minutes * 60): mutation for mutation in chosen}
        try:
            for done in as_completed(tries):
                mutation, (failure, took_s) = tries[done], done.result()
                if reason := objection(mutation, failure):
                    failure = f"NOT FOUND: {reason}: {failure or mutation.breaks}"
                    missed.append(mutation.name)
                elif (named := FAILED_SEED.match(failure)) and named.groups() != (
                    str(mutation.seed),
                    SCRIPT if mutation.script else mutation.scenario,
                ):
                    moved.append(f'{mutation.name:32} "{named[2]}", {named[1]}')
                print(f"{mutation.name:32} {took_s:6.0f} s  {failure}", flush=True)
        finally:
            pool.shutdown(cancel_futures=True)
    if moved:
        print("These rows are found sooner if they name this scenario and seed:", *sorted(moved), sep="\n")
    if missed:
        print("Not found:", *sorted(missed))
    print(f"{len(chosen) - len(missed)} of {len(chosen)} mutations found within {options.minutes:g} minutes each")
    return int(bool(missed))


if __name__ == "__main__":
    # As in the simulator's own command, because the seeds without a mutation run in this process.
    fix_hashes()
    gc.freeze()
    gc.set_threshold(200_000, 2, 2)
    sys.exit(main(sys.argv[1:]))
