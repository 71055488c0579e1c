"""Tests of sorted set values against a dict: encodings, digest, DUMP and RESTORE."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.native.members import RANKED_TABLE, in_order, ranked
from cluster.base.settings import Settings
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.persistence.dump_payload import dump, restore

SETTINGS = Settings(zset_max_listpack_entries=20, zset_max_listpack_value=16)

names = st.one_of(st.integers(0, 300).map(lambda n: b"%d" % n), st.binary(max_size=17))
scores = st.one_of(st.integers(-3, 3).map(float), st.floats(allow_nan=False))
steps = st.lists(
    st.tuples(st.sampled_from(("put", "put", "put", "put", "put", "remove", "span", "look")), names, scores),
    max_size=400,
)


def sorted_items(model: dict[bytes, float]) -> list[tuple[bytes, float]]:
    return sorted(model.items(), key=lambda item: (item[1], item[0]))


@given(steps=steps)
def test_behaves_like_a_dict_and_changes_its_encoding_once(steps: list[tuple[str, bytes, float]]) -> None:
    value, model, compact = SortedSetValue(), dict[bytes, float](), True
    for step, member, score in steps:
        match step:
            case "put":
                current = value.scores.get(member)
                assert current == model.get(member)
                if current is None:
                    value.put(member, score, SETTINGS)
                    compact = compact and len(model) < 20 and len(member) <= 16
                elif current != score:
                    value.put(member, score, SETTINGS)
                model[member] = score
            case "remove":
                assert value.scores.discard(member) == (model.pop(member, None) is not None)
            case "span":
                start, stop = len(model) // 3, 2 * len(model) // 3
                gone = sorted_items(model)[start:stop]
                value.scores.remove_span(start, stop)
                for name, _score in gone:
                    del model[name]
            case "look":
                place = next((place for place, item in enumerate(sorted_items(model)) if item[0] == member), None)
                assert value.scores.rank(member) == place
        assert value.encoding() == (b"listpack" if compact else b"skiplist")
        assert len(value) == len(model) and (member in value) == (member in model)
    assert dict(value.scores.items()) == model
    assert list(in_order(value.copy().scores)) == list(in_order(value.scores)) == sorted_items(model)
    assert list(value) == [member for member, _score in sorted_items(model)]
    if compact:
        assert all(math.copysign(1, score) == 1 for score in value.scores.values() if score == 0)
        assert value.scan(0, len(model)) == (0, sorted_items(model))
    copied = value.copy()
    if model:
        restored = restore(dump(value), SETTINGS)
        assert isinstance(restored, SortedSetValue) and list(in_order(restored.scores)) == sorted_items(model)
        assert restored.is_compact == (len(model) <= 20 and max(map(len, model)) <= 16)
        value.scores.remove_span(0, len(value))
    assert len(value) == 0 and dict(copied.scores.items()) == model


@pytest.mark.slow
def test_a_big_sorted_set_is_walked_in_steps() -> None:
    value = SortedSetValue()
    for number in range(5000):
        value.put(b"%d" % number, float(number % 7), SETTINGS)
    assert isinstance(value.scores, RANKED_TABLE) and value.encoding() == b"skiplist"
    cursor, found = value.scan(0, 10)
    assert cursor and 10 <= len(found) < 200
    value.scores.remove_span(10, 4990)
    assert len(value) == len(list(value)) == 20
    assert isinstance(value.scores, RANKED_TABLE)


def test_table_and_ranking_hold_the_same_scores() -> None:
    """This holds for loaded and for added members."""
    loaded = SortedSetValue.of({b"%d" % n: n + 0.5 for n in range(1000)}, SETTINGS)
    for number in range(500):
        loaded.put(b"x%d" % number, number + 0.25, SETTINGS)
    assert dict(in_order(loaded.scores)) == dict(loaded.scores.items())


def test_minus_zero_becomes_zero_in_a_compact_set() -> None:
    compact = SortedSetValue.of({b"%d" % n: -0.0 for n in range(300)}, Settings(zset_max_listpack_entries=300))
    assert {str(score) for _member, score in in_order(compact.scores)} == {"0.0"}


def test_loading_decides_as_adding_does() -> None:
    assert SortedSetValue.of({b"%d" % n: 1.0 for n in range(20)}, SETTINGS).encoding() == b"listpack"
    assert SortedSetValue.of({b"%d" % n: 1.0 for n in range(21)}, SETTINGS).encoding() == b"skiplist"
    assert SortedSetValue.of({b"a" * 17: 1.0}, SETTINGS).encoding() == b"skiplist"
    assert str(SortedSetValue.of({b"a": -0.0}, SETTINGS).scores[b"a"]) == "0.0"
    assert str(SortedSetValue.of({b"a" * 17: -0.0}, SETTINGS).scores[b"a" * 17]) == "-0.0"


def test_a_compact_one_may_be_large() -> None:
    settings = Settings(zset_max_listpack_entries=2000)
    value = SortedSetValue()
    for number in range(2000):
        value.put(b"%d" % number, 1.0, settings)
    assert value.encoding() == b"listpack" and value.scan(0, 10)[0] == 0
    value.put(b"one more", 1.0, settings)
    assert value.encoding() == b"skiplist" and isinstance(value.scores, RANKED_TABLE) and value.scan(0, 10)[0] != 0


def test_the_digest_ignores_how_it_came_about() -> None:
    one = SortedSetValue.of({b"a": 1.0, b"b": math.inf}, SETTINGS)
    other = SortedSetValue()
    for member, score in ((b"b", math.inf), (b"c", 2.0), (b"a", 1.0)):
        other.put(member, score, SETTINGS)
    assert one.mix_into_digest(EMPTY_DIGEST) != other.mix_into_digest(EMPTY_DIGEST)
    other.scores.discard(b"c")
    assert one.mix_into_digest(EMPTY_DIGEST) == other.mix_into_digest(EMPTY_DIGEST)


def test_memory_grows_with_what_is_held() -> None:
    small = SortedSetValue.of({b"a": 1.0}, SETTINGS).memory_bytes(5)
    big = SortedSetValue.of({b"x" * 50 + b"%d" % n: float(n) for n in range(5000)}, SETTINGS)
    assert 0 < small < 500 < 5000 * 100 < big.memory_bytes(5) < 5000 * 300


def test_a_loaded_table_with_a_member_twice_is_shorter() -> None:
    pairs = [(b"m%d" % (number % 299), 0.0) for number in range(300)]
    assert len(ranked(iter(pairs))) == 299


def test_a_loaded_table_becomes_compact_where_the_settings_allow_it() -> None:
    pairs = [(b"m%d" % number, float(number)) for number in range(300)]
    value = SortedSetValue.of(ranked(iter(pairs)), Settings(zset_max_listpack_entries=300))
    assert value.encoding() == b"listpack" and list(in_order(value.scores)) == pairs
