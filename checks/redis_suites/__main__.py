"""Run the suites, and print the counts. The exit status is 1 unless exactly the expected tests fail.

python -m checks.redis_suites [--source DIR] [--behavior redis] [cluster unit/type/set 'sentinel/0*' ...]
"""

from __future__ import annotations

import argparse
import queue
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch
from pathlib import Path
from typing import Final, NamedTuple

from checks.redis_suites import harness, source
from checks.redis_suites.expected import EXPECTED_FAILURES, LEFT_OUT_FILES
from checks.redis_suites.harness import Result
from tests.support.real_servers import put_on_path, real_redis_missing

BEHAVIORS: Final = ("no-handover", "hashslot", "redis")
_PACKAGES: Final = {"tclsh": "tcl", "ps": "procps", "pgrep": "procps", "kill": "procps"}
"""The programs that the tests call. Without ``ps``, they would take every server for stopped."""
_FILES_PER_START: Final = 8
"""The cluster suite starts 20 servers, so several files share one start."""
_FIRST_PORTS: Final = range(11_200, 20_000, 2 * source.PORT_COUNT)
"""A range for each runner. They end below the first bus port, and the bus ports below Linux's ephemeral ports."""


class Batch(NamedTuple):
    """The files for one start of a runner."""

    suite: str
    files: Sequence[str]
    behavior: str


def batches_of(tree: Path, names: Sequence[str], behavior: str) -> list[Batch]:
    batches = []
    for suite in source.SUITES:
        files = [
            file
            for file in source.files_of(tree, suite)
            if file not in LEFT_OUT_FILES and any(name == suite or fnmatch(file, name) for name in names)
        ]
        size = _FILES_PER_START if suite in harness.MULTI_INSTANCE else 1
        batches += [Batch(suite, files[at : at + size], behavior) for at in range(0, len(files), size)]
    return batches


def surprises(batch: Batch, results: Sequence[Result]) -> list[str]:
    """Describe each failure that is not listed, and each listed failure that did not occur."""
    expected = [
        each
        for each in EXPECTED_FAILURES
        if each.file in batch.files and not (each.only_with_handover and batch.behavior != "hashslot")
    ]
    failed = Counter((result.file, result.test) for result in results if not result.has_passed)  # Names repeat.
    allowed = Counter((each.file, each.test) for each in expected)
    certain = Counter((each.file, each.test) for each in expected if not each.depends_on_timing)
    return [
        *(f"{file}: fails: {test}" for file, test in sorted(failed - allowed)),
        *(f"{file}: is listed, but did not fail: {test}" for file, test in sorted(certain - failed)),
    ]


def run_all(tree: Path, batches: Sequence[Batch], jobs: int, logs: Path) -> list[list[Result]]:
    free_ports: queue.SimpleQueue[int] = queue.SimpleQueue()
    for port in _FIRST_PORTS:
        free_ports.put(port)

    def run(batch: Batch) -> list[Result]:
        log = logs / f"{batch.files[0].replace('/', '-')}.{batch.behavior}.txt"
        first_port = free_ports.get()
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
            source.prepare(tree, Path(scratch), first_port)
            results = harness.run(*batch, Path(scratch), first_port, log)
        free_ports.put(first_port)
        if harness.stopping.is_set():
            return results
        lines = [
            f"{file} ({batch.behavior}): {_counts([result for result in results if result.file == file])}"
            for file in batch.files
        ]
        print("\n".join(lines + [f"    {text} ({log})" for text in surprises(batch, results)]), flush=True)
        return results

    with ThreadPoolExecutor(jobs) as pool:
        try:
            return list(pool.map(run, batches))
        except BaseException:
            harness.stopping.set()
            raise


def _counts(results: Sequence[Result]) -> str:
    passed = sum(result.has_passed for result in results)
    return f"{passed} passed, {len(results) - passed} failed"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m checks.redis_suites", description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*", help=f"files, or some of {', '.join(source.SUITES)} (default: all)")
    parser.add_argument("--source", type=Path, help="Redis 7.0.15's source (default: Debian's source package)")
    parser.add_argument(
        "--behavior",
        choices=BEHAVIORS,
        help="failover-behavior (default: no-handover, then redis)",
    )
    parser.add_argument("--jobs", type=int, default=2, choices=range(1, len(_FIRST_PORTS) + 1), help="runners at once")
    parser.add_argument("--logs", type=Path, default=Path("build/redis-suites"), help="where the runners' output goes")
    options = parser.parse_args()
    put_on_path()
    if missing := real_redis_missing():
        sys.exit(missing)
    for program, package in _PACKAGES.items():
        if shutil.which(program) is None:
            sys.exit(f"{program} is missing: install {package}")
    tree = options.source or source.debian_source()
    if unknown := [name for name in options.names or ["type"] if not batches_of(tree, [name], "redis")]:
        parser.error(f"{tree} has no tests named {', '.join(unknown)}")
    names = options.names or [*source.SUITES]
    batches = batches_of(tree, names, options.behavior or "no-handover")
    if options.behavior is None:
        batches += [batch for batch in batches_of(tree, names, "redis") if batch.suite in harness.MULTI_INSTANCE]
    options.logs.mkdir(parents=True, exist_ok=True)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    outcomes = list(zip(batches, run_all(tree, batches, options.jobs, options.logs), strict=True))
    totals: dict[str, list[Result]] = {}
    for batch, results in outcomes:
        totals.setdefault(f"{batch.suite}, failover-behavior {batch.behavior}", []).extend(results)
    print("", *(f"{title}: {_counts(results)}" for title, results in totals.items()), sep="\n")
    unexpected = sum(len(surprises(*outcome)) for outcome in outcomes)
    print(f"{unexpected} unexpected results")
    return int(unexpected > 0)


if __name__ == "__main__":
    sys.exit(main())
