"""XINFO: information about a stream, its groups and their consumers (xinfoCommand in t_stream.c)."""

from __future__ import annotations

from itertools import islice
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import array, bulk, integer
from cluster.commands.stream_arguments import encode_range, id_reply
from cluster.commands.stream_groups import no_such_group, owner_reply
from cluster.store.keyspace.consumer_groups import (
    ENTRIES_READ_UNKNOWN,
    NEVER_ACTIVE,
    RELEASED,
    Consumer,
    Group,
    Pending,
)
from cluster.store.keyspace.group_progress import lag_of
from cluster.store.keyspace.producers import PRODUCERS_GROUP, holds_records
from cluster.store.keyspace.stream_ids import MAX_ID
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.strings import as_int64
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_FULL_COUNT: Final = 10
"""Default COUNT of XINFO STREAM FULL: the number of entries shown per list."""


def _read_stream(client: Session, key: bytes) -> StreamValue:
    stream = client.db.stream_to_read(key)
    if stream is None:
        raise CommandError(errors.NO_SUCH_KEY)
    return stream


def _groups(stream: StreamValue) -> list[tuple[bytes, Group]]:
    """Return the groups that clients see, by name."""
    return [(name, group) for name, group in sorted(stream.groups.items()) if not holds_records(name, group)]


def _consumers(group: Group) -> list[Consumer]:
    """Return the consumers that clients see, by name."""
    return [consumer for _name, consumer in sorted(group.consumers.items()) if not consumer.is_hidden()]


def _consumer_count(group: Group) -> int:
    """Return the number of consumers that clients see."""
    return len(group.consumers) - (RELEASED in group.consumers and group.consumers[RELEASED].is_hidden())


@command("xinfo|stream")
def xinfo_stream(client: Session, argv: list[bytes]) -> bytes:
    """Handle XINFO STREAM key [FULL [COUNT count]]."""
    stream = _read_stream(client, argv[2])
    fields = {
        b"length": integer(stream.length),
        b"radix-tree-keys": integer(len(stream.nodes)),
        b"radix-tree-nodes": integer(stream.tree_nodes()),
        b"last-generated-id": id_reply(stream.last_id),
        b"max-deleted-entry-id": id_reply(stream.max_deleted_id),
        b"entries-added": integer(as_int64(stream.entries_added)),
        b"recorded-first-entry-id": id_reply(stream.first_id),
    }
    if len(argv) == 3:
        first = encode_range(stream, 0, MAX_ID, 1).partition(b"\n")[2]  # Without the array's header.
        last = encode_range(stream, 0, MAX_ID, 1, backwards=True).partition(b"\n")[2]
        fields |= {
            b"groups": integer(len(stream.groups) - (PRODUCERS_GROUP in stream.groups and stream.can_hold_records())),
            b"first-entry": first or client.encoder.null,
            b"last-entry": last or client.encoder.null,
        }
        return client.encoder.fields(fields)
    count = _parse_full(argv)
    fields[b"entries"] = encode_range(stream, 0, MAX_ID, count)
    groups = _groups(stream)
    fields[b"groups"] = array([_full_group(client, stream, name, group, count) for name, group in groups])
    return client.encoder.fields(fields)


def _parse_full(argv: list[bytes]) -> int:
    """Parse FULL [COUNT count] and return the count, 0 for all. Raises CommandError."""
    options = argv[3:]
    if len(options) not in (1, 3) or options[0].upper() != b"FULL":
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    if len(options) == 1:
        return _FULL_COUNT
    if options[1].upper() != b"COUNT":
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    count = parse_integer(options[2])
    return count if count >= 0 else _FULL_COUNT


def _full_group(client: Session, stream: StreamValue, name: bytes, group: Group, count: int) -> bytes:
    pending = [_delivery(entry, [owner_reply(entry)]) for entry in islice(group.pending.ascending(), count or None)]
    consumers = [_full_consumer(client, consumer, count) for consumer in _consumers(group)]
    return client.encoder.fields(
        {
            b"name": bulk(name),
            b"last-delivered-id": id_reply(group.last_id),
            b"entries-read": _entries_read(client, group),
            b"lag": _lag(client, stream, group),
            b"pel-count": integer(len(group.pending)),
            b"pending": array(pending),
            b"consumers": array(consumers),
        },
    )


def _full_consumer(client: Session, consumer: Consumer, count: int) -> bytes:
    pending = [_delivery(entry, []) for entry in islice(consumer.pending.ascending(), count or None)]
    return client.encoder.fields(
        {
            b"name": bulk(consumer.name),
            b"seen-time": integer(consumer.seen_ms),
            **_activity(client, b"active-time", consumer, consumer.active_ms),
            b"pel-count": integer(len(consumer.pending)),
            b"pending": array(pending),
        },
    )


def _activity(client: Session, name: bytes, consumer: Consumer, time_ms: int) -> dict[bytes, bytes]:
    """Return the field about the consumer's last delivery, if the compatibility mode has it."""
    if not client.server.settings.compat_mode.shows_consumer_activity:
        return {}
    return {name: integer(NEVER_ACTIVE if consumer.active_ms == NEVER_ACTIVE else time_ms)}


def _delivery(entry: Pending, owner: list[bytes]) -> bytes:
    numbers = integer(0 if entry.is_released() else entry.delivered_ms), integer(as_int64(entry.delivery_count))
    return array([id_reply(entry.entry_id), *owner, *numbers])


def _entries_read(client: Session, group: Group) -> bytes:
    return client.encoder.null if group.entries_read == ENTRIES_READ_UNKNOWN else integer(group.entries_read)


def _lag(client: Session, stream: StreamValue, group: Group) -> bytes:
    lag = lag_of(stream, group, client.server.settings.compat_mode)
    return client.encoder.null if lag is None else integer(lag)


@command("xinfo|groups")
def xinfo_groups(client: Session, argv: list[bytes]) -> bytes:
    """Handle XINFO GROUPS key."""
    stream = _read_stream(client, argv[2])
    groups = [
        client.encoder.fields(
            {
                b"name": bulk(name),
                b"consumers": integer(_consumer_count(group)),
                b"pending": integer(len(group.pending)),
                b"last-delivered-id": id_reply(group.last_id),
                b"entries-read": _entries_read(client, group),
                b"lag": _lag(client, stream, group),
            },
        )
        for name, group in _groups(stream)
    ]
    return array(groups)


@command("xinfo|consumers")
def xinfo_consumers(client: Session, argv: list[bytes]) -> bytes:
    """Handle XINFO CONSUMERS key group."""
    group = _read_stream(client, argv[2]).groups.get(argv[3])
    if group is None:
        raise no_such_group(argv[2], argv[3])
    now_ms = client.db.keyspace.now_ms
    consumers = [
        client.encoder.fields(
            {
                b"name": bulk(consumer.name),
                b"pending": integer(len(consumer.pending)),
                b"idle": integer(max(as_int64(now_ms - consumer.seen_ms), 0)),
                **_activity(client, b"inactive", consumer, as_int64(now_ms - consumer.active_ms)),
            },
        )
        for consumer in _consumers(group)
    ]
    return array(consumers)
