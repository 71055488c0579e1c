"""Geo commands (geo.c). Positions are stored as scores of sorted sets. GEOADD is replicated as ZADD."""

from __future__ import annotations

from array import array as packed_array
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain, islice
from typing import Final

from cluster.base import errors
from cluster.base.compat.families import Family
from cluster.base.errors import CommandError
from cluster.base.native.partial_sort import FIRST_OF, sorted_positions
from cluster.base.resp.encode import EMPTY_ARRAY, array, bulk, bulk_array, integer
from cluster.base.resp.long_replies import BATCH, batches, merged
from cluster.commands.sorted_runs import RUN, in_order
from cluster.commands.sorted_set_ranges import store_result
from cluster.commands.sorted_sets import add_members
from cluster.store.keyspace import geohash
from cluster.store.keyspace.access.sorted_sets import SortedSet
from cluster.store.keyspace.geohash import LATITUDE_MAX, LONGITUDE_MAX, UNITS_M, Shape
from cluster.store.keyspace.strings import INT64_MIN
from cluster.store.sessions.arguments import parse_double, parse_int32, parse_integer
from cluster.store.sessions.registry import Positions, command
from cluster.store.sessions.session import Session

_ADD_OPTIONS: Final = frozenset({b"NX", b"XX", b"CH"})
_TWO_TO_63: Final = 2.0**63


class Point:
    """A member that a search found."""

    def __init__(self, member: bytes, score: float, distance_m: float, rank: int) -> None:
        self.member = member
        self.score = score
        self.distance_m = distance_m
        self.rank = rank


# Arguments and replies ------------------------------------------------------------------------------------------


def _parse_place(longitude: bytes, latitude: bytes) -> tuple[float, float]:
    place = parse_double(longitude), parse_double(latitude)
    if not (-LONGITUDE_MAX <= place[0] <= LONGITUDE_MAX and -LATITUDE_MAX <= place[1] <= LATITUDE_MAX):
        raise CommandError(b"ERR invalid longitude,latitude pair %f,%f" % place)
    return place


def _parse_unit(word: bytes) -> float:
    unit_m = UNITS_M.get(word.lower())
    if unit_m is None:
        raise CommandError(b"ERR unsupported unit provided. please use M, KM, FT, MI")
    return unit_m


def _parse_radius(radius: bytes, unit: bytes) -> tuple[float, float]:
    """Parse a radius; return its length and the size of its unit in metres. Raises CommandError."""
    length = parse_double(radius, b"ERR need numeric radius")
    if length < 0:
        raise CommandError(b"ERR radius cannot be negative")
    return length, _parse_unit(unit)


def _parse_box(width: bytes, height: bytes, unit: bytes) -> tuple[float, float, float]:
    """Parse width and height; return them and the size of their unit in metres. Raises CommandError."""
    lengths = parse_double(width, b"ERR need numeric width"), parse_double(height, b"ERR need numeric height")
    if lengths[0] < 0 or lengths[1] < 0:
        raise CommandError(b"ERR height or width cannot be negative")
    return lengths[0], lengths[1], _parse_unit(unit)


def _parse_polygon(words: list[bytes]) -> Shape:
    """Parse the number of vertices and their coordinates. Further words may follow. Raises CommandError."""
    count = parse_int32(words[0], b"ERR invalid number of vertices")
    if count < 3 or 2 * count >= len(words):
        raise CommandError(b"ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
    return geohash.polygon([_parse_place(words[index], words[index + 1]) for index in range(1, 2 * count, 2)])


def _place_of_member(client: Session, value: SortedSet, member: bytes) -> tuple[float, float]:
    score = value.score(member)
    if score is None:
        raise CommandError(client.server.settings.compat_mode.no_such_geo_member.replace(b"{}", errors.quoted(member)))
    return geohash.place_of(score)


def _distance_text(distance: float) -> bytes:
    """Format a distance with four decimals.

    A number that does not fit into 64 bits becomes the smallest integer, as with llrint in C.
    """
    scaled = distance * 10_000
    digits = round(scaled) if abs(scaled) < _TWO_TO_63 else INT64_MIN
    decimals = (b"%d" % (10_000 + abs(digits) % 10_000))[1:]  # mypyc does not compile %04d.
    return b"%b%d.%b" % (b"-" if digits < 0 else b"", abs(digits) // 10_000, decimals)


def _place_reply(client: Session, score: float) -> bytes:
    """Encode the longitude and latitude of a score without trailing zeros."""
    longitude, latitude = geohash.place_of(score)
    if client.server.settings.compat_mode.has_short_coordinates:
        return array([client.encoder.double(longitude), client.encoder.double(latitude)])
    texts = [(b"%.17f" % number).rstrip(b"0").rstrip(b".") for number in (longitude, latitude)]
    texts = [b"0" if text == b"-0" else text for text in texts]
    if client.encoder.version == 3:
        return b"*2\r\n,%b\r\n,%b\r\n" % (texts[0], texts[1])
    return bulk_array(texts)


# Single positions -----------------------------------------------------------------------------------------------


@command("geoadd")
def geoadd(client: Session, argv: list[bytes]) -> bytes | None:
    options: list[bytes] = []
    start = 2
    while start < len(argv) and (option := argv[start].upper()) in _ADD_OPTIONS:
        options.append(option)
        start += 1
    if (len(argv) - start) % 3 or (b"NX" in options and b"XX" in options):
        raise CommandError(errors.SYNTAX)
    request = [b"zadd", *argv[1:start]]
    for place in range(start, len(argv), 3):
        longitude, latitude = _parse_place(argv[place], argv[place + 1])
        request += (b"%d" % geohash.score_of(longitude, latitude), argv[place + 2])
    reply, has_changed = add_members(client, request)
    if has_changed:
        client.propagated_commands = [request]
    return reply


def _scores(client: Session, argv: list[bytes]) -> list[float | None]:
    """Return the scores of the members that follow the key."""
    members = client.db.sorted_set_to_read(argv[1])
    return [members.score(member) for member in argv[2:]]


@command("geohash")
def geohash_command(client: Session, argv: list[bytes]) -> bytes:
    null = client.encoder.null
    return array([null if score is None else bulk(geohash.text_of(score)) for score in _scores(client, argv)])


@command("geopos")
def geopos(client: Session, argv: list[bytes]) -> bytes:
    null = client.encoder.null_array
    scores = _scores(client, argv)
    return array([null if score is None else _place_reply(client, score) for score in scores])


@command("geodist")
def geodist(client: Session, argv: list[bytes]) -> bytes:
    unit_m = _parse_unit(argv[4]) if len(argv) == 5 else 1.0
    if len(argv) > 5:
        raise CommandError(errors.SYNTAX)
    first, second = _scores(client, argv[:4])
    if first is None or second is None:
        return client.encoder.null
    one, other = geohash.place_of(first), geohash.place_of(second)
    distance_m = geohash.distance_m(one[0], one[1], other[0], other[1])
    return bulk(_distance_text(distance_m / unit_m))


# Searching ------------------------------------------------------------------------------------------------------


class Search:
    """The arguments of a search. They are filled in while the options are parsed."""

    def __init__(self, client: Session, key: bytes, *, is_geosearch: bool = False, may_store: bool = False) -> None:
        """Look the key up. ``may_store``: the command accepts STORE and STOREDIST, each with a key."""
        self.client = client
        self.source = client.db.sorted_set_to_read(key)
        self.is_geosearch = is_geosearch
        self.may_store = may_store
        self.store_key: bytes | None = None
        self.stores_distance = False
        self.with_distance = False
        self.with_hash = False
        self.with_place = False
        self.descending: bool | None = None
        self.count = 0
        self.is_any = False
        self.place = (0.0, 0.0)
        self.has_member = False
        self.has_place = False
        self.circle: tuple[float, float] | None = None
        self.box: tuple[float, float, float] | None = None
        self.polygon: Shape | None = None

    def parse_options(self, argv: list[bytes], index: int) -> None:
        """Parse the options from ``index`` on. Raises CommandError."""
        while index < len(argv):
            name = argv[index].upper()
            index += 1
            if not self._parse_flag(name):
                index += self._parse_option(name, argv, index)

    def _parse_flag(self, name: bytes) -> bool:
        """Parse an option without arguments; return False for another word."""
        if name in (b"ASC", b"DESC"):
            self.descending = name == b"DESC"
        elif name == b"WITHDIST":
            self.with_distance = True
        elif name == b"WITHHASH":
            self.with_hash = True
        elif name == b"WITHCOORD":
            self.with_place = True
        elif name == b"ANY":
            self.is_any = True
        else:
            return False
        return True

    def _parse_option(self, name: bytes, argv: list[bytes], index: int) -> int:
        """Parse an option whose arguments begin at ``index``, and return how many it has."""
        if name == b"COUNT" and index < len(argv):
            self.count = parse_integer(argv[index])
            if self.count <= 0:
                raise CommandError(b"ERR COUNT must be > 0")
            return 1
        if name in (b"STORE", b"STOREDIST") and index < len(argv) and self.may_store:
            self.store_key = argv[index]
            self.stores_distance = name == b"STOREDIST"
            return 1
        if not self.is_geosearch:
            raise CommandError(errors.SYNTAX)
        return self._parse_shape(name, argv[index:])

    def _parse_shape(self, name: bytes, words: list[bytes]) -> int:
        """Parse an option that only GEOSEARCH and GEOSEARCHSTORE have."""
        if name == b"STOREDIST" and self.store_key is not None:
            self.stores_distance = True
            return 0
        if name == b"BYPOLYGON" and len(words) >= 2 and self._may_be_polygon():
            self.polygon = _parse_polygon(words)
            return 1 + 2 * len(self.polygon.vertices)
        if self.polygon is not None:
            raise CommandError(errors.SYNTAX)
        if name == b"FROMMEMBER" and words and not self.has_place:
            if self.source.exists():
                self.place = _place_of_member(self.client, self.source, words[0])
            self.has_member = True
            return 1
        if name == b"FROMLONLAT" and len(words) >= 2 and not self.has_member:
            self.place = _parse_place(words[0], words[1])
            self.has_place = True
            return 2
        if name == b"BYRADIUS" and len(words) >= 2 and self.box is None:
            self.circle = _parse_radius(words[0], words[1])
            return 2
        if name == b"BYBOX" and len(words) >= 3 and self.circle is None:
            self.box = _parse_box(words[0], words[1], words[2])
            return 3
        raise CommandError(errors.SYNTAX)

    def _may_be_polygon(self) -> bool:
        is_known = self.client.is_master_link or self.client.server.settings.compat_mode.has_polygons
        return is_known and not (self.has_member or self.has_place or self.circle or self.box)

    def check(self, name: bytes) -> None:
        """Refuse options that are missing or contradict each other. Raises CommandError."""
        if self.store_key is not None and (self.with_distance or self.with_hash or self.with_place):
            who = b"GEOSEARCHSTORE" if self.is_geosearch else b"STORE option in GEORADIUS"
            raise CommandError(b"ERR %b is not compatible with WITHDIST, WITHHASH and WITHCOORD options" % who)
        if self.is_geosearch and not (self.has_member or self.has_place or self.polygon):
            raise CommandError(b"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for %b" % name)
        if self.is_geosearch and not (self.circle or self.box or self.polygon):
            has_polygons = self.client.server.settings.compat_mode.has_polygons
            shapes = b"BYRADIUS, BYBOX and BYPOLYGON" if has_polygons else b"BYRADIUS and BYBOX"
            raise CommandError(b"ERR exactly one of %b can be specified for %b" % (shapes, name))
        if self.is_any and not self.count:
            raise CommandError(b"ERR the ANY argument requires COUNT argument")

    def shape(self) -> Shape:
        """Return the area to search."""
        if self.polygon is not None:
            return self.polygon
        longitude, latitude = self.place
        if self.box is not None:
            width, height, unit_m = self.box
            return Shape(longitude, latitude, unit_m, None, width, height)
        assert self.circle is not None
        radius, unit_m = self.circle
        return Shape(longitude, latitude, unit_m, radius)

    def find(self, shape: Shape) -> Iterable[Point]:
        """Return the matching members in the requested order: few as a list, many as an iterator."""
        matches = _points(self.source, shape)
        if self.is_any:
            matches = islice(matches, self.count)
        found = list(islice(matches, RUN))
        descending = self.descending
        if descending is None and self.count and not self.is_any:
            descending = False  # COUNT without ANY returns the nearest members.
        if len(found) == RUN:
            matches = chain(found, matches)
            return matches if descending is None else self._sort_many(matches, -1.0 if descending else 1.0)
        if descending is None or len(found) < 2:
            return found
        distances = [-point.distance_m if descending else point.distance_m for point in found]
        order = FIRST_OF(distances, self.count) if 0 < self.count < len(found) else sorted_positions(distances)
        return [found[position] for position in order]

    def _sort_many(self, points: Iterable[Point], sign: float) -> Iterator[Point]:
        """Sort as :meth:`find` does, but keep only ranks and distances, and read the members again afterwards."""
        ranks, distances = packed_array("q"), packed_array("d")
        for point in points:
            ranks.append(point.rank)
            distances.append(sign * point.distance_m)
        order: Iterable[int]
        if 0 < self.count < len(ranks):
            order = FIRST_OF(distances.tolist(), self.count)
        else:
            order = in_order(range(len(ranks)), distances.__getitem__, False)
        for position in order:
            rank = ranks[position]
            members, scores = self.source.window(rank, rank + 1)
            yield Point(members[0], scores[0], sign * distances[position], rank)


def _points(source: SortedSet, shape: Shape) -> Iterator[Point]:
    """Yield the members inside the area, one geohash square after the other."""
    for low, high in geohash.scores_to_search(shape):
        start, stop = source.below_score(low, False), source.below_score(high, False)
        for first in range(start, stop, BATCH):
            members, scores = source.window(first, min(first + BATCH, stop))
            for index, score in enumerate(scores):
                longitude, latitude = geohash.place_of(score)
                distance_m = shape.distance_m(longitude, latitude)
                if distance_m is not None:
                    yield Point(members[index], score, distance_m, first + index)


def _reply(search: Search, unit_m: float, points: Iterable[Point]) -> bytes:
    if not isinstance(points, list) or len(points) > BATCH:
        return merged(map(partial(_reply, search, unit_m), batches(points)))
    if not (search.with_distance or search.with_hash or search.with_place):
        return bulk_array([point.member for point in points])
    return array([_details(search, point, unit_m) for point in points])


def _details(search: Search, point: Point, unit_m: float) -> bytes:
    parts = [bulk(point.member)]
    if search.with_distance:
        parts.append(bulk(_distance_text(point.distance_m / unit_m)))
    if search.with_hash:
        parts.append(integer(_to_int64(point.score)))
    if search.with_place:
        parts.append(_place_reply(search.client, point.score))
    return array(parts)


def _to_int64(score: float) -> int:
    """Convert a double to an integer as x86-64 does."""
    return int(score) if -_TWO_TO_63 <= score < _TWO_TO_63 else INT64_MIN


def _run(search: Search, argv: list[bytes], first_option: int) -> bytes:
    search.parse_options(argv, first_option)
    search.check(argv[0])
    if not search.source.exists():
        if search.store_key is None:
            return EMPTY_ARRAY
        return _store(search, search.store_key, {}, 0)
    shape = search.shape()
    if search.store_key is None:
        return _reply(search, shape.unit_m, search.find(shape))
    points = list(search.find(shape))
    if search.stores_distance:
        scores = {point.member: point.distance_m / shape.unit_m for point in points}
    else:
        scores = {point.member: point.score for point in points}
    return _store(search, search.store_key, scores, len(points))


def _store(search: Search, key: bytes, scores: dict[bytes, float], changes: int) -> bytes:
    """Store the result. Only Valkey knows polygons, so replicas get the result of such a search."""
    client = search.client
    if search.polygon is not None:
        client.server.replication.note_command_for(Family.VALKEY, client)
    if search.polygon is not None and client.db.keyspace.collects_effects:
        words = [word for member, score in scores.items() for word in (b"%r" % score, member)]
        client.propagated_commands = [[b"DEL", key], [b"ZADD", key, *words]] if words else [[b"DEL", key]]
    event = b"geosearchstore" if search.is_geosearch else b"georadiusstore"
    return store_result(client, key, scores, event, changes=changes)


def _radius(client: Session, argv: list[bytes], *, may_store: bool) -> bytes:
    search = Search(client, argv[1], may_store=may_store)
    search.place = _parse_place(argv[2], argv[3])
    search.circle = _parse_radius(argv[4], argv[5])
    return _run(search, argv, 6)


def _radius_by_member(client: Session, argv: list[bytes], *, may_store: bool) -> bytes:
    search = Search(client, argv[1], may_store=may_store)
    if search.source.exists():
        search.place = _place_of_member(client, search.source, argv[2])
        search.circle = _parse_radius(argv[3], argv[4])
    return _run(search, argv, 5)


def _georadius_keys(argv: list[bytes]) -> Positions:
    """Find the keys of GEORADIUS[BYMEMBER] key … [STORE key] [STOREDIST key]. The last destination counts."""
    store: int | None = None
    index = 5
    while index < len(argv) - 1:
        if argv[index].upper() in (b"STORE", b"STOREDIST"):
            index += 1  # The argument is a key, even if it is the word STORE.
            store = index
        index += 1
    return [(1, ["RO", "access"])] if store is None else [(1, ["RO", "access"]), (store, ["OW", "update"])]


@command("georadius", find_keys=_georadius_keys)
def georadius(client: Session, argv: list[bytes]) -> bytes:
    return _radius(client, argv, may_store=True)


@command("georadius_ro")
def georadius_ro(client: Session, argv: list[bytes]) -> bytes:
    return _radius(client, argv, may_store=False)


@command("georadiusbymember", find_keys=_georadius_keys)
def georadiusbymember(client: Session, argv: list[bytes]) -> bytes:
    return _radius_by_member(client, argv, may_store=True)


@command("georadiusbymember_ro")
def georadiusbymember_ro(client: Session, argv: list[bytes]) -> bytes:
    return _radius_by_member(client, argv, may_store=False)


@command("geosearch")
def geosearch(client: Session, argv: list[bytes]) -> bytes:
    search = Search(client, argv[1], is_geosearch=True)
    return _run(search, argv, 2)


@command("geosearchstore")
def geosearchstore(client: Session, argv: list[bytes]) -> bytes:
    search = Search(client, argv[2], is_geosearch=True)
    search.store_key = argv[1]
    return _run(search, argv, 3)
