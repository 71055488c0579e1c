"""Starts Redis's test runners, and reads the results from their output."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from checks.redis_suites.expected import SKIPPED_TESTS
from checks.redis_suites.source import PORT_COUNT

MULTI_INSTANCE: Final = ("cluster", "sentinel")
"""The suites that start all their servers once, and have a runner of their own."""
OUTSIDE_TESTS: Final = "(outside of a test)"
"""The name of the failure of a file that was cut short, ran no test, or made a server crash."""
STALL_TIMEOUT_S: Final = 1200
"""A runner that prints nothing for this long is killed."""
stopping: Final = threading.Event()
"""Set this to kill all runners and their servers. They have sessions of their own, which Ctrl-C does not reach."""


class Result(NamedTuple):
    file: str
    test: str
    has_passed: bool


def run(suite: str, files: Sequence[str], behavior: str, tree: Path, first_port: int, log: Path) -> list[Result]:
    """Run some files of a suite in the prepared ``tree``, with one value of ``failover-behavior``."""
    command = ["tclsh", f"tests/{suite}/run.tcl" if suite in MULTI_INSTANCE else "tests/test_helper.tcl"]
    if suite not in MULTI_INSTANCE:
        command += ["--durable", "--clients", "1", "--baseport", str(first_port), "--portcount", str(PORT_COUNT)]
        command += [word for test in SKIPPED_TESTS for word in ("--skiptest", test)]
    for file in files:
        command += ["--single", f"{Path(file).name}.tcl" if suite in MULTI_INSTANCE else file]
    if behavior != "no-handover":
        command += ["--config", "failover-behavior", behavior]
    environment = {**os.environ, "TERM": "dumb"}  # No colours.
    if package := environment.get("HASHSLOT_PACKAGE"):
        environment["PYTHONPATH"] = os.path.abspath(package)
    with log.open("wb") as output:
        runner = subprocess.Popen(
            command,
            cwd=tree,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        _wait(runner, log)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(runner.pid, signal.SIGKILL)
        runner.wait()
    text = log.read_text(errors="replace")
    return read_multi_instance(suite, files, text) if suite in MULTI_INSTANCE else read_single(files[0], text)


def _wait(runner: subprocess.Popen[bytes], log: Path) -> None:
    """Wait until the runner exits or stalls, or until ``stopping`` is set."""
    size, deadline_s = -1, 0.0
    while runner.poll() is None and not stopping.wait(0.2):
        if (new_size := log.stat().st_size) != size:
            size, deadline_s = new_size, time.monotonic() + STALL_TIMEOUT_S
        elif time.monotonic() > deadline_s:
            return


def read_single(file: str, output: str) -> list[Result]:
    """Read the output of test_helper.tcl for one file."""
    passed = re.findall(r"^\[ok\]: (.*) \(\d+ ms\)$", output, re.MULTILINE)
    failed = re.findall(r"^\[err\]: (.*?)(?: in tests/\S+)?$", output, re.MULTILINE)
    if "[1/1 done]" not in output or "[exception]" in output or not passed + failed:
        failed.append(OUTSIDE_TESTS)
    return [Result(file, test, True) for test in passed] + [Result(file, test, False) for test in failed]


def read_multi_instance(suite: str, files: Sequence[str], output: str) -> list[Result]:
    """Read the output of run.tcl, which goes on after a failed test once ``source.prepare`` has changed it."""
    _, *parts = re.split(r"^Testing unit: (\S+)\.tcl$", output, flags=re.MULTILINE)
    sections = {f"{suite}/{name}": section for name, section in zip(parts[::2], parts[1::2], strict=True)}
    results = []
    for file in files:
        section = sections.get(file, "")
        _, *tests = re.split(r"^\d\d:\d\d:\d\d> (.*?): ", section, flags=re.MULTILINE)
        results += [
            Result(file, test, "FAILED" not in text and re.search(r"OK$", text, re.MULTILINE) is not None)
            for test, text in zip(tests[::2], tests[1::2], strict=True)
        ]
        if not tests or re.search("FAILED: caught an error|ERROR: Sentinel has leaked", section):
            results.append(Result(file, OUTSIDE_TESTS, False))
    failures = sum(not result.has_passed for result in results)
    verdict = f"WARNING {failures} test(s) failed." if failures else "GOOD! No errors."
    if verdict not in output and all(result.test != OUTSIDE_TESTS for result in results):
        results.append(Result(files[-1], OUTSIDE_TESTS, False))  # The runner was killed, or found a crash report.
    return results
