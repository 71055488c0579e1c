"""A running replica on which a command of its master has failed, as its clients, sub-replicas and the CLI see it."""

from __future__ import annotations

from pathlib import Path

import pytest

from checks.tool_faults.tool import run_cli
from tests.support.clusters import ClusterFixture
from tests.support.replication import Start, follow, in_sync, link_is, replication
from tests.support.servers import Kind, Server, eventually
from tests.support.wire import ReplyError

pytestmark = [pytest.mark.slow, pytest.mark.real_redis]


def skip_a_write(master: Server, replica: Server) -> None:
    master.call("DEBUG", "REPLICATE", "NOSUCH", "k")
    eventually(lambda: "NOSUCH" in replica.log_text().upper())


def assert_refuses_reads(replica: Server) -> None:
    with pytest.raises(ReplyError, match=r"^MASTERDOWN .*replica_failed_command"):
        replica.call("GET", "k")


def assert_names_the_cause(*words: str) -> None:
    ending = run_cli(list(words))
    assert ending.status == 1 and "could not run the command NOSUCH" in ending.out + ending.err, ending


@pytest.mark.parametrize("program", ["ours", "real"])
def test_a_promotion_keeps_the_writes_after_the_failed_command(start: Start, program: Kind) -> None:
    master, replica = (start(program, repl_diskless_sync_delay=0) for _ in range(2))
    follow(replica, master)
    skip_a_write(master, replica)
    with master.raw() as client:
        acknowledged = [client.call("INCR", "count") for _ in range(500)][-1]
    in_sync(master, replica)

    master.kill9()
    replica.call("REPLICAOF", "NO", "ONE")

    assert int(replica.call("GET", "count")) == acknowledged


def test_the_refusal_reaches_sub_replicas_and_ends_with_a_full_sync(start: Start, tmp_path: Path) -> None:
    master, replica, below = (start("ours", repl_diskless_sync_delay=0) for _ in range(3))
    follow(replica, master)
    skip_a_write(master, replica)
    follow(below, replica)
    master.call("SET", "k", "v")
    eventually(lambda: below.call("DBSIZE") == 1)
    assert_refuses_reads(replica)
    assert_refuses_reads(below)

    assert_names_the_cause("compare", master.address, "--replicas")
    assert_names_the_cause("compare", replica.address, master.address)
    assert "is not a master" in str(run_cli(["backup", replica.address, str(tmp_path / "backup")]))

    master.call("DEBUG", "CHANGE-REPL-ID")
    master.call("CLIENT", "KILL", "TYPE", "replica")
    for server in (replica, below):
        eventually(lambda server=server: server.call("GET", "k") == b"v", ignore=(ReplyError,))  # type: ignore[misc]


def test_import_refuses_an_incomplete_source(start: Start) -> None:
    master, replica = (start("ours", repl_diskless_sync_delay=0) for _ in range(2))
    follow(replica, master)
    skip_a_write(master, replica)

    with ClusterFixture(masters=1) as cluster:
        assert_names_the_cause("import", cluster.nodes[0].address, "--from", replica.address, "--copy")


def test_a_cluster_replica_sends_its_readers_to_the_master_until_it_is_promoted() -> None:
    with ClusterFixture(masters=1, replicas=1) as cluster:
        master, replica = cluster.nodes
        master.call("FT.CREATE", "index", "SCHEMA", "t", "TEXT")
        master.call("SET", "k", "v")
        in_sync(master, replica)
        with replica.raw() as reader, replica.raw() as waiting:
            reader.call("READONLY")
            waiting.call("READONLY")
            assert reader.call("GET", "k") == b"v"
            waiting.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
            eventually(lambda: replica.info("clients")["blocked_clients"] == "1")
            master.call("DEBUG", "REPLICATE", "HSET", "only-on-the-replica", "t", "text")
            skip_a_write(master, replica)

            for reply in (reader.ask("GET", "k"), waiting.reply()):
                assert str(reply).startswith("MOVED") and str(reply).endswith(master.address)
            assert reader.call("FT.SEARCH", "index", "*") == [0]
            assert str(reader.ask("KEYS", "*")).startswith("MASTERDOWN")
        for command in (["check"], ["doctor"], ["compare", "--replicas"]):
            assert_names_the_cause(*command, master.address)

        replica.call("SAVE")
        replica.kill9()
        replica.start()
        link_is(replica, "up")
        assert replication(replica)["replica_failed_command"] == "nosuch"
        with pytest.raises(ReplyError, match=r"^MASTERDOWN"):
            replica.call("KEYS", "*")

        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        eventually(lambda: replica.call("GET", "k") == b"v", ignore=(ReplyError,))
