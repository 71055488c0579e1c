"""Small collections in the serialized form in which the table of the compiled build has them.

An unpacked collection takes several times the memory, because each element is an object. The usual commands read and
change packed ones in C (base/native/packed.c). For the others, :class:`Database` unpacks the value, and packs it again
when the command has ended. The Python build packs nothing.

A packed value is a byte with the type code of the RDB format and flags, then the value as in an RDB file, not
compressed. A list has one node.
"""

from __future__ import annotations

from array import array
from typing import Any, Final

from cluster.base.native.members import ranked
from cluster.base.native.snapshots import pack_entries, unpack_entries
from cluster.base.native.table import PackedValue
from cluster.base.settings import Settings
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue, listpack_limits
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue

CODE_MASK: Final = 0x1F
IS_COMPACT: Final = 0x80
"""The value has its compact encoding."""
IS_LISTPACK: Final = 0x20
"""The flag for ``SetValue.is_listpack``. Lists need none: only those that are listpacks are packed."""
MOST_ELEMENTS: Final = 512
MOST_SEARCHED: Final = 128
MOST_BYTES: Final = 8192
"""Larger collections stay unpacked. MOST_SEARCHED is the limit for those with a hash table in Redis."""
MOST_LIST_ELEMENTS: Final = MOST_BYTES // 2
"""Only its size limits a packed list, and an element takes at least two bytes."""
LIST: Final = 18
SET: Final = 2
INTSET: Final = 11
HASH: Final = 4
COMPACT_HASH: Final = 16
SORTED_SET: Final = 17
_CLASSES: Final[dict[int, type]] = {
    LIST: ListValue,
    SET: SetValue,
    INTSET: SetValue,
    HASH: HashValue,
    COMPACT_HASH: HashValue,
    SORTED_SET: SortedSetValue,
}
_CODES_BY_TYPE: Final[dict[bytes, int]] = {
    b"list": 1 << LIST,
    b"set": 1 << SET | 1 << INTSET,
    b"hash": 1 << HASH | 1 << COMPACT_HASH,
    b"zset": 1 << SORTED_SET,
}
_ENCODINGS: Final = {LIST: b"quicklist", SET: b"hashtable", INTSET: b"intset", HASH: b"hashtable"}


def pack(value: Any) -> PackedValue | None:
    """Return a collection in its packed form, or None if it has to stay as it is."""
    kind = type(value)
    entries: list[Any] | array[int]
    if kind is HashValue and len(value) <= MOST_ELEMENTS:
        code = COMPACT_HASH if value.is_compact else HASH
        entries = [text for item in value.fields.items() for text in item]
    elif kind is SortedSetValue and len(value) <= MOST_ELEMENTS and value.is_compact:
        code = SORTED_SET
        entries = [None] * (2 * len(value))
        entries[::2], entries[1::2] = value.scores.window(0, len(value))
    elif kind is SetValue and len(value) <= MOST_ELEMENTS:
        code = SET if value.integers is None or value.has_outgrown else INTSET
        entries = list(value) if code == SET else value.integers
    elif kind is ListValue and len(value) <= MOST_LIST_ELEMENTS and value.is_listpack:
        code = LIST
        entries = list(value)
    else:
        return None
    flag = IS_COMPACT if code not in (SET, HASH) else IS_LISTPACK if code == SET and value.is_listpack else 0
    return pack_entries(code | flag, entries)


def class_of(value: object) -> type:
    """Return the class of a value, or the class that a packed value has when it is unpacked."""
    return _CLASSES[value[0] & CODE_MASK] if isinstance(value, PackedValue) else type(value)


def codes_of_type(name: bytes) -> int:
    """Return a bit for each type code of packed values that TYPE calls ``name``."""
    return _CODES_BY_TYPE.get(name, 0)


def encoding_of(packed: PackedValue) -> bytes:
    """Return the encoding that a packed value has in Redis 7.0."""
    return _ENCODINGS.get(packed[0] & CODE_MASK, b"listpack")


def is_listpack(value: object) -> bool:
    """Return whether a value, packed or not, is a list or a set that the newer servers keep in a listpack."""
    if isinstance(value, PackedValue):
        return value[0] & CODE_MASK == LIST or value[0] & IS_LISTPACK != 0
    return isinstance(value, (ListValue, SetValue)) and value.is_listpack and value.encoding() != b"intset"


def hashed_size(packed: PackedValue) -> int:
    """Return the number of elements of a packed value that is not compact. The number has one or two bytes."""
    return packed[1] if packed[1] < 0x40 else (packed[1] & 0x3F) << 8 | packed[2]


def unpack(packed: PackedValue) -> Any:
    """Return the value itself; each call creates a new object."""
    code = packed[0] & CODE_MASK
    entries = unpack_entries(packed)
    if code in (HASH, COMPACT_HASH):
        value = HashValue()
        value.fields = dict(zip(entries[::2], entries[1::2], strict=True))
        value.is_compact = code == COMPACT_HASH
        return value
    if code == SORTED_SET:
        return SortedSetValue(ranked(zip(entries[::2], entries[1::2], strict=True)))
    if code == INTSET:
        width = packed[2 if packed[1] < 0x40 else 3]  # It stands after the length, which has one or two bytes.
        return SetValue.of_integers(array({2: "h", 4: "i", 8: "q"}[width], map(int, entries)), len(entries))
    if code == SET:
        members = SetValue.of(entries, 0)
        members.is_listpack = bool(packed[0] & IS_LISTPACK)
        return members
    return ListValue.of(entries)


def packing_limits(settings: Settings) -> tuple[tuple[int, int, int], ...]:
    """Return when lists, hashes, sorted sets, intsets and other sets in a file are packed without unpacking them first.

    The numbers are the first byte of the packed value, the maximum number of elements, and the greatest length of one;
    for lists, the size of all. The last row says which of the other sets get a flag.
    """
    hash_entries, zset_entries = settings.hash_max_listpack_entries, settings.zset_max_listpack_entries
    list_entries, list_bytes = listpack_limits(settings.list_max_listpack_size)
    return (
        (LIST | IS_COMPACT, list_entries, list_bytes),
        (COMPACT_HASH | IS_COMPACT, min(hash_entries, MOST_ELEMENTS), settings.hash_max_listpack_value),
        (SORTED_SET | IS_COMPACT, min(zset_entries, MOST_ELEMENTS), settings.zset_max_listpack_value),
        (INTSET | IS_COMPACT, min(settings.set_max_intset_entries, MOST_ELEMENTS), MOST_BYTES),
        (SET, MOST_SEARCHED, MOST_BYTES),
        (IS_LISTPACK, settings.set_max_listpack_entries, settings.set_max_listpack_value),
    )
