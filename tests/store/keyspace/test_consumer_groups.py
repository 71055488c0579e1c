"""Tests of pending entries against a sorted dict, and of the consistency between a group and its consumers."""

from __future__ import annotations

import gc
import random
import weakref

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.store.keyspace import consumer_groups
from cluster.store.keyspace.consumer_groups import BLOCK_ENTRIES, Group, Pending, PendingList

_ids = st.integers(0, 50)


def ids_of(pending: PendingList, *bounds: int) -> list[int]:
    return [entry.entry_id for entry in pending.ascending(*bounds)]


@given(
    st.lists(st.one_of(st.tuples(st.just("add"), _ids), st.tuples(st.just("remove"), _ids), st.tuples(st.just("ack"))))
)
def test_pending_entries_are_kept_in_order(steps: list[tuple[str, int]]) -> None:
    pending, model = PendingList(), dict[int, Pending]()
    for name, *rest in steps:
        entry_id = rest[0] if rest else min(model, default=0)
        if name == "add":
            if entry_id not in model:
                model[entry_id] = Pending(entry_id, b"", entry_id)
                pending.add(model[entry_id])
        else:
            assert pending.remove(entry_id) is model.pop(entry_id, None)
        assert len(pending) == len(model)
        assert ids_of(pending) == sorted(model)
        assert ids_of(pending, 20, 40) == sorted(one for one in model if 20 <= one <= 40)
        if model:
            assert (pending.first(), pending.last()) == (min(model), max(model))
    assert all(pending.get(entry_id) is model.get(entry_id) for entry_id in range(52))


def test_ids_are_never_hashed() -> None:
    """The ids of a busy stream collide in a dict, which makes every search linear."""

    class Unhashable(int):
        __hash__ = None  # type: ignore[assignment]

    group = Group(0)
    one, other = group.add_consumer(b"a", 0), group.add_consumer(b"b", 0)
    ids = [Unhashable(1 << 104 | sequence) for sequence in range(5)]
    for entry_id in ids:
        group.deliver(entry_id, one, 0)
    group.deliver(ids[3], other, 1)
    assert group.forget(ids[2])
    assert group.copy().remove_consumer(one) == 3
    assert ids_of(PendingList.of(list(group.pending.ascending())[::-1])) == [ids[0], ids[1], ids[3], ids[4]]


@pytest.mark.slow
def test_entries_in_many_blocks_stay_in_order() -> None:
    rng = random.Random(1)
    ids = rng.sample(range(50_000), 5 * BLOCK_ENTRIES)
    pending = PendingList()
    for entry_id in ids + ids[:100]:
        pending.add(Pending(entry_id, b"", 0))
    assert max(map(len, pending._ids)) <= BLOCK_ENTRIES
    while ids:
        assert (len(pending), pending.first(), pending.last()) == (len(ids), min(ids), max(ids))
        assert ids_of(pending, 10_000, 40_000) == sorted(each for each in ids if 10_000 <= each <= 40_000)
        for entry_id in ids[:1000]:
            assert pending.get(entry_id) is pending.remove(entry_id) is not None
            assert pending.get(entry_id) is pending.remove(entry_id) is None
        del ids[:1000]
    assert pending._ids == []


def test_entries_may_go_while_they_are_walked_through() -> None:
    pending = PendingList()
    for entry_id in range(1000):
        pending.add(Pending(entry_id, b"", 0))
    seen = []
    for entry_id in (entry.entry_id for entry in pending.ascending(100)):
        seen.append(entry_id)
        pending.remove(entry_id)
        pending.remove(entry_id + 1)
    assert seen == list(range(100, 1000, 2))
    assert ids_of(pending) == list(range(100))


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(
            st.sampled_from(("deliver", "hand over", "forget", "leave")), _ids, st.sampled_from((b"a", b"b", b"c"))
        )
    )
)
def test_each_pending_entry_belongs_to_one_consumer(steps: list[tuple[str, int, bytes]]) -> None:
    group = Group(0)
    owners: dict[int, bytes] = {}
    for now_ms, (name, entry_id, owner) in enumerate(steps):
        consumer = group.consumers.get(owner) or group.add_consumer(owner, now_ms)
        if name == "deliver":
            pending = group.deliver(entry_id, consumer, now_ms)
            owners[entry_id] = owner
            assert (pending.delivered_ms, pending.delivery_count) == (now_ms, 1)
        elif name == "hand over" and (found := group.pending.get(entry_id)):
            group.hand_over(found, consumer)
            owners[entry_id] = owner
        elif name == "forget":
            assert group.forget(entry_id) == (owners.pop(entry_id, None) is not None)
        elif name == "leave":
            theirs = [one for one, who in owners.items() if who == owner]
            assert group.remove_consumer(consumer) == len(theirs)
            for one in theirs:
                del owners[one]
        assert {entry.entry_id: entry.owner for entry in group.pending.ascending()} == owners
        for other, each in group.consumers.items():
            assert ids_of(each.pending) == sorted(one for one, who in owners.items() if who == other)
            assert all(group.pending.get(entry.entry_id) is entry for entry in each.pending.ascending())


def test_nothing_of_a_group_outlives_it() -> None:
    """Reference counts free the group, because the garbage collector does not examine old objects."""
    group = Group(0)
    consumer = group.add_consumer(b"c", 0)
    gone = weakref.ref(consumer)
    for entry_id in range(10):
        group.deliver(entry_id, consumer, 0)
    gc.disable()
    try:
        del group, consumer
        assert gone() is None
    finally:
        gc.enable()


@pytest.mark.parametrize("seed", range(4))
def test_the_oldest_entries_are_those_that_sorting_finds(seed, monkeypatch):
    monkeypatch.setattr(consumer_groups, "BLOCK_ENTRIES", 4)
    rng, group, deleted = random.Random(seed), Group(0), set()
    consumer = group.add_consumer(b"c", 0)
    for _ in range(400):
        group.deliver(rng.randrange(60), consumer, rng.randrange(20))
        group.forget(rng.randrange(120))
        deleted.add(rng.randrange(1000))
        latest_ms, most = rng.randrange(-1, 21), rng.randrange(6)
        idle = [each for each in group.pending.ascending() if each.delivered_ms <= latest_ms]
        idle = sorted((each for each in idle if each.entry_id not in deleted), key=lambda each: each.delivered_ms)
        assert group.pending.oldest(lambda each: each not in deleted, latest_ms, most) == idle[: most or None]


@pytest.mark.parametrize("entries_per_ms", [1, 10 * BLOCK_ENTRIES])
def test_finding_the_oldest_entries_reads_one_block(entries_per_ms):
    class Unreadable(list):
        __iter__ = None

    pending = PendingList()
    for entry_id in range(4 * BLOCK_ENTRIES):
        pending.add(Pending(entry_id, b"", entry_id // entries_per_ms))
    pending._entries[1:] = map(Unreadable, pending._entries[1:])
    assert [each.entry_id for each in pending.oldest(bool, 10**6, 2)] == [1, 2]


def test_an_entry_that_is_deleted_added_and_delivered_again_can_be_claimed():
    group = Group(0)
    consumer = group.add_consumer(b"c", 0)
    pending = group.deliver(1, consumer, 10)
    assert group.pending.oldest(lambda _: False, 20, 1) == []
    group.deliver(1, consumer, 30)
    assert group.pending.oldest(bool, 40, 1) == [pending]
