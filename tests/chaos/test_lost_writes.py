"""Writes that a master accepts while it is cut off, and that its successor never gets."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.node.replication import lost_writes
from cluster.store.recovery.lost_writes_file import PREFIX, parse
from hashslot import Cluster
from tests.support.history import assert_failover
from tests.support.replication import in_sync
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import KINDS, Kind, OurNode, Server, hashslot_cli
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(params=["ours", pytest.param("real", marks=pytest.mark.real_redis)])
def pair(request: pytest.FixtureRequest) -> Iterator[tuple[OurNode, Server]]:
    """A master and its replica, which have the same data."""
    kind: Kind = request.param
    with OurNode() as master, KINDS[kind](replicaof=f"127.0.0.1 {master.port}") as replica:
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        for name in "kept", "changed", "first", "second":
            master.call("SET", name, 0)
        in_sync(master, replica)
        yield master, replica


def replace(master: OurNode, replica: Server) -> Path:
    """Let the old master follow the new one, and return the file that it writes."""
    master.call("REPLICAOF", "127.0.0.1", replica.port)
    eventually(lambda: master.info("replication")["master_link_status"] == "up")
    eventually(lambda: "The lost writes are in" in master.log_text())
    (path,) = master.directory.glob(f"{PREFIX}*.txt")
    return path


@pytest.mark.ci
def test_lost_writes_are_saved_and_listed_but_never_repeated(pair: tuple[OurNode, Server]) -> None:
    master, replica = pair
    replica.call("REPLICAOF", "NO", "ONE")
    master.call("INCR", "kept")
    master.call("SET", "changed", "lost")
    master.call("RPUSH", "new\n", "element")
    master.call("EVAL", "redis.call('INCR', 'first') redis.call('INCR', 'second')", 0)
    replica.call("SET", "changed", "since")

    path = replace(master, replica)

    assert master.call("GET", "kept") == b"0"
    assert master.info("replication")["lost_writes"] == "5"
    assert f"The lost writes are in {path}." in master.log_text()
    assert '"kept" (1), "changed" (1), "new\\n" (1), "first" (1), "second" (1).' in master.log_text()
    assert b'\n"RPUSH" "new\\n" "element"\n' in path.read_bytes()

    listed = hashslot_cli("lost-writes", replica.address)
    assert listed.returncode == 0 and '  "kept": 1 write\n' in listed.stdout
    assert hashslot_cli("lost-writes", replica.address, "--write-back").returncode != 0
    assert replica.call("MGET", "kept", "changed", "first") == [b"0", b"since", b"0"]


@pytest.mark.parametrize("pair", ["ours"], indirect=True)
def test_the_replica_of_a_replica_leads_to_the_master(pair: tuple[OurNode, Server]) -> None:
    master, replica = pair
    replica.call("REPLICAOF", "NO", "ONE")
    master.call("INCR", "kept")
    replace(master, replica)

    with OurNode(replicaof=f"127.0.0.1 {master.port}") as last:
        assert '"kept": 1 write' in hashslot_cli("lost-writes", last.address).stdout

        replica.call("REPLICAOF", "127.0.0.1", master.port)
        refused = hashslot_cli("lost-writes", last.address)
        assert refused.returncode == 1 and "in a cycle" in refused.stdout + refused.stderr


@pytest.mark.parametrize("pair", ["ours"], indirect=True)
def test_each_server_leads_to_the_file_of_a_replica_of_a_replica(pair: tuple[OurNode, Server]) -> None:
    former, master = pair
    master.call("REPLICAOF", "NO", "ONE")
    former.call("INCR", "kept")
    path = replace(former, master)

    with (
        OurNode(replicaof=f"127.0.0.1 {master.port}") as middle,
        OurNode(replicaof=f"127.0.0.1 {middle.port}") as sibling,
    ):
        former.call("REPLICAOF", "127.0.0.1", middle.port)
        eventually(lambda: middle.info("replication")["connected_slaves"] == "2")

        for server in sibling, middle, master:
            listed = hashslot_cli("lost-writes", f"localhost:{server.port}")
            assert (listed.returncode, listed.stdout.count(str(path))) == (0, 1), listed.stdout + listed.stderr


def test_expired_and_evicted_data_does_not_count() -> None:
    with OurNode() as master, OurNode(replicaof=f"127.0.0.1 {master.port}") as replica:
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        master.call("SET", "expired", 1, "EX", 100)
        master.call("SET", "evicted", 1, "EX", 10_000)
        master.call("HSET", "hash", "field", 1, "other", 1)
        master.call("HEXPIRE", "hash", 100, "FIELDS", 1, "field")
        in_sync(master, replica)
        replica.call("REPLICAOF", "NO", "ONE")
        master.call("DEBUG", "FAULT", "CLOCK", 200_000)
        assert master.call("GET", "expired") is None and master.call("HGETALL", "hash") == [b"other", b"1"]
        master.call("CONFIG", "SET", "maxmemory-policy", "volatile-random", "maxmemory", 1)
        eventually(lambda: not master.call("EXISTS", "evicted"))
        master.call("CONFIG", "SET", "maxmemory", 0)
        master.call("INCR", "evicted")

        _, keys = parse(replace(master, replica).read_bytes())

        assert master.info("replication")["lost_writes"] == "1"
        assert keys == ['"evicted": 1 write']


def test_the_files_can_be_turned_off(pair: tuple[OurNode, Server]) -> None:
    master, replica = pair
    master.call("CONFIG", "SET", "save-lost-writes", "no")
    replica.call("REPLICAOF", "NO", "ONE")
    master.call("INCR", "kept")
    master.call("REPLICAOF", "127.0.0.1", replica.port)
    eventually(lambda: master.info("replication")["master_link_status"] == "up")  # The link waits for the account.

    assert eventually(lambda: master.info("replication").get("lost_writes")) == "1"
    assert not list(master.directory.glob(f"{PREFIX}*"))


def test_a_master_that_sentinels_have_replaced_keeps_an_account() -> None:
    with SentinelGroup(sentinels=["ours"], nodes=["ours"] * 2, quorum=1, is_relayed=True) as group:
        old = group.master
        group.relays[old].cut()
        group.await_new_master(old)
        # A busy machine must not cause a second failover, which would elect the old master.
        group.sentinels[0].call("SENTINEL", "SET", NAME, "down-after-milliseconds", 10_000)
        old.call("SET", "key", "lost")
        group.relays[old].repair()

        eventually(lambda: "The lost writes are in" in old.log_text())
        assert old.info("replication")["lost_writes"] == "1"


def test_unrelated_server_that_follows_an_empty_master_keeps_a_snapshot_and_counts_no_lost_writes() -> None:
    with OurNode() as master, OurNode() as other:
        other.call("SET", "key", "value")
        other.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: other.info("replication")["master_link_status"] == "up")
        assert not list(other.directory.glob(f"{PREFIX}*.txt"))
        assert len(list(other.directory.glob(f"{PREFIX}*.rdb"))) == 1
        assert "lost_writes" not in other.info("replication")


def test_a_partitioned_master_counts_all_that_it_has_accepted() -> None:
    with Cluster(masters=3, replicas=1) as cluster:
        master = cluster.nodes[0]
        cluster.partition(master, noticed=False)
        tag = next(tag for tag in map(str, range(100)) if cluster.master_of(tag) is master)
        names = [f"{{{tag}}}{number}" for number in range(500)]
        for name in names:
            assert master.call("SET", name, "value") == b"OK"
        cluster.partition(master)  # Now a replica takes over.
        cluster.heal()

        (path,) = eventually(lambda: list(master.directory.glob(f"{PREFIX}*.txt")))
        eventually(lambda: path.read_bytes().count(b"value") == len(names))
        assert {key.split('"')[1] for key in parse(path.read_bytes())[1]} == set(names)

        assert_failover(cluster.master_of(tag).port, cause="silence", lost_writes=len(names))


def test_a_full_disk_leaves_no_part_of_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(28, os.strerror(28))

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="No space left"):
        lost_writes._write(str(tmp_path / f"{PREFIX}1.txt"), [], iter([b'"DEL" "k"\n']))
    assert not list(tmp_path.iterdir())


def test_file_that_reaches_its_size_limit_says_how_many_commands_it_lacks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lost_writes, "FILE_BYTES_MAX", 25)
    path = tmp_path / f"{PREFIX}1.txt"
    assert not lost_writes._write(str(path), [], iter([b'"DEL" "k"\n'] * 5))
    assert path.read_bytes().count(b"DEL") == 2
    assert parse(path.read_bytes())[0] == ["Not complete: 3 commands did not fit."]


@pytest.mark.ci
@pytest.mark.parametrize("pair", ["ours"], indirect=True)
def test_lost_writes_go_to_a_safety_snapshot_instead_of_displacing_an_unreviewed_file(
    pair: tuple[OurNode, Server],
) -> None:
    master, replica = pair
    names = (f"{PREFIX}20240101-0000{number:02}.000-{master.port}.txt" for number in range(lost_writes.FILES_MAX))
    earlier = {master.directory / name for name in names}
    for path in earlier:
        path.touch()
    replica.call("REPLICAOF", "NO", "ONE")
    master.call("SET", "changed", "only-copy")

    master.call("REPLICAOF", "127.0.0.1", replica.port)

    eventually(lambda: "state=missing" in master.info("persistence").get("kept_file0", ""))
    (snapshot,) = master.directory.glob(f"{PREFIX}*.rdb")
    assert b"only-copy" in snapshot.read_bytes()
    assert set(master.directory.glob(f"{PREFIX}*.txt")) == earlier
    assert "earlier files are waiting to be reviewed" in master.log_text()


def test_lost_writes_files_of_another_server_in_the_directory_do_not_count(tmp_path: Path) -> None:
    names = [f"{PREFIX}20240101-0000{second}.000-{port}.txt" for port in (7000, 7001) for second in range(10, 20)]
    for name in names:
        lost_writes._write(str(tmp_path / name), [], iter([]))
    assert {path.name for path in tmp_path.iterdir()} == set(names)
