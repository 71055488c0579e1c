"""The commands for hash fields that expire: HEXPIRE, HTTL, HPERSIST, HSETEX, HGETEX, HGETDEL and their relatives.

Invariants  A write first deletes those of its fields that have expired, so replicas find what the master found.
            Replicas get only what has changed, in a form that Redis and Valkey both accept. A command that involves no
            expiry time reaches them as HSET or HDEL, which Redis 7.0 knows too.
Units       Unix ms.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, TypeVar

from cluster.commands.field_arguments import UNITS, FieldRequest, Grammar, ValkeyGrammar
from cluster.commands.hashes import hash_to_change, hash_to_read, set_fields
from cluster.commands.keys import expire_condition_holds
from cluster.dialects import changed_in_valkey
from cluster.errors import CommandError
from cluster.families import Family
from cluster.keyspace.expiring_hashes import LATEST_MS, ExpiringHash, has_times
from cluster.keyspace.expiry_policy import ExpiryPolicy
from cluster.keyspace.field_expiry import is_expired
from cluster.keyspace.hashes import HashValue
from cluster.resp.encode import MINUS_ONE, MINUS_TWO, ONE, ZERO, array, bulk, integer
from cluster.sessions.registry import command
from cluster.sessions.session import Session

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
    """Added to a time before it is cut to seconds."""


_REDIS: Final = _Rules(
    Grammar(), checks_type_first=True, has_compact_form=True, past_time_expires=False, rounding_ms=999
)
_VALKEY: Final = _Rules(
    ValkeyGrammar(), checks_type_first=False, has_compact_form=False, past_time_expires=True, rounding_ms=500
)
_RULES: Final = changed_in_valkey(_REDIS, _VALKEY)
_DELETED: Final = integer(2)


def _rules(client: Session) -> _Rules:
    return _RULES.of(client.server.settings)


# Arguments ------------------------------------------------------------------------------------------------------


def _parse(client: Session, parse: Callable[[Grammar], T], key: bytes | None = None) -> T:
    """Apply the grammar of the node's dialect. A wrong type of ``key`` may be reported instead of its error.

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
            hash_to_change(client, key, [])
        raise


def _time_ms(client: Session, argv: list[bytes], request: FieldRequest) -> int:
    """Return the expiry time of a request. Redis's grammar has applied its narrower limits already."""
    return min(_VALKEY.grammar.time_ms(argv, request.unit, request.time, client.db.keyspace.now_ms), LATEST_MS)


def _counted(fields: list[bytes]) -> list[bytes]:
    return [b"FIELDS", b"%d" % len(fields), *fields]


# Changes --------------------------------------------------------------------------------------------------------


def _expiring(client: Session, key: bytes, value: HashValue) -> ExpiringHash:
    """Return the hash at ``key`` in the form that can store times."""
    if isinstance(value, ExpiringHash):
        return value
    expiring = ExpiringHash(value)
    expiring.is_compact = value.is_compact and _rules(client).has_compact_form
    client.db.table.replace(key, expiring)
    client.db.schedule_fields(key, expiring)
    return expiring


def _expire_at(value: HashValue, field: bytes) -> int | None:
    return value.expire_at(field) if isinstance(value, ExpiringHash) else None


def _removed(client: Session, key: bytes, value: HashValue, fields: list[bytes], event: bytes) -> None:
    if not len(value):
        client.db.remove(key)
    client.db.members_removed(key, len(fields), "h", event)


def _set_times(
    client: Session, key: bytes, value: HashValue, fields: list[bytes], at_ms: int, conditions: set[bytes]
) -> list[bytes]:
    """Give fields an expiry time, or delete them if it has passed; return the reply of HEXPIRE for each."""
    db, rules, has_passed = client.db, _rules(client), client.is_already_expired(at_ms)
    if rules.has_compact_form:
        value = _expiring(client, key, value)
    replies: list[bytes] = []
    changed: list[bytes] = []
    for field in fields:
        if field not in value.fields:
            replies.append(MINUS_TWO)
        elif conditions and not expire_condition_holds(conditions, _expire_at(value, field), at_ms):
            replies.append(ZERO)
        elif has_passed:
            value.remove(field)
            changed.append(field)
            replies.append(_DELETED)
        else:
            value = expiring = _expiring(client, key, value)
            expiring.set_expiry(field, at_ms)
            changed.append(field)
            replies.append(ONE)
    if changed and has_passed:
        db.keyspace.expired_fields += len(changed)
        _removed(client, key, value, changed, b"hexpired" if rules.past_time_expires else b"hdel")
        client.propagated_commands = [[b"HDEL", key, field] for field in changed]
    elif changed:
        db.changed(key, len(changed))
        db.notify("h", b"hexpire", key)
        condition = sorted(conditions)[:1]  # Redis accepts only one.
        client.propagated_commands = [[b"HPEXPIREAT", key, b"%d" % at_ms, *condition, *_counted(changed)]]
    return replies


def _persist(client: Session, key: bytes, value: HashValue | None, fields: list[bytes]) -> list[bytes]:
    """Remove the expiry times of fields; return the reply of HPERSIST for each."""
    replies: list[bytes] = []
    changed: list[bytes] = []
    for field in fields:
        if isinstance(value, ExpiringHash) and value.persist(field):
            changed.append(field)
            replies.append(ONE)
        else:
            replies.append(MINUS_TWO if value is None or field not in value.fields else MINUS_ONE)
    if changed:
        client.db.changed(key, len(changed))
        client.db.notify("h", b"hpersist", key)
        client.propagated_commands = [[b"HPERSIST", key, *_counted(changed)]]
    return replies


# Setting and removing times -------------------------------------------------------------------------------------


def _expire(client: Session, argv: list[bytes], unit: bytes) -> bytes:
    key = argv[1]
    request = _parse(client, lambda grammar: grammar.expire(argv, unit, client.db.keyspace.now_ms), key)
    value = hash_to_change(client, key, request.words)
    if value is None:
        return array([MINUS_TWO] * len(request.words))
    return array(_set_times(client, key, value, request.words, _time_ms(client, argv, request), request.options))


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
    return array(_persist(client, argv[1], hash_to_change(client, argv[1], fields), fields))


# Reading times --------------------------------------------------------------------------------------------------


def _times(client: Session, argv: list[bytes], unit: bytes) -> bytes:
    fields = _parse(client, lambda grammar: grammar.fields_to_read(argv), argv[1])
    value, keyspace = hash_to_read(client, argv[1]), client.db.keyspace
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


def _texts(client: Session, value: HashValue | None, fields: list[bytes], *, deletes: bool) -> bytes:
    """Return the reply with the values of fields. If the command ``deletes`` them, a repeated field has none."""
    replies: list[bytes] = []
    gone: set[bytes] = set()
    for field in fields:
        text = None if value is None or field in gone else value.get(field)
        replies.append(client.encoder.null if text is None else bulk(text))
        if deletes:
            gone.add(field)
    return array(replies)


@command("hgetdel")
def hgetdel(client: Session, argv: list[bytes]) -> bytes:
    key = argv[1]
    fields = _parse(client, lambda grammar: grammar.fields_to_change(argv), key)
    value = hash_to_change(client, key, fields)
    reply = _texts(client, value, fields, deletes=True)
    if value is not None and (removed := [field for field in fields if value.remove(field)]):
        _removed(client, key, value, removed, b"hdel")
        client.propagated_commands = [[b"HDEL", key, *removed]]
    return reply


@command("hgetex")
def hgetex(client: Session, argv: list[bytes]) -> bytes:
    key = argv[1]
    request = _parse(client, lambda grammar: grammar.getex(argv, client.db.keyspace.now_ms), key)
    value = hash_to_change(client, key, request.words)
    at_ms = _time_ms(client, argv, request) if request.unit else None
    reply = _texts(client, value, request.words, deletes=at_ms is not None and client.is_already_expired(at_ms))
    if value is not None and at_ms is not None:
        _set_times(client, key, value, request.words, at_ms, set())
    elif value is not None and b"PERSIST" in request.options:
        _persist(
            client, key, _expiring(client, key, value) if _rules(client).has_compact_form else value, request.words
        )
    return reply


@command("hsetex")
def hsetex(client: Session, argv: list[bytes]) -> bytes:
    key = argv[1]
    request = _parse(client, lambda grammar: grammar.setex(argv, client.db.keyspace.now_ms))
    options, fields = request.options, request.words[::2]
    value = hash_to_change(client, key, fields)
    if (b"XX" if value is None else b"NX") in options:
        return ZERO
    at_ms = _time_ms(client, argv, request) if request.unit else None
    existing = 0 if value is None else sum([field in value.fields for field in fields])
    if (b"FNX" in options and existing) or (b"FXX" in options and existing < len(fields)):
        return ZERO
    plain = [b"HSET", key, *request.words]
    keeps_times = b"KEEPTTL" in options and has_times(value)
    value = set_fields(client, plain, value, b"hset", keeps_times=keeps_times or at_ms is not None)[0]
    counted = [b"FIELDS", b"%d" % len(fields), *request.words]
    if at_ms is None:
        client.propagated_commands = [[b"HSETEX", key, b"KEEPTTL", *counted] if keeps_times else plain]
        return ONE
    client.db.keyspace.dirty -= len(fields)  # A field's value and its time count as one change.
    has_passed = client.is_already_expired(at_ms)
    if has_passed and _rules(client).past_time_expires:
        client.db.notify("h", b"hexpire", key)
    _set_times(client, key, value, fields, at_ms, set())
    if has_passed:
        client.db.keyspace.expired_fields += len(fields) - len(set(fields))  # A repeated field counts each time.
    else:
        client.propagated_commands = [[b"HSETEX", key, b"PXAT", b"%d" % at_ms, *counted]]
    return ONE
