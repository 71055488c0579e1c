"""A sample of the fault matrix, and its committed tables. ``make fault-matrix`` runs all cases."""

from __future__ import annotations

import pytest

from checks.fault_matrix import priorities, restarts, restores
from checks.fault_matrix.families import FAMILIES, OK
from checks.fault_matrix.lasting import Case


@pytest.mark.slow
@pytest.mark.parametrize(
    "case",
    [
        Case("2 1 1", "everysec", "master", "drop outgoing bus"),
        Case("2 1 1", "everysec", "master", "full disk"),
        Case("3:yes 1 1", "always", "master", "refuse outgoing both"),
        Case("3:yes 3:yes", "always", "other master", "drop incoming bus"),
    ],
    ids=str,
)
def test_a_shard_serves_during_a_lasting_fault(case: Case) -> None:
    assert case.run() == OK


@pytest.mark.slow
@pytest.mark.parametrize(
    "case",
    [
        priorities.Case("3 1 1", "graceful shutdown", "in sync"),
        priorities.Case("3 1 1", "graceful shutdown", "stale"),
        priorities.Case("5:yes", "crash", "in sync"),
        priorities.Case("3:yes", "crash", "stale"),
    ],
    ids=str,
)
def test_the_preferred_replica_takes_over_unless_it_lacks_writes(case: priorities.Case) -> None:
    assert case.run() == OK


@pytest.mark.ci
def test_a_shard_without_a_replica_is_reported_as_down() -> None:
    assert Case("1 1 1", "everysec", "master", "full disk").run() == "DOWN"


@pytest.mark.slow
@pytest.mark.parametrize("end", restarts.DELAYED_ENDS)
@pytest.mark.release(except_for=["stop a; stop b"])
def test_a_stale_replica_does_not_replace_a_master_that_has_stopped_with_it(end: str) -> None:
    assert restarts.Case("form 6 1", "aof", "stale, master restarted", end, "a last").run() == OK


@pytest.mark.ci
def test_a_master_that_wipes_its_replica_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.store.replication.refill._is_ahead", lambda *_: False)

    assert restarts.Case("cluster 2 1 1", "snapshots", "in sync", "kill a", "together").run() == "WIPE"


@pytest.mark.ci
@pytest.mark.parametrize(
    ("case", "outcome"),
    [
        (restores.Case("cluster", "aof", "kill", "older backup", "in time"), "old+kept"),
        (restores.Case("cluster", "snapshots", "SIGTERM", "older backup", "in time"), "old+kept"),
        (restores.Case("cluster", "aof", "NOSAVE", "AOF removed", "in time"), "saved+kept"),
        (restores.Case("cluster", "snapshots", "kill", "older backup, declared", "late"), "old+kept"),
        (restores.Case("cluster", "snapshots", "SIGTERM", "older backup", "late"), "new+kept+alarm"),
        (restores.Case("sentinel", "snapshots", "NOSAVE", "none", "in time"), "saved+kept"),
        (restores.Case("sentinel", "snapshots", "kill", "none", "in time", "redis"), "saved+kept"),
    ],
    ids=str,
)
def test_a_restart_serves_the_data_that_the_rules_choose(case: restores.Case, outcome: str) -> None:
    assert case.run() == outcome


@pytest.mark.parametrize(
    ("start", "outcome"),
    [("in time", "new+kept+alarm"), ("in time", "old"), ("late", "new+kept"), ("late", "new+alarm")],
)
def test_a_restore_that_is_undone_or_loses_data_silently_is_not_accepted(start: str, outcome: str) -> None:
    assert not restores.Case("cluster", "snapshots", "SIGTERM", "older backup", start).accepts(outcome, "old")


@pytest.mark.ci
def test_the_tables_have_every_case_and_no_failure_that_redis_lacks() -> None:
    for family in FAMILIES:
        outcomes = family.read()
        assert list(outcomes) == [str(case) for case in family.all_cases]
        assert [case for case in family.all_cases if not family.is_acceptable(case, outcomes[str(case)])] == []
