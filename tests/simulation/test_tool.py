"""The real CLI as a simulated process, and the judge of its exit status."""

from __future__ import annotations

import pytest

from cluster.admin.loading.key_loader import KeyLoader
from cluster.admin.slots import reshard
from cluster.simulation.faults import Fault
from cluster.simulation.operators.routines import step, wait
from cluster.simulation.runs import Run, failure_of, run
from cluster.simulation.scenarios import Cluster

pytestmark = pytest.mark.slow

FINISH = step("tool-finish")


def with_tool(*steps: Fault) -> Run:
    return Run(1, Cluster(3, 1), (wait(400), *steps), 0, 0, {"appendonly": False})


def statuses(plan: Run) -> list[int]:
    """Return the exit status of each run of the tool."""
    lines: list[str] = []
    run(plan, lines.append)
    return [int(line.split()[-1]) for line in lines if " exit status " in line]


def test_fix_and_a_second_run_finish_a_reshard_that_was_killed() -> None:
    killed = step("tool-reshard-key-by-key", 1), wait(110), step("kill-tool"), Fault(0, "tool-finish", (), 1)

    assert statuses(with_tool(*killed)) == [-9, 0, 0]


def test_a_success_without_the_work_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reshard, "carry_out", lambda *_: True)

    assert "have not moved" in str(failure_of(with_tool(step("tool-reshard", 1), FINISH)))


def test_a_restore_that_keeps_younger_keys_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(KeyLoader, "flush", lambda _self: None)

    failure = failure_of(with_tool(step("tool-backup"), FINISH, wait(500), step("tool-restore"), FINISH))

    assert "younger than the backup" in str(failure) or "do not fit its log" in str(failure)
