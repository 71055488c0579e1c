"""The evidence that a replica has, before a full sync, about whether the master has its data."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.node.data_set.evidence import Evidence
from cluster.node.data_set.full_sync import HEAD_BYTES, IDLE_BYTES_MAX, INFO_TIMEOUT_S, OldData, evidence_of_histories
from cluster.store.persistence.snapshot import HISTORY_FIELD, MISSED_DATA_FIELD, SAVED_POSITION_FIELD
from cluster.store.recovery.safety_snapshots import Reason
from cluster.store.replication.history import ReplicationHistory, Span
from cluster.store.replication.unit_encoding import encode_command
from tests.node.data_set.harness import NO_KEYS, REPLICA, A, B, C, Home, history, snapshot
from tests.support.situations import Facts, calls_of, given, rows

OWN = REPLICA | {"replication.has_keys()": True, "data.history_tracker.present()": history((A, 50))}
BEHIND = {HISTORY_FIELD: history((B, 60), (A, 40))}
UNRELATED = {HISTORY_FIELD: history((B, 60))}
REPORTED = SimpleNamespace(has_all=True)
LINKED = {"data.erase_guard.former_master.evidence()": Evidence.LINKED_MASTER}
DELETION = encode_command((b"DEL", b"k"))


def evidence(home: Home, aux: Facts, *, keys: str = "k", lost_writes: object = None) -> Evidence | None:
    """Return the evidence that the erase guard gets for a snapshot of the master B."""
    calls = calls_of(home.server, "data.erase_guard.begin_safety_snapshot")
    old = OldData(home.server, ("h", 2), Span.exactly(B, 60), lost_writes)

    async def sync() -> None:
        await old.note_data(snapshot(keys, aux))
        await old.release(lambda: None)

    home.run(sync)
    assert [reason for _name, reason, _evidence in calls] in ([], [Reason.FULL_SYNC])
    return calls[0][2] if calls else None


@pytest.mark.parametrize(
    ("own", "master_replid", "result"),
    [(A, A, Evidence.PREFIX), (A, B, Evidence.NONE), (B, A, Evidence.NONE), (C, C, None)],
)
def test_crashed_aof_is_a_prefix_only_of_a_master_that_still_has_its_id(own: str, master_replid: str, result) -> None:
    crashed = ReplicationHistory(Span(own, 40, 60), (Span(own, 40, 60),))

    assert evidence_of_histories(crashed, history((B, 50), (A, 50)), master_replid) is result


@pytest.mark.parametrize(
    ("facts", "aux", "result"),
    [
        ({}, {HISTORY_FIELD: history((B, 55), (A, 50))}, Evidence.PREFIX),
        ({}, BEHIND, Evidence.DROPPED_WRITES),
        (LINKED, BEHIND, Evidence.FAILOVER),
        ({"shard.snapshot_saved_position()": "s1:1:2"}, BEHIND | {SAVED_POSITION_FIELD: "s1:2:3"}, Evidence.ELECTION),
        (
            {"shard.snapshot_saved_position()": "s1:2:3"},
            BEHIND | {SAVED_POSITION_FIELD: "s2:2:3"},
            Evidence.DROPPED_WRITES,
        ),
        ({"shard.snapshot_saved_position()": "s1:2:3"}, BEHIND, Evidence.DROPPED_WRITES),
        ({}, UNRELATED, Evidence.NONE),
        (LINKED, UNRELATED, Evidence.LINKED_MASTER),
        (LINKED | {"replication.state.master_is_empty": True}, UNRELATED, Evidence.EMPTY_MASTER),
        (LINKED | {"data.history_tracker.is_replica_without_record": True}, UNRELATED, Evidence.NO_RECORD),
        ({}, UNRELATED | {MISSED_DATA_FIELD: 1}, Evidence.NONE),
        (
            {"replication.state.data_source": "10.0.0.7:7", "replication.state.has_complete_data": True},
            UNRELATED | {MISSED_DATA_FIELD: 1},
            Evidence.EMPTY_MASTER,
        ),
        (NO_KEYS, BEHIND, None),
        ({"settings.save_lost_writes": False}, BEHIND, None),
    ],
)
def test_full_sync_gives_the_erase_guard_the_strongest_evidence(home: Home, facts: Facts, aux: Facts, result) -> None:
    home.create(OWN, facts)

    assert evidence(home, aux) is result and not home.links


@pytest.mark.parametrize(("offset", "result"), [(0, Evidence.EMPTY_MASTER), (1, Evidence.NONE)])
def test_empty_snapshot_proves_a_loss_only_if_the_master_has_no_past(home: Home, offset: int, result: Evidence) -> None:
    home.create(OWN)

    assert evidence(home, {HISTORY_FIELD: history((B, 60), (C, offset))}, keys="") is result


@pytest.mark.parametrize(
    ("own", "has_all", "result"),
    [
        (history((A, 50)), True, Evidence.LOST_WRITES_FILE),
        (history((A, 50)), False, Evidence.DROPPED_WRITES),
        (history((C, 50), (A, 40)), True, Evidence.DROPPED_WRITES),
    ],
)
def test_lost_writes_file_replaces_a_safety_snapshot_only_if_complete_and_of_a_shared_stream(
    home, own, has_all, result
):
    home.create(OWN, {"data.history_tracker.present()": own})

    assert evidence(home, BEHIND, lost_writes=SimpleNamespace(has_all=has_all)) is result


PROMOTED = {"replication.state.replid": C, "replication.state.replid2": A, "replication.state.second_repl_offset": 41}
SYNCED = {"replication.state.has_synchronised": True}


@pytest.mark.parametrize(
    ("facts", "start", "tail", "result", "names"),
    [
        ({}, 40, encode_command((b"PING",)), Evidence.PREFIX, None),
        ({}, 40, DELETION, Evidence.DROPPED_WRITES, {b"k"}),
        ({}, 37, b"old" + DELETION, Evidence.DROPPED_WRITES, {b"k"}),
        ({}, 41, DELETION, Evidence.DROPPED_WRITES, None),
        ({}, 40, b"", Evidence.DROPPED_WRITES, None),
        ({}, 40, DELETION + encode_command((b"SET", b"k", b"v")), Evidence.DROPPED_WRITES, None),
        ({"replication.state.master_repl_offset": 41 + IDLE_BYTES_MAX}, 40, DELETION, Evidence.DROPPED_WRITES, None),
        (PROMOTED, 40, DELETION, Evidence.DROPPED_WRITES, None),
        (PROMOTED | SYNCED, 40, DELETION, Evidence.DROPPED_WRITES, {b"k"}),
        (
            PROMOTED | SYNCED | {"replication.state.second_repl_offset": 32},
            31,
            DELETION,
            Evidence.DROPPED_WRITES,
            {b"k"},
        ),
    ],
    ids=rows,
)
def test_tail_of_the_stream_that_the_master_lacks_is_searched_for_writes(
    home, facts, start, tail, result, names
) -> None:
    server = home.create(OWN, {"replication.state.replid": A, "replication.state.master_repl_offset": start})
    server.replication.feed.create_backlog()
    server.replication.feed.proxy(tail)
    server.replication.feed.settle()
    given(server, facts, {"data.erase_guard.files.dropped_deletions": {"former": set()}})

    assert evidence(home, BEHIND) is result
    assert server.data.erase_guard.files.dropped_deletions == ({f"{A}:50:50": names} if names else {})


@pytest.mark.parametrize(
    ("replid", "first_foreign", "result"),
    [
        (B, "51", Evidence.PREFIX),
        (B, "50", Evidence.DROPPED_WRITES),
        (B, "-1", Evidence.NONE),
        (B, "1" + "0" * 19, Evidence.NONE),
        (A, "51", Evidence.NONE),
        (C, "51", Evidence.NONE),
        (None, "", Evidence.NONE),
    ],
)
def test_master_without_a_history_in_its_snapshot_is_asked_for_its_former_id(
    home, replid, first_foreign, result
) -> None:
    info = f"master_replid:{replid}\r\nmaster_replid2:{A}\r\nsecond_repl_offset:{first_foreign}\r\n".encode()
    home.peers[2] = lambda _command: replid and info
    home.create(OWN)

    assert evidence(home, {}) is result and home.took_s == (0 if replid else INFO_TIMEOUT_S)


@pytest.mark.parametrize(("offset", "ancestors"), [(-1, ()), (0, history((B, 0)).ancestors)])
def test_master_that_knows_only_sync_has_no_history(home: Home, offset: int, ancestors: tuple) -> None:
    old = OldData(home.create(), ("h", 2), Span.exactly(B, offset), None)

    home.run(old.release, lambda: None)

    assert old.master_history == ReplicationHistory(None, ancestors)


def test_full_sync_decides_once_however_long_its_snapshot_is(home: Home) -> None:
    calls = calls_of(home.create(OWN), "data.erase_guard.begin_safety_snapshot")
    old = OldData(home.server, ("h", 2), Span.exactly(B, 60), None)

    for _ in range(2):
        home.run(old.note_data, snapshot("k", BEHIND).ljust(HEAD_BYTES + 1))

    assert len(calls) == 1


def test_safety_snapshot_begins_with_the_head_of_the_transfer_and_the_load_waits_for_its_end(home: Home) -> None:
    server = home.create(OWN, keys="k")
    calls, signs = calls_of(server, "data.discarded_files.keep"), []
    old, head = OldData(server, ("h", 2), Span.exactly(B, 60), None), snapshot("k", BEHIND).ljust(HEAD_BYTES)
    home.child_polls = 30

    home.run(old.note_data, head[:-1])
    assert calls and not home.children
    for _ in range(2):
        home.run(old.note_data, head[-1:])
        assert len(home.children) == 1 and old.snapshot_position == Span.exactly(B, 60)

    home.run(old.release, lambda: signs.append(1))
    assert home.children[0].exit and len(home.children) == 1 and len(signs) == 2
