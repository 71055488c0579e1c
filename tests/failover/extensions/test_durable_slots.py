"""Commands about slots that would give a durable shard's slot a second owner."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.gossip.nodes import ClusterHealth, Condition, NodeFlags
from cluster.gossip.wire.messages import MessageType
from tests.support.engines import EngineHarness


@pytest.fixture
def node() -> EngineHarness:
    """Return a master with slot 0, beside the durable shard of "a" and "b" with the slots 2 and 3."""
    node = EngineHarness(slots=[0], epoch=1)
    master = node.peer("a", slots=[2, 3], epoch=2)
    for member in (master, node.peer("b", of=master)):
        node.hear(member, MessageType.PONG, condition=Condition.IS_DURABLE)
    return node


@pytest.mark.parametrize(("slot", "action"), [(0, b"migrating"), (2, b"importing")])
def test_setslot_migrating_or_importing_is_refused_if_the_other_node_is_in_a_durable_shard(
    node: EngineHarness, slot: int, action: bytes
) -> None:
    with pytest.raises(CommandError, match=r"redis-cluster-cli reshard or CLUSTER MIGRATESLOTS.*durable-writes no"):
        node.engine.operations.admit_set_slot(slot, action, node.find("a"))


def test_setslot_with_a_durable_shard_is_allowed_for_an_already_migrating_slot_or_leftover_keys(
    node: EngineHarness,
) -> None:
    node.state.set_migrating(0, node.find("a"))
    node.data.slots_with_keys.add(2)

    assert node.engine.operations.admit_set_slot(0, b"migrating", node.find("a"))
    assert node.engine.operations.admit_set_slot(2, b"importing", node.find("a"))


def test_addslots_and_setslot_node_take_a_durable_shards_slot_only_if_all_its_members_are_down(
    node: EngineHarness,
) -> None:
    operations = node.engine.operations
    node.do(operations.delete_slots([(2, 2)], node.now_ms))

    for letter in "ab":
        with pytest.raises(CommandError, match=f"Slot 2 belongs to the durable shard of {letter}"):
            operations.add_slots([(2, 2)], node.now_ms)
        with pytest.raises(CommandError, match="Slot 3 belongs to the durable shard"):
            operations.admit_set_slot(3, b"node", node.myself)
        node.find(letter).flags |= NodeFlags.PFAIL

    node.do(operations.add_slots([(2, 2)], node.now_ms))
    assert node.myself.owns(2) and operations.admit_set_slot(3, b"node", node.myself)


def test_setslot_node_takes_a_durable_shards_slot_once_its_master_stops_claiming_it(node: EngineHarness) -> None:
    node.hear(node.find("a"), MessageType.PONG, slots=[3])

    assert node.engine.operations.admit_set_slot(2, b"node", node.myself)


def test_setslot_node_for_a_slot_imported_from_a_durable_shard_waits_until_the_source_gives_it_up(
    node: EngineHarness,
) -> None:
    source = node.find("a")
    node.state.set_importing(2, source)
    node.state.set_health(ClusterHealth.OK)

    assert not node.engine.operations.admit_set_slot(2, b"node", node.myself)
    node.hear(source, MessageType.PONG, slots=[3])
    node.answer(source, slots=[3])

    assert node.myself.owns(2) and not node.state.importing and not node.state.awaited_imports
