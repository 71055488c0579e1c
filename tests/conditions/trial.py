"""The trial of all mutants of some files, as a plugin of pytest.

The tests run once without a mutant, and the plugin notes the results of each condition in each test. Then a forked
child runs, for one mutant, only the tests in which that mutant changes a result. It ends at the first failure.
No file is changed.
"""

from __future__ import annotations

import importlib.machinery
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import Final, NamedTuple

import pytest

from tests.conditions.mutants import SWITCH, Change, Mutant, Switch

SPARE_S: Final = 2.0
"""A mutant counts as an endless loop after this CPU time, plus three times that of its tests."""


class _Run(NamedTuple):
    """One test, as it has run without a mutant."""

    item: pytest.Item
    seen: set[tuple[int, bool]]
    duration_s: float


class Importer(importlib.machinery.SourceFileLoader):
    """The finder and loader of one module, which it prepares for the switch."""

    def __init__(self, path: str, switch: Switch) -> None:
        super().__init__(path.removesuffix(".py").replace("/", "."), str(Path(path).resolve()))
        self._code, self._switch = switch.prepare(Path(path).read_text(), path), switch

    def find_spec(self, name: str, _path: object, _target: object = None, /) -> importlib.machinery.ModuleSpec | None:
        return importlib.machinery.ModuleSpec(name, self, origin=self.path) if name == self.name else None

    def exec_module(self, module: ModuleType) -> None:
        vars(module).update({SWITCH: self._switch.decide, "__file__": self.path})
        exec(self._code, vars(module))


class Trial:
    """The mutants of the files in ``tests``, which must not be imported yet."""

    def __init__(self, tests: Mapping[str, Sequence[str]]) -> None:
        self._tests, self._pid = tests, os.getpid()
        self.switch = Switch()
        sys.meta_path[:0] = [Importer(path, self.switch) for path in tests]
        self.mutants = [Mutant(number, change) for number in range(len(self.switch.conditions)) for change in Change]
        self.survivors: list[Mutant] = []

    def run(self) -> bool:
        """Find the survivors. Return False if the tests fail without a mutant."""
        files = sorted({name for names in self._tests.values() for name in names})
        options = ["-q", "--capture=no", "-p", "no:cacheprovider", "-p", "no:tests.support.isolation"]
        return pytest.main([*options, *files], plugins=[self]) == 0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        runs = sorted(map(self._run, session.items), key=lambda run: run.duration_s)
        if not session.testsfailed:
            if not self._pass_in_child(runs, None):  # Each mutant would seem to be found.
                pytest.exit("the tests fail when a child repeats them without a mutant")
            self.survivors = [mutant for mutant in self.mutants if self._survives(mutant, runs)]
        return True

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
        if os.getpid() != self._pid and call.excinfo is not None:
            os._exit(1)

    def _run(self, item: pytest.Item) -> _Run:
        self.switch.seen, began_s = set(), time.process_time()
        item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
        return _Run(item, self.switch.seen, time.process_time() - began_s)

    def _survives(self, mutant: Mutant, runs: Sequence[_Run]) -> bool:
        files = self._tests[self.switch.conditions[mutant.number].path]
        changed = {(mutant.number, truth) for truth in (False, True) if mutant.change.apply(truth) != truth}
        runs = [run for run in runs if run.seen & changed and run.item.location[0] in files]
        return not runs or self._pass_in_child(runs, mutant)

    def _pass_in_child(self, runs: Sequence[_Run], mutant: Mutant | None) -> bool:
        sys.stdout.flush()
        if child := os.fork():
            return os.waitpid(child, 0)[1] == 0
        try:
            for output in (1, 2):
                os.dup2(os.open(os.devnull, os.O_WRONLY), output)
            signal.setitimer(signal.ITIMER_PROF, SPARE_S + 3 * sum(run.duration_s for run in runs))
            self.switch.mutant = mutant
            for run in runs:
                self._run(run.item)
            os._exit(0)
        finally:
            os._exit(1)
