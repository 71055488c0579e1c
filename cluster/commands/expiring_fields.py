"""The commands for hash fields that expire: HEXPIRE, HTTL, HPERSIST, HSETEX, HGETEX, HGETDEL and their relatives.

A write first deletes those of its fields that have expired, so replicas find what the master found. Replicas get only
what has changed, in a form that Redis and Valkey both accept. A command that involves no expiry time reaches them as
HSET or HDEL, which Redis 7.0 knows too.

Units: Unix ms.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, TypeVar

from cluster.base.compat.families import Family
from cluster.base.errors import CommandError
from cluster.base.resp.encode import MINUS_ONE, MINUS_TWO, ONE, ZERO, array, bulk, integer
from cluster.commands.field_arguments import UNITS, FieldRequest, Grammar, ValkeyGrammar, with_fields_last
from cluster.commands.keys import expire_condition_holds
from cluster.store.keyspace.access.hashes import Hash
from cluster.store.keyspace.expiring_hashes import LATEST_MS, ExpiringHash, has_times
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.field_expiry import is_expired
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

T = TypeVar("T")


class _Rules(NamedTuple):
    """The differences between Redis and Valkey."""

    grammar: Grammar
    checks_type_first: bool
    """True if WRONGTYPE comes before an error in the arguments."""
    has_compact_form: bool
    """True if a hash with expiring fields can stay compact. Any attempt to set a time then makes it a listpackex."""
    past_time_expires: bool
    """True if a field that gets a time in the past has the event hexpired, and not hdel."""
    rounding_ms: int
    """Added to a time before it is truncated to seconds."""


_REDIS: Final = _Rules(
    Grammar(), checks_type_first=True, has_compact_form=True, past_time_expires=False, rounding_ms=999
)
_VALKEY: Final = _Rules(
    ValkeyGrammar(), checks_type_first=False, has_compact_form=False, past_time_expires=True, rounding_ms=500
)
_DELETED: Final = integer(2)


def _rules(client: Session) -> _Rules:
    return _VALKEY if client.server.settings.compat_mode.has_valkey_field_grammar else _REDIS


# Arguments ------------------------------------------------------------------------------------------------------


def _parse(client: Session, parse: Callable[[Grammar], T], key: bytes | None = None) -> T:
    """Apply the grammar of the node's compatibility mode. A wrong type of ``key`` may be reported instead of its error.

    A master and an append-only file may use either grammar.
    """
    if client.db.keyspace.expiry_policy is ExpiryPolicy.SHOW:
        try:
            return parse(_REDIS.grammar)
        except CommandError:
            client.server.replication.note_command_for(Family.VALKEY, client)
            return parse(_VALKEY.grammar)
    rules = _rules(client)
    try:
        return parse(rules.grammar)
    except CommandError:
        if key is not None and rules.checks_type_first:
            client.db.hash_to_change(key)
        raise


def _in_usual_order(client: Session, argv: list[bytes], words_per_field: int) -> list[bytes]:
    """Move the options of a replicated or AOF command before its fields. Return other requests unchanged."""
    ordered = with_fields_last(argv, words_per_field) if client.is_master_link else argv
    if ordered is not argv:
        client.server.replication.note_command_of_redis_8_8(client)
    return ordered


def _time_ms(client: Session, argv: list[bytes], request: FieldRequest) -> int:
    """Return the expiry time of a request. Redis's grammar has applied its narrower limits already."""
    return min(_VALKEY.grammar.time_ms(argv, request.unit, request.time, client.db.keyspace.now_ms), LATEST_MS)


def _counted(fields: list[bytes]) -> list[bytes]:
    return [b"FIELDS", b"%d" % len(fields), *fields]


# Changes --------------------------------------------------------------------------------------------------------


def _open(client: Session, key: bytes, fields: list[bytes]) -> Hash:
    """Return the hash at ``key`` after deleting those of ``fields`` that have expired."""
    value = client.db.hash_to_change(key)
    value.drop_expired(fields)
    return value


def _set_times(client: Session, value: Hash, fields: list[bytes], at_ms: int, conditions: set[bytes]) -> list[bytes]:
    """Give fields an expiry time, or delete them if it has passed; return the reply of HEXPIRE for each."""
    rules, has_passed = _rules(client), client.is_already_expired(at_ms)
    stored = value.with_times(True) if rules.has_compact_form else value.unpacked()
    assert stored is not None
    replies: list[bytes] = []
    changed: list[bytes] = []
    for field in fields:
        if field not in stored.fields:
            replies.append(MINUS_TWO)
        elif conditions and not expire_condition_holds(conditions, value.expire_at(field), at_ms):
            replies.append(ZERO)
        elif has_passed:
            stored.remove(field)
            changed.append(field)
            replies.append(_DELETED)
        else:
            stored = expiring = value.with_times(rules.has_compact_form)
            expiring.set_expiry(field, at_ms)
            changed.append(field)
            replies.append(ONE)
    if changed and has_passed:
        client.db.keyspace.expired_fields += len(changed)
        value.removed(b"hexpired" if rules.past_time_expires else b"hdel", len(changed))
        client.propagated_commands = [[b"HDEL", value.key, field] for field in changed]
    elif changed:
        value.changed(b"hexpire", len(changed))
        condition = sorted(conditions)[:1]  # Redis accepts only one.
        client.propagated_commands = [[b"HPEXPIREAT", value.key, b"%d" % at_ms, *condition, *_counted(changed)]]
    return replies


def _persist(client: Session, value: Hash, fields: list[bytes]) -> list[bytes]:
    """Remove the expiry times of fields; return the reply of HPERSIST for each."""
    replies: list[bytes] = []
    changed: list[bytes] = []
    for field in fields:
        if value.has_times() and value.with_times(True).persist(field):
            changed.append(field)
            replies.append(ONE)
        else:
            replies.append(MINUS_TWO if value.get(field) is None else MINUS_ONE)
    if changed:
        value.changed(b"hpersist", len(changed))
        client.propagated_commands = [[b"HPERSIST", value.key, *_counted(changed)]]
    return replies


# Setting and removing times -------------------------------------------------------------------------------------


def _expire(client: Session, argv: list[bytes], unit: bytes) -> bytes:
    key, argv = argv[1], _in_usual_order(client, argv, 1)
    request = _parse(client, lambda grammar: grammar.expire(argv, unit, client.db.keyspace.now_ms), key)
    value = _open(client, key, request.words)
    if not value.size():
        return array([MINUS_TWO] * len(request.words))
    return array(_set_times(client, value, request.words, _time_ms(client, argv, request), request.options))


@command("hexpire")
def hexpire(client: Session, argv: list[bytes]) -> bytes:
    return _expire(client, argv, b"EX")


@command("hpexpire")
def hpexpire(client: Session, argv: list[bytes]) -> bytes:
    return _expire(client, argv, b"PX")


@command("hexpireat")
def hexpireat(client: Session, argv: list[bytes]) -> bytes:
    return _expire(client, argv, b"EXAT")


@command("hpexpireat")
def hpexpireat(client: Session, argv: list[bytes]) -> bytes:
    return _expire(client, argv, b"PXAT")


@command("hpersist")
def hpersist(client: Session, argv: list[bytes]) -> bytes:
    fields = _parse(client, lambda grammar: grammar.fields_to_change(argv), argv[1])
    return array(_persist(client, _open(client, argv[1], fields), fields))


# Reading times --------------------------------------------------------------------------------------------------


def _times(client: Session, argv: list[bytes], unit: bytes) -> bytes:
    fields = _parse(client, lambda grammar: grammar.fields_to_read(argv), argv[1])
    value, keyspace = client.db.hash_to_read(argv[1]).unpacked(), client.db.keyspace
    unit_ms, is_relative = UNITS[unit]
    shift_ms = (_rules(client).rounding_ms if unit_ms > 1 else 0) - (keyspace.now_ms if is_relative else 0)
    replies: list[bytes] = []
    for field in fields:
        if isinstance(value, ExpiringHash) and (at_ms := value.expire_at(field)) is not None:
            replies.append(MINUS_TWO if is_expired(keyspace, value, field) else integer((at_ms + shift_ms) // unit_ms))
        else:
            replies.append(MINUS_TWO if value is None or field not in value.fields else MINUS_ONE)
    return array(replies)


@command("httl")
def httl(client: Session, argv: list[bytes]) -> bytes:
    return _times(client, argv, b"EX")


@command("hpttl")
def hpttl(client: Session, argv: list[bytes]) -> bytes:
    return _times(client, argv, b"PX")


@command("hexpiretime")
def hexpiretime(client: Session, argv: list[bytes]) -> bytes:
    return _times(client, argv, b"EXAT")


@command("hpexpiretime")
def hpexpiretime(client: Session, argv: list[bytes]) -> bytes:
    return _times(client, argv, b"PXAT")


# Values together with times -------------------------------------------------------------------------------------


def _texts(client: Session, value: Hash, fields: list[bytes], *, deletes: bool) -> bytes:
    """Return the reply with the values of fields. If the command ``deletes`` them, a repeated field has none."""
    replies: list[bytes] = []
    gone: set[bytes] = set()
    for field in fields:
        text = None if field in gone else value.get(field)
        replies.append(client.encoder.null if text is None else bulk(text))
        if deletes:
            gone.add(field)
    return array(replies)


@command("hgetdel")
def hgetdel(client: Session, argv: list[bytes]) -> bytes:
    key = argv[1]
    fields = _parse(client, lambda grammar: grammar.fields_to_change(argv), key)
    value = _open(client, key, fields)
    reply = _texts(client, value, fields, deletes=True)
    if removed := [field for field in dict.fromkeys(fields) if value.get(field) is not None]:
        value.remove(removed, b"hdel")
        client.propagated_commands = [[b"HDEL", key, *removed]]
    return reply


@command("hgetex")
def hgetex(client: Session, argv: list[bytes]) -> bytes:
    key = argv[1]
    request = _parse(client, lambda grammar: grammar.getex(argv, client.db.keyspace.now_ms), key)
    value = _open(client, key, request.words)
    at_ms = _time_ms(client, argv, request) if request.unit else None
    reply = _texts(client, value, request.words, deletes=at_ms is not None and client.is_already_expired(at_ms))
    if value.size() and at_ms is not None:
        _set_times(client, value, request.words, at_ms, set())
    elif value.size() and b"PERSIST" in request.options:
        if _rules(client).has_compact_form:
            value.with_times(True)
        _persist(client, value, request.words)
    return reply


@command("hsetex")
def hsetex(client: Session, argv: list[bytes]) -> bytes:
    key, argv = argv[1], _in_usual_order(client, argv, 2)
    request = _parse(client, lambda grammar: grammar.setex(argv, client.db.keyspace.now_ms))
    options, fields = request.options, request.words[::2]
    value = _open(client, key, fields)
    if (b"NX" if value.size() else b"XX") in options:
        return ZERO
    at_ms = _time_ms(client, argv, request) if request.unit else None
    existing = sum([text is not None for text in value.get_many(fields)])
    if (b"FNX" in options and existing) or (b"FXX" in options and existing < len(fields)):
        return ZERO
    ordinary = [b"HSET", key, *request.words]
    keeps_times = b"KEEPTTL" in options and value.has_times() and has_times(value.unpacked())
    value.put(request.words, keeps_times or at_ms is not None)
    value.changed(b"hset", len(fields) if at_ms is None else 0)  # A field's value and its time count as one change.
    counted = [b"FIELDS", b"%d" % len(fields), *request.words]
    if at_ms is None:
        client.propagated_commands = [[b"HSETEX", key, b"KEEPTTL", *counted] if keeps_times else ordinary]
        return ONE
    has_passed = client.is_already_expired(at_ms)
    if has_passed and _rules(client).past_time_expires:
        client.db.notify("h", b"hexpire", key)
    _set_times(client, value, fields, at_ms, set())
    if has_passed:
        client.db.keyspace.expired_fields += len(fields) - len(set(fields))  # A repeated field counts each time.
    else:
        client.propagated_commands = [[b"HSETEX", key, b"PXAT", b"%d" % at_ms, *counted]]
    return ONE
