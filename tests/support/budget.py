"""The budget of the first tier, as a pytest plugin.

A test of `make test` fails if it starts a process, unless it has the marker `story`. A test that takes too much CPU
time is only named, and only with --durations, because that time depends on the machine.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Generator
from typing import Final

import pytest

from tests.support import processes, tiers

CPU_MAX_S: Final = 0.5
_STARTS: Final = frozenset({"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"})
"""The audit events with which Python announces a new process."""
_BEGAN_S: Final = pytest.StashKey[float]()


def _on_audit_event(event: str, _arguments: object, starts: frozenset[str] = _STARTS) -> None:
    if event in starts:  # A hook also runs at exit, after Python has cleared this module's globals.
        processes.require_marker()


def _has_budget(item: pytest.Item) -> bool:
    return tiers.tier_of(item) == tiers.TEST and not item.get_closest_marker("story")


def pytest_configure() -> None:
    sys.addaudithook(_on_audit_event)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    processes.are_allowed = not _has_budget(item)
    item.stash[_BEGAN_S] = time.process_time()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    if call.when == "call" and not processes.are_allowed:
        item.user_properties.append(("cpu_s", time.process_time() - item.stash[_BEGAN_S]))
    if call.when == "teardown":
        processes.are_allowed = True
    return (yield)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if tiers.chosen_tiers(config) != {tiers.TEST}:
        return  # Other runs have more examples and larger sizes.
    if config.getoption("--durations") is None:
        return
    passed = terminalreporter.stats.get("passed", [])
    times = [(dict(report.user_properties).get("cpu_s", 0), report.nodeid) for report in passed]
    if too_slow := sorted((each for each in times if each[0] > CPU_MAX_S), reverse=True):
        terminalreporter.section(f"over {CPU_MAX_S} s of CPU time: make these tests cheaper, or mark them `slow`")
        for cpu_s, name in too_slow:
            terminalreporter.line(f"{cpu_s:.1f} s {name}")
