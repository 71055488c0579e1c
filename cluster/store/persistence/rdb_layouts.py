"""The layouts of collections as Redis 7.0 writes them: from decoded data to (type code, pieces) for the RDB writer.

This module holds one function for each data type. The encoders in collection_types call it with the elements of a value
and with its encoding, as in ``hash_layout(value.fields, value.is_compact, limit)``.

The pieces of large collections are generated one after another. Compact collections are a few kilobytes. Types that
Redis 7.0 cannot read (those of version 11) are never written.

See rdbSaveObject in rdb.c; quicklist.c, t_zset.c (zzlInsertAt). Streams: stream_layout.
"""

from __future__ import annotations

from array import array
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, pairwise
from typing import Final

from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.members import MEMBER_TABLE, MemberTable, RankedTable
from cluster.base.native.rdb_strings import (
    LONG_BYTES,
    encode_length,
    encode_members,
    string_batches,
)
from cluster.base.native.snapshots import Piece, list_bounds, list_node
from cluster.store.keyspace.members import AnyMembers
from cluster.store.persistence import intset
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_values import PACKED_NODE, PLAIN_NODE
from cluster.store.persistence.rdb_writer import string_pieces

Layout = tuple[int, Iterable[bytes]]

LIST_NODE_BYTES: Final = 8192
"""The size for list-max-listpack-size -2. Redis also applies it to nodes that are limited by count."""
LIST_PLAIN_BYTES: Final = 1 << 30
"""Longer elements form a node of their own, without a listpack."""


# Lists --------------------------------------------------------------------------------------------------------


def list_layout(
    pieces: list[Piece], compress_up_to: int, node_bytes: int = LIST_NODE_BYTES, node_entries: int = 0
) -> Layout:
    """Lay out the pieces of a list in nodes of up to ``node_bytes`` and ``node_entries`` (0: any number)."""
    return RdbType.LIST_QUICKLIST_2, _list_pieces(pieces, list_bounds(pieces, node_bytes, node_entries), compress_up_to)


def _list_pieces(pieces: list[Piece], bounds: list[int], compress_up_to: int) -> Iterator[bytes]:
    yield encode_length(len(bounds))
    waiting = pieces[::-1]
    for start, end in pairwise([0, *bounds]):
        taken, missing = [], end - start
        while missing:
            node, first, stop = waiting.pop()
            if stop - first > missing:
                waiting.append((node, first + missing, stop))
                stop = first + missing
            taken.append((node, first, stop))
            missing -= stop - first
        if end - start == 1 and isinstance(node, list) and len(node[first]) >= LIST_PLAIN_BYTES:
            yield encode_length(PLAIN_NODE)
            yield from string_pieces(node[first], compress_up_to)
        else:
            yield encode_length(PACKED_NODE)
            yield from string_pieces(list_node(taken), compress_up_to)


# Sets and hashes ----------------------------------------------------------------------------------------------


def _counted(count: int, pieces: Iterable[bytes]) -> Iterator[bytes]:
    yield encode_length(count)
    yield from pieces


def set_layout(members: Collection[bytes] | MemberTable[None], compress_up_to: int) -> Layout:
    """Lay out a set of any members."""
    if isinstance(members, MEMBER_TABLE):
        return RdbType.SET, _counted(len(members), members.rdb_pieces(compress_up_to))
    if type(members) is dict:
        encoded = encode_members(members, LONG_BYTES, compress_up_to >= LONG_BYTES)
        if encoded is not None:
            return RdbType.SET, (encode_length(len(members)) + encoded,)
    return RdbType.SET, _counted(len(members), string_batches(members, compress_up_to))


def intset_array_layout(members: array[int], compress_up_to: int) -> Layout:
    """Lay out a set of integers from an array in ascending order, which keeps the width of its items."""
    return RdbType.SET_INTSET, string_pieces(intset.encode_array(members), compress_up_to)


def hash_layout(fields: AnyMembers[bytes], compact: bool, compress_up_to: int) -> Layout:
    items = chain.from_iterable(fields.items())
    if compact:
        return RdbType.HASH_LISTPACK, string_pieces(encode_listpack(items), compress_up_to)
    if isinstance(fields, MEMBER_TABLE):
        return RdbType.HASH, _counted(len(fields), fields.rdb_pieces(compress_up_to))
    return RdbType.HASH, _counted(len(fields), string_batches(items, compress_up_to))


# Sorted sets --------------------------------------------------------------------------------------------------


def compact_zset_layout(scores: dict[bytes, float], compress_up_to: int) -> Layout:
    """Lay out a small sorted set."""
    in_order = sorted(zip(scores.values(), scores, strict=True))
    entries = encode_listpack([entry for score, member in in_order for entry in (member, score)])
    return RdbType.ZSET_LISTPACK, string_pieces(entries, compress_up_to)


def zset_layout(scores: RankedTable, compress_up_to: int) -> Layout:
    """Lay out a large sorted set."""
    return RdbType.ZSET_2, _counted(len(scores), scores.rdb_pieces(compress_up_to))
