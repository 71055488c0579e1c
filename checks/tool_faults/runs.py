"""One run: a job under a fault, and the verdict about its end."""

from __future__ import annotations

import contextlib
import json
import random
import re
import traceback
from collections.abc import Callable, Sequence
from typing import Final

import attrs

from checks.tool_faults.faults import CRASH, EMPTY, FAULTS, NONE, OTHER_VERSION, POWER_CUT, Trouble
from checks.tool_faults.jobs import JOBS, Task
from checks.tool_faults.site import CLUSTER, ORACLE, Site, started
from checks.tool_faults.tool import Director, Ending, Moment, run_cli
from cluster.admin.command_line import help_text
from tests.support.clusters import NOT_YET
from tests.support.servers import Kind, OurNode, Server
from tests.support.waiting import PATIENCE, Timeout, eventually

_OTHER_KINDS: Final[tuple[Kind, ...]] = ("real", "valkey-9.1")
_FINAL: Final = (OTHER_VERSION, EMPTY)
"""The faults after which the same words cannot succeed: the version stays, or the master is another node."""
_COMPLAINT: Final = re.compile(r"^(?!>>>|[MS]: |\[OK\]|Moving ).*", re.MULTILINE)
"""The lines that can name a cause. The others list addresses in any case."""
_NO_CAUSE: Final = "no line names the cause"
_FEW_SLEEPS, _MANY_SLEEPS = 10, 300
"""The sleeps of the tool before its clock runs fast."""


@attrs.frozen
class Case:
    """A job, a fault, and the seed that chooses the victim, the moment and the data."""

    job: str
    fault: str
    seed: int
    victim: str = ""
    """The victim's role, if the seed does not choose it."""

    def __str__(self) -> str:
        return f"--job '{self.job}' --fault {self.fault} --seed {self.seed}" + f" --victim {self.victim}" * bool(
            self.victim
        )


@attrs.frozen
class Outcome:
    """The end of a run."""

    story: str
    """The victim and the moment."""
    ending: Ending
    problems: Sequence[str]
    has_skipped: bool
    """True if the tool's clock has run fast."""

    def __str__(self) -> str:
        summary = f"{self.story}: exit {self.ending.status}"
        if not self.problems:
            return summary
        output = [line[:300] for text in (self.ending.err, self.ending.out) for line in text.splitlines()[-14:]]
        return "\n".join(
            [summary, *(f"  FAILED: {text}" for text in self.problems), *(f"    {text}" for text in output)]
        )


def cases_of(job: str, fault: str, seed: int) -> list[Case]:
    """Return the runs of a job under a fault. A command that moves data meets a crash of each of its nodes.

    An empty master needs a cluster with keys. The two jobs about its unresponsive replica would test nothing.
    The power cut would also undo an fsync, on which slot migrations rely.
    """
    if fault in (CRASH, POWER_CUT):
        is_met = JOBS[job].moves_data and (fault == CRASH or job.startswith(("import", "restore")))
        return [Case(job, fault, seed, role) for role in JOBS[job].victims if is_met]
    is_met = fault != EMPTY or ("replica" in JOBS[job].roles and job not in ("del-node", "replicate", "restore"))
    return [Case(job, fault, seed)] * is_met


def run(case: Case, patience_s: float = PATIENCE) -> Outcome:
    """Run a case.

    On a busy machine, the fast clock can end a wait for a sound node, which the tool then names as the cause. If that
    is the only problem, the case runs again with more real time.
    """
    outcome = _run_until_struck(case, patience_s, _FEW_SLEEPS)
    if outcome.has_skipped and outcome.problems == [_NO_CAUSE]:
        return _run_until_struck(case, patience_s, _MANY_SLEEPS)
    return outcome


def _run_until_struck(case: Case, patience_s: float, real_sleeps: int) -> Outcome:
    """Run a case. If the tool ends before the fault strikes, repeat the case with an earlier moment."""
    steps = JOBS[case.job].steps
    while not isinstance(outcome := _attempt(case, steps, patience_s, real_sleeps), Outcome):
        steps = outcome
    return outcome


def report(case: Case, patience_s: float) -> tuple[str, str]:
    """Run a case. Return "done", "refused" or "failed", and the text of the outcome."""
    try:
        outcome = run(case, patience_s)
    except Exception:
        return "failed", f"FAILED: the check itself has an error\n{traceback.format_exc()}"
    return "failed" if outcome.problems else "refused" if outcome.ending.status else "done", str(outcome)


def _attempt(case: Case, steps: int, patience_s: float, real_sleeps: int) -> Outcome | int:
    """Return the outcome, or a lower number of steps if the fault did not strike."""
    job, fault, rng = JOBS[case.job], FAULTS[case.fault], random.Random(str(case))
    is_other = case.fault == OTHER_VERSION
    victims = job.victims
    victims += [role for role in victims if role != "replica"]  # Most commands do little with a replica.
    role, kind = "first" if case.fault == EMPTY else rng.choice(victims), rng.choice(_OTHER_KINDS)
    step = 0 if rng.random() < 0.25 else round(0.5 + rng.random() * steps)
    role, step = (case.victim, step or min(steps, 1)) if case.victim else (role, step)
    moment = Moment(step, rng.choice((None, None, 0, 5, 30)), rng.choice((None, None, 3)))
    moment = Moment(0) if fault.is_from_start else moment
    OurNode.is_forked = True
    with started((*job.roles, *[ORACLE] * job.moves_data), {role: kind} if is_other else {}, rng) as site:
        task = job.prepare(site)
        site.was_sound_at_start = moment.step > 0
        director, words = Director(fault, Trouble(site, site[role]), moment, real_sleeps), _words(task)
        ending = director.run(words)
        if not director.has_struck and ending.status == 0:
            return min(director.steps, moment.step - 1)
        director.heal()
        problems = _check_output(ending, words, _cause(case, task, site, role))
        problems += ["the command fails without a fault"] * (
            case.fault == NONE and ending.status != 0 and not task.refusal
        )
        if ending.status == 0:
            problems += [f"the output lacks {text}" for text in task.prints if text not in ending.out]
        if task.may_stop_nodes:
            _start_again(site)
        problems += _lasting(task.is_done if ending.status == 0 else task.is_kept, patience_s)
        if not problems and ending.status != 0 and job.is_repeatable and case.fault not in _FINAL and not task.refusal:
            resume = re.findall(r"command with: (--resume) (\S+)$", ending.err + ending.out, re.MULTILINE)
            problems += _repeat(site, task, [*words, *(resume[0] if resume else ())], patience_s)
        story = f"{role} is {kind}" if is_other else f"{role}, {moment}"
        return Outcome(story, ending, problems, director.has_skipped)


def _words(task: Task) -> list[str]:
    name, *rest = map(str, task.words)
    return [name, "--yes", *["--json"] * ("--json" in help_text([name])), *rest]


def _cause(case: Case, task: Task, site: Site, victim: str) -> str:
    """Return a pattern for the words that name the cause of a failure."""
    paused = f":{site['replica'].port} does not answer" if case.fault == EMPTY else ""
    return "|".join(filter(None, (rf":{site[victim].port}\b", paused, FAULTS[case.fault].words, task.refusal)))


def _check_output(ending: Ending, words: Sequence[str], cause: str) -> list[str]:
    """Return what is wrong with the exit status, the document of ``--json``, and the name of the cause."""
    if ending.status not in (0, 1):
        return [f"the CLI exits with {'an exception' if ending.status is None else ending.status}"]
    problems = []
    lines = ending.err if "--json" in words else ending.out + ending.err  # A document lists addresses in any case.
    if ending.status == 1 and not re.search(cause, "\n".join(_COMPLAINT.findall(lines))):
        problems.append(_NO_CAUSE)
    if "--json" in words:
        try:
            document = json.loads(ending.out)
        except ValueError:
            return [*problems, "standard output is not JSON"]
        is_ok = ending.status == 0
        if document.get("ok") is not is_ok or bool(document.get("error") or document.get("left_out")) is is_ok:
            problems.append("--json contradicts the exit status, or has no cause")
    return problems


def _lasting(condition: Callable[[], list[str]], patience_s: float) -> list[str]:
    """Return the problems that the nodes do not repair by themselves."""
    problems: list[str] = []

    def is_met() -> bool:
        try:
            problems[:] = condition()
        except (*NOT_YET, KeyError) as error:
            problems[:] = [f"the data cannot be read: {error!r}"]
        return not problems

    with contextlib.suppress(Timeout):
        eventually(is_met, patience_s, interval=0.3)
    return problems


def _start_again(site: Site) -> None:
    """Start the nodes that the tool has stopped."""

    def has_ended(node: Server) -> bool:
        with contextlib.suppress(OSError), node.raw() as connection:
            connection.ask("PING")
            return False
        return True

    stopped = [node for node in site.servers.values() if has_ended(node)]
    for node in stopped:
        node.wait_exit()
        node.start(wait=False)
    for node in stopped:
        node.wait_ready()


def _repeat(site: Site, task: Task, words: Sequence[str], patience_s: float) -> list[str]:
    """Do as an operator after the fault's end: run ``fix`` and the command again, until they succeed."""

    def succeeds() -> list[str]:
        fix = [["fix", site.address(CLUSTER[0])]] * (words[0] in ("reshard", "rebalance"))
        again = [*words, *["--users"] * (words[0] == "restore")]  # A node that was down counts as having deleted them.
        failures = (ending for command in (*fix, again) if (ending := run_cli(command)).status != 0)
        failure = next(failures, None)
        if task.may_stop_nodes:
            _start_again(site)
        return [] if failure is None else [f"a repetition fails: {(failure.err + failure.out)[-600:]}"]

    return _lasting(succeeds, patience_s) or [
        f"after a repetition, {text}" for text in _lasting(task.is_done, patience_s)
    ]
