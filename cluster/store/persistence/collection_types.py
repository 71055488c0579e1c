"""The functions that encode values for an RDB file, by the class of the value.

``DECODERS`` in rdb_values does the opposite.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any, Final

from cluster.base.compat.families import Family
from cluster.base.native.table import PackedValue
from cluster.base.settings import Settings
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue, listpack_limits
from cluster.store.keyspace.packed import unpack
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence.added_types import added_layout
from cluster.store.persistence.expiring_hash_layout import expiring_hash_layout
from cluster.store.persistence.rdb_layouts import (
    compact_zset_layout,
    hash_layout,
    intset_array_layout,
    list_layout,
    set_layout,
    zset_layout,
)
from cluster.store.persistence.rdb_values import DEFAULTS
from cluster.store.persistence.rdb_writer import NO_LIMIT, STRING_ENCODERS, Encoder
from cluster.store.persistence.stream_layout import stream_layout


def _encode_hash(value: HashValue, compress_up_to: int, settings: Settings) -> tuple[int, Iterable[bytes]]:
    return hash_layout(value.fields, value.is_compact, compress_up_to)


def _encode_set(value: SetValue, compress_up_to: int, settings: Settings) -> tuple[int, Iterable[bytes]]:
    if value.integers is None:
        return set_layout(value.members, compress_up_to)
    if value.has_outgrown:
        return set_layout(list(value), compress_up_to)
    return intset_array_layout(value.integers, compress_up_to)


def _encode_sorted_set(value: SortedSetValue, compress_up_to: int, settings: Settings) -> tuple[int, Iterable[bytes]]:
    if value.is_compact:
        return compact_zset_layout(dict(value.scores.items()), compress_up_to)
    return zset_layout(value.scores, compress_up_to)


def _encode_list(value: ListValue, compress_up_to: int, settings: Settings) -> tuple[int, Iterable[bytes]]:
    node_entries, node_bytes = listpack_limits(settings.list_max_listpack_size)
    if value.fits_listpack(node_entries, node_bytes):  # Like a packed list, so that both builds write the same.
        node_bytes = sys.maxsize
    return list_layout(value.all_pieces(), compress_up_to, node_bytes, node_entries)


ENCODERS: Final[dict[type, Encoder]] = {
    **STRING_ENCODERS,
    HashValue: _encode_hash,
    SetValue: _encode_set,
    SortedSetValue: _encode_sorted_set,
    ListValue: _encode_list,
    StreamValue: lambda stream, compress_up_to, settings: stream_layout(stream, compress_up_to),
    object: lambda value, compress_up_to, settings: added_layout(value, compress_up_to),  # All other classes.
    PackedValue: lambda packed, compress_up_to, settings: encode_value(
        unpack(packed), settings, compress_up_to=compress_up_to
    ),
}


def _encoders_for(family: Family) -> dict[type, Encoder]:
    return {**ENCODERS, ExpiringHash: lambda value, limit, settings: expiring_hash_layout(value, limit, family)}


FAMILY_ENCODERS: Final = {family: _encoders_for(family) for family in Family}
"""The encoders of all classes, with expiring fields in the layout of each family."""


def encode_value(
    value: Any, settings: Settings = DEFAULTS, *, compress_up_to: int = NO_LIMIT, family: Family = Family.REDIS
) -> tuple[int, Iterable[bytes]]:
    """Return the type code of ``value`` and the pieces of its layout."""
    encoder = ENCODERS.get(type(value)) or FAMILY_ENCODERS[family].get(type(value)) or ENCODERS[object]
    return encoder(value, compress_up_to, settings)
