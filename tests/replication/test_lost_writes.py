"""Tests of the writes of a former master that its successor does not have."""

from __future__ import annotations

import pytest

from cluster.replication.feed import KEPT_BYTES_MAX
from cluster.replication.lost_writes import OwnStream, find_lost, keys_by_count, parting_offset
from cluster.replication.replica import Replica
from cluster.replication.requests import synchronise
from tests.replication.fakes import World, command

SET = (b"SET", b"k", b"v")
NEW_MASTER = "10.0.0.1", 7000


def acknowledge(world: World, replica: Replica) -> None:
    world.replication.feed.acknowledge(replica, world.replication.state.master_repl_offset, world.now_ms)


def given_cut_off_master() -> tuple[World, int]:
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
    world, shared = given_cut_off_master()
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
    ("megabytes", "durable_writes", "continues"), [(0, "no", True), (3, "no", False), (3, "yes", True)]
)
def test_the_configured_size_decides_whether_a_replica_continues(
    megabytes: int, durable_writes: str, continues: bool
) -> None:
    world, shared = given_cut_off_master()
    replication = world.replication
    replication.feed.settings.durable_writes = durable_writes
    world.write(b"SET", b"k", bytes(megabytes << 20))
    world.sleep()

    synchronise(replication, world.session(), replication.state.replid, shared + 1, world.now_ms)

    assert (replication.sync_partial_ok, replication.sync_partial_err) == (continues, not continues)
    assert backlog_start(world) <= shared + 1


def test_it_keeps_a_limited_amount() -> None:
    world, _ = given_cut_off_master()
    for _ in range(70):
        world.write(b"SET", b"k", bytes(1 << 20))
        world.sleep()
    backlog = world.replication.feed.backlog
    assert backlog is not None
    assert KEPT_BYTES_MAX <= backlog.histlen < KEPT_BYTES_MAX + (2 << 20)


def test_it_keeps_it_also_for_replicas_that_are_silent() -> None:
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


def test_a_new_master_keeps_its_history_from_the_beginning() -> None:
    """Its predecessor asks which keys have changed since."""
    world = World()
    world.input(world.replication.set_master, *NEW_MASTER)
    world.replication.role.begin_transfer(world.now_ms)
    world.input(world.replication.role.full_sync_loaded, "d" * 40, 900, 0)
    world.input(world.replication.unset_master)
    replica = world.online_replica()
    for _ in range(10):
        world.write(b"SET", b"k", bytes(1 << 20))
        world.sleep()
        acknowledge(world, replica)
    assert backlog_start(world) == 901
    replication = world.replication
    synchronise(replication, world.session(), replication.state.replid, 901, world.now_ms)
    assert (replication.sync_partial_ok, replication.sync_partial_err) == (0, 1)
    synchronise(replication, world.session(), "d" * 40, 901, world.now_ms)
    assert (replication.sync_partial_ok, replication.sync_partial_err) == (1, 1)


# --- taking it --------------------------------------------------------------------------------------------------------


def test_a_returning_master_takes_its_stream_once() -> None:
    world, shared = given_cut_off_master()
    world.write(b"SET", b"lost", b"1")
    world.input(world.replication.set_master, *NEW_MASTER)

    own = world.replication.take_own_stream()

    assert own is not None
    assert own.confirmed_offset == shared
    assert find_lost(own, shared + 1, is_exact=True).commands == [(0, [b"SET", b"lost", b"1"])]
    assert world.replication.take_own_stream() is None


def test_there_is_nothing_to_take_if_a_replica_has_all_of_it() -> None:
    world, _ = given_cut_off_master()
    world.input(world.replication.set_master, *NEW_MASTER)
    assert world.replication.take_own_stream() is None


def test_there_is_nothing_to_take_after_a_partial_synchronisation() -> None:
    world, _ = given_cut_off_master()
    world.write(*SET)
    world.input(world.replication.set_master, *NEW_MASTER)
    world.input(world.replication.role.partial_sync_accepted, None)
    assert world.replication.take_own_stream() is None


# --- the point where the histories part -------------------------------------------------------------------------------


def own_stream(data: bytes, first_offset: int = 101, database: int = 0) -> OwnStream:
    return OwnStream("a" * 40, first_offset, 0, database, data)


def test_the_new_master_knows_where_its_history_begins() -> None:
    own = own_stream(b"")
    assert parting_offset(own, {"master_replid2": "a" * 40, "second_repl_offset": "120"}) == 120
    assert parting_offset(own, {"master_replid2": "b" * 40, "second_repl_offset": "120"}) is None
    assert parting_offset(own, {}) is None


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
    lost = find_lost(own_stream(stream), 101, is_exact=True)
    assert lost.writes == 2
    assert keys_by_count(lost.commands, lambda words: words[1:2]) == {(0, b"a"): 2}


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ([command(b"SELECT", b"3")], [], 3),  # The last one before the lost writes counts,
        ([], [], 5),  # without any the database at the end,
        ([], [command(b"SELECT", b"5")], 0),  # and if it was selected later, nothing is known.
    ],
)
def test_each_write_has_its_database(before: list[bytes], after: list[bytes], expected: int) -> None:
    shared = b"".join([*before, command(*SET)])
    stream = shared + b"".join([command(*SET), *after])
    lost = find_lost(own_stream(stream, database=5), 101 + len(shared), is_exact=True)
    assert lost.commands == [(expected, list(SET))]


def test_a_backlog_that_begins_too_late_says_how_much_is_missing() -> None:
    """It can begin in the middle of a value that looks like a command."""
    whole = command(b"SET", b"a", b"x\r\n*1\r\n$9\r\nSET") + command(*SET)
    lost = find_lost(own_stream(whole[25:]), 91, is_exact=True)
    assert lost.missing_bytes == 10
    assert lost.commands[-1] == (0, list(SET))
