"""Hash commands (t_hash.c). HINCRBYFLOAT is replicated with the result. See also expiring_fields.py."""

from __future__ import annotations

from typing import Final

from cluster import errors
from cluster.dialects import IN_VALKEY
from cluster.errors import CommandError
from cluster.keyspace import long_double
from cluster.keyspace.expiring_hashes import ExpiringHash
from cluster.keyspace.field_expiry import delete_expired, is_expired, live_fields, read_fields, without_expired
from cluster.keyspace.hashes import HashValue
from cluster.keyspace.members import AnyMembers
from cluster.keyspace.strings import INT64_MAX, INT64_MIN, parse_int64
from cluster.native.table import HASH
from cluster.resp.encode import EMPTY_ARRAY, OK, ONE, ZERO, array, bulk, bulk_array, integer
from cluster.sessions.arguments import parse_integer
from cluster.sessions.registry import Flag, command
from cluster.sessions.scanning import (
    EMPTY_SCAN,
    check_repeated_draws,
    matching,
    parse_cursor,
    parse_draw_count,
    parse_scan_options,
    scan_reply,
    scan_step,
)
from cluster.sessions.session import Session

_HDEL_SKIPS_EXPIRED: Final = IN_VALKEY
"""Redis counts a field as deleted that has expired but is still stored."""
_NOT_FINITE: Final = b"ERR increment would produce NaN or Infinity"
_INFINITE_WORDS: Final = frozenset({b"inf", b"infinity"})


def hash_to_read(client: Session, key: bytes) -> HashValue | None:
    """Return the hash at ``key`` for a reading command. Raises CommandError (WRONGTYPE)."""
    value = client.db.lookup_for_read(key)
    if value is None or isinstance(value, HashValue):
        return value
    raise CommandError(errors.WRONGTYPE)


def hash_to_change(client: Session, key: bytes, fields: list[bytes], found: object = None) -> HashValue | None:
    """Return the hash at ``key`` after deleting those of ``fields`` that have expired. Raises CommandError (WRONGTYPE).

    ``found``: what a method of the table has returned, which may be the hash.
    """
    value = found if isinstance(found, HashValue) else client.db.lookup_for_write(key)
    if type(value) is ExpiringHash:
        delete_expired(client.db, key, value, fields)
        return value if len(value) else None
    if value is None or isinstance(value, HashValue):
        return value
    raise CommandError(errors.WRONGTYPE)


# Setting --------------------------------------------------------------------------------------------------------


def _changed(client: Session, key: bytes, count: int, event: bytes) -> None:
    db = client.db
    db.changed(key, count)
    if db.keyspace.notifier is not None:
        db.notify("h", event, key)


def _set_fields(client: Session, argv: list[bytes], event: bytes, keeps_times: bool = False) -> int:
    """Set the fields in a request (command, key, name, text, name, text …); return how many are new."""
    db, key = client.db, argv[1]
    found = None if db.has_write_hooks else db.table.set_fields(argv, client.server.settings)
    if type(found) is int:
        _changed(client, key, len(argv) // 2 - 1, event)
        return found
    value = found if type(found) is HashValue else hash_to_change(client, key, argv[2::2], found)
    return set_fields(client, argv, value, event, keeps_times=keeps_times)[1]


def set_fields(
    client: Session, argv: list[bytes], value: HashValue | None, event: bytes, *, keeps_times: bool
) -> tuple[HashValue, int]:
    """Set the fields of a request in ``value``, or in a new hash. Return the hash and the number of new fields."""
    key, settings = argv[1], client.server.settings
    changes = len(argv) // 2 - 1
    target = HashValue() if value is None else value
    created = 0
    for index in range(2, len(argv), 2):
        if keeps_times and isinstance(target, ExpiringHash):
            created += target.put_keeping_time(argv[index], argv[index + 1], settings)
        else:
            created += target.put(argv[index], argv[index + 1], settings)
    if value is None:
        client.db.put(key, target)
        changes -= 1
    _changed(client, key, changes, event)
    return target, created


@command("hset")
def hset(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) % 2:
        raise errors.wrong_arity(b"hset")
    return integer(_set_fields(client, argv, b"hset"))


@command("hmset")
def hmset(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) % 2:
        raise errors.wrong_arity(b"hmset")
    _set_fields(client, argv, b"hset")
    return OK


@command("hsetnx")
def hsetnx(client: Session, argv: list[bytes]) -> bytes:
    if _field_to_change(client, argv) is not None:
        return ZERO
    _set_fields(client, argv, b"hset")
    return ONE


def _field_to_change(client: Session, argv: list[bytes]) -> bytes | None:
    """Return the text of the field that a request names, for a command that changes it."""
    found = client.db.table.item(argv[1], HASH, argv[2])
    if found is None or type(found) is bytes:
        return found
    value = found if type(found) is HashValue else hash_to_change(client, argv[1], [argv[2]], found)
    return None if value is None else value.get(argv[2])


@command("hincrby")
def hincrby(client: Session, argv: list[bytes]) -> bytes:
    amount = parse_integer(argv[3])
    text = _field_to_change(client, argv)
    current = 0 if text is None else parse_int64(text)
    if current is None:
        raise CommandError(b"ERR hash value is not an integer")
    total = current + amount
    if not INT64_MIN <= total <= INT64_MAX:
        raise CommandError(errors.OVERFLOW)
    _set_fields(client, [argv[0], argv[1], argv[2], b"%d" % total], b"hincrby", keeps_times=True)
    return integer(total)


def _is_infinite(text: bytes) -> bool:
    return (text[1:] if text[:1] in (b"+", b"-") else text).lower() in _INFINITE_WORDS


@command("hincrbyfloat")
def hincrbyfloat(client: Session, argv: list[bytes]) -> bytes:
    amount = long_double.parse_long_double(argv[3])
    if amount is None or isinstance(amount, float):
        raise CommandError(b"ERR value is NaN or Infinity" if _is_infinite(argv[3]) else errors.NOT_A_FLOAT)
    text = _field_to_change(client, argv)
    current = long_double.parse_long_double(b"0" if text is None else text)
    if current is None:
        assert text is not None
        raise CommandError(_NOT_FINITE if _is_infinite(text) else b"ERR hash value is not a float")
    try:
        total = long_double.format_long_double(long_double.add(current, amount))
    except OverflowError:
        raise CommandError(_NOT_FINITE) from None
    _set_fields(client, [argv[0], argv[1], argv[2], total], b"hincrbyfloat", keeps_times=True)
    value = None if client.db.field_schedule is None else client.db.table.peek(argv[1])
    if type(value) is ExpiringHash and argv[2] in value.times:
        client.propagated_commands = [[b"HSETEX", argv[1], b"KEEPTTL", b"FIELDS", b"1", argv[2], total]]
    else:
        client.propagated_commands = [[b"HSET", argv[1], argv[2], total]]
    return bulk(total)


@command("hdel")
def hdel(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    found = db.table.remove_members(argv, HASH)
    if type(found) is int:
        removed = found
    else:
        skips_expired = type(found) is not HashValue and _HDEL_SKIPS_EXPIRED.of(client.server.settings)
        value = hash_to_change(client, key, argv[2:] if skips_expired else [], found)
        if value is None:
            return ZERO
        removed = sum([value.remove(field) for field in argv[2:]])
        if not value:
            db.remove(key)
    if removed:
        db.members_removed(key, removed, "h", b"hdel")
    return integer(removed)


# Reading --------------------------------------------------------------------------------------------------------


def _found(client: Session, key: bytes, found: object) -> HashValue | None:
    """Return the hash that a method of the table has returned instead of a result, or look it up."""
    if isinstance(found, HashValue):
        client.db.keyspace.hits += 1
        return found
    return hash_to_read(client, key)


def _field(client: Session, argv: list[bytes]) -> bytes | None:
    """Return the text of the field that a request names, or None."""
    found = client.db.table.item(argv[1], HASH, argv[2])
    if found is None or type(found) is bytes:
        client.db.keyspace.hits += 1
        return found
    value = _found(client, argv[1], found)
    if isinstance(value, ExpiringHash):
        return read_fields(client.db, argv[1], value, [argv[2]])[0]
    return None if value is None else value.fields.get(argv[2])


def _fields(client: Session, key: bytes, wanted: list[bytes] | None = None) -> AnyMembers[bytes] | None:
    """Return the fields of the hash at ``key``, or None. If some are ``wanted``, the others may be left out."""
    found = client.db.table.entries(key, HASH, 0, -1)
    if type(found) is list:
        client.db.keyspace.hits += 1
        return dict(zip(found[::2], found[1::2], strict=True))
    value = _found(client, key, found)
    if not isinstance(value, ExpiringHash):
        return None if value is None else value.fields
    if wanted is None:
        return live_fields(client.db.keyspace, value)
    texts = read_fields(client.db, key, value, wanted)
    return {field: text for field, text in zip(wanted, texts, strict=True) if text is not None}


@command("hget")
def hget(client: Session, argv: list[bytes]) -> bytes:
    text = _field(client, argv)
    return client.encoder.null if text is None else bulk(text)


@command("hmget")
def hmget(client: Session, argv: list[bytes]) -> bytes:
    wanted = argv[2:]
    fields = _fields(client, argv[1], wanted)
    null = client.encoder.null
    if fields is None:
        return array([null] * (len(argv) - 2))
    get = fields.get
    texts = [get(field) for field in wanted]
    return array([null if text is None else bulk(text) for text in texts])


@command("hgetall", Flag.FAST_PATH)
def hgetall(client: Session, argv: list[bytes]) -> bytes:
    found = client.db.table.entries(argv[1], HASH, 0, -1)
    if type(found) is list:
        client.db.keyspace.hits += 1
        texts = found
    else:
        value = _found(client, argv[1], found)
        if value is None:
            return client.encoder.map_header(0)
        fields = live_fields(client.db.keyspace, value) if isinstance(value, ExpiringHash) else value.fields
        texts = [text for item in fields.items() for text in item]
    # Take the encoded strings of an array, and put the protocol's header of a map before them.
    strings = bulk_array(texts)
    return client.encoder.map_header(len(texts) // 2) + strings[strings.index(b"\n") + 1 :]


@command("hkeys")
def hkeys(client: Session, argv: list[bytes]) -> bytes:
    fields = _fields(client, argv[1])
    return EMPTY_ARRAY if fields is None else bulk_array(fields)


@command("hvals")
def hvals(client: Session, argv: list[bytes]) -> bytes:
    fields = _fields(client, argv[1])
    return EMPTY_ARRAY if fields is None else bulk_array(fields.values())


@command("hlen")
def hlen(client: Session, argv: list[bytes]) -> bytes:
    found = client.db.table.size(argv[1], HASH)
    if type(found) is int:
        client.db.keyspace.hits += 1
        return integer(found)
    value = _found(client, argv[1], found)
    return ZERO if value is None else integer(len(value))


@command("hexists")
def hexists(client: Session, argv: list[bytes]) -> bytes:
    return ZERO if _field(client, argv) is None else ONE


@command("hstrlen")
def hstrlen(client: Session, argv: list[bytes]) -> bytes:
    text = _field(client, argv)
    return ZERO if text is None else integer(len(text))


@command("hscan")
def hscan(client: Session, argv: list[bytes]) -> bytes:
    cursor = parse_cursor(client, argv[2])
    value = hash_to_read(client, argv[1])
    if value is None:
        return EMPTY_SCAN
    options = parse_scan_options(client, b"HSCAN", argv[3:])
    cursor, found = scan_step(value, cursor, options)
    if isinstance(value, ExpiringHash):
        found = [item for item in found if not is_expired(client.db.keyspace, value, item[0])]
    if options.names_only:
        return scan_reply(cursor, (field for field, _text in matching(found, options)))
    return scan_reply(cursor, (text for item in matching(found, options) for text in item))


# Random fields --------------------------------------------------------------------------------------------------


def _hash_to_draw_from(client: Session, key: bytes) -> HashValue | None:
    value = hash_to_read(client, key)
    return without_expired(client.db, key, value) if isinstance(value, ExpiringHash) else value


@command("hrandfield")
def hrandfield(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) == 2:
        value = _hash_to_draw_from(client, argv[1])
        return client.encoder.null if value is None else bulk(value.random_field(client.server.rng))
    count = parse_draw_count(argv[2])
    with_values = len(argv) == 4 and argv[3].lower() == b"withvalues"
    if len(argv) > 3 and not with_values:
        raise CommandError(errors.SYNTAX)
    if with_values and not -(INT64_MAX // 2) <= count <= INT64_MAX // 2:
        raise CommandError(b"ERR value is out of range")
    value = _hash_to_draw_from(client, argv[1])
    if value is None or count == 0:
        return EMPTY_ARRAY
    check_repeated_draws(client, count)
    rng = client.server.rng
    fields = value.distinct_fields(count, rng) if count > 0 else value.random_fields(-count, rng)
    if not with_values:
        return bulk_array(fields)
    pairs = [(field, value.fields[field]) for field in fields]
    if client.encoder.version == 3:
        return array([bulk_array(pair) for pair in pairs])
    return bulk_array([text for pair in pairs for text in pair])
