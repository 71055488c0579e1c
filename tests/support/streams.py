"""Conversion between streams and plain Python values, for tests."""

from __future__ import annotations

from typing import Any

from cluster.store.keyspace.consumer_groups import ENTRIES_READ_UNKNOWN, Group, Pending
from cluster.store.keyspace.stream_ids import MAX_PART, StreamId, make_id
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence import listpack
from cluster.store.persistence.stream_layout import master_fields, node_entries, node_listpack

IdPair = tuple[int, int]

NODE_BYTES = 4096
NODE_ENTRIES = 100


def pair(entry_id: StreamId) -> IdPair:
    return entry_id >> 64, entry_id & MAX_PART


def stream_of(
    entries: list[tuple[IdPair, list[bytes]]], *, node_bytes: int = NODE_BYTES, node_entries: int = NODE_ENTRIES
) -> StreamValue:
    """Return a stream with these entries."""
    stream = StreamValue()
    for entry_id, pairs in entries:
        stream.append(make_id(*entry_id), pairs, node_bytes, node_entries)
    return stream


def group_of(
    last_id: IdPair,
    pending: dict[bytes, list[tuple[IdPair, int, int]]],
    *,
    entries_read: int = ENTRIES_READ_UNKNOWN,
    seen_ms: int = 0,
) -> Group:
    """Return a consumer group. Each pending entry is (id, time of delivery, number of deliveries)."""
    group = Group(make_id(*last_id), entries_read)
    for name, deliveries in pending.items():
        consumer = group.add_consumer(name, seen_ms)
        for entry_id, delivered_ms, delivery_count in deliveries:
            entry = Pending(make_id(*entry_id), name, delivered_ms, delivery_count)
            group.pending.add(entry)
            consumer.pending.add(entry)
    return group


def described(stream: StreamValue) -> dict[str, Any]:
    """Return the complete content of a stream, including its nodes and the deleted entries in them."""
    return {
        "nodes": [_described_node(node.master_id, node_listpack(node)) for node in stream.nodes],
        "length": stream.length,
        "last_id": pair(stream.last_id),
        "first_id": pair(stream.first_id),
        "max_deleted_id": pair(stream.max_deleted_id),
        "entries_added": stream.entries_added,
        "groups": {name: _described_group(group) for name, group in stream.groups.items()},
    }


def _described_node(master_id: StreamId, blob: bytes) -> tuple[Any, ...]:
    items = listpack.decode(blob)
    entries = [
        (pair(entry_id), pairs, bool(is_deleted))
        for entry_id, pairs, is_deleted, _size in node_entries(master_id, items)
    ]
    return pair(master_id), master_fields(items), entries, len(blob)


def entries_of(stream: StreamValue) -> list[tuple[IdPair, list[bytes]]]:
    """Return the entries that are not deleted."""
    return [(pair(entry_id), list(pairs)) for entry_id, pairs in stream.entries()]


def _described_group(group: Group) -> dict[str, Any]:
    def pending(entries: list[Pending]) -> list[Any]:
        return [(pair(entry.entry_id), entry.owner, entry.delivered_ms, entry.delivery_count) for entry in entries]

    return {
        "last_id": pair(group.last_id),
        "entries_read": group.entries_read,
        "pending": pending(list(group.pending.ascending())),
        "consumers": {
            name: (consumer.seen_ms, pending(list(consumer.pending.ascending())))
            for name, consumer in group.consumers.items()
        },
    }
