"""A start loads a snapshot for a missing append-only file, and keeps an ignored file that may have the only copy."""

from __future__ import annotations

import functools
import os
import shutil
from collections.abc import Callable
from typing import Any

import pytest

from cluster.base.native.listpack_entries import encode_listpack
from cluster.node.data_set.safety import samples
from cluster.node.data_set.safety.samples import Match
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.script import perform
from cluster.simulation.world import World
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.recovery import safety_snapshots, sidecars
from tests.extensions.durability.harness import ShardHarness
from tests.store.persistence.compact_samples import stored
from tests.store.persistence.rdb_samples import rdb
from tests.store.persistence.test_added_types import of_module
from tests.support.servers import OurNode, RealRedis, StartFailure

DUMP = f"{DIR}/dump.rdb"
AOF_DIRECTORY = f"{DIR}/appendonlydir"
NOTE = f"{AOF_DIRECTORY}/appendonly.aof{sidecars.SNAPSHOTS.suffix}"


class Story:
    """A server without cluster mode, and its operator. Each step takes some seconds."""

    def __init__(self, replicas: int = 0, seed: int = 1, **settings: Any) -> None:
        self.world = World(seed, **{"appendonly": True, "appendfsync": "always", "save": "3600 1"} | settings)
        self.world.start_servers(1 + replicas)
        self.node = self.world.nodes[-1]
        self.world.run_while(lambda: self.node.server.saving.saver.child)  # The first AOF would prevent a shutdown.

    def send(self, *requests: str) -> None:
        for request in requests:
            self.node.command(*request.split())
            self.world.run(3000)

    def stop(self, how: str = "shut_down") -> None:
        getattr(self.node, how)()
        self.world.run(3000)
        assert not self.node.is_running

    def start(self, **settings: Any) -> None:
        self.world.settings |= settings
        self.node.start()
        self.world.run(3000)

    def restart(self, how: str = "shut_down", **settings: Any) -> None:
        self.stop(how)
        self.start(**settings)

    def copy_volume(self) -> None:
        self.node.disk.replace_files(DIR, self.node.disk.files(DIR))

    def data(self) -> list[bytes]:
        return sorted(self.node.command("KEYS", "*"))

    def kept(self, word: bytes = b"") -> list[str]:
        """Return the suffixes of the safety snapshots that contain a word."""
        files = self.node.disk.files(DIR)
        names = {path.removeprefix(DIR).split("/")[1] for path, content in files.items() if word in content}
        return [name[-3:] for name in sorted(names) if safety_snapshots.NAME.fullmatch(name)]


@functools.cache
def foreign_snapshot() -> bytes | None:
    """Return the snapshot of another server. Call this before a story begins, because one world runs at a time."""
    source = Story(seed=2)
    source.send("SET only-copy 1", "SAVE")
    return source.node.disk.read(DUMP)


# appendonly yes beside a snapshot ---------------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize("preamble", [True, False])
def test_a_new_aof_begins_with_the_data_of_the_snapshot(preamble: bool) -> None:
    story = Story(appendonly=False, aof_use_rdb_preamble=preamble)
    story.send("SET order paid")
    story.restart(appendonly=True)
    story.send("SET later 1")
    story.stop("cut_power")
    story.node.disk.write(DUMP, None)
    story.start()
    assert (story.data(), story.kept()) == ([b"later", b"order"], [])


@pytest.mark.ci
def test_a_crash_before_the_manifest_names_the_new_base_loses_nothing() -> None:
    story = Story(appendonly=False)
    story.send("SET order paid")
    story.restart(appendonly=True)
    story.stop("kill")
    for path in story.node.disk.files(AOF_DIRECTORY):
        story.node.disk.write(path, b"REDIS00" if path.endswith(".rdb") else None)
    story.node.disk.write(f"{AOF_DIRECTORY}/temp-appendonly.aof.manifest", b"")
    story.start()
    story.restart("cut_power")
    assert (story.data(), story.kept()) == ([b"order"], [])


@pytest.mark.ci
@pytest.mark.parametrize("preamble", [True, False])
def test_an_aof_that_never_had_anything_counts_as_missing(preamble: bool) -> None:
    snapshot, story = foreign_snapshot(), Story(aof_use_rdb_preamble=preamble)
    story.stop("kill")
    story.node.disk.write(NOTE, None)
    story.node.disk.write(DUMP, snapshot)
    story.start()
    assert story.data() == [b"only-copy"]
    story.send("DEL only-copy")
    story.restart("kill")
    assert (story.data(), story.kept()) == ([], [])


@pytest.mark.ci
def test_an_aof_of_a_cluster_node_that_never_had_anything_counts_as_missing() -> None:
    snapshot, world = foreign_snapshot(), World(1, appendonly=True)
    perform(world, "cluster 1; wait 1000; kill node0")
    world.nodes[0].disk.write(DUMP, snapshot)
    perform(world, "start node0; wait 1000")
    assert world.nodes[0].command("KEYS", "*") == [b"only-copy"]


@pytest.mark.ci
@pytest.mark.parametrize(("was_on", "rewrite"), [(True, "BGREWRITEAOF"), (False, "CONFIG SET appendonly yes")])
def test_an_aof_of_an_emptied_data_set_brings_no_old_snapshot_back(was_on: bool, rewrite: str) -> None:
    story = Story(appendonly=was_on)
    story.send("SET job 1", "SAVE", "DEL job", rewrite)
    story.restart("kill", appendonly=True)
    assert (story.data(), story.kept()) == ([], [])


@pytest.mark.slow
def test_a_damaged_snapshot_ends_the_start_and_begins_no_aof() -> None:
    with OurNode() as node:
        node.call("SET", "order", "paid")
        node.call("SAVE")
        node.stop()
        dump = node.directory / "dump.rdb"
        os.truncate(dump, dump.stat().st_size - 12)
        node.directives["appendonly"] = "yes"
        with pytest.raises(StartFailure):
            node.start()
        assert "To start without that data, move" in node.log_text()
        assert not (node.directory / "appendonlydir").exists()


@pytest.mark.ci
def test_a_durable_shard_that_turns_the_aof_on_at_a_stop_of_all_members_serves_again() -> None:
    shard = ShardHarness(appendonly=False, save="3600 1")
    shard.nodes[0].command("SET", "order", "paid", wait_ms=100)
    for node in shard.nodes:
        node.request([["SHUTDOWN", "NOW"]], lambda _replies: None)
    shard.until(lambda: not any(node.is_running for node in shard.nodes))
    shard.world.settings |= {"appendonly": True, "appendfsync": "always"}
    for stop in (Node.cut_power, lambda _node: None):
        for node in shard.nodes:
            node.start()
        shard.settle()
        assert shard.elected(shard.nodes).command("GET", "order", wait_ms=100) == b"paid"
        for node in shard.nodes:
            stop(node)


@pytest.mark.slow
def test_a_master_that_turns_the_aof_on_does_not_take_its_own_snapshot_for_a_backup() -> None:
    world = World(1, appendonly=False, save="3600 1", cluster_node_timeout=5000)
    world.start_cluster(3, 1)
    master, successor = world.nodes[0], world.nodes[3]
    master.command("SET", "b", "old")
    master.shut_down()
    world.run_until(lambda: not master.is_running and successor.state.myself.is_master, 5000)
    successor.command("SET", "b", "new")
    master.directives["appendonly"] = True
    master.start()
    world.run(4000)
    assert successor.command("GET", "b") == b"new"


@pytest.mark.ci
def test_a_master_without_save_points_refills_if_it_has_only_an_old_snapshot() -> None:
    world = World(1, appendonly=False, save="", cluster_node_timeout=5000, cluster_crash_timeout=0)
    world.start_cluster(3, 1)
    master, replica = world.nodes[0], world.nodes[3]
    for request in ("SET b old", "SAVE", "SET b new", "CLUSTER SAVECONFIG"):
        master.command(*request.split())
        world.run(500)
    master.kill()
    master.directives["appendonly"] = True
    master.start()
    world.run(8000)
    assert master.command("GET", "b") == b"new" and replica.replication.state.link_up


@pytest.mark.ci
@pytest.mark.parametrize("has_replica_restarted", [False, True])
def test_a_master_that_ignores_its_aof_does_not_give_its_replica_an_old_snapshot(has_replica_restarted: bool) -> None:
    world = World(1, appendonly=True, save="3600 1", cluster_node_timeout=5000)
    world.start_cluster(3, 1)
    master, replica = world.nodes[0], world.nodes[3]
    for request in ("SET b old", "SAVE", "SET b new"):
        master.command(*request.split())
        world.run(1500)
    master.kill()
    perform(world, "set node0 appendonly no")
    if has_replica_restarted:  # It then reports the offset 0.
        replica.kill()
        replica.start()
    master.start()
    world.run(8000)
    assert master.command("GET", "b") == b"new" and replica.replication.state.link_up


@pytest.mark.ci
def test_a_member_that_has_lost_its_aof_elects_no_master_with_its_old_snapshot() -> None:
    shard = ShardHarness(appendfsync="always", save="3600 1")
    master, witness, absent = shard.nodes
    witness.command("SAVE")
    absent.kill()
    master.command("SET", "order", "paid", wait_ms=100)
    master.kill()
    witness.kill()
    for path in witness.disk.files(AOF_DIRECTORY):
        witness.disk.write(path, None)
    witness.start()
    absent.start()
    shard.run(4000)
    assert not witness.leads and not absent.leads


@pytest.mark.slow
def test_the_new_aof_has_the_ledger_of_the_snapshot() -> None:
    world = World(1, appendonly=False, save="3600 1", cluster_node_timeout=5000, cluster_crash_timeout=0)
    world.start_cluster(3, 0)
    source, target, _ = world.nodes
    source.command("SET", "b", "moved")
    source.command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", target.node_id)
    world.run_until(lambda: target.serves(3300) and not target.state.migrations.moving, 10_000)
    world.run(1000)
    ledger = target.server.ledger_records.to_save()
    target.command("SAVE")
    target.directives["appendonly"] = True
    for _start in range(2):
        target.kill()
        target.start()
        world.run_until(lambda: target.serves(3300), 10_000)
        target.disk.write(DUMP, None)
    assert ledger and target.server.ledger_records.to_save() == ledger
    assert target.command("GET", "b") == b"moved"


# The newer of two files ------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_snapshot_saved_after_config_set_appendonly_no_wins_against_the_configured_aof() -> None:
    story = Story()
    story.send("SET job 1", "RPUSH queue a", "CONFIG SET appendonly no", "DEL job", "SET later 1")
    story.restart()
    story.send("SET last 1")
    story.restart("cut_power")
    assert (story.data(), story.kept()) == ([b"last", b"later", b"queue"], [])
    assert story.node.command("LLEN", "queue") == 1


@pytest.mark.ci
def test_snapshot_saved_before_a_new_aof_is_complete_wins_against_the_former_aof() -> None:
    story = Story()
    story.send("SET old 1", "CONFIG SET appendonly no", "SET new 1")
    requests = ("CONFIG SET appendonly yes", "SET last 1", "SAVE")
    story.node.request([list(request.split()) for request in requests], lambda _replies: None)
    story.node.process.run_now()
    assert b"aof_rewrite_in_progress:1" in story.node.command("INFO", "persistence")
    story.restart("kill")
    assert story.data() == [b"last", b"new", b"old"]


@pytest.mark.ci
@pytest.mark.parametrize("requests", [(), ("SAVE",), ("SAVE", "BGREWRITEAOF")])
def test_aof_turned_on_by_config_set_wins_against_an_older_snapshot_until_the_next_save(
    requests: tuple[str, ...],
) -> None:
    story = Story(appendonly=False)
    story.send("SET job 1", "CONFIG SET appendonly yes", *requests, "DEL job", "SET later 1")
    for _ in range(2):
        story.restart("kill")
        assert story.data() == [b"later"]
        assert story.node.command("CONFIG", "GET", "appendonly")[1] == b"no"
    story.send("SET last 1", "SAVE")
    story.restart("kill")
    assert (story.data(), story.kept()) == ([b"last", b"later"], [])


@pytest.mark.ci
def test_snapshot_that_an_operator_puts_back_wins_against_an_aof_turned_on_by_config_set() -> None:
    story = Story(appendonly=False)
    story.send("CONFIG SET appendonly yes", "SET job 1", "SAVE")
    backup = story.node.disk.read(DUMP)
    story.send("DEL job")
    story.stop()
    story.node.disk.write(DUMP, backup)
    story.start()
    assert story.data() == [b"job"]


@pytest.mark.ci
def test_empty_snapshot_of_a_mistaken_start_without_the_aof_does_not_win() -> None:
    story = Story()
    story.send("SET order paid")
    story.restart("kill", appendonly=False)
    story.restart()
    story.restart(appendonly=True)
    assert story.data() == [b"order"]


@pytest.mark.slow
def test_aof_that_a_cache_has_turned_on_and_off_brings_no_stale_keys_back() -> None:
    story = Story(appendonly=False, save="")
    story.send("SET stale 1", "CONFIG SET appendonly yes", "CONFIG SET appendonly no", "DEL stale")
    story.restart("kill")
    assert (story.data(), story.kept()) == ([], [])


@pytest.mark.slow
def test_configured_aof_that_is_turned_off_without_a_snapshot_is_kept() -> None:
    story = Story(save="")
    story.send("SET only-copy 1", "CONFIG SET appendonly no")
    story.restart("kill", appendonly=False)
    assert (story.data(), story.kept(b"only-copy")) == ([], ["aof"])


@pytest.mark.ci
def test_snapshot_with_a_corrupt_value_is_kept_after_its_repair() -> None:
    node = encode_listpack([b"aa", b"bb", b"cc"]).replace(b"\x82bb", b"\xbfbb")
    snapshot = rdb(b"%c%b\x01\x02%b" % (RdbType.LIST_QUICKLIST_2, stored(b"list"), stored(node)))
    story = Story(appendonly=False)
    story.stop("kill")
    story.node.disk.write(DUMP, snapshot)
    story.start()
    story.restart()
    assert (story.node.command("LRANGE", "list", 0, -1), story.kept(node)) == ([b"aa", b"cc"], ["rdb"])


@pytest.mark.ci
def test_snapshot_with_search_indexes_of_redis_is_kept_after_they_are_skipped() -> None:
    indexes = of_module("ft_index0", 24, 1, 1, b"books\0")
    story = Story(appendonly=False)
    story.stop("kill")
    story.node.disk.write(DUMP, rdb(b"\xf7%b\0%b%b" % (indexes, stored(b"book"), stored(b"1"))))
    story.start()
    story.restart()
    assert (story.data(), story.kept(indexes)) == ([b"book"], ["rdb"])


# Ignored files ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_note", [True, False], ids=["own folder", "folder of 0.2"])
@pytest.mark.parametrize("is_copied", [False, True], ids=["in place", "copied"])
@pytest.mark.parametrize(("how", "appendonly"), [("shut_down", True), ("kill", True), ("shut_down", False)])
@pytest.mark.slow
def test_an_ordinary_restart_keeps_a_file_only_once_and_only_without_proof(
    how: str, appendonly: bool, is_copied: bool, has_note: bool
) -> None:
    story = Story()
    story.send("SET job 1", "SET order paid", "BGSAVE", "DEL job")
    story.stop(how)
    if not has_note:
        story.node.disk.write(NOTE, None)
    if is_copied:
        story.copy_volume()
    story.start(appendonly=appendonly)
    story.restart("kill")
    story.send("SET later 1")
    story.restart()
    unproven = ["rdb"] if how == "kill" else [] if appendonly else ["aof"]
    assert (story.data(), story.kept()) == ([b"later", b"order"], [] if has_note else unproven)


@pytest.mark.ci
@pytest.mark.parametrize("has_new_aof", [True, False])
def test_the_snapshot_of_a_full_synchronisation_is_not_kept(has_new_aof: bool) -> None:
    story = Story(replicas=1, repl_diskless_sync_delay=0)
    master, replica = story.world.nodes
    story.stop()
    for request in ("SET job 1", "SET order paid", "DEBUG CHANGE-REPL-ID"):
        master.command(*request.split())
    replica.start()
    story.world.run_until(lambda: b"order" in (replica.disk.read(DUMP) or b""), 5000)
    if has_new_aof:
        story.world.run(3000)
    else:
        replica.kill()
    master.command("DEL", "job")
    story.world.run(100)
    if replica.is_running:
        replica.kill()
    story.start()
    assert not replica.has_logged("Not loading")


def run_without_aof(story: Story) -> None:
    story.restart(appendonly=False)
    story.send("SET only-copy 1")
    story.stop()


def turn_the_aof_off(story: Story) -> None:
    story.send("CONFIG SET appendonly no", "SET only-copy 1")
    story.stop()


def put_a_foreign_snapshot_in(story: Story) -> None:
    story.send("SET a 1", "SET b 1")
    story.stop("kill")
    story.node.disk.write(DUMP, foreign_snapshot())


def put_an_own_backup_back(story: Story) -> None:
    story.send("SET only-copy 1", "SAVE", "DEL only-copy")
    backup = story.node.disk.read(DUMP)
    story.stop()
    story.node.disk.write(DUMP, backup)


@pytest.mark.parametrize("has_note", [True, False], ids=["own folder", "folder of 0.2"])
@pytest.mark.parametrize(
    "cause", [run_without_aof, turn_the_aof_off, put_a_foreign_snapshot_in, put_an_own_backup_back]
)
@pytest.mark.slow
def test_a_snapshot_with_keys_that_the_aof_never_had_is_loaded_or_kept_once(
    cause: Callable[[Story], None], has_note: bool
) -> None:
    foreign_snapshot()
    story = Story()
    story.send("SET order paid")
    cause(story)
    if not has_note:
        story.node.disk.write(NOTE, None)
    story.start(appendonly=True)
    story.restart("kill")
    story.restart()
    is_newer = has_note and cause in (run_without_aof, turn_the_aof_off)
    assert (b"only-copy" in story.data()) is is_newer
    assert story.kept() == story.kept(b"only-copy") == ([] if is_newer else ["rdb"])


@pytest.mark.ci
@pytest.mark.parametrize("has_note", [True, False], ids=["own folder", "folder of 0.2"])
@pytest.mark.parametrize("save", ["PING", "SAVE"])
def test_an_aof_that_an_edit_to_appendonly_no_leaves_out_is_kept_once(save: str, has_note: bool) -> None:
    story = Story()
    story.send("SET order paid", save, "SET only-copy 1")
    story.stop("kill")
    if not has_note:
        story.node.disk.write(NOTE, None)
    story.start(appendonly=False)
    story.restart("kill")
    story.send("CONFIG SET appendonly yes")
    assert story.kept() == story.kept(b"only-copy") == ["aof"]
    state = b"state=missing" if has_note and save == "SAVE" else b"state=unverified"
    assert state in story.node.command("INFO", "persistence")


@pytest.mark.ci
def test_an_aof_that_was_turned_off_before_the_last_save_is_not_kept() -> None:
    story = Story()
    story.send("SET job 1", "CONFIG SET appendonly no", "DEL job", "SET order paid")
    story.restart(appendonly=False)
    assert (story.data(), story.kept()) == ([b"order"], [])


@pytest.mark.ci
@pytest.mark.parametrize(("change", "match"), [("PING", Match.SAMPLE), ("SET extra 1", Match.NO)])
def test_a_large_snapshot_is_compared_by_a_sample_and_its_size(
    change: str, match: Match, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(samples, "SAMPLE_KEYS", 10)
    story = Story()
    story.send("DEBUG POPULATE 50", "SAVE", change)
    assert story.node.inside(lambda: samples.compare(DUMP, story.node.server.keyspace)) is match


@pytest.mark.slow
@pytest.mark.real_redis
@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_only_an_ignored_aof_is_kept_in_the_directory_of_a_redis_that_has_shut_down(appendonly: str) -> None:
    with RealRedis(appendonly="yes", save="3600 1") as real:
        for request in ("SET a 1", "RPUSH l x y", "HSET h f v", "ZADD z 1.5 m", "SADD s 1 2", "XADD x * f v"):
            real.call(*request.split())
        real.stop()
        ours = OurNode(appendonly=appendonly)
        shutil.copytree(real.directory / "appendonlydir", ours.directory / "appendonlydir")
        shutil.copy2(real.directory / "dump.rdb", ours.directory)
        with ours:
            assert ours.call("DBSIZE") == 6
            assert ("Not loading" in ours.log_text()) is (appendonly == "no")
