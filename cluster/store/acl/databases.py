"""Valkey's permissions for databases: the rule ``db=0,1``, and the databases that a request uses."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from cluster.store.acl import errors
from cluster.store.acl.errors import RuleError
from cluster.store.keyspace.strings import parse_int64

_NUMBER: Final = re.compile(rb"[+-]?\d+")
_INDEX_MAX: Final = (1 << 31) - 1
_NAMED_AT: Final = {b"select": (1,), b"swapdb": (1, 2), b"move": (2,)}
_USING_ALL: Final = frozenset({b"flushall", b"cluster|flushslot"})
_CATEGORIES_OF_DATA: Final = frozenset({"@keyspace", "@read", "@write", "@search"})


def parse_databases(text: bytes) -> frozenset[int]:
    """Parse the list after ``db=``. Raises RuleError."""
    words = text.split(b",")
    if not all(map(_NUMBER.fullmatch, words)):
        raise RuleError(errors.SYNTAX)
    if not all(len(word) < 20 and 0 <= int(word) <= _INDEX_MAX for word in words):
        raise RuleError(errors.DATABASE_OUT_OF_RANGE)
    return frozenset(map(int, words))


def used_databases(
    name: bytes, categories: Collection[str], argv: list[bytes], *, has_keys: bool, selected: int, count: int
) -> Iterator[tuple[int, int]]:
    """Yield each database that a request uses, with the position of the argument that names it, or 0."""
    if name in _USING_ALL:
        yield from ((index, 0) for index in range(count))
    positions: Iterable[int] = _NAMED_AT.get(name, ())
    if name == b"copy":
        positions = [position for position in range(4, len(argv)) if argv[position - 1].lower() == b"db"]
    for position in positions:
        index = parse_int64(argv[position]) if position < len(argv) else None
        if index is not None and 0 <= index < count:  # The command refuses any other.
            yield index, position
    if has_keys or (name not in _NAMED_AT and not _CATEGORIES_OF_DATA.isdisjoint(categories)):
        yield selected, 0
