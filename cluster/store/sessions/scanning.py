"""Helpers for commands on collections.

They are the options and the reply of HSCAN, SSCAN and ZSCAN (scanGenericCommand in db.c), and the count of HRANDFIELD,
SRANDMEMBER and ZRANDMEMBER.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final
from zlib import crc32

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.scan_order import POSITIONS, position_of
from cluster.base.resp.encode import EMPTY_ARRAY, EMPTY_BULK, array, bulk, bulk_array
from cluster.base.resp.long_replies import Elements
from cluster.store.keyspace.access.collection import Collection
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.glob import Matcher, matcher, text_within
from cluster.store.keyspace.strings import INT64_MAX, INT64_MIN, parse_int64
from cluster.store.persistence.added_types import ADDED_TYPES
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.session import Session

EMPTY_SCAN: Final = array([bulk(b"0"), EMPTY_ARRAY])
"""The reply for a missing key, in both protocols."""

MOST_REPEATED_DRAWS: Final = 10_000_000
"""Limit for members that may repeat. Redis accepts up to 2**63 and runs out of memory."""
_KEYS_AT_ONCE: Final = 4096
_FILTER_BYTES: Final = 1024
"""KEYS first filters by a literal text from this much of its pattern."""
_CHECKSUMS: Final = 1 << 22
_CHECKSUM_STEP: Final = POSITIONS // _CHECKSUMS
_MOST_PAGED: Final = 4096
"""A compact collection with more members is returned at once, because each page costs as much as all members."""
STEP_MAX: Final = _MOST_PAGED
"""A larger COUNT is split into steps of this size, which never split a compact collection."""
_RANGE: Final = b"ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807"
_NAMES_ONLY: Final = {b"NOVALUES": b"HSCAN"}
_NAMES_ONLY_IN_VALKEY: Final = {**_NAMES_ONLY, b"NOSCORES": b"ZSCAN"}
"""The options that leave the values out, each with its command."""
_TYPES: Final = {
    name.lower(): name
    for name in [b"string", b"list", b"set", b"zset", b"hash", b"stream", *[kind.name for kind in ADDED_TYPES]]
}
"""The names that TYPE returns, by their lower case."""


class ScanOptions:
    """The options COUNT, MATCH and, for SCAN only, TYPE. ``matches`` is None if all elements match."""

    def __init__(self) -> None:
        self.count = 10
        self.matches: Matcher | None = None
        self.wanted_type: bytes | None = None
        self.is_paged = False
        self.names_only = False
        self.score_text: Callable[[float], bytes] | None = None


def parse_scan_options(client: Session, name: bytes, words: list[bytes]) -> ScanOptions:
    """Parse the options that follow the cursor of the command ``name``. Raises CommandError."""
    options, settings = ScanOptions(), client.server.settings
    compat_mode = settings.compat_mode
    index, pattern = 0, b"*"
    while index < len(words):
        option = words[index].upper()
        index += 1
        owner = (_NAMES_ONLY_IN_VALKEY if compat_mode.has_scan_noscores else _NAMES_ONLY).get(option)
        if owner is not None and (compat_mode.has_scan_novalues or not settings.strict_compatibility):
            if owner == name:
                options.names_only = True
                continue
            if compat_mode.scan_explains_misplaced_option:
                raise CommandError(b"ERR %b option can only be used in %b" % (option, owner))
        if index == len(words):
            raise CommandError(errors.SYNTAX)
        argument = words[index]
        index += 1
        if option == b"COUNT":
            options.count, options.is_paged = parse_integer(argument), compat_mode.scan_pages_small_collections
            if options.count < 1:
                raise CommandError(errors.SYNTAX)
        elif option == b"MATCH":
            pattern = argument
        elif option == b"TYPE" and name == b"SCAN":
            options.wanted_type = _TYPES.get(argument.lower(), argument)
            if argument.lower() not in _TYPES and compat_mode.scan_refuses_unknown_type:
                raise CommandError(b"ERR unknown type name '%b'" % errors.quoted(argument))
        else:
            raise CommandError(errors.SYNTAX)
    options.matches = None if pattern == b"*" else matcher(pattern)
    return options


def scan_members(value: Collection, cursor: int, options: ScanOptions, has_values: bool) -> bytes:
    """Return the reply of HSCAN, SSCAN or ZSCAN."""
    if options.count > STEP_MAX:
        return long_scan_reply(partial(_step, value, options, has_values), cursor, options.count)
    cursor, texts = _step(value, options, has_values, cursor, options.count)
    return scan_reply(cursor, texts)


def scan_reply(cursor: int, texts: list[bytes]) -> bytes:
    """Encode the next cursor and a flat array of texts, in both protocols."""
    return b"*2\r\n%b%b" % (bulk(b"%d" % cursor), bulk_array(texts))


def long_scan_reply(step: Callable[[int, int], tuple[int, list[bytes]]], cursor: int, count: int) -> bytes:
    """Scan in several steps, and encode one reply. ``step`` takes a cursor and a count."""
    found = Elements()
    for rest in range(count, 0, -STEP_MAX):
        cursor, texts = step(cursor, min(rest, STEP_MAX))
        found.add_array(bulk_array(texts))
        if not cursor:
            break
    return b"".join([b"*2\r\n", bulk(b"%d" % cursor), found.reply()])


def _step(value: Collection, options: ScanOptions, has_values: bool, cursor: int, count: int) -> tuple[int, list[Any]]:
    """Return the next cursor and some matching members. Their values follow them, unless the options leave them out."""
    checksum, position = _split_cursor(cursor) if cursor else (0, 0)
    following, found = value.scan(position, count)
    names: list[bytes] = found[::2] if has_values else found
    is_paged = checksum > 0 or (options.is_paged and not cursor)
    cursor, names = _page(names, checksum, position, following, count if is_paged else _MOST_PAGED)
    if options.matches is not None:
        names = list(filter(options.matches, names))
    if not has_values or options.names_only:
        return cursor, names
    if 2 * len(names) < len(found):
        kept = set(names)
        found = [entry for at in range(0, len(found), 2) if found[at] in kept for entry in found[at : at + 2]]
    if (score_text := options.score_text) is not None:
        for index in range(1, len(found), 2):
            found[index] = score_text(found[index])
    return cursor, found


def _page(names: list[bytes], checksum: int, position: int, following: int, most: int) -> tuple[int, list[bytes]]:
    """Return the next cursor, and those members of a collection's step that belong to this page.

    A table is scanned by positions (base/native/scan_order.py). Redis returns a small collection at once, even with
    COUNT. Here it comes in pages then, because clients page with COUNT. These pages follow a checksum of the members,
    which is the same on every node. A collection can change its form between two steps, so each step skips the members
    that either order has passed.
    """
    if checksum:
        names = [name for name in names if _checksum_of(name) >= checksum]
    if following:
        return _join_cursor(checksum, following), names
    if position:
        return 0, [name for name in names if position_of(name) >= position]
    if not most < len(names) <= _MOST_PAGED:
        return 0, names
    checksums = [_checksum_of(name) for name in names]
    ahead = sorted(set(checksums))
    if len(ahead) <= most:
        return 0, names
    end = ahead[most]
    return _join_cursor(end, 0), [name for index, name in enumerate(names) if checksums[index] < end]


def _checksum_of(member: bytes) -> int:
    return crc32(member) // _CHECKSUM_STEP % _CHECKSUMS


def _join_cursor(checksum: int, position: int) -> int:
    """Return the cursor for a checksum and a position. It is below 2^53, and below 2^31 if either is 0."""
    return checksum * 2 * POSITIONS + position if position else POSITIONS + checksum * _CHECKSUM_STEP


def _split_cursor(cursor: int) -> tuple[int, int]:
    """Return the checksum and the position in a cursor. Both are 0 if no step returns such a cursor."""
    if POSITIONS <= cursor < 2 * POSITIONS:
        return (cursor - POSITIONS) // _CHECKSUM_STEP, 0
    checksum, position = divmod(cursor, 2 * POSITIONS)
    return (checksum, position) if checksum < _CHECKSUMS and position < POSITIONS else (0, 0)


def visible_keys(db: Database, keys: list[bytes], wanted_type: bytes | None) -> list[bytes]:
    """Return the keys that have not expired and have the wanted type. As in Redis, checking the type is a read."""
    keys = db.unexpired(keys, is_read=wanted_type is not None)
    return keys if wanted_type is None else db.of_type(keys, wanted_type)


def matching_keys(db: Database, pattern: bytes) -> Iterator[list[bytes]]:
    """Yield all keys that match a pattern in batches, except expired and hidden ones."""
    matches, text = matcher(pattern), text_within(pattern[:_FILTER_BYTES])
    for first in range(0, len(db), _KEYS_AT_ONCE):
        if found := list(filter(matches, db.table.keys_with(text, first, _KEYS_AT_ONCE))):
            live = [key for key in found if not db.is_expired(key)] if db.table.expiring else found
            yield db.keyspace.hidden.visible(live)


def parse_draw_count(text: bytes) -> int:
    """Parse the count of random members; it is negative if members may repeat. Raises CommandError."""
    count = parse_integer(text)
    if count == INT64_MIN:
        raise CommandError(_RANGE)
    return count


def draws_pairs(argv: list[bytes], count: int, option: bytes) -> bool:
    """Return whether ``option``, such as WITHVALUES, follows the count of random members. Raises CommandError."""
    has_option = len(argv) == 4 and argv[3].lower() == option
    if len(argv) > 3 and not has_option:
        raise CommandError(errors.SYNTAX)
    if has_option and not -(INT64_MAX // 2) <= count <= INT64_MAX // 2:
        raise CommandError(b"ERR value is out of range")
    return has_option


def check_repeated_draws(client: Session, count: int) -> None:
    """Refuse a count of repeated members that would exhaust memory. Raises CommandError.

    If the reply would exceed the hard limit of the client's output buffer, the client is also disconnected, as after a
    real reply of this size.
    """
    if count < -MOST_REPEATED_DRAWS:
        if client.server.sessions.exceeds_hard_limit(client, -count * len(EMPTY_BULK)):
            client.server.sessions.close(client)
        raise CommandError(b"ERR value is out of range")


def parse_cursor(client: Session, text: bytes) -> int:
    """Parse a SCAN cursor as ``strtoul`` does: a sign is allowed, and an empty text is 0. Raises CommandError."""
    cursor = parse_int64(text)
    if cursor is not None and cursor >= 0:
        return cursor
    if client.server.settings.compat_mode.refuses_negative_cursor:
        if not text.strip() or cursor is not None:
            raise CommandError(errors.INVALID_CURSOR)
        text = text.lstrip()
    digits = text[1:] if text[:1] in (b"+", b"-") else text
    if (not digits.isdigit() and text) or len(digits.lstrip(b"0")) > 20 or int(digits or b"0") >= 2**64:
        raise CommandError(errors.INVALID_CURSOR)
    return int(text or b"0") % 2**64
