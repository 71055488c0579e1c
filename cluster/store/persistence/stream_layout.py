"""The layout of streams in an RDB file. Versions 1 to 5 are read, version 2 is written.

The layout is: nodes (an id of 16 bytes, big-endian, and a listpack with entries relative to it), then the counters,
then the consumer groups with their pending entries. Version 2 (Redis 7.0) added the first id, the greatest deleted id,
the number of entries ever added and each group's reading position. Version 3 (7.2) added a consumer's last activity,
which is read but not written. Redis: rdbSaveObject and rdbLoadObject in rdb.c, the beginning of t_stream.c. Version 4
(8.6) ends with the idempotent producers: two limits, the records of each producer, and two statistics, which are
ignored. Version 5 (8.8) ends each group with the ids that XNACK released. Both are known from the payloads of Redis
8.8. store/keyspace/producers.py and consumer_groups.py fit them into version 2.

Nodes are kept unchanged, including deleted entries, so that reading and writing gives the same bytes. Only a node
without live entries is dropped. The ids of live entries ascend, and the length is their number. Redis does not check
this. This module corrects a wrong length; ``damaged_values`` repairs other damage.

``*_ms`` are Unix milliseconds.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from cluster.base.errors import DeepDamage, RdbError
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length, encode_string
from cluster.base.native.stream_nodes import STREAM_NODE, StreamNode
from cluster.store.keyspace.consumer_groups import RELEASED, Group, Pending, PendingList, valid_entries_read
from cluster.store.keyspace.producers import (
    DEFAULT_LIMITS,
    PRODUCERS_GROUP,
    limits_name,
    new_producers_group,
    record_name,
    short_producer,
)
from cluster.store.keyspace.stream_ids import MAX_ID, MAX_PART, StreamId, make_id
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.strings import INT64_MAX, as_int64
from cluster.store.persistence import listpack
from cluster.store.persistence.rdb_cursor import Cursor
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_writer import string_pieces

_DELETED: Final = 1
_SAME_FIELDS: Final = 2
DAMAGED_NODE: Final = "Stream listpack integrity check failed."
WRONG_LENGTH: Final = "stream with a wrong length"
LOW_LAST_ID: Final = "stream with a last id lower than that of an entry"
NO_CONSUMER: Final = "pending stream entry without a consumer"
TWO_CONSUMERS: Final = "pending stream entry with two consumers; the last one is kept"
_INT64: Final = struct.Struct("<q")
_ID_LENGTH: Final = encode_length(16)
_WRITTEN_TYPE: Final = int(RdbType.STREAM_LISTPACKS_2)


# Reading --------------------------------------------------------------------------------------------------------


NodeReader = Callable[[Cursor, StreamValue], StreamId]
"""A function that reads the nodes at the cursor into a new stream. It returns the greatest live id, or -1."""


def read_stream(version: int, cursor: Cursor, read_nodes: NodeReader | None = None) -> StreamValue:
    """Read the stream at the cursor, in the layout of this version."""
    stream = StreamValue()
    greatest_id = _read_nodes(cursor, stream) if read_nodes is None else read_nodes(cursor, stream)
    length = cursor.length()
    stream.last_id = _id_as_lengths(cursor)
    if version >= 2:
        stream.first_id = _id_as_lengths(cursor)
        stream.max_deleted_id = _id_as_lengths(cursor)
        stream.entries_added = min(cursor.length(), INT64_MAX)
    else:
        stream.first_id = next((node.id_at(positions[0]) for node, positions in stream.spans(most=1)), MAX_ID)
        stream.entries_added = stream.length
    if length != stream.length:
        if not stream.nodes and cursor.repairs is None:  # Repairs may have dropped all nodes.
            raise cursor.error("Stream length inconsistent with rax entries")
        cursor.repair(WRONG_LENGTH)  # The release candidates of Redis 5.0 did not subtract deleted entries.
        stream.entries_added = max(stream.entries_added, stream.length)
    stream.drop_empty_nodes()
    if greatest_id > stream.last_id:
        cursor.repair(LOW_LAST_ID)
        stream.last_id = greatest_id
    for _ in range(cursor.length()):
        name = cursor.string()
        if name in stream.groups:
            raise cursor.error(f"Duplicated consumer group name {name.decode('utf-8', 'backslashreplace')}")
        stream.add_group(name, _read_group(cursor, version, stream))
    if version >= 4:
        _read_producers(cursor, stream)
    return stream


def _read_producers(cursor: Cursor, stream: StreamValue) -> None:
    limits = cursor.length(), cursor.length()
    if not all(limits):
        raise cursor.error("Stream with a limit of 0 for idempotent producers")
    names = [] if limits == DEFAULT_LIMITS else [limits_name(limits)]
    for _ in range(cursor.length()):
        producer = short_producer(cursor.string())
        for _ in range(cursor.length()):
            message = cursor.string()
            names.append(record_name(producer, message, _id_as_lengths(cursor)))
    cursor.length()  # The number of records ever added.
    cursor.length()  # The number of duplicates.
    if names and stream.can_hold_records():
        group = stream.add_group(PRODUCERS_GROUP, new_producers_group())
        for name in dict.fromkeys(names):
            group.add_consumer(name, 0)


def _id_as_lengths(cursor: Cursor) -> StreamId:
    milliseconds, sequence = cursor.length(), cursor.length()
    return make_id(milliseconds, sequence) if milliseconds else sequence


def stored_nodes(cursor: Cursor) -> Iterator[tuple[StreamId, bytes]]:
    """Yield the master id and the listpack of each node at the cursor."""
    seen: set[bytes] = set()
    for _ in range(cursor.length()):
        raw_id = cursor.string()
        if len(raw_id) != 16:
            raise cursor.error("Stream node key entry is not the size of a stream ID")
        master_id = int.from_bytes(raw_id, "big")
        blob = cursor.string()
        if raw_id in seen:
            raise cursor.error("Listpack re-added with existing key")
        seen.add(raw_id)
        yield master_id, blob


def _read_nodes(cursor: Cursor, stream: StreamValue) -> StreamId:
    greatest_id = -1
    for master_id, blob in stored_nodes(cursor):
        node = STREAM_NODE.unpack(master_id, blob, greatest_id + 1) if greatest_id < MAX_ID else None
        if node is None:
            node = _read_node(cursor, master_id, blob, greatest_id)
        stream.add_node(node)
        if node.live_count:
            stream.length += node.live_count
            greatest_id = node.id_at(node.span(0, MAX_ID, 1, True)[0]) if node.dead_count else node.last_id
    return greatest_id


def _read_node(cursor: Cursor, master_id: StreamId, blob: bytes, greatest_id: StreamId) -> StreamNode:
    """Read a node entry by entry. Raises RdbError if it is damaged, or if a live id is not greater than another."""
    try:
        items = listpack.decode(blob)
        if not items:
            raise DeepDamage("empty listpack")
        return _node_of(master_id, items, greatest_id)
    except RdbError as damage:
        raise cursor.error(DAMAGED_NODE) from damage
    except (ValueError, IndexError) as invalid:
        raise cursor.error(DAMAGED_NODE) from DeepDamage(f"stream node: {invalid}")


StoredEntry = tuple[StreamId, list[bytes], int, bool]
"""An entry: its id, its fields and values, whether it was deleted, and whether its stored size is right."""


def node_entries(master_id: StreamId, items: list[bytes]) -> Iterator[StoredEntry]:
    """Yield the entries of a node. Raises ValueError or IndexError if its items are invalid.

    ``items`` contains the number of live entries, that of deleted entries, the number of fields, the master's fields,
    and 0. Then come the entries. Each has its flags, its id as two differences to the master's, its values, and the
    number of its items. An entry with other fields than the master's also has their number and names.
    """
    fields = master_fields(items)
    position = 3 + len(fields)
    if int(items[position]) != 0:
        raise ValueError("no terminator after the master entry")
    position += 1
    while position < len(items):
        entry, position = entry_at(master_id, fields, items, position)
        yield entry


def entry_at(master_id: StreamId, fields: list[bytes], items: list[bytes], start: int) -> tuple[StoredEntry, int]:
    """Return the entry that begins at an item, and the position behind it. Raises ValueError or IndexError."""
    flags = int(items[start])
    entry_id = make_id(
        ((master_id >> 64) + int(items[start + 1])) & MAX_PART,
        ((master_id & MAX_PART) + int(items[start + 2])) & MAX_PART,
    )
    position = start + 3
    if flags & _SAME_FIELDS:
        values_end = position + len(fields)
        pairs = [text for pair in zip(fields, items[position:values_end], strict=True) for text in pair]
    else:
        values_end = position + 1 + 2 * _checked_count(int(items[position]), items)
        pairs = items[position + 1 : values_end]
    has_right_size = int(items[values_end]) == values_end - start
    return (entry_id, pairs, flags & _DELETED, has_right_size), values_end + 1


def master_fields(items: list[bytes]) -> list[bytes]:
    """Return the field names that most entries of a node share."""
    return items[3 : 3 + _checked_count(int(items[2]), items)]


def _node_of(master_id: StreamId, items: list[bytes], greatest_id: StreamId) -> StreamNode:
    """Return a node. Raises ValueError or IndexError if the items are invalid."""
    node = StreamNode(master_id, master_fields(items))
    dead: list[int] = []
    for entry_id, pairs, is_deleted, has_right_size in node_entries(master_id, items):
        if not has_right_size:
            raise ValueError("wrong size of an entry")
        if is_deleted:
            dead.append(node.count)
        elif entry_id <= greatest_id:
            raise ValueError("ids do not ascend")
        else:
            greatest_id = entry_id
        node.append(entry_id, pairs, 0, 0)
    if (int(items[0]), int(items[1])) != (node.count - len(dead), len(dead)):
        raise ValueError("wrong counts")
    node.delete(dead)
    return node if STREAM_NODE is StreamNode else STREAM_NODE.unpack(master_id, node_listpack(node), 0) or node


def _checked_count(count: int, items: list[bytes]) -> int:
    if not 0 <= count <= len(items):
        raise ValueError("count out of range")
    return count


def _read_group(cursor: Cursor, version: int, stream: StreamValue) -> Group:
    group = Group(_id_as_lengths(cursor))
    if version >= 2:
        group.entries_read = valid_entries_read(cursor.length())
    else:
        group.entries_read = valid_entries_read(stream.entries_up_to(group.last_id))
    unowned: dict[bytes, Pending] = {}  # The keys are the ids as the file has them, which do not collide.
    for _ in range(cursor.length()):
        raw_id = cursor.take(16)
        if raw_id in unowned:
            raise cursor.error("Duplicated global PEL entry loading stream consumer group")
        delivered_ms, count = cursor.milliseconds(), min(cursor.length(), INT64_MAX)
        unowned[raw_id] = Pending(int.from_bytes(raw_id, "big"), b"", delivered_ms, count)
    if unowned:
        group.pending = PendingList.of(list(unowned.values()))
    for _ in range(cursor.length()):
        _read_consumer(cursor, version, group, unowned)
    if version >= 5:
        _read_released(cursor, group, unowned)
    if unowned:
        cursor.forgive("Stream CG PEL entry without consumer", NO_CONSUMER)
        _find_owner(group, list(unowned.values()))
    return group


def _read_released(cursor: Cursor, group: Group, unowned: dict[bytes, Pending]) -> None:
    entries: list[Pending] = []
    for rank in range(cursor.length()):
        pending = unowned.pop(cursor.take(16), None)
        if pending is None:
            raise cursor.error("Released stream entry is not pending, or has a consumer")
        pending.owner = RELEASED
        group.set_time(pending, rank)
        entries.append(pending)
    if entries:
        consumer = group.consumers.get(RELEASED) or group.add_consumer(RELEASED, 0)
        consumer.pending = PendingList.of([*consumer.pending.ascending(), *entries])


def _find_owner(group: Group, unowned: list[Pending]) -> None:
    """Assign pending entries to the group's first consumer, so that they can be claimed; without one, drop them."""
    if not group.consumers:
        group.pending = PendingList()
        return
    consumer = group.consumers[min(group.consumers)]
    for pending in unowned:
        pending.owner = consumer.name
    consumer.pending = PendingList.of([*consumer.pending.ascending(), *unowned])


def _read_consumer(cursor: Cursor, version: int, group: Group, unowned: dict[bytes, Pending]) -> None:
    name = cursor.string()
    if name in group.consumers:
        raise cursor.error("Duplicate stream consumer detected.")
    consumer = group.add_consumer(name, cursor.milliseconds())
    consumer.active_ms = cursor.milliseconds() if version >= 3 else consumer.seen_ms
    entries: list[Pending] = []
    for _ in range(cursor.length()):
        raw_id = cursor.take(16)
        pending = unowned.pop(raw_id, None)
        if pending is None:
            pending = group.pending.get(int.from_bytes(raw_id, "big"))
            if pending is None:
                raise cursor.error("Consumer entry not found in group global PEL")
            if pending.owner == name:
                raise cursor.error("Duplicated consumer PEL entry  loading a stream consumer group")
            cursor.forgive("Pending stream entry with two consumers", TWO_CONSUMERS)
            group.consumers[pending.owner].pending.remove(pending.entry_id)
        pending.owner = name
        entries.append(pending)
    consumer.pending = PendingList.of(entries)


# Writing --------------------------------------------------------------------------------------------------------


def stream_layout(stream: StreamValue, compress_up_to: int) -> tuple[int, Iterable[bytes]]:
    """Encode a stream as (type code, pieces) for the RDB writer."""
    return _WRITTEN_TYPE, _pieces(stream, compress_up_to)


def _pieces(stream: StreamValue, compress_up_to: int) -> Iterator[bytes]:
    yield encode_length(len(stream.nodes))
    for node in stream.nodes:
        yield _ID_LENGTH + _id_as_bytes(node.master_id)
        for piece in string_pieces(node_listpack(node), compress_up_to):  # noqa: UP028 - Faster under mypyc.
            yield piece
    yield _counters(stream)
    for name in sorted(stream.groups):
        group = stream.groups[name]
        yield _group_head(name, group)
        if group.consumers or len(group.pending):
            yield from _group_pieces(group)
        else:
            yield b"\0\0"


def _counters(stream: StreamValue) -> bytes:
    ids = _lengths_of(stream.last_id) + _lengths_of(stream.first_id) + _lengths_of(stream.max_deleted_id)
    return encode_length(stream.length) + ids + encode_length(stream.entries_added) + encode_length(len(stream.groups))


def _id_as_bytes(entry_id: StreamId) -> bytes:
    return entry_id.to_bytes(16, "big")


def _lengths_of(entry_id: StreamId) -> bytes:
    if not entry_id:
        return b"\0\0"
    return encode_length(entry_id >> 64) + encode_length(entry_id & MAX_PART)


def node_listpack(node: StreamNode) -> bytes:
    """Return a node's entries as a listpack."""
    return encode_listpack(_items(node)) if type(node) is StreamNode else node.pack()


def _items(node: StreamNode) -> Iterator[bytes]:
    """Yield the items of a node's listpack, as :func:`node_entries` describes them."""
    yield b"%d" % node.live_count
    yield b"%d" % node.dead_count
    yield b"%d" % len(node.fields)
    yield from node.fields
    yield b"0"
    for position, (entry_id, pairs) in enumerate(node.entries):
        has_own_fields = not node.shares_fields(pairs)
        texts = [b"%d" % (len(pairs) // 2), *pairs] if has_own_fields else pairs[1::2]
        yield b"%d" % ((0 if has_own_fields else _SAME_FIELDS) | (position in node.dead))
        yield b"%d" % as_int64((entry_id >> 64) - (node.master_id >> 64))
        yield b"%d" % as_int64((entry_id & MAX_PART) - (node.master_id & MAX_PART))
        yield from texts
        yield b"%d" % (len(texts) + 3)


def _group_head(name: bytes, group: Group) -> bytes:
    position = _lengths_of(group.last_id) + encode_length(group.entries_read & MAX_PART)
    return encode_string(name, compress=False) + position


def _group_pieces(group: Group) -> Iterator[bytes]:
    yield encode_length(len(group.pending))
    for pending in group.pending.ascending():
        yield (
            _id_as_bytes(pending.entry_id)
            + _INT64.pack(pending.delivered_ms)
            + encode_length(pending.delivery_count & MAX_PART)
        )
    yield encode_length(len(group.consumers))
    for name, consumer in sorted(group.consumers.items()):
        yield encode_string(name, compress=False)
        yield _INT64.pack(consumer.seen_ms) + encode_length(len(consumer.pending))
        yield b"".join([_id_as_bytes(pending.entry_id) for pending in consumer.pending.ascending()])
