"""Indexes of real nodes: through files, on replicas, and while slots move."""

from __future__ import annotations

import contextlib
import io
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials, connect
from cluster.admin.errors import Refused
from cluster.admin.membership.hand_over_differences import Pair, _lost_indexes
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import person_at
from tests.support.loading import saved, tool
from tests.support.replication import Start, follow, in_sync
from tests.support.servers import Server, eventually

CREATE = ("FT.CREATE", "an index\n", "PREFIX", 2, "d:", "", "STOPWORDS", 0, "SCHEMA", "t", "TAG")


def define(node: Server) -> None:
    node.call("HSET", "d:1", "t", "x", "n", 1)
    node.call(*CREATE)
    node.call("FT.ALIASADD", "i", CREATE[1])
    node.call("FT.ALTER", "i", "SCHEMA", "ADD", "n", "NUMERIC")


def count(node: Server) -> int:
    return node.call("FT.SEARCH", "i", "@t:{x} @n:[1 1]", "LIMIT", 0, 0)[0]


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_definitions_outlast_the_append_only_file_and_its_rewrite(start: Start, preamble: str) -> None:
    node = start("ours", appendonly="yes", aof_use_rdb_preamble=preamble)
    define(node)
    node.restart()
    assert count(node) == 1
    node.call("BGREWRITEAOF")
    eventually(lambda: node.info("persistence")["aof_rewrite_in_progress"] == "0")
    node.call("HSET", "d:2", "t", "x", "n", 1)
    node.restart()
    assert count(node) == 2


@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_a_replica_has_the_indexes_of_its_master(start: Start, load: str) -> None:
    master = start("ours", repl_diskless_sync_delay=0)
    replica = start("ours", repl_diskless_load=load)
    define(master)
    define(replica)
    replica.call("HSET", "d:own", "t", "x", "n", 1)
    replica.call("FT.CREATE", "own", "SCHEMA", "t", "TAG")
    follow(replica, master)
    assert (count(replica), len(replica.call("FT._LIST"))) == (1, 1)

    master.call("EVAL", "for n = 1, 300 do redis.call('HSET', 'd:' .. n, 't', 'x', 'n', 1) end", 0)
    in_sync(master, replica)
    assert count(replica) == 300

    master.call("FT.DROPINDEX", "i", "DD")
    in_sync(master, replica)
    assert (replica.call("DBSIZE"), replica.call("FT._LIST")) == (0, [])


@pytest.mark.newer_servers
def test_a_snapshot_with_definitions_loads_here_and_in_other_servers(start: Start) -> None:
    node = start("ours")
    define(node)
    node.call("SAVE")
    node.restart()
    assert count(node) == 1
    for kind in ("redis-8.0", "valkey-9.1"):
        other = start(kind, enable_debug_command="yes")
        shutil.copy(node.directory / "dump.rdb", other.directory)
        other.call("DEBUG", "RELOAD", "NOSAVE")
        assert other.call("DBSIZE") == 1


def test_an_import_reports_the_indexes_that_its_user_may_not_list(start: Start) -> None:
    source, target = start("ours"), start("ours")
    source.call("ACL", "SETUSER", "default", "resetkeys", "~shop:*", "-@search")
    assert "Left out" not in tool("import", target.address, "--from", source.address, "--copy")
    source.call("ACL", "SETUSER", "default", "allkeys", "+@search")
    source.call("FT.CREATE", "bank", "PREFIX", 1, "bank:", "SCHEMA", "t", "TAG")

    for rules in (("resetkeys", "~shop:*"), ("allkeys", "-@search")):
        source.call("ACL", "SETUSER", "default", *rules)
        with pytest.raises(Refused, match="were skipped"):
            tool("import", target.address, "--from", source.address, "--copy", out=(out := io.StringIO()))
        assert "may not list all search indexes" in out.getvalue()


@pytest.mark.parametrize("job", ["import", "restore"])
def test_indexes_arrive_together_with_keys_of_another_database(start: Start, job: str, tmp_path: Path) -> None:
    source, target = start("ours"), start("ours")
    define(source)
    source.call("COPY", "d:1", "other", "DB", 3)

    if job == "import":
        tool("import", target.address, "--from", source.address, "--all-databases")
    else:
        tool("restore", target.address, saved(source, tmp_path / "one.rdb"), "--replace", "--yes")

    eventually(lambda: count(target) == 1)
    assert b"db3:keys=1" in target.call("INFO", "keyspace")


def test_a_hand_over_without_the_list_of_indexes_needs_two_nodes_that_can_search(start: Start) -> None:
    servers = start("ours"), start("ours"), start("ours", strict_compatibility="yes")
    servers[0].call(*CREATE)
    servers[0].call("ACL", "SETUSER", "default", "resetkeys")
    with contextlib.ExitStack() as stack:
        links = [connect(Address("127.0.0.1", server.port), Credentials()) for server in servers]
        old, able, unable = (SimpleNamespace(link=stack.enter_context(contextlib.closing(link))) for link in links)
        context = person_at(ModelCluster()).context
        assert list(_lost_indexes(context, Pair(old, able, old, is_linked=False), [])) == []
        assert "may lack search indexes" in next(_lost_indexes(context, Pair(old, unable, old, is_linked=False), []))
