"""Tests of ``redis-cluster-cli hand-over`` under load, to redis-server and back. Clients must see no errors."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack

import pytest

from tests.support.clusters import ClusterFixture, key_slot
from tests.support.durable import DurableCluster
from tests.support.servers import KINDS, Kind, Server, hashslot_cli
from tests.support.waiting import eventually
from tests.support.writers import Account, ContinuousWriter

pytestmark = pytest.mark.real_redis

KEYS = [f"key:{number}" for number in range(600)]


def hand_over(old: Sequence[Server], new: Sequence[Server]) -> None:
    done = hashslot_cli("hand-over", "--yes", old[0].address, *(node.address for node in new))
    assert done.returncode == 0, done.stdout + done.stderr + "".join(f"--- {node}\n{node.log_text()}" for node in new)
    assert f"[OK] {len(new)} nodes replaced." in done.stdout


def start(stack: ExitStack, kind: Kind, count: int) -> list[Server]:
    return [stack.enter_context(KINDS[kind](cluster=True, cluster_node_timeout=10_000)) for _ in range(count)]


def members(nodes: Sequence[Server]) -> set[int]:
    """Return the ports of the members that all ``nodes`` know."""
    known = {line.split()[1] for node in nodes for line in node.call("CLUSTER", "NODES").decode().splitlines()}
    return {int(address.partition("@")[0].rpartition(":")[2]) for address in known}


def assert_all_written(nodes: Sequence[Server], account: Account) -> None:
    assert account.failures == []
    found: dict[str, str] = {}
    for node in nodes:
        if node.call("ROLE")[0] == b"master":
            with node.raw() as connection:
                keys = connection.call("KEYS", "*")
                values = connection.call_each(("GET", key) for key in keys)
            found.update((key.decode(), value.decode()) for key, value in zip(keys, values, strict=True))
    assert found == account.acknowledged


def test_to_the_other_kind_and_back_under_load(kind: Kind) -> None:
    other: Kind = "real" if kind == "ours" else "ours"
    with ClusterFixture(masters=3, replicas=1, kind=kind) as cluster, ExitStack() as stack:
        cluster.prevent_failovers()
        others = start(stack, other, 6)
        with ContinuousWriter([cluster.nodes[0].port], KEYS, key_slot, pause=0.001) as writer:
            writer.wait_for_writes(len(KEYS))
            hand_over(cluster.nodes, others)
            assert members(others) == {node.port for node in others}

            # The old nodes answer until they are stopped, and redirect clients to the new ones.
            for node in cluster.nodes:
                with node.raw() as connection:
                    answers = [str(connection.ask("GET", key)).rpartition(":")[2] for key in KEYS[:20]]
                assert {int(port) for port in answers} <= {one.port for one in others}
            writer.wait_for_writes(len(KEYS))
            for node in cluster.nodes:
                node.stop()

            again = start(stack, kind, 6)
            hand_over(others, again)
            writer.wait_for_writes(len(KEYS))
            account = writer.stop()
        eventually(lambda: members(again) == {node.port for node in again})
        assert_all_written(again, account)
        print(f"{account.writes} writes, longest gap {account.longest_gap:.3f} s")


def test_a_durable_shard_moves_to_new_nodes_but_not_to_redis() -> None:
    with DurableCluster() as cluster, ExitStack() as stack:
        master, replica, _ = cluster.nodes
        (foreign,) = start(stack, "real", 1)
        for words in (
            ("hand-over", "--yes", master.address, f"{replica.address}={foreign.address}"),
            ("add-node", foreign.address, master.address, "--slave"),
        ):
            done = hashslot_cli(*words)
            assert done.returncode == 1
            assert f"{foreign.address} does not support durable-writes" in done.stderr
            assert members([foreign]) == {foreign.port}

        others = start(stack, "ours", 3)
        with ContinuousWriter([master.port], KEYS, key_slot, pause=0.001) as writer:
            writer.wait_for_writes(len(KEYS))
            hand_over(cluster.nodes, others)
            writer.wait_for_writes(len(KEYS))
        for node in cluster.nodes:
            node.kill9()
        assert_all_written(others, writer.account)
        assert "has 3 of 3 members" in hashslot_cli("check", others[0].address).stdout
