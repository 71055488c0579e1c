"""Reads the values in an RDB file: from their many layouts to decoded data, and then to the keyspace's classes.

``DECODERS`` maps a type code to the function that reads decoded data, and to the function that makes the keyspace's
value from it. As in Redis, the settings of the loading server decide on the encoding.

The decoded forms are:

* string: bytes.
* list: :class:`ListValue` as it is stored, so that a long list is packed while it is read; list[bytes] for a short
  listpack.
* set: list[bytes] without duplicates, an array of integers in ascending order, or a table if it is large.
* hash: dict[bytes, bytes], or a table if it is large.
* sorted set: dict[bytes, float], or a ranked table unless it is a short listpack; no score is NaN.
* stream: :class:`StreamValue` as it is stored.

Every layout is checked as by Redis's ``sanitize-dump-payload yes``, so no loaded value is inconsistent. Damage raises
RdbError with Redis's text, and an incomplete buffer raises ShortRead. There are no other exceptions. Memory is
allocated for bytes that were read, never for a stated count.

Lists and tables can continue after a ShortRead (``ShortRead.read_rest``). Their earlier bytes are gone by then, so the
nodes of a list are repaired here, one at a time, and not by reading the value again as in damaged_values.py.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, islice
from typing import Any, Final, TypeVar

from cluster.base.errors import DeepDamage, RdbError
from cluster.base.native.members import MEMBER_TABLE, MemberTable, RankedTable, ranked
from cluster.base.native.snapshots import packed_nodes
from cluster.base.settings import Settings
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.members import SMALL_MEMBERS, table_of
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.persistence import intset, listpack, ziplist, zipmap
from cluster.store.persistence.added_types import read_added
from cluster.store.persistence.rdb_cursor import UNREADABLE, Cursor, ShortRead, parse_double
from cluster.store.persistence.rdb_format import RdbType, module_type_name
from cluster.store.persistence.stream_extent import STREAM_VERSIONS
from cluster.store.persistence.stream_layout import read_stream


class EmptyValue(Exception):
    """A collection without elements. An old bug wrote some; loading skips them, RESTORE refuses them."""


PACKED_NODE: Final = 2
PLAIN_NODE: Final = 1

LOST_ENTRIES: Final = "damaged listpack; the unreadable entries are lost"
WRONG_LENGTHS: Final = "listpack with wrong lengths or a wrong count"
DAMAGED_HASH: Final = "Hash listpack integrity check failed."
_DAMAGED_LIST_NODE: Final = "Listpack integrity check failed."

_T = TypeVar("_T")
_Entries = Callable[[bytes], Iterator[bytes]]
_LIST_PORTION: Final = 256
_ZIPLIST_PORTION: Final = 1024
MANY: Final = 512
"""Collections with more elements are read directly into a table, without a list or dict of all elements. Loading a file
therefore allocates at most ten times its size."""
_SHORT_BYTES: Final = 2048
_PACKED: Final = bytes((PACKED_NODE,))


# Strings and lists --------------------------------------------------------------------------------------------


def read_count(cursor: Cursor) -> int:
    """Read the number of elements of a collection. Raises EmptyValue for 0."""
    count = cursor.length()
    if count == 0:
        raise EmptyValue
    return count


def _read_list(cursor: Cursor) -> ListValue:
    elements = ListValue()
    left = read_count(cursor)
    while left > 0:
        portion = min(left, _LIST_PORTION)
        elements.push_right([cursor.string() for _ in range(portion)])
        left -= portion
    return elements


def _unpacked(cursor: Cursor, entries_of: _Entries, complaint: str) -> tuple[list[bytes], Iterator[bytes]]:
    """Read the entries of a structure that is stored as a string: a list if they are few, else an iterator."""
    entries = checked(cursor, entries_of(cursor.string()), complaint)
    few = list(islice(entries, 2 * MANY + 1))
    if len(few) <= 2 * MANY:
        return few, iter(())
    return [], chain(few, entries)


def checked(cursor: Cursor, items: Iterator[_T], complaint: str) -> Iterator[_T]:
    """Pass on the items of a decoder, and replace its error by Redis's."""
    try:
        yield from items
    except RdbError as damage:
        raise cursor.error(complaint) from damage


def readable_entries(cursor: Cursor, blob: bytes, complaint: str, element_entries: int = 0) -> list[bytes]:
    """Return the entries of a listpack, and repair it if the cursor accepts damage. See ``listpack.repair``."""
    try:
        return listpack.decode(blob)
    except DeepDamage:
        repaired, is_cut = listpack.repair(blob, element_entries)
        cursor.forgive(complaint, LOST_ENTRIES if is_cut else WRONG_LENGTHS)
        return listpack.decode(repaired)
    except RdbError as damage:
        raise cursor.error(complaint) from damage


def _append_listpack(elements: ListValue, blob: bytes, cursor: Cursor) -> None:
    if nodes := packed_nodes(blob):
        elements.push_nodes(nodes)
        return
    for portion in checked(cursor, listpack.portions(blob), _DAMAGED_LIST_NODE):
        elements.push_right(portion)


def _not_empty(elements: ListValue) -> ListValue:
    if not len(elements):
        raise EmptyValue
    return elements


def _read_ziplists(count: int, complaint: str, cursor: Cursor) -> ListValue:
    elements = ListValue()
    for _ in range(count):
        entries = checked(cursor, ziplist.entries(cursor.string()), complaint)
        while portion := list(islice(entries, _ZIPLIST_PORTION)):
            elements.push_right(portion)
    return _not_empty(elements)


def _read_quicklist(cursor: Cursor) -> ListValue:
    return _read_ziplists(cursor.length(), "Ziplist integrity check failed.", cursor)


def _read_one_node(cursor: Cursor) -> ListValue | list[bytes]:
    """Read the only node of a list, as most lists have. A short one stays a Python list, which is faster to pack."""
    blob = cursor.string()
    if len(blob) > _SHORT_BYTES:
        elements = ListValue()
        _append_listpack(elements, blob, cursor)
        return elements
    try:
        few = listpack.decode(blob)
    except RdbError as damage:
        raise cursor.error(_DAMAGED_LIST_NODE) from damage
    if not few:
        raise EmptyValue
    return few


def _read_quicklist_2(cursor: Cursor) -> ListValue | list[bytes]:
    count = read_count(cursor)
    if count == 1 and cursor.data.startswith(_PACKED, cursor.position):
        cursor.position += len(_PACKED)
        return _read_one_node(cursor)
    return read_list_nodes(ListValue(), count, cursor)


def read_list_nodes(elements: ListValue, count: int, cursor: Cursor) -> ListValue:
    """Append the next ``count`` nodes of a quicklist to ``elements``, and return that list."""
    for done in range(count):
        start = cursor.position
        try:
            _append_node(elements, cursor)
        except ShortRead as short:
            cursor.position, short.read_rest = start, partial(read_list_nodes, elements, count - done)
            raise
    return _not_empty(elements)


def _append_node(elements: ListValue, cursor: Cursor) -> None:
    container = cursor.length()
    if container not in (PLAIN_NODE, PACKED_NODE):
        raise cursor.error("Quicklist integrity check failed.")
    blob = cursor.string()
    if container == PLAIN_NODE:
        if not blob:
            raise cursor.error(UNREADABLE)
        elements.push_right([blob])
        return
    size = len(elements)
    try:
        _append_listpack(elements, blob, cursor)
    except RdbError:
        elements.drop_right(len(elements) - size)
        elements.push_right(readable_entries(cursor, blob, _DAMAGED_LIST_NODE, 1))


# Sets ---------------------------------------------------------------------------------------------------------


def _check_claim(count: int, cursor: Cursor) -> None:
    """Raise ShortRead if there are fewer bytes than elements, before memory is allocated for them."""
    left = len(cursor.data) - cursor.position
    if count > left:
        raise ShortRead(count - left)


def _table(count: int, cursor: Cursor, *, has_texts: bool) -> MemberTable[Any]:
    """Read ``count`` members or fields directly into a table, without another copy of them."""
    if count > MANY:
        _check_claim(count, cursor)
    return _fill_table(MEMBER_TABLE(has_texts), count, has_texts, cursor)


def _fill_table(table: MemberTable[Any], count: int, has_texts: bool, cursor: Cursor) -> MemberTable[Any]:
    """Read members or fields until the table has ``count``."""
    cursor.position = table.load_rdb(cursor.data, cursor.position, count - len(table))
    for _ in range(len(table), count):
        start = cursor.position
        try:
            member, text = cursor.string(), cursor.string() if has_texts else None
        except ShortRead as short:
            cursor.position, short.read_rest = start, partial(_fill_table, table, count, has_texts)
            raise
        if not table.set(member, text):
            raise cursor.error("Duplicate hash fields detected" if has_texts else "Duplicate set members detected")
    return table


def _read_set(cursor: Cursor) -> list[bytes] | MemberTable[None]:
    count = read_count(cursor)
    if count > SMALL_MEMBERS:
        return _table(count, cursor, has_texts=False)
    members = [cursor.string() for _ in range(count)]
    if len(set(members)) != count:
        raise cursor.error("Duplicate set members detected")
    return members


def _read_set_intset(cursor: Cursor) -> array[int]:
    blob = cursor.string()
    try:
        return intset.decode(blob)
    except RdbError as damage:
        raise cursor.error("Intset integrity check failed.") from damage


def _read_set_listpack(cursor: Cursor) -> list[bytes] | MemberTable[None]:
    members, many = _unpacked(cursor, listpack.entries, "Set listpack integrity check failed.")
    if members:
        if len(set(members)) != len(members):
            raise cursor.error("Duplicate set members detected") from DeepDamage("members are not distinct")
        return members
    counted = _Counted((member, None) for member in many)
    table = table_of(counted, has_texts=False)
    if len(table) != counted.count:
        raise cursor.error("Duplicate set members detected") from DeepDamage("members are not distinct")
    if not counted.count:
        raise EmptyValue
    return table


# Hashes -------------------------------------------------------------------------------------------------------


def _read_hash(cursor: Cursor) -> dict[bytes, bytes] | MemberTable[bytes]:
    count = read_count(cursor)
    if count > max(MANY, cursor.compact_hash_limit):
        return _table(count, cursor, has_texts=True)
    fields: dict[bytes, bytes] = {}
    for _ in range(count):
        field = cursor.string()
        if field in fields:
            if count > cursor.compact_hash_limit:
                raise cursor.error("Duplicate hash fields detected")
            raise cursor.error("Hash with dup elements") from DeepDamage("names are not distinct")
        fields[field] = cursor.string()
    return fields


def _pairs(entries_of: _Entries, complaint: str, cursor: Cursor) -> dict[bytes, bytes] | MemberTable[bytes]:
    """Read a structure of alternating names and values, whose names must be distinct."""
    entries, many = _unpacked(cursor, entries_of, complaint)
    if not entries and cursor.compact_hash_limit > MANY:  # A compact hash keeps the order of its fields.
        entries = list(many)
    pairs: dict[bytes, bytes] | MemberTable[bytes]
    if entries:
        pairs, count = dict(zip(entries[::2], entries[1::2], strict=False)), len(entries)
    else:
        counted = _Counted(_couples(many))
        pairs = table_of(counted, has_texts=True)
        count = 2 * counted.count
    if not count:
        raise EmptyValue
    if len(pairs) * 2 != count:
        # Redis always checks the older layouts, because it converts them.
        reason = "names are not distinct"
        raise cursor.error(complaint) from DeepDamage(reason) if entries_of is listpack.entries else RdbError(reason)
    return pairs


def _couples(entries: Iterator[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield entries in pairs. A single last entry comes twice, so that the check for duplicates finds it."""
    for name in entries:
        text = next(entries, None)
        if text is None:
            yield name, b"0"
            yield name, b"0"
        else:
            yield name, text


class _Counted:
    """An iterable for one iteration that counts its items."""

    def __init__(self, items: Iterator[Any]) -> None:
        self._items = items
        self.count = 0

    def __iter__(self) -> Iterator[Any]:
        for item in self._items:
            self.count += 1
            yield item


_read_hash_zipmap: Final = partial(_pairs, zipmap.entries, "Zipmap integrity check failed.")
_read_hash_ziplist: Final = partial(_pairs, ziplist.entries, "Hash ziplist integrity check failed.")
_read_hash_listpack: Final = partial(_pairs, listpack.entries, DAMAGED_HASH)


# Sorted sets --------------------------------------------------------------------------------------------------


def _read_scored(cursor: Cursor, *, is_binary: bool) -> RankedTable:
    count = read_count(cursor)
    if count > MANY:
        _check_claim(count, cursor)
    return _fill_scores(ranked(()), count, is_binary, cursor)


def _fill_scores(scores: RankedTable, count: int, is_binary: bool, cursor: Cursor) -> RankedTable:
    """Read members with their scores until the table has ``count``."""
    if is_binary:
        cursor.position = scores.load_rdb(cursor.data, cursor.position, count - len(scores))
    read_score = cursor.double if is_binary else cursor.text_double
    for number in range(len(scores), count):
        start = cursor.position
        try:
            member, score = cursor.string(), read_score()
        except ShortRead as short:
            cursor.position, short.read_rest = start, partial(_fill_scores, scores, count, is_binary)
            raise
        if math.isnan(score):
            raise cursor.error("Zset with NAN score detected")
        scores.set(member, score)
        if len(scores) == number:
            raise cursor.error("Duplicate zset fields detected")
    return scores


def _scored_pairs(entries_of: _Entries, complaint: str, cursor: Cursor) -> dict[bytes, float] | RankedTable:
    entries, many = _unpacked(cursor, entries_of, complaint)
    counted = _Counted(_couples(iter(entries) if entries else many))
    pairs = ((member, _score(text, cursor)) for member, text in counted)
    scores = dict(pairs) if entries else ranked(pairs)
    if not counted.count:
        raise EmptyValue
    if len(scores) != counted.count:
        reason = "members are not distinct"
        raise cursor.error(complaint) from DeepDamage(reason) if entries_of is listpack.entries else RdbError(reason)
    return scores


def _score(text: bytes, cursor: Cursor) -> float:
    score = parse_double(text)
    if score is None or math.isnan(score):
        raise cursor.error("Zset with NAN score detected") from DeepDamage("a score that is not a number")
    return score


_read_zset_ziplist: Final = partial(_scored_pairs, ziplist.entries, "Zset ziplist integrity check failed.")
_read_zset_listpack: Final = partial(_scored_pairs, listpack.entries, "Zset listpack integrity check failed.")


# Modules ------------------------------------------------------------------------------------------------------


def _refuse_module(cursor: Cursor) -> Any:
    name = module_type_name(cursor.length())
    raise cursor.error(f"The RDB file contains module data I can't load: no matching module type '{name}'")


def list_of(decoded: ListValue | list[bytes], settings: Settings) -> ListValue:
    """Return a new list as it is stored, in the encoding that its size requires."""
    value = decoded if isinstance(decoded, ListValue) else ListValue.of(decoded)
    value.check_growth(settings)
    return value


def _set_of(members: list[bytes] | array[int] | MemberTable[None], settings: Settings) -> SetValue:
    if isinstance(members, array):
        value = SetValue.of_integers(members, settings.set_max_intset_entries)
    else:
        value = SetValue.of(members, settings.set_max_intset_entries)
    value.choose_encoding(settings)
    return value


def _zset_of_listpack(scores: dict[bytes, float] | RankedTable, settings: Settings) -> SortedSetValue:
    return SortedSetValue.of(scores, settings, is_listpack=True)


def _unchanged(value: Any, _settings: Settings) -> Any:
    return value


Reader = Callable[[Cursor], Any]
Factory = Callable[[Any, Settings], Any]

DECODERS: Final[dict[int, tuple[Reader, Factory]]] = {
    RdbType.STRING: (Cursor.string, _unchanged),
    RdbType.LIST: (_read_list, list_of),
    RdbType.SET: (_read_set, _set_of),
    RdbType.ZSET: (partial(_read_scored, is_binary=False), SortedSetValue.of),
    RdbType.HASH: (_read_hash, HashValue.of),
    RdbType.ZSET_2: (partial(_read_scored, is_binary=True), SortedSetValue.of),
    RdbType.MODULE: (_refuse_module, _unchanged),
    RdbType.MODULE_2: (read_added, _unchanged),
    RdbType.HASH_ZIPMAP: (_read_hash_zipmap, HashValue.of),
    RdbType.LIST_ZIPLIST: (partial(_read_ziplists, 1, "List ziplist integrity check failed."), list_of),
    RdbType.SET_INTSET: (_read_set_intset, _set_of),
    RdbType.ZSET_ZIPLIST: (_read_zset_ziplist, _zset_of_listpack),
    RdbType.HASH_ZIPLIST: (_read_hash_ziplist, HashValue.of),
    RdbType.LIST_QUICKLIST: (_read_quicklist, list_of),
    RdbType.HASH_LISTPACK: (_read_hash_listpack, HashValue.of),
    RdbType.ZSET_LISTPACK: (_read_zset_listpack, _zset_of_listpack),
    RdbType.LIST_QUICKLIST_2: (_read_quicklist_2, list_of),
    RdbType.SET_LISTPACK: (_read_set_listpack, _set_of),
    **{code: (partial(read_stream, version), _unchanged) for code, version in STREAM_VERSIONS.items()},
}
DEFAULTS: Final = Settings()
"""The settings of a server with the default encodings."""
