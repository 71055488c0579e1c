"""SORT and SORT_RO: sort a list, set or sorted set, or return values of keys named after its elements (sort.c).

Elements with equal numbers are sorted by their bytes. Elements with equal texts or weights keep the order of the
collection. With BY and LIMIT they get the order that Redis's partial sort produces.

Texts are compared by the locale of the process. For STORE they are compared by bytes, because replicas may have another
locale.
"""

from __future__ import annotations

import locale
import re
import sys
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final

import attrs

from cluster import errors
from cluster.errors import CommandError
from cluster.keyspace.expiring_hashes import ExpiringHash
from cluster.keyspace.field_expiry import read_fields
from cluster.keyspace.hashes import HashValue
from cluster.keyspace.lists import ListValue
from cluster.keyspace.partial_sort import first_of
from cluster.keyspace.sets import SetValue
from cluster.keyspace.sorted_sets import SortedSetValue
from cluster.keyspace.strings import is_string, to_bytes
from cluster.persistence.rdb_values import list_of
from cluster.resp.encode import bulk, integer
from cluster.sessions.arguments import parse_integer
from cluster.sessions.registry import Positions, command
from cluster.sessions.session import Session
from cluster.slots.hash_tags import pattern_slot
from cluster.slots.hashing import key_slot

_NO_NUMBER: Final = b"ERR One or more scores can't be converted into double"
_PLAIN_LOCALES: Final = frozenset({"C", "POSIX", "C.UTF-8", "C.utf8"})
_SPACES: Final = b" \t\n\v\f\r"
_HEXADECIMAL: Final = rb"[+-]?0[xX]"


# Options --------------------------------------------------------------------------------------------------------------


@attrs.define
class _Options:
    descending: bool = False
    alpha: bool = False
    limit: tuple[int, int] = (0, -1)
    by: bytes | None = None
    """The pattern of the keys to sort by."""
    is_sorted: bool = True
    """False after BY without ``*``: the elements keep the order of the collection."""
    get: list[bytes] = attrs.field(factory=list)
    store: bytes | None = None


def _parse_options(client: Session, argv: list[bytes], *, may_store: bool) -> _Options:
    options = _Options()
    words = iter(enumerate(argv))
    next(words), next(words)
    for position, word in words:
        name, left = word.upper(), len(argv) - position - 1
        if name in (b"ASC", b"DESC"):
            options.descending = name == b"DESC"
        elif name == b"ALPHA":
            options.alpha = True
        elif name == b"LIMIT" and left >= 2:
            options.limit = parse_integer(next(words)[1]), parse_integer(next(words)[1])
        elif name == b"STORE" and left and may_store:
            options.store = next(words)[1]
        elif name == b"BY" and left:
            options.by = next(words)[1]
            if b"*" not in _c_string(options.by):
                options.is_sorted = False
            else:
                _check_may_look_up(client, argv, b"BY", options.by)
        elif name == b"GET" and left:
            options.get.append(next(words)[1])
            _check_may_look_up(client, argv, b"GET", options.get[-1])
        else:
            raise CommandError(errors.SYNTAX)
    return options


def _check_may_look_up(client: Session, argv: list[bytes], option: bytes, pattern: bytes) -> None:
    """Refuse BY and GET patterns that could read forbidden keys. Raises CommandError.

    A pattern may name keys that belong to another cluster node, or that the user may not read.
    """
    server = client.server
    if server.cluster is not None:
        denied = b"ERR %b option of SORT denied in Cluster mode" % option
        if not server.settings.dialect.sorts_by_pattern_of_one_slot:
            raise CommandError(denied + b".")
        if pattern != b"#" and pattern_slot(pattern) != key_slot(argv[1]):
            raise CommandError(denied + b" when keys formed by the pattern may be in different slots.")
    row = server.commands.find(argv[0])
    if row is not None and not server.acl.may_read_all_keys(client.user, row, argv, client.db.index):
        raise CommandError(b"ERR %b option of SORT denied due to insufficient ACL permissions." % option)


def _c_string(text: bytes) -> bytes:
    """Return the text up to its first NUL byte, as C reads it."""
    return text.split(b"\x00", 1)[0]


# Keys named after elements ------------------------------------------------------------------------------------------


def _look_up(client: Session, pattern: bytes, element: bytes) -> bytes | None:
    """Look up a pattern: ``#`` is the element, ``a*b`` a string key, ``a*b->c`` field c of a hash."""
    if pattern == b"#":
        return element
    seen = _c_string(pattern)
    star = seen.find(b"*")
    if star < 0:
        return None
    arrow = seen.find(b"->", star + 1)
    field: bytes | None = None
    end = len(pattern)
    if arrow >= 0 and arrow + 2 < len(seen):
        field, end = pattern[arrow + 2 :], arrow
    key = pattern[:star] + element + pattern[star + 1 : end]
    value = client.db.lookup_for_read(key)
    if field is None:
        return to_bytes(value) if is_string(value) else None
    if type(value) is ExpiringHash:
        return read_fields(client.db, key, value, [field])[0]
    return value.get(field) if type(value) is HashValue else None


def _score(text: bytes) -> float | None:
    """Parse a number as strtod does, with 0 for an empty text; None if it is invalid."""
    text = _c_string(text)
    if not text:
        return 0.0
    digits = text.lstrip(_SPACES)
    if digits == digits.rstrip(_SPACES) and b"_" not in digits:
        try:
            is_hexadecimal = re.match(_HEXADECIMAL, digits) is not None
            number = float.fromhex(digits.decode()) if is_hexadecimal else float(digits)
        except (ValueError, OverflowError):
            return None
        is_infinite = number in (float("inf"), float("-inf"))
        if is_infinite == (b"n" in digits.lower()) and not _is_underflow(number, digits, is_hexadecimal):
            return number
    return None


def _is_underflow(number: float, digits: bytes, is_hexadecimal: bool) -> bool:
    """Return whether strtod reports an underflow: the number is rounded to a subnormal one or to zero."""
    if abs(number) >= sys.float_info.min:
        return False
    if is_hexadecimal:
        return number == 0 and re.match(rb"[+-]?0x[0.]*(p|$)", digits.lower()) is None
    return number != 0 or re.match(rb"[+-]?[0.]*(e|$)", digits.lower()) is None


@lru_cache(maxsize=1)
def _collation(wanted: str) -> Callable[[bytes], Any]:
    """Return the function whose results compare as strcoll compares texts in a locale (locale-collate)."""
    try:
        name = locale.setlocale(locale.LC_COLLATE, wanted)
    except locale.Error:
        return _c_string
    if name in _PLAIN_LOCALES:
        return _c_string
    return lambda text: locale.strxfrm(_c_string(text).decode("utf-8", "replace"))


# Sorting ------------------------------------------------------------------------------------------------------------


def _sorted(client: Session, elements: list[bytes], options: _Options) -> list[bytes]:
    """Sort the elements and return those that LIMIT selects. Raises CommandError for an invalid number."""
    by, descending = options.by, options.descending
    start, stop = _limits(options, len(elements))
    if not options.alpha:
        weights = elements if by is None else [_look_up(client, by, element) for element in elements]
        scored = []
        for element, weight in zip(elements, weights, strict=True):
            score = 0.0 if weight is None else _score(weight)
            if score is None:
                raise CommandError(_NO_NUMBER)
            scored.append((score, element))
        scored.sort(reverse=descending)
        return [element for _weight, element in scored[start:stop]]
    key: Callable[[bytes], Any] = (
        bytes if options.store is not None else _collation(client.server.settings.locale_collate)
    )
    if by is None:
        return sorted(elements, key=key, reverse=descending)[start:stop]
    found = [_look_up(client, by, element) for element in elements]
    # Elements without a weight come first.
    keys = [() if weight is None else (key(weight),) for weight in found]
    if start == stop or (start, stop) == (0, len(elements)):
        order = sorted(range(len(keys)), key=keys.__getitem__, reverse=descending)
    else:
        ranks = {each: rank for rank, each in enumerate(sorted(set(keys), reverse=descending))}
        order = first_of([ranks[each] for each in keys], stop, all_is_partial=True)
    return [elements[position] for position in order[start:stop]]


def _limits(options: _Options, size: int) -> tuple[int, int]:
    """Convert LIMIT to a half-open range of positions."""
    start = min(max(options.limit[0], 0), size)
    count = min(options.limit[1], size)
    return start, size if count < 0 else min(start + count, size)


def _select(client: Session, value: Any, options: _Options) -> list[bytes]:
    """Return the selected elements in the requested order. Raises CommandError."""
    if options.is_sorted:
        return _sorted(client, list(value), options)
    start, stop = _limits(options, len(value))
    if type(value) is SetValue or not options.descending:
        return list(value.slice(start, stop)) if type(value) is ListValue else list(value)[start:stop]
    return list(value)[::-1][start:stop]


def _sort(client: Session, argv: list[bytes], *, may_store: bool) -> bytes:
    options = _parse_options(client, argv, may_store=may_store)
    value = client.db.lookup_for_read(argv[1])
    if value is None:
        value = ListValue()
    elif type(value) not in (ListValue, SetValue, SortedSetValue):
        raise CommandError(errors.WRONGTYPE)
    if type(value) is SortedSetValue and (stored := client.db.unpacked_value(argv[1])) is not None:
        stored.expand()  # Redis converts the key, and ``value`` may be a copy of a packed set.
    if not options.is_sorted and type(value) is SetValue and (options.store is not None or client.is_script):
        # Sets have no order. Sort the elements, so that replicas store the same list and scripts have the same effects.
        options.is_sorted, options.alpha, options.by = True, True, None
    elements = _select(client, value, options)
    if options.store is not None:
        return _store(client, elements, options, options.store)
    if not options.get:
        return b"*%d\r\n%b" % (len(elements), b"".join(map(bulk, elements)))
    bulk_or_null = client.encoder.bulk_or_null
    parts = [bulk_or_null(_look_up(client, pattern, element)) for element in elements for pattern in options.get]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def _store(client: Session, elements: list[bytes], options: _Options, target: bytes) -> bytes:
    db = client.db
    if options.get:
        elements = [_look_up(client, pattern, element) or b"" for element in elements for pattern in options.get]
    if elements:
        db.put(target, list_of(elements, client.server.settings))
        db.keyspace.dirty += len(elements) - 1
        db.notify("l", b"sortstore", target)
    elif db.claim(target) is not None:
        db.delete(target)
        db.notify("g", b"del", target)
    return integer(len(elements))


def _sort_keys(argv: list[bytes]) -> Positions:
    """Find the keys of SORT key … [STORE destination]. BY and GET patterns are not keys; the last STORE counts."""
    positions: Positions = [(1, ["RO", "access"])]
    skip = {b"LIMIT": 2, b"GET": 1, b"BY": 1}
    store: int | None = None
    index = 2
    while index < len(argv):
        word = argv[index].upper()
        if word == b"STORE" and index + 1 < len(argv):
            store = index + 1  # This argument is checked again, because it may be the word STORE.
        index += 1 + skip.get(word, 0)
    if store is not None:
        positions.append((store, ["OW", "update"]))
    return positions


@command("sort", find_keys=_sort_keys)
def sort(client: Session, argv: list[bytes]) -> bytes:
    return _sort(client, argv, may_store=True)


@command("sort_ro")
def sort_ro(client: Session, argv: list[bytes]) -> bytes:
    return _sort(client, argv, may_store=False)
