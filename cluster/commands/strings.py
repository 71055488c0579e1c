"""String commands (t_string.c).

They replicate results instead of requests: absolute expiry times and the final values of float sums.
"""

from __future__ import annotations

import enum
from typing import Final

import attrs

from cluster import errors
from cluster.dialects.families import Family
from cluster.errors import CommandError
from cluster.keyspace import long_double
from cluster.keyspace.database import Value
from cluster.keyspace.strings import (
    INT64_MAX,
    INT64_MIN,
    StringValue,
    content_of,
    is_string,
    parse_int64,
    string_length,
    to_bytes,
)
from cluster.native.table import PlainText
from cluster.resp.encode import EMPTY_BULK, OK, ONE, ZERO, array, bulk, integer
from cluster.sessions.arguments import INT32_MAX, expire_time_ms, parse_bounded, parse_integer
from cluster.sessions.registry import Flag, Positions, command
from cluster.sessions.session import Session

_BIG_BYTES: Final = 64 * 1024
"""Size from which a value is sent from the keyspace instead of being copied into its reply.

However many replies wait to be sent, the value is in memory once.
"""
_FAR_FROM_OVERFLOW: Final = 1 << 60
"""Limit below which a sum cannot overflow. The compiled build compares with it faster than with a 64-bit limit."""
_TOO_LONG: Final = b"ERR string exceeds maximum allowed size (proto-max-bulk-len)"


def string_or_none(value: Value | None) -> StringValue | None:
    """Return the value if it is a string or missing. Raises CommandError (WRONGTYPE)."""
    if value is None or is_string(value):
        return value
    raise CommandError(errors.WRONGTYPE)


# Reading --------------------------------------------------------------------------------------------------------


@command("get")
def get(client: Session, argv: list[bytes]) -> bytes | None:
    value = client.db.lookup_for_read(argv[1])
    if type(value) is bytes:
        size = len(value)
        if size >= _BIG_BYTES and client.may_use_fast_path:
            client.out += (b"$%d\r\n" % size, value, b"\r\n")
            client.must_queue_output = True
            return None
        return bulk(value)
    if value is None:
        return client.encoder.null
    if not is_string(value):
        raise CommandError(errors.WRONGTYPE)
    return bulk(content_of(value))


@command("mget")
def mget(client: Session, argv: list[bytes]) -> bytes:
    read = client.db.lookup_for_read
    null = client.encoder.null
    parts = []
    seen = 1
    for index in range(1, len(argv)):
        if index == seen:
            seen = client.db.look_ahead(argv, index)
        key = argv[index]
        value = read(key)
        parts.append(bulk(content_of(value)) if is_string(value) else null)
    return array(parts)


@command("strlen")
def strlen(client: Session, argv: list[bytes]) -> bytes:
    value = string_or_none(client.db.lookup_for_read(argv[1]))
    return ZERO if value is None else integer(string_length(value))


@command("getrange")
@command("substr")
def getrange(client: Session, argv: list[bytes]) -> bytes:
    start, end = parse_integer(argv[2]), parse_integer(argv[3])
    value = string_or_none(client.db.lookup_for_read(argv[1]))
    if value is None:
        return EMPTY_BULK
    content = content_of(value)
    size = len(content)
    if start < 0 and end < 0 and start > end:
        return EMPTY_BULK
    start = max(size + start, 0) if start < 0 else start
    end = max(size + end, 0) if end < 0 else min(end, size - 1)
    if start > end or size == 0:
        return EMPTY_BULK
    return bulk(content[start : end + 1])


# Storing --------------------------------------------------------------------------------------------------------


class _Condition(enum.Enum):
    NX = b"NX"
    XX = b"XX"
    IFEQ = b"IFEQ"


@attrs.define
class _SetOptions:
    condition: _Condition | None = None
    expected: bytes = b""
    """The argument of IFEQ."""
    get: bool = False
    keep_ttl: bool = False
    persist: bool = False
    expire_word: bytes = b""
    """EX, PX, EXAT or PXAT."""
    expire_text: bytes = b""

    def has_expiry_choice(self) -> bool:
        return self.keep_ttl or self.persist or bool(self.expire_word)


_EXPIRE_WORDS: Final = frozenset({b"EX", b"PX", b"EXAT", b"PXAT"})


def _parse_set_options(argv: list[bytes], first: int, *, for_getex: bool, has_ifeq: bool = False) -> _SetOptions:
    """Parse the options of SET, MSETEX and GETEX from ``argv[first]`` on. Raises CommandError (syntax)."""
    options = _SetOptions()
    words = iter(argv[first:])
    for word in words:
        option = word.upper()
        if option in _EXPIRE_WORDS and (not options.has_expiry_choice() or options.expire_word == option):
            argument = next(words, None)
            if argument is None:
                raise CommandError(errors.SYNTAX)
            options.expire_word, options.expire_text = option, argument
        elif for_getex:
            if option != b"PERSIST" or options.keep_ttl or options.expire_word:
                raise CommandError(errors.SYNTAX)
            options.persist = True
        elif option in (b"NX", b"XX") and options.condition in (None, _Condition(option)):
            options.condition = _Condition(option)
        elif option == b"IFEQ" and has_ifeq and options.condition is None:
            argument = next(words, None)
            if argument is None:
                raise CommandError(errors.SYNTAX)
            options.condition, options.expected = _Condition.IFEQ, argument
        elif option == b"GET":
            options.get = True
        elif option == b"KEEPTTL" and not options.expire_word:
            options.keep_ttl = True
        else:
            raise CommandError(errors.SYNTAX)
    return options


def _absolute_expiry(client: Session, word: bytes, text: bytes, command_name: bytes) -> int:
    """Convert the argument of EX, PX, EXAT or PXAT to a Unix time in ms. Raises CommandError."""
    amount = parse_integer(text)
    if amount <= 0:
        raise CommandError(b"ERR invalid expire time in '%b' command" % command_name)
    return expire_time_ms(
        amount,
        in_seconds=word in (b"EX", b"EXAT"),
        relative_to_ms=client.db.keyspace.now_ms if word in (b"EX", b"PX") else 0,
        command=command_name,
    )


def _set_keys(argv: list[bytes]) -> Positions:
    """Return the key of SET with its flags: SET reads the key only with GET."""
    reads = any(word.upper() == b"GET" for word in argv[3:])
    return [(1, ["RW", "access", "update"] if reads else ["OW", "update"])]


@command("set", find_keys=_set_keys)
def set_(client: Session, argv: list[bytes]) -> bytes:
    db = client.db
    key = argv[1]
    if len(argv) == 3:
        db.put(key, argv[2])
        if db.keyspace.notifier is not None:
            db.notify("$", b"set", key)
        return OK
    has_ifeq = client.is_master_link or client.server.settings.dialect.has_ifeq
    options = _parse_set_options(argv, 3, for_getex=False, has_ifeq=has_ifeq)
    if options.condition is _Condition.IFEQ:
        client.server.replication.note_command_for(Family.VALKEY, client)
    at_ms = None
    if options.expire_word:
        at_ms = _absolute_expiry(client, options.expire_word, options.expire_text, b"set")
    return _set(client, argv, options, at_ms)


def _old_value(client: Session, key: bytes) -> StringValue | None:
    """Read the string that a command replaces. As in Redis, reading and writing are two uses of the key."""
    value = string_or_none(client.db.lookup_for_read(key))
    client.db.keyspace.clock.begin_command()
    return value


def _set(client: Session, argv: list[bytes], options: _SetOptions, at_ms: int | None) -> bytes:
    db, key, value = client.db, argv[1], argv[2]
    reply = OK
    if options.get:
        old_value = _old_value(client, key)
        reply = client.encoder.null if old_value is None else bulk(content_of(old_value))
    found = db.lookup_for_write(key)
    if options.condition is not None and not _meets_condition(found, options):
        return reply if options.get else client.encoder.null
    settings = client.server.settings
    if at_ms is not None and client.is_already_expired(at_ms) and settings.dialect.set_skips_expired_value:
        if found is not None:
            expire_by_command(client, key)
        return reply
    db.put(key, value, keep_ttl=options.keep_ttl)
    db.notify("$", b"set", key)
    if at_ms is not None:
        db.set_expiry(key, at_ms)
        is_absolute = options.expire_word == b"PXAT" and options.condition is not _Condition.IFEQ
        if not (is_absolute and settings.dialect.propagates_pxat_unchanged):
            client.propagated_commands = [[b"SET", key, value, b"PXAT", b"%d" % at_ms]]
        db.notify("g", b"expire", key)
    elif options.condition is _Condition.IFEQ:
        client.propagated_commands = [[*argv[:3], b"KEEPTTL"] if options.keep_ttl else argv[:3]]
    elif options.get:
        client.propagated_commands = [argv[:3] + [word for word in argv[3:] if word.upper() != b"GET"]]
    return reply


def _meets_condition(found: Value | None, options: _SetOptions) -> bool:
    if options.condition is _Condition.IFEQ:
        return _equals(found, options.expected)
    return (found is None) == (options.condition is _Condition.NX)


def _equals(found: Value | None, expected: bytes) -> bool:
    """Return whether a key's value is this text. Raises CommandError (WRONGTYPE)."""
    value = string_or_none(found)
    return value is not None and to_bytes(value) == expected


def expire_by_command(client: Session, key: bytes) -> None:
    """Delete the request's key, which got an expiry time in the past, and propagate the deletion."""
    db = client.db
    db.delete(key)
    client.propagated_commands = [[db.keyspace.deletion_word, key]]
    if client.server.settings.dialect.counts_past_time_as_expiry:
        db.keyspace.expired_keys += 1
        db.notify("x", b"expired", key)
    else:
        db.notify("g", b"del", key)


@command("delifeq")
def delifeq(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    if not _equals(db.lookup_for_write(key), argv[2]):
        return ZERO
    db.delete(key)
    db.notify("g", b"del", key)
    client.propagated_commands = [[b"DEL", key]]
    return ONE


@command("setnx")
def setnx(client: Session, argv: list[bytes]) -> bytes:
    if client.db.claim(argv[1]) is not None:
        return ZERO
    client.db.put(argv[1], argv[2])
    client.db.notify("$", b"set", argv[1])
    return ONE


@command("setex")
def setex(client: Session, argv: list[bytes]) -> bytes:
    return _set_expiring(client, argv, _absolute_expiry(client, b"EX", argv[2], b"setex"))


@command("psetex")
def psetex(client: Session, argv: list[bytes]) -> bytes:
    return _set_expiring(client, argv, _absolute_expiry(client, b"PX", argv[2], b"psetex"))


def _set_expiring(client: Session, argv: list[bytes], at_ms: int) -> bytes:
    db, key, value = client.db, argv[1], argv[3]
    db.put(key, value)
    db.set_expiry(key, at_ms)
    if db.keyspace.collects_effects:
        client.propagated_commands = [[b"SET", key, value, b"PXAT", b"%d" % at_ms]]
    if db.keyspace.notifier is not None:
        db.notify("$", b"set", key)
        db.notify("g", b"expire", key)
    return OK


@command("getset")
def getset(client: Session, argv: list[bytes]) -> bytes:
    old_value = _old_value(client, argv[1])
    client.db.put(argv[1], argv[2])
    client.db.notify("$", b"set", argv[1])
    client.propagated_commands = [[b"SET", argv[1], argv[2]]]
    return client.encoder.null if old_value is None else bulk(content_of(old_value))


@command("getdel")
def getdel(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    value = string_or_none(db.lookup_for_read(key))
    if value is None:
        return client.encoder.null
    reply = bulk(content_of(value))
    db.delete(key)
    db.notify("g", b"del", key)
    settings = client.server.settings
    unlinks = settings.lazyfree_lazy_user_del and settings.dialect.getdel_may_unlink
    client.propagated_commands = [[b"UNLINK" if unlinks else b"DEL", key]]
    return reply


@command("getex")
def getex(client: Session, argv: list[bytes]) -> bytes:
    options = _parse_set_options(argv, 2, for_getex=True)
    if options.expire_word and client.server.settings.dialect.getex_checks_time_first:
        _absolute_expiry(client, options.expire_word, options.expire_text, b"getex")
    db, key = client.db, argv[1]
    value = string_or_none(db.lookup_for_read(key))
    if value is None:
        return client.encoder.null
    at_ms = None
    if options.expire_word:
        at_ms = _absolute_expiry(client, options.expire_word, options.expire_text, b"getex")
    reply = bulk(content_of(value))
    client.propagated_commands = []
    if at_ms is not None:
        absolute = options.expire_word in (b"EXAT", b"PXAT")
        if absolute and client.is_already_expired(at_ms):
            expire_by_command(client, key)
        else:
            db.set_expiry(key, at_ms)
            db.changed(key)
            client.propagated_commands = [[b"PEXPIREAT", key, b"%d" % at_ms]]
            db.notify("g", b"expire", key)
    elif options.persist and db.persist(key):
        db.changed(key)
        client.propagated_commands = [[b"PERSIST", key]]
        db.notify("g", b"persist", key)
    return reply


@command("mset")
def mset(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) % 2 == 0:
        raise errors.wrong_arity(b"mset")
    _set_pairs(client, argv)
    return OK


@command("msetnx")
def msetnx(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) % 2 == 0:
        raise errors.wrong_arity(b"msetnx")
    if any(client.db.claim(key) is not None for key in argv[1::2]):
        return ZERO
    _set_pairs(client, argv)
    return ONE


@command("msetex")
def msetex(client: Session, argv: list[bytes]) -> bytes:
    """Handle MSETEX numkeys key value … [NX|XX] [expiry]. Replicas get one SET for each key, in a transaction."""
    end = 2 + 2 * parse_bounded(argv[1], 1, INT32_MAX, b"ERR invalid numkeys value or out of range")
    options = _parse_set_options(argv, end, for_getex=False)
    if end > len(argv) or options.get:
        raise CommandError(errors.SYNTAX)
    client.server.replication.note_command_for(Family.VALKEY, client)
    at_ms: int | None = None
    expiry = [b"KEEPTTL"] if options.keep_ttl else []
    if options.expire_word:
        at_ms = _absolute_expiry(client, options.expire_word, options.expire_text, b"msetex")
        expiry = [b"PXAT", b"%d" % at_ms]
    db = client.db
    for key in argv[2:end:2]:
        found = db.lookup_for_write(key)
        if options.condition is not None and not _meets_condition(found, options):
            return ZERO
    client.propagated_commands = [[b"SET", argv[index], argv[index + 1], *expiry] for index in range(2, end, 2)]
    for index in range(2, end, 2):
        key = argv[index]
        db.put(key, argv[index + 1], keep_ttl=options.keep_ttl)
        db.notify("$", b"set", key)
        if at_ms is not None:
            db.set_expiry(key, at_ms)
            db.notify("g", b"expire", key)
    return ONE


def _set_pairs(client: Session, argv: list[bytes]) -> None:
    db = client.db
    if db.keyspace.notifier is not None:
        for index in range(1, len(argv), 2):
            db.put(argv[index], argv[index + 1])
            db.notify("$", b"set", argv[index])
    else:
        seen = 1
        for index in range(1, len(argv), 2):
            if index == seen:
                seen = db.look_ahead(argv, index, 2)
            db.put(argv[index], argv[index + 1])


# Changing -------------------------------------------------------------------------------------------------------


@command("incr")
def incr(client: Session, argv: list[bytes]) -> bytes:
    return _increment(client, argv[1], 1)


@command("decr")
def decr(client: Session, argv: list[bytes]) -> bytes:
    return _increment(client, argv[1], -1)


@command("incrby")
def incrby(client: Session, argv: list[bytes]) -> bytes:
    return _increment(client, argv[1], parse_integer(argv[2]))


@command("decrby")
def decrby(client: Session, argv: list[bytes]) -> bytes:
    amount = parse_integer(argv[2])
    if amount == INT64_MIN:
        raise CommandError(b"ERR decrement would overflow")
    return _increment(client, argv[1], -amount)


def _increment(client: Session, key: bytes, amount: int) -> bytes:
    db = client.db
    value = db.lookup_for_write(key)
    if type(value) is not int:
        if value is None:
            value = 0
        elif not is_string(value):
            raise CommandError(errors.WRONGTYPE)
        else:
            parsed = parse_int64(content_of(value))
            if parsed is None:
                raise CommandError(errors.NOT_AN_INTEGER)
            value = parsed
    total = value + amount
    if not -_FAR_FROM_OVERFLOW < total < _FAR_FROM_OVERFLOW and not INT64_MIN <= total <= INT64_MAX:
        raise CommandError(errors.OVERFLOW)
    db.put(key, total, keep_ttl=True)
    if db.keyspace.notifier is not None:
        db.notify("$", b"incrby", key)
    return integer(total)


@command("incrbyfloat")
def incrbyfloat(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    value = string_or_none(db.lookup_for_write(key))
    current = b"0" if value is None else to_bytes(value)
    text = long_double.add(current, argv[2])
    if text is None:
        are_numbers = long_double.is_number(current) and long_double.is_number(argv[2])
        raise CommandError(b"ERR increment would produce NaN or Infinity" if are_numbers else errors.NOT_A_FLOAT)
    db.put(key, text if b"." in text else PlainText(text), keep_ttl=True)
    db.notify("$", b"incrbyfloat", key)
    client.propagated_commands = [[b"SET", key, text, b"KEEPTTL"]]
    return bulk(text)


def _check_length(client: Session, size: int) -> None:
    if size > client.server.settings.proto_max_bulk_len and not client.is_master_link:
        raise CommandError(_TOO_LONG)


def _mutable(client: Session, key: bytes, value: StringValue) -> bytearray:
    """Return the value as a bytearray; if it is none yet, replace it in the keyspace by one."""
    if isinstance(value, bytearray):
        return value
    grown = bytearray(to_bytes(value))
    client.db.table.replace(key, grown)
    return grown


@command("append")
def append(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    value = string_or_none(db.lookup_for_write(key))
    if value is None:
        db.put(key, argv[2])
        size = len(argv[2])
    else:
        _check_length(client, string_length(value) + len(argv[2]))
        grown = _mutable(client, key, value)
        grown += argv[2]
        db.changed(key)
        size = len(grown)
    db.notify("$", b"append", key)
    return integer(size)


@command("setrange", Flag.GROWS_MUCH)
def setrange(client: Session, argv: list[bytes]) -> bytes:
    db, key, patch = client.db, argv[1], argv[3]
    offset = parse_integer(argv[2])
    if offset < 0:
        raise CommandError(b"ERR offset is out of range")
    value = string_or_none(db.lookup_for_write(key))
    if not patch:
        return ZERO if value is None else integer(string_length(value))
    _check_length(client, offset + len(patch))
    if value is None:
        content = bytearray(offset + len(patch))
        memoryview(content)[offset:] = patch  # Without the view, Python would copy the patch first.
        db.put(key, content)
    else:
        content = _mutable(client, key, value)
        if len(content) < offset:
            content.extend(bytes(offset - len(content)))
        content[offset : offset + len(patch)] = patch
        db.changed(key)
    db.notify("$", b"setrange", key)
    return integer(len(content))
