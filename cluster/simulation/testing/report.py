"""The text and the page that explain a failed run."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from cluster.simulation.application.call_sites import CallSite
from cluster.simulation.recording.events import TraceKind
from cluster.simulation.recording.page import Opening, write_page
from cluster.simulation.recording.texts import shortened
from cluster.simulation.testing.endings import raising_site
from cluster.simulation.testing.runs import Run
from cluster.simulation.testing.search import Finding
from cluster.simulation.testing.servers import ServerFault

_MESSAGE_LENGTH_MAX: Final = 120
_ENDINGS_MAX: Final = 5
_SEEDS_MAX: Final = 10
_HINTS: Final = {
    "MovedError": 'The servers are a cluster. For a client without cluster support, choose servers="replication".',
    "Cluster mode is not enabled": 'The servers are not a cluster. For a cluster client, choose servers="cluster".',
}
"""The advice for a failure without faults, by a part of its text."""
_CAUSES: Final = (
    "The usual causes: state that outlasts a run (module globals, fixtures, real files), id() and the order of sets of "
    "objects, and clocks or randomness in C."
)


def save_page(finding: Finding, path: Path, title: str) -> str:
    """Write the HTML trace of a run into a directory that git ignores. Return its path, or why that failed."""
    run = finding.run
    if run.recording is None:
        return "none, because the failure did not reproduce"
    try:
        if not path.parent.is_dir():
            path.parent.mkdir(exist_ok=True)
            (path.parent / ".gitignore").write_text("*\n")
        title = f"{title}, seed {run.seed}"
        write_page(run.recording, path, title=title, failure=run.failure_text, opening=_opening(finding))
    except OSError as error:
        return f"none, because {path} cannot be written: {error.strerror}"
    return str(path)


def _opening(finding: Finding) -> Opening | None:
    """Return the initial view of a failure's trace: the suspect, or else the first fault, or else the last request."""
    run, (cause, suspect) = finding.run, finding.explanation
    if run.recording is None or run.failure is None or isinstance(run.failure, ServerFault):
        return None
    if suspect is not None:
        return Opening(suspect.anomaly.request, sentence=suspect.anomaly.sentence)
    verdict = "No related anomaly was found." if cause is None else f"{cause.title}: {cause.detail}."
    for _, first_ms in run.triggers.values():
        for event in run.recording.events:
            if event.kind is TraceKind.STEP and event.at_ms >= first_ms:
                return Opening(event, sentence=f"The faults begin here. {verdict}")
    last = next(reversed(run.recording.requests), None)
    return Opening(last, 2400, 600, f"This is the end of the run. {verdict}")


def no_repetition(finding: Finding) -> str:
    """Return the text about two runs that differ."""
    return f"Seed {finding.run.seed} is not reproducible. The first difference:\n{finding.difference}\n{_CAUSES}"


def _source_lines(run: Run, sites: tuple[CallSite, ...]) -> list[str]:
    lines = [f"  {'      via' if depth else 'sent from'} {site}" for depth, site in enumerate(sites)]
    return lines if run.recording is None else list(map(run.recording.passwords.hide, lines))


def _ending_lines(run: Run) -> list[str]:
    shown = sorted(sorted(run.endings, key=lambda ending: ending.is_routine)[:_ENDINGS_MAX])
    lines = [f"At {ending.at_ms / 1000:.3f} s: {ending.sentence}" for ending in shown]
    more = len(run.endings) - len(shown)
    return lines + [f"The page shows {more} more that ended."] * (more > 0)


def in_order(first: Finding) -> list[Finding]:
    """Return the distinct failures of a search: first those that need no fault, and last those with a common cause."""
    return sorted((first, *first.others), key=lambda each: (bool(each.run.accounts), bool(each.explanation.cause)))


def overview(first: Finding, last_seed: int) -> list[str]:
    """Return a line for each distinct failure, if there are several."""
    if not first.others:
        return []
    lines = ["", f"Seeds 1 to {last_seed} fail in {1 + len(first.others)} ways:"]
    for number, finding in enumerate(in_order(first), 1):
        reasons = ["No fault is needed"] * (not finding.run.accounts) + [finding.explanation.title]
        reason = "".join(f"{each}. " for each in reasons if each)
        lines.append(f"  {number}. {reason}{_message_of(finding.run)}{' (raised above)' * (finding is first)}")
    return lines


def _message_of(run: Run) -> str:
    return shortened(run.failure_text.partition("\n")[0], _MESSAGE_LENGTH_MAX)


def heading(finding: Finding, number: int, count: int) -> list[str]:
    """Return the lines that introduce one of several distinct failures."""
    failure, seeds = finding.run.failure, finding.seeds
    if failure is None or count == 1:
        return []
    lines = [f"Failure {number} of {count}, in {_listed(seeds)}:", f"  {finding.run.failure_text.splitlines()[0]}"]
    return lines + ([f"  at {site}"] if (site := raising_site(failure)) else [])


def summary(first: Finding, last_seed: int, seeds: int) -> list[str]:
    """Return the lines that say how far a search has gone after its first failure."""
    lines = []
    if first.seeds and not first.others and last_seed > first.run.seed:
        lines.append(f"Seeds 1 to {last_seed} fail only in this way, in {_listed(first.seeds)}.")
    if first.seeds and last_seed < seeds:
        lines.append(f"The search stopped after {last_seed} of {seeds} seeds. --hashslot-keep-going tries them all.")
    return lines


def _listed(seeds: tuple[int, ...]) -> str:
    listed = ", ".join(map(str, seeds[:_SEEDS_MAX])) + ", …" * (len(seeds) > _SEEDS_MAX)
    return f"{len(seeds)} seed{'s' * (len(seeds) > 1)} ({listed})"


def describe(finding: Finding) -> list[str]:
    """Return the report lines about the cause, the seed, the faults and the suspect."""
    run, (cause, suspect) = finding.run, finding.explanation
    lines = []
    if cause is not None:
        lines += [f"{cause.title}: {cause.detail}.", *_source_lines(run, cause.sites), f"Remedy: {cause.remedy}."]
    if count := len(run.accounts):
        share = f" of its {finding.drawn}" if finding.drawn > count else ""
        lines.append(f"Seed {run.seed} fails with {count}{share} fault{'s' * (max(count, finding.drawn) > 1)}:")
    else:
        lines.append(f"Seed {run.seed} fails without any fault.")
        lines += (hint for part, hint in _HINTS.items() if part in run.failure_text)
    for fault, account in run.accounts.items():
        lines += [f"  {fault}", *(f"  {line}" for line in account)]
    if suspect is not None:
        lines += [f"Anomaly {suspect.anomaly}", *_source_lines(run, suspect.anomaly.request.call_sites)]
        lines.append(f"  It is relevant because {suspect.link}.")
    elif cause is None and run.first_trigger:
        lines += ["The first fault began at a request", *_source_lines(run, run.first_trigger)]
    lines += _ending_lines(run)
    return lines + [no_repetition(finding)] * bool(finding.difference)
