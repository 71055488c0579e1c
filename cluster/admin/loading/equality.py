"""Whether clients can tell two values apart, whatever their encodings and the servers that have written them.

Of a stream, only the entries, the last ids, the consumers and their pending ids count. Healthy replicas of Redis and
Valkey differ from their masters in delivery counts, delivery times and ``entries-read``.
"""

from __future__ import annotations

import contextlib
import enum
from typing import Any, Final

from cluster.admin.loading.payloads import FOOTER_BYTES, CannotHold, Entry, decoded, without_records
from cluster.admin.nodes.clocks import TOLERANCE_MS
from cluster.base.errors import RdbError
from cluster.store.keyspace import hyperloglog
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence import listpack
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import RdbType

_SET_TYPES: Final = frozenset({RdbType.SET, RdbType.SET_LISTPACK})
_HASH_TYPES: Final = frozenset({RdbType.HASH, RdbType.HASH_LISTPACK})
_SORTED_SET_TYPES: Final = frozenset({RdbType.ZSET_2, RdbType.ZSET_LISTPACK})
_LIST_TYPE: Final = RdbType.LIST_QUICKLIST_2
_ONE_STRING_TYPES: Final = frozenset(
    {RdbType.STRING, RdbType.SET_INTSET, RdbType.SET_LISTPACK, RdbType.HASH_LISTPACK, RdbType.ZSET_LISTPACK}
)


class Mismatch(enum.Enum):
    """The way in which a key differs between a source and a target. The values are those of ``compare --json``."""

    MISSING = "missing"
    EXTRA = "extra"
    TYPE = "type"
    VALUE = "value"
    GROUPS = "groups"
    FIELD_TTL = "field-ttl"
    TTL = "ttl"
    OPAQUE = "opaque"  # The bytes differ, and Hashslot cannot decode them.


def is_same_payload(one: bytes, other: bytes) -> bool:
    """Return True for two replies to DUMP with the same bytes, or the same usual value. False proves nothing.

    Most values take this fast way, which builds no value. Servers differ in the footer, in how they compress, in the
    order of a hash table, and in the size up to which they use a listpack.
    """
    code, other_code = one[0], other[0]
    if one[:-FOOTER_BYTES] == other[:-FOOTER_BYTES]:
        return True
    try:
        if code == other_code and code in _ONE_STRING_TYPES:
            if Cursor(one, 1).string() == Cursor(other, 1).string():
                return True
        if code in _SET_TYPES and other_code in _SET_TYPES:
            return set(_texts(one, 1)) == set(_texts(other, 1))
        if code in _HASH_TYPES and other_code in _HASH_TYPES:
            ones, others = _texts(one, 2), _texts(other, 2)
            return ones == others or _pairs(ones) == _pairs(others)
        if code in _SORTED_SET_TYPES and other_code in _SORTED_SET_TYPES:
            return _scores(one) == _scores(other)
        return code == other_code == _LIST_TYPE and _nodes(one) == _nodes(other)
    except (RdbError, ShortRead, ValueError):
        return False


def _texts(payload: bytes, per_element: int) -> list[bytes]:
    """Return the members of a set, or the fields and values of a hash."""
    cursor = Cursor(payload, 1)
    if payload[0] in _ONE_STRING_TYPES:
        return listpack.decode(cursor.string())
    return [cursor.string() for _ in range(per_element * cursor.length())]


def _pairs(texts: list[bytes]) -> dict[bytes, bytes]:
    return dict(zip(texts[::2], texts[1::2], strict=False))


def _scores(payload: bytes) -> dict[bytes, float]:
    cursor = Cursor(payload, 1)
    if payload[0] in _ONE_STRING_TYPES:
        texts = listpack.decode(cursor.string())
        return dict(zip(texts[::2], map(float, texts[1::2]), strict=False))
    return {cursor.string(): cursor.double() for _ in range(cursor.length())}


def _nodes(payload: bytes) -> list[tuple[int, bytes]]:
    """Return the kind and the bytes of each node of a list."""
    cursor = Cursor(payload, 1)
    return [(cursor.length(), cursor.string()) for _ in range(cursor.length())]


def value_mismatch(first: Entry, second: Entry, now_ms: int, *, is_replicated: bool = False) -> Mismatch | None:
    """Return how two values differ, or None.

    With ``is_replicated``, consumers without pending entries do not count. XREADGROUP and XAUTOCLAIM create such a
    consumer when they find nothing, and a master does not tell its replicas.
    """
    if first.body == second.body:
        return None
    try:
        one, other = decoded(first), decoded(second)
    except CannotHold:
        return Mismatch.OPAQUE
    if _type_name(one) != _type_name(other):
        return Mismatch.TYPE
    if isinstance(one, HashValue):
        return _hash_mismatch(one, other, now_ms)
    if _content(one) != _content(other):
        return Mismatch.VALUE
    if isinstance(one, StreamValue) and _groups(one, is_replicated) != _groups(other, is_replicated):
        return Mismatch.GROUPS
    return None


def is_same_deadline(one_ms: float | None, other_ms: float | None) -> bool:
    return one_ms == other_ms if one_ms is None or other_ms is None else abs(one_ms - other_ms) <= TOLERANCE_MS


def _type_name(value: Any) -> bytes:
    return getattr(value, "type_name", b"string")


def _content(value: Any) -> object:
    match value:
        case int():
            return b"%d" % value
        case bytes() | bytearray():
            if hyperloglog.is_valid(value):  # It is sparse or dense, and caches its last count.
                with contextlib.suppress(hyperloglog.CorruptedError):
                    return (hyperloglog.registers(value),)
            return value
        case ListValue():
            return list(value)
        case SetValue():
            return set(value)
        case SortedSetValue():
            return dict(value.scores.items())
        case StreamValue():
            return value.last_id, [(entry_id, list(words)) for entry_id, words in value.entries()]
    return value.mix_into_digest(bytes(20))


def _hash_mismatch(one: HashValue, other: HashValue, now_ms: int) -> Mismatch | None:
    """Compare two hashes. A field that is about to expire may be absent from either."""
    fields, other_fields = dict(one.fields.items()), dict(other.fields.items())
    times, other_times = (dict(each.times.items()) if isinstance(each, ExpiringHash) else {} for each in (one, other))
    for own, own_times, others in ((fields, times, other_fields), (other_fields, other_times, fields)):
        for field, at_ms in own_times.items():
            if at_ms <= now_ms + TOLERANCE_MS and field not in others:
                del own[field]
    if fields != other_fields:
        return Mismatch.VALUE
    timed = (times.keys() | other_times.keys()) & fields.keys()
    return None if all(is_same_deadline(times.get(at), other_times.get(at)) for at in timed) else Mismatch.FIELD_TTL


def _groups(stream: StreamValue, is_replicated: bool) -> object:
    return {
        name: (
            group.last_id,
            {
                consumer.name: [pending.entry_id for pending in consumer.pending.ascending()]
                for consumer in group.consumers.values()
                if len(consumer.pending) or not is_replicated
            },
        )
        for name, group in without_records(stream).groups.items()
    }
