"""Geohashes: points on the earth as 52-bit integers, their distances, and the squares that cover a search area.

This is the arithmetic of the GEO commands. A geohash interleaves ``step`` bits of the latitude (even bits) and of the
longitude. Points near each other therefore tend to have similar hashes, and a square of the map is a range of scores in
a sorted set.

All floating-point operations are those of Redis in the same order, because replies and scores show every bit. C returns
inf and NaN where Python raises an exception: see :func:`_cos` and :func:`distance_m`.

A map of ``step`` bits has 2 ** step columns from west to east, and as many rows from south to north.

Source: geohash.c, geohash_helper.c, decodeGeohash and scoresOfGeoHashBox in geo.c. Units: degrees; distances in metres
(``*_m``).
"""

from __future__ import annotations

import math
from typing import Final

STEP_MAX: Final = 26
LATITUDE_MAX: Final = 85.05112878
"""The limit of the map projection EPSG:900913, which cannot show the poles."""
LONGITUDE_MAX: Final = 180.0
UNITS_M: Final = {b"m": 1.0, b"km": 1000.0, b"ft": 0.3048, b"mi": 1609.34}
_EARTH_RADIUS_M: Final = 6372797.560856
_MERCATOR_MAX_M: Final = 20037726.37
_RADIANS: Final = math.pi / 180.0
_MASK_32: Final = (1 << 32) - 1
_MASK_64: Final = (1 << 64) - 1
_FINEST: Final = 1 / (1 << STEP_MAX)
_TWO_TO_63: Final = 2.0**63
_asin: Final = math.asin  # The compiled build reads a constant faster than an attribute.
_ALPHABET: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"
_NEIGHBOURS: Final = [(0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)]
"""The steps to the east and to the north that lead to the squares around a square, in Redis's order."""

Bounds = tuple[float, float, float, float]
"""The sides of a box in degrees: west, east, south, north."""


class Shape:
    """The area of a search: a circle, a box or a polygon around a point. Lengths are multiples of ``unit_m``."""

    def __init__(
        self,
        longitude: float,
        latitude: float,
        unit_m: float,
        radius: float | None,
        width: float = 0.0,
        height: float = 0.0,
    ) -> None:
        """``radius`` is None for a box or a polygon."""
        self.longitude = longitude
        self.latitude = latitude
        self.unit_m = unit_m
        self.radius = radius
        self.width = width
        self.height = height
        self.vertices: list[tuple[float, float]] = []
        """Longitude and latitude of a polygon's corners."""
        self._reach_degrees = math.inf if radius is None else (radius * unit_m + 1) / _EARTH_RADIUS_M / _RADIANS
        """No point of a circle is farther north or south. The additional metre covers rounding."""

    def distance_m(self, longitude: float, latitude: float) -> float | None:
        """Return the distance of a point from the centre, or None if the point is outside of the area."""
        if self._reach_degrees < abs(latitude - self.latitude) and abs(longitude - self.longitude) < 90:
            return None  # This needs no trigonometry. Opposite points need it: their distance may be NaN.
        radius = self.radius
        if radius is not None:
            distance = distance_m(self.longitude, self.latitude, longitude, latitude)
            return None if distance > radius * self.unit_m else distance
        if self.vertices:
            is_inside = _encloses(self.vertices, longitude, latitude)
            return distance_m(self.longitude, self.latitude, longitude, latitude) if is_inside else None
        if _latitude_distance_m(latitude, self.latitude) > self.height * self.unit_m / 2:
            return None
        if distance_m(longitude, latitude, self.longitude, latitude) > self.width * self.unit_m / 2:
            return None
        return distance_m(self.longitude, self.latitude, longitude, latitude)


def polygon(vertices: list[tuple[float, float]]) -> Shape:
    """Return the area within these corners. Its centre is their mean direction from the centre of the earth."""
    x = y = z = 0.0
    for longitude, latitude in vertices:
        from_axis = math.cos(latitude * _RADIANS)
        x += from_axis * math.cos(longitude * _RADIANS)
        y += from_axis * math.sin(longitude * _RADIANS)
        z += math.sin(latitude * _RADIANS)
    latitude = max(min(math.atan2(z, math.sqrt(x * x + y * y)) / _RADIANS, LATITUDE_MAX), -LATITUDE_MAX)
    shape = Shape(math.atan2(y, x) / _RADIANS, latitude, 1.0, None)
    shape.vertices = vertices
    return shape


def _encloses(vertices: list[tuple[float, float]], longitude: float, latitude: float) -> bool:
    """Return whether an odd number of the polygon's edges lies east of a point."""
    is_inside = False
    end_x, end_y = vertices[-1]
    for x, y in vertices:
        if (y > latitude) != (end_y > latitude) and longitude < (end_x - x) * (latitude - y) / (end_y - y) + x:
            is_inside = not is_inside
        end_x, end_y = x, y
    return is_inside


# Hashes ---------------------------------------------------------------------------------------------------------


def _spread(bits: int) -> int:
    """Move the bits of a number to the even positions. It has at most 28 bits."""
    bits = (bits | bits << 16) & 0x00FFFF0000FFFF
    bits = (bits | bits << 8) & 0xFF00FF00FF00FF
    bits = (bits | bits << 4) & 0x0F0F0F0F0F0F0F
    bits = (bits | bits << 2) & 0x33333333333333
    return (bits | bits << 1) & 0x55555555555555


def _gather(bits: int) -> int:
    """Return the bits at the even positions of a number."""
    high = bits >> 56  # Masks of 64 bits would be slow in the compiled build.
    bits &= 0x55555555555555
    bits = (bits | bits >> 1) & 0x33333333333333
    bits = (bits | bits >> 2) & 0x0F0F0F0F0F0F0F
    bits = (bits | bits >> 4) & 0xFF00FF00FF00FF
    bits = (bits | bits >> 8) & 0x00FFFF0000FFFF
    bits = (bits | bits >> 16) & _MASK_32
    return bits | _gather(high) << 28 if high else bits


def _interleave(column: int, row: int) -> int:
    return _spread(column) << 1 | _spread(row)


def _index(degrees: float, limit: float, step: int) -> int:
    """Return the column of a longitude or the row of a latitude, on a map from ``-limit`` to ``limit`` degrees."""
    return int((degrees + limit) / (2 * limit) * (1 << step))


def _side(index: int, limit: float, step: int) -> float:
    """Return the western side of a column or the southern side of a row, on such a map."""
    return -limit + float(index & _MASK_32) / float(1 << step) * (2 * limit)


def _middle(index: int, limit: float) -> float:
    """Return the middle of a column or row of the finest map."""
    width = _FINEST * (2 * limit)  # Exact, so the sides are those of _side, without its division.
    degrees = (-limit + float(index) * width + (-limit + float((index + 1) & _MASK_32) * width)) / 2
    return max(min(degrees, limit), -limit)


def score_of(longitude: float, latitude: float, latitude_max: float = LATITUDE_MAX) -> int:
    """Return the score of a point in a sorted set, on a map that reaches ``latitude_max`` degrees north and south."""
    return _interleave(_index(longitude, LONGITUDE_MAX, STEP_MAX), _index(latitude, latitude_max, STEP_MAX))


def place_of(score: float) -> tuple[float, float]:
    """Return longitude and latitude of the centre of a score's square. Accepts any score."""
    bits = _to_uint64(score)
    return _middle(_gather(bits >> 1), LONGITUDE_MAX), _middle(_gather(bits), LATITUDE_MAX)


def _to_uint64(score: float) -> int:
    """Convert a double to an unsigned integer as x86-64 does, also where C leaves the result undefined."""
    if score < 0:
        return int(score) & _MASK_64 if score >= -_TWO_TO_63 else 1 << 63
    return int(score) if score < 2 * _TWO_TO_63 else 0


def text_of(score: float) -> bytes:
    """Return the standard geohash of eleven characters, whose map reaches to the poles. The last one is always 0."""
    longitude, latitude = place_of(score)
    bits = score_of(longitude, latitude, 90.0)
    return bytes([_ALPHABET[bits >> (47 - 5 * place) & 31] for place in range(10)]) + b"0"


# Distances ------------------------------------------------------------------------------------------------------


def _cos(angle: float) -> float:
    return math.nan if math.isinf(angle) else math.cos(angle)


def _latitude_distance_m(latitude: float, other: float) -> float:
    return _EARTH_RADIUS_M * abs(other * _RADIANS - latitude * _RADIANS)


def distance_m(longitude: float, latitude: float, other_longitude: float, other_latitude: float) -> float:
    """Return the distance along a great circle (haversine formula)."""
    v = math.sin((other_longitude * _RADIANS - longitude * _RADIANS) / 2)
    if v == 0.0:
        return _latitude_distance_m(latitude, other_latitude)
    latitude_r, other_latitude_r = latitude * _RADIANS, other_latitude * _RADIANS
    u = math.sin((other_latitude_r - latitude_r) / 2)
    a = u * u + math.cos(latitude_r) * math.cos(other_latitude_r) * v * v
    root = math.sqrt(a)
    return math.nan if root > 1.0 else 2.0 * _EARTH_RADIUS_M * _asin(root)


# Searching ------------------------------------------------------------------------------------------------------


def scores_to_search(shape: Shape) -> list[tuple[float, float]]:
    """Return the scores of the squares that cover a search area: from a low one up to a high one, exclusive.

    The square with the area's centre comes first. The neighbours that the area needs follow.
    """
    west, east, south, north = _bounding_box(shape)
    step = _estimate_step(_reach_m(shape), shape.latitude)
    if step > 1 and not (
        _covers(shape.longitude, LONGITUDE_MAX, step, west, east)
        and _covers(shape.latitude, LATITUDE_MAX, step, south, north)
    ):
        step -= 1
    column, row = _index(shape.longitude, LONGITUDE_MAX, step), _index(shape.latitude, LATITUDE_MAX, step)
    squares = [_interleave(column, row)]
    for eastward, northward in _NEIGHBOURS:
        if step > 1 and (
            _is_beyond(column, eastward, LONGITUDE_MAX, step, west, east)
            or _is_beyond(row, northward, LATITUDE_MAX, step, south, north)
        ):
            continue
        square = _interleave(_moved(column, eastward, step), _moved(row, northward, step))
        # Very large areas repeat squares. Redis compares a square only with the neighbour before it.
        if len(squares) == 1 or square != squares[-1]:
            squares.append(square)
    shift = 2 * (STEP_MAX - step)
    return [(float(square << shift), float((square + 1) << shift)) for square in squares]


def _moved(index: int, direction: int, step: int) -> int:
    """Return the column or row at a distance of -1, 0 or 1. The map has no edges: its ends meet."""
    return (index + direction) & ((1 << step) - 1) if direction else index


def _covers(centre: float, limit: float, step: int, low: float, high: float) -> bool:
    """Return whether the three columns or rows around a centre reach from ``low`` to ``high`` degrees."""
    index = _index(centre, limit, step)
    first, last = _moved(index, -1, step), _moved(index, 1, step)
    return not (_side(first, limit, step) > low or _side(last + 1, limit, step) < high)


def _is_beyond(index: int, direction: int, limit: float, step: int, low: float, high: float) -> bool:
    """Return whether the neighbour of a column or row lies outside the degrees from ``low`` to ``high``."""
    return _side(index, limit, step) < low if direction < 0 else direction > 0 and _side(index + 1, limit, step) > high


def _reach_m(shape: Shape) -> float:
    """Return the distance from the centre of the area to its farthest point."""
    if shape.radius is not None:
        return shape.radius * shape.unit_m
    if shape.vertices:
        west, east, south, north = _bounding_box(shape)
        return max([distance_m(shape.longitude, shape.latitude, x, y) for x in (west, east) for y in (south, north)])
    half_width, half_height = shape.width / 2, shape.height / 2
    return math.sqrt(half_width * half_width + half_height * half_height) * shape.unit_m


def _estimate_step(reach_m: float, latitude: float) -> int:
    """Return the number of bits per coordinate for the smallest squares of which nine cover the search area."""
    if reach_m == 0:
        return STEP_MAX
    step = 1
    while reach_m < _MERCATOR_MAX_M:
        reach_m *= 2
        step += 1
    step -= 2  # With smaller squares some points in the corners would be missed.
    if latitude > 66 or latitude < -66:  # Squares become narrow towards the poles.
        step -= 1
        if latitude > 80 or latitude < -80:
            step -= 1
    return min(max(step, 1), STEP_MAX)


def _bounding_box(shape: Shape) -> Bounds:
    """Return the sides of a box around the search area. It is as wide as the area's end nearer to a pole."""
    if shape.vertices:
        longitudes, latitudes = zip(*shape.vertices, strict=True)
        return min(longitudes), max(longitudes), min(latitudes), max(latitudes)
    height = shape.unit_m * (shape.height / 2 if shape.radius is None else shape.radius)
    width = shape.unit_m * (shape.width / 2 if shape.radius is None else shape.radius)
    latitude_delta = height / _EARTH_RADIUS_M / _RADIANS
    edge = shape.latitude - latitude_delta if shape.latitude < 0 else shape.latitude + latitude_delta
    longitude_delta = width / _EARTH_RADIUS_M / _cos(edge * _RADIANS) / _RADIANS
    west, east = shape.longitude - longitude_delta, shape.longitude + longitude_delta
    return west, east, shape.latitude - latitude_delta, shape.latitude + latitude_delta
