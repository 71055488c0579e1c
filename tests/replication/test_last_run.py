"""What a replica's history proves about its master's directory."""

from __future__ import annotations

import pytest

from cluster.replication.history import ReplicationHistory, Span
from cluster.replication.last_run import LastRun, as_evidence_for, proves_restore, stop_id
from tests.support.histories import history

A, B = "a" * 40, "b" * 40


def with_stops(text: str, *masters: str) -> ReplicationHistory:
    """Return a history with receipt 3 for stream A."""
    plain = history(text)
    stops = (Span.exactly(stop_id(A, master), 3) for master in masters)
    return ReplicationHistory(plain.position, (*plain.ancestors, *stops))


@pytest.mark.parametrize(
    ("replica", "recorded", "is_restored"),
    [
        pytest.param(history("a:9"), LastRun(A, 2, "m"), False, id="crash"),
        pytest.param(history("a:9"), LastRun(A, 3, "m"), False, id="killed before the notice"),
        pytest.param(with_stops("a:9", "m"), LastRun(A, 3, "m"), False, id="plain restart"),
        pytest.param(with_stops("a:9", "m"), LastRun(B, 400, "m"), False, id="missed a later stop"),
        pytest.param(with_stops("a:9", "m"), LastRun(A, 2, "m"), True, id="copy of the last run"),
        pytest.param(with_stops("a:9", "m"), LastRun("", 1, "m"), True, id="copy of an earlier stop"),
        pytest.param(with_stops("a:9", "m"), LastRun(B, 0, "successor"), False, id="stop of another master"),
        pytest.param(with_stops("b:9 a:9", "m"), LastRun(B, 0, "m"), False, id="synced since"),
        pytest.param(history("b:9 a:9"), LastRun(A, 0, "m"), True, id="writes of a later run"),
        pytest.param(with_stops("a:9 b:9", "m"), LastRun(B, 5, "m"), True, id="later run with a lower receipt"),
        pytest.param(history(""), LastRun(), False, id="no history"),
    ],
)
def test_which_directories_are_copies(replica: ReplicationHistory, recorded: LastRun, is_restored: bool) -> None:
    assert proves_restore(replica, recorded) is is_restored


@pytest.mark.parametrize(("address", "is_restored"), [("first:6379", True), ("second:6379", False)])
def test_without_node_ids_a_stop_counts_only_at_the_same_address(address: str, is_restored: bool) -> None:
    assert proves_restore(as_evidence_for(with_stops("a:9", "", "first:6379"), address), LastRun()) is is_restored
