"""Repairs internally corrupt values, which Redis loads unchecked and fails on only when a command reads them.

``REPAIRERS`` read a value again that the strict reader (rdb_values) has refused, and return the same decoded forms.
They keep what Redis would find first, drop what cannot be read, and name each repair for the log (``Cursor.repairs``).

The results are as consistent as those of the strict reader. Damage that Redis refuses is refused here with the same
text. If ``Cursor.accepts_damage`` is False, this includes damage that only Redis's deep checks find.
"""

from __future__ import annotations

import contextlib
import math
from array import array
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from operator import itemgetter
from typing import Any, Final

from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.stream_ids import StreamId
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence import intset, listpack, stream_layout, ziplist
from cluster.store.persistence.rdb_cursor import Cursor, parse_double
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_values import DAMAGED_HASH, EmptyValue, checked, read_list_nodes, readable_entries
from cluster.store.persistence.stream_extent import STREAM_VERSIONS

DUPLICATES: Final = "listpack with dup elements; the first one is kept"
ODD: Final = "listpack that ends with a name without a value; the name is dropped"
NO_NUMBER: Final = "sorted set with an invalid score, which is now 0"
UNORDERED_INTSET: Final = "intset with members out of order"
UNORDERED_STREAM: Final = "stream with ids out of order"
WRONG_NODE_COUNTS: Final = "stream node with wrong counts"
LOST_STREAM_ENTRIES: Final = "damaged stream node; the unreadable entries are lost"

_NODE_BYTES: Final = 4096
_NODE_ENTRIES: Final = 100
"""Redis's default limits for the nodes of a stream."""


# Lists and sets -------------------------------------------------------------------------------------------------


def _read_list(cursor: Cursor) -> ListValue:
    return read_list_nodes(ListValue(), cursor.length(), cursor)


def _read_intset(cursor: Cursor) -> array[int]:
    members = intset.members_as_stored(cursor.string())
    cursor.forgive("Intset integrity check failed.", UNORDERED_INTSET)
    return array(members.typecode, sorted(set(members)))


def _read_set(cursor: Cursor) -> list[bytes]:
    blob = cursor.string()
    members = readable_entries(cursor, blob, "Set listpack integrity check failed.")
    if not members or blob[4:6] == bytes(2):  # Redis believes a header that counts no entries.
        raise EmptyValue
    distinct = list(dict.fromkeys(members))
    if len(distinct) != len(members):
        cursor.forgive("Duplicate set members detected", DUPLICATES)
    return distinct


# Hashes and sorted sets -----------------------------------------------------------------------------------------


def _read_hash(cursor: Cursor) -> dict[bytes, bytes]:
    fields: dict[bytes, bytes] = {}
    for _ in range(cursor.length()):
        field, text = cursor.string(), cursor.string()
        if field in fields:
            cursor.forgive("Hash with dup elements", DUPLICATES)
        else:
            fields[field] = text
    return fields


def _first_pairs(cursor: Cursor, entries: list[bytes], complaint: str) -> dict[bytes, bytes]:
    """Return the first value of each name from alternating names and values, because Redis finds the first one."""
    if len(entries) % 2:
        cursor.forgive(complaint, ODD)
        entries = entries[:-1]
    if not entries:
        raise EmptyValue
    pairs = dict(zip(entries[-2::-2], entries[::-2], strict=True))  # Backwards, so that the first pair remains.
    if len(pairs) * 2 != len(entries):
        cursor.forgive(complaint, DUPLICATES)
    return dict(reversed(pairs.items()))


def _read_hash_listpack(cursor: Cursor) -> dict[bytes, bytes]:
    return _first_pairs(cursor, readable_entries(cursor, cursor.string(), DAMAGED_HASH), DAMAGED_HASH)


def _read_zset_listpack(cursor: Cursor) -> dict[bytes, float]:
    complaint = "Zset listpack integrity check failed."
    return _scores(cursor, _first_pairs(cursor, readable_entries(cursor, cursor.string(), complaint, 2), complaint))


def _read_zset_ziplist(cursor: Cursor) -> dict[bytes, float]:
    complaint = "Zset ziplist integrity check failed."
    entries = list(checked(cursor, ziplist.entries(cursor.string()), complaint))
    pairs = dict(zip(entries[::2], entries[1::2], strict=False))
    if len(pairs) * 2 != len(entries):
        raise cursor.error(complaint)
    return _scores(cursor, pairs)


def _scores(cursor: Cursor, pairs: dict[bytes, bytes]) -> dict[bytes, float]:
    """Return the members with their scores. An invalid score becomes 0, like an invalid sum of scores in Redis."""
    scores: dict[bytes, float] = {}
    for member, text in pairs.items():
        score = parse_double(text)
        if score is None or math.isnan(score):
            cursor.forgive("Zset with an invalid score", NO_NUMBER)
            score = 0.0
        scores[member] = score
    return scores


# Streams --------------------------------------------------------------------------------------------------------


def _read_nodes(cursor: Cursor, stream: StreamValue) -> StreamId:
    """Fill a new stream with the readable live entries in the order of their ids; return the last id.

    Entries with equal ids all stay, as in Redis, so they do not count as a repair.
    """
    entries: list[tuple[StreamId, list[bytes]]] = []
    for master_id, blob in stream_layout.stored_nodes(cursor):
        items = readable_entries(cursor, blob, stream_layout.DAMAGED_NODE)
        if not items:
            raise cursor.error("Empty listpack inside stream")
        known = len(entries)
        _read_node(cursor, master_id, items, entries)
        if cursor.repairs is not None:
            last_id = max((entry_id for entry_id, _ in entries[known:]), default=-1)
            tail = listpack.decode(listpack.repair(blob, 1)[0])[len(items) :] or items
            entries += _entries_from_end(master_id, items, tail, last_id)
    if any(one[0] > other[0] for one, other in pairwise(entries)):
        cursor.repair(UNORDERED_STREAM)
        entries.sort(key=itemgetter(0))
    for entry_id, pairs in entries:
        if stream.nodes and stream.last_id == entry_id:  # Each node needs its own id.
            stream.nodes[-1].append(entry_id, pairs, 0, 0)
            stream.length += 1
        else:
            stream.append(entry_id, pairs, _NODE_BYTES, _NODE_ENTRIES)
    return entries[-1][0] if entries else -1


def _read_node(
    cursor: Cursor, master_id: StreamId, items: list[bytes], entries: list[tuple[StreamId, list[bytes]]]
) -> None:
    """Add the live entries of a node to ``entries``."""
    live = dead = 0
    try:
        for entry_id, pairs, is_deleted, has_right_size in stream_layout.node_entries(master_id, items):
            if not has_right_size:
                cursor.forgive(stream_layout.DAMAGED_NODE, WRONG_NODE_COUNTS)
            if is_deleted:
                dead += 1
            else:
                live += 1
                entries.append((entry_id, pairs))
        stored_live, stored_dead = int(items[0]), int(items[1])
    except (ValueError, IndexError):
        cursor.forgive(stream_layout.DAMAGED_NODE, LOST_STREAM_ENTRIES)
        return
    if stored_live + stored_dead != live + dead:
        cursor.forgive(stream_layout.DAMAGED_NODE, WRONG_NODE_COUNTS)
    elif stored_live != live:
        cursor.repair(WRONG_NODE_COUNTS)


def _entries_from_end(
    master_id: StreamId, items: list[bytes], tail: list[bytes], last_id: StreamId
) -> list[tuple[StreamId, list[bytes]]]:
    """Return the live entries after ``last_id`` that XREVRANGE finds in ``tail``, the items behind a node's damage."""
    entries, end = [], len(tail)
    with contextlib.suppress(ValueError, IndexError):
        fields = stream_layout.master_fields(items)
        while (start := end - 1 - int(tail[end - 1])) >= 0:
            (entry_id, pairs, is_deleted, _), behind = stream_layout.entry_at(master_id, fields, tail, start)
            if behind != end or entry_id <= last_id:
                break
            if not is_deleted:
                entries.append((entry_id, pairs))
            end = start
    return entries[::-1]


REPAIRERS: Final[dict[int, Callable[[Cursor], Any]]] = {
    RdbType.HASH: _read_hash,
    RdbType.SET_INTSET: _read_intset,
    RdbType.ZSET_ZIPLIST: _read_zset_ziplist,
    RdbType.HASH_LISTPACK: _read_hash_listpack,
    RdbType.ZSET_LISTPACK: _read_zset_listpack,
    RdbType.LIST_QUICKLIST_2: _read_list,
    RdbType.SET_LISTPACK: _read_set,
    **{
        code: partial(stream_layout.read_stream, version, read_nodes=_read_nodes)
        for code, version in STREAM_VERSIONS.items()
    },
}
