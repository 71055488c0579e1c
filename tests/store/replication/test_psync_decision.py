"""Tests of the decision between partial and full resync: replication ids, and the range of the backlog."""

from __future__ import annotations

from random import Random

import pytest

from cluster.store.replication.backlog import Backlog
from cluster.store.replication.psync import continue_reply, full_resync_reply, psync_refusal
from cluster.store.replication.state import ReplicationState

ID1, ID2, OTHER = "a" * 40, "b" * 40, "c" * 40


def given_master(first: int = 101, held: int = 100, second_offset: int = 150) -> tuple[ReplicationState, Backlog]:
    """Return a master at offset 200, which was a replica up to 149. Its backlog has the bytes 101 to 200."""
    backlog = Backlog.starting_after(first - 1, 1 << 20)
    backlog.append(bytes(held))
    state = ReplicationState(
        Random(1), replid=ID1, replid2=ID2, master_repl_offset=first + held - 1, second_repl_offset=second_offset
    )
    return state, backlog


@pytest.mark.parametrize("offset", [101, 150, 200, 201])
@pytest.mark.parametrize("replid", [ID1, ID1.upper()])
def test_within_the_backlog_a_replica_of_the_same_history_continues(offset: int, replid: str) -> None:
    assert not psync_refusal(*given_master(), replid, offset, "r")


def test_a_replica_without_psync2_is_not_told_the_id() -> None:
    assert continue_reply(ID1, psync2=True) == b"+CONTINUE %b\r\n" % ID1.encode()
    assert continue_reply(ID1, psync2=False) == b"+CONTINUE\r\n"


@pytest.mark.parametrize("offset", [100, 202, -1, 0])
def test_outside_of_the_backlog_everything_is_needed(offset: int) -> None:
    notice, *warnings = [line.text for line in psync_refusal(*given_master(), ID1, offset, "r")]
    assert notice == f"Unable to partial resync with replica r for lack of backlog (Replica request was: {offset})."
    too_great = "Warning: replica r tried to PSYNC with an offset that is greater than the master replication offset."
    assert warnings == ([too_great] if offset > 200 else [])


def test_without_a_backlog_everything_is_needed() -> None:
    state, _ = given_master()
    assert psync_refusal(state, None, ID1, 150, "r")


def test_the_former_id_is_good_up_to_its_offset() -> None:
    """The limit is one more than the last common byte, because a replica asks for the first byte that it lacks."""
    assert not psync_refusal(*given_master(), ID2, 149, "r")
    assert not psync_refusal(*given_master(), ID2, 150, "r")
    [line] = psync_refusal(*given_master(), ID2, 151, "r")
    assert line.text == (
        "Partial resynchronization not accepted: Requested offset for second ID was 151, but I can reply up to 150"
    )


def test_another_history_is_refused() -> None:
    [line] = psync_refusal(*given_master(), OTHER, 150, "r")
    assert line.text == (
        f"Partial resynchronization not accepted: Replication ID mismatch (Replica asked for '{OTHER}', "
        f"my replication IDs are '{ID1}' and '{ID2}')"
    )


def test_a_question_mark_asks_for_everything_on_purpose() -> None:
    [line] = psync_refusal(*given_master(), "?", -1, "10.0.0.9:7001")
    assert line.text == "Full resync requested by replica 10.0.0.9:7001"


def test_the_id_of_nobody_matches_nobody() -> None:
    """A master that was never a replica has forty zeros as its second id. Its offset -1 refuses every replica."""
    state, backlog = given_master()
    state.clear_replication_id2()
    assert psync_refusal(state, backlog, "0" * 40, 150, "r")


def test_full_resync_reply() -> None:
    assert full_resync_reply(ID1, 7) == b"+FULLRESYNC %b 7\r\n" % ID1.encode()
