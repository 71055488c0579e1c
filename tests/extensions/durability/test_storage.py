"""The append-only file that a durable shard implies, its log integrity, and members that fail a command."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import pairwise
from unittest import mock

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.durability.records import LogIntegrity
from cluster.simulation.machines.node import DIR, NODES_CONF, Node
from cluster.simulation.system.network import Endpoint
from tests.extensions.durability.harness import WITHOUT_FILES, Reply, ShardHarness, edit_log, set_mode

SYNCED = f"{NODES_CONF}.synced"
TORN = b"*3\r\n$6\r\nAPP"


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


def cut_all_power(shard: ShardHarness) -> None:
    for node in shard.nodes:
        node.cut_power()
    for node in shard.nodes:
        node.start()
    shard.until(lambda: not any(node.is_starting for node in shard.nodes))


@pytest.mark.ci
@pytest.mark.parametrize("mode", ["yes", "on-request"])
def test_durable_writes_survive_power_failures_of_all_members_without_configured_persistence(mode: str) -> None:
    shard = ShardHarness(durable_writes=mode, no_appendfsync_on_rewrite=True, **WITHOUT_FILES)
    for value in (1, 2):
        master = shard.elected(shard.nodes)
        shard.settle()
        master.child_ms = 1000
        master.command("BGREWRITEAOF")
        shard.write(master, value)
        shard.settle()
        cut_all_power(shard)
    assert shard.values(shard.elected(shard.nodes)) == [1, 2]


@pytest.mark.ci
def test_a_new_shard_serves_only_after_the_first_aof_rewrite_and_then_keeps_the_earlier_writes_too() -> None:
    shard = ShardHarness(durable_writes="no", **WITHOUT_FILES)
    master = shard.nodes[0]
    shard.write(master, 1)
    for node in shard.nodes:
        node.child_ms = 500
    set_mode(master, "yes")
    shard.run(400)
    assert not master.admits_clients() and not any(map(shard.acks_of, shard.nodes))
    shard.until(master.admits_clients)
    cut_all_power(shard)
    assert shard.values(shard.elected(shard.nodes)) == [1]


@pytest.mark.ci
def test_a_member_acknowledges_nothing_until_nodes_conf_promises_its_aof() -> None:
    shard = ShardHarness(2, durable_writes="no", **WITHOUT_FILES)
    master, replica = shard.nodes
    replica.child_ms = 300
    set_mode(master, "yes")
    shard.run(200)
    assert replica.shard.is_active and replica.server.bus is not None
    with mock.patch.object(replica.server.bus, "has_synced_durable_record", lambda: False):
        shard.run(600)
        assert replica.shard.storage is LogIntegrity.INTACT and not shard.acks_of(replica)
    shard.until(master.admits_clients)


def test_a_member_that_had_no_aof_trusts_the_snapshot_that_its_shutdown_has_named() -> None:
    """nodes.conf is as Hashslot 0.8 has left it after a shutdown."""
    shard = ShardHarness(appendonly=False)
    master, replica, _ = shard.nodes
    shard.write(master, 1)
    shard.settle()
    shard.cut(replica)
    replica.command("SAVE")
    stream, position = replica.replication.state, replica.durability.files.base_saved_position()
    replica.shard.storage = LogIntegrity.LOST
    replica.shard.shutdown_record = f"{stream.replid}@{stream.master_repl_offset}={position}"
    replica.shard.save()
    record = replica.state.durable_record.encode()
    replica.kill()
    nodes_conf = re.sub(rb"(?<=durableShard )\S+", record, replica.synced_nodes_conf().encode())
    replica.disk.replace_files(DIR, replica.disk.files(DIR) | {NODES_CONF: nodes_conf})

    replica.start()
    shard.until(lambda: not replica.is_starting and replica.shard.has_data)

    assert shard.values(replica) == [1] and replica.shard.integrity is LogIntegrity.WRITTEN


@pytest.mark.ci
def test_a_member_that_had_no_aof_loads_its_snapshot_instead_of_an_old_aof_and_then_begins_a_new_one() -> None:
    """nodes.conf is as Hashslot 0.8 has left it after ``appendonly no``."""
    shard = ShardHarness(appendonly=False)
    master, replica, _ = shard.nodes
    old_aof = {path: data for path, data in replica.disk.files(DIR).items() if "appendonly" in path}
    shard.write(master, 1)
    shard.settle()
    replica.command("SAVE")
    shard.cut(replica)
    replica.shard.storage = LogIntegrity.LOST
    replica.shard.save()
    record = replica.state.durable_record.encode()
    replica.kill()
    nodes_conf = re.sub(rb"(?<=durableShard )\S+", record, replica.synced_nodes_conf().encode())
    replica.disk.replace_files(DIR, replica.disk.files(DIR) | old_aof | {NODES_CONF: nodes_conf})

    for _ in range(2):
        replica.start()
        shard.until(lambda: not replica.is_starting and replica.shard.storage is LogIntegrity.INTACT)
        shard.run(10)
        assert shard.values(replica) == [1] and replica.shard.integrity is LogIntegrity.LOST
        replica.cut_power()
    assert replica.server.aof_adapter.has_loaded_aof


@pytest.mark.ci
def test_a_member_does_not_trust_its_aof_if_nodes_conf_names_another_directory() -> None:
    """Hashslot 0.8 has written ``durableDir`` after CONFIG SET dir."""
    shard = ShardHarness()
    replica = shard.nodes[1]
    shard.cut(replica)
    replica.kill()
    replica.disk.write(NODES_CONF, replica.synced_nodes_conf().encode() + b"vars durableDir 0badc0de\n")
    for _ in range(2):
        restart(shard, replica)
        shard.run(100)
        assert replica.shard.has_data and replica.shard.integrity is LogIntegrity.LOST


def test_a_member_that_restarts_in_its_former_directory_logs_that_its_files_are_elsewhere() -> None:
    shard = ShardHarness(enable_protected_configs=True, **WITHOUT_FILES)
    master, replica, _ = shard.nodes
    set_mode(master, "no")
    shard.until(lambda: all(node.settings.appendfsync == "no" for node in shard.nodes))
    replica.disk.make_directory("/elsewhere")
    replica.command("CONFIG", "SET", "appendonly", "no")
    replica.command("CONFIG", "SET", "dir", "/elsewhere")
    shard.run(1000)
    set_mode(master, "yes")
    shard.until(lambda: replica.is_durable and replica.shard.storage is LogIntegrity.INTACT)
    shard.run(100)
    shard.cut(replica)
    replica.kill()

    with mock.patch.object(type(replica.shard), "log") as log:
        restart(shard, replica)

    assert any("had moved my files" in call.args[0] for call in log.call_args_list)
    assert replica.shard.integrity is LogIntegrity.LOST


@pytest.mark.ci
def test_config_set_cannot_weaken_or_move_the_aof_until_durable_writes_end() -> None:
    shard = ShardHarness(enable_protected_configs=True, **WITHOUT_FILES)
    changes = {"appendonly": "no", "appendfsync": "everysec", "no-appendfsync-on-rewrite": "yes", "dir": "/elsewhere"}
    for node in shard.nodes[:2]:
        node.disk.make_directory("/elsewhere")
        for name, value in changes.items():
            with pytest.raises(CommandError, match=f"'{name}'.*A durable shard syncs each write"):
                node.command("CONFIG", "SET", name, value)
        assert node.command("CONFIG", "SET", "appendonly", "yes", "appendfsync", "always", "dir", DIR) == b"OK"
        assert not node.server.config.unsaved()
    reply = shard.write(shard.nodes[0], 1)
    shard.until(lambda: reply.has_left, 20)

    set_mode(shard.nodes[0], "no")
    shard.until(lambda: all(node.settings.appendfsync == "no" for node in shard.nodes))
    assert all(node.server.config.unsaved() == ["appendonly"] for node in shard.nodes)
    assert shard.nodes[0].command("CONFIG", "SET", "appendonly", "no") == b"OK"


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
def test_short_reads_of_a_slow_disk_do_not_truncate_the_aof() -> None:
    shard = ShardHarness()
    replica = shard.nodes[1]
    shard.write(shard.nodes[0], 1)
    shard.settle()
    shard.cut(replica)
    replica.disk.load_ms = 100
    restart(shard, replica)
    shard.until(lambda: replica.shard.has_data)
    assert shard.values(replica) == [1] and not replica.server.aof.was_truncated


@pytest.mark.ci
@pytest.mark.parametrize(
    ("change", "has_record", "integrity"),
    [
        (lambda log: log + TORN, True, LogIntegrity.INTACT),
        (lambda log: log + bytes(20), True, LogIntegrity.INTACT),
        (lambda log: log + TORN, False, LogIntegrity.WRITTEN),
        (lambda log: log[: log.rindex(b"APPEND")], True, LogIntegrity.WRITTEN),
        (lambda log: log[: log.rindex(b"*3\r\n$6\r\nAPPEND")], True, LogIntegrity.WRITTEN),
    ],
    ids=["torn", "zeros", "torn without a record", "truncated in a command", "truncated between commands"],
)
def test_a_truncated_aof_counts_as_intact_only_if_it_has_the_last_sync(
    change: Callable[[bytes], bytes], has_record: bool, integrity: LogIntegrity
) -> None:
    shard = ShardHarness()
    master, replica, other = shard.nodes
    shard.cut(other)
    reply = shard.write(master, 1)
    shard.until(lambda: reply.has_left)
    replica.kill()
    shard.cut(replica)
    edit_log(replica, change)
    if not has_record:
        replica.disk.write(SYNCED, None)

    for _ in range(2):
        restart(shard, replica)
        shard.run(10)
        assert replica.shard.integrity is integrity


@pytest.mark.ci
def test_the_record_of_the_last_sync_survives_a_power_cut_and_a_failed_write() -> None:
    shard = ShardHarness()
    master, replica, other = shard.nodes
    shard.cut(other)
    with mock.patch("cluster.store.recovery.sidecars.Sidecar.rewrite", return_value=False):
        for value in (1, 2):
            reply = shard.write(master, value)
            shard.until(lambda reply=reply: reply.has_left)
    assert sum("cannot write" in line and SYNCED in line for line in replica.log) == 1
    shard.run(200)

    assert b":%d:%d:2 " % replica.shard.position in replica.disk.read(SYNCED)
    assert replica.shard.shard_config.shard_id.encode() in replica.disk.read(SYNCED, is_synced=True)


@pytest.mark.ci
def test_a_running_member_writes_a_deleted_record_of_its_last_sync_again() -> None:
    shard = ShardHarness()
    master, replica, _other = shard.nodes
    for value in (1, 2):
        replica.disk.write(SYNCED, None)
        shard.run(200)
        reply = shard.write(master, value)
        shard.until(lambda reply=reply: reply.has_left and replica.shard.position == master.shard.position)
        shard.run(10)

        assert b":%d:%d:2 " % replica.shard.position in (replica.disk.read(SYNCED) or b"")
