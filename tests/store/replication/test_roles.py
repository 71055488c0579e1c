"""Tests of replication ids, links and replicas when the role or the master changes."""

from __future__ import annotations

from random import Random

import pytest

from cluster.store.replication.effects import (
    CloseReplica,
    CollectEffects,
    ConnectToMaster,
    DropMasterLink,
    Log,
    RoleChanged,
    SendToMaster,
    UnblockClients,
)
from cluster.store.replication.psync import psync_refusal
from cluster.store.replication.resume_points import ResumePoint
from cluster.store.replication.state import NO_OFFSET, NO_REPLICATION_ID, FailoverState, LinkState, ReplicationState
from tests.store.replication.fakes import World, command, sent, session_of

MASTER_ID = "d" * 40


def given_connected_replica(offset: int = 900) -> World:
    world = World()
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    world.replication.role.begin_transfer(world.now_ms)
    world.input(world.replication.role.full_sync_loaded, MASTER_ID, offset, 0)
    world.effects.clear()
    return world


# --- histories -------------------------------------------------------------------------------------------------------


def test_a_member_that_is_elected_before_it_has_followed_any_master_begins_a_new_history() -> None:
    """It has gone back to its last write, so other members have further bytes under the old id."""
    world = World()
    last_write, latest = ResumePoint(MASTER_ID, 900), ResumePoint(MASTER_ID, 1000)
    world.replication.role.resume(last_write, latest, world.now_ms, as_replica=True)

    world.input(world.replication.unset_master)

    state = world.replication.state
    assert state.replid != MASTER_ID
    assert (state.replid2, state.second_repl_offset) == (MASTER_ID, 901)


def test_ids_are_forty_hexadecimal_digits_and_differ() -> None:
    state = ReplicationState(Random(3))
    seen = {state.replid}
    for _ in range(100):
        state.change_replication_id()
        seen.add(state.replid)
    assert len(seen) == 101
    assert all(len(replid) == 40 and set(replid) <= set("0123456789abcdef") for replid in seen)


def test_a_promoted_replica_continues_the_history_under_a_new_name() -> None:
    world = given_connected_replica(900)
    state = world.replication.state
    effects = world.input(world.replication.unset_master)
    assert not state.is_replica
    assert state.link is LinkState.NONE
    assert (state.replid2, state.second_repl_offset) == (MASTER_ID, 901)
    assert state.replid not in (MASTER_ID, NO_REPLICATION_ID)
    assert state.master_repl_offset == 900
    assert effects == [
        Log("warning", "Connection with master lost."),
        Log("notice", "Caching the disconnected master state."),
        DropMasterLink(),
        Log("notice", "Discarding previously cached master state."),
        Log(
            "warning",
            f"Setting secondary replication ID to {MASTER_ID}, valid up to offset: 901. "
            f"New replication ID is {state.replid}",
        ),
        CollectEffects(True),
        RoleChanged(),
    ]


def test_the_former_master_can_continue_with_its_promoted_replica() -> None:
    """The new master accepts the request for a partial resync that the old master sends."""
    replica = given_connected_replica(0)
    old_master = World()
    old_master.replication.state.replid = MASTER_ID
    old_master.replication.feed.create_backlog()
    old_master.write(b"SET", b"k", b"v")
    replica.replication.applied(
        command(b"SELECT", b"0") + command(b"SET", b"k", b"v"),
    )
    assert replica.replication.state.master is not None
    replica.replication.state.master.applied_offset = replica.replication.state.master_repl_offset

    replica.input(replica.replication.unset_master)
    replica.write(b"SET", b"new", b"1")
    old_master.input(old_master.replication.set_master, "10.0.0.2", 7001)

    cached = old_master.replication.state.cached_master
    assert cached is not None
    replica.replication.feed.settle()
    backlog, offset = replica.replication.feed.backlog, cached.applied_offset + 1
    assert not psync_refusal(replica.replication.state, backlog, cached.replid, offset, "old master")
    assert backlog is not None
    assert backlog.read(offset, 1 << 20) == command(b"SELECT", b"0") + command(b"SET", b"new", b"1")

    old_master.input(old_master.replication.role.partial_sync_accepted, replica.replication.state.replid)
    assert old_master.replication.state.replid == replica.replication.state.replid
    assert old_master.replication.state.link_up


def test_a_new_name_of_the_masters_history_is_passed_on() -> None:
    world = given_connected_replica(900)
    sub_replica = world.online_replica()
    world.input(world.replication.link_lost)
    effects = world.input(world.replication.role.partial_sync_accepted, "e" * 40)
    state = world.replication.state
    assert (state.replid, state.replid2, state.second_repl_offset) == ("e" * 40, MASTER_ID, 901)
    assert effects == [
        Log("warning", f"Master replication ID changed to {'e' * 40}"),
        CloseReplica(sub_replica),
        RoleChanged(),
        Log("notice", "MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization."),
    ]
    assert state.master is not None and state.master.replid == "e" * 40


@pytest.mark.parametrize("named", [None, MASTER_ID])
def test_the_same_history_leaves_sub_replicas_alone(named: str | None) -> None:
    world = given_connected_replica(900)
    sub_replica = world.online_replica()
    world.input(world.replication.link_lost)
    world.input(world.replication.role.partial_sync_accepted, named)
    assert not session_of(sub_replica).closed
    assert world.replication.state.replid == MASTER_ID
    assert world.replication.state.down_since_ms is None


def test_a_full_synchronisation_replaces_the_history_and_dismisses_sub_replicas() -> None:
    world = given_connected_replica(900)
    sub_replica = world.online_replica()
    world.input(world.replication.link_lost)
    world.replication.role.begin_transfer(world.now_ms)
    world.input(world.replication.attach_to_new_history)
    assert session_of(sub_replica).closed
    assert world.replication.feed.backlog is None
    world.input(world.replication.role.full_sync_loaded, "e" * 40, 5000, 3)
    state = world.replication.state
    assert (state.replid, state.replid2, state.master_repl_offset) == ("e" * 40, NO_REPLICATION_ID, 5000)
    assert world.replication.feed.backlog is not None
    assert world.replication.feed.backlog.first_byte_offset == 5001


def test_a_master_of_the_old_protocol_gives_no_history_to_come_back_to() -> None:
    world = World()
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    world.replication.role.begin_transfer(world.now_ms)
    world.input(world.replication.role.full_sync_loaded, "", NO_OFFSET, 0)
    state = world.replication.state
    assert len(state.replid) == 40
    assert state.master_repl_offset >= 0
    world.seconds(3)
    assert world.to_master == b""
    world.input(world.replication.link_lost)
    assert state.cached_master is None


# --- whether the data set is whole -----------------------------------------------------------------------------------


def given_loading_replica(*, is_received: bool) -> World:
    world = World()
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    world.replication.role.begin_transfer(world.now_ms)
    world.replication.begin_load(is_received=is_received)
    world.effects.clear()
    return world


def test_the_data_set_is_whole_between_synchronisations() -> None:
    world = given_connected_replica()

    def is_whole() -> bool:
        return world.replication.state.can_replace_master(world.now_ms, 1000)

    assert is_whole()
    world.input(world.replication.link_lost)
    assert is_whole()
    world.replication.role.begin_transfer(world.now_ms)
    assert is_whole(), "the snapshot is only being received"
    world.replication.begin_load(is_received=True)
    assert not is_whole()
    world.input(world.replication.attach_to_new_history)
    world.input(world.replication.retry_link)
    assert not is_whole(), "the load was broken off"
    world.replication.role.begin_transfer(world.now_ms)
    world.input(world.replication.role.full_sync_loaded, MASTER_ID, 900, 0)
    assert is_whole()


@pytest.mark.parametrize(("is_received", "unresponsive_ms", "can_replace"), [(0, 999, 0), (0, 1001, 1), (1, 1001, 0)])
def test_old_data_will_do_when_a_stream_beside_it_dries_up(
    is_received: int, unresponsive_ms: int, can_replace: int
) -> None:
    world = given_connected_replica()
    world.input(world.replication.link_lost)
    world.replication.role.begin_transfer(world.now_ms)
    world.replication.begin_load(is_received=bool(is_received))
    assert world.replication.state.can_replace_master(world.now_ms + unresponsive_ms, 1000) is bool(can_replace)


@pytest.mark.parametrize("keys_exist", [True, False])
def test_a_master_without_keys_may_have_lost_them(keys_exist: bool) -> None:
    """An empty master may have restarted without its data. As a replica, it must be in sync before a promotion."""
    world = World()
    world.server_view.keys_exist = keys_exist
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    assert world.replication.state.has_complete_data is keys_exist


@pytest.mark.parametrize("keys_exist", [True, False])
def test_a_snapshot_found_on_disk_is_a_whole_data_set_unless_it_is_empty(keys_exist: bool) -> None:
    world = World()
    world.server_view.keys_exist = keys_exist
    world.input(world.replication.restore_history, MASTER_ID, 700, 0, as_replica=True)
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    assert world.replication.state.has_complete_data is keys_exist


def test_a_snapshot_that_has_arrived_is_loaded_before_the_next_master_is_followed() -> None:
    """A failover during the load needs no second full resync, because the new master continues the same history."""
    world = given_loading_replica(is_received=True)
    state = world.replication.state
    world.input(world.replication.set_master, "10.0.0.2", 7001)
    world.seconds(2 * world.settings.repl_timeout)
    assert world.orders == []
    assert (state.master_host, state.master_port, state.link) == ("10.0.0.2", 7001, LinkState.TRANSFER)

    world.input(world.replication.role.full_sync_loaded, MASTER_ID, 900, 0)
    assert world.orders[-2:] == [RoleChanged(), ConnectToMaster("10.0.0.2", 7001)]
    assert state.link is LinkState.CONNECTING
    assert state.cached_master is not None
    assert (state.cached_master.replid, state.cached_master.applied_offset) == (MASTER_ID, 900)
    assert state.has_complete_data
    assert not state.has_synchronised


def test_a_stream_into_memory_ends_with_its_master() -> None:
    world = given_loading_replica(is_received=False)
    world.input(world.replication.set_master, "10.0.0.2", 7001)
    assert world.orders == [
        UnblockClients(),
        DropMasterLink(),
        RoleChanged(),
        ConnectToMaster("10.0.0.2", 7001),
    ]


# --- restart ---------------------------------------------------------------------------------------------------------


def test_a_restarted_replica_asks_to_go_on_from_its_snapshot() -> None:
    world = World()
    world.replication.follow_at_start("10.0.0.1", 7000)
    world.input(world.replication.restore_history, MASTER_ID, 700, 2, as_replica=True)
    cached = world.replication.state.cached_master
    assert cached is not None
    assert (cached.replid, cached.applied_offset, cached.database) == (MASTER_ID, 700, 2)
    assert ConnectToMaster("10.0.0.1", 7000) not in world.effects
    world.seconds(1)
    assert ConnectToMaster("10.0.0.1", 7000) in world.effects


def test_a_restarted_replica_of_a_cluster_goes_on_in_the_database_of_its_snapshot() -> None:
    """It gets the address of its master only after the load. The rest of the stream need not begin with SELECT."""
    world = World()
    world.input(world.replication.restore_history, MASTER_ID, 700, 2, as_replica=True)
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    cached = world.replication.state.cached_master
    assert cached is not None
    assert (cached.replid, cached.applied_offset, cached.database) == (MASTER_ID, 700, 2)


def test_a_restarted_master_lets_replicas_go_on_that_have_no_more_than_its_snapshot() -> None:
    world = World()
    world.input(world.replication.restore_history, MASTER_ID, 700, 0, as_replica=False)
    state, backlog = world.replication.state, world.replication.feed.backlog
    assert not psync_refusal(state, backlog, MASTER_ID, 701, "r")
    assert psync_refusal(state, backlog, MASTER_ID, 702, "r")
    assert psync_refusal(state, backlog, MASTER_ID, 700, "r")
    assert state.replid != MASTER_ID


# --- links -----------------------------------------------------------------------------------------------------------


def test_becoming_a_replica() -> None:
    world = World()
    replica = world.online_replica()
    world.write(b"SET", b"k", b"v")
    offset = world.replication.state.master_repl_offset
    effects = world.input(world.replication.set_master, "10.0.0.1", 7000)
    state = world.replication.state
    assert state.cached_master is not None
    assert (state.cached_master.replid, state.cached_master.applied_offset) == (state.replid, offset)
    assert not session_of(replica).closed
    assert effects == [
        UnblockClients(),
        DropMasterLink(),
        Log(
            "notice",
            "Before turning into a replica, using my own master parameters to synthesize a cached master: I may be "
            "able to synchronize with the new master with just a partial transfer.",
        ),
        CollectEffects(False),
        RoleChanged(),
        Log("notice", "Connecting to MASTER 10.0.0.1:7000"),
        Log("notice", "MASTER <-> REPLICA sync started"),
        ConnectToMaster("10.0.0.1", 7000),
    ]
    assert state.link is LinkState.CONNECTING
    assert (state.master_host, state.master_port) == ("10.0.0.1", 7000)


def test_a_replica_waits_while_its_master_has_no_address() -> None:
    world = World()
    effects = world.input(world.replication.set_master, "", 0) + world.input(world.replication.cron)
    assert not [effect for effect in effects if isinstance(effect, ConnectToMaster)]
    assert not [effect for effect in effects if isinstance(effect, Log) and "MASTER" in effect.text]

    assert ConnectToMaster("10.0.0.1", 7000) in world.input(world.replication.set_master, "10.0.0.1", 7000)


def test_what_a_master_wrote_last_still_reaches_its_replicas() -> None:
    world = World()
    replica = world.online_replica()
    world.write(b"SET", b"k", b"v")
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    world.sleep()
    assert sent(replica).endswith(command(b"SET", b"k", b"v"))


def test_changing_the_master_keeps_the_position_in_the_history() -> None:
    world = given_connected_replica(900)
    world.input(world.replication.set_master, "10.0.0.2", 7001)
    cached = world.replication.state.cached_master
    assert cached is not None
    assert (cached.replid, cached.applied_offset) == (MASTER_ID, 900)
    assert world.replication.state.master is None


def test_a_lost_link_is_taken_up_again_at_once() -> None:
    world = given_connected_replica(900)
    assert world.replication.state.master is not None
    world.replication.state.master.read_offset = 950
    effects = world.input(world.replication.link_lost)
    cached = world.replication.state.cached_master
    assert cached is not None
    assert cached.read_offset == cached.applied_offset == 900
    assert effects == [
        Log("warning", "Connection with master lost."),
        Log("notice", "Caching the disconnected master state."),
        DropMasterLink(),
        RoleChanged(),
        Log("notice", "Reconnecting to MASTER 10.0.0.1:7000"),
        Log("notice", "MASTER <-> REPLICA sync started"),
        ConnectToMaster("10.0.0.1", 7000),
    ]
    assert world.replication.state.down_since_ms == world.now_ms


def test_a_stream_that_made_no_sense_is_not_continued() -> None:
    world = given_connected_replica(900)
    world.input(world.replication.link_lost, desynchronised=True)
    assert world.replication.state.cached_master is None


def test_a_link_is_lost_once() -> None:
    world = given_connected_replica(900)
    assert world.input(world.replication.link_lost)
    assert world.input(world.replication.link_lost) == []


def test_a_failed_handshake_is_repeated_by_the_cron() -> None:
    world = World()
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    world.input(world.replication.role.cancel_link)
    world.effects.clear()
    world.seconds(1)
    assert world.orders == [ConnectToMaster("10.0.0.1", 7000)]
    world.seconds(1)
    assert world.orders == [ConnectToMaster("10.0.0.1", 7000)]


@pytest.mark.parametrize(
    ("link", "text"),
    [
        (LinkState.CONNECTING, "Timeout connecting to the MASTER..."),
        (LinkState.RECEIVE_PSYNC_REPLY, "Timeout connecting to the MASTER..."),
        (
            LinkState.TRANSFER,
            "Timeout receiving bulk data from MASTER... If the problem persists try to set the 'repl-timeout' "
            "parameter in redis.conf to a larger value.",
        ),
        (LinkState.CONNECTED, "MASTER timeout: no data nor PING received..."),
    ],
)
def test_silence_of_the_master(link: LinkState, text: str) -> None:
    world = given_connected_replica() if link is LinkState.CONNECTED else World()
    if link is not LinkState.CONNECTED:
        world.input(world.replication.set_master, "10.0.0.1", 7000)
        if link is LinkState.TRANSFER:
            world.replication.role.begin_transfer(world.now_ms)
        world.replication.state.link = link
    world.seconds(world.settings.repl_timeout)
    assert text not in world.texts
    world.seconds(1)
    assert text in world.texts
    assert world.replication.state.link is LinkState.CONNECTING


def test_who_stood_still_takes_nobody_for_unresponsive() -> None:
    """After a stall, the replica reads the master's data first. Without any, the next cron applies the timeout."""
    world = given_connected_replica()
    world.seconds(1)
    world.now_ms += 1000 * world.settings.repl_timeout
    world.seconds(1)
    assert world.replication.state.link is LinkState.CONNECTED
    world.seconds(1)
    assert "MASTER timeout: no data nor PING received..." in world.texts


def test_who_stood_still_says_nothing_before_it_has_read() -> None:
    """If the master has closed the link, an ACK would cause a reset. Unread data of the master would then be lost."""
    world = given_connected_replica(900)
    world.seconds(1)
    world.effects.clear()
    world.now_ms += 5000
    world.seconds(1)
    assert not world.to_master
    world.seconds(1)
    assert world.to_master == command(b"REPLCONF", b"ACK", b"900")


def test_acks_go_out_every_second() -> None:
    world = given_connected_replica(900)
    world.seconds(2)
    assert world.effects == [SendToMaster(command(b"REPLCONF", b"ACK", b"900"))] * 2


def test_promotion_while_the_snapshot_arrives() -> None:
    world = World()
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    world.replication.role.begin_transfer(world.now_ms)
    world.input(world.replication.unset_master)
    assert world.replication.state.link is LinkState.NONE
    assert world.replication.state.transfer is None
    world.input(world.replication.retry_link)
    world.input(world.replication.role.cancel_link)
    world.seconds(2)
    assert world.replication.state.link is LinkState.NONE


def test_the_backlogs_time_to_live_begins_with_the_promotion() -> None:
    world = given_connected_replica()
    world.settings.repl_backlog_ttl = 10
    world.now_ms += 1_000_000
    world.input(world.replication.unset_master)
    world.seconds(9)
    assert world.replication.feed.backlog is not None
    world.seconds(2)
    assert world.replication.feed.backlog is None


def test_replica_offset() -> None:
    assert World().replication.state.replica_offset == 0
    world = given_connected_replica(900)
    assert world.replication.state.replica_offset == 900
    world.input(world.replication.link_lost)
    assert world.replication.state.replica_offset == 900
    world.input(world.replication.unset_master)
    assert world.replication.state.replica_offset == 0


def test_fresh_data() -> None:
    world = World()
    state = world.replication.state
    assert state.serves_fresh_data
    world.input(world.replication.set_master, "10.0.0.1", 7000)
    assert not state.serves_fresh_data
    world = given_connected_replica()
    assert world.replication.state.serves_fresh_data
    assert world.replication.state.failover is FailoverState.NONE


def test_a_promotion_before_the_first_connection_ends_the_gap_of_the_snapshot() -> None:
    """A replica of a cluster loads its snapshot before it follows its master, and may be promoted in between."""
    world = World()
    replication = world.replication
    replication.restore_history(MASTER_ID, 900, 0, world.now_ms, as_replica=True)
    replication.state.adopt_gap(b"APPEND")

    effects = replication.unset_master(world.now_ms)

    assert not replication.state.failed_command
    assert any(isinstance(effect, Log) and "lacks a write" in effect.text for effect in effects)
