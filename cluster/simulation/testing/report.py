"""The text and the page that explain a failed run."""

from __future__ import annotations

import traceback
from pathlib import Path
from typing import Final

from cluster.simulation.application.call_sites import CallSite
from cluster.simulation.recording.anomalies import Anomaly, most_relevant, unanswered_writes
from cluster.simulation.recording.events import Event, Kind
from cluster.simulation.recording.page import Opening, write_page
from cluster.simulation.testing.endings import raising_site
from cluster.simulation.testing.search import Finding, Run
from cluster.simulation.testing.servers import ServerFault

_UNANSWERED_MAX: Final = 3
_ENDINGS_MAX: Final = 5
_SEEDS_MAX: Final = 10
_HINTS: Final = {
    "MovedError": 'The servers are a cluster. For a client without cluster support, choose servers="replication".',
    "Cluster mode is not enabled": 'The servers are no cluster. For a cluster client, choose servers="cluster".',
}
"""The advice for a failure without faults, by a part of its text."""
_CAUSES: Final = (
    "The usual causes: state that outlasts a run (module globals, fixtures, real files), id() and the order of sets of "
    "objects, and clocks or randomness in C."
)


def failure_text(run: Run) -> str:
    """Return the class and the message of a run's failure, or nothing."""
    return "" if run.failure is None else "".join(traceback.format_exception_only(run.failure)).strip()


def save_page(run: Run, path: Path, title: str) -> str:
    """Write the HTML trace of a run into a directory that git ignores. Return its path, or why that failed."""
    if run.recording is None:
        return "none, because the failure has not repeated"
    try:
        if not path.parent.is_dir():
            path.parent.mkdir(exist_ok=True)
            (path.parent / ".gitignore").write_text("*\n")
        title = f"{title}, seed {run.seed}"
        write_page(run.recording, path, title=title, failure=failure_text(run), opening=_opening(run))
    except OSError as error:
        return f"none, because {path} cannot be written: {error.strerror}"
    return str(path)


def _unexplained_steps(run: Run) -> list[Event]:
    """Return the steps of the faults, if the application has failed and the recording has no anomaly."""
    recording = run.recording
    if recording is None or run.failure is None or isinstance(run.failure, ServerFault):
        return []
    if not run.accounts or recording.suspects():
        return []
    first_ms = min((each.at_ms for each in recording.requests if each.connection.is_of_application), default=0)
    return [event for event in recording.events if event.kind is Kind.STEP and event.at_ms >= first_ms]


def _unanswered(run: Run) -> list[Anomaly]:
    """Return unanswered writes, as a fallback for anomalies. After the faults, a missing reply is only in flight."""
    if run.recording is None or not (steps := _unexplained_steps(run)):
        return []
    requests = (each for each in run.recording.requests if each.outer.at_ms <= steps[-1].at_ms)
    return list(unanswered_writes(run.recording.versions, requests))


def _opening(run: Run) -> Opening | None:
    """Return the initial view of a trace without anomalies: an unanswered write, or else the first fault."""
    if (write := most_relevant(_unanswered(run), failure_text(run))) is not None:
        return Opening(write.request, sentence=write.sentence)
    if steps := _unexplained_steps(run):
        return Opening(steps[0], sentence="The faults begin here. The recording has found no suspect.")
    return None


def no_repetition(finding: Finding) -> str:
    """Return the text about two runs that differ."""
    return f"Seed {finding.run.seed} does not repeat. The first difference:\n{finding.difference}\n{_CAUSES}"


def _source_lines(run: Run, sites: tuple[CallSite, ...]) -> list[str]:
    lines = [f"  {'      via' if depth else 'sent from'} {site}" for depth, site in enumerate(sites)]
    return lines if run.recording is None else list(map(run.recording.passwords.hide, lines))


def _ending_lines(run: Run) -> list[str]:
    shown = sorted(sorted(run.endings, key=lambda ending: ending.is_routine)[:_ENDINGS_MAX])
    lines = [f"At {ending.at_ms / 1000:.3f} s: {ending.sentence}" for ending in shown]
    more = len(run.endings) - len(shown)
    return lines + [f"The page shows {more} more that ended."] * (more > 0)


def heading(finding: Finding, number: int, count: int) -> list[str]:
    """Return the lines that introduce one of the distinct failures of a search that has kept going."""
    failure, seeds = finding.run.failure, finding.seeds
    if failure is None or not seeds:
        return []
    listed = ", ".join(map(str, seeds[:_SEEDS_MAX])) + ", …" * (len(seeds) > _SEEDS_MAX)
    lines = [
        f"Failure {number} of {count}, in {len(seeds)} seed{'s' * (len(seeds) > 1)} ({listed}):",
        f"  {failure_text(finding.run).splitlines()[0]}",
    ]
    return lines + ([f"  at {site}"] if (site := raising_site(failure)) else [])


def explain(finding: Finding) -> list[str]:
    """Return the report lines about the seed, the faults and the anomalous request."""
    run, text = finding.run, failure_text(finding.run)
    if count := len(run.accounts):
        share = f" of its {finding.drawn}" if finding.drawn > count else ""
        lines = [f"Seed {run.seed} fails with {count}{share} fault{'s' * (max(count, finding.drawn) > 1)}:"]
    else:
        lines = [f"Seed {run.seed} fails without any fault.", *(hint for part, hint in _HINTS.items() if part in text)]
    for fault, account in run.accounts.items():
        lines += [f"  {fault}", *(f"  {line}" for line in account)]
    suspects = [] if run.recording is None else run.recording.suspects()
    if (suspect := most_relevant(suspects, text)) is not None:
        others = f" The page has {len(suspects) - 1} more." * (len(suspects) > 1)
        lines += [f"Suspect {suspect}{others}", *_source_lines(run, suspect.request.call_sites)]
    unanswered = _unanswered(run)
    for write in unanswered[:_UNANSWERED_MAX]:
        lines += [f"Suspect {write}", *_source_lines(run, write.request.call_sites)]
    if len(unanswered) > _UNANSWERED_MAX:
        lines.append(f"The run has {len(unanswered) - _UNANSWERED_MAX} more.")
    if suspect is None and not unanswered and run.first_trigger:
        lines += ["The first fault began at a request", *_source_lines(run, run.first_trigger)]
    lines += _ending_lines(run)
    return lines + [no_repetition(finding)] * bool(finding.difference)
