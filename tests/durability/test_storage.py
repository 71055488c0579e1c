"""The log integrity of a member's append-only file, and members that fail a command."""

from __future__ import annotations

from itertools import pairwise
from unittest import mock

import pytest

from cluster.durability.records import LogIntegrity
from cluster.node.durable.adapter import DurableMode
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.system.network import Endpoint
from tests.durability.harness import Reply, ShardHarness, adapter_of, edit_log


def write_that_fails_on(shard: ShardHarness, replica: Node, value: int) -> Reply:
    """Write to the master, and wait until the command has failed on the replica."""

    def misspell(end: Endpoint, data: bytes) -> list[tuple[bytes, int]]:
        is_to_replica = end.peer is not None and end.peer.host is replica
        return [(data.replace(b"APPEND", b"APPEN_") if is_to_replica else data, 0)]

    replica.expected_errors += 1
    with mock.patch.object(shard.world.network, "tamper", misspell):
        reply = shard.write(shard.nodes[0], value)
        shard.until(lambda: not replica.shard.has_data)
    return reply


def restart(shard: ShardHarness, node: Node) -> None:
    node.kill()
    node.start()
    shard.until(lambda: not node.is_loading)


@pytest.mark.ci
def test_members_acknowledge_during_the_first_rewrite_and_promise_nothing_until_it_ends() -> None:
    shard = ShardHarness(appendfsync="always")
    for node in shard.nodes:
        node.child_ms = 500
        node.command("CONFIG", "SET", "appendonly", "no")
        node.command("CONFIG", "SET", "appendonly", "yes")
    reply = shard.write(shard.nodes[0], 1)
    shard.until(lambda: reply.has_left, 100)
    assert {node.shard.storage for node in shard.nodes} == {LogIntegrity.LOST}
    shard.until(lambda: {node.shard.storage for node in shard.nodes} == {LogIntegrity.INTACT})


@pytest.mark.ci
def test_an_outdated_file_is_not_trusted_after_any_number_of_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = ShardHarness(appendfsync="always")
    replica = shard.nodes[1]
    replica.command("CONFIG", "SET", "appendonly", "no")  # The configuration file still says yes.
    shard.cut(replica)
    write_file = DurableMode._write_file
    with monkeypatch.context() as patch:  # The process ends before its first write to the file.
        patch.setattr(
            DurableMode, "_write_file", lambda self: replica.kill() if self is adapter_of(replica) else write_file(self)
        )
        restart(shard, replica)
    assert not replica.is_running
    for _ in range(2):
        restart(shard, replica)
        shard.run(100)
        assert replica.shard.has_data and replica.shard.integrity is LogIntegrity.LOST


def move(shard: ShardHarness, node: Node, directory: str) -> None:
    """Move a member's files. It must promise nothing before the rewrite has ended."""
    node.child_ms = 200
    node.disk.make_directory(directory)
    for command in (("CONFIG", "SET", "dir", directory), ("BGREWRITEAOF",)):
        node.command(*command)
        shard.run(100)
        assert node.shard.storage is LogIntegrity.LOST
    shard.until(lambda: node.shard.storage is LogIntegrity.INTACT)


@pytest.mark.ci
def test_a_shard_that_has_moved_to_new_directories_survives_a_crash_of_all_members() -> None:
    shard = ShardHarness(appendfsync="always", enable_protected_configs=True)
    for value, node in enumerate(shard.nodes):
        reply = shard.write(shard.nodes[0], value)
        move(shard, node, "/elsewhere")
        node.directives["dir"] = "/elsewhere"
        assert reply.has_left

    for node in shard.nodes:
        node.kill()
    for node in shard.nodes:
        node.start()
    shard.until(lambda: not any(node.is_starting for node in shard.nodes))

    assert shard.values(shard.elected(shard.nodes)) == [0, 1, 2]


@pytest.mark.ci
@pytest.mark.parametrize(("moves", "start"), [(["/elsewhere"], DIR), (["/elsewhere", DIR], "/elsewhere")])
def test_a_member_does_not_trust_the_file_in_a_former_directory(moves: list[str], start: str) -> None:
    shard = ShardHarness(appendfsync="always", enable_protected_configs=True)
    replica = shard.nodes[1]
    for directory in moves:
        replica.disk.make_directory(directory)
        # The former file is closed before the move, so only nodes.conf can tell that it is outdated.
        for setting in (("appendonly", "no"), ("dir", directory), ("appendonly", "yes")):
            replica.command("CONFIG", "SET", *setting)
        shard.until(lambda: replica.shard.storage is LogIntegrity.INTACT)
    shard.cut(replica)
    replica.directives["dir"] = start

    for _ in range(2):
        restart(shard, replica)
        shard.run(100)
        assert replica.shard.has_data and replica.shard.integrity is LogIntegrity.LOST


@pytest.mark.slow
def test_a_member_saves_its_state_in_both_directories_after_a_change_of_dir() -> None:
    shard = ShardHarness(appendfsync="always", enable_protected_configs=True)
    replica = shard.nodes[1]
    first = f"{replica.settings.dir}/nodes.conf"
    before = replica.disk.read(first)
    replica.disk.make_directory("/elsewhere")

    replica.command("CONFIG", "SET", "dir", "/elsewhere")
    shard.run(300)

    assert before != replica.disk.read(first, is_synced=True) == replica.disk.read("/elsewhere/nodes.conf")


@pytest.mark.ci
def test_a_member_also_saves_its_state_in_an_intermediate_directory() -> None:
    replica = ShardHarness(appendfsync="always", enable_protected_configs=True).nodes[1]
    for directory in ("/second", "/third"):
        replica.disk.make_directory(directory)
        replica.command("CONFIG", "SET", "dir", directory)
        replica.command("CLUSTER", "SAVECONFIG")
    before = replica.disk.read("/second/nodes.conf")

    replica.command("CLUSTER", "BUMPEPOCH")

    assert before != replica.disk.read("/second/nodes.conf", is_synced=True) == replica.disk.read("/third/nodes.conf")


@pytest.mark.ci
def test_a_replica_that_fails_a_command_acknowledges_nothing_until_a_full_synchronisation() -> None:
    shard = ShardHarness(appendfsync="always")
    _, replica, other = shard.nodes
    shard.cut(other)
    reply = write_that_fails_on(shard, replica, 1)
    assert replica.durability.failed_commands.name == "appen_" and not replica.admits_clients()
    shard.until(lambda: reply.has_left or replica.shard.has_data)
    assert shard.values(replica) == [1]
    shard.repair()
    shard.settle()
    assert not replica.durability.failed_commands.name


@pytest.mark.slow
def test_the_pause_before_a_full_synchronisation_grows_with_each_failure() -> None:
    shard = ShardHarness()
    replica = shard.nodes[1]
    pauses_ms = []
    for value in (1, 2, 3):
        write_that_fails_on(shard, replica, value)
        failed_ms = replica.now_ms
        shard.settle()
        pauses_ms.append(replica.now_ms - failed_ms)
    assert all(later > earlier + 1000 for earlier, later in pairwise(pauses_ms))


@pytest.mark.ci
def test_no_history_names_a_data_set_with_a_gap() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    stream = replica.replication.state
    write_that_fails_on(shard, replica, 1)
    assert stream.cached_master is None
    assert master.replication.state.replid not in (stream.replid, stream.replid2, stream.last_write.replid)


@pytest.mark.ci
def test_a_truncated_file_counts_as_not_synced() -> None:
    shard = ShardHarness(appendfsync="always")
    replica = shard.nodes[1]
    shard.cut(replica)
    restart(shard, replica)
    integrities = [replica.shard.integrity]
    replica.kill()
    edit_log(replica, lambda log: log + b"*3\r\n$6\r\nAPP")
    for _ in range(2):
        restart(shard, replica)
        integrities.append(replica.shard.integrity)
    assert integrities == [LogIntegrity.INTACT, LogIntegrity.WRITTEN, LogIntegrity.WRITTEN]
