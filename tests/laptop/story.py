"""The tests of an application on a laptop. test_story.py runs them in a Python without Linux."""

from __future__ import annotations

import asyncio
import os
import selectors
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
import redis.asyncio
import trio

import hashslot
from hashslot.ports import lease_ports
from tests.support.waiting import eventually

HOST = "127.0.0.1"


def cli(*words: str) -> str:
    command = [sys.executable, "-m", "redis_cluster_cli", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    return done.stdout


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((HOST, port)) == 0


def test_this_is_not_linux() -> None:
    with pytest.raises(FileNotFoundError):
        Path("/proc/self/stat").read_text()


def test_event_loops_use_kqueue() -> None:
    async def backend() -> str:
        return trio.lowlevel.current_statistics().io_statistics.backend

    assert trio.run(backend) == "kqueue"
    assert selectors.DefaultSelector is selectors.KqueueSelector


def test_a_node_is_spawned(hashslot_node: hashslot.Node) -> None:
    pid = str(hashslot_node.nodes[0].pid)
    command = ["cat", f"/proc/{pid}/cmdline"] if os.uname().sysname == "Linux" else ["ps", "-ww", "-p", pid]
    assert b"cluster.node.__main__" in subprocess.check_output(command)


def test_a_node_sends_more_than_a_socket_holds(hashslot_node: hashslot.Node) -> None:
    client, value = hashslot_node.client(), bytes(8 << 20)
    client.set("large", value)
    assert client.get("large") == value


def test_lua_json_and_search(hashslot_node: hashslot.Node) -> None:
    call = hashslot_node.call
    call("FT.CREATE", "orders", "ON", "JSON", "SCHEMA", "$.state", "AS", "state", "TEXT")
    call("EVAL", "redis.call('JSON.SET', KEYS[1], '$', cjson.encode({state = 'shipped'}))", 1, "order:17")
    assert call("FT.SEARCH", "orders", "shipped", "NOCONTENT") == [1, b"order:17"]


def test_a_node_saves_and_stops_and_its_files_are_loaded(tmp_path: Path) -> None:
    ports = lease_ports(1, HOST)
    settings = f"--port {ports[0]} --bind {HOST} --appendonly yes --appendfsync always --server_cpulist 0 --logfile log"
    command = [sys.executable, "-m", "cluster.node", *settings.split()]
    with subprocess.Popen(command, cwd=tmp_path) as node, redis.Redis(HOST, ports[0]) as client:
        try:
            eventually(lambda: node.poll() is not None or is_listening(ports[0]))
            eventually(client.ping, ignore=(redis.BusyLoadingError,))
            client.set("order:17", "paid")
            for start, job, status in (
                (client.bgsave, "rdb_bgsave_in_progress", "rdb_last_bgsave_status"),
                (client.bgrewriteaof, "aof_rewrite_in_progress", "aof_last_bgrewrite_status"),
            ):
                start()
                eventually(lambda job=job: not client.info()[job])
                assert client.info()[status] == "ok"
            client.config_set("appendfsync", "everysec")
            client.set("order:18", "open")
            assert client.execute_command("WAITAOF", 1, 0, 0) == [1, 0]
            assert client.memory_purge()
            info = client.info("everything")
            assert info["used_memory"] < info["used_memory_rss"] < 1 << 30
            assert info["multiplexing_api"] == "kqueue"
        finally:
            node.send_signal(signal.SIGTERM)
    ports.release()
    assert node.returncode == 0
    assert "Traceback" not in (tmp_path / "log").read_text()
    assert b"order:17" in (tmp_path / "dump.rdb").read_bytes()
    files = tmp_path / "appendonlydir"
    with hashslot.Node(directives={"appendonly": "yes"}) as servers:
        stopped = servers.kill()
        (stopped.directory / files.name).rename(tmp_path / "empty")
        files.rename(stopped.directory / files.name)
        servers.restart(stopped)
        assert servers.client().mget("order:17", "order:18") == [b"paid", b"open"]


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_a_new_replica_gets_all_data(hashslot_node: hashslot.Node, diskless: str) -> None:
    master = hashslot_node.client()
    master.config_set("repl-diskless-sync", diskless, "repl-diskless-sync-delay", 0)
    master.set("order:17", "paid")
    with hashslot.Node() as replica:
        replica.call("REPLICAOF", HOST, hashslot_node.nodes[0].port)
        eventually(lambda: replica.nodes[0].info("replication")["master_link_status"] == "up")
        master.set("order:18", "open")
        assert master.wait(1, 0) == 1
        assert replica.client().mget("order:17", "order:18") == [b"paid", b"open"]


def test_a_node_stops_listening_and_listens_again(hashslot_node: hashslot.Node) -> None:
    (node,) = hashslot_node.nodes
    hashslot_node.refuse_connections()
    assert not is_listening(node.port)
    hashslot_node.heal()
    assert node.client().ping()
    assert node.call("CONFIG", "SET", "bind", f"{HOST} -::1") == b"OK"
    with pytest.raises(hashslot.ReplyError):
        node.call("CONFIG", "SET", "bind", f"{HOST} {HOST}")
    assert node.client().ping()


def test_a_cluster_outlives_a_master(hashslot_cluster: hashslot.Cluster) -> None:
    client = hashslot_cluster.client()
    client.set("order:17", "paid")
    hashslot_cluster.wait_for_replicas()
    assert "All 16384 slots covered" in cli("check", hashslot_cluster.addresses[0])
    lost = hashslot_cluster.kill(hashslot_cluster.master_of("order:17"))
    assert hashslot_cluster.master_of("order:17") is not lost
    assert client.get("order:17") == b"paid"


def test_sentinels_replace_a_master(hashslot_sentinel: hashslot.Sentinel) -> None:
    client = hashslot_sentinel.client()
    client.set("order:17", "paid")
    hashslot_sentinel.wait_for_replicas()
    hashslot_sentinel.kill(hashslot_sentinel.master)
    hashslot_sentinel.wait_until_ok()
    assert hashslot_sentinel.master.name.startswith("replica")
    assert hashslot_sentinel.client().get("order:17") == b"paid"


def test_a_durable_shard_serves_all_plain_ports_after_a_failover(hashslot_shard: hashslot.Shard) -> None:
    hashslot_shard.client().set("order:17", "paid")
    hashslot_shard.fail_over()
    assert [redis.from_url(url).get("order:17") for url in hashslot_shard.urls] == [b"paid"] * 3


@hashslot.simulate(seeds=1)
def test_an_asyncio_application_is_simulated(world: hashslot.World) -> None:
    async def echo() -> bytes:
        while True:
            try:
                return await redis.asyncio.Redis().echo("hello")
            except redis.RedisError:
                await asyncio.sleep(1)

    def application() -> Iterator[bytes]:
        yield asyncio.run(echo())

    assert list(world.run(application)) == [b"hello"]


def test_the_command_line_runs_a_program_beside_a_server() -> None:
    program = "import os, redis; print(redis.from_url(os.environ['REDIS_URL']).ping())"
    assert cli("run", "--single", "--", sys.executable, "-c", program).split()[-1] == "True"
