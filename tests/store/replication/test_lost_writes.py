"""Tests of the writes of a former master that its successor does not have."""

from __future__ import annotations

import pytest

from cluster.store.keyspace.effects import Housekeeping
from cluster.store.replication.backlog import Backlog
from cluster.store.replication.effects import Log
from cluster.store.replication.feed import KEPT_BYTES_MAX
from cluster.store.replication.lost_writes import (
    LostStream,
    OwnStream,
    count_writes,
    divergence_offset,
)
from cluster.store.replication.replica import Replica
from cluster.store.replication.requests import synchronise
from cluster.store.replication.stream_metadata import StreamMetadata
from tests.store.replication.fakes import World, command

SET = (b"SET", b"k", b"v")
NEW_MASTER = "10.0.0.1", 7000


def acknowledge(world: World, replica: Replica) -> None:
    world.replication.feed.acknowledge(replica, world.replication.state.master_repl_offset, world.now_ms)


def given_partitioned_master() -> tuple[World, int]:
    """Return a master that has lost its only replica, and the offset that the replica had acknowledged."""
    world = World()
    replica = world.online_replica()
    world.write(*SET)
    world.sleep()
    acknowledge(world, replica)
    shared = world.replication.state.master_repl_offset
    world.disconnect(replica)
    return world, shared


def backlog_start(world: World) -> int:
    backlog = world.replication.feed.backlog
    assert backlog is not None
    return backlog.first_byte_offset


# --- keeping the stream -----------------------------------------------------------------------------------------------


def test_the_backlog_keeps_what_no_replica_has() -> None:
    world, shared = given_partitioned_master()
    for _ in range(10):
        world.write(b"SET", b"k", bytes(1 << 20))
        world.sleep()
    assert backlog_start(world) <= shared + 1

    replica = world.online_replica()
    acknowledge(world, replica)
    world.write(*SET)
    world.sleep()
    assert backlog_start(world) > shared + (8 << 20)


@pytest.mark.parametrize(
    ("megabytes", "is_durable", "continues"), [(0, False, True), (3, False, False), (3, True, True)]
)
def test_the_configured_size_decides_whether_a_replica_continues(
    megabytes: int, is_durable: bool, continues: bool
) -> None:
    world, shared = given_partitioned_master()
    replication = world.replication
    replication.state.required_replid = "" if is_durable else None
    world.write(b"SET", b"k", bytes(megabytes << 20))
    world.sleep()

    effects = synchronise(replication, world.session(), replication.state.replid, shared + 1, world.now_ms)

    missing_bytes = replication.state.master_repl_offset - shared
    accepted = f"accepted. Sending {missing_bytes} bytes of backlog starting from offset {shared + 1}."
    assert any(isinstance(effect, Log) and effect.text.endswith(accepted) for effect in effects) == continues
    assert (replication.sync_partial_ok, replication.sync_partial_err) == (continues, not continues)
    assert backlog_start(world) <= shared + 1


@pytest.mark.ci
def test_it_keeps_a_limited_amount() -> None:
    world, _ = given_partitioned_master()
    for _ in range(20):
        world.write(b"SET", b"k", bytes(1 << 20))
        world.sleep()
    backlog = world.replication.feed.backlog
    assert backlog is not None
    assert KEPT_BYTES_MAX <= backlog.histlen < KEPT_BYTES_MAX + (2 << 20)


def test_backlog_keeps_at_most_a_twentieth_of_maxmemory_for_lost_writes() -> None:
    world, _ = given_partitioned_master()
    feed = world.replication.feed
    feed.settings.maxmemory = 40 << 20
    for _ in range(50):
        world.write(b"SET", b"k", bytes(100_000))
        world.sleep()
    assert 2 << 20 <= feed.backlog.histlen < (40 << 20) // 16


@pytest.mark.ci
def test_it_keeps_it_also_for_replicas_that_are_unresponsive() -> None:
    world = World()
    replica = world.online_replica()
    world.write(*SET)
    world.sleep()
    acknowledge(world, replica)
    shared = world.replication.state.master_repl_offset
    world.seconds(3)
    for _ in range(10):
        world.write(b"SET", b"k", bytes(1 << 20))
        world.sleep()
    assert backlog_start(world) <= shared + 1


@pytest.mark.ci
def test_a_new_master_keeps_its_stream_only_until_a_replica_confirms_it() -> None:
    world = World()
    world.input(world.replication.set_master, *NEW_MASTER)
    world.replication.role.begin_transfer(world.now_ms)
    world.input(world.replication.role.full_sync_loaded, "d" * 40, 900, 0)
    world.input(world.replication.unset_master)
    for _ in range(10):
        world.write(b"SET", b"k", bytes(1 << 20))
        world.sleep()
    assert backlog_start(world) == 901
    replication = world.replication
    assert replication.feed.is_only_kept(901)

    acknowledge(world, world.online_replica())
    world.write(b"SET", b"k", bytes(1 << 20))
    world.sleep()
    assert backlog_start(world) > 901


# --- taking it --------------------------------------------------------------------------------------------------------


def test_a_returning_master_takes_its_stream_once() -> None:
    world, shared = given_partitioned_master()
    world.write(b"SET", b"lost", b"1")
    world.input(world.replication.set_master, *NEW_MASTER)

    own = world.replication.take_own_stream()

    assert own is not None
    assert own.confirmed_offset == shared
    assert list(LostStream(own, shared + 1, is_exact=True).commands()) == [(0, [b"SET", b"lost", b"1"])]
    assert world.replication.take_own_stream() is None


def test_there_is_nothing_to_take_if_a_replica_has_all_of_it() -> None:
    world, _ = given_partitioned_master()
    world.input(world.replication.set_master, *NEW_MASTER)
    assert world.replication.take_own_stream() is None


def test_there_is_nothing_to_take_after_a_partial_synchronisation() -> None:
    world, _ = given_partitioned_master()
    world.write(*SET)
    world.input(world.replication.set_master, *NEW_MASTER)
    world.input(world.replication.role.partial_sync_accepted, None)
    assert world.replication.take_own_stream() is None


# --- the point where the histories part -------------------------------------------------------------------------------


def own_stream(data: bytes, first_offset: int = 101) -> OwnStream:
    backlog = Backlog(0, first_offset)
    backlog.append(data)
    return OwnStream("a" * 40, 0, StreamMetadata(1), backlog)


def test_the_new_master_knows_where_its_history_begins() -> None:
    own = own_stream(b"")
    assert divergence_offset(own, {"master_replid2": "a" * 40, "second_repl_offset": "120"}) == 120
    assert divergence_offset(own, {"master_replid2": "b" * 40, "second_repl_offset": "120"}) is None
    assert divergence_offset(own, {}) is None


def test_only_writes_count() -> None:
    stream = b"".join(
        [
            command(b"PING"),
            command(b"MULTI"),
            command(b"SET", b"a", b"1"),
            command(b"DEL", b"a", b"b"),
            command(b"EXEC"),
            command(b"REPLCONF", b"GETACK", b"*"),
        ]
    )
    lost = LostStream(own_stream(stream), 101, is_exact=True)
    counts = count_writes(lost.commands(), lambda words: words[1:2])
    assert (counts.total, counts.by_key) == (2, {(0, b"a"): 2})


def lost_since(world: World, offset: int) -> list:
    world.input(world.replication.set_master, *NEW_MASTER)
    own = world.replication.take_own_stream()
    assert own is not None
    return list(LostStream(own, offset + 1, is_exact=True).commands())


def test_imported_keys_are_no_lost_writes() -> None:
    world, shared = given_partitioned_master()
    for key in (b"own1", b"imported", b"imported", b"own2", b"imported", b"own3"):
        first_offset = world.replication.state.master_repl_offset + 1
        world.write(b"SET", key, b"v")
        if key == b"imported":
            world.replication.feed.note_imported(first_offset)
    assert [words[1] for _, words in lost_since(world, shared)] == [b"own1", b"own2", b"own3"]


@pytest.mark.ci
@pytest.mark.parametrize("is_pipeline", [False, True])
def test_each_write_has_its_database_although_the_select_has_left_the_backlog(is_pipeline: bool) -> None:
    world = World()
    replica, feed = world.online_replica(), world.replication.feed
    for number in range(3000):  # So many that the oldest notes are dropped.
        feed.feed([(number % 2, list(SET))])
    writes = [(5, [b"SET", b"k", bytes(1 << 19)]) for _ in range(6)]
    for write in writes:
        feed.feed_requests([write]) if is_pipeline else feed.feed([write])
        world.sleep()
    acknowledge(world, replica)
    shared = world.replication.state.master_repl_offset
    world.disconnect(replica)
    lost = [(5, [b"DEL", b"k"]), (0, list(SET)), (5, list(SET))]
    feed.feed_requests(lost)
    world.replication.feed.selected_database = -1  # As a full synchronisation does.

    assert lost_since(world, shared) == lost


def test_the_database_is_known_in_the_middle_of_a_pipeline() -> None:
    world, shared = given_partitioned_master()
    world.replication.feed.feed_requests([(0, list(SET)), (3, list(SET)), (3, [b"DEL", b"k"]), (0, list(SET))])
    shared += len(command(*SET) * 2 + command(b"SELECT", b"3"))
    assert lost_since(world, shared) == [(3, [b"DEL", b"k"]), (0, list(SET))]


def test_expired_and_evicted_keys_are_no_writes() -> None:
    world, shared = given_partitioned_master()
    feed, deletion = world.replication.feed, [b"DEL", b"k"]
    for _ in range(1500):  # So many that the notes are searched for old ones.
        feed.feed([(0, Housekeeping(deletion))])
    world.sleep()
    feed.feed([(0, Housekeeping(deletion)), (1, Housekeeping(deletion))])
    feed.feed([(2, deletion), (3, Housekeeping(deletion))])

    lost = lost_since(world, shared)

    assert [write for write in lost if len(write[1]) > 1] == [(2, deletion)] and len(lost) == 3


def test_a_backlog_that_begins_too_late_says_how_much_is_missing() -> None:
    """It can begin in the middle of a value that looks like a command."""
    whole = command(b"SET", b"a", b"x\r\n*1\r\n$9\r\nSET") + command(*SET)
    lost = LostStream(own_stream(whole[25:]), 91, is_exact=True)
    assert lost.missing_bytes == 10
    assert list(lost.commands())[-1] == (0, list(SET))


@pytest.mark.parametrize("length", [*range(65_530, 65_538), 200_000])
def test_first_command_is_found_behind_the_rest_of_a_long_value(length: int) -> None:
    lost = LostStream(own_stream(b"x" + b"*" * length + b"\r\n" + command(*SET)), 91, is_exact=True)
    assert list(lost.commands()) == [(0, list(SET))]
