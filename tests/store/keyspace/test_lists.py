"""Tests of list values against Python lists, with sizes at which elements move between the ends and packed nodes."""

from __future__ import annotations

import sys
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.settings import Settings
from cluster.store.keyspace import lists
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.lists import NODE_BYTES, NODE_ELEMENTS, ListValue
from tests.support.costs import counted_calls
from tests.support.examples import examples

_elements = st.one_of(
    st.sampled_from((b"", b"a", b"b", b"s\x01\x00\x00\x00a", b"x" * (NODE_BYTES // 2))),
    st.integers(0, 20).map(b"%d".__mod__),
)
_batches = st.one_of(
    st.lists(_elements, min_size=1, max_size=4),
    st.builds(
        lambda first, count: [b"%d" % (number % 50) for number in range(first, first + count)],
        st.integers(0, 9),
        st.sampled_from((NODE_ELEMENTS, 2 * NODE_ELEMENTS, 2 * NODE_ELEMENTS + 1, 700)),
    ),
)
_places = st.one_of(st.integers(-10, 10), st.integers(-900, 900))
_steps = st.lists(
    st.one_of(
        st.tuples(st.just("push_left"), _batches),
        st.tuples(st.just("push_right"), _batches),
        st.tuples(st.just("pop_left")),
        st.tuples(st.just("pop_right")),
        st.tuples(st.just("pop_many_left"), st.integers(1, 400)),
        st.tuples(st.just("pop_many_right"), st.integers(1, 400)),
        st.tuples(st.just("set"), _places, _elements),
        st.tuples(st.just("slice"), st.integers(0, 900), st.integers(0, 900)),
        st.tuples(st.just("trim"), st.integers(0, 300), st.integers(0, 900)),
        st.tuples(st.just("insert"), st.integers(0, 900), _elements),
        st.tuples(st.just("remove"), _elements, st.integers(-20, 20)),
        st.tuples(st.just("find"), _elements, st.integers(0, 5), st.integers(0, 900), st.booleans()),
        st.tuples(st.just("copy")),
    ),
    max_size=25,
)


def act(value: ListValue, step: tuple[Any, ...]) -> Any:
    """Do an operation on the value."""
    name, *arguments = step
    if name in ("pop_left", "pop_right", "set") and not value:
        return None
    if name == "set":
        arguments[0] %= len(value)
    if name == "insert":
        arguments[0] %= len(value) + 1
    return getattr(value, name)(*arguments)


def remove(model: list[bytes], element: bytes, count: int) -> int:
    hits = [index for index, other in enumerate(model) if other == element]
    gone = hits if not count else hits[:count] if count > 0 else hits[count:]
    for index in reversed(gone):
        del model[index]
    return len(gone)


def expect(model: list[bytes], step: tuple[Any, ...]) -> Any:
    """Do the same operation on a Python list."""
    match step:
        case ("push_left", batch):
            model[:0] = batch[::-1]
        case ("push_right", batch):
            model.extend(batch)
        case ("pop_left",):
            return model.pop(0) if model else None
        case ("pop_right",):
            return model.pop() if model else None
        case ("pop_many_left", count):
            taken = model[:count]
            del model[:count]
            return taken
        case ("pop_many_right", count):
            taken = model[::-1][:count]
            del model[max(len(model) - count, 0) :]
            return taken
        case ("set", index, element) if model:
            model[index % len(model)] = element
        case ("slice", start, stop):
            return model[start:stop]
        case ("trim", start, stop):
            model[:] = model[start:stop]
        case ("insert", index, element):
            model.insert(index % (len(model) + 1), element)
        case ("remove", element, count):
            return remove(model, element, count)
        case ("find", element, count, most, backwards):
            looked_at = range(len(model))[:: -1 if backwards else 1][: most or None]
            return [index for index in looked_at if model[index] == element][: count or None]
    return None


@pytest.mark.slow
@settings(max_examples=examples(150), deadline=None)
@given(st.lists(_elements, max_size=300), _steps)
def test_does_what_a_plain_list_does(initial: list[bytes], steps: list[tuple[Any, ...]]) -> None:
    value, model = ListValue.of(initial), list(initial)
    for step in steps:
        if step == ("copy",):
            original, value = value, value.copy()
            original.push_right([b"other"])
            original.set(0, b"other")
            original.set(len(original) // 2, b"other")
        else:
            assert act(value, step) == expect(model, step), step
        assert list(value) == model
        assert len(value) == len(model)
        assert value._text_bytes == sum(map(len, model))


@pytest.mark.slow
def test_removing_most_of_a_long_list_leaves_full_nodes() -> None:
    value = ListValue.of([b"keep" if number % 50 == 0 else b"drop" for number in range(100_000)])
    long_bytes = value.memory_bytes(0)
    assert value.remove(b"drop", 0) == 98_000
    assert list(value) == [b"keep"] * 2000
    assert value.memory_bytes(0) < long_bytes / 20


@pytest.mark.slow
def test_inserting_at_one_place_over_and_over_splits_nodes() -> None:
    value, model = ListValue.of([b"%d" % number for number in range(1000)]), [b"%d" % number for number in range(1000)]
    for number in range(1000):
        value.insert(501, b"new%d" % number)
        model.insert(model.index(b"500") + 1, b"new%d" % number)
    assert list(value) == model


@pytest.mark.parametrize(
    "element",
    [b"%d" % (sign * 2**bits + step) for bits in (7, 12, 15, 23, 31, 63) for sign in (1, -1) for step in (-1, 0)]
    + [b"x" * length for length in (0, 63, 64, 125, 126, 4095, 4096)],
    ids=lambda element: f"{element[:21].decode()}-{len(element)}",
)
def test_a_list_is_a_listpack_until_that_would_exceed_its_limit(element: bytes) -> None:
    fitting = (8192 - 7) // (len(encode_listpack([element])) - 7)
    for count in (fitting, fitting + 1):
        value = ListValue.of([element] * count)
        value.check_growth(Settings())
        assert value.is_listpack is (count == fitting)


@pytest.mark.slow
def test_a_long_list_needs_little_more_than_its_bytes() -> None:
    count = 100_000
    value = ListValue.of([b"%010d" % number for number in range(count)])
    assert value.memory_bytes(0) < count * 17
    assert ListValue.of([b"x"]).memory_bytes(0) < 500


def test_memory_is_estimated_from_samples() -> None:
    value = ListValue.of([b"%010d" % number for number in range(20_000)])
    assert abs(value.memory_bytes(5) - value.memory_bytes(0)) < value.memory_bytes(0) / 10


def test_bulky_elements_are_kept_as_they_are() -> None:
    bulky = [bytes(10_000) + b"%d" % number for number in range(1000)]
    value = ListValue.of(bulky)
    assert value.slice(500, 501)[0] is bulky[500]
    assert sys.getrefcount(bulky[500]) > 2


@pytest.mark.isolated
def test_a_range_in_the_middle_of_a_million_is_found_without_walking_there(monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes with the range are unpacked. Of the nodes before them, none is read."""
    value = ListValue.of([b"%d" % number for number in range(1_000_000)])
    unpacked: list[lists.Node] = []
    unpack = lists._unpack
    monkeypatch.setattr(lists, "_unpack", lambda node: (unpacked.append(node), unpack(node))[1])
    for start in (1, 500_000, 999_000):
        unpacked.clear()
        with counted_calls() as calls:
            assert value.slice(start, start + 600)[0] == b"%d" % start
        assert len(unpacked) <= 600 // NODE_ELEMENTS + 2
        assert calls.count < 50


def test_digest_depends_on_the_order() -> None:
    digests = {ListValue.of(elements).mix_into_digest(EMPTY_DIGEST) for elements in ([b"a", b"b"], [b"b", b"a"])}
    assert len(digests) == 2


def test_encoding() -> None:
    assert ListValue.of([b"a"]).encoding() == b"quicklist"


def test_only_the_node_that_was_changed_last_stays_unpacked() -> None:
    model = [b"%d" % number for number in range(2000)]
    value = ListValue.of(list(model))
    for index in (500, 501, 900, 1400, 500):
        model[index] = b"changed"
        value.set(index, b"changed")
        assert list(value) == model
    assert [type(node) for node in value._nodes or ()].count(list) == 1
    value.drop_left(700)
    value.set(600, b"again")
    model[1300] = b"again"
    assert list(value) == model[700:]
