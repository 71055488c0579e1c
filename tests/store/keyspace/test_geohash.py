"""Tests of the arithmetic for places: known hashes, neighbouring squares, searches against a check of all places."""

from __future__ import annotations

import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.store.keyspace import geohash
from cluster.store.keyspace.geohash import LATITUDE_MAX, Shape

longitudes = st.floats(-180, 180)
latitudes = st.floats(-LATITUDE_MAX, LATITUDE_MAX)
PALERMO, CATANIA = (13.361389, 38.115556), (15.087269, 37.502669)


def test_known_places() -> None:
    """The expected values are from the documentation of GEOADD, GEOHASH and GEODIST."""
    scores = [geohash.score_of(*place) for place in (PALERMO, CATANIA)]
    assert scores == [3479099956230698, 3479447370796909]
    assert [geohash.text_of(score) for score in scores] == [b"sqc8b49rny0", b"sqdtr74hyu0"]
    assert geohash.place_of(scores[0]) == (13.36138933897018433, 38.11555639549629859)
    distance_m = geohash.distance_m(*geohash.place_of(scores[0]), *geohash.place_of(scores[1]))
    assert round(distance_m, 4) == 166274.1516


@given(longitude=longitudes, latitude=latitudes)
def test_a_place_is_where_it_was_up_to_its_square(longitude: float, latitude: float) -> None:
    found = geohash.place_of(geohash.score_of(longitude, latitude))
    assert abs(found[0] - longitude) <= 360 / (1 << 26) and abs(found[1] - latitude) <= 2 * LATITUDE_MAX / (1 << 26)


@given(bits=st.integers(0, (1 << 64) - 1))
def test_interleaving(bits: int) -> None:
    text = f"{bits:064b}"
    column, row = geohash._gather(bits >> 1), geohash._gather(bits)
    assert (column, row) == (int(text[::2], 2), int(text[1::2], 2))
    assert geohash._interleave(column % (1 << 28), row % (1 << 28)) == bits % (1 << 56)


@given(degrees=st.floats(-179, 179), step=st.integers(1, 26))
def test_a_column_holds_its_places(degrees: float, step: int) -> None:
    column = geohash._index(degrees, 180.0, step)
    slack = 1e-12  # Closer to a side than this, rounding decides.
    assert geohash._side(column, 180.0, step) - slack <= degrees <= geohash._side(column + 1, 180.0, step) + slack


@given(longitude=st.floats(-179, 179), latitude=st.floats(-84, 84), radius_m=st.floats(0, 1e7))
def test_the_first_square_holds_the_centre(longitude: float, latitude: float, radius_m: float) -> None:
    low, high = geohash.scores_to_search(Shape(longitude, latitude, 1.0, radius_m))[0]
    assert low <= geohash.score_of(longitude, latitude) < high


def test_the_ends_of_the_map_meet() -> None:
    assert [geohash._moved(0, direction, 3) for direction in (-1, 0, 1)] == [7, 0, 1]
    assert [geohash._moved(7, direction, 3) for direction in (-1, 0, 1)] == [6, 7, 0]


@pytest.mark.parametrize(
    ("score", "bits"),
    [
        (0.0, 0), (-0.0, 0), (1.9, 1), (-1.0, (1 << 64) - 1), (float(1 << 63), 1 << 63), (float(1 << 64), 0),
        (math.inf, 0), (-math.inf, 1 << 63), (-1e300, 1 << 63), (1e300, 0),
    ],
)  # fmt: skip
def test_scores_that_are_no_places(score: float, bits: int) -> None:
    """A sorted set may have any score. It is converted as the processor does, and read as a place on the map."""
    assert geohash._to_uint64(score) == bits
    longitude, latitude = geohash.place_of(score)
    assert abs(longitude) <= 180 and abs(latitude) <= LATITUDE_MAX
    assert len(geohash.text_of(score)) == 11


shapes = st.builds(
    lambda longitude, latitude, unit_m, radius, width, height, circular: Shape(
        longitude, latitude, unit_m, radius if circular else None, width, height
    ),
    longitudes, latitudes, st.sampled_from((1.0, 1000.0, 0.3048, 1609.34)),
    *[st.one_of(st.floats(0, 1e7), st.sampled_from((0.0, math.inf, 1e308)))] * 3, st.booleans(),
)  # fmt: skip


@given(shape=shapes)
def test_any_shape_can_be_searched(shape: Shape) -> None:
    squares = geohash.scores_to_search(shape)
    assert 1 <= len(squares) <= 9 and all(low < high for low, high in squares)


@pytest.mark.parametrize("seed", range(20))
def test_a_search_finds_what_looking_at_all_does(seed: int) -> None:
    rng = random.Random(seed)
    centre = rng.uniform(-150, 150), rng.uniform(-60, 60)
    reach_m = 10 ** rng.uniform(2, 5.5)
    if seed % 2:
        shape = Shape(*centre, 1.0, reach_m)
    else:
        shape = Shape(*centre, 1.0, None, reach_m, 10 ** rng.uniform(2, 5.5))
    spread = max(shape.radius or 0, shape.width, shape.height) / 80_000
    places = [(centre[0] + rng.uniform(-spread, spread), centre[1] + rng.uniform(-spread, spread)) for _ in range(1000)]
    bounds = geohash.scores_to_search(shape)
    for place in places:
        score = geohash.score_of(*place)
        if shape.distance_m(*geohash.place_of(score)) is not None:
            assert sum(low <= score < high for low, high in bounds) == 1


def test_distances_to_the_other_side_of_the_earth() -> None:
    half_way_round_m = math.pi * 6372797.560856
    assert geohash.distance_m(0.0, 0.0, 180.0, 0.0) == pytest.approx(half_way_round_m)
    assert geohash.distance_m(10.0, 20.0, 10.0, -20.0) == pytest.approx(half_way_round_m * 40 / 180)
    for latitude in (n / 7 for n in range(-500, 500)):
        distance_m = geohash.distance_m(12.3, latitude, -167.7, -latitude)  # Rounding may exceed the maximum.
        assert math.isnan(distance_m) or distance_m == pytest.approx(half_way_round_m)
