"""Members of real processes whose files are new, cut off or wrong, or that cannot run a command of their master."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.slots.hashing import key_slot
from tests.support.clusters import NOT_YET, ClusterFixture
from tests.support.durable import DurableCluster
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError, encode
from tests.support.writers import ContinuousWriter

pytestmark = pytest.mark.release  # In CI, the simulator checks this.

HIDE = "redis.set_repl(redis.REPL_NONE) redis.call('SET', KEYS[1], 'hidden')"


def wait_for_field(node: Server, name: str, value: str) -> None:
    eventually(lambda: node.cluster_info().get(name) == value, ignore=NOT_YET, message=node.log_text)


def restart_with(node: Server, tail: bytes) -> None:
    """Kill a node, append bytes to its append-only file, and start it."""
    directory = Path(node.call("CONFIG", "GET", "dir")[1].decode(), "appendonlydir")
    node.kill9()
    with max(directory.glob("*.incr.aof"), key=lambda path: path.stat().st_mtime_ns).open("ab") as file:
        file.write(tail)
    node.restart()


@pytest.mark.slow
def test_durable_writes_survive_kill_of_all_members_with_default_settings() -> None:
    with DurableCluster() as cluster:
        assert cluster.nodes[0].call("SET", "order", "paid") == b"OK"
        for step in (Server.kill9, Server.start):
            for node in cluster.nodes:
                step(node)
        cluster.wait_in_sync()
        assert [node.call("DBSIZE") for node in cluster.nodes] == [1] * 3


@pytest.mark.slow
def test_two_members_keep_all_acknowledged_writes_if_the_only_one_that_has_them_has_a_torn_aof() -> None:
    with DurableCluster(cluster_node_timeout=3000) as cluster:
        master, torn, lagging = cluster.nodes
        lagging.kill9()
        with ContinuousWriter([master.port], [f"k{number}" for number in range(10_000)], key_slot) as writer:
            writer.wait_for_writes(300)
            master.kill9()
        restart_with(torn, b"*3\r\n$3\r\nSET\r\n$1")
        lagging.restart()

        assert cluster.elected() is torn and "Truncating the AOF" in torn.log_text()
        acknowledged = writer.account.acknowledged
        assert {key: torn.call("GET", key).decode() for key in acknowledged} == acknowledged


@pytest.mark.slow
def test_files_and_commands_that_fail_cost_no_write() -> None:
    with DurableCluster() as cluster:
        master, first, second = cluster.nodes
        master.call("MSET", "{k}text", "a", "{k}other", "b")

        # The replicas never get the hidden write, so RENAME fails there: alone, and then inside MULTI.
        rename = "redis.call('RENAME', KEYS[1], KEYS[2])"
        for count, script in enumerate((rename, f"{rename} redis.call('APPEND', KEYS[2], '')"), 1):
            master.call("EVAL", HIDE, "1", "{k}hidden")
            with master.raw() as writer:
                writer.sendall(encode("EVAL", script, "2", "{k}hidden", f"{{k}}renamed{count}"))
                for node in (first, second):
                    eventually(lambda node=node, count=count: node.log_text().count("'rename' of my master") == count)
            cluster.wait_in_sync()
            assert first.call("DBSIZE") == second.call("DBSIZE") == master.call("DBSIZE")

        for node in (master, second):
            node.pause()
        restart_with(first, encode("INCR", "{k}text"))
        wait_for_field(first, "durable_failed_command", "incr")
        assert first.cluster_info()["durable_position"] == "none"
        for node in (master, second):
            node.resume()
        cluster.wait_in_sync()
        assert "durable_failed_command" not in first.cluster_info()


@pytest.mark.release  # In CI, the simulator checks this.
def test_a_start_with_a_wrong_setting_leaves_the_position_in_the_file() -> None:
    directives = {"appendonly": "yes", "appendfsync": "always", "compatible_with": "valkey-9.1"}
    with DurableCluster(1, 1, cluster_databases=2, **directives) as cluster:
        master, replica = cluster.nodes
        master.call("SET", "k", "1")
        master.call("COPY", "k", "k", "DB", 1)
        for node in (replica, master):
            node.kill9()
        for node in cluster.nodes:
            node.directives["cluster-databases"] = 1
            node.restart()
            wait_for_field(node, "durable_failed_command", "copy")
            assert node.cluster_info()["durable_position"] == "none"
            node.kill9()
            node.directives["cluster-databases"] = 2
        for node in cluster.nodes:
            node.restart()
            assert node.cluster_info()["durable_position"] != "none"
            node.pause()  # After an election, the other member would have no position while it loads a snapshot.
        for node in cluster.nodes:
            node.resume()
        with cluster.elected().raw() as client:
            client.call("SELECT", 1)
            assert client.call("GET", "k") == b"1"


def test_a_replica_that_failed_a_command_earlier_joins_with_a_snapshot() -> None:
    with ClusterFixture(1, 1, repl_diskless_sync_delay=0) as cluster:
        master, replica = cluster.prevent_failovers().nodes
        master.call("EVAL", HIDE, "1", "{k}hidden")
        master.call("RENAME", "{k}hidden", "{k}shown")
        eventually(lambda: "CRITICAL" in replica.log_text())
        master.call("CONFIG", "SET", "durable-writes", "yes")
        wait_for_field(replica, "durable_state", "ok")
        assert replica.call("DBSIZE") == 1


def test_a_member_without_a_position_does_not_replace_its_old_file() -> None:
    with DurableCluster(1, 1, appendonly="yes", appendfsync="always") as cluster:
        master, replica = cluster.nodes
        master.call("EVAL", HIDE, "1", "{k}hidden")
        master.call("CONFIG", "SET", "rdb-key-save-delay", "30000000")  # The next snapshot does not arrive.
        with master.raw() as writer:
            writer.send("RENAME", "{k}hidden", "{k}shown")
            wait_for_field(replica, "durable_failed_command", "rename")
            with pytest.raises(ReplyError, match="keeps its append only file"):
                replica.call("BGREWRITEAOF")


@pytest.mark.ci
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_replicas_that_load_a_snapshot_survive_the_end_of_their_master_and_their_own(load: str) -> None:
    keys = [f"{{k}}{number}" for number in range(300)]
    with DurableCluster(appendonly="yes", appendfsync="always", repl_diskless_load=load) as cluster:

        def kill_during_loads(master: Server) -> list[Server]:
            """Kill the master while all replicas load its snapshot, and return the replicas."""
            replicas = [node for node in cluster.nodes if node is not master]
            for node in replicas:
                node.call("CONFIG", "SET", "key-load-delay", 200_000)  # A minute, unless the test shortens it.
            master.call("CONFIG", "SET", "repl-diskless-sync", "no")  # No replica waits for the load of the other.
            master.call("DEBUG", "CHANGE-REPL-ID")
            eventually(lambda: all(node.info("persistence")["loading"] == "1" for node in replicas))
            master.kill9()
            return replicas

        former = cluster.nodes[0]
        former.call("MSET", *[word for key in keys for word in (key, "kept")])
        replicas = kill_during_loads(former)
        for node in replicas:
            node.call("CONFIG", "SET", "key-load-delay", 0)
        successor = cluster.elected(replicas)
        assert successor.call("MGET", *keys) == [b"kept"] * len(keys)
        assert successor.call("INCR", "{k}count") == 1
        former.restart()
        cluster.wait_in_sync()

        replicas = kill_during_loads(cluster.elected())
        for step in (Server.kill9, Server.restart):
            for node in replicas:
                step(node)
        assert cluster.elected(replicas).call("MGET", "{k}count", *keys) == [b"1"] + [b"kept"] * len(keys)
