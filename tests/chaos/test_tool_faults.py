"""A selection of ``python -m checks.tool_faults``: each command that changes data, and each fault."""

from __future__ import annotations

import random

import pytest

from checks.tool_faults import runs
from checks.tool_faults.contents import names_on
from checks.tool_faults.faults import FAULTS, NONE, OTHER_VERSION
from checks.tool_faults.jobs import JOBS, READ_ONLY
from checks.tool_faults.runs import Case, run
from checks.tool_faults.site import CLUSTER, started
from checks.tool_faults.tool import Ending, run_cli
from cluster.admin import commands
from cluster.admin.cli_context import Context
from cluster.admin.command_table import COMMANDS
from cluster.admin.errors import Refused
from cluster.admin.nodes.view import load_view
from tests.support.clusters import SLOTS

pytestmark = pytest.mark.linux

SELECTION = [
    Case("create", "cut", 3),
    Case("meet", "loading", 3),
    Case("add-node", OTHER_VERSION, 3),
    Case("add-node --slave", "full-disk", 3),
    Case("replicate", "down", 3),
    Case("del-node --move-slots", "loading", 3),
    Case("hand-over", "cut", 3),
    Case("hand-over", "full", 3),
    Case("shrink", "cut", 3),
    Case("shutdown", "down", 3),
    Case("reshard --key-by-key", "down", 3),
    Case("rebalance", "full", 3),
    Case("rebalance --key-by-key", "empty", 3),
    Case("fix", "empty", 3),
    Case("copy-config", "full-disk", 3),
    Case("call", "cut", 3),
    Case("set-timeout", "cut", 3),
    Case("backup", "empty", 3),
    Case("restore", "full", 3),
    Case("restore --replace", "loading", 3),
    Case("restore --replace", "full-disk", 1),
    Case("import", "full", 3),
    Case("import --copy", OTHER_VERSION, 3),
    Case("lost-writes", "loading", 3),
]


def command_of(job: str) -> str:
    return job.partition(" ")[0]


def test_each_command_is_covered_or_changes_nothing() -> None:
    changing = {name for name, command in COMMANDS.items() if not command.is_local} - READ_ONLY

    assert set(map(command_of, JOBS)) == changing
    assert {command_of(case.job) for case in SELECTION} == changing
    assert {case.fault for case in SELECTION} == FAULTS.keys() - {NONE}


def parameter(case: Case) -> object:
    marks = (pytest.mark.real_redis, pytest.mark.newer_servers) if case.fault == OTHER_VERSION else ()
    return pytest.param(case, marks=marks, id=f"{case.job.replace(' ', '')}-{case.fault}")


@pytest.mark.parametrize("case", [parameter(case) for case in SELECTION])
def test_a_command_ends_with_all_data_or_with_a_cause(case: Case) -> None:
    outcome = run(case)

    assert not outcome.problems, f"{case}: {outcome}"


def test_no_command_deletes_the_only_copy_of_keys() -> None:
    with started((*CLUSTER, "new"), {}, random.Random(1)) as site:
        site.form()
        site.fill(site.draw("own"))
        keys, second, replica = names_on(site["first"]), site.address("second"), site.address("replica")
        site["new"].call("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1)
        site["new"].call("CLUSTER", "SET-CONFIG-EPOCH", 9)
        for words in (["meet", second, site.address("new")], ["meet", site.address("new"), replica]):
            ending = run_cli(words)
            assert ending.status == 1 and "would delete these keys" in ending.err, ending
        site["first"].kill9()
        for words in (["del-node", second, replica], ["replicate", replica, second]):
            ending = run_cli(words)
            assert ending.status == 1 and "may have the only copy" in ending.err, ending

        assert keys and names_on(site["replica"]) == keys and site["replica"] in site.members("second")


@pytest.mark.parametrize(("others", "runs_again"), [([], True), (["3 keys are missing"], False)])
def test_only_a_missing_cause_under_the_fast_clock_gets_a_second_run(
    monkeypatch: pytest.MonkeyPatch, others: list[str], runs_again: bool
) -> None:
    problems = [["no line names the cause", *others], []]
    outcomes = (runs.Outcome("", Ending(1, "", ""), each, has_skipped=True) for each in problems)
    monkeypatch.setattr(runs, "_attempt", lambda *_: next(outcomes))

    assert (not run(SELECTION[0]).problems) is runs_again


def test_the_checker_notices_each_kind_of_loss_and_a_failure_without_a_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    def careless(context: Context, arguments: object) -> bool:
        for master in load_view(context, commands.parse_address(arguments.words[0])).masters:
            master.link.send("KEYS", "*")
            one, two, three, *_ = master.link.receive()
            damage = [("DEL", one), ("PEXPIRE", two, 10**12), ("RENAME", three, three + b"!")]
            for command in [*damage, ("FUNCTION", "FLUSH"), ("ACL", "SETUSER", "own", "resetpass")]:
                master.link.send(*command)
                master.link.receive()
        raise Refused("[ERR] Something has happened.")

    monkeypatch.setitem(commands.RUNNERS, "set-timeout", careless)

    text = "\n".join(run(Case("set-timeout", NONE, 0), patience_s=0).problems)

    for problem in ("no line names", "are missing", "should not exist", "another expiry", "the user", "the library"):
        assert problem in text
