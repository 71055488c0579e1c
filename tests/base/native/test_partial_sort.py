"""Tests of the partial sort against a full sort. The order of equal elements must be that of Redis's algorithm."""

from __future__ import annotations

import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.native.partial_sort import first_of
from tests.support import c_modules
from tests.support.servers import RealRedis


@given(keys=st.lists(st.integers(0, 30).map(float), min_size=1, max_size=300), wanted=st.integers(1, 320))
def test_the_first_few_are_the_least_in_order(keys: list[float], wanted: int) -> None:
    positions = first_of(keys, wanted)
    assert [keys[position] for position in positions] == sorted(keys)[:wanted]
    assert len(set(positions)) == len(positions)


@given(keys=st.lists(st.floats(allow_nan=False), unique=True, min_size=1, max_size=100), wanted=st.integers(1, 100))
def test_different_keys_have_one_order(keys: list[float], wanted: int) -> None:
    assert first_of(keys, wanted) == sorted(range(len(keys)), key=keys.__getitem__)[:wanted]


@pytest.mark.parametrize("count", [0, 1, 6, 7, 8, 40, 41, 500])
def test_the_kernel_sorts_as_the_reference(count: int) -> None:
    rng, compiled = random.Random(count), c_modules.compiled_kernel()
    for kinds in (1, 2, 5, 30, 10_000):
        keys = [float(rng.randrange(kinds)) for _ in range(count)]
        for wanted in (1, 3, count // 2 + 1, count + 1):
            assert compiled.first_of(keys, wanted) == first_of(keys, wanted)
        assert sorted(compiled.first_of([key or math.nan for key in keys], count)) == list(range(count))


def test_nan_repeats_no_position() -> None:
    rng = random.Random(0)
    for _ in range(300):
        keys = rng.choices([1.0, 2.0, 3.0, math.nan], k=rng.randrange(7, 20))
        assert sorted(first_of(keys, len(keys))) == list(range(len(keys)))


@pytest.mark.slow
@pytest.mark.real_redis
def test_equal_ones_are_where_redis_has_them() -> None:
    """GEOSEARCH sorts the found members by distance. Here, many members have few places, and are found by name."""
    rng = random.Random(3)
    with RealRedis() as server:
        for count in (3, 7, 8, 20, 41, 100, 500):
            server.call("FLUSHALL")
            names = [f"{number:04d}" for number in range(count)]
            places = {name: rng.randrange(min(count, 8)) for name in names}
            server.call("GEOADD", "g", *(word for name in names for word in (places[name] / 100, 0, name)))
            query = ("GEOSEARCH", "g", "FROMLONLAT", 0, 0, "BYRADIUS", 100, "km")
            found = [name.decode() for name in server.call(*query)]
            for wanted in {1, 2, 5, count // 2, count - 1} - {0}:
                for order, sign in (("ASC", 1.0), ("DESC", -1.0)):
                    expected = [name.decode() for name in server.call(*query, "COUNT", wanted, order)]
                    positions = first_of([sign * places[name] for name in found], wanted)
                    assert [found[position] for position in positions] == expected, (count, wanted, order)
