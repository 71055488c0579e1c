"""Set commands (t_set.c). SPOP is replicated as SREM of the removed members, or as DEL."""

from __future__ import annotations

from itertools import islice
from typing import Final

from cluster import errors
from cluster.dialects import IN_NEWER, changed_after_7_0
from cluster.errors import CommandError
from cluster.keyspace.sets import SetValue, difference, intersection, union
from cluster.native.table import SET
from cluster.resp.encode import EMPTY_ARRAY, ONE, ZERO, array, bulk, bulk_array, integer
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

_REBUILD_FACTOR: Final = 5
"""SPOP builds a new set if fewer members stay than a fifth of those it removes (SPOP_MOVE_STRATEGY_MUL)."""
_MEMBERS_PER_SREM: Final = changed_after_7_0(1, 1024)
_SPOP_MAY_UNLINK: Final = IN_NEWER


def _lookup_for_read(client: Session, key: bytes) -> SetValue | None:
    """Return the set at ``key`` for a reading command. Raises CommandError (WRONGTYPE)."""
    value = client.db.lookup_for_read(key)
    if value is None or type(value) is SetValue:
        return value
    raise CommandError(errors.WRONGTYPE)


def _found(client: Session, key: bytes, found: object) -> SetValue | None:
    """Return the set that a method of the table has returned instead of a result, or look it up."""
    if type(found) is SetValue:
        client.db.keyspace.hits += 1
        return found
    return _lookup_for_read(client, key)


def _checked(value: object) -> SetValue | None:
    """Return the value if it is a set or missing. Raises CommandError (WRONGTYPE)."""
    if value is None or type(value) is SetValue:
        return value
    raise CommandError(errors.WRONGTYPE)


def _set_reply(client: Session, members: list[bytes]) -> bytes:
    """Encode members as a set in RESP3, as an array in RESP2."""
    packed = bulk_array(members) if members else EMPTY_ARRAY
    return packed if client.encoder.version == 2 else b"~" + packed[1:]


# Adding and removing --------------------------------------------------------------------------------------------


@command("sadd")
def sadd(client: Session, argv: list[bytes]) -> bytes:
    db, key, settings = client.db, argv[1], client.server.settings
    found = NotImplemented if db.has_write_hooks else db.table.add_members(argv[1], argv[2:], settings)
    if type(found) is int:
        added = found
    else:
        value = found if type(found) is SetValue else _checked(db.lookup_for_write(key))
        target = SetValue() if value is None else value
        # Reading the setting takes about as long as adding a member, and a hashtable needs no limit.
        most_integers = 0 if target.integers is None else settings.set_max_intset_entries
        added = 0
        for index in range(2, len(argv)):
            added += target.add(argv[index], most_integers)
        if value is None:
            target.choose_encoding(settings)
            db.put(key, target)
            db.keyspace.dirty -= 1  # It is counted below.
        elif added and target.is_listpack:
            target.check_growth(argv[2:], settings)
    if not added:
        return ZERO
    db.changed(key, added)
    if db.keyspace.notifier is not None:
        db.notify("s", b"sadd", key)
    return integer(added)


@command("srem")
def srem(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    found = db.table.remove_members(argv[1], argv[2:], SET)
    if type(found) is int:
        removed = found
    else:
        value = found if type(found) is SetValue else _checked(db.lookup_for_write(key))
        if value is None:
            return ZERO
        removed = sum([value.remove(member) for member in argv[2:]])
        if not value:
            db.remove(key)
    if removed:
        db.members_removed(key, removed, "s", b"srem")
    return integer(removed)


def _after_removal(client: Session, key: bytes, value: SetValue, event: bytes) -> None:
    """Count one change, publish the keyspace event, and delete the key if the set is empty."""
    if not value:
        client.db.remove(key)
    client.db.members_removed(key, 1, "s", event)


@command("smove")
def smove(client: Session, argv: list[bytes]) -> bytes:
    db, source_key, target_key, member = client.db, argv[1], argv[2], argv[3]
    found, other = db.lookup_for_write(source_key), db.lookup_for_write(target_key)
    if found is None:
        return ZERO
    source, target = _checked(found), _checked(other)
    assert source is not None
    if source is target:
        return ONE if member in source else ZERO
    if not source.remove(member):
        return ZERO
    _after_removal(client, source_key, source, b"srem")
    settings = client.server.settings
    if target is None:
        target = SetValue.of([member], settings.set_max_intset_entries)
        target.choose_encoding(settings)
        db.put(target_key, target)
    elif target.add(member, settings.set_max_intset_entries):
        target.check_growth([member], settings)
        db.changed(target_key)
    else:
        return ONE
    db.notify("s", b"sadd", target_key)
    return ONE


@command("spop")
def spop(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise CommandError(errors.SYNTAX)
    if len(argv) == 3:
        return _spop_several(client, argv)
    db, key, rng = client.db, argv[1], client.server.rng
    found = db.table.size(key, SET)
    if type(found) is int:
        place = int(rng.random() * found)
        member: bytes = db.table.pop(key, SET, place, place)[0]
    else:
        value = found if type(found) is SetValue else _checked(db.lookup_for_write(key))
        if value is None:
            return client.encoder.null
        member = value.pop_random(rng)
        if not value:
            db.remove(key)
    if db.keyspace.collects_effects:
        client.propagated_commands = [[b"SREM", key, member]]
    db.members_removed(key, 1, "s", b"spop")
    return bulk(member)


def _spop_several(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    count = parse_integer(argv[2], errors.OUT_OF_RANGE_POSITIVE)
    if count < 0:
        raise CommandError(errors.OUT_OF_RANGE_POSITIVE)
    value = _checked(db.lookup_for_write(key))
    if value is None or count == 0:
        return _set_reply(client, [])
    size = len(value)
    if count >= size:
        db.keyspace.hits += 1  # Redis handles this case as a SUNION of the key, which counts a hit.
        db.delete(key)
        db.keyspace.dirty += size - 1
        db.notify("s", b"spop", key)
        db.notify("g", b"del", key)
        unlinks = client.server.settings.lazyfree_lazy_server_del and _SPOP_MAY_UNLINK.of(client.server.settings)
        client.propagated_commands = [[b"UNLINK" if unlinks else b"DEL", key]]
        return _set_reply(client, list(value))
    remaining = size - count
    if remaining * _REBUILD_FACTOR > count:
        popped = value.distinct_members(count, client.server.rng)
        for member in popped:
            value.remove(member)
        db.changed(key, count)
    else:
        kept = value.distinct_members(remaining, client.server.rng)
        for member in kept:
            value.remove(member)
        popped = list(value)
        rest = SetValue.of(kept, client.server.settings.set_max_intset_entries)
        rest.choose_encoding(client.server.settings)
        db.put(key, rest, keep_ttl=True)
        db.keyspace.dirty += count - 1
    db.notify("s", b"spop", key)
    step = _MEMBERS_PER_SREM.of(client.server.settings)
    client.propagated_commands = [[b"SREM", key, *popped[at : at + step]] for at in range(0, len(popped), step)]
    return _set_reply(client, popped)


# Reading --------------------------------------------------------------------------------------------------------


@command("sismember")
def sismember(client: Session, argv: list[bytes]) -> bytes:
    found = client.db.table.item(argv[1], SET, argv[2])
    if found is None or found is True:
        client.db.keyspace.hits += 1
        return ZERO if found is None else ONE
    value = _found(client, argv[1], found)
    return ONE if value is not None and argv[2] in value else ZERO


@command("smismember")
def smismember(client: Session, argv: list[bytes]) -> bytes:
    value = _lookup_for_read(client, argv[1])
    if value is None:
        return array([ZERO] * (len(argv) - 2))
    return array([ONE if member in value else ZERO for member in argv[2:]])


@command("scard")
def scard(client: Session, argv: list[bytes]) -> bytes:
    found = client.db.table.size(argv[1], SET)
    if type(found) is int:
        client.db.keyspace.hits += 1
        return integer(found)
    value = _found(client, argv[1], found)
    return ZERO if value is None else integer(len(value))


@command("srandmember")
def srandmember(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise CommandError(errors.SYNTAX)
    if len(argv) == 2:
        value = _lookup_for_read(client, argv[1])
        if value is None:
            return client.encoder.null
        return bulk(value.random_member(client.server.rng))
    count = parse_draw_count(argv[2])
    value = _lookup_for_read(client, argv[1])
    if value is None or count == 0:
        return EMPTY_ARRAY
    check_repeated_draws(client, count)
    rng = client.server.rng
    return bulk_array(value.distinct_members(count, rng) if count > 0 else value.random_members(-count, rng))


@command("sscan")
def sscan(client: Session, argv: list[bytes]) -> bytes:
    cursor = parse_cursor(client, argv[2])
    value = _lookup_for_read(client, argv[1])
    if value is None:
        return EMPTY_SCAN
    options = parse_scan_options(client, b"SSCAN", argv[3:])
    cursor, found = scan_step(value, cursor, options)
    return scan_reply(cursor, (member for member, _nothing in matching(found, options)))


# Intersection, union, difference --------------------------------------------------------------------------------


def _lookup_all_for_read(client: Session, keys: list[bytes]) -> list[SetValue | None]:
    """Return the sets at several keys. Raises CommandError (WRONGTYPE)."""
    return [_lookup_for_read(client, key) for key in keys]


def _intersect(client: Session, keys: list[bytes], most: int | None = None) -> list[bytes]:
    sets = _lookup_all_for_read(client, keys)
    present = [value for value in sets if value is not None]
    return list(islice(intersection(present), most)) if len(present) == len(sets) else []


def _unite(client: Session, keys: list[bytes]) -> SetValue:
    return union(_lookup_all_for_read(client, keys), client.server.settings.set_max_intset_entries)


def _subtract(client: Session, keys: list[bytes]) -> SetValue:
    first, *others = _lookup_all_for_read(client, keys)
    if first is None:
        return SetValue()
    present = [other for other in others if other is not None]
    return difference(first, present, client.server.settings.set_max_intset_entries)


def _store(client: Session, key: bytes, result: SetValue, event: bytes) -> bytes:
    """Store the result of a ...STORE command at ``key``; an empty result deletes the key."""
    db = client.db
    if result:
        result.choose_encoding(client.server.settings)
        db.put(key, result)
        db.notify("s", event, key)
    elif db.claim(key) is not None:
        db.delete(key)
        db.notify("g", b"del", key)
    return integer(len(result))


@command("smembers", Flag.FAST_PATH)
def smembers(client: Session, argv: list[bytes]) -> bytes:
    found = client.db.table.entries(argv[1], SET, 0, -1)
    if type(found) is list:
        client.db.keyspace.hits += 1
        return _set_reply(client, found)
    value = _found(client, argv[1], found)
    return _set_reply(client, [] if value is None else list(value))


@command("sinter")
def sinter(client: Session, argv: list[bytes]) -> bytes:
    return _set_reply(client, _intersect(client, argv[1:]))


@command("sinterstore")
def sinterstore(client: Session, argv: list[bytes]) -> bytes:
    members = _intersect(client, argv[2:])
    result = SetValue.of(members, client.server.settings.set_max_intset_entries)
    return _store(client, argv[1], result, b"sinterstore")


@command("sintercard")
def sintercard(client: Session, argv: list[bytes]) -> bytes:
    bad_count = b"ERR numkeys should be greater than 0"
    count = parse_integer(argv[1], bad_count)
    if count < 1:
        raise CommandError(bad_count)
    if count > len(argv) - 2:
        raise CommandError(b"ERR Number of keys can't be greater than number of args")
    limit = 0
    words = iter(argv[2 + count :])
    for word in words:
        argument = next(words, None)
        if word.upper() != b"LIMIT" or argument is None:
            raise CommandError(errors.SYNTAX)
        limit = parse_integer(argument, b"ERR LIMIT can't be negative")
        if limit < 0:
            raise CommandError(b"ERR LIMIT can't be negative")
    return integer(len(_intersect(client, argv[2 : 2 + count], limit or None)))


@command("sunion")
def sunion(client: Session, argv: list[bytes]) -> bytes:
    return _set_reply(client, list(_unite(client, argv[1:])))


@command("sunionstore")
def sunionstore(client: Session, argv: list[bytes]) -> bytes:
    return _store(client, argv[1], _unite(client, argv[2:]), b"sunionstore")


@command("sdiff")
def sdiff(client: Session, argv: list[bytes]) -> bytes:
    return _set_reply(client, list(_subtract(client, argv[1:])))


@command("sdiffstore")
def sdiffstore(client: Session, argv: list[bytes]) -> bytes:
    return _store(client, argv[1], _subtract(client, argv[2:]), b"sdiffstore")
