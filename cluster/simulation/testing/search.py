"""The search for the seeds with which a test fails, and for the fewest of their faults that cause each failure.

A run without faults counts the requests. The seeds follow, and nothing records them. A failure is shrunk and repeated
with a recording, and a passing seed is repeated to see whether runs repeat.
"""

from __future__ import annotations

import bdb
import contextlib
import gc
import itertools
import sys
import traceback
import unittest
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from cluster.simulation.application.garbage import manual_collection
from cluster.simulation.recording.anomalies import races
from cluster.simulation.recording.recorder import Recording
from cluster.simulation.testing import traffic
from cluster.simulation.testing.endings import raising_site
from cluster.simulation.testing.leaks import LeakDetector
from cluster.simulation.testing.plans import Planned, fitting_rows, generate_plan, read_plan
from cluster.simulation.testing.runs import Explanation, Run, explain
from cluster.simulation.testing.servers import RefusedSetup, Servers, Setup
from cluster.simulation.testing.stage import Stage
from cluster.simulation.world import close_worlds

__tracebackhide__ = True

FIRST_SEED: Final = 1
"""The run without faults has the seed 0."""
_INTERRUPTIONS: Final = (KeyboardInterrupt, bdb.BdbQuit, unittest.SkipTest, RefusedSetup)
_OUTCOMES_OF_PYTEST: Final = ("Skipped", "XFailed", "Exit")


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
    explanation: Explanation = Explanation()
    seeds: tuple[int, ...] = ()
    """All seeds that have failed in this way."""
    others: tuple[Finding, ...] = ()
    """The further distinct failures of the search."""


class Search:
    """The runs of one test. ``before_run`` is called before each."""

    def __init__(
        self, test: Callable[[Stage], object], setup: Setup, kinds: Sequence[str], before_run: Callable[[], None]
    ) -> None:
        self._test, self._setup, self._before_run = test, setup, before_run
        self.hint = ""
        """What the run without faults reveals about a mistake in the test."""
        self._first_sends: list[traffic.Send] = []
        """The traffic of the run without faults, until the application has sent the same in another run."""
        self.last_seed = 0
        """The last seed that the search has tried."""
        self.interruption = ""
        """A sentence about the exception that has ended the search after a failure."""
        self.has_broken_baseline = False
        """True if the run without faults has passed at first, and failed after a failure that needed no fault."""
        self._baseline: Run | None = None
        self._leaks = LeakDetector("" if setup.isolated is None else setup.isolated.test_path)
        self.kinds = [kind for kind in kinds if fitting_rows(kind, setup.words)]
        """The kinds of faults that can hit these servers."""

    def explore(self, seeds: int, *, records: bool = False, goes_on: Callable[[], bool] = bool) -> Finding:
        """Run the seeds, and return the first failure. With ``records``, a passing seed is recorded too.

        After a failure, ``goes_on`` is asked before each further seed.
        """
        with _own_collections():
            baseline = sample = self._baseline = self._run(0, ())
            self._first_sends, self.hint = baseline.sends, traffic.standalone_hint(baseline.sends)
            gc.freeze()  # The first run has imported modules.
            if baseline.failure is not None:
                return self._examine_baseline(baseline)
            if self.kinds and not baseline.request_counts.counts:
                return Finding(baseline, has_no_requests=True)
            for seed in range(FIRST_SEED, FIRST_SEED + seeds):
                run = self._try(seed, baseline)
                if run.failure is not None:
                    first = self._repeat(self._shorten(run), len(run.accounts))._replace(seeds=(seed,))
                    further = itertools.takewhile(lambda _: goes_on(), range(seed + 1, FIRST_SEED + seeds))
                    return self._search_on(first, baseline, further) if goes_on() else first
                if seed == FIRST_SEED:
                    sample = run
            return self._repeat(sample, len(sample.accounts), records=records)

    def _search_on(self, first: Finding, baseline: Run, seeds: Iterator[int]) -> Finding:
        """Return the first failure with the other distinct ones that these seeds find."""
        found = {_identity_of(first): first}

        def add(run: Run) -> None:
            for finding in self._findings_of(run):
                known = found.setdefault(identity := _identity_of(finding), finding)
                found[identity] = known._replace(seeds=(*known.seeds, run.seed))

        try:
            if first.run.accounts:
                add(self._run(first.run.seed, ()))
            for seed in seeds:
                add(self._try(seed, baseline))
            if any(not each.run.accounts for each in found.values()):
                self.has_broken_baseline = self._run(0, ()).failure is not None
            self._run(first.run.seed, first.run.plan)  # pytest shows the output of the last run.
        except BaseException as error:
            if isinstance(error, (KeyboardInterrupt, bdb.BdbQuit)) or type(error).__name__ == "Exit":
                raise
            # A skip, a broken fixture or pytest-timeout must not replace a failure that is already known.
            self.interruption = f"The search ended after seed {self.last_seed} with {type(error).__name__}: {error}"
        first, *others = found.values()
        return first._replace(others=tuple(others))

    def _findings_of(self, run: Run) -> Iterator[Finding]:
        """Yield the failure of a run, and any other failure that the same seed has without faults."""
        if run.failure is None:
            return
        without_faults = self._run(run.seed, ()) if run.accounts else run
        if without_faults.failure is not None:
            yield self._repeat(without_faults._replace(plan=()), 0)
        if _signature_of(without_faults.failure) != _signature_of(run.failure):
            yield self._repeat(self._shorten(run, fewest=1), len(run.accounts))

    def _examine_baseline(self, baseline: Run) -> Finding:
        """Repeat a failure of seed 0. A race explains it only if the test passes when its instances take turns."""
        finding = self._repeat(baseline, 0)
        recording = finding.run.recording
        if recording is None or finding.explanation.suspect is not None or not any(races(recording.requests)):
            return finding
        passes = self._run(0, (), is_staggered=True).failure is None
        self._run(0, ())  # pytest shows the output of the last run.
        return finding._replace(explanation=explain(finding.run, baseline, passes_otherwise=passes))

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
        if traffic.are_alike(first, again):
            return ""
        return traffic.first_difference(traffic.of_application(first), traffic.of_application(again))

    def shared_applications(self) -> list[str]:
        """After a search, return the installed packages that seem to be the application, but that ``isolate`` skips."""
        if (packages := self._setup.isolated) is None:
            return []
        senders = self._leaks.installed_senders & sys.modules.keys()  # A run's own imports were private.
        return sorted(name for name in senders if not (packages.is_isolated(name) or packages.is_shared(name)))

    def replay(self, seed: int, faults: str | None) -> Finding:
        """Run one seed with a recording. Without ``faults``, a run without faults comes first, as in the search."""
        with _own_collections():
            if faults is not None:
                plan = read_plan(faults, self._setup.words)
            else:
                self._baseline = self._run(0, ()) if seed else None
                plan = () if self._baseline is None else self._plan_of(seed, self._baseline)
            return self._finding_of(run := self._run(seed, plan, records=True), len(run.accounts))

    def _plan_of(self, seed: int, baseline: Run) -> tuple[Planned, ...]:
        return generate_plan(seed, self.kinds, self._setup.words, baseline.request_counts)

    def _try(self, seed: int, baseline: Run) -> Run:
        self.last_seed = seed
        return self._run(seed, self._plan_of(seed, baseline))

    def _finding_of(self, run: Run, drawn: int, difference: str = "") -> Finding:
        explanation = explain(run, self._baseline, passes_otherwise=bool(run.seed))
        return Finding(run, drawn, difference, explanation=explanation)

    def _shorten(self, run: Run, fewest: int = 0) -> Run:
        """Return a run with the fewest faults that fails in the same place.

        Plans are short, so all subsets are tried.
        """
        begun = tuple(fault for fault in run.plan if fault in run.accounts)
        for size in range(fewest, len(begun)):
            for plan in itertools.combinations(begun, size):
                shorter = self._run(run.seed, plan)
                if _signature_of(shorter.failure) == _signature_of(run.failure):
                    return shorter
        return run._replace(plan=begun)

    def _repeat(self, run: Run, drawn: int, *, records: bool = True) -> Finding:
        again = self._run(run.seed, run.plan, records=records)
        difference = traffic.first_difference(run.sends, again.sends)
        if not difference and _kind_of(run.failure) != _kind_of(again.failure):
            difference = f"  first run:  {_end_of(run)}\n  second run: {_end_of(again)}, after the same traffic"
        return self._finding_of(run if again.failure is None and run.failure is not None else again, drawn, difference)

    def _run(self, seed: int, plan: tuple[Planned, ...], *, records: bool = False, is_staggered: bool = False) -> Run:
        gc.collect()
        self._before_run()
        world, failure = Servers(seed, self._setup), None
        try:
            recording = Recording(world) if records else None
            stage = Stage(world, plan, is_trial=bool(self.kinds) and not seed and not plan, is_staggered=is_staggered)
            self._leaks.watch(seed, stage.traffic)
            try:
                stage.play(self._test)
            except BaseException as error:
                if _interrupts(error):
                    raise
                failure = error
            self._leaks.note_end(seed, had_faults=bool(stage.faults.accounts))
            if self._first_sends and traffic.are_alike(self._first_sends, stage.traffic.sends):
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
            stage.faults.triggers,
            stage.endings.returned_workers,
            next((cause for error, cause in stage.causes if error is failure and cause is not None), None),
        )


def _interrupts(error: BaseException) -> bool:
    """Return whether an exception ends the search, and says nothing about the seed."""
    modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)]
    kind = type(error)
    is_outcome = kind.__name__ in _OUTCOMES_OF_PYTEST and kind.__module__ in ("builtins", "_pytest.outcomes")
    return isinstance(error, _INTERRUPTIONS) or is_outcome or "pytest_timeout" in modules


def _name_of(failure: BaseException) -> str:
    """Return the name of a failure's class. With ``isolate``, a module that a run imports has new classes each time."""
    return f"{type(failure).__module__}.{type(failure).__qualname__}"


def _kind_of(failure: BaseException | None) -> tuple[object, ...]:
    """Return the class of a failure, and the line that has raised it."""
    if failure is None:
        return ()
    frame, line = list(traceback.walk_tb(failure.__traceback__))[-1]
    return _name_of(failure), frame.f_code.co_filename, line


def _signature_of(failure: BaseException | None) -> tuple[object, ...]:
    """Return what shrinking preserves of a failure: the class, and the innermost line of the application."""
    return () if failure is None else (_name_of(failure), raising_site(failure) or _kind_of(failure))


def _identity_of(finding: Finding) -> tuple[object, ...]:
    """Return what makes failures distinct.

    One assertion can fail for several reasons, whereas a common cause is one problem at however many lines it shows.
    """
    run, explanation = finding.run, finding.explanation
    if explanation.cause is not None:
        return (explanation.title,)
    return *_signature_of(run.failure), bool(run.accounts), explanation.title


def _end_of(run: Run) -> str:
    return "passes" if run.failure is None else f"fails with {type(run.failure).__name__}"


@contextlib.contextmanager
def _own_collections() -> Iterator[None]:
    """Let the garbage collector work only between runs, and only on the objects that the runs have made."""
    with manual_collection():
        gc.freeze()
        try:
            yield
        finally:
            gc.unfreeze()
