"""The outcome of one run, and what explains its failure."""

from __future__ import annotations

import traceback
from collections.abc import Collection
from typing import Final, NamedTuple

from cluster.simulation.application.call_sites import CallSite
from cluster.simulation.application.refusals import CannotSimulate
from cluster.simulation.recording.events import TraceKind
from cluster.simulation.recording.recorder import Recording
from cluster.simulation.testing import causes
from cluster.simulation.testing.causes import Cause
from cluster.simulation.testing.endings import Ending
from cluster.simulation.testing.plans import Planned, RequestCounts
from cluster.simulation.testing.servers import ServerFault
from cluster.simulation.testing.suspects import Evidence, Suspect, find_suspect
from cluster.simulation.testing.traffic import Send

_FAULTS_OF_ONE_REQUEST: Final = ("lost-reply", "late-reply", "late-request")
_FAULTS_OF_TIMING: Final = ("late-reply", "late-request", "slow-network", "paused-copy", "freeze", "cut-copy")


class Run(NamedTuple):
    seed: int
    plan: tuple[Planned, ...]
    failure: BaseException | None
    accounts: dict[Planned, list[str]]
    request_counts: RequestCounts
    sends: list[Send]
    recording: Recording | None
    endings: list[Ending]
    first_trigger: tuple[CallSite, ...]
    triggers: dict[Planned, tuple[str, int]]
    returned_workers: dict[str, int]
    cause: Cause | None
    """The cause that the stage has seen at the moment of the failure."""

    @property
    def failure_text(self) -> str:
        """The class, the message and the notes of the failure, or nothing."""
        return "" if self.failure is None else "".join(traceback.format_exception_only(self.failure)).strip()


class Explanation(NamedTuple):
    """A common cause of a failure, a suspect request, both or neither."""

    cause: Cause | None = None
    suspect: Suspect | None = None

    @property
    def title(self) -> str:
        """A few words that tell it from other explanations of the same exception."""
        if self.cause is not None:
            return self.cause.title
        return "" if self.suspect is None else self.suspect.anomaly.sentence.partition(":")[0]


def explain(run: Run, baseline: Run | None, *, passes_otherwise: bool) -> Explanation:
    """Explain a recorded run. ``passes_otherwise`` says that the test can pass without faults."""
    recording = run.recording
    if recording is None or run.failure is None or isinstance(run.failure, (ServerFault, CannotSimulate)):
        return Explanation()
    if run.accounts:
        if run.cause is not None:
            return Explanation(run.cause)
        if worker := _stopped_worker(run, _routine_returns(run, baseline)):
            return Explanation(causes.stopped_worker(worker))
    steps_ms = [event.at_ms for event in recording.events if event.kind is TraceKind.STEP]
    evidence = Evidence(
        recording,
        str(run.failure),
        [trigger for fault, trigger in run.triggers.items() if fault.row in _FAULTS_OF_ONE_REQUEST],
        max(steps_ms, default=-1) if run.accounts else -1,
        passes_otherwise and all(fault.row in _FAULTS_OF_TIMING for fault in run.accounts),
    )
    suspect = find_suspect(evidence)
    return Explanation(suspect and causes.unsynced_write(recording, suspect.anomaly), suspect)


def _routine_returns(run: Run, baseline: Run | None) -> Collection[str]:
    """Return the workers that would have returned anyway. Without a baseline, these are all that got every reply."""
    if baseline is not None:
        return baseline.returned_workers
    assert run.recording is not None
    return run.returned_workers.keys() - {each.lane for each in run.recording.requests if each.answered_ms is None}


def _stopped_worker(run: Run, routine: Collection[str]) -> str:
    begin_ms = min(at_ms for _, at_ms in run.triggers.values())
    return next((name for name, at_ms in run.returned_workers.items() if at_ms >= begin_ms and name not in routine), "")
