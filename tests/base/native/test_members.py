"""Tests of the members of large collections: the tables in C do what their reference in members.py does."""

from __future__ import annotations

import random
import struct
from collections import Counter
from itertools import pairwise
from types import ModuleType
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.native import members as reference
from tests.store.persistence.kernel import compiled_kernel
from tests.support import c_modules
from tests.support.allocations import call_with_failure
from tests.support.costs import traced_memory

MEMBERS = [b"", b"\0", b"x" * 254, b"x" * 255, b"x" * 3000, *(b"%d" % number for number in range(30))]
TEXTS = [b"", b"text", b"y" * 254, b"y" * 255, b"y" * 256, b"y" * 5000]
SCORES = [0.0, -1.5, 2.0, 1e300, float("inf"), float("-inf")]
SPANS = st.tuples(st.integers(-3, 30), st.integers(-3, 30))

members = st.sampled_from(MEMBERS)
common_calls = st.one_of(
    st.tuples(st.sampled_from(["get", "discard", "__contains__"]), st.tuples(members)),
    st.tuples(st.just("get"), st.tuples(members, st.just(7))),
    st.tuples(st.just("scan"), st.tuples(st.integers(0, 16).map(lambda part: part << 26), st.integers(1, 9))),
    st.tuples(st.sampled_from(["pop_at", "member_at"]), st.tuples(st.integers(0, 20))),
)
ranked_calls = st.one_of(
    st.tuples(st.just("rank"), st.tuples(members)),
    st.tuples(st.just("below_score"), st.tuples(st.sampled_from(SCORES), st.booleans())),
    st.tuples(st.sampled_from(["window", "remove_span"]), SPANS),
)


def changes(values: list[Any]) -> st.SearchStrategy[Any]:
    return st.tuples(st.just("set"), st.tuples(members, st.sampled_from(values)))


@pytest.fixture(scope="module")
def compiled() -> ModuleType:
    return c_modules.compiled_kernel()


@pytest.fixture(params=["Python", "C"])
def module(request: pytest.FixtureRequest) -> Any:
    return reference if request.param == "Python" else request.getfixturevalue("compiled")


def results_of(table: Any, steps: list[Any]) -> list[Any]:
    """Return the results of all calls, and the contents after each."""
    results: list[Any] = []
    for name, arguments in steps:
        try:
            results.append(getattr(table, name)(*arguments))
        except IndexError:
            results.append(IndexError)
        results.append((len(table), list(table), list(table.items()), list(table.values())))
    return results


@given(st.lists(changes([None]) | common_calls, max_size=60), st.booleans())
def test_members_are_those_of_the_reference(compiled: ModuleType, steps: list[Any], has_texts: bool) -> None:
    if has_texts:
        texts = [TEXTS[number % len(TEXTS)] for number in range(len(steps))]
        steps = [
            (name, (arguments[0], text) if name == "set" else arguments)
            for (name, arguments), text in zip(steps, texts, strict=True)
        ]
    tables = reference.MemberTable(has_texts), compiled.MemberTable(has_texts)
    for table in tables:  # The reference numbers its members when it first needs to.
        table.set(b"first", b"" if has_texts else None)
        table.member_at(0)
    first, second = (results_of(table, steps) for table in tables)
    assert first == second
    assert list(tables[1].copy().items()) == list(tables[1].items())


@given(st.lists(changes(SCORES) | common_calls | ranked_calls, max_size=80))
def test_ranks_are_those_of_the_reference(compiled: ModuleType, steps: list[Any]) -> None:
    tables = reference.RankedTable(), compiled.RankedTable()
    for table in tables:
        table.set(b"first", 1.0)
        table.member_at(0)
    first, second = (results_of(table, steps) for table in tables)
    assert first == second
    size = len(tables[0])
    for table in (tables[1], tables[1].copy()):
        assert table.window(0, size) == tables[0].window(0, size)


def test_many_members_in_order(module: Any) -> None:
    """The members need many chunks, which are split and joined."""
    rng = random.Random(3)
    for order in ("ascending", "descending", "random"):
        scores = {b"%d" % number: float(number // 3) for number in range(6000)}
        names = sorted(scores, key=lambda name: (scores[name], name), reverse=order == "descending")
        if order == "random":
            rng.shuffle(names)
        table = module.RankedTable()
        for name in names:
            assert table.set(name, scores[name])
        for name in rng.sample(names, 5000):
            if rng.random() < 0.5:
                scores[name] = rng.random() * 2000
                assert not table.set(name, scores[name])
            else:
                del scores[name]
                assert table.discard(name)
        expected = sorted((score, name) for name, score in scores.items())
        assert list(zip(*table.window(0, len(table))[::-1], strict=True)) == expected
        for rank in range(0, len(expected), 100):
            score, name = expected[rank]
            assert table.rank(name) == rank
            assert table.below_score(score, True) == sum(other <= score for other, _name in expected)
        table.remove_span(100, len(table) - 100)
        del expected[100:-100]
        assert list(zip(*table.window(0, 200)[::-1], strict=True)) == expected
        assert sorted(table) == sorted(name for _score, name in expected)


def test_members_with_one_score_are_in_the_order_of_their_bytes(module: Any) -> None:
    table = module.RankedTable()
    assert table.below_member(b"x", False) == 0
    for name in (b"b", b"", b"bb", b"a", b"\xff"):
        table.set(name, 2.0)
    assert table.window(0, 5)[0] == [b"", b"a", b"b", b"bb", b"\xff"]
    assert [table.below_member(b"b", or_equal) for or_equal in (False, True)] == [2, 3]
    assert table.below_member(b"c", True) == 4


def test_places_are_numbered_without_gaps(module: Any) -> None:
    """So a random number below the size draws each member with the same chance."""
    table = module.MemberTable()
    for number in range(300):
        table.set(b"%d" % number, None)
    for _ in range(200):
        table.pop_at(7)
    assert Counter(table.member_at(place) for place in range(100)) == Counter(table)


@pytest.mark.slow
def test_all_memory_is_counted(module: Any) -> None:
    with traced_memory() as allocated:
        tables = [module.MemberTable(), module.MemberTable(True), module.RankedTable()]
        for number in range(5000):
            for table, value in zip(tables, (None, b"x" * (number % 600), number * 1.5), strict=True):
                table.set(b"%d" % (number % 4000), value)
                table.discard(b"%d" % (number // 4))
        if module is not reference:  # Copies of the reference share their texts.
            tables += [table.copy() for table in tables]
        assert sum(table.memory_bytes for table in tables) == pytest.approx(allocated(), rel=0.1)
    for table in tables:
        while table:
            table.pop_at(0)
        assert table.memory_bytes < 2000


def test_a_shrinking_table_releases_its_arrays_in_small_steps(compiled: ModuleType) -> None:
    table = compiled.MemberTable()
    for number in range(200_000):
        table.set(b"%d" % number, None)
    sizes = [table.memory_bytes]
    while table:
        table.pop_at(0)
        sizes.append(table.memory_bytes)
    assert max(before - after for before, after in pairwise(sizes)) < 300_000
    assert sizes[-1] < 2000


def test_a_large_table_leaves_its_members_to_be_freed_in_steps(module: Any) -> None:
    abandoned = module.ABANDONED
    abandoned.clear()
    for kind, value in ((module.MemberTable, None), (module.RankedTable, 1.0)):
        table = kind()
        for number in range(reference.LARGE + 1):
            table.set(b"%d" % number, value)
        del table
        (rest,) = abandoned
        abandoned.clear()
        assert len(rest) == reference.LARGE + 1
        assert rest.drain(reference.LARGE) and not rest.drain(5)
        del rest
        assert not abandoned


def test_wrong_arguments(compiled: ModuleType) -> None:
    table, ranked = compiled.MemberTable(True), compiled.RankedTable()
    ranked.set(b"m", 1.0)
    for call in (
        lambda: table.set("text", b""),
        lambda: table.set(b"m", None),
        lambda: table.set(b"m"),
        lambda: ranked.set(b"m", b"1"),
        lambda: table.get("m"),
        table.get,
        lambda: table.discard(1),
        lambda: 1 in table,
        lambda: table[1],
        lambda: table.scan(0),
        lambda: table.look_ahead((), 0, 1),
        lambda: ranked.rank("m"),
        lambda: ranked.below_score(b"1", True),
        lambda: ranked.below_member(1.0, True),
    ):
        with pytest.raises(TypeError):
            call()
    for call in (lambda: table[b"m"], lambda: ranked.window(0, 2), lambda: table.pop_at(0)):
        with pytest.raises((KeyError, IndexError)):
            call()
    assert not table and list(ranked.items()) == [(b"m", 1.0)]


@pytest.mark.isolated
def test_a_change_without_memory_changes_nothing(compiled: ModuleType) -> None:
    rng = random.Random(2)
    failures = 0
    for table, values in (
        (compiled.MemberTable(), [None]),
        (compiled.MemberTable(True), TEXTS),
        (compiled.RankedTable(), SCORES),
    ):
        model: dict[bytes, Any] = {}
        for _ in range(6000):
            member, value = b"%d" % rng.randrange(1500) + b"x" * rng.choice((0, 0, 600)), rng.choice(values)
            if rng.random() < 0.3:
                assert table.discard(member) == (model.pop(member, values) is not values)
                continue
            try:
                call_with_failure(rng.randrange(4), table.set, member, value, refusals=rng.randrange(1, 9))
                model[member] = value
            except MemoryError:
                failures += 1
        assert dict(table.items()) == model
        if values is SCORES:
            expected = sorted((score, member) for member, score in model.items())
            assert table.window(0, len(table)) == ([name for _, name in expected], [score for score, _ in expected])
    assert failures > 500


def test_requests_that_run_soon(compiled: ModuleType) -> None:
    """Look ahead for usual and for unusual requests: it must only read."""
    table = compiled.MemberTable()
    requests: list[Any] = [[b"SADD", b"k", b"%d" % number] for number in range(40)]
    table.look_ahead(requests, 0, 2)
    for request in requests:
        table.set(request[2], None)
    table.look_ahead([*requests, [b"SADD"], None, [b"SADD", b"k", 1]], 20, 2)
    assert len(table) == 40


@pytest.mark.parametrize(("name", "values"), [("MemberTable", [None]), ("MemberTable", TEXTS), ("RankedTable", SCORES)])
def test_rdb_format(name: str, values: list[Any]) -> None:
    model, table, loaded = (getattr(each, name)(values is TEXTS) for each in (reference, *[compiled_kernel()] * 2))
    for number, member in enumerate([*MEMBERS, *(b"%070d" % number for number in range(1200))]):
        for each in (model, table):
            each.set(member, values[number % len(values)])
    plain, compressed = (b"".join(table.rdb_pieces(limit)) for limit in (0, 4096))
    assert plain == b"".join(model.rdb_pieces(0))
    assert len(compressed) < len(plain)
    position = 0
    for size in [*range(300), len(compressed)]:
        position = loaded.load_rdb(compressed[:size], position, len(model) - len(loaded))
        assert position <= size
    assert (position, dict(loaded.items())) == (len(compressed), dict(model.items()))


@pytest.mark.parametrize("bad", [b"\1a", b"\1b" + struct.pack("<d", float("nan")), b"\xc3\1\5\xff", b"\xc4"])
def test_loading_stops_before_a_repeated_or_corrupt_member(bad: bytes) -> None:
    table = compiled_kernel().RankedTable()
    assert table.load_rdb(b"\1a" + bytes(8) + bad + bytes(8), 0, 2) == 10
    assert list(table.items()) == [(b"a", 0.0)]


def test_members_can_be_removed_after_a_random_choice_has_run_out_of_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    table: reference.MemberTable[None] = reference.MemberTable()
    table.set(b"a", None)
    with monkeypatch.context() as patch:
        patch.setattr(reference, "enumerate", Mock(side_effect=MemoryError), raising=False)
        with pytest.raises(MemoryError):
            table.member_at(0)
    table.set(b"b", None)
    assert table.discard(b"a")
    assert table.member_at(0) == b"b"
