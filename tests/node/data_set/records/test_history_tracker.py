"""The replication history of a data set, through loads, writes, syncs and restores."""

from __future__ import annotations

import pytest

from cluster.gossip.nodes import ClusterHealth
from cluster.store.persistence.aof_marks import Position
from cluster.store.persistence.snapshot import DATA_SOURCE_FIELD, HISTORY_FIELD
from cluster.store.replication.history import ReplicationHistory, Span
from cluster.store.replication.resume_points import ResumePoint
from tests.node.data_set.harness import LOADING, REPLICA, A, B, C, Home, history
from tests.support.situations import Facts, calls_of, given, rows

STREAM = {"replication.state.replid": B, "replication.state.master_repl_offset": 70}
OLD = history((A, 5))


def loaded(home: Home, *facts: Facts):
    """Return the tracker of a server that has loaded the data with the history OLD."""
    tracker = home.create(STREAM, *facts).data.history_tracker
    tracker.snapshot_loaded({HISTORY_FIELD: str(OLD).encode(), DATA_SOURCE_FIELD: b"source"})
    return tracker


def test_version_of_the_data_set_counts_saved_and_unsaved_changes(home: Home) -> None:
    server = home.create({"saving.saver.saved_changes": 6, "keyspace.dirty": 3, "replication.state.data_set_number": 2})

    assert server.data.history_tracker.version == (2, 9)


def test_writes_without_a_stream_are_counted_under_an_id_of_their_own(home: Home) -> None:
    assert home.create().data.history_tracker.present() == ReplicationHistory()
    tracker = loaded(home)
    assert tracker.present() == OLD

    home.write("a b")
    own = tracker.present().position.replid
    assert tracker.present() == history((own, 2), (A, 5)) and own not in (A, B)

    home.write("c")
    assert tracker.within_a_write() == history((own, 3), (A, 5))


@pytest.mark.parametrize(
    ("last_write", "position"), [((B, 40), (C, 40)), ((B, 41), (B, 41)), ((B, 60), (B, 60)), ((A, 3), (A, 3))]
)
def test_position_in_a_stream_is_that_of_the_last_write_under_the_id_of_that_time(home, last_write, position) -> None:
    tracker = loaded(home, {"replication.state.replid2": C, "replication.state.second_repl_offset": 41})
    home.server.replication.feed.create_backlog()
    ancestors = history((B, 70), (A, 5)).ancestors
    assert tracker.present() == ReplicationHistory(OLD.position, ancestors)

    given(home.server, {"keyspace.dirty": 1, "replication.state.last_write": ResumePoint(*last_write)})

    assert tracker.present() == ReplicationHistory(Span.exactly(*position), ancestors)
    assert tracker.within_a_write() == history((B, 71), (A, 5))


def test_restore_branches_the_history_until_the_node_follows_a_master(home: Home) -> None:
    tracker = loaded(home)
    calls = calls_of(home.server, "aof.marks.invalidate")
    home.server.keyspace.dirty = 1
    tracker.synced(Span.exactly(C, 1), OLD.ancestors)

    assert tracker.branch() == Span.exactly(B, 70)
    assert (tracker.present(), len(calls)) == (history((B, 70), (A, 5)), 1)
    assert tracker.branch(Span.exactly(C, 2)) == tracker.present().position == Span.exactly(C, 2)

    tracker.leave_branch()
    assert (tracker.present().position, len(calls)) == (OLD.position, 3)


def test_position_of_a_full_sync_holds_until_the_next_write_or_an_erasure(home: Home) -> None:
    tracker, new = loaded(home), history((C, 9))
    calls = calls_of(home.server, "aof.marks.invalidate")
    home.server.replication.state.data_set_number += 1

    tracker.synced(new.position, new.ancestors)
    assert tracker.for_heading() == (new, True)
    home.server.keyspace.dirty = 1
    assert tracker.present().position != new.position and not tracker.for_heading()[1]

    home.server.keyspace.dirty = 0
    tracker.forget()
    assert (tracker.present(), len(calls)) == (ReplicationHistory(), 1)


@pytest.mark.parametrize(
    ("health", "is_as_loaded"), [(None, False), (ClusterHealth.OK, False), (ClusterHealth.FAIL, True)]
)
def test_housekeeping_keeps_the_loaded_position_only_before_a_cluster_node_serves(home, health, is_as_loaded) -> None:
    tracker = loaded(home, {"keyspace.dirty": 3})
    if health is not None:
        home.join().state.set_health(health)
    home.server.keyspace.dirty += 5

    tracker.note_housekeeping(5)

    assert tracker.is_as_loaded is is_as_loaded


@pytest.mark.parametrize(
    ("facts", "found", "lacks_record"),
    [({}, ReplicationHistory(), False), (REPLICA, ReplicationHistory(), True), (REPLICA, OLD, False)],
    ids=["master", "bare", "marked"],
)
def test_aof_of_a_replica_names_its_data_source_or_lacks_a_record_until_a_write(
    home, facts, found, lacks_record
) -> None:
    server = home.create(facts)
    tracker = server.data.history_tracker
    tracker.position_of_aof = Position(found, "source")

    tracker.aof_loaded()

    assert (tracker.present(), tracker.is_replica_without_record) == (found, lacks_record)
    assert server.replication.state.data_source == ("source" if facts else "")
    server.keyspace.dirty += 1
    assert not tracker.is_replica_without_record


@pytest.mark.parametrize("cause", ["replica", "backup"])
def test_aof_has_a_history_only_from_the_first_replica_or_backup_on(home: Home, cause: str) -> None:
    server = home.create(keys="k")
    tracker, calls = server.data.history_tracker, calls_of(server, "aof.marks.invalidate", "aof.write_heading")
    given(server, {"aof.marks.is_outdated": True})
    assert tracker.for_heading() == (ReplicationHistory(), False)

    if cause == "replica":
        server.replication.feed.create_backlog()
    else:
        assert tracker.for_backup() == tracker.present() and calls == [("invalidate",), ("write_heading",)]

    assert tracker.for_heading() == tracker.for_heading() == (tracker.present(), False)


@pytest.mark.parametrize(
    "obstacle",
    [{"aof.marks.is_outdated": False}, LOADING, {"scripting.is_busy": True}, {"aof.sync_in_progress": True}],
    ids=rows,
)
def test_outdated_heading_is_not_written_within_a_command_or_during_an_fsync(home: Home, obstacle: Facts) -> None:
    server = home.create({"aof.marks.is_outdated": True})
    calls = calls_of(server, "aof.write_heading")
    server.data.history_tracker.tick()
    given(server, obstacle)

    server.data.history_tracker.tick()

    assert len(calls) == 1
