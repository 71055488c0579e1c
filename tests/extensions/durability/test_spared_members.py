"""The real CLI and the members whose writes a takeover has spared."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.records import FenceReason
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import Node
from tests.extensions.durability.harness import TIMEOUT_MS, ShardHarness
from tests.extensions.durability.test_takeover import taken_over_by_laggards, written

pytestmark = pytest.mark.slow


def with_superseded_member() -> tuple[ShardHarness, Node, Node]:
    """Return a shard, the only running node that has the write 1, and the initiator, which serves."""
    shard = taken_over_by_laggards(5, 2)
    fuller, initiator = shard.nodes[1], shard.nodes[-1]
    shard.until(initiator.admits_clients)
    written(shard, initiator, 2)
    fuller.start()
    shard.until(lambda: not fuller.is_starting and fuller.shard.fence_reason is FenceReason.SUPERSEDED)
    shard.run(TIMEOUT_MS)
    return shard, fuller, initiator


def refusal(shard: ShardHarness, *words: str) -> str:
    """Run the tool, which must fail. Return its output as one line."""
    tool = shard.world.cli
    assert tool.call(*words) == 1, tool.lines
    shard.run(TIMEOUT_MS)
    return " ".join(" ".join(tool.lines).split())


@pytest.mark.ci
def test_no_command_empties_a_superseded_member() -> None:
    shard, fuller, initiator = with_superseded_member()

    for command, nodes in (("del-node", (initiator, fuller)), ("replicate", (fuller, initiator))):
        text = refusal(shard, command, *map(contact, nodes))

        assert "may have writes that its master lacks. Nothing was changed" in text, command
        assert shard.values(fuller) == [1] and fuller.node_id in initiator.state.nodes, command


def test_hand_over_makes_no_replica_of_a_superseded_member() -> None:
    shard, fuller, initiator = with_superseded_member()
    for node in (initiator, shard.nodes[3], fuller):
        for lost in (shard.nodes[0], shard.nodes[2]):
            shard.forget(node, lost)

    assert "Nothing was changed" in refusal(
        shard, "hand-over", contact(initiator), f"{contact(initiator)}={contact(fuller)}"
    )


@pytest.mark.parametrize("remedy", ["stop", "reset"])
def test_del_node_removes_a_superseded_member_after_either_remedy(remedy: str) -> None:
    shard, fuller, initiator = with_superseded_member()
    fuller.kill() if remedy == "stop" else fuller.command("CLUSTER", "RESET")

    shard.world.cli.call("del-node", contact(initiator), fuller.node_id)

    assert fuller.node_id not in initiator.state.nodes


@pytest.mark.ci
def test_del_node_spares_a_fuller_member_that_has_not_heard_of_the_takeover() -> None:
    shard = taken_over_by_laggards(5, 2)
    fuller, initiator = shard.nodes[1], shard.nodes[-1]
    shard.until(initiator.admits_clients)
    written(shard, initiator, 2)
    shard.cut(fuller)
    fuller.start()
    shard.until(lambda: not fuller.is_starting)

    assert "may have writes that no other node has" in refusal(shard, "del-node", contact(initiator), contact(fuller))

    assert shard.values(fuller) == [1]


@pytest.mark.ci
def test_del_node_of_the_lost_master_gives_its_fuller_replica_no_other_master() -> None:
    shard = taken_over_by_laggards(3, 1)
    lost, fuller, initiator = shard.nodes
    fuller.start()
    shard.until(lambda: fuller.has_logged("with less data than I have"))
    shard.run(TIMEOUT_MS)

    text = refusal(shard, "del-node", contact(initiator), lost.node_id)

    assert f"{contact(fuller)} has more data than the node that has taken over" in text
    assert shard.values(fuller) == [1]


@pytest.mark.ci
def test_the_cli_advises_to_empty_a_superseded_member_only_while_its_master_serves() -> None:
    shard, fuller, initiator = with_superseded_member()
    for command in ("check", "doctor"):
        assert "CLUSTER REPLICATE" in refusal(shard, command, contact(fuller)), command

    initiator.kill()

    for command in ("check", "doctor"):
        text = refusal(shard, command, contact(fuller))
        assert "repair the shard of its master" in text and "CLUSTER REPLICATE" not in text and "RESET" not in text
