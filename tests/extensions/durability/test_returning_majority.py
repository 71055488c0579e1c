"""A majority that starts again after an operator has given it up, and has given its slots to other masters."""

from __future__ import annotations

import pytest

from cluster.failover.extensions.slot_owners import SlotOwners
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import Node
from tests.extensions.durability.harness import SLOT, TIMEOUT_MS
from tests.extensions.durability.test_takeover_slots import KEPT, Story, order
from tests.support.simulated import accepts_queries, log_key

pytestmark = pytest.mark.slow

LATER_KEY = log_key(SLOT) + b":later"


@pytest.fixture(autouse=True)
def _sources_of_release_0_8(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let durable shards give slots to ordinary ones, as they do until their upgrade."""
    monkeypatch.setattr(SlotOwners, "obstacle", lambda *_ends, **_facts: "")


def resharded_after_takeover() -> tuple[Story, Node]:
    """Return a story in which the initiator has got a replica, and has moved SLOT to the other shard; and that
    replica.
    """
    story = Story(is_other_durable=False)
    story.master.kill()
    story.successor.kill()
    assert not story.take_over(story.initiator)
    spare, initiator = story.world.add_node(), contact(story.initiator)
    story.until(lambda: spare.has_started)
    assert story.world.cli.call("add-node", contact(spare), initiator, "--master-id", initiator) == 0
    story.move(SLOT, story.initiator, story.other)
    order(story.other, "SET", LATER_KEY, "only copy")
    return story, spare


def assert_other_serves_its_slot(story: Story) -> None:
    assert story.owners(SLOT, story.others) == {story.other.node_id}
    assert order(story.other, "EXISTS", LATER_KEY, log_key(SLOT)) == 2


def test_the_old_members_leave_a_slot_that_the_initiator_has_moved() -> None:
    story, _ = resharded_after_takeover()
    for node in (story.master, story.successor):
        story.cut_between(node, story.initiator)

    story.start(story.master, story.successor)
    story.run(5 * TIMEOUT_MS)
    story.repair()
    story.run(5 * TIMEOUT_MS)

    assert_other_serves_its_slot(story)
    assert story.initiator.admits_clients()


def test_a_master_that_was_elected_before_it_heard_the_owner_does_not_outbid_it() -> None:
    story, _ = resharded_after_takeover()
    story.cut(story.master, story.successor)
    story.start(story.master, story.successor)
    leader = story.elected([story.master, story.successor])
    for node in story.nodes:
        if node not in (story.master, story.successor, *story.others):
            node.kill()

    story.repair()
    story.run(5 * TIMEOUT_MS)

    assert story.owners(SLOT, story.others) == {story.other.node_id} and story.values(story.other) == [1]
    assert story.values(leader) == [1]
    assert leader.has_logged(f"master {story.other.node_id} took slot {SLOT}")


def test_a_master_that_has_restarted_still_defends_its_slots_against_a_new_claim() -> None:
    story = Story(is_other_durable=False)
    for node in story.members:
        node.kill()
    story.start(*story.members)
    leader = story.elected(story.members)
    story.run(TIMEOUT_MS)
    context = story.other.engine.context
    story.other.inside(lambda: (context.assign_slot(SLOT, story.other.state.myself), context.take_next_epoch()))

    story.run(3 * TIMEOUT_MS)

    assert story.owners(SLOT, story.nodes) == {leader.node_id}


def test_the_old_members_continue_with_their_other_slots_by_the_advice_of_log_and_cli() -> None:
    story, spare = resharded_after_takeover()
    story.initiator.kill()
    spare.kill()
    story.start(story.master, story.successor)
    story.run(12 * TIMEOUT_MS)
    assert story.master.has_logged(f"master {story.other.node_id} took slot {SLOT}")
    tool = story.world.cli
    assert tool.call("check", contact(story.master)) == 1
    assert "if it still elects no master" in " ".join(" ".join(tool.lines).split())

    assert not story.take_over(story.master)

    story.until(lambda: story.master.admits_clients() and accepts_queries(story.other))
    assert_other_serves_its_slot(story)
    assert story.owners(KEPT, story.others) == {story.master.node_id}


def test_the_old_members_leave_the_slots_that_fix_has_given_away() -> None:
    story = Story(is_other_durable=False)
    for node in story.members:
        node.kill()
    story.run(3 * TIMEOUT_MS)
    for words in (("DELSLOTSRANGE", 0, 8191), ("ADDSLOTSRANGE", 0, 8191), ("BUMPEPOCH",)):  # The steps of fix.
        order(story.other, "CLUSTER", *words)
    story.until(lambda: accepts_queries(story.other))
    order(story.other, "SET", LATER_KEY, "only copy")

    story.start(*story.members)
    story.run(5 * TIMEOUT_MS)

    assert order(story.other, "EXISTS", LATER_KEY) == 1
    assert [story.values(node) for node in story.members] == [[1], [1], [1]]


def test_the_old_members_leave_the_slots_of_an_initiator_that_has_ended_durable_writes() -> None:
    story = Story(1)
    story.master.kill()
    story.successor.kill()
    assert not story.take_over(story.initiator)
    order(story.initiator, "CONFIG", "SET", "durable-writes", "no")
    story.until(lambda: accepts_queries(story.initiator))
    order(story.initiator, "SET", LATER_KEY, "only copy")
    story.cut(story.initiator)
    story.start(story.master, story.successor)
    story.elected([story.master, story.successor])

    story.repair()
    story.run(5 * TIMEOUT_MS)

    assert order(story.initiator, "EXISTS", LATER_KEY) == 1
