"""Tests of the words with which the member ME explains that it cannot serve."""

from __future__ import annotations

import pytest

from cluster.extensions.bootstrap.node_info import NodeInfo
from cluster.extensions.bootstrap.outages import cause_of_outage
from cluster.gossip.nodes import ClusterHealth
from cluster.gossip.state import Backup
from tests.extensions.bootstrap.harness import NodeHarness, answer, empty, member, record_of


@pytest.mark.parametrize(
    ("members", "node_info", "words"),
    [
        ("am", None, "its name does not resolve yet"),
        ("am", member("a"), "its name does not resolve yet"),
        ("am", empty("z", at="a"), "another node answers there"),
        ("m", None, "it is not in cluster-members"),
    ],
)
def test_a_member_names_the_unresponsive_masters_with_slots(
    members: str, node_info: NodeInfo | None, words: str
) -> None:
    node = NodeHarness(members)
    node.state.assign_slots(1, node.peer("a"))
    node.peer("b")
    contacts = node.discovery().contacts
    if node_info is not None:
        contacts["a:1"].answer = answer(node_info)

    assert cause_of_outage(node.ctx, record_of("abm"), contacts) == f"no answer from master a:1 ({words})"


def test_a_member_names_the_unresponsive_nodes_of_its_shard() -> None:
    node = NodeHarness()
    peer = node.peer("a")
    node.state.turn_into_replica(peer)
    node.state.set_replica_of(peer, node.state.myself)

    assert cause_of_outage(node.ctx, record_of("am"), {}).startswith("no answer from replica a:1")


@pytest.mark.parametrize(
    ("health", "slots", "backup", "words"),
    [
        (ClusterHealth.OK, 16384, Backup.NONE, ""),
        (ClusterHealth.FAIL, 16380, Backup.NONE, "4 slots have no master"),
        (ClusterHealth.FAIL, 16384, Backup.SURE, "this node has started from a backup"),
        (ClusterHealth.FAIL, 16384, Backup.NONE, "waiting for the masters to confirm"),
    ],
)
def test_the_causes_while_all_nodes_answer(health: ClusterHealth, slots: int, backup: Backup, words: str) -> None:
    node = NodeHarness()
    node.state.assign_slots(2**slots - 1, node.heard("a"))
    node.state.set_health(health)
    node.state.restart.backup = backup

    cause = cause_of_outage(node.ctx, record_of("am"), {})

    assert cause.startswith(words) and bool(cause) == bool(words)
