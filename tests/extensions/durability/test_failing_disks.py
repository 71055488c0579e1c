"""A member whose disk fails goes on, is no candidate, and returns after the repair. As a master it resigns."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from unittest import mock

import pytest

from cluster.base.errors import CommandError
from cluster.node.durable import disk_monitor
from cluster.simulation.checkers.syncs import has_hole
from cluster.simulation.machines.node import Node
from cluster.simulation.steps.admin_commands import new_history
from cluster.simulation.system.files import SimulatedFiles
from cluster.store.persistence import aof_rewrite
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.aof_directory import AofDirectory
from tests.extensions.durability.harness import ShardHarness, adapter_of, force_copies
from tests.support.simulated import fail_over

LONG = {"cluster_node_timeout": 15_000}


def fail_file(shard: ShardHarness, node: Node) -> None:
    node.disk.is_failing = True
    shard.write(shard.nodes[0], 1)


def fail_snapshot(_shard: ShardHarness, node: Node) -> None:
    node.command("CONFIG", "SET", "save", "3600 1")
    node.disk.free_bytes = 0
    node.command("BGSAVE")


def fail_nodes_conf(_shard: ShardHarness, node: Node) -> None:
    node.disk.is_failing = True
    with pytest.raises(CommandError):
        node.command("CLUSTER", "DELSLOTS", 77)


def repair(shard: ShardHarness, *nodes: Node) -> None:
    for node in nodes:
        node.disk.is_failing, node.disk.free_bytes = False, None
    shard.until(lambda: all("durable_state:ok" in adapter_of(node).info() for node in nodes))


@pytest.mark.parametrize(
    ("fail", "settings", "name"),
    [
        (fail_file, {"appendfsync": "always"}, "aof"),
        (fail_file, {"appendonly": False}, "aof"),
        (fail_snapshot, {"appendonly": False}, "rdb"),
        (fail_nodes_conf, {"appendonly": False}, "nodes.conf"),
    ],
)
@pytest.mark.slow
def test_a_master_with_a_failing_disk_is_replaced_and_returns_as_a_member(
    fail: Callable[[ShardHarness, Node], None], settings: dict[str, str], name: str
) -> None:
    shard = ShardHarness(3, **LONG, **settings)
    former, *replicas = shard.nodes
    fail(shard, former)
    shard.until(lambda: f"durable_failing_files:{name}" in adapter_of(former).info(), 500)
    shard.until(lambda: any(node.leads and node.admits_clients() for node in replicas), 1000)
    master = shard.elected(replicas)
    reply = shard.write(master, 2)
    shard.until(lambda: reply.has_left and 2 in shard.values(former))
    repair(shard, former)
    shard.cut(*[node for node in replicas if node is not master])
    reply = shard.write(master, 3)
    shard.until(lambda: reply.has_left)


@pytest.mark.ci
@pytest.mark.parametrize("count", [2, 3])
def test_no_role_changes_without_a_majority_of_working_disks(count: int) -> None:
    shard = ShardHarness(3, appendfsync="always", **LONG)
    master, term = shard.nodes[0], shard.nodes[0].shard.term
    for node in shard.nodes[:count]:
        node.disk.is_failing = True
    reply = shard.write(master, 1)
    shard.run(3000)
    assert not reply.has_left and not master.shard.is_stepping_down
    assert "durable_state:disk-error" in adapter_of(master).info()
    repair(shard, *shard.nodes)
    shard.until(lambda: reply.has_left)
    assert master.leads and master.shard.term == term


@pytest.mark.parametrize("load_ms", [0, 500])
@pytest.mark.slow
def test_a_restarted_member_joins_a_master_with_a_failing_disk_and_helps_to_replace_it(load_ms: int) -> None:
    """Its vote counts only after the master has answered its greeting. After a slow load, that master has resigned."""
    shard = ShardHarness(3, appendfsync="everysec", **LONG)
    master, successor, late = shard.nodes
    late.kill()
    fail_file(shard, master)
    if load_ms:
        force_copies(master)
        shard.world.settings["key_load_delay"] = load_ms * 1000
    late.start()
    shard.until(lambda: any(node.leads and node.admits_clients() for node in (successor, late)))


@pytest.mark.ci
def test_a_member_with_a_failing_disk_is_no_candidate() -> None:
    shard = ShardHarness(3, appendonly=False, **LONG)
    master, member, _ = shard.nodes
    fail_snapshot(shard, member)
    shard.until(lambda: member.state.failing_files)
    member.disk.free_bytes = None  # It could save a term.
    fail_over(member, "FORCE")
    shard.run(1000)
    assert master.leads


@pytest.mark.ci
def test_with_appendfsync_always_no_client_gets_a_reply_for_a_write_that_no_disk_has() -> None:
    shard = ShardHarness(2, appendfsync="always", durable_writes="on-request")
    shard.nodes[0].disk.is_failing = True
    replies: list[object] = []
    shard.nodes[0].request([["SET", "other", "1"]], replies.extend)
    shard.run(200)
    assert shard.nodes[0].is_running and not replies


@pytest.mark.parametrize("cause", ["failed sync", "long stream"])
@pytest.mark.slow
def test_a_file_beyond_retries_is_replaced_before_its_member_counts_again(
    cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    shard = ShardHarness(2, appendfsync="always", **LONG)
    master, member = shard.nodes
    if cause == "long stream":
        monkeypatch.setattr(disk_monitor, "UNWRITTEN_BYTES_MAX", 10)
        member.disk.is_failing = True
    reply = shard.write(master, 1)
    with mock.patch.object(SimulatedFiles, "sync_data", side_effect=OSError(errno.EIO, "")):
        shard.until(lambda: member.server.aof.state is AofState.OFF, 100)
    member.disk.is_failing = True
    shard.run(12_000)  # Longer than the attempts of an ordinary replica.
    assert member.is_running and not reply.has_left and not member.server.aof.buffer_bytes
    repair(shard, member)
    shard.until(lambda: reply.has_left)
    member.cut_power()
    shard.cut(member)
    member.start()
    shard.until(lambda: not member.is_loading)
    assert shard.values(member) == [1]


@pytest.mark.ci
def test_a_member_whose_new_file_has_often_lacked_room_returns_within_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = ShardHarness(2, **LONG)
    master, member = shard.nodes
    monkeypatch.setattr(disk_monitor, "UNWRITTEN_BYTES_MAX", 10)
    member.disk.is_failing = True
    reply = shard.write(master, 1)
    shard.until(lambda: member.server.aof.state is AofState.OFF)
    member.disk.is_failing = False
    with mock.patch.object(aof_rewrite, "rewrite_file", return_value=False):
        shard.until(lambda: member.server.aof.rewrites.limit_minutes == 2, 5000)
    shard.until(lambda: reply.has_left, 3000)


@pytest.mark.ci
@pytest.mark.parametrize("fails_again", [False, True])
def test_a_rewrite_that_has_failed_before_a_full_copy_is_no_disk_error(fails_again: bool) -> None:
    shard = ShardHarness(3, **LONG)
    master, member, _ = shard.nodes
    aof = member.server.aof
    with mock.patch.object(aof_rewrite, "rewrite_file", return_value=False):
        member.command("BGREWRITEAOF")
        shard.until(lambda: not aof.rewrites.last_ok)
    shard.write(master, 1)
    shard.slow_down_loads(500)
    with mock.patch.object(aof_rewrite, "rewrite_file", return_value=False) if fails_again else nullcontext():
        force_copies(master)
        shard.until(lambda: aof.state is not AofState.ON)
        shard.until(lambda: aof.state is AofState.ON or member.state.failing_files)
    assert member.has_logged("my disk is failing") is fails_again


@pytest.mark.ci
def test_no_rewrite_begins_while_no_file_takes_the_waiting_writes() -> None:
    """The base and the next file would both have them."""
    shard = ShardHarness(2, **LONG)
    master = shard.nodes[0]
    write = SimulatedFiles.write

    def write_others(files: SimulatedFiles, target: int, data: bytes) -> int:
        if b"APPEND" in bytes(data) and files.process is master.process:
            raise OSError(errno.EFBIG, "")
        return write(files, target, data)

    with mock.patch.object(SimulatedFiles, "write", write_others):
        shard.write(master, 1)
        with pytest.raises(CommandError):
            master.command("BGREWRITEAOF")


@pytest.mark.ci
def test_a_member_whose_fsync_fails_during_its_start_repairs_the_file_and_loses_nothing() -> None:
    shard = ShardHarness(3, **LONG)
    master, member, other = shard.nodes
    reply = shard.write(master, 1)
    shard.until(lambda: reply.has_left and 1 in shard.values(member))
    member.kill()
    shard.world.settings["key_load_delay"] = 100_000

    def fail(directory: AofDirectory, name: str) -> Iterator[int]:
        member.fail_call("sync", "error")
        return write_again(directory, name)

    write_again = AofDirectory.write_again
    with mock.patch.object(AofDirectory, "write_again", fail):
        member.start()
        shard.until(lambda: member.has_logged("Fail to fsync the AOF file"))
    shard.cut(other)
    reply = shard.write(master, 2)

    shard.until(lambda: reply.has_left, 60_000)
    assert shard.values(member) == [1, 2] and not has_hole(member)


@pytest.mark.ci
def test_a_failed_first_fsync_of_a_new_aof_never_counts_as_synced() -> None:
    shard = ShardHarness(2, appendfsync="always", **LONG)
    master, member = shard.nodes
    member.disk.page_bytes = 16  # Later writes must not fill the hole.
    aof, adapter = member.server.aof, adapter_of(member)
    aof_begun = type(adapter).aof_begun

    def fail_first_fsync(_adapter: object) -> None:
        member.fail_call("sync", "error")
        aof_begun(adapter)

    with mock.patch.object(type(adapter), "aof_begun", fail_first_fsync):
        new_history(master)
        shard.until(lambda: member.has_logged("Fail to fsync the AOF file"))
    reply = shard.write(master, 1)

    shard.until(lambda: reply.has_left)
    assert aof.has_synced(aof.position) and not has_hole(member)
