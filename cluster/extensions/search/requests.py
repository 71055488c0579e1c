"""The base of FT.SEARCH and FT.AGGREGATE: their common options, and their two halves.

``run`` works on the keys of one shard, and ``finish`` makes the reply from the parts of all shards. Both can
pause (long_queries.py).

A ``Part`` is one shard's partial result. ``Work`` is a generator that yields where the query may pause.
"""

from __future__ import annotations

import abc
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, Encoder, array, bulk, integer
from cluster.extensions.search.loading import SHOWN, Loader
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import TIMEOUT_MS_MAX, Budget, Part
from cluster.extensions.search.pieces import Item, paced
from cluster.extensions.search.query import Options, parse_query
from cluster.extensions.search.schema import ArgumentReader, Definition
from cluster.extensions.search.values import Row, Value, number_text
from cluster.extensions.search.walk import HitIterator

if TYPE_CHECKING:
    from cluster.extensions.search.follower import Follower
    from cluster.extensions.search.hits import Hits
    from cluster.extensions.search.index import Index
    from cluster.store.keyspace.database import Database
    from cluster.store.sessions.session import Session

Admits: TypeAlias = Callable[[bytes], bool] | None

ARGUMENTS_MAX: Final = 100_000
RESULTS_MAX: Final = 1_000_000
PROPERTIES_MAX: Final = 1024
_UNSUPPORTED: Final = frozenset(b"EXPANDER EXPLAINSCORE HIGHLIGHT PAYLOAD SUMMARIZE WITHSCHEMA".split())
_QUERY_OPTIONS: Final[dict[bytes, tuple[str, Callable[[ArgumentReader], object]]]] = {
    b"VERBATIM": ("verbatim", lambda _: True),
    b"NOSTOPWORDS": ("keeps_stop_words", lambda _: True),
    b"INORDER": ("in_order", lambda _: True),
    b"SLOP": ("slop", lambda args: args.integer(b"SLOP")),
    b"LANGUAGE": ("language", lambda args: args.take(b"LANGUAGE")),
    b"SCORER": ("scorer", lambda args: args.take(b"SCORER")),
    b"INKEYS": ("in_keys", lambda args: tuple(args.counted(b"INKEYS"))),
    b"INFIELDS": ("in_fields", lambda args: tuple(args.counted(b"INFIELDS")) or None),
}
"""The attribute of ``Options`` that each word sets, and the function that reads its value."""


class Request(abc.ABC):
    """A parsed request. The constructor and both halves raise CommandError."""

    iterator: HitIterator
    """The hits of the last ``run``."""

    def __init__(self, argv: list[bytes], definition: Definition) -> None:
        if len(argv) > ARGUMENTS_MAX:
            raise CommandError(b"The request has more than %d arguments" % ARGUMENTS_MAX)
        self.definition = definition
        self.timeout_ms = TIMEOUT_MS_MAX
        self.dialect = 1
        self._params: dict[bytes, bytes] = {}
        self._options: dict[str, Any] = {}
        args = ArgumentReader(argv[3:])
        while args:
            word = args.take()
            if not (self._parse_option(word.upper(), args) or self._parse_common_option(word.upper(), args)):
                raise CommandError(b"Unknown argument `%b`" % word[:128])
        self._query = parse_query(argv[2], definition, self._params, self.dialect, Options(**self._options))
        self._nearest = None if self._query.knn is None else self._query.knn.count

    @property
    def needs_all_scores(self) -> bool:
        """Whether a score depends on those of the other hits."""
        return self._query.scorer.divides_by_best

    @abc.abstractmethod
    def _parse_option(self, option: bytes, args: ArgumentReader) -> bool:
        """Parse an option that only this command has. Return False for any other."""

    def _parse_common_option(self, option: bytes, args: ArgumentReader) -> bool:
        if option in _QUERY_OPTIONS:
            attribute, read = _QUERY_OPTIONS[option]
            self._options[attribute] = read(args)
        elif option == b"PARAMS":
            self._parse_params(args.counted(option))
        elif option == b"TIMEOUT":
            self.timeout_ms = min(args.integer(option) or TIMEOUT_MS_MAX, TIMEOUT_MS_MAX)
        elif option == b"DIALECT":
            self.dialect = args.integer(option)
            if not 1 <= self.dialect <= 4:
                raise CommandError(b"DIALECT requires a non negative integer >=1 and <= 4")
        elif option in _UNSUPPORTED:
            raise CommandError(b"%b is not supported" % option)
        elif option == b"FORMAT":
            if (layout := args.take(option).upper()) != b"STRING":
                raise CommandError(b"FORMAT %b is not supported" % layout[:128])
        else:
            return option in (b"WITHCOUNT", b"WITHOUTCOUNT")  # The count is always exact.
        return True

    def fields_read(self) -> set[bytes]:
        """Return the names of the fields for which the request may use the index."""
        return set(self._query.fields)

    def needs_build(self, follower: Follower) -> bool:
        """Return whether the result would be incomplete now. After FT.ALTER, that is so only with a new field."""
        return follower.lacks_keys or bool(follower.new_fields and follower.new_fields & self.fields_read())

    def _parse_params(self, args: list[bytes]) -> None:
        if not args or len(args) % 2:
            raise CommandError(b"Parameters must be specified in PARAM VALUE pairs")
        for name, value in zip(args[::2], args[1::2], strict=True):
            if name in self._params:
                raise CommandError(b"Duplicate parameter `%b`" % name[:128])
            self._params[name] = value

    def reply(self, index: Index, client: Session, admits: Admits, budget: Budget) -> Work[bytes]:
        """Return the reply of a node that has all documents."""
        part = yield from self.run(index, client.db, admits, budget, is_only_shard=True)
        return (yield from self.finish([part], client, budget, is_only_shard=True))

    def run(
        self, index: Index, database: Database, admits: Admits, budget: Budget, *, is_only_shard: bool = False
    ) -> Work[Part]:
        """Return one shard's partial result. ``is_only_shard`` means that there is no other shard, which saves work."""
        budget.timeout_ms = self.timeout_ms
        hits = yield from paced(index.search(self._query, admits, budget.spend), budget)
        self.iterator = iterator = HitIterator(hits, budget)
        if budget.spend():
            yield
        loader = Loader(index, database, self.definition.is_json, self.dialect >= 3, budget)
        return (yield from self._partial_result(iterator, loader, is_only_shard))

    @abc.abstractmethod
    def _partial_result(self, iterator: HitIterator, loader: Loader, is_only_shard: bool) -> Work[Part]: ...

    @abc.abstractmethod
    def finish(self, parts: list[Part], client: Session, budget: Budget, *, is_only_shard: bool = False) -> Work[bytes]:
        """Return the reply. ``is_only_shard`` is that of ``run``."""

    def _distances(self, hits: Hits, key: bytes) -> dict[bytes, float]:
        return hits.distances(key) if self._query.distance_names else {}

    def _distance(self, hits: Hits, key: bytes) -> float:
        return 0.0 if self._query.knn is None else hits.distances(key)[self._query.knn.name]


def parse_limit(args: ArgumentReader) -> tuple[int, int]:
    """Parse the offset and the count of LIMIT. Return where the page starts and ends."""
    offset, count = args.integer(b"LIMIT"), args.integer(b"LIMIT")
    if max(offset, count) > RESULTS_MAX:
        raise CommandError(b"%b exceeds maximum of %d" % (b"LIMIT" if count > RESULTS_MAX else b"OFFSET", RESULTS_MAX))
    if offset and not count:
        raise CommandError(b"The `offset` of the LIMIT must be 0 when `num` is 0")
    return offset, offset + count


def parse_names(args: ArgumentReader, option: bytes) -> Iterator[tuple[bytes, bytes | None]]:
    """Parse ``count identifier [AS name] …``."""
    listed = args.counted(option)
    if len(listed) > 3 * PROPERTIES_MAX:
        raise CommandError(b"%b has more than %d arguments" % (option, 3 * PROPERTIES_MAX))
    rest = ArgumentReader(listed)
    while rest:
        yield rest.take(), rest.take(b"AS") if rest.accept(b"AS") else None


def encode_value(value: Value, encoder: Encoder) -> bytes:
    """Encode a value. Numbers are strings in both protocols."""
    if isinstance(value, bytes):
        return bulk(value)
    if isinstance(value, list):
        return array([encode_value(element, encoder) for element in value])
    return encoder.null if value is None else bulk(number_text(value))


def encode_row(row: Row, encoder: Encoder) -> bytes:
    """Encode the properties of a result."""
    if b"".join(row).find(SHOWN) >= 0:
        shown = (name for name in row if not (name.startswith(SHOWN) and name[1:] in row))
        row = {name: row.get(SHOWN + name, row[name]) for name in shown}
    pairs = [
        b"$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(name), name, len(value), value)
        if isinstance(value, bytes)
        else bulk(name) + encode_value(value, encoder)
        for name, value in row.items()
    ]
    return encoder.map_header(len(pairs)) + b"".join(pairs)


def encode_results(
    total: int, items: Iterable[Item], result_of: Callable[[Item], dict[bytes, bytes]], encoder: Encoder, budget: Budget
) -> Work[bytes]:
    """Encode a reply. A result maps its names in RESP3 to encoded values; RESP2 lists only the values."""

    def named(values: dict[bytes, bytes]) -> bytes:
        return encoder.map_header(len(values)) + b"".join(b"+%b\r\n%b" % pair for pair in values.items())

    is_flat, count = encoder.version == 2, 0
    # One string per batch: joining and freeing all values at the end would block for too long.
    joined: list[bytes] = []
    encoded = [integer(total)] if is_flat else []
    for item in items:
        if is_flat:
            encoded += result_of(item).values()
        else:
            encoded.append(named(result_of(item) | {b"values": EMPTY_ARRAY}))
        if budget.spend():
            joined.append(b"".join(encoded))
            count, encoded = count + len(encoded), []
            yield
    listed = b"".join([b"*%d\r\n" % (count + len(encoded)), *joined, *encoded])
    if is_flat:
        return listed
    start = {b"attributes": EMPTY_ARRAY, b"format": b"+STRING\r\n", b"results": listed}
    return named(start | {b"total_results": integer(total), b"warning": EMPTY_ARRAY})
