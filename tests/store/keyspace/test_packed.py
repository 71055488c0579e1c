"""Tests of packed values: they are the values that were packed, in files, for DUMP and for commands."""

from __future__ import annotations

import struct
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length, encode_string
from cluster.base.native.table import PackedValue
from cluster.base.settings import Settings
from cluster.store.keyspace import packed, values
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.packed import MOST_BYTES, MOST_ELEMENTS, MOST_SEARCHED, pack, packing_limits, unpack
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.strings import is_string
from cluster.store.persistence.dump_payload import dump
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_reader import LoadPolicy, RdbParser
from cluster.store.persistence.snapshot import KeyspaceSink
from tests.store.persistence import compact_samples
from tests.store.persistence.compact_samples import intset_of
from tests.store.persistence.kernel import compiled_kernel, with_kernel
from tests.store.persistence.rdb_samples import rdb
from tests.support.sessions import ServerHarness

pytestmark = pytest.mark.ci

SETTINGS = Settings()

texts = st.one_of(
    st.binary(max_size=6),
    st.integers(-(2**63), 2**63 - 1).map(lambda number: b"%d" % number),
    st.integers(0, 300).map(lambda number: b"%d" % number),
    st.sampled_from([b"long text " * 3, b"x" * 64, b"y" * 65, b"007", b"-0", b""]),
)
scores = st.floats(allow_nan=False)
integers = st.integers(-(2**63), 2**63 - 1).map(lambda number: b"%d" % number)


def hash_with(pairs: dict[bytes, bytes]) -> HashValue:
    value = HashValue()
    for field, text in pairs.items():
        value.put(field, text, SETTINGS)
    return value


def set_with(members: list[bytes]) -> SetValue:
    value = SetValue()
    for member in members:
        value.add(member, 20)
    if len(members) > 3:
        value.remove(members[0])  # An intset keeps the width that it had.
    return value


def sorted_set_with(members: dict[bytes, float]) -> SortedSetValue:
    value = SortedSetValue()
    for member, score in members.items():
        value.put(member, score, SETTINGS)
    return value


collections = st.one_of(
    st.dictionaries(texts, texts, min_size=1).map(hash_with),
    st.lists(texts, min_size=1, max_size=MOST_SEARCHED + 2).map(ListValue.of),
    st.lists(texts, min_size=1, unique=True).map(set_with),
    st.lists(integers, min_size=1, unique=True).map(set_with),
    st.dictionaries(texts, scores, min_size=1).map(sorted_set_with),
)


@given(value=collections)
@example(value=ListValue.of([b"x" * 8170]))
@example(value=ListValue.of([b"x" * 8192]))
@example(value=ListValue.of([b"x" * 400] * 21))
@example(value=set_with([b"x" * 8180]))
@example(value=set_with([b"x" * 8192]))
@example(value=set_with([b"%d" % number for number in range(30)]))
@example(value=set_with([b"m%d" % number for number in range(100)]))
@example(value=hash_with({b"n": b"x" * 8100}))
@example(value=hash_with({b"%d" % number: b"x" for number in range(MOST_ELEMENTS + 1)}))
@example(value=sorted_set_with({b"m": 5.0, b"n": -0.0}))
def test_a_packed_value_is_the_value(value: Any) -> None:
    with with_kernel():
        small = pack(value)
        if small is None:
            assert len(value) > MOST_SEARCHED or sum(map(len, value)) > 8100 or value.encoding() == b"skiplist"
            return
        assert type(small) is PackedValue and not is_string(small)
        assert hash(small) == hash(bytes(small))
        found = unpack(small)
        assert type(found) is type(value)
        assert list(found) == list(value)
        assert dump(small) == dump(found) == dump(value)
        assert values.type_name(small) == value.type_name
        assert values.encoding(small) == found.encoding() == value.encoding()
        assert values.effort(small) == value.free_effort()
        assert packed.is_listpack(small) == packed.is_listpack(found)
        assert values.mix_value(EMPTY_DIGEST, small, expires=False) == value.mix_into_digest(EMPTY_DIGEST)


def test_other_values_stay_as_they_are() -> None:
    with with_kernel():
        for value in (b"text", 5, None, StreamValue()):
            assert pack(value) is None
        with pytest.raises(TypeError):
            vars(packed)["unpack_entries"](b"text")


@st.composite
def bodies(draw: st.DrawFn) -> tuple[int, bytes]:
    """Draw a type with a small value of it, in most layouts, also compressed."""
    compress = draw(st.booleans())
    distinct = draw(st.lists(texts, min_size=1, max_size=20, unique=True))
    several = draw(st.lists(texts, min_size=len(distinct), max_size=len(distinct)))
    numbers = sorted(draw(st.sets(st.integers(-(2**63), 2**63 - 1), min_size=1, max_size=20)))
    pairs = [text for pair in zip(distinct, several, strict=True) for text in pair]
    points = [draw(scores) for _ in distinct]
    scored = [text for member, score in zip(distinct, points, strict=True) for text in (member, b"%.17g" % score)]

    def one(blob: bytes) -> bytes:
        return encode_string(blob, compress=compress)

    def strings(items: list[bytes]) -> bytes:
        return b"".join(map(one, items))

    def count(items: list[bytes]) -> bytes:
        return encode_length(len(items))

    return draw(
        st.sampled_from(
            [
                (RdbType.LIST, count(several) + strings(several)),
                (RdbType.LIST_ZIPLIST, one(compact_samples.ziplist(several))),
                (RdbType.LIST_QUICKLIST, b"\x01" + one(compact_samples.ziplist(several))),
                (RdbType.LIST_QUICKLIST_2, b"\x01\x02" + one(encode_listpack(several))),
                (RdbType.LIST_QUICKLIST_2, b"\x02\x02" + one(encode_listpack(several)) + b"\x01" + one(b"plain")),
                (RdbType.SET, count(distinct) + strings(distinct)),
                (RdbType.SET_INTSET, one(intset_of(numbers))),
                (RdbType.SET_LISTPACK, one(encode_listpack(distinct))),
                (RdbType.HASH, count(distinct) + strings(pairs)),
                (RdbType.HASH_ZIPLIST, one(compact_samples.ziplist(pairs))),
                (RdbType.HASH_LISTPACK, one(encode_listpack(pairs))),
                (
                    RdbType.ZSET_2,
                    count(distinct)
                    + b"".join(
                        one(member) + struct.pack("<d", score) for member, score in zip(distinct, points, strict=True)
                    ),
                ),
                (RdbType.ZSET_LISTPACK, one(encode_listpack(scored))),
            ]
        )
    )


limits = st.builds(
    Settings,
    hash_max_listpack_entries=st.sampled_from([0, 3, 512]),
    hash_max_listpack_value=st.sampled_from([0, 5, 64]),
    set_max_intset_entries=st.sampled_from([0, 3, 512]),
    zset_max_listpack_entries=st.sampled_from([0, 3, 128]),
    zset_max_listpack_value=st.sampled_from([0, 5, 64]),
)


def loaded(code: int, body: bytes, settings: Settings) -> Any:
    """Return the value that a server has after it has loaded a file."""
    keyspace = Keyspace(1)
    parser = RdbParser(KeyspaceSink(keyspace, lambda *_: None, settings=settings), LoadPolicy())
    parser.feed(rdb(bytes((code,)) + compact_samples.stored(b"k") + body))
    parser.feed_end()
    parser.parse()
    return keyspace.databases[0].table.peek(b"k")


@given(sample=bodies(), settings=limits, compress_up_to=st.sampled_from([0, 1 << 40]))
@example(
    sample=(RdbType.ZSET_LISTPACK, compact_samples.stored(encode_listpack([b"m", b"-0"]))),
    settings=SETTINGS,
    compress_up_to=0,
)
@example(
    sample=(RdbType.SET_INTSET, compact_samples.stored(intset_of([0]))),
    settings=Settings(set_max_intset_entries=0),
    compress_up_to=0,
)
def test_files_are_loaded_and_written_alike(sample: tuple[int, bytes], settings: Settings, compress_up_to: int) -> None:
    """The kernel writes packed values without encoders in Python.

    They would take references, and a child process would copy the pages of the data.
    """
    expected = loaded(*sample, settings)
    with with_kernel():
        value = loaded(*sample, settings)
        assert type(value) is PackedValue or expected.encoding() == b"skiplist"
        assert values.encoding(value) == expected.encoding()
        assert dump(value) == dump(expected)
        if type(value) is PackedValue:
            chunk, count, position, left, _ = compiled_kernel().encode_entries(
                {b"k": value}, 0, {}, MOST_BYTES, compress_up_to
            )
            assert (count, position, left) == (1, -1, None)
            assert dump(loaded(chunk[0], chunk[3:], settings)) == dump(expected)
            assert not compress_up_to or compact_samples.stored(b"long text " * 3) not in chunk


@given(members=st.lists(texts, max_size=20))
@example(members=[b"7", b"7"])
def test_the_kernel_packs_a_set_in_a_listpack_unless_a_member_is_repeated(members: list[bytes]) -> None:
    members = [b"no integer", *members]
    entry = bytes((RdbType.SET_LISTPACK, 1)) + b"k" + encode_string(encode_listpack(members), compress=True)
    entries, _position = compiled_kernel().read_keys(entry, 0, 10, packing_limits(SETTINGS))
    found = [compiled_kernel().unpack_entries(entry[1]) for entry in entries]
    assert found == ([members] if len(set(members)) == len(members) else [])


@pytest.mark.parametrize(("size", "place"), [(1, -2), (200, -2), (200, -3)])
def test_the_kernel_packs_no_listpack_with_a_wrong_backward_length(size: int, place: int) -> None:
    """The last entries of a packed value are found by these lengths."""
    listpack = bytearray(encode_listpack([b"first", b"x" * size]))
    for count in (1, 0):
        entry = bytes((RdbType.LIST_QUICKLIST_2, 1)) + b"k\x01\x02" + encode_string(bytes(listpack), compress=False)
        assert len(compiled_kernel().read_keys(entry, 0, 10, packing_limits(SETTINGS))[0]) == count
        listpack[place] += 1


@pytest.mark.parametrize(("count", "is_read"), [(1, True), (0x20000001, False)])
def test_the_size_of_an_intset_is_no_32_bit_number(count: int, is_read: bool) -> None:
    """On a 32-bit machine, 0x20000001 members of 8 bytes would seem to need 8 bytes."""
    numbers = struct.pack("<IIq", 8, count, 5)
    entry = bytes((RdbType.SET_INTSET, 1)) + b"k" + bytes((len(numbers),)) + numbers
    entries, position = compiled_kernel().read_keys(entry, 0, 10, packing_limits(SETTINGS))
    assert (len(entries), position) == ((1, len(entry)) if is_read else (0, 0))


@pytest.mark.parametrize(
    ("create", "change", "count"),
    [
        (("HSET", "k", "a", "1", "b", "2"), ("HINCRBYFLOAT", "k", "a", "1.5"), "HLEN"),
        (("HSET", "k", "a", "1", "b", "x" * 100), ("HSETNX", "k", "c", "1.5"), "HLEN"),
        (("SADD", "k", "a", "b"), ("SPOP", "k", "1"), "SCARD"),
        (("SADD", "k", "1", "2"), ("SMOVE", "k", "other", "1"), "SCARD"),
        (("ZADD", "k", "1", "a", "2", "b"), ("ZADD", "k", "GT", "5", "a"), "ZCARD"),
        (("GEOADD", "k", "1", "1", "a"), ("ZUNIONSTORE", "k", "2", "k", "k"), "ZCARD"),
        (("RPUSH", "k", "a", "b"), ("LMOVE", "k", "k", "LEFT", "RIGHT"), "LLEN"),
    ],
)
def test_a_small_collection_is_packed_after_each_command(
    create: tuple[str, ...], change: tuple[str, ...], count: str
) -> None:
    with with_kernel(), ServerHarness() as bench:
        client = bench.connect()
        table = bench.server.keyspace.databases[0].table
        for request in (create, change, (count, "k"), ("EXPIRE", "k", "100"), ("RENAME", "k", "j"), ("COPY", "j", "k")):
            assert not client.ask(*request).startswith(b"-")
            assert {type(table.peek(key)) for key in (b"k", b"j", b"other") if key in table} == {PackedValue}


def test_commands_for_keys_of_any_type_unpack_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    with with_kernel(), ServerHarness() as bench:
        client = bench.connect()
        client.ask("SADD", "k", "a", "b")
        monkeypatch.setattr(packed, "unpack_entries", None)

        assert client.ask("TYPE", "k") == b"+set\r\n"
        assert client.ask("OBJECT", "ENCODING", "k") == b"$9\r\nhashtable\r\n"
        assert client.ask("SCAN", "0", "TYPE", "set").endswith(b"*1\r\n$1\r\nk\r\n")
        assert client.ask("MEMORY", "USAGE", "k").startswith(b":")
        assert client.ask("MGET", "k") == b"*1\r\n$-1\r\n"
        assert client.ask("SET", "k", "v", "NX") == b"$-1\r\n"
        assert client.ask("GET", "k").startswith(b"-WRONGTYPE")
        for request in (("TOUCH", "k"), ("COPY", "k", "j"), ("UNLINK", "k")):
            assert client.ask(*request) == b":1\r\n"
