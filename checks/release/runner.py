"""Runs the steps that have not yet passed on this source, and records each result as soon as the step ends.

Several runners can work in one checkout. Each leaves out a step that another one is running.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from checks.release.results import NOT_RUN, PASSED, Record, Result, has_passed
from checks.release.source import RECORD, Source
from checks.release.steps import BUDGET_S, Step

DIRECTORY: Final = "build/release"
_TIMEOUT_S: Final = 3 * BUDGET_S
_CLEAN_UP_S: Final = 30
_POLL_S: Final = 0.1
_SHOWN_LINES: Final = 30
_OUTCOME_OF_STATUS: Final = {0: PASSED, 77: NOT_RUN}
"""77 is the status of a skipped test in Automake and Meson."""
_NARROWING_VARIABLES: Final = (
    *("ONLY", "PYTEST_ARGS", "PYTEST_ADDOPTS", "TARGETS", "INPUT", "INPUTS", "MINUTES", "SEED"),
    *("HASHSLOT_PACKAGE", "HASHSLOT_SERVER"),
)
"""With one of these, a step could pass after testing less than its command says, or another build."""


class Runner:
    def __init__(self, root: Path, timeout_s: float = _TIMEOUT_S) -> None:
        self._root = root
        self._timeout_s = timeout_s
        self._record = Record(root / RECORD)
        (root / DIRECTORY).mkdir(parents=True, exist_ok=True)
        self.stopping = threading.Event()
        """Set it to end the running steps, without a result."""

    def results(self, steps: Sequence[Step]) -> dict[str, Result | None]:
        """Return what is recorded for the present source."""
        source = Source(self._root)
        return {step.name: self._record.read(step.name, source.fingerprint(step)) for step in steps}

    def run(self, steps: Sequence[Step]) -> None:
        """Run one step with timeouts and one without at a time. A failure does not stop the others."""
        queues = [[step for step in steps if step.has_timeouts == kind] for kind in (True, False)]
        with ThreadPoolExecutor(len(queues)) as pool:
            list(pool.map(self._run_in_order, queues))

    def _run_in_order(self, steps: Sequence[Step]) -> None:
        for step in steps:
            if self.stopping.is_set():
                return
            with (self._root / DIRECTORY / f"{step.name}.lock").open("wb") as lock:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    print(f"{step.name}: left to the runner that has started it", flush=True)
                    continue
                source = Source(self._root)
                if not has_passed(self._record.read(step.name, source.fingerprint(step))):
                    self._run_step(step, source)

    def _run_step(self, step: Step, source: Source) -> None:
        log = Path(DIRECTORY, f"{step.name}.log")
        print(f"{step.name}: started, output in {log}", flush=True)
        began = time.monotonic()
        outcome = self._execute(step, self._root / log)
        if self.stopping.is_set() and outcome != PASSED:
            return
        fingerprint = source.fingerprint(step)
        if Source(self._root).fingerprint(step) != fingerprint:
            print(f"{step.name}: not recorded, because its source changed while it ran", flush=True)
            return
        lines = (self._root / log).read_text(errors="replace").strip().splitlines()
        result = Result(outcome, round(time.monotonic() - began, 1), source.commit)
        self._record.write(step.name, fingerprint, result)
        shown = [] if outcome == PASSED else [f"    {line}" for line in lines[-_SHOWN_LINES:]]
        print("\n".join([f"{step.name}: {outcome} after {result.seconds / 60:.1f} minutes", *shown]), flush=True)

    def _execute(self, step: Step, log: Path) -> str:
        environment = {name: value for name, value in os.environ.items() if name not in _NARROWING_VARIABLES}
        environment |= {"CI": "true", "MAKEFLAGS": "--no-print-directory", "PYTHONUNBUFFERED": "1"}
        priority = [] if step.has_timeouts else ["nice", "-n", "5"]
        with log.open("wb") as output:
            process = subprocess.Popen(
                [*priority, "sh", "-c", step.command],
                cwd=self._root,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                process_group=0,  # In a session of its own, Linux's autogroup scheduling would ignore `nice`.
            )
        deadline = time.monotonic() + self._timeout_s
        while (status := process.poll()) is None:
            if self.stopping.wait(_POLL_S) or time.monotonic() > deadline:
                _interrupt(process)
                return "timed out"
        return _OUTCOME_OF_STATUS.get(status, "failed")


def _interrupt(process: subprocess.Popen[bytes]) -> None:
    """End a step as Ctrl-C does, so that it stops its servers and removes its namespaces. Kill what remains."""
    deadline = time.monotonic() + _CLEAN_UP_S
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGINT)
        while time.monotonic() < deadline:
            process.poll()
            os.killpg(process.pid, 0)
            time.sleep(_POLL_S)
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
