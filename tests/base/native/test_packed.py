"""Tests of the small collections that the table in C reads and changes in their packed form.

The value classes are the reference.
"""

from __future__ import annotations

from functools import partial
from types import ModuleType
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.base.native.members import in_order
from cluster.base.native.table import HASH, LIST, SET, SORTED_SET
from cluster.base.settings import Settings
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.packed import IS_COMPACT
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from tests.store.persistence.kernel import compiled_kernel
from tests.support.allocations import call_with_failure

SETTINGS = Settings(
    hash_max_listpack_entries=8,
    hash_max_listpack_value=30,
    set_max_intset_entries=8,
    zset_max_listpack_entries=8,
    zset_max_listpack_value=30,
)
NUMBERS = [0, -1, 127, 128, 4095, -4097, 40_000, -(2**31), 2**31, 2**40, -(2**63), 2**63 - 1]
WORDS = [b"", b"a", b"ab", b"b", b"007", b"-0", b"x" * 21, b"y" * 64, b"z" * 200, b"w" * 5000]

words = st.sampled_from([*WORDS, *map(b"%d".__mod__, NUMBERS)]) | st.binary(max_size=3)
short_words = st.sampled_from([word for word in WORDS if len(word) <= 30]) | words.filter(lambda word: len(word) <= 30)
numbers = st.sampled_from(NUMBERS).map(b"%d".__mod__)
scores = st.sampled_from([0.0, -0.0, 1.0, 1.5, -2.25, 1e17, 1e300, float("inf"), float("-inf"), 0.1]) | st.floats(
    allow_nan=False
)
indexes = st.integers(-12, 12)


@pytest.fixture(scope="module")
def compiled() -> ModuleType:
    return compiled_kernel()


def new_table(compiled: ModuleType) -> Any:
    return compiled.Table(compiled.KeyClock(1), False)


def span(size: int, start: int, end: int) -> slice:
    """Return the places between two indexes as Redis counts them."""
    return slice(max(start + size if start < 0 else start, 0), max((end + size if end < 0 else end) + 1, 0))


removals = st.tuples(st.just("remove"), st.lists(words, min_size=1, max_size=4))
pops = st.tuples(st.just("pop"), st.tuples(indexes, indexes))


@given(
    st.lists(
        st.tuples(st.just("set"), st.lists(words | short_words, min_size=2, max_size=12)) | removals | pops, max_size=30
    )
)
@example([("set", [b"a", b"b", b"a", b"c"]), ("remove", [b"a"]), ("set", [b"a", b"1"])])
@example([("set", [b"%d" % n, b"x" * 20]) for n in range(30)])
def test_hashes(compiled: ModuleType, steps: list[Any]) -> None:
    table, model = new_table(compiled), HashValue()
    for name, arguments in steps:
        if name == "set":
            arguments = arguments[: len(arguments) // 2 * 2]
            created = table.set_fields(b"k", arguments, SETTINGS)
            if created is NotImplemented:
                assert sum(map(len, [*model.fields, *model.fields.values(), *arguments])) > 7000
                return
            pairs = zip(arguments[::2], arguments[1::2], strict=True)
            assert created == sum([model.put(field, text, SETTINGS) for field, text in pairs])
        elif model and name == "remove":
            assert table.remove_members(b"k", arguments, HASH) == sum(map(model.remove, arguments))
        elif model:
            popped = list(model.fields.items())[span(len(model), *arguments)]
            assert table.pop(b"k", HASH, *arguments) == [text for item in popped for text in item]
            for field, _text in popped:
                model.remove(field)
        if not model:
            assert b"k" not in table
            model = HashValue()
            continue
        assert table.size(b"k", HASH) == len(model)
        assert table.entries(b"k", HASH, 0, -1) == [text for item in model.fields.items() for text in item]
        for word in [*WORDS, *model.fields]:
            assert table.item(b"k", HASH, word) == model.get(word)
        assert table.size(b"k", SET) is NotImplemented
        assert table.open(b"k", HASH) is True and table.open(b"k", SET) == table.peek(b"k")


@given(
    st.lists(st.tuples(st.just("add"), st.lists(numbers, min_size=1, max_size=5)) | removals | pops, max_size=20),
    st.lists(st.tuples(st.just("add"), st.lists(words, min_size=1, max_size=5)) | removals | pops, max_size=20),
)
@example([("add", [b"1", b"70000"]), ("add", [b"5", b"3", b"4"])], [("add", [b"a", b"5"]), ("remove", [b"5", b"3"])])
def test_sets(compiled: ModuleType, integer_steps: list[Any], steps: list[Any]) -> None:
    table, model = new_table(compiled), SetValue()
    for name, arguments in [*integer_steps, *steps]:
        if name == "add":
            added = table.add_members(b"k", arguments, SETTINGS)
            if added is NotImplemented:
                assert sum(map(len, [*model, *arguments])) > 7000
                return
            assert added == sum([model.add(member, 8) for member in arguments])
        elif model and name == "remove":
            assert table.remove_members(b"k", arguments, SET) == sum(map(model.remove, arguments))
        elif model:
            popped = list(model)[span(len(model), *arguments)]
            assert table.pop(b"k", SET, *arguments) == popped
            for member in popped:
                model.remove(member)
        if not model:
            assert b"k" not in table
            model = SetValue()
            continue
        assert table.size(b"k", SET) == len(model)
        assert table.entries(b"k", SET, 0, -1) == list(model)
        for word in [*WORDS, *model]:
            assert table.item(b"k", SET, word) is (True if word in model else None)
        assert bool(table.peek(b"k")[0] & IS_COMPACT) is (model.encoding() == b"intset")


@given(
    st.lists(st.tuples(st.just("add"), st.tuples(words | short_words, scores)) | removals | pops, max_size=40),
    scores,
)
@example([("add", (b"%d" % n, float(n % 3))) for n in range(8)], 1.0)
def test_sorted_sets(compiled: ModuleType, steps: list[Any], bound: float) -> None:
    table, model = new_table(compiled), SortedSetValue()
    for name, arguments in steps:
        if name == "add":
            member, score = arguments
            before = model.scores.get(member)
            found = table.set_score(b"k", member, score, SETTINGS)
            if before is None and (len(model) == 8 or len(member) > 30):
                assert found is NotImplemented
                continue
            assert found == before
            model.put(member, score, SETTINGS)
        elif model and name == "remove":
            assert table.remove_members(b"k", arguments, SORTED_SET) == sum(map(model.scores.discard, arguments))
        elif model:
            popped = list(in_order(model.scores))[span(len(model), *arguments)]
            assert table.pop(b"k", SORTED_SET, *arguments) == [word for pair in popped for word in pair]
            for member, _score in popped:
                model.scores.discard(member)
        if not model:
            assert b"k" not in table
            model = SortedSetValue()
            continue
        pairs = list(in_order(model.scores))
        assert repr(table.entries(b"k", SORTED_SET, 0, -1)) == repr([word for pair in pairs for word in pair])
        for word in [*WORDS, *model.scores]:
            assert table.item(b"k", SORTED_SET, word) == model.scores.get(word)
            assert table.rank(b"k", SORTED_SET, word) == model.scores.rank(word)
        for or_equal in (True, False):
            assert table.below(b"k", SORTED_SET, bound, or_equal) == model.scores.below_score(bound, or_equal)
            for word in WORDS if len(set(model.scores.values())) == 1 else ():
                assert table.below(b"k", SORTED_SET, word, or_equal) == model.scores.below_member(word, or_equal)


@given(
    st.lists(
        st.tuples(st.sampled_from(["left", "right"]), st.lists(words, min_size=1, max_size=5))
        | st.tuples(st.just("insert"), st.tuples(words, st.integers(0, 12), st.booleans()))
        | pops,
        max_size=30,
    )
)
def test_lists(compiled: ModuleType, steps: list[Any]) -> None:
    table = new_table(compiled)
    model: list[bytes] = []
    for name, arguments in steps:
        if name == "pop":
            if model:
                place = span(len(model), *arguments)
                assert table.pop(b"k", LIST, *arguments) == model[place]
                del model[place]
        elif name == "insert":
            element, index, replaces = arguments
            if table.insert(b"k", LIST, element, index, replaces, -2) is NotImplemented:
                assert not model or len(model) == 128 or sum(map(len, [*model, element])) > 7000
            else:
                model[index : index + replaces] = [element]
        else:
            length = table.push(b"k", arguments, name == "left", -2)
            if length is NotImplemented:
                assert len(model) + len(arguments) > 128 or sum(map(len, [*model, *arguments])) > 7000
                return
            model = [*arguments[::-1], *model] if name == "left" else [*model, *arguments]
            assert length == len(model)
        assert (b"k" in table) is bool(model)
        if model:
            assert table.entries(b"k", LIST, 0, -1) == model
            for word in [*WORDS, *model]:
                matches = [index for index, other in enumerate(model) if other == word]
                for most in (0, 1, 2, 2**63):
                    assert table.find_all(b"k", LIST, word, most, False) == matches[: most or None]
                    assert table.find_all(b"k", LIST, word, most, True) == matches[::-1][: most or None]


@pytest.mark.isolated
def test_a_change_without_memory_leaves_the_collection_as_it_is(compiled: ModuleType) -> None:
    table = new_table(compiled)
    table.set_fields(b"h", [b"a", b"1", b"b", b"2"], SETTINGS)
    table.add_members(b"s", [b"1", b"2"], SETTINGS)
    table.set_score(b"z", b"m", 1.5, SETTINGS)
    table.push(b"l", [b"a", b"b"], False, -2)
    keys = {b"h": HASH, b"s": SET, b"z": SORTED_SET, b"l": LIST}
    long = b"x" * 5000  # It makes the entry grow, which needs memory.
    changes = [
        partial(table.set_fields, b"h", [b"a", long], SETTINGS),
        partial(table.add_members, b"s", [long], SETTINGS),
        partial(table.set_score, b"z", b"m", 0.1, SETTINGS),
        partial(table.push, b"l", [long], False, -2),
        partial(table.insert, b"l", LIST, long[:2000], 1, True, -2),
        partial(table.pop, b"l", LIST, 0, 0),
    ]
    for change in changes:
        before = {key: table.entries(key, kind, 0, -1) for key, kind in keys.items()}
        failures = 0
        for successes in range(100):
            try:
                call_with_failure(successes, change)
            except MemoryError:
                failures += 1
            else:
                break
            assert {key: table.entries(key, kind, 0, -1) for key, kind in keys.items()} == before
        assert 0 < failures < 100
