"""Hides and deletes the expired fields of hashes: when a command names them, and in the periodic sweep.

``Keyspace.expiry_policy`` applies as it does to keys. Replicas get HDEL, and subscribers the event ``hexpired``.

Units: Unix ms; monotonic µs for the deadline.

A slot is hidden from clients while an atomic slot migration imports it, or while its keys await deletion.

The schedule orders hashes by their next field expiry. A due hash in a hidden slot is parked: moved to the end of the
schedule until the slot is visible again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from cluster.base.clock import monotonic_us
from cluster.store.keyspace.effects import Housekeeping
from cluster.store.keyspace.expiring_hashes import LATEST_MS, ExpiringHash
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.field_schedule import key_of
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.hidden_slots import KEYS_TO_COUNT

if TYPE_CHECKING:
    from cluster.store.keyspace.database import Database
    from cluster.store.keyspace.keyspace import Keyspace

FIELDS_AT_ONCE: Final = 256
"""The maximum number of fields that active expiry deletes between two checks of the time."""
_PARKED: Final = float(2 * LATEST_MS)
"""The time in the schedule for a hash in a hidden slot whose fields are due."""


def is_expired(keyspace: Keyspace, value: ExpiringHash, field: bytes) -> bool:
    """Return True if the current command must not see a field, although it is stored."""
    at_ms = value.expire_at(field)
    return at_ms is not None and at_ms < keyspace.now_ms and keyspace.expiry_policy is not ExpiryPolicy.SHOW


def live_fields(keyspace: Keyspace, value: ExpiringHash) -> dict[bytes, bytes]:
    """Return the fields that the current command sees, with their values."""
    fields = dict(value.in_order())
    if keyspace.expiry_policy is not ExpiryPolicy.SHOW:
        for field in value.due(keyspace.now_ms, len(fields)):
            del fields[field]
    return fields


def _live_items(keyspace: Keyspace, value: ExpiringHash) -> Iterator[tuple[bytes, bytes]]:
    """Yield the items of :func:`live_fields` in the order of a hashtable."""
    has_due = bool(value.due(keyspace.now_ms, 1))
    for item in value.fields.items():
        if not (has_due and is_expired(keyspace, value, item[0])):
            yield item


def live_entries(keyspace: Keyspace, value: ExpiringHash) -> Iterable[bytes]:
    """Return the fields of :func:`live_fields`, each followed by its value."""
    if not value.is_compact:
        return chain.from_iterable(_live_items(keyspace, value))
    if value.due(keyspace.now_ms, 1):
        return [text for item in live_fields(keyspace, value).items() for text in item]
    fields = value.fields
    entries: list[bytes] = []
    for field in value.names_in_order():
        entries.append(field)
        entries.append(fields[field])
    return entries


def read_fields(db: Database, key: bytes, value: ExpiringHash, fields: list[bytes]) -> list[bytes | None]:
    """Return the values of fields, with None for missing and expired ones. A master deletes the expired ones."""
    keyspace = db.keyspace
    if keyspace.expiry_policy is ExpiryPolicy.DELETE:
        delete_expired(db, key, value, fields)
        return [value.get(field) for field in fields]
    return [None if is_expired(keyspace, value, field) else value.get(field) for field in fields]


def without_expired(db: Database, key: bytes, value: ExpiringHash) -> HashValue | None:
    """Return a hash to read that has only the live fields, or None if there is none. A master deletes the others."""
    keyspace = db.keyspace
    while due := value.due(keyspace.now_ms, FIELDS_AT_ONCE):
        if keyspace.expiry_policy is not ExpiryPolicy.DELETE:
            live = HashValue()
            live.fields = live_fields(keyspace, value)
            return live if len(live) else None
        delete_expired(db, key, value, due)
    return value if len(value) else None


def delete_expired(db: Database, key: bytes, value: ExpiringHash, fields: list[bytes]) -> None:
    """Delete those of ``fields`` that have expired, and the key with its last field."""
    keyspace = db.keyspace
    try:
        expired = [field for field in fields if is_expired(keyspace, value, field) and value.remove(field)]
        if not expired:
            return
        if not len(value):
            db.remove(key)
        keyspace.expired_fields += len(expired)
        if keyspace.collects_effects:
            for field in expired:
                keyspace.propagate(db.index, Housekeeping((b"HDEL", key, field)))
        keyspace.is_housekeeping = True
        db.members_removed(key, 0, "h", b"hexpired")
        keyspace.is_housekeeping = False
    except Exception:
        keyspace.fail_stop(key)


# The schedule ---------------------------------------------------------------------------------------------------


def _scheduled_hash(db: Database, name: bytes) -> ExpiringHash | None:
    """Return the hash of an entry in the schedule, or None if it has left the database."""
    value = db.table.peek(key_of(name))
    return value if type(value) is ExpiringHash and value.entry is not None and value.entry.name == name else None


def has_expiring_fields(keyspace: Keyspace) -> bool:
    """Return whether any field has an expiry time."""
    for db in keyspace.used.values():
        schedule = db.field_schedule
        if schedule is not None and any(_scheduled_hash(db, name) is not None for name in schedule):
            return True
    return False


def expiring_hashes(db: Database) -> int:
    """Return the number of visible hashes with expiring fields, including those that wait to be freed.

    While slots are hidden, a large number is an estimate.
    """
    schedule = db.field_schedule
    if schedule is None:
        return 0
    if not (db.keyspace.hides_slots and len(schedule)):
        return len(schedule)
    sample = [key_of(name) for name in islice(schedule, KEYS_TO_COUNT // 5)]
    return len(schedule) * len(db.keyspace.hidden.visible(sample)) // len(sample)


def unpark_hashes(db: Database, count: int) -> bool:
    """Give up to ``count`` parked hashes their times in the schedule again. Return False if there was none."""
    schedule = db.field_schedule
    if schedule is None:
        return False
    first = schedule.below_score(_PARKED, False)
    if first == len(schedule):
        return False
    for name in schedule.window(first, min(first + count, len(schedule)))[0]:
        schedule.discard(name)
        value = _scheduled_hash(db, name)
        if value is not None:
            value.reschedule()
    return True


def has_field_due_before(db: Database, unix_ms: int) -> bool:
    """Return whether active expiry will have work in this database before this time."""
    return db.field_schedule is not None and db.field_schedule.below_score(float(unix_ms), False) > 0


def expire_due_fields(keyspace: Keyspace, deadline_us: int) -> bool:
    """Delete the expired fields of a master until the deadline; return whether more may be due."""
    for db in list(keyspace.used.values()):
        schedule = db.field_schedule
        while schedule is not None and has_field_due_before(db, keyspace.now_ms):
            name = schedule.window(0, 1)[0][0]
            schedule.discard(name)
            value = _scheduled_hash(db, name)
            if value is not None and keyspace.hidden.has_key(key_of(name)):
                schedule.set(name, _PARKED)
            elif value is not None:
                delete_expired(db, key_of(name), value, value.due(keyspace.now_ms, FIELDS_AT_ONCE))
                value.reschedule()
            if monotonic_us() > deadline_us:
                return True
    return False
