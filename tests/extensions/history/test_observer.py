"""The events that a node derives from changes of slots and nodes."""

from __future__ import annotations

import pytest

from cluster.extensions.history.events import Event, EventKind, Party
from cluster.extensions.history.journal import KEPT, Journal
from cluster.extensions.history.observer import SAME_MOVE_MS, Observer
from cluster.gossip import membership
from tests.support.engines import EngineHarness


@pytest.mark.slow
def test_a_resharding_is_one_event_for_each_pair_and_displaces_no_failover() -> None:
    node, journal = EngineHarness(slots=range(300)), Journal()
    targets = [node.peer("a", slots=[300]), node.peer("b")]
    journal.put(Event(EventKind.FAILOVER, 1, Party("x")))
    observer = Observer(node.state, journal)

    def move(slot: int, pause_ms: int) -> None:
        node.now_ms += pause_ms
        node.state.assign_slot(slot, targets[slot % 2])
        observer.look(node.now_ms)

    for slot in range(150):
        move(slot, SAME_MOVE_MS // 3)
    assert [(event.kind, event.slot_count) for event in journal.events()[1:]] == [(EventKind.SLOTS, 75)] * 2
    for slot in range(150, 300):
        move(slot, SAME_MOVE_MS)
    assert [event.kind for event in journal.events()] == [EventKind.FAILOVER] + [EventKind.SLOTS] * KEPT


def test_slots_that_have_no_owner_for_a_moment_are_still_a_failover() -> None:
    node, journal = EngineHarness(slots=[0]), Journal()
    former = node.peer("a", slots=[1, 2], epoch=1)
    successor = node.peer("b", of=former)
    observer = Observer(node.state, journal)

    node.state.turn_into_master(successor)
    node.state.assign_slots(former.slot_bits, None)
    assert observer.look(node.now_ms) == []
    node.state.assign_slots(0b110, successor)
    assert observer.look(node.now_ms) == []  # Its epoch has not arrived.
    successor.config_epoch = 2

    (event,) = observer.look(node.now_ms)
    assert (event.kind, event.epoch, event.slots) == (EventKind.FAILOVER, 2, "1-2") and journal.events() == [event]


def test_a_new_node_notes_its_own_arrival_and_not_that_of_the_old_members() -> None:
    node, journal = EngineHarness(), Journal()
    observer = Observer(node.state, journal)
    for letter, pause_ms in (("a", 0), ("b", 1000), ("c", 60_000)):
        peer = node.peer(letter)
        observer.look(node.now_ms + pause_ms)
    membership.delete_node(node.engine.context, peer)
    observer.look(node.now_ms + 61_000)

    noted = [(event.kind, event.node.node_id[0]) for event in journal.events()]
    assert noted == [(EventKind.JOINED, "m"), (EventKind.JOINED, "c"), (EventKind.LEFT, "c")]


@pytest.mark.parametrize(("nodes", "lost"), [(KEPT, KEPT - 1), (3 * KEPT, KEPT + 1)])
def test_the_journal_keeps_a_whole_mass_failure(nodes: int, lost: int) -> None:
    journal, kinds = Journal(range(nodes)), (EventKind.FAILED, EventKind.FAILOVER, EventKind.BACK)
    events = [Event(kind, 1, Party(str(number))) for kind in kinds for number in range(lost)]
    for event in events:
        journal.put(event)

    assert journal.events() == events
