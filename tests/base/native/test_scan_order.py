"""Tests of the order of scans, in the tables of keys and of members, in Python and in C."""

from __future__ import annotations

import itertools
import random
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from cluster.base.native import members, table
from cluster.base.native.scan_order import POSITIONS, position_of
from tests.support import c_modules
from tests.support.costs import counted_calls


class Keys:
    """A table of keys, with the methods that the tests need."""

    def __init__(self, module: Any, names: Iterable[bytes]) -> None:
        self._table = module.Table(module.KeyClock(1), False)
        self.remove, self.scan = self._table.remove, self._table.scan
        for name in names:
            self.add(name)

    def add(self, name: bytes) -> None:
        self._table.put(name, b"v")


class Members:
    """A table of members, with the same methods."""

    def __init__(self, module: Any, names: Iterable[bytes]) -> None:
        self._table = module.MemberTable()
        self.remove = self._table.discard
        for name in names:
            self.add(name)

    def add(self, name: bytes) -> None:
        self._table.set(name, None)

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        cursor, items = self._table.scan(cursor, count)
        return cursor, [member for member, _value in items]


NewTable = Callable[[Iterable[bytes]], Keys | Members]


@pytest.fixture(params=["keys in Python", "members in Python", "keys in C", "members in C"])
def new(request: pytest.FixtureRequest) -> NewTable:
    kind, reference = (Keys, table) if request.param.startswith("keys") else (Members, members)
    module = c_modules.compiled_kernel() if request.param.endswith("C") else reference
    return lambda names: kind(module, names)


def numbered(count: int) -> list[bytes]:
    return [b"%d" % number for number in range(count)]


def test_a_table_of_any_size_has_its_names_in_the_order_of_their_positions(new: NewTable) -> None:
    """The table grows and shrinks one name at a time, so it passes every number of buckets."""
    rng, names, scanned = random.Random(1), numbered(150), new([])
    positions = {name: position_of(name) for name in names}
    for size in [*range(1, len(names) + 1), *range(len(names) - 1, -1, -1)]:
        for name in names[:size][-1:]:
            scanned.add(name)
        for name in names[size : size + 1]:
            scanned.remove(name)
        for start in (0, rng.randrange(POSITIONS)):
            cursor, found = scanned.scan(start, 2**63 - 1)
            expected = sorted(positions[name] for name in names[:size] if positions[name] >= start)
            assert (cursor, [positions[name] for name in found]) == (0, expected)


def test_a_name_that_stays_is_returned_once(new: NewTable) -> None:
    rng = random.Random(5)
    staying, others = numbered(60), [b"other%d" % number for number in range(1500)]
    for _ in range(3):
        scanned, seen, cursor = new(staying), Counter[bytes](), 0
        for step in itertools.count():
            cursor, found = scanned.scan(cursor, 7)
            seen.update(found)
            if not cursor:
                break
            if step % 4 == 3:
                scanned = new(rng.sample(staying, len(staying)))
            for name in others[: rng.choice((10, 200, 1500))]:
                scanned.remove(name) if step % 2 else scanned.add(name)
            for name in rng.sample(staying, 10):
                scanned.remove(name)
                scanned.add(name)
        assert seen.keys() >= set(staying) and set(seen.values()) == {1}


def test_names_that_share_a_position_are_returned_together(new: NewTable) -> None:
    first_with: dict[int, bytes] = {}
    names = (b"%d" % number for number in itertools.count())
    second = next(name for name in names if first_with.setdefault(hash(name) % POSITIONS, name) != name)
    pair = [first_with[hash(second) % POSITIONS], second]
    cursor, found = new(pair).scan(0, 1)
    assert (cursor, sorted(found)) == (0, sorted(pair))


@pytest.mark.parametrize("cursor", [POSITIONS, 2**32, 2**62, 2**64 - 1])
def test_a_cursor_that_is_no_position_begins_again(new: NewTable, cursor: int) -> None:
    scanned = new(numbered(50))
    assert scanned.scan(cursor, 5) == scanned.scan(0, 5)
    assert new([]).scan(cursor, 5) == (0, [])


@pytest.mark.isolated
@pytest.mark.parametrize(("wrapper", "module"), [(Keys, table), (Members, members)])
def test_the_first_step_does_not_visit_the_whole_table(wrapper: Any, module: Any) -> None:
    scanned = wrapper(module, numbered(5000))
    with counted_calls() as calls:
        scanned.scan(0, 10)
    assert calls.count < 500


def test_a_copy_has_an_order_of_its_own() -> None:
    first = members.MemberTable[None]()
    for name in numbered(2000):
        first.set(name, None)
    second = first.copy()
    first.discard(b"7")
    assert (len(first.scan(0, 5000)[1]), len(second.scan(0, 5000)[1])) == (1999, 2000)
