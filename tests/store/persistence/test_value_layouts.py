"""Tests that all layouts of all types are decoded to the right decoded data, and that damaged ones raise RdbError."""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.errors import RdbError
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length, encode_string
from cluster.store.keyspace.consumer_groups import ENTRIES_READ_UNKNOWN
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.stream_ids import MAX_ID
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_reader import LoadPolicy
from cluster.store.persistence.rdb_values import DECODERS, DEFAULTS, EmptyValue
from tests.store.persistence.compact_samples import intset_of, stored, stream, stream_node, ziplist, zipmap
from tests.store.persistence.rdb_samples import (
    every_kind_loadable,
    mutations,
    parse,
    parse_error,
    rdb,
    read_decoded,
    shown,
)
from tests.store.persistence.test_expiring_hash_layout import SOUND as EXPIRING_HASHES
from tests.store.persistence.test_hash_templates import LAYOUTS as HASHES_WITH_TEMPLATES
from tests.support.streams import described, pair


def strings(*texts: bytes) -> bytes:
    return b"".join(encode_string(text, compress=True) for text in texts)


def double(number: float) -> bytes:
    return struct.pack("<d", number)


def group(version: int) -> bytes:
    """Return a group with one consumer, which has to acknowledge entry 5-1."""
    entry_id = struct.pack(">QQ", 5, 1)
    return b"".join(
        (
            strings(b"group"),
            encode_length(5),
            encode_length(1),
            encode_length(2**64 - 1) if version >= 2 else b"",
            encode_length(1),
            entry_id + (1234).to_bytes(8, "little") + encode_length(3),
            encode_length(1),
            strings(b"consumer"),
            (77).to_bytes(8, "little"),
            (88).to_bytes(8, "little") if version >= 3 else b"",
            encode_length(1),
            entry_id,
        )
    )


NODES = [
    stream_node(
        (5, 1),
        [b"f", b"g"],
        [
            ((5, 1), [(b"f", b"1"), (b"g", b"x")], False),
            ((5, 2), [(b"f", b"2"), (b"g", b"y")], True),
            ((6, 0), [(b"other", b"3")], False),
        ],
    ),
    stream_node((9, 0), [b"f"], [((9, 0), [(b"f", b"4")], False)]),
]


def stream_with_producers(only_group: bytes) -> bytes:
    """Return a stream that ends with the default limits of idempotent producers, and has no records."""
    return stream(NODES, 3, *NUMBERS_2, groups=[only_group]) + 2 * encode_length(100) + bytes(3)


def expected_stream(version: int) -> dict[str, Any]:
    """Return the expected content of the samples of each version."""
    return {
        "nodes": [
            (
                (5, 1),
                [b"f", b"g"],
                [
                    ((5, 1), [b"f", b"1", b"g", b"x"], False),
                    ((5, 2), [b"f", b"2", b"g", b"y"], True),
                    ((6, 0), [b"other", b"3"], False),
                ],
                67,
            ),
            ((9, 0), [b"f"], [((9, 0), [b"f", b"4"], False)], 28),
        ],
        "length": 3,
        "last_id": (9, 0),
        "first_id": (5, 1),
        "max_deleted_id": (5, 2) if version >= 2 else (0, 0),
        "entries_added": 4 if version >= 2 else 3,
        "groups": {
            b"group": {
                "last_id": (5, 1),
                "entries_read": ENTRIES_READ_UNKNOWN if version >= 2 else 1,
                "pending": [((5, 1), b"consumer", 1234, 3)],
                "consumers": {b"consumer": (77, [((5, 1), b"consumer", 1234, 3)])},
            }
        },
    }


def empty_stream(version: int) -> dict[str, Any]:
    return {
        "nodes": [],
        "length": 0,
        "last_id": (9, 0),
        "first_id": (5, 1) if version >= 2 else pair(MAX_ID),
        "max_deleted_id": (5, 2) if version >= 2 else (0, 0),
        "entries_added": 4 if version >= 2 else 0,
        "groups": {},
    }


NUMBERS_2 = (9, 0, 5, 1, 5, 2, 4)
SAMPLES: list[tuple[RdbType, bytes, Any]] = [
    (RdbType.STRING, strings(b"text"), b"text"),
    (RdbType.LIST, b"\x03" + strings(b"a", b"1", b"a"), [b"a", b"1", b"a"]),
    (RdbType.LIST_ZIPLIST, stored(ziplist([b"a", 1])), [b"a", b"1"]),
    (
        RdbType.LIST_QUICKLIST,
        b"\x03" + stored(ziplist([b"a", 1])) + stored(ziplist([])) + stored(ziplist([70000])),
        [b"a", b"1", b"70000"],
    ),
    (
        RdbType.LIST_QUICKLIST_2,
        b"\x03\x02"
        + stored(encode_listpack([b"a", b"1"]))
        + b"\x01"
        + strings(b"big")
        + b"\x02"
        + stored(encode_listpack([])),
        [b"a", b"1", b"big"],
    ),
    (RdbType.SET, b"\x02" + strings(b"a", b"7"), [b"a", b"7"]),
    (RdbType.SET_INTSET, stored(intset_of([-3, 40000])), [b"-3", b"40000"]),
    (RdbType.SET_LISTPACK, stored(encode_listpack([b"a", b"7"])), [b"a", b"7"]),
    (RdbType.HASH, b"\x02" + strings(b"f", b"1", b"g", b"f"), {b"f": b"1", b"g": b"f"}),
    (RdbType.HASH_ZIPMAP, stored(zipmap([(b"f", b"1")], 3)), {b"f": b"1"}),
    (RdbType.HASH_ZIPLIST, stored(ziplist([b"f", 1])), {b"f": b"1"}),
    (RdbType.HASH_LISTPACK, stored(encode_listpack([b"f", b"1"])), {b"f": b"1"}),
    (
        RdbType.ZSET,
        b"\x04"
        + strings(b"a")
        + b"\x031.5"
        + strings(b"b")
        + b"\xfe"
        + strings(b"c")
        + b"\xff"
        + strings(b"d")
        + b"\x041e22",
        {b"a": 1.5, b"b": math.inf, b"c": -math.inf, b"d": 1e22},
    ),
    (
        RdbType.ZSET_2,
        b"\x02" + strings(b"a") + double(1.5) + strings(b"b") + double(-math.inf),
        {b"a": 1.5, b"b": -math.inf},
    ),
    (RdbType.ZSET_ZIPLIST, stored(ziplist([b"a", 1, b"b", b"2.5"])), {b"a": 1.0, b"b": 2.5}),
    (
        RdbType.ZSET_LISTPACK,
        stored(encode_listpack([b"a", b"1", b"b", b"inf"])),
        {b"a": 1.0, b"b": math.inf},
    ),
    (RdbType.STREAM_LISTPACKS, stream(NODES, 3, 9, 0, groups=[group(1)]), expected_stream(1)),
    (RdbType.STREAM_LISTPACKS_2, stream(NODES, 3, *NUMBERS_2, groups=[group(2)]), expected_stream(2)),
    (RdbType.STREAM_LISTPACKS_3, stream(NODES, 3, *NUMBERS_2, groups=[group(3)]), expected_stream(3)),
    (RdbType.STREAM_LISTPACKS_4, stream_with_producers(group(3)), expected_stream(3)),
    (RdbType.STREAM_LISTPACKS_5, stream_with_producers(group(3) + b"\0"), expected_stream(3)),
    (RdbType.STREAM_LISTPACKS_2, stream([], 0, *NUMBERS_2), empty_stream(2)),
    (RdbType.STREAM_LISTPACKS, stream([], 0, 9, 0), empty_stream(1)),
]
NAMES = [f"{code.name}-{number}" for number, (code, *_rest) in enumerate(SAMPLES)]
FACTORIES = {code: build for code, (_read, build) in DECODERS.items()}
"""The real ones, which the fixture ``loadable`` replaces."""
CLASSES = {
    "STRING": bytes,
    "LIST": ListValue,
    "SET": SetValue,
    "HASH": HashValue,
    "ZSET": SortedSetValue,
    "STREAM": StreamValue,
}


@pytest.fixture(autouse=True)
def loadable() -> Iterator[None]:
    with every_kind_loadable():
        yield


@pytest.mark.parametrize(("code", "data", "expected"), SAMPLES, ids=NAMES)
def test_layouts(code: RdbType, data: bytes, expected: Any) -> None:
    cursor = Cursor(data)
    plain = read_decoded(code, cursor)
    assert (described(plain) if isinstance(plain, StreamValue) else shown(plain)) == expected
    assert cursor.position == len(data)
    assert type(FACTORIES[code](plain, DEFAULTS)) is CLASSES[code.name.partition("_")[0]]


def test_every_type_that_holds_data_has_a_sample() -> None:
    codes = {code for code, *_rest in SAMPLES} | {body[0] for body, _version in EXPIRING_HASHES}
    codes |= {body[0] for body in HASHES_WITH_TEMPLATES.values()}
    assert codes == set(RdbType) - {RdbType.MODULE, RdbType.MODULE_2}


@pytest.mark.parametrize(("code", "data", "expected"), SAMPLES, ids=NAMES)
def test_every_prefix_falls_short(code: RdbType, data: bytes, expected: Any) -> None:
    for size in range(len(data)):
        with pytest.raises(ShortRead):
            read_decoded(code, Cursor(data[:size]))


@pytest.mark.parametrize(("code", "data", "expected"), SAMPLES, ids=NAMES)
@given(choices=st.data())
@pytest.mark.slow
def test_mutations_load_or_raise(code: RdbType, data: bytes, expected: Any, choices: st.DataObject) -> None:
    mutated = choices.draw(mutations(data))
    try:
        read_decoded(code, Cursor(mutated))
    except (RdbError, ShortRead, EmptyValue):
        pass


@given(st.sampled_from(list(DECODERS)), st.binary(max_size=120))
def test_random_bytes_load_or_raise(code: RdbType, data: bytes) -> None:
    try:
        read_decoded(code, Cursor(data))
    except (RdbError, ShortRead, EmptyValue):
        pass


def one(code: int, data: bytes) -> bytes:
    return rdb(bytes((code,)) + b"\x01k" + data)


@pytest.mark.parametrize(
    ("code", "data", "words"),
    [
        (RdbType.SET, b"\x02" + strings(b"a", b"a"), "Duplicate set members detected"),
        (RdbType.SET_LISTPACK, stored(encode_listpack([b"a", b"a"])), "Duplicate set members detected"),
        (RdbType.HASH, b"\x02" + strings(b"a", b"1", b"a", b"2"), "Hash with dup elements"),
        (RdbType.HASH, encode_length(513) + strings(b"a", b"1") * 513, "Duplicate hash fields detected"),
        (
            RdbType.HASH_LISTPACK,
            stored(encode_listpack([b"a", b"1", b"a", b"2"])),
            "Hash listpack integrity check failed.",
        ),
        (RdbType.HASH_LISTPACK, stored(encode_listpack([b"a"])), "Hash listpack integrity check failed."),
        (RdbType.HASH_ZIPLIST, stored(b"junk"), "Hash ziplist integrity check failed."),
        (RdbType.HASH_ZIPMAP, stored(b"junk"), "Zipmap integrity check failed."),
        (RdbType.SET_INTSET, stored(b"junk"), "Intset integrity check failed."),
        (RdbType.LIST_ZIPLIST, stored(b"junk"), "List ziplist integrity check failed."),
        (RdbType.LIST_QUICKLIST, b"\x01" + stored(b"junk"), "Ziplist integrity check failed."),
        (RdbType.LIST_QUICKLIST_2, b"\x01\x02" + stored(b"junk"), "Listpack integrity check failed."),
        (RdbType.LIST_QUICKLIST_2, b"\x01\x03" + stored(b"junk"), "Quicklist integrity check failed."),
        (RdbType.LIST_QUICKLIST_2, b"\x01\x01\x00", "Unexpected EOF reading RDB file"),
        (RdbType.ZSET_2, b"\x01" + strings(b"a") + double(math.nan), "Zset with NAN score detected"),
        (RdbType.ZSET, b"\x01" + strings(b"a") + b"\xfd", "Zset with NAN score detected"),
        (RdbType.ZSET, b"\x01" + strings(b"a") + b"\x03abc", "Unexpected EOF reading RDB file"),
        (RdbType.ZSET_2, b"\x02" + (strings(b"a") + double(1.0)) * 2, "Duplicate zset fields detected"),
        (RdbType.ZSET_ZIPLIST, stored(ziplist([b"a"])), "Zset ziplist integrity check failed."),
        (RdbType.STREAM_LISTPACKS, b"\x01" + strings(b"short"), "Stream node key entry is not the size of a stream ID"),
        (RdbType.STREAM_LISTPACKS, stream([NODES[1]] * 2, 2, 9, 0), "Listpack re-added with existing key"),
        (RdbType.STREAM_LISTPACKS, stream([], 1, 9, 0), "Stream length inconsistent with rax entries"),
        (
            RdbType.STREAM_LISTPACKS,
            stream([stored(bytes(16)) + stored(encode_listpack([]))], 0, 9, 0),
            "Empty listpack inside stream",
        ),
        (
            RdbType.STREAM_LISTPACKS,
            stream(NODES, 3, 9, 0, groups=[group(1)] * 2),
            "Duplicated consumer group name group",
        ),
    ],
)
def test_damage_in_redis_words(code: int, data: bytes, words: str) -> None:
    assert parse_error(one(code, data), LoadPolicy(accepts_damage=False)).endswith(f"-> {words}")


@pytest.mark.parametrize("accepts_damage", [False, True])
@pytest.mark.parametrize("members", [10, 800, 3000])
def test_a_damaged_ziplist_is_refused_in_redis_words_after_an_invalid_score(members: int, accepts_damage: bool) -> None:
    blob = bytearray(ziplist([b"first", b"no number", *range(2 * members)]))
    blob[8] ^= 1  # The count, which is checked last.
    error = parse_error(one(RdbType.ZSET_ZIPLIST, stored(bytes(blob))), LoadPolicy(accepts_damage=accepts_damage))
    assert error.endswith("-> Zset ziplist integrity check failed.")


@pytest.mark.parametrize(
    "data",
    [
        bytes((RdbType.LIST,)) + b"\x01k\x00",
        bytes((RdbType.SET_LISTPACK,)) + b"\x01k" + stored(encode_listpack([])),
        bytes((RdbType.HASH_ZIPLIST,)) + b"\x01k" + stored(ziplist([])),
        bytes((RdbType.LIST_QUICKLIST_2,)) + b"\x01k\x01\x02" + stored(encode_listpack([])),
    ],
)
def test_empty_collections_are_skipped_while_loading(data: bytes) -> None:
    sink, parser = parse(rdb(b"\xfc" + bytes(8) + data, b"\x00\x04next\x01v"))
    assert sink.entries == [(0, b"next", b"v", None, None, None)]
    assert parser.counts.empty_keys_skipped == 1
    assert ("warning", "rdbLoadObject skipping empty key: k") in sink.lines
    assert ("warning", "Done loading RDB, keys loaded: 1, keys expired: 0, empty keys skipped: 1.") in sink.lines
