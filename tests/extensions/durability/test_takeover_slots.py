"""The slots of a member that takes over after it has missed moves."""

from __future__ import annotations

from collections.abc import Sequence

import attrs
import pytest

from cluster.failover.epochs import resolve_collision
from cluster.failover.extensions.slot_owners import SlotOwners
from cluster.gossip.nodes import Node as Peer
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.outgoing import build_header
from cluster.gossip.wire.messages import MessageType
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import Node
from cluster.slots.ranges import SlotRange, slots_to_bitmap
from tests.extensions.durability.harness import SLOT, TIMEOUT_MS, ShardHarness
from tests.extensions.durability.test_elections import restart
from tests.extensions.durability.test_takeover import take_over_alone, written
from tests.support.simulated import accepts_queries, fail_over, log_key, meet

pytestmark = pytest.mark.slow

KEPT = 1
"""A slot of the first shard that never moves."""
THEIRS = 16000
"""A slot of the last shard."""


@pytest.fixture(autouse=True)
def _sources_of_release_0_8(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let durable shards give slots to ordinary ones, as they do until their upgrade."""
    monkeypatch.setattr(SlotOwners, "obstacle", lambda *_ends, **_facts: "")


def order(node: Node, *words: str | bytes | int) -> object:
    return node.command(*words, wait_ms=2 * TIMEOUT_MS)


class Story(ShardHarness):
    """Durable shards of three, of which the first has keys in SLOT and KEPT. ``other`` leads the last shard."""

    def __init__(self, shards: int = 2, *, is_other_durable: bool = True) -> None:
        super().__init__(shards=shards, appendfsync="always", cluster_allow_replica_migration=False)
        self.members, self.others = self.nodes[::shards], self.nodes[shards - 1 :: shards]
        self.master, self.successor, self.initiator = self.members
        self.other = self.others[0]
        if not is_other_durable:
            order(self.other, "CONFIG", "SET", "durable-writes", "no")
        written(self, self.master, 1)
        order(self.master, "SET", log_key(KEPT), "")
        self.run(50)

    def move(self, slot: int, source: Node, target: Node) -> None:
        self.until(lambda: source.admits_clients() if source.is_durable else accepts_queries(source))
        order(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.node_id)
        self.until(lambda: target.state.myself.owns(slot) and not source.migrations.engine.ledger.open)
        self.run(200)

    def miss_loss(self, absent: Node, *also_absent: Node) -> None:
        """Move SLOT away and write to it while nodes are down. Then only ``absent`` is left of the first shard."""
        for node in (absent, *also_absent):
            node.kill()
        self.move(SLOT, self.elected([node for node in self.members if node is not absent]), self.other)
        self.until(lambda: accepts_queries(self.other))
        order(self.other, "APPEND", log_key(SLOT), b"")
        self.lose_all_but(absent)

    def lose_all_but(self, survivor: Node) -> None:
        for node in self.members:
            if node.is_running:
                node.kill()
        self.start(survivor)

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            node.start()
        self.until(lambda: not any(node.is_starting for node in nodes))

    def take_over(self, node: Node) -> str:
        """Send TAKEOVER. Return the reason of a refusal, or nothing."""
        lines = len(node.log)
        fail_over(node, "TAKEOVER")
        self.until(lambda: not node.state.manual.end_ms)
        self.run(TIMEOUT_MS)
        return "" if node.leads else next(line for line in node.log[lines:] if "no takeover" in line)

    def owners(self, slot: int, nodes: Sequence[Node]) -> set[str]:
        return {getattr(node.state.owners[slot], "node_id", "") for node in nodes}

    def assert_slot_has_left(self, initiator: Node) -> None:
        assert [self.values(node) for node in (*self.others, initiator)] == [[1], [1], [1], []]
        assert self.owners(SLOT, [*self.others, initiator]) == {self.other.node_id}
        assert self.owners(KEPT, [*self.others, initiator]) == {initiator.node_id} and initiator.key_count == 1


def has_synced_file(node: Node) -> bool:
    aof = node.server.aof
    return aof.last_write_ok and aof.has_synced(aof.position)


@pytest.mark.parametrize("is_other_durable", [False, True])
@pytest.mark.parametrize("role", ["initiator", "master"])
@pytest.mark.release(except_for=["initiator-True", "master-False"])
def test_an_initiator_leaves_a_slot_that_has_moved_and_deletes_its_keys(role: str, is_other_durable: bool) -> None:
    story = Story(is_other_durable=is_other_durable)
    initiator = getattr(story, role)
    story.miss_loss(initiator)

    assert not story.take_over(initiator)

    story.assert_slot_has_left(initiator)
    restart(initiator)
    story.until(lambda: not initiator.is_starting)
    assert not story.take_over(initiator)
    story.assert_slot_has_left(initiator)


def test_an_initiator_gets_a_slot_that_has_come_and_add_node_brings_the_shard_back() -> None:
    story = Story()
    story.initiator.kill()
    story.move(THEIRS, story.other, story.master)
    story.lose_all_but(story.initiator)

    assert not story.take_over(story.initiator)

    assert story.owners(THEIRS, [story.initiator, *story.others]) == {story.initiator.node_id}
    spare, initiator = story.world.add_node(), contact(story.initiator)
    story.until(lambda: spare.has_started)
    assert story.world.cli.call("add-node", contact(spare), initiator, "--master-id", initiator) == 0
    story.until(story.initiator.admits_clients)


def test_add_node_and_fix_give_an_initiator_the_slot_of_which_no_node_could_tell_it() -> None:
    story = Story(1)
    order(story.master, "CLUSTER", "DELSLOTS", THEIRS)
    story.run(200)
    order(story.initiator, "CLUSTER", "DELSLOTS", THEIRS)
    story.initiator.kill()
    order(story.master, "CLUSTER", "ADDSLOTS", THEIRS)
    story.lose_all_but(story.initiator)
    assert not story.take_over(story.initiator) and not story.initiator.state.myself.owns(THEIRS)

    tool, spare, initiator = story.world.cli, story.world.add_node(), contact(story.initiator)
    fix = ("fix", initiator, "--fix-with-unreachable-masters")
    assert tool.call(*fix) == 1 and "Add a replica first" in tool.lines[-1]
    assert tool.call("add-node", contact(spare), initiator, "--master-id", initiator) == 0
    story.until(story.initiator.admits_clients)
    assert tool.call(*fix) == 0

    assert story.initiator.state.myself.owns(THEIRS)


@pytest.mark.parametrize("is_export", [True, False])
def test_an_initiator_that_has_missed_the_end_of_an_atomic_migration_follows_its_outcome(is_export: bool) -> None:
    story = Story()
    initiator, slot = story.initiator, SLOT if is_export else THEIRS
    source, target = (story.master, story.other) if is_export else (story.other, story.master)
    source.try_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.node_id)
    story.until(lambda: initiator.migrations.engine.ledger.open and has_synced_file(initiator))
    initiator.kill()
    story.until(lambda: target.state.myself.owns(slot) and not source.migrations.engine.ledger.open)
    story.run(200)
    story.lose_all_but(initiator)
    assert initiator.migrations.engine.ledger.open

    assert not story.take_over(initiator)

    spare, name = story.world.add_node(), contact(initiator)
    story.until(lambda: spare.has_started)
    assert story.world.cli.call("add-node", contact(spare), name, "--master-id", name) == 0
    story.until(lambda: initiator.admits_clients() and not initiator.migrations.engine.ledger.open)
    if is_export:
        story.assert_slot_has_left(initiator)
    else:
        assert story.owners(THEIRS, [initiator, *story.others]) == {initiator.node_id}


def test_an_initiator_closes_the_slots_whose_moves_key_by_key_have_ended() -> None:
    story = Story()
    initiator = story.initiator
    initiator.kill()
    story.move(THEIRS, story.other, story.master)
    story.move(SLOT, story.master, story.other)
    story.lose_all_but(initiator)
    shard_config, peer_id = initiator.shard.shard_config, story.other.node_id
    migrating, importing = ((peer_id, (SlotRange(SLOT, KEPT),)),), ((peer_id, (SlotRange(THEIRS, THEIRS + 1),)),)
    initiator.shard.shard_config = shard_config._replace(
        slots=shard_config.slots._replace(migrating=migrating, importing=importing)
    )

    assert not story.take_over(initiator)

    story.assert_slot_has_left(initiator)
    assert (list(initiator.state.migrating), list(initiator.state.importing)) == ([KEPT], [THEIRS + 1])


def test_an_initiator_that_hears_no_other_shard_waits_for_one() -> None:
    story = Story(is_other_durable=False)
    story.miss_loss(story.initiator)
    story.cut(story.initiator)

    assert f"may have moved to master {story.other.node_id}" in story.take_over(story.initiator)

    assert story.values(story.initiator) == [1]
    story.repair()
    story.run(TIMEOUT_MS)
    assert not story.take_over(story.initiator)
    story.assert_slot_has_left(story.initiator)


@pytest.mark.parametrize("role", ["initiator", "master"])
def test_an_initiator_claims_the_slot_of_an_unresponsive_shard_only_after_forget(role: str) -> None:
    story = Story(3)
    initiator = getattr(story, role)
    story.miss_loss(initiator)
    for node in story.others:
        node.kill()

    assert f"may have moved to master {story.other.node_id}" in story.take_over(initiator)

    story.forget(initiator, story.other)
    assert not story.take_over(initiator)
    assert initiator.state.myself.owns(SLOT) and story.values(initiator) == [1]


def test_an_unresponsive_shard_does_not_stop_an_initiator_that_has_missed_no_move() -> None:
    story = Story(3)
    for node in (*story.others, story.master, story.successor):
        node.kill()

    assert not story.take_over(story.initiator)


def test_an_initiator_that_has_heard_only_an_outdated_node_yields_to_the_owner() -> None:
    story = Story(is_other_durable=False)
    witness = story.others[2]
    story.miss_loss(story.initiator, witness)
    story.cut(story.initiator, witness)
    story.start(witness)
    assert not story.take_over(story.initiator) and story.initiator.state.myself.owns(SLOT)

    story.repair()

    story.until(lambda: story.initiator.has_logged("I give them up") and witness.replication.state.link_up)
    story.run(TIMEOUT_MS)
    story.assert_slot_has_left(story.initiator)


@pytest.mark.parametrize(("slots", "bump"), [([SLOT], 0), ([], 1)], ids=["owner", "other master"])
def test_an_initiator_does_not_outbid_an_owner_with_the_same_epoch_before_its_first_answer(
    slots: list[int], bump: int
) -> None:
    """Of two masters with one epoch, the one with the smaller id would take a greater epoch."""
    shard = ShardHarness(2)
    master, initiator = shard.nodes
    master.kill()
    take_over_alone(shard, initiator)
    context, epoch = initiator.engine.context, initiator.state.myself.config_epoch
    peer = Peer("f" * 40, NodeFlags.MASTER, config_epoch=epoch)
    header = attrs.evolve(build_header(context, MessageType.PING), sender=peer.node_id, slots=slots_to_bitmap(slots))

    initiator.inside(lambda: resolve_collision(context, peer, header))

    assert initiator.state.myself.config_epoch == epoch + bump


def test_the_outdated_claim_of_a_replica_costs_the_initiator_no_slot() -> None:
    story = Story(is_other_durable=False)
    outdated = story.others[2]
    outdated.kill()
    story.move(THEIRS, story.other, story.master)
    order(story.master, "SET", log_key(THEIRS), "")
    story.run(50)
    for node in (story.master, story.successor, *story.others[:2]):
        node.kill()
    story.start(outdated)

    assert not story.take_over(story.initiator)

    assert story.initiator.state.myself.owns(THEIRS) and story.initiator.key_count == 3


def test_no_node_takes_over_against_a_master_that_it_does_not_know() -> None:
    story = Story(1)
    story.initiator.kill()
    story.world.settings["durable_writes"] = "no"
    story.other = newcomer = story.world.add_node()
    story.until(lambda: newcomer.has_started)
    meet(newcomer, story.master)
    story.until(lambda: story.initiator.node_id in newcomer.state.nodes and accepts_queries(newcomer))
    story.until(lambda: newcomer.node_id in story.master.state.nodes)
    story.move(SLOT, story.master, newcomer)
    story.lose_all_but(story.initiator)

    assert f"master {newcomer.node_id} claims slots" in story.take_over(story.initiator)

    meet(story.initiator, newcomer)
    story.run(TIMEOUT_MS)
    assert not story.take_over(story.initiator)
    assert (story.values(newcomer), story.values(story.initiator)) == ([1], [])


@pytest.mark.ci
def test_a_node_whose_slots_have_all_left_keeps_its_keys() -> None:
    story = Story(is_other_durable=False)
    for node in story.members:
        node.kill()
    story.run(3 * TIMEOUT_MS)
    for words in (("DELSLOTSRANGE", 0, 8191), ("ADDSLOTSRANGE", 0, 8191), ("BUMPEPOCH",)):
        order(story.other, "CLUSTER", *words)
    story.start(story.initiator)

    assert "belong to other shards" in story.take_over(story.initiator)

    assert story.values(story.initiator) == [1] and story.other.state.myself.owns(SLOT)


def gone_on_without_durable_writes() -> tuple[Story, Node]:
    """Return a shard that was taken over, and its ordinary master, which has never been in a durable shard."""
    story = Story(1)
    for node in (story.master, story.successor):
        node.kill()
    story.take_over(story.initiator)
    order(story.initiator, "CONFIG", "SET", "durable-writes", "no")
    story.world.settings["durable_writes"] = "no"
    successor = story.world.add_node()
    story.until(lambda: successor.has_started)
    tool, initiator = story.world.cli, contact(story.initiator)
    assert tool.call("add-node", contact(successor), initiator, "--master-id", initiator) == 0
    story.run(TIMEOUT_MS)
    story.initiator.kill()
    successor.command("CLUSTER", "FAILOVER", "TAKEOVER")
    story.until(lambda: accepts_queries(successor))
    return story, successor


@pytest.mark.parametrize("role", ["successor", "master"])
def test_no_former_member_takes_over_from_a_later_master_that_is_not_durable(role: str) -> None:
    story, successor = gone_on_without_durable_writes()
    former = getattr(story, role)
    story.start(former)
    meet(former, successor)
    story.run(TIMEOUT_MS)

    assert f"continued without this node, and node {successor.node_id}" in story.take_over(former)

    assert successor.state.myself.is_master and story.values(former) == [1]


@pytest.mark.parametrize("has_begun_anew", [False, True], ids=["ordinary master is away", "durable anew"])
def test_no_former_member_takes_over_while_a_replica_of_a_later_master_answers(has_begun_anew: bool) -> None:
    story, successor = gone_on_without_durable_writes()
    story.start(story.initiator)
    story.until(lambda: story.initiator.replication.state.link_up)
    if has_begun_anew:
        story.run(TIMEOUT_MS)
        order(successor, "CONFIG", "SET", "durable-writes", "yes")
    story.start(story.successor)
    meet(story.successor, successor)
    story.run(TIMEOUT_MS)
    if not has_begun_anew:
        successor.kill()

    assert f"continued without this node, and node {story.initiator.node_id}" in story.take_over(story.successor)

    assert story.values(story.initiator) == [1]


def test_no_node_takes_over_while_another_master_claims_its_slot_under_a_smaller_epoch() -> None:
    story = Story(is_other_durable=False)
    story.master.inside(story.master.engine.context.take_next_epoch)
    story.run(TIMEOUT_MS)
    for node in (story.master, story.successor, *story.others[1:]):
        node.kill()
    order(story.other, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", MessageType.UPDATE.value)
    story.other.inside(lambda: story.other.engine.context.assign_slot(SLOT, story.other.state.myself))

    assert f"does not agree yet whether node {story.other.node_id} has slot {SLOT}" in story.take_over(story.initiator)


def test_the_cli_advises_against_the_return_of_a_majority_whose_slots_another_master_serves() -> None:
    story, successor = gone_on_without_durable_writes()
    story.start(story.master)
    meet(story.master, successor)
    story.run(TIMEOUT_MS)
    tool = story.world.cli

    for command in ("check", "doctor"):
        assert tool.call(command, contact(story.master)) == 1

        text = " ".join(" ".join(tool.lines).split())
        assert "not start its other members" in text and "TAKEOVER" not in text
