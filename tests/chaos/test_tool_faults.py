"""A selection of ``python -m checks.tool_faults``: each command that changes data, and each fault."""

from __future__ import annotations

import pytest

from checks.tool_faults.faults import FAULTS, NONE, OTHER_VERSION
from checks.tool_faults.jobs import JOBS, READ_ONLY
from checks.tool_faults.runs import Case, run
from cluster.admin import commands
from cluster.admin.cli_context import Context
from cluster.admin.command_table import COMMANDS
from cluster.admin.errors import Refused
from cluster.admin.nodes.view import load_view

pytestmark = pytest.mark.linux

SELECTION = [
    Case("create", "cut", 3),
    Case("meet", "loading", 3),
    Case("add-node", OTHER_VERSION, 3),
    Case("add-node --slave", "full-disk", 3),
    Case("replicate", "down", 3),
    Case("del-node", "down", 3),
    Case("del-node --move-slots", "loading", 3),
    Case("hand-over", "cut", 3),
    Case("hand-over", "full", 3),
    Case("shutdown", "down", 3),
    Case("reshard", "cut", 3),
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


def test_the_judge_notices_each_kind_of_loss_and_a_failure_without_a_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    def careless(context: Context, arguments: object) -> bool:
        for master in load_view(context, commands.parse_address(arguments.words[0])).masters:
            master.link.send("KEYS", "*")
            one, two, three, *_ = master.link.receive()
            damage = [("DEL", one), ("PEXPIRE", two, 10**12), ("RENAME", three, three + b"!")]
            for command in [*damage, ("FUNCTION", "FLUSH"), ("ACL", "SETUSER", "own", "resetpass")]:
                master.link.send(*command)
                master.link.receive()
        raise Refused("[ERR] Something has happened.")

    monkeypatch.setattr(commands, "run_set_timeout", careless)

    text = "\n".join(run(Case("set-timeout", NONE, 0), patience_s=0).problems)

    for problem in ("no line names", "are missing", "should not exist", "another expiry", "the user", "the library"):
        assert problem in text
