"""The promise of a member's append-only file, and members that fail a command."""

from __future__ import annotations

from itertools import pairwise

import pytest

from cluster.durability.records import Memory
from tests.durability.harness import ShardHarness


def test_members_acknowledge_during_the_first_rewrite_and_promise_nothing_until_it_ends() -> None:
    shard = ShardHarness(appendfsync="always")
    for node in shard.nodes:
        node.switch_file(is_on=False)
        node.switch_file(is_on=True, rewrite_ms=500)
    reply = shard.write(shard.nodes[0], 1)
    shard.until(lambda: reply.has_left, 100)
    assert {node.shard.storage for node in shard.nodes} == {Memory.LOST}
    shard.until(lambda: {node.shard.storage for node in shard.nodes} == {Memory.INTACT})


def test_an_outdated_file_is_not_trusted_after_any_number_of_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = ShardHarness(appendfsync="always")
    replica = shard.nodes[1]
    replica.switch_file(is_on=False)
    shard.cut(replica)
    replica.kill()
    replica.settings.appendonly = True
    monkeypatch.setattr(replica, "_write_log", lambda: None)  # The process ends before its first write to the file.
    replica.start()
    shard.until(lambda: not replica.is_loading)
    replica.kill()
    replica.start()
    shard.until(lambda: not replica.is_loading)
    assert replica.shard.memory is Memory.LOST


def test_a_member_promises_nothing_after_a_change_of_dir() -> None:
    shard = ShardHarness(appendfsync="always")
    replica = shard.nodes[1]
    for folder in ("/elsewhere", replica.settings.dir):
        replica.settings.dir = folder
        shard.run(300)
        assert replica.shard.storage is Memory.LOST


def test_a_replica_that_fails_a_command_acknowledges_nothing_until_a_full_synchronisation() -> None:
    shard = ShardHarness(appendfsync="always")
    master, replica, other = shard.nodes
    shard.cut(other)
    replica.fails_next_command = True
    reply = shard.write(master, 1)
    shard.until(lambda: replica.durability.failed_commands.name == "add")
    assert not replica.admits_clients()
    shard.until(lambda: reply.has_left or replica.shard.has_data)
    assert shard.values(replica) == [1]
    shard.mend()
    shard.settle()
    assert not replica.durability.failed_commands.name


def test_the_pause_before_a_full_synchronisation_grows_with_each_failure() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    pauses_ms = []
    for value in range(3):
        replica.fails_next_command = True
        shard.write(master, value)
        shard.until(lambda: not replica.shard.has_data)
        failed_ms = replica.now_ms
        shard.settle()
        pauses_ms.append(replica.now_ms - failed_ms)
    assert all(later > earlier + 1000 for earlier, later in pairwise(pauses_ms))


def test_no_history_names_a_data_set_with_a_gap() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    stream = replica.replication.state
    replica.fails_next_command = True
    shard.write(master, 1)
    shard.until(lambda: not replica.shard.has_data)
    assert stream.cached_master is None
    assert master.replication.state.replid not in (stream.replid, stream.replid2, stream.last_write.replid)


def test_a_truncated_file_counts_as_not_synced(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = ShardHarness(appendfsync="always")
    replica = shard.nodes[1]
    begin_to_work = replica.begin_to_work

    def begin_with_truncated_file() -> None:
        replica.durability.storage.file_truncated()
        begin_to_work()

    shard.cut(replica)
    for _ in range(2):
        with monkeypatch.context() as patch:
            if replica.shard.memory is Memory.INTACT:
                patch.setattr(replica, "begin_to_work", begin_with_truncated_file)
            replica.kill()
            replica.start()
            shard.until(lambda: not replica.is_loading)
        assert replica.shard.memory is Memory.WRITTEN
