"""A client of the master's plain port sees a server without cluster mode, as long as one shard has all slots."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from cluster.node.plain.port import OPEN_SLOTS
from cluster.store.sessions.registry import load_command_table
from tests.support.clusters import key_slot, meet
from tests.support.loading import tool
from tests.support.ports import lease_port
from tests.support.replication import in_sync
from tests.support.servers import OurNode, hashslot_cli, parse_info
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

pytestmark = pytest.mark.slow

DISABLED = "ERR This instance has cluster support disabled"
LIBRARY = """#!lua name=shop
redis.register_function{function_name='both', flags={'no-cluster'},
  callback=function() redis.call('SET', 'a', 'f') return redis.call('MSET', 'b', 'f', 'c', 'f') end}"""


class Shard(NamedTuple):
    master: OurNode
    replica: OurNode
    spare: OurNode  # A master without slots.
    port: int


@pytest.fixture(scope="module")
def shard() -> Iterator[Shard]:
    with ExitStack() as stack:
        leases = [lease_port() for _ in range(3)]
        for lease in leases:
            stack.callback(lease.release)
        directives = {"appendonly": "yes", "repl_diskless_sync_delay": 0, "cluster_node_timeout": 600_000}
        master, replica, spare = (
            stack.enter_context(OurNode(cluster=True, cluster_plain_port=lease.port, **directives)) for lease in leases
        )
        master.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        meet(master, replica, spare)
        replica.call("CLUSTER", "REPLICATE", master.call("CLUSTER", "MYID"))
        eventually(lambda: master.cluster_info()["cluster_state"] == "ok" and "state=online" in str(master.info()))
        yield Shard(master, replica, spare, leases[0].port)


@pytest.fixture
def plain(shard: Shard) -> Iterator[RawConnection]:
    with RawConnection(shard.port) as connection:
        connection.call("FLUSHALL")
        yield connection


def test_only_the_plain_port_hides_the_cluster(shard: Shard, plain: RawConnection) -> None:
    plain.call("RESET")
    for text in (plain.call("INFO"), plain.call("EVAL", "return redis.call('INFO')", 0)):
        info = parse_info(text)
        assert (info["redis_mode"], info["cluster_enabled"], info["tcp_port"]) == ("standalone", "0", str(shard.port))
        assert info["cluster_connections"] == "0"
    assert b"standalone" in plain.call("HELLO")
    for name, value in (("cluster-enabled", "no"), ("PORT", str(shard.port)), ("databases", "16")):
        assert plain.call("CONFIG", "GET", name) == [name.encode(), value.encode()]
    assert plain.call("REPLICAOF", "NO", "ONE") == b"OK"
    assert str(plain.ask("REPLICAOF", "127.0.0.1", shard.port)).startswith("ERR REPLICAOF not allowed")

    assert shard.master.info()["redis_mode"] == "cluster"
    assert shard.master.call("CONFIG", "GET", "cluster-databases") == [b"cluster-databases", b"16"]
    with shard.master.raw() as ordinary:
        assert str(ordinary.ask("MGET", "a", "b")).startswith("CROSSSLOT")
        assert str(ordinary.ask("SWAPDB", 0, 1)) == "ERR SWAPDB is not allowed in cluster mode"
        assert "same slot" in str(ordinary.ask("EVAL", "#!lua\nredis.call('GET', 'b')", 1, "a"))


def test_failover_names_the_port_that_has_cluster_failover(shard: Shard, plain: RawConnection) -> None:
    assert str(plain.ask("FAILOVER")).endswith("Use CLUSTER FAILOVER on the client port of a replica instead.")
    with shard.master.raw() as ordinary:
        assert "client port" not in str(ordinary.ask("FAILOVER"))


def test_a_new_node_says_that_create_takes_the_client_ports() -> None:
    with ExitStack() as stack:
        lease = lease_port()
        stack.callback(lease.release)
        stack.enter_context(OurNode(cluster=True, cluster_plain_port=lease.port))
        with RawConnection(lease.port) as connection:
            assert str(connection.reply()).endswith("See redis-cluster-cli create, which takes the client ports")


def test_every_cluster_command_is_disabled(plain: RawConnection) -> None:
    container = load_command_table("redis-7.0", is_strict=False).find(b"cluster")
    assert container is not None and container.subcommands
    requests = [
        (b"CLUSTER", name, *[b"1"] * (abs(row.arity) - 2)) for name, row in container.subcommands.items() if row.handler
    ]
    replies = {request: str(plain.ask(*request)) for request in [*requests, (b"READONLY",), (b"ASKING",)]}
    assert {request: reply for request, reply in replies.items() if reply != DISABLED} == {}


def test_writes_across_slots_and_databases_reach_replica_and_files(shard: Shard, plain: RawConnection) -> None:
    plain.call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
    plain.call("FCALL", "both", 0)
    plain.call("MULTI")
    for request in (("RENAME", "a", "d"), ("RPUSH", "ids", 1, 2), ("MSET", "w1", 9, "w2", 3), ("MOVE", "b", 3)):
        plain.call(*request)
    assert plain.call("EXEC")[1::2] == [2, 1]
    assert plain.call("EVAL", "return redis.call('SORT', 'ids', 'BY', 'w*', 'GET', 'w*', 'STORE', 'sorted')", 0) == 2
    with RawConnection(shard.port) as blocked:
        blocked.send("BLMOVE", "jobs", "taken", "LEFT", "LEFT", 0)
        eventually(lambda: shard.master.info()["blocked_clients"] == "1")
        plain.call("COPY", "sorted", "jobs", "DB", 5)
        plain.call("SWAPDB", 0, 5)
        assert blocked.reply() == b"3"
    digest = plain.call("DEBUG", "DIGEST")

    assert plain.call("WAIT", 1, 0) == 1
    in_sync(shard.master, shard.replica)  # WAIT does not cover the other client's BLMOVE.
    assert shard.replica.call("DEBUG", "DIGEST") == digest
    for load in ("LOADAOF", "RELOAD"):
        with shard.master.raw() as ordinary:
            assert ordinary.call("CLUSTER", "GETKEYSINSLOT", key_slot(b"taken"), 9) == [b"taken"]
            ordinary.call("DEBUG", load)
            assert ordinary.call("DEBUG", "DIGEST") == digest
            ordinary.call("SELECT", 5)
            assert ordinary.call("CLUSTER", "GETKEYSINSLOT", key_slot(b"sorted"), 9) == [b"sorted"]


def test_an_open_slot_ends_the_sessions_with_the_reason(shard: Shard, plain: RawConnection) -> None:
    with RawConnection(shard.port) as blocked:
        blocked.send("BLPOP", "a", 0)
        eventually(lambda: shard.master.info()["blocked_clients"] == "1")
        shard.master.call("CLUSTER", "SETSLOT", 1, "MIGRATING", shard.spare.call("CLUSTER", "MYID"))
        try:
            assert str(blocked.reply()) == str(plain.reply()) == OPEN_SLOTS.decode()
        finally:
            shard.master.call("CLUSTER", "SETSLOT", 1, "STABLE")
    assert shard.master.info()["blocked_clients"] == "0"


def test_info_and_role_name_the_plain_ports_of_replicas(shard: Shard, plain: RawConnection) -> None:
    port = shard.replica.info()["hashslot_plain_port"]
    eventually(lambda: [replica[1].decode() for replica in plain.call("ROLE")[2]] == [port])
    assert parse_info(plain.call("INFO"))["slave0"].startswith(f"ip=127.0.0.1,port={port},state=online,")
    assert int(shard.master.call("ROLE")[2][0][1]) == shard.replica.port
    assert f",port={shard.replica.port}," in shard.master.info()["slave0"]


def test_the_tools_refuse_a_node_that_cannot_follow(shard: Shard) -> None:
    def refusal(*words: str) -> str:
        result = hashslot_cli(*words)
        assert result.returncode == 1
        return result.stdout + result.stderr

    assert "is a plain port, which hides the cluster" in refusal("check", f"127.0.0.1:{shard.port}")
    with ExitStack() as stack:
        lease = lease_port()
        stack.callback(lease.release)
        small = stack.enter_context(OurNode(cluster=True, cluster_plain_port=lease.port, databases=4))
        ordinary = stack.enter_context(OurNode(cluster=True))
        lacks_port = f"{ordinary.address} has none"
        assert lacks_port in refusal("create", "--replicas", "1", "--yes", ordinary.address, small.address)
        as_replica = (shard.master.address, "--master-id", shard.master.call("CLUSTER", "MYID").decode())
        assert lacks_port in refusal("add-node", ordinary.address, *as_replica)
        assert f"{small.address} has only 4" in refusal("add-node", small.address, *as_replica)


def test_the_tools_bring_all_databases_and_take_no_slot(shard: Shard, plain: RawConnection, tmp_path: Path) -> None:
    address, spare_id = shard.master.address, shard.spare.call("CLUSTER", "MYID").decode()
    with OurNode() as source, source.raw() as old:
        for index in (0, 7):
            old.call("SELECT", index)
            old.call("MSET", "a", index, "b", index)
        digest = old.call("DEBUG", "DIGEST")
        assert hashslot_cli("import", address, "--from", source.address, "--copy").returncode == 0
    assert plain.call("DEBUG", "DIGEST") == digest

    assert hashslot_cli("backup", address, str(tmp_path / "copy")).returncode == 0
    plain.call("FLUSHALL")
    assert hashslot_cli("restore", address, str(tmp_path / "copy"), "--yes").returncode == 0
    assert plain.call("DEBUG", "DIGEST") == digest

    refused = hashslot_cli("reshard", address, "--from", "all", "--to", spare_id, "--slots", "1", "--yes")
    assert refused.returncode == 1
    assert "has a plain port, which needs one shard" in refused.stdout + refused.stderr


def test_import_from_a_url_that_names_database_0_leaves_the_other_databases_alone(
    shard: Shard, plain: RawConnection
) -> None:
    plain.call("SELECT", 7)
    plain.call("SET", "a", "target")
    with OurNode() as source, source.raw() as old:
        for index in (0, 7):
            old.call("SELECT", index)
            old.call("SET", "a", index)
        tool("import", shard.master.address, "--from", f"redis://{source.address}/0", "--replace")
    assert plain.call("GET", "a") == b"target"
    plain.call("SELECT", 0)
    assert plain.call("GET", "a") == b"0"


def test_a_restore_at_the_plain_port_gives_every_node_the_users(
    shard: Shard, plain: RawConnection, tmp_path: Path
) -> None:
    with OurNode() as source:
        source.call("ACL", "SETUSER", "restored", "on", ">word")
        tool("backup", source.address, tmp_path / "copy")
    tool("restore", f"127.0.0.1:{shard.port}", tmp_path / "copy")
    assert [node.call("ACL", "DELUSER", "restored") for node in (shard.master, shard.replica)] == [1, 1]


def test_an_atomic_migration_ends_the_sessions_before_it_copies(shard: Shard, plain: RawConnection) -> None:
    """The target would run a plain client's SORT … BY without the keys of other slots."""
    master, spare_id = shard.master, shard.spare.call("CLUSTER", "MYID")
    shard.spare.pause()
    try:
        master.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 1, 1, "NODE", spare_id)
        assert str(plain.reply()) == OPEN_SLOTS.decode()
    finally:
        master.call("CLUSTER", "CANCELSLOTMIGRATIONS")
        shard.spare.resume()

    def is_served() -> bool:
        with suppress(OSError), RawConnection(shard.port) as again:
            return again.ask("MGET", "a", "b") == [None, None]
        return False

    eventually(is_served)
