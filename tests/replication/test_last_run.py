"""What a replica's history proves about its master's directory."""

from __future__ import annotations

import pytest

from cluster.replication.history import ReplicationHistory, Span
from cluster.replication.last_run import LastRun, as_evidence_for, proves_restore, stop_id, with_stop
from tests.support.histories import history

A, B = "a" * 40, "b" * 40
STOP_A, STOP_B = with_stop(stop_id(A, "m")), with_stop(stop_id(B, "m"))
BOTH_STOPS = with_stop(stop_id(B, "m"), STOP_A)


def with_stops(text: str, *masters: str) -> ReplicationHistory:
    """Return a history in which stream A has ended with a clean shutdown."""
    plain = history(text)
    stops = (Span.exactly(stop_id(A, master), 0) for master in masters)
    return ReplicationHistory(plain.position, (*plain.ancestors, *stops))


@pytest.mark.parametrize(
    ("replica", "recorded", "is_restored"),
    [
        pytest.param(history("a:9"), LastRun(A, "", "m"), False, id="crash"),
        pytest.param(history("a:9"), LastRun(A, STOP_A, "m"), False, id="killed before the notice"),
        pytest.param(with_stops("a:9", "m"), LastRun(A, STOP_A, "m"), False, id="plain restart"),
        pytest.param(with_stops("a:9", "m"), LastRun(B, BOTH_STOPS, "m"), False, id="missed a later stop"),
        pytest.param(with_stops("a:9", "m"), LastRun(A, "", "m"), True, id="copy of the last run"),
        pytest.param(with_stops("a:9", "m"), LastRun("", STOP_B, "m"), True, id="copy of an earlier stop"),
        pytest.param(with_stops("a:9", "m"), LastRun(B, "", "successor"), False, id="stop of another master"),
        pytest.param(with_stops("b:9 a:9", "m"), LastRun(B, "", "m"), False, id="synced since"),
        pytest.param(history("b:9 a:9"), LastRun(A, "", "m"), True, id="writes of a later run"),
        pytest.param(history(""), LastRun(), False, id="no history"),
    ],
)
def test_which_directories_are_copies(replica: ReplicationHistory, recorded: LastRun, is_restored: bool) -> None:
    assert proves_restore(replica, recorded) is is_restored


@pytest.mark.parametrize(("address", "is_restored"), [("first:6379", True), ("second:6379", False)])
def test_without_node_ids_a_stop_counts_only_at_the_same_address(address: str, is_restored: bool) -> None:
    assert proves_restore(as_evidence_for(with_stops("a:9", "", "first:6379"), address), LastRun()) is is_restored
