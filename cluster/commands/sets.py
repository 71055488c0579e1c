"""Set commands (t_set.c). SPOP is replicated as SREM of the removed members, or as DEL."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, ONE, ZERO, array, bulk, bulk_array, integer
from cluster.base.resp.long_replies import ARRAY, BATCH, SET, bulk_reply, merged
from cluster.store.keyspace.members import drawn_batches
from cluster.store.keyspace.sets import Distinct, difference, intersection, stored_set, union
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_bounded, parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.scanning import (
    EMPTY_SCAN,
    check_repeated_draws,
    parse_cursor,
    parse_draw_count,
    parse_scan_options,
    scan_members,
)
from cluster.store.sessions.session import Session


def _set_reply(client: Session, members: Iterable[bytes]) -> bytes:
    """Encode members as a set in RESP3, as an array in RESP2."""
    return bulk_reply(members, ARRAY if client.encoder.version == 2 else SET)


# Adding and removing --------------------------------------------------------------------------------------------


@command("sadd")
def sadd(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.db.set_to_change(argv[1]).add(argv[2:]))


@command("srem")
def srem(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.db.set_to_change(argv[1]).remove(argv[2:]))


@command("smove")
def smove(client: Session, argv: list[bytes]) -> bytes:
    db = client.db
    has_source, _ = db.exists(argv[1]), db.claim(argv[2])  # Both keys expire before any type is checked.
    if not has_source:
        return ZERO
    source, target = db.set_to_change(argv[1]), db.set_to_change(argv[2])
    if argv[1] == argv[2]:
        return ONE if source.has(argv[3]) else ZERO
    if not source.remove(argv[3:]):
        return ZERO
    target.add(argv[3:])
    return ONE


@command("spop")
def spop(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise CommandError(errors.SYNTAX)
    if len(argv) == 3:
        return _spop_several(client, argv[1], parse_integer(argv[2], errors.OUT_OF_RANGE_POSITIVE))
    member = client.db.set_to_change(argv[1]).pop(client.server.rng)
    if member is None:
        return client.encoder.null
    if client.db.keyspace.collects_effects:
        client.propagated_commands = [[b"SREM", argv[1], member]]
    return bulk(member)


def _spop_several(client: Session, key: bytes, count: int) -> bytes:
    if count < 0:
        raise CommandError(errors.OUT_OF_RANGE_POSITIVE)
    members, settings = client.db.set_to_change(key), client.server.settings
    size = members.size()
    if size == 0 or count == 0:
        return _set_reply(client, [])
    if count >= size:
        client.db.set_to_read(key)  # Redis handles this case as a SUNION of the key, which counts as a read.
    popped = members.pop_many(count, client.server.rng)
    if count >= size:
        unlinks = settings.lazyfree_lazy_server_del and settings.compat_mode.spop_may_unlink
        client.propagated_commands = [[b"UNLINK" if unlinks else b"DEL", key]]
    elif client.db.keyspace.collects_effects:
        names, step = list(popped), settings.compat_mode.members_per_srem
        client.propagated_commands = [[b"SREM", key, *names[at : at + step]] for at in range(0, len(names), step)]
        return _set_reply(client, names)
    return _set_reply(client, popped)


# Reading --------------------------------------------------------------------------------------------------------


@command("sismember")
def sismember(client: Session, argv: list[bytes]) -> bytes:
    return ONE if client.db.set_to_read(argv[1]).has(argv[2]) else ZERO


@command("smismember")
def smismember(client: Session, argv: list[bytes]) -> bytes:
    members = client.db.set_to_read(argv[1])
    return array([ONE if members.has(member) else ZERO for member in argv[2:]])


@command("scard")
def scard(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.db.set_to_read(argv[1]).size())


@command("srandmember")
def srandmember(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise CommandError(errors.SYNTAX)
    if len(argv) == 2:
        sampled = client.db.set_to_read(argv[1]).sample(-1, client.server.rng)
        return bulk(sampled[0]) if sampled else client.encoder.null
    count = parse_draw_count(argv[2])
    members = client.db.set_to_read(argv[1])
    if not members.size():
        return EMPTY_ARRAY
    check_repeated_draws(client, count)
    if abs(min(count, members.size())) <= BATCH:
        return bulk_array(members.sample(count, client.server.rng))
    return merged(map(bulk_array, map(members.at_positions, drawn_batches(members.size(), count, client.server.rng))))


@command("sscan")
def sscan(client: Session, argv: list[bytes]) -> bytes:
    cursor = parse_cursor(client, argv[2])
    members = client.db.set_to_read(argv[1])
    if not members.size():
        return EMPTY_SCAN
    return scan_members(members, cursor, parse_scan_options(client, b"SSCAN", argv[3:]), has_values=False)


# Intersection, union, difference --------------------------------------------------------------------------------


def _lookup_all_for_read(client: Session, keys: list[bytes]) -> list[Distinct]:
    """Return the members at several keys. Raises CommandError (WRONGTYPE)."""
    return [client.db.set_to_read(key).searchable() for key in keys]


def _intersect(client: Session, keys: list[bytes]) -> Iterator[bytes]:
    return intersection(_lookup_all_for_read(client, keys))


def _unite(client: Session, keys: list[bytes]) -> Iterable[bytes]:
    return union(_lookup_all_for_read(client, keys), client.server.settings.set_max_intset_entries)


def _subtract(client: Session, keys: list[bytes]) -> Iterable[bytes]:
    sets = _lookup_all_for_read(client, keys)
    others = [other for other in sets[1:] if len(other)]
    return difference(sets[0], others, client.server.settings.set_max_intset_entries)


def _store(client: Session, key: bytes, members: Iterable[bytes], event: bytes) -> bytes:
    """Store the result of a ...STORE command at ``key``; an empty result deletes the key."""
    db = client.db
    result = stored_set(members, client.server.settings.set_max_intset_entries)
    if result:
        result.choose_encoding(client.server.settings)
        db.put(key, result)
        db.notify("s", event, key)
    elif db.delete(key):  # An expired key counts too: no lookup has deleted it yet.
        db.notify("g", b"del", key)
    return integer(len(result))


@command("smembers")
def smembers(client: Session, argv: list[bytes]) -> bytes:
    return _set_reply(client, client.db.set_to_read(argv[1]).iterate())


@command("sinter")
def sinter(client: Session, argv: list[bytes]) -> bytes:
    return _set_reply(client, _intersect(client, argv[1:]))


@command("sinterstore")
def sinterstore(client: Session, argv: list[bytes]) -> bytes:
    return _store(client, argv[1], _intersect(client, argv[2:]), b"sinterstore")


@command("sintercard")
def sintercard(client: Session, argv: list[bytes]) -> bytes:
    count = parse_bounded(argv[1], 1, INT64_MAX, b"ERR numkeys should be greater than 0")
    if count > len(argv) - 2:
        raise CommandError(b"ERR Number of keys can't be greater than number of args")
    limit = 0
    for index in range(2 + count, len(argv), 2):
        if argv[index].upper() != b"LIMIT" or index + 1 == len(argv):
            raise CommandError(errors.SYNTAX)
        limit = parse_bounded(argv[index + 1], 0, INT64_MAX, b"ERR LIMIT can't be negative")
    return integer(sum(1 for _ in islice(_intersect(client, argv[2 : 2 + count]), limit or None)))


@command("sunion")
def sunion(client: Session, argv: list[bytes]) -> bytes:
    return _set_reply(client, _unite(client, argv[1:]))


@command("sunionstore")
def sunionstore(client: Session, argv: list[bytes]) -> bytes:
    return _store(client, argv[1], _unite(client, argv[2:]), b"sunionstore")


@command("sdiff")
def sdiff(client: Session, argv: list[bytes]) -> bytes:
    return _set_reply(client, _subtract(client, argv[1:]))


@command("sdiffstore")
def sdiffstore(client: Session, argv: list[bytes]) -> bytes:
    return _store(client, argv[1], _subtract(client, argv[2:]), b"sdiffstore")
