"""Hash commands (t_hash.c). HINCRBYFLOAT is replicated with the result. See also expiring_fields.py."""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, OK, ONE, ZERO, array, bulk, bulk_array, integer
from cluster.base.resp.long_replies import ARRAY, BATCH, MAP, batches, bulk_reply, merged
from cluster.commands.strings import texts_reply
from cluster.store.keyspace import long_double
from cluster.store.keyspace.access.hashes import Hash
from cluster.store.keyspace.members import drawn_batches, sample_positions
from cluster.store.keyspace.strings import INT64_MAX, INT64_MIN, parse_int64
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.scanning import (
    EMPTY_SCAN,
    check_repeated_draws,
    draws_pairs,
    parse_cursor,
    parse_draw_count,
    parse_scan_options,
    scan_members,
)
from cluster.store.sessions.session import Session

_NOT_FINITE: Final = b"ERR increment would produce NaN or Infinity"


# Setting --------------------------------------------------------------------------------------------------------


def _set_fields(client: Session, argv: list[bytes], name: bytes) -> int:
    if len(argv) % 2:
        raise errors.wrong_arity(name)
    fields = client.db.hash_to_change(argv[1])
    created = fields.put(argv[2:])
    fields.changed(b"hset", len(argv) // 2 - 1)
    return created


@command("hset")
def hset(client: Session, argv: list[bytes]) -> bytes:
    return integer(_set_fields(client, argv, b"hset"))


@command("hmset")
def hmset(client: Session, argv: list[bytes]) -> bytes:
    _set_fields(client, argv, b"hmset")
    return OK


@command("hsetnx")
def hsetnx(client: Session, argv: list[bytes]) -> bytes:
    fields = client.db.hash_to_change(argv[1])
    if fields.get(argv[2]) is not None:
        return ZERO
    fields.put(argv[2:])
    fields.changed(b"hset")
    return ONE


@command("hincrby")
def hincrby(client: Session, argv: list[bytes]) -> bytes:
    amount = parse_integer(argv[3])
    fields = client.db.hash_to_change(argv[1])
    text = fields.get(argv[2])
    current = 0 if text is None else parse_int64(text)
    if current is None:
        raise CommandError(b"ERR hash value is not an integer")
    total = current + amount
    if not INT64_MIN <= total <= INT64_MAX:
        raise CommandError(errors.OVERFLOW)
    fields.put([argv[2], b"%d" % total], keeps_times=True)
    fields.changed(b"hincrby")
    return integer(total)


@command("hincrbyfloat")
def hincrbyfloat(client: Session, argv: list[bytes]) -> bytes:
    if not long_double.is_finite(argv[3]):
        raise CommandError(b"ERR value is NaN or Infinity" if long_double.is_infinite(argv[3]) else errors.NOT_A_FLOAT)
    fields = client.db.hash_to_change(argv[1])
    text = fields.get(argv[2])
    current = b"0" if text is None else text
    total = long_double.add(current, argv[3])
    if total is None:
        raise CommandError(_NOT_FINITE if long_double.is_number(current) else b"ERR hash value is not a float")
    fields.put([argv[2], total], keeps_times=True)
    fields.changed(b"hincrbyfloat")
    if fields.expire_at(argv[2]) is not None:
        client.propagated_commands = [[b"HSETEX", argv[1], b"KEEPTTL", b"FIELDS", b"1", argv[2], total]]
    else:
        client.propagated_commands = [[b"HSET", argv[1], argv[2], total]]
    return bulk(total)


@command("hdel")
def hdel(client: Session, argv: list[bytes]) -> bytes:
    fields = client.db.hash_to_change(argv[1])
    if fields.has_times() and client.server.settings.compat_mode.hdel_skips_expired:
        fields.drop_expired(argv[2:])
    return integer(fields.remove(argv[2:], b"hdel"))


# Reading --------------------------------------------------------------------------------------------------------


@command("hget")
def hget(client: Session, argv: list[bytes]) -> bytes:
    text = client.db.hash_to_read(argv[1]).get(argv[2])
    return client.encoder.null if text is None else bulk(text)


@command("hmget")
def hmget(client: Session, argv: list[bytes]) -> bytes:
    fields = client.db.hash_to_read(argv[1])
    if len(argv) <= BATCH or fields.has_times():  # The expired fields are deleted together, with one event.
        return texts_reply(client, fields.get_many(argv[2:]))
    return merged(map(partial(texts_reply, client), map(fields.get_many, batches(islice(argv, 2, None)))))


@command("hgetall")
def hgetall(client: Session, argv: list[bytes]) -> bytes:
    return bulk_reply(client.db.hash_to_read(argv[1]).entries(), ARRAY if client.encoder.version == 2 else MAP)


@command("hkeys")
def hkeys(client: Session, argv: list[bytes]) -> bytes:
    return bulk_reply(client.db.hash_to_read(argv[1]).names())


@command("hvals")
def hvals(client: Session, argv: list[bytes]) -> bytes:
    entries = client.db.hash_to_read(argv[1]).entries()
    return bulk_reply(entries[1::2] if isinstance(entries, list) else islice(entries, 1, None, 2))


@command("hlen")
def hlen(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.db.hash_to_read(argv[1]).size())


@command("hexists")
def hexists(client: Session, argv: list[bytes]) -> bytes:
    return ZERO if client.db.hash_to_read(argv[1]).get(argv[2]) is None else ONE


@command("hstrlen")
def hstrlen(client: Session, argv: list[bytes]) -> bytes:
    text = client.db.hash_to_read(argv[1]).get(argv[2])
    return ZERO if text is None else integer(len(text))


@command("hscan")
def hscan(client: Session, argv: list[bytes]) -> bytes:
    cursor = parse_cursor(client, argv[2])
    fields = client.db.hash_to_read(argv[1])
    if not fields.size():
        return EMPTY_SCAN
    return scan_members(fields, cursor, parse_scan_options(client, b"HSCAN", argv[3:]), has_values=True)


# Random fields --------------------------------------------------------------------------------------------------


@command("hrandfield")
def hrandfield(client: Session, argv: list[bytes]) -> bytes:
    count = -1 if len(argv) == 2 else parse_draw_count(argv[2])
    with_values = draws_pairs(argv, count, b"withvalues")
    fields = client.db.hash_to_read(argv[1])
    size, rng = fields.live_size(), client.server.rng
    if not size or count == 0:
        return client.encoder.null if len(argv) == 2 else EMPTY_ARRAY
    check_repeated_draws(client, count)
    if len(argv) == 2:
        return bulk(fields.at_positions(sample_positions(size, count, rng), False)[0])
    if abs(min(count, size)) <= BATCH:
        return _drawn_reply(client, fields, with_values, sample_positions(size, count, rng))
    return merged(map(partial(_drawn_reply, client, fields, with_values), drawn_batches(size, count, rng)))


def _drawn_reply(client: Session, fields: Hash, with_values: bool, positions: list[int]) -> bytes:
    texts = fields.at_positions(positions, with_values)
    if with_values and client.encoder.version == 3:
        return array([bulk_array(texts[index : index + 2]) for index in range(0, len(texts), 2)])
    return bulk_array(texts)
