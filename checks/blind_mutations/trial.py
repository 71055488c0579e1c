"""The pytest plugin that tries mutations in the instrumented copy.

Each test first runs without a mutation, which shows the mutations that it reaches. Then a forked child runs those tests
for one mutation, until the first fails. That test counts only if, run alone, it passes without the mutation and fails
with it. A mutation that survives them then meets the dense generator of its file, whose seed counts by the same rule.
"""

from __future__ import annotations

import importlib
import itertools
import json
import os
import resource
import signal
import sys
import time
import zlib
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from checks.blind_mutations.instrumenting import Mutation
from tests.conditions.files import PROTECT_DATA
from tests.support import processes, tiers
from tests.support.sources import matching

_COVERAGE: Final = Path("coverage.jsonl")
_FOUND: Final = Path("found.jsonl")
_CURRENT: Final = Path("current-test").absolute()
_SEED: Final = "--scenario"
_SERVERS_S: Final = 0.5
"""The assumed CPU time of a test's servers."""
_MEMORY_MAX: Final = 6 << 30
"""A mutated size must not exhaust the machine's memory."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--mutations", type=json.loads)
    parser.addoption("--seconds", type=float)
    parser.addoption("--generator-seconds", type=float)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Trial())


def _read(path: Path) -> dict[Any, Any]:
    return dict(map(json.loads, path.read_text().splitlines())) if path.exists() else {}


def _append(path: Path, key: object, value: object) -> None:
    with path.open("a") as file:
        print(json.dumps([key, value]), file=file)


def _version_of(item: pytest.Item) -> str:
    """Name a test with its file's checksum, so that an edit discards its earlier findings."""
    return f"{item.nodeid} {_checksum(item)}"


class Trial:
    def __init__(self) -> None:
        self._switches = importlib.import_module("cluster.switches")
        self._coverage: dict[str, Any] = {}
        self._has_failed = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        items = [item for item in session.items if tiers.tier_of(item) in (tiers.TEST, tiers.TEST_ALL)]  # No sample.
        self._measure(items)
        passed = [item for item in items if self._coverage[item.nodeid]["reached"] is not None]
        print(f"{len(passed)} tests count, and {len(items) - len(passed)} fail without a mutation")
        mutations = [Mutation(*fields) for fields in json.loads(Path("mutations.json").read_text())]
        numbers = session.config.getoption("--mutations")
        detectors = {_version_of(item) for item in passed}
        found = {
            number for number, detector in _read(_FOUND).items() if detector in detectors or detector.startswith(_SEED)
        }
        for number in sorted(set(numbers) - found):
            covering = [item for item in passed if number in self._coverage[item.nodeid]["reached"]]
            chosen = self._choose(covering, mutations[number], session.config.getoption("--seconds"))
            if detector := self._find(chosen, number):
                _append(_FOUND, number, _version_of(detector))
                found.add(number)
                print(f"{number} is found by {detector.nodeid}", flush=True)
            elif seed := self._find_seed(mutations[number], number, session.config.getoption("--generator-seconds")):
                _append(_FOUND, number, seed)
                found.add(number)
                print(f"{number} is found by {seed}", flush=True)
            else:
                print(f"{number} survives {len(chosen)} of {len(covering)} tests: {mutations[number]}", flush=True)
        print(f"{len(found.intersection(numbers))} of {len(numbers)} mutations found")
        return True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._has_failed |= report.failed

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self) -> tuple[str, str, str]:
        return "", "", ""  # No progress dots.

    def _measure(self, items: Sequence[pytest.Item]) -> None:
        """Record the coverage of the tests whose file is new or has changed."""
        known = _read(_COVERAGE)
        left = [item for item in items if known.get(item.nodeid, {}).get("file") != _checksum(item)]
        while left and (failed := self._first_failure(left, None, records=True)):
            _append(_COVERAGE, failed.nodeid, {"file": _checksum(failed), "reached": None})
            left = left[left.index(failed) + 1 :]
        self._coverage = _read(_COVERAGE)

    def _choose(self, items: Sequence[pytest.Item], mutation: Mutation, seconds: float) -> list[pytest.Item]:
        """Return the tests that fit into ``seconds``. Files take turns, and those near the mutation get more time."""
        own = f"tests/{mutation.path.split('/')[1]}/"
        spent: dict[Path, float] = defaultdict(float)
        turns = {}
        for item in sorted(items, key=self._cost_s):
            weight = 0.01 if Path(mutation.path).stem in item.path.stem else 0.1 if item.nodeid.startswith(own) else 1
            spent[item.path] += self._cost_s(item) * weight
            turns[item] = spent[item.path]
        return [item for item in sorted(turns, key=turns.__getitem__) if (seconds := seconds - self._cost_s(item)) > 0]

    def _cost_s(self, item: pytest.Item) -> float:
        return float(self._coverage[item.nodeid]["cost_s"])

    def _find(self, items: list[pytest.Item], number: int) -> pytest.Item | None:
        while items and (failed := self._first_failure(items, number)):
            if not self._first_failure([failed], None) and self._first_failure([failed], number):
                return failed
            items = items[items.index(failed) + 1 :]
        return None

    def _find_seed(self, mutation: Mutation, number: int, seconds: float) -> str:
        """Return the options of a generated script that fails only with the mutation, or nothing."""
        simulator = importlib.import_module("cluster.simulation.__main__")

        def fails(name: str, seed: int, number: int | None) -> bool:
            self._switches.reset(number)
            return simulator.failure_of(simulator.script_of(name, seed, simulator.parser().parse_args([]))) is not None

        for name, patterns in PROTECT_DATA.items():
            if Path(mutation.path) in matching(Path("cluster"), *patterns.split()):
                end_s = time.process_time() + seconds
                for seed in itertools.takewhile(lambda _seed: time.process_time() < end_s, itertools.count()):  # noqa: B023
                    if fails(name, seed, number) and not fails(name, seed, None):
                        return f"{_SEED} {name} --seed {seed}"
        return ""

    def _first_failure(
        self, items: Sequence[pytest.Item], number: int | None, *, records: bool = False
    ) -> pytest.Item | None:
        sys.stdout.flush()
        if child := os.fork():
            return items[int(_CURRENT.read_text())] if os.waitpid(child, 0)[1] else None
        status = 1
        try:
            resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_MAX, _MEMORY_MAX))
            for index, (item, following) in enumerate(zip(items, [*items[1:], None], strict=True)):
                _CURRENT.write_text(str(index))
                self._switches.reset(number)
                if not records:  # End an endless loop. The timer counts CPU time, so load does not affect it.
                    signal.setitimer(signal.ITIMER_PROF, 2 + 4 * self._cost_s(item))
                began_s = time.process_time()
                item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
                if self._has_failed:
                    break
                if records:
                    self._record(item, time.process_time() - began_s)
            processes.kill_all()
            status = int(self._has_failed)
        finally:
            os._exit(status)

    def _record(self, item: pytest.Item, cost_s: float) -> None:
        if tiers.has_servers(item) and tiers.tier_of(item) != tiers.TEST:
            cost_s += _SERVERS_S
        _append(
            _COVERAGE, item.nodeid, {"file": _checksum(item), "cost_s": cost_s, "reached": self._switches.reached()}
        )


def _checksum(item: pytest.Item) -> int:
    return zlib.crc32(item.path.read_bytes())
