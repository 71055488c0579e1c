"""Data and position travel together, and a restarted member continues the stream."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cluster.extensions.durability.records import LogIntegrity
from cluster.simulation.machines.node import DIR, NODES_CONF, Node
from cluster.store.replication.resume_points import WITHOUT_WRITES, ResumePoint
from tests.extensions.durability.harness import ShardHarness, edit_log, force_copies, set_mode
from tests.support.wire import encode


def written_shard(**settings: int | bool | str) -> ShardHarness:
    shard = ShardHarness(3, shards=1, **{"appendfsync": "always"} | settings)
    shard.write(shard.nodes[0], 1)
    shard.run(1200)  # Heartbeats move the offset.
    return shard


def copies(shard: ShardHarness) -> int:
    return sum("Full resync from master" in line for line in shard.logs())


def with_last_saved_position(change: Callable[[bytes], bytes | None]) -> Callable[[bytes], bytes]:
    """Return a change for ``edit_log`` that replaces the saved position at the end of the file. None removes it."""

    def edit(log: bytes) -> bytes:
        start, saved_position = log.rindex(b"*3\r\n$8\r\nREPLCONF"), log.split(b"\r\n")[-2]
        assert log[start:] == encode("REPLCONF", "GETACK", saved_position)
        changed = change(saved_position)
        return log[:start] + (b"" if changed is None else encode("REPLCONF", "GETACK", changed))

    return edit


def shut_down(shard: ShardHarness, *nodes: Node) -> None:
    for node in nodes:
        node.shut_down()
    shard.until(lambda: not any(node.is_running for node in nodes))


def restart(shard: ShardHarness) -> None:
    for node in shard.nodes:
        if not node.is_running:
            node.start()
    shard.settle()


@pytest.mark.ci
def test_a_replica_is_elected_with_a_snapshot_whose_master_has_failed_during_the_load() -> None:
    shard = written_shard()
    master, *replicas = shard.nodes
    shard.slow_down_loads(300)
    force_copies(master)
    shard.until(lambda: any(node.is_loading for node in replicas))
    master.cut_power()
    shard.until(lambda: not any(node.is_loading for node in replicas))
    assert all(node.shard.has_data and node.shard.integrity is LogIntegrity.INTACT for node in replicas)
    for node in replicas:
        node.cut_power()
        node.start()
    assert shard.values(shard.elected(replicas)) == [1]


@pytest.mark.ci
def test_replicas_without_keys_elect_one_after_a_broken_load_into_an_empty_database() -> None:
    shard = ShardHarness(3, repl_diskless_load="on-empty-db")
    master, *replicas = shard.nodes
    master.child_ms = 300
    force_copies(master)
    shard.until(lambda: any(node.is_loading for node in replicas))
    assert all(node.is_loading for node in replicas)
    master.kill()
    shard.until(shard.elected(replicas).admits_clients)


@pytest.mark.ci
def test_replicas_that_have_loaded_a_snapshot_need_no_second_one() -> None:
    shard = written_shard()
    master, *replicas = shard.nodes
    shard.slow_down_loads(1000)
    force_copies(master)
    master.inside(lambda: master.durability.commits.append_marker(master.now_ms))
    shard.until(lambda: all(node.is_loading for node in replicas))
    master.cut_power()
    before = copies(shard)
    shard.until(shard.elected(replicas).admits_clients)
    assert copies(shard) == before


@pytest.mark.ci
@pytest.mark.parametrize("saved_position", ["", "stale", "none {shard_config}", "{id}:9:9:0 damaged"])
def test_a_member_keeps_its_old_file_until_its_new_data_has_a_position(
    saved_position: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    shard = written_shard()
    master, *replicas = shard.nodes
    stale = master.durability.files.snapshot_saved_position()
    shard.write(master, 2)
    shard.settle()
    text = (
        stale
        if saved_position == "stale"
        else saved_position.format(id=stale.split(":")[0], shard_config=stale.split()[1])
    )
    monkeypatch.setattr(master.durability.files, "snapshot_saved_position", lambda: text)
    shard.slow_down_loads(300)
    force_copies(master)
    shard.until(lambda: any(node.is_loading for node in replicas))
    replica = next(node for node in replicas if node.is_loading)
    position = replica.shard.position
    shard.cut(replica)
    shard.until(lambda: not replica.is_loading)
    assert (replica.shard.has_data, replica.shard.position) == (False, position)
    replica.cut_power()
    replica.start()
    shard.until(lambda: replica.shard.has_data)
    assert (replica.shard.position, replica.shard.integrity) == (position, LogIntegrity.INTACT)


def cut_power_of_all(shard: ShardHarness) -> None:
    for node in shard.nodes:
        node.cut_power()


def stop_one_after_the_other(shard: ShardHarness) -> None:
    master, *replicas = shard.nodes
    shut_down(shard, master)
    shard.elected(replicas)
    shard.run(1200)
    shut_down(shard, *replicas)


def stop_the_master_for_an_election(shard: ShardHarness) -> None:
    shut_down(shard, shard.nodes[0])
    shard.write(shard.elected(shard.nodes), 2)


def stop_the_replicas(shard: ShardHarness) -> None:
    shut_down(shard, *shard.nodes[1:])


@pytest.mark.parametrize(
    ("stop", "has_file"),
    [(cut_power_of_all, True)]
    + [
        (stop, has_file)
        for stop in (stop_one_after_the_other, stop_the_master_for_an_election, stop_the_replicas)
        for has_file in (True, False)
    ],
)
@pytest.mark.slow
@pytest.mark.release(
    except_for=[
        "cut_power_of_all-True",
        "stop_one_after_the_other-False",
        "stop_the_master_for_an_election-True",
        "stop_the_replicas-False",
    ]
)
def test_restarted_members_continue_the_stream(stop: Callable[[ShardHarness], None], has_file: bool) -> None:
    shard = written_shard(appendonly=has_file)
    before = copies(shard)
    assert before
    stop(shard)
    restart(shard)
    assert copies(shard) == before
    assert [shard.values(node) for node in shard.nodes] == [shard.values(shard.nodes[1])] * 3


@pytest.mark.parametrize("is_torn", [False, True])
@pytest.mark.slow
def test_a_former_master_with_an_uncommitted_write_gets_a_copy(is_torn: bool) -> None:
    shard = written_shard()
    master, *replicas = shard.nodes
    shard.cut(master)
    shard.write(master, 2)
    master.cut_power()
    if is_torn:
        edit_log(master, with_last_saved_position(lambda _saved_position: None))
    shard.elected(replicas)
    shard.repair()
    restart(shard)
    assert shard.values(master) == [1]


@pytest.mark.ci
def test_a_copy_does_not_wait_while_the_shard_cannot_serve() -> None:
    shard = written_shard()
    master = shard.nodes[0]
    master.command("CONFIG", "SET", "repl-diskless-sync-delay", 60)
    force_copies(master)
    shard.until(lambda: not master.admits_clients())
    reply = shard.write(master, 2)
    shard.until(lambda: reply.has_left, limit_ms=1000)


@pytest.mark.ci
@pytest.mark.parametrize("has_file", [True, False])
def test_a_restored_backup_is_not_intact(has_file: bool) -> None:
    shard = written_shard(appendonly=has_file)
    master, replica, _ = shard.nodes
    replica.command("SAVE")
    backup = replica.disk.files(DIR)
    shard.write(master, 2)
    shard.settle()
    shut_down(shard, replica)
    replica.disk.replace_files(DIR, backup | {NODES_CONF: replica.synced_nodes_conf().encode()})
    shard.cut(replica)
    replica.start()
    shard.until(lambda: replica.shard.has_data)
    assert replica.shard.integrity is LogIntegrity.LOST


@pytest.mark.ci
def test_a_member_that_was_reset_does_not_name_its_data_by_the_last_write_of_the_shard() -> None:
    shard = written_shard()
    master, replica, _ = shard.nodes
    assert replica.replication.state.last_write == master.replication.state.last_write
    replica.command("CLUSTER", "RESET")
    replica.shard.join(master.shard.shard_config)
    assert replica.replication.state.last_write != master.replication.state.last_write


@pytest.mark.ci
def test_a_node_that_joins_names_its_data_by_no_earlier_place() -> None:
    """The stream need not show all that has happened to the data set outside the shard."""
    shard = written_shard()
    master, replica, _ = shard.nodes
    state = replica.replication.state
    assert state.last_write.offset < state.master_repl_offset
    replica.shard.leave()
    replica.shard.join(master.shard.shard_config)
    assert state.last_write == ResumePoint(state.replid, state.master_repl_offset)


@pytest.mark.ci
def test_the_saved_position_of_an_earlier_release_gives_a_position_but_no_history() -> None:
    shard = written_shard()
    before = copies(shard)
    cut_power_of_all(shard)
    for node in shard.nodes:
        edit_log(node, with_last_saved_position(lambda saved_position: b":".join(saved_position.split(b":")[:4])))
    restart(shard)
    assert copies(shard) == before + 2
    assert [shard.values(node) for node in shard.nodes] == [[1]] * 3


@pytest.mark.parametrize("mode", ["yes", "no"])
@pytest.mark.slow
def test_a_replica_continues_in_the_database_that_its_saved_position_names(mode: str) -> None:
    shard = written_shard()
    replica = shard.nodes[1]
    replica.cut_power()
    head = replica.durability.files.saved_position().encode().rpartition(b":")[0]
    edit_log(replica, with_last_saved_position(lambda _saved_position: head + b":3"))
    set_mode(shard.nodes[0], mode)
    shard.run(500)
    replica.start()
    state = replica.replication.state
    shard.until(lambda: state.link.is_handshake)
    assert state.cached_master is not None
    replid, offset = head.decode().split(":")[-2:]
    cached = state.cached_master
    assert ResumePoint(cached.replid, cached.applied_offset, cached.database) == (replid, int(offset), 3)


def test_only_pings_and_markers_count_as_no_write() -> None:
    idle = encode("REPLCONF", "GETACK", "1 2 2 99") + encode("PING") + encode("REPLCONF", "GETACK", "*")
    assert WITHOUT_WRITES.fullmatch(idle)
    for write in (encode("FLUSHALL"), encode("SET", "k", idle)):
        assert not WITHOUT_WRITES.fullmatch(idle + write + idle)
