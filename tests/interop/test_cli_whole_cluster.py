"""``doctor`` and ``shutdown`` with running nodes of Hashslot and Redis."""

from __future__ import annotations

import contextlib
import io
import json
import shlex
import subprocess

import pytest

from tests.support.clusters import ClusterFixture, key_slot
from tests.support.durable import DurableCluster
from tests.support.writers import ContinuousWriter
from tools.redis_cluster_cli import main

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return {} end)"


def tool(*words: str) -> str:
    """Run the CLI in this process, and return its standard output."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = main(words)
    assert status == 0, output.getvalue()
    return output.getvalue()


def repair(command: str) -> None:
    program, *words = shlex.split(command)
    if program == "redis-cli":
        assert subprocess.run([program, *words], capture_output=True, text=True, check=True).stdout == "OK\n"
    else:
        tool(*words)


def differences(cluster: ClusterFixture) -> list[dict[str, list[str]]]:
    output = tool("-u", f"redis://{cluster.nodes[0].address}", "doctor", "--json")
    return [finding for finding in json.loads(output)["findings"] if finding["nodes"]]


@pytest.mark.slow
def test_the_advice_repairs_the_cluster_and_a_stop_keeps_all() -> None:
    with ClusterFixture(2, 1, ["ours", "real", "ours", "real"]) as cluster:
        ours, real = cluster.prevent_failovers().nodes[:2]
        ours.call("CONFIG", "SET", "notify-keyspace-events", "K$")
        ours.call("FUNCTION", "LOAD", LIBRARY)
        real.call("ACL", "SETUSER", "app$1", "on", ">secret", "~a:*", "+@read", "-keys", "(~b +set)")
        found = differences(cluster)
        assert len(found) == 5  # Also the unsaved settings of both Hashslot nodes.
        for finding in found:
            for command in finding["commands"]:
                repair(f"{command} --yes" if " copy-config " in command else command)
        assert differences(cluster) == []
        assert ours.call("AUTH", "app$1", "secret") == b"OK"
        assert "user app$1 on" in (ours.directory / "redis.conf").read_text()

        before = cluster.role_map(ours)
        with ContinuousWriter([ours.port, real.port], map(str, range(20)), key_slot, pause=0.002) as writer:
            writer.wait_for_writes(20)
            tool("shutdown", real.address, "--yes")
            assert [node.wait_exit() for node in cluster.nodes] == [0] * 4
        for node in reversed(cluster.nodes):
            node.start(wait=False)
        for node in cluster.nodes:
            node.wait_ready()
        cluster.wait_ok()
        assert cluster.role_map(ours) == before
        for key, value in writer.account.acknowledged.items():
            stored = cluster.master_of(key_slot(key.encode())).call("GET", key)
            assert stored.decode() in (value, writer.account.uncertain.get(key))


@pytest.mark.slow
def test_a_durable_shard_remembers_that_the_whole_cluster_has_stopped() -> None:
    with DurableCluster(replicas=1, save='""') as cluster:
        master = cluster.elected()
        master.call("SET", "k", "kept")
        tool("shutdown", master.address, "--yes")
        for node in cluster.nodes:
            assert node.wait_exit() == 0
            assert ";all:" in (node.directory / "nodes.conf").read_text()
            node.start(wait=False)
        assert cluster.elected() is master
        assert master.call("GET", "k") == b"kept"
