"""Idempotent producers, as in Redis 8.8: the options IDMP and IDMPAUTO of XADD, XCFGSET and XIDMPRECORD.

The records are the consumers of a reserved group (store/keyspace/producers.py). Replicas get their changes as XGROUP,
in one unit with the entry.
"""

from __future__ import annotations

import hashlib
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.kernel import id_text
from cluster.base.resp.encode import OK, bulk
from cluster.commands.stream_arguments import later_metadata, parse_id
from cluster.store.keyspace.consumer_groups import Group
from cluster.store.keyspace.producers import (
    MOST_RECORDS,
    MOST_SECONDS,
    PRODUCERS_GROUP,
    Limits,
    ProducedEntry,
    limits_name,
    new_producers_group,
    record_name,
    short_producer,
)
from cluster.store.keyspace.stream_ids import StreamId
from cluster.store.keyspace.streams import StreamValue
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.metadata import option
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_DURATION: Final = b"IDMP-DURATION"
_MAXSIZE: Final = b"IDMP-MAXSIZE"
_RANGES: Final = {_DURATION: (MOST_SECONDS, b"seconds"), _MAXSIZE: (MOST_RECORDS, b"entries")}


def message_of(pairs: list[bytes]) -> bytes:
    """Return the name of a message for IDMPAUTO: a hash of its fields and values, whatever the order of the fields."""
    fields = sorted([bulk(pairs[place]) + bulk(pairs[place + 1]) for place in range(0, len(pairs), 2)])
    return hashlib.blake2b(b"".join(fields), digest_size=16).digest()


def _limits(client: Session, stream: StreamValue) -> Limits:
    producers, settings = stream.producers(), client.server.settings
    own = None if producers is None else producers.limits
    return (settings.stream_idmp_duration, settings.stream_idmp_maxsize) if own is None else own


def _takes_records(client: Session, stream: StreamValue) -> bool:
    """Return False if a user's consumer group has the name reserved for producer records.

    That applies to commands from the master. For an ordinary client, this raises CommandError instead.
    """
    if stream.can_hold_records():
        return True
    if client.is_master_link:
        return False
    raise CommandError(b"ERR Idempotent producers need the name of the consumer group '%b'" % PRODUCERS_GROUP)


def find_record(client: Session, stream: StreamValue, producer: bytes, message: bytes) -> ProducedEntry | None:
    """Return the record of a message, unless it has expired. Raises CommandError."""
    producers = stream.producers() if _takes_records(client, stream) else None
    record = None if producers is None else producers.find(short_producer(producer), message)
    return None if record is None or record.has_expired(_limits(client, stream), client.db.keyspace.now_ms) else record


def record_effect(key: bytes, name: bytes) -> list[bytes]:
    """Return the command that adds a record to a replica."""
    return [b"XGROUP", b"CREATECONSUMER", key, PRODUCERS_GROUP, name]


def _create_group(key: bytes, stream: StreamValue, effects: list[list[bytes]]) -> Group:
    group = stream.add_group(PRODUCERS_GROUP, new_producers_group())
    effects.append([b"XGROUP", b"CREATE", key, PRODUCERS_GROUP, id_text(group.last_id)])
    return group


def add_record(
    client: Session, key: bytes, stream: StreamValue, producer: bytes, message: bytes, entry_id: StreamId
) -> list[list[bytes]]:
    """Record the id of the entry that was added for a message, and return the commands to propagate."""
    effects: list[list[bytes]] = []
    if not _takes_records(client, stream):
        return effects
    producer = short_producer(producer)
    if PRODUCERS_GROUP not in stream.groups:
        _create_group(key, stream, effects)
    producers = stream.producers()
    assert producers is not None
    for name in producers.add(producer, message, entry_id, _limits(client, stream), client.db.keyspace.now_ms):
        effects.append([b"XGROUP", b"DELCONSUMER", key, PRODUCERS_GROUP, name])
    effects.append(record_effect(key, record_name(producer, message, entry_id)))
    return effects


def _existing_stream(client: Session, key: bytes) -> StreamValue:
    stream = client.db.stream_to_change(key)
    if stream is None:
        raise CommandError(errors.NO_SUCH_KEY)
    return stream


@command(
    "xcfgset",
    metadata=later_metadata(
        -2,
        "8.6.0",
        "Set the limits of idempotent producers",
        "update",
        [option("seconds", **{"IDMP-DURATION": "integer"}), option("count", **{"IDMP-MAXSIZE": "integer"})],
    ),
)
def xcfgset(client: Session, argv: list[bytes]) -> bytes:
    """Handle XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]. Other limits remove all records."""
    client.server.replication.note_command_of_redis_8_8(client)
    key = argv[1]
    stream = _existing_stream(client, key)
    given = _parse_limits(argv[2:])
    before = _limits(client, stream)
    limits = given.get(_DURATION, before[0]), given.get(_MAXSIZE, before[1])
    if limits == before or not _takes_records(client, stream):
        return OK
    effects = [[b"XGROUP", b"DESTROY", key, PRODUCERS_GROUP]] if PRODUCERS_GROUP in stream.groups else []
    _create_group(key, stream, effects).add_consumer(limits_name(limits), client.db.keyspace.now_ms)
    stream.producers()  # Frees the index of the old records.
    client.propagated_commands = [*effects, record_effect(key, limits_name(limits))]
    client.db.changed(key)
    return OK


def _parse_limits(words: list[bytes]) -> dict[bytes, int]:
    given: dict[bytes, int] = {}
    for place in range(0, len(words), 2):
        option = words[place].upper()
        if option not in _RANGES or place + 1 == len(words):
            raise CommandError(errors.SYNTAX)
        if option in given:
            raise CommandError(b"ERR %b specified multiple times" % option)
        most, unit = _RANGES[option]
        given[option] = parse_integer(words[place + 1])
        if not 1 <= given[option] <= most:
            raise CommandError(b"ERR %b must be between 1 and %d %b" % (option, most, unit))
    if not given:
        raise CommandError(b"ERR At least one parameter must be specified")
    return given


@command(
    "xidmprecord",
    metadata=later_metadata(
        5,
        "8.6.2",
        "Load the record of an idempotent producer",
        "update",
        [{"name": name, "type": "string"} for name in ("producer", "message", "id")],
        needs_memory=True,
    ),
)
def xidmprecord(client: Session, argv: list[bytes]) -> bytes:
    """Handle XIDMPRECORD key producer message id, which Redis 8.8 writes into its append-only file."""
    client.server.replication.note_command_of_redis_8_8(client)
    key, producer, message = argv[1:4]
    entry_id = parse_id(argv[4])
    if not producer or not message:
        raise CommandError(b"ERR %b ID must be non-empty" % (b"idempotent" if producer else b"producer"))
    stream = _existing_stream(client, key)
    if stream.find(entry_id) is None:
        raise CommandError(b"ERR No such message in stream")
    record = find_record(client, stream, producer, message)
    if record is not None and record.entry_id == entry_id:
        return OK
    if record is not None and not client.is_master_link:
        raise CommandError(b"ERR IID already exists for this producer with a different stream ID")
    client.propagated_commands = add_record(client, key, stream, producer, message, entry_id)
    client.db.changed(key)
    return OK
