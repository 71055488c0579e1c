"""Tests of the garbage collector: cycles are collected soon, and collections examine few objects."""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest

from cluster.node.memory.garbage_collector import FULL_EVERY_TICKS, FULL_PAUSE_NS, YOUNG_CONTAINERS, Collector


class Cycle:
    """An object that refers to itself."""

    def __init__(self) -> None:
        self.itself = self


@pytest.fixture
def collector() -> Iterator[Collector]:
    was_enabled, thresholds = gc.isenabled(), gc.get_threshold()
    collector = Collector()
    collector.start()
    yield collector
    gc.set_threshold(*thresholds)
    if not was_enabled:
        gc.disable()


@pytest.fixture
def looked_at(collector: Collector) -> Iterator[list[int]]:
    """Return the list to which each collection adds the number of objects that it examines."""
    counts: list[int] = []

    def note(phase: str, info: dict[str, int]) -> None:
        if phase == "start":
            counts.append(sum(len(gc.get_objects(generation)) for generation in range(info["generation"] + 1)))

    gc.callbacks.append(note)
    yield counts
    gc.callbacks.remove(note)


def test_cycles_of_a_busy_server_are_collected_at_once_and_its_data_is_looked_at_once(looked_at: list[int]) -> None:
    data: list[object] = []
    cycles: list[weakref.ref[Cycle]] = []
    for _ in range(100):
        cycles.append(weakref.ref(Cycle()))
        data += [[] for _ in range(2000)]

    assert sum(cycle() is not None for cycle in cycles) <= 3
    assert len(looked_at) >= 35
    assert max(looked_at) < YOUNG_CONTAINERS + 500


@pytest.mark.slow
def test_what_is_new_is_collected_every_second(collector: Collector) -> None:
    cycle = weakref.ref(Cycle())
    assert cycle() is not None
    collector.tick()
    assert cycle() is None


@pytest.mark.slow
def test_much_data_is_not_looked_at_again(collector: Collector) -> None:
    frozen = gc.get_freeze_count()
    cycle = Cycle()
    data = [[] for _ in range(50_000)]
    collector.tick()
    assert gc.get_freeze_count() >= frozen + 50_000
    gone = weakref.ref(cycle)
    del cycle
    collector._full_ns = FULL_PAUSE_NS
    for _ in range(2 * FULL_EVERY_TICKS):  # A full collection would take too long.
        collector.tick()
    assert gone() is not None
    collector.collect_all()
    assert gone() is None
    assert data


@pytest.mark.slow
def test_everything_is_looked_at_now_and_then_while_that_is_short(collector: Collector) -> None:
    cycle = Cycle()
    collector.tick()  # This freezes the cycle.
    gone = weakref.ref(cycle)
    del cycle
    collector.tick()
    assert gone() is not None
    collector._full_ns = 0
    for _ in range(FULL_EVERY_TICKS):
        collector.tick()
    assert gone() is None


@pytest.mark.slow
def test_many_new_objects_rule_out_a_full_collection(collector: Collector, monkeypatch: pytest.MonkeyPatch) -> None:
    """In CPython 3.14.0 to 3.14.4, `get_count` does not tell how many young collections have run."""
    get_count = gc.get_count
    monkeypatch.setattr(gc, "get_count", lambda: (get_count()[0], 0, 0))
    monkeypatch.setattr(collector, "collect_all", lambda: pytest.fail("a full collection"))
    data: list[list[int]] = [[] for _ in range(100_000)]
    for _ in range(FULL_EVERY_TICKS):
        collector.tick()
    assert data
