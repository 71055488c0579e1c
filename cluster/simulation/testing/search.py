"""The search for a seed with which a test fails, and for the fewest of its faults that cause the failure.

A run without faults counts the requests. The seeds follow, and nothing records them. The last run repeats a failure
with a recording, or a passing seed to see whether runs repeat.
"""

from __future__ import annotations

import bdb
import contextlib
import gc
import itertools
import traceback
import unittest
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from cluster.simulation.application.call_sites import CallSite
from cluster.simulation.recording.recorder import Recording
from cluster.simulation.testing import diagnoses
from cluster.simulation.testing.endings import Ending, raising_site
from cluster.simulation.testing.leaks import LeakDetector
from cluster.simulation.testing.plans import Planned, RequestCounts, fitting_rows, generate_plan, read_plan
from cluster.simulation.testing.servers import RefusedSetup, Servers, Setup
from cluster.simulation.testing.stage import Stage
from cluster.simulation.testing.traffic import Send, first_difference
from cluster.simulation.world import close_worlds

__tracebackhide__ = True

FIRST_SEED: Final = 1
"""The run without faults has the seed 0."""
_INTERRUPTIONS: Final = (KeyboardInterrupt, bdb.BdbQuit, unittest.SkipTest, RefusedSetup)
_OUTCOMES_OF_PYTEST: Final = ("Skipped", "XFailed", "Exit")


class Run(NamedTuple):
    """The outcome of one run."""

    seed: int
    plan: tuple[Planned, ...]
    failure: BaseException | None
    accounts: dict[Planned, list[str]]
    request_counts: RequestCounts
    sends: list[Send]
    recording: Recording | None
    endings: list[Ending]
    first_trigger: tuple[CallSite, ...]


class Finding(NamedTuple):
    """The outcome of a search."""

    run: Run
    """The run to show: one that has failed, if there is any."""
    drawn: int = 0
    """The number of faults that have hit the seed's first run."""
    difference: str = ""
    """The first difference between two runs that should be equal."""
    has_no_requests: bool = False
    """True if the search has not begun, because the run without faults has no request at which a fault could."""
    seeds: tuple[int, ...] = ()
    """All seeds that fail in this way, if the search has kept going."""
    others: tuple[Finding, ...] = ()
    """The further distinct failures of such a search."""


class Search:
    """The runs of one test. ``before_run`` is called before each."""

    def __init__(
        self, test: Callable[[Stage], object], setup: Setup, kinds: Sequence[str], before_run: Callable[[], None]
    ) -> None:
        self._test, self._setup, self._before_run = test, setup, before_run
        self.hint = ""
        """What the run without faults reveals about a mistake in the test."""
        self._first_sends: list[Send] = []
        """The traffic of the run without faults, until the application has sent the same in another run."""
        self._leaks = LeakDetector()
        self.kinds = [kind for kind in kinds if fitting_rows(kind, setup.words)]
        """The kinds of faults that can hit these servers."""

    def explore(self, seeds: int, *, records: bool = False, keeps_going: bool = False) -> Finding:
        """Run seeds until one fails, or all with ``keeps_going``. With ``records``, a passing seed is recorded too."""
        failed: dict[object, tuple[Run, list[int]]] = {}
        with _own_collections():
            baseline = sample = self._run(0, ())
            self._first_sends, self.hint = baseline.sends, diagnoses.standalone_hint(baseline.sends)
            gc.freeze()  # The first run has imported modules.
            if baseline.failure is not None:
                return self._repeat(baseline, 0)
            if self.kinds and not baseline.request_counts.counts:
                return Finding(baseline, has_no_requests=True)
            for seed in range(FIRST_SEED, FIRST_SEED + seeds):
                run = self._run(seed, self._plan_of(seed, baseline))
                if run.failure is not None:
                    if not keeps_going:
                        return self._examine(run)
                    failed.setdefault(_signature_of(run.failure), (run, []))[1].append(seed)
                if seed == FIRST_SEED:
                    sample = run
            if failed:
                # The first failure runs last, because pytest shows the output of the last run.
                *others, first = (
                    self._examine(run)._replace(seeds=tuple(alike)) for run, alike in reversed(failed.values())
                )
                return first._replace(others=tuple(reversed(others)))
            return self._repeat(sample, len(sample.accounts), records=records)

    def leaked_state(self, *, may_rerun: bool) -> str:
        """After a search, return how state that outlives a run has changed the application's traffic, if it has.

        Repeating seed 1 cannot show this: a row that seed 0 has inserted is there for both runs of seed 1.
        Repeating seed 0 can, so ``may_rerun`` gives an exact answer. Otherwise it is inferred from the runs so far.
        """
        if not may_rerun:
            return self._leaks.suspect()
        if not (first := self._first_sends):
            return ""
        with _own_collections():
            again = self._run(0, ()).sends
        is_same = diagnoses.payloads(first) == diagnoses.payloads(again)
        return "" if is_same else first_difference(diagnoses.of_application(first), diagnoses.of_application(again))

    def replay(self, seed: int, faults: str | None) -> Finding:
        """Run one seed with a recording. Without ``faults``, a run without faults comes first, as in the search."""
        with _own_collections():
            if faults is not None:
                plan = read_plan(faults, self._setup.words)
            else:
                plan = self._plan_of(seed, self._run(0, ())) if seed else ()
            run = self._run(seed, plan, records=True)
            return Finding(run, len(run.accounts))

    def _plan_of(self, seed: int, baseline: Run) -> tuple[Planned, ...]:
        return generate_plan(seed, self.kinds, self._setup.words, baseline.request_counts)

    def _examine(self, run: Run) -> Finding:
        return self._repeat(self._shorten(run), len(run.accounts))

    def _shorten(self, run: Run) -> Run:
        """Return a run with the fewest faults that fails in the same place.

        Plans are short, so all subsets are tried.
        """
        begun = tuple(fault for fault in run.plan if fault in run.accounts)
        for size in range(len(begun)):
            for plan in itertools.combinations(begun, size):
                shorter = self._run(run.seed, plan)
                if _signature_of(shorter.failure) == _signature_of(run.failure):
                    return shorter
        return run._replace(plan=begun)

    def _repeat(self, run: Run, drawn: int, *, records: bool = True) -> Finding:
        again = self._run(run.seed, run.plan, records=records)
        difference = first_difference(run.sends, again.sends)
        if not difference and _kind_of(run.failure) != _kind_of(again.failure):
            difference = f"  first run:  {_end_of(run)}\n  second run: {_end_of(again)}, after the same traffic"
        return Finding(run if again.failure is None and run.failure is not None else again, drawn, difference)

    def _run(self, seed: int, plan: tuple[Planned, ...], *, records: bool = False) -> Run:
        gc.collect()
        self._before_run()
        world, failure = Servers(seed, self._setup), None
        try:
            recording = Recording(world) if records else None
            stage = Stage(world, plan, is_trial=bool(self.kinds) and not seed and not plan)
            self._leaks.watch(seed, stage.traffic)
            try:
                stage.play(self._test)
            except BaseException as error:
                if _interrupts(error):
                    raise
                failure = error
            self._leaks.note_end(seed, had_faults=bool(stage.faults.accounts))
            if self._first_sends and diagnoses.payloads(self._first_sends) == diagnoses.payloads(stage.traffic.sends):
                self._first_sends = []
        finally:
            close_worlds()
        return Run(
            seed,
            plan,
            failure,
            stage.faults.accounts,
            stage.faults.request_counts,
            stage.traffic.sends,
            recording,
            stage.endings.all,
            stage.faults.first_trigger,
        )


def _interrupts(error: BaseException) -> bool:
    """Return whether an exception ends the search, and says nothing about the seed."""
    modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)]
    kind = type(error)
    is_outcome = kind.__name__ in _OUTCOMES_OF_PYTEST and kind.__module__ in ("builtins", "_pytest.outcomes")
    return isinstance(error, _INTERRUPTIONS) or is_outcome or "pytest_timeout" in modules


def _kind_of(failure: BaseException | None) -> tuple[object, ...]:
    """Return the class of a failure, and the line that has raised it."""
    if failure is None:
        return ()
    frame, line = list(traceback.walk_tb(failure.__traceback__))[-1]
    return type(failure), frame.f_code.co_filename, line


def _signature_of(failure: BaseException | None) -> tuple[object, ...]:
    """Return what makes failures distinct: the class, and the innermost line of the application."""
    return () if failure is None else (type(failure), raising_site(failure) or _kind_of(failure))


def _end_of(run: Run) -> str:
    return "passes" if run.failure is None else f"fails with {type(run.failure).__name__}"


@contextlib.contextmanager
def _own_collections() -> Iterator[None]:
    """Let the garbage collector work only between runs, and only on the objects that the runs have made."""
    was_enabled = gc.isenabled()
    gc.disable()
    gc.freeze()
    try:
        yield
    finally:
        gc.unfreeze()
        if was_enabled:
            gc.enable()
