"""The steps of docs/how-to/recover-from-a-safety-snapshot.md, with the files that real nodes keep."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from cluster.store.recovery.safety_snapshots import State, from_description
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.servers import OurNode, Server, hashslot_cli
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


def states(node: Server) -> list[State]:
    lines = (str(text) for name, text in node.info("persistence").items() if name.startswith("kept_file"))
    return [file.state for text in lines if (file := from_description(text))]


def follow(output: str) -> str:
    """Run the one command that an output advises, and return that command's output."""
    (line,) = (line for line in output.splitlines() if line.lstrip(" ->").startswith("redis-cluster-cli "))
    done = hashslot_cli(*shlex.split(line.lstrip(" ->"))[1:])
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def delete_file(node: Server) -> None:
    (path,) = Path(node.directory).glob("lost-writes-*.rdb")
    path.unlink()
    eventually(lambda: not states(node))


def test_keys_return_after_a_foreign_claim_on_their_slot() -> None:
    with ClusterFixture(masters=2, save="3600 1") as cluster:
        owner, claimant = cluster.prevent_failovers().nodes
        owner.call("MSET", "{b}1", 1, "{b}2", 2)
        claimant.call("CLUSTER", "SETSLOT", key_slot(b"b"), "NODE", claimant.call("CLUSTER", "MYID"))
        claimant.call("CLUSTER", "BUMPEPOCH")
        eventually(lambda: states(owner) == [State.MISSING])

        doctor = hashslot_cli("doctor", claimant.address)
        assert doctor.returncode == 1 and "has dropped writes, and lacks 2 of these keys" in doctor.stdout
        follow(follow(doctor.stdout.partition("[WARNING]")[0]))
        assert claimant.call("MGET", "{b}1", "{b}2") == [b"1", b"2"]
        delete_file(owner)
        assert hashslot_cli("doctor", claimant.address).returncode == 0


def test_keys_return_after_a_replicaof_in_the_wrong_direction() -> None:
    with OurNode() as empty, OurNode(save="3600 1") as full:
        full.call("MSET", "a", 1, "b", 2)
        full.call("REPLICAOF", "127.0.0.1", empty.port)
        eventually(lambda: states(full) == [State.MISSING])

        follow(hashslot_cli("lost-writes", full.address).stdout)
        assert empty.call("MGET", "a", "b") == [b"1", b"2"]
        delete_file(full)
