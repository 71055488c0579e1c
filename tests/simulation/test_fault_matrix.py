"""A sample of the fault matrix, and its committed tables. ``make fault-matrix`` runs all cases."""

from __future__ import annotations

import pytest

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


def test_a_shard_without_a_replica_is_reported_as_down() -> None:
    assert Case("1 1 1", "everysec", "master", "full disk").run() == "DOWN"


def test_the_tables_have_every_case_and_no_failure_that_redis_lacks() -> None:
    for family in FAMILIES:
        outcomes = family.read()
        assert list(outcomes) == [str(case) for case in family.cases]
        assert [name for name, outcome in outcomes.items() if not family.is_acceptable(name, outcome)] == []
