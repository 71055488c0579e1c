"""``doctor`` and ``shutdown`` with running nodes of Hashslot and Redis."""

from __future__ import annotations

import json
import shlex
import subprocess

import pytest

from tests.support.clusters import ClusterFixture, key_slot
from tests.support.servers import hashslot_cli
from tests.support.writers import ContinuousWriter

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return {} end)"


def mend(command: str) -> None:
    program, *words = shlex.split(command)
    if program == "redis-cli":
        assert subprocess.run([program, *words], capture_output=True, text=True, check=True).stdout == "OK\n"
    else:
        done = hashslot_cli(*words)
        assert done.returncode == 0, done.stdout + done.stderr


def differences(cluster: ClusterFixture) -> list[dict[str, list[str]]]:
    done = hashslot_cli("-u", f"redis://{cluster.nodes[0].address}", "doctor", "--json")
    return [finding for finding in json.loads(done.stdout)["findings"] if finding["nodes"]]


@pytest.mark.slow
def test_the_advice_mends_the_cluster_and_a_stop_keeps_all() -> None:
    with ClusterFixture(2, 1, ["ours", "real", "ours", "real"], cluster_node_timeout=30_000) as cluster:
        ours, real = cluster.nodes[:2]
        ours.call("CONFIG", "SET", "notify-keyspace-events", "K$")
        ours.call("FUNCTION", "LOAD", LIBRARY)
        real.call("ACL", "SETUSER", "app$1", "on", ">secret", "~a:*", "+@read", "-keys", "(~b +set)")
        found = differences(cluster)
        assert len(found) == 3
        for finding in found:
            for command in finding["commands"]:
                mend(command)
        assert differences(cluster) == []
        assert (
            ours.call("AUTH", "app$1", "secret") == b"OK"
            and "user app$1 on" in (ours.directory / "redis.conf").read_text()
        )

        before = cluster.role_map(ours)
        with ContinuousWriter([ours.port, real.port], map(str, range(20)), key_slot, pause=0.002) as writer:
            done = hashslot_cli("shutdown", real.address, "--yes")
            assert done.returncode == 0, done.stdout + done.stderr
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
