"""Tests of files with damaged values. As in Redis, readable parts are kept, and the log reports the damage."""

from __future__ import annotations

import struct
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base.errors import RdbError
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length
from cluster.base.settings import Settings
from cluster.store.keyspace.consumer_groups import Group
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.stream_ids import make_id
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence import damaged_values, listpack, rdb_values, stream_layout
from cluster.store.persistence.dump_payload import dump, restore
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_reader import LoadPolicy, RdbParser
from cluster.store.persistence.snapshot import KeyspaceSink
from tests.store.persistence.compact_samples import intset_of, stored, stream, stream_node, ziplist
from tests.store.persistence.rdb_samples import mutations, parse_error, rdb
from tests.support.examples import examples

SETTINGS = Settings()


def entry(code: int, body: bytes, key: bytes = b"k") -> bytes:
    return bytes((code,)) + stored(key) + body


def load(*entries: bytes, accepts_damage: bool = True, piece_bytes: int = 1 << 30) -> tuple[Keyspace, list[str]]:
    """Load a file with these keys. Return its data and the warnings."""
    keyspace = Keyspace(1)
    lines: list[str] = []
    sink = KeyspaceSink(keyspace, lambda level, text: lines.append(text) if level == "warning" else None)
    parser = RdbParser(sink, LoadPolicy(accepts_damage=accepts_damage))
    data = rdb(*entries)
    for position in range(0, len(data), piece_bytes):
        parser.feed(data[position : position + piece_bytes])
        parser.parse()
    parser.feed_end()
    parser.parse()
    return keyspace, lines


def value(keyspace: Keyspace, key: bytes = b"k") -> Any:
    return keyspace.databases[0].table.peek(key)


def plain(loaded: Any) -> Any:
    """Return a value in a comparable form."""
    if isinstance(loaded, StreamValue):
        return [(entry_id >> 64, entry_id & 0xFFFF, list(pairs)) for entry_id, pairs in loaded.entries()]
    if hasattr(loaded, "fields"):
        return dict(loaded.fields.items())
    if hasattr(loaded, "scores"):
        return dict(loaded.scores.items())
    return list(loaded)


def raw_intset(*members: int) -> bytes:
    return struct.pack("<II", 2, len(members)) + struct.pack(f"<{len(members)}h", *members)


def with_count(pack: bytes, count: int) -> bytes:
    return pack[:4] + struct.pack("<H", count) + pack[6:]


ENTRIES = [((5, number), [(b"f", b"%d" % number)], False) for number in range(1, 4)]
NODE = stream_node((5, 1), [b"f"], ENTRIES)
WHOLE = [(5, 1, [b"f", b"1"]), (5, 2, [b"f", b"2"]), (5, 3, [b"f", b"3"])]
LIST = encode_listpack([b"aa", b"bb", b"cc"])
NODE_ITEMS = [b"3", b"0", b"1", b"f", b"0", *(text for n in (b"0", b"1", b"2") for text in (b"2", b"0", n, b"v", b"4"))]


def node_of(items: list[bytes]) -> bytes:
    return stored(struct.pack(">QQ", 5, 1)) + stored(encode_listpack(items))


DAMAGED = {
    "stream length": (RdbType.STREAM_LISTPACKS, stream([NODE], 5, 5, 3), stream_layout.WRONG_LENGTH, WHOLE),
    "stream last id": (RdbType.STREAM_LISTPACKS, stream([NODE], 3, 5, 1), stream_layout.LOW_LAST_ID, WHOLE),
    "stream order": (
        RdbType.STREAM_LISTPACKS,
        stream([stream_node((5, 1), [b"f"], [ENTRIES[0], ENTRIES[2], ENTRIES[1]])], 3, 5, 3),
        damaged_values.UNORDERED_STREAM,
        WHOLE,
    ),
    "stream node counts": (
        RdbType.STREAM_LISTPACKS_2,
        stream([node_of([b"7", *NODE_ITEMS[1:]])], 3, 5, 3, 5, 1, 0, 0, 3),
        damaged_values.WRONG_NODE_COUNTS,
        [(5, 1, [b"f", b"v"]), (5, 2, [b"f", b"v"]), (5, 3, [b"f", b"v"])],
    ),
    "stream entry size": (
        RdbType.STREAM_LISTPACKS_2,
        stream([node_of([*NODE_ITEMS[:-1], b"9"])], 3, 5, 3, 5, 1, 0, 0, 3),
        damaged_values.WRONG_NODE_COUNTS,
        [(5, 1, [b"f", b"v"]), (5, 2, [b"f", b"v"]), (5, 3, [b"f", b"v"])],
    ),
    "half a stream node": (
        RdbType.STREAM_LISTPACKS_2,
        stream([node_of(NODE_ITEMS[:-3])], 2, 5, 3, 5, 1, 0, 0, 3),
        damaged_values.LOST_STREAM_ENTRIES,
        [(5, 1, [b"f", b"v"]), (5, 2, [b"f", b"v"])],
    ),
    "intset": (
        RdbType.SET_INTSET,
        stored(raw_intset(5, -1, 5, 3)),
        damaged_values.UNORDERED_INTSET,
        [b"-1", b"3", b"5"],
    ),
    "hash twice": (
        RdbType.HASH_LISTPACK,
        stored(encode_listpack([b"a", b"1", b"b", b"2", b"a", b"3"])),
        damaged_values.DUPLICATES,
        {b"a": b"1", b"b": b"2"},
    ),
    "hash odd": (
        RdbType.HASH_LISTPACK,
        stored(encode_listpack([b"a", b"1", b"b"])),
        damaged_values.ODD,
        {b"a": b"1"},
    ),
    "ordinary hash twice": (
        RdbType.HASH,
        b"\x02" + b"".join(map(stored, (b"a", b"1", b"a", b"2"))),
        damaged_values.DUPLICATES,
        {b"a": b"1"},
    ),
    "zset twice": (
        RdbType.ZSET_LISTPACK,
        stored(encode_listpack([b"a", b"1", b"b", b"2", b"a", b"3"])),
        damaged_values.DUPLICATES,
        {b"a": 1.0, b"b": 2.0},
    ),
    "zset score": (
        RdbType.ZSET_LISTPACK,
        stored(encode_listpack([b"a", b"nan", b"b", b"2x"])),
        damaged_values.NO_NUMBER,
        {b"a": 0.0, b"b": 2.0},
    ),
    "zset ziplist score": (
        RdbType.ZSET_ZIPLIST,
        stored(ziplist([b"a", b"text"])),
        damaged_values.NO_NUMBER,
        {b"a": 0.0},
    ),
    "set twice": (
        RdbType.SET_LISTPACK,
        stored(encode_listpack([b"b", b"a", b"b"])),
        damaged_values.DUPLICATES,
        [b"b", b"a"],
    ),
    "list count": (
        RdbType.LIST_QUICKLIST_2,
        b"\x01\x02" + stored(with_count(LIST, 9)),
        rdb_values.WRONG_LENGTHS,
        [b"aa", b"bb", b"cc"],
    ),
    "list back length": (
        RdbType.LIST_QUICKLIST_2,
        b"\x01\x02" + stored(LIST.replace(b"bb\x03", b"bb\x07")),
        rdb_values.WRONG_LENGTHS,
        [b"aa", b"bb", b"cc"],
    ),
    "list entry too long": (
        RdbType.LIST_QUICKLIST_2,
        b"\x02\x02" + stored(LIST.replace(b"\x82bb", b"\xbfbb")) + b"\x01" + stored(b"big"),
        rdb_values.LOST_ENTRIES,
        [b"aa", b"cc", b"big"],
    ),
}


@pytest.mark.parametrize("name", DAMAGED)
def test_damage_inside_is_repaired_and_logged(name: str) -> None:
    code, body, what, expected = DAMAGED[name]
    keyspace, warnings = load(entry(code, body), b"\x00\x04next\x01v")
    assert plain(value(keyspace)) == expected
    assert value(keyspace, b"next") == b"v"
    assert warnings == [f"RDB: repaired {what}. Keys: 1 ('k')"]


@pytest.mark.parametrize("damaged", [b"\x82bb", b"\x832.5"])
def test_repair_keeps_the_members_that_redis_reads_from_the_end_of_a_sorted_set(damaged: bytes) -> None:
    members = [b"aa", b"1.5", b"bb", b"2.5", b"c" * 200, b"3.5"]
    blob = encode_listpack(members).replace(damaged, b"\xf5" + damaged[1:])
    assert listpack.decode(listpack.repair(blob, 2)[0]) == members[:2] + members[4:]


@pytest.mark.slow
@pytest.mark.parametrize("piece_bytes", [1, 50, 1 << 30])
@pytest.mark.parametrize("place", [0, 10, 19])
def test_a_damaged_node_is_repaired_wherever_the_pieces_of_its_list_end(place: int, piece_bytes: int) -> None:
    """The damage is at the end of a long node, so the strict reader has appended elements before it fails."""
    long = [b"e%d" % number for number in range(3000)]
    nodes = [LIST] * 20
    nodes[place] = encode_listpack([*long, b"zz"]).replace(b"\x82zz", b"\xbfzz")
    body = encode_length(len(nodes)) + b"".join(b"\x02" + stored(node) for node in nodes)
    keyspace, warnings = load(entry(RdbType.LIST_QUICKLIST_2, body), entry(0, b"\x01v", b"n"), piece_bytes=piece_bytes)
    assert plain(value(keyspace)) == [b"aa", b"bb", b"cc"] * place + long + [b"aa", b"bb", b"cc"] * (19 - place)
    assert warnings == [f"RDB: repaired {rdb_values.LOST_ENTRIES}. Keys: 1 ('k')"]


REPAIRED_WITHOUT_A_LOSS = {"stream length", "stream last id", "stream order"}


@pytest.mark.parametrize("name", DAMAGED)
def test_sanitize_dump_payload_refuses_every_repair_that_changes_data(name: str) -> None:
    code, body, _what, _expected = DAMAGED[name]
    if name in REPAIRED_WITHOUT_A_LOSS:
        load(entry(code, body), accepts_damage=False)
    else:
        complaint = parse_error(rdb(entry(code, body)), LoadPolicy(accepts_damage=False))
        assert any(text in complaint.lower() for text in ("integrity check failed", "dup", "invalid score"))


def test_a_value_of_which_nothing_can_be_read_is_named_twice() -> None:
    damaged = stored(b"\x0c\x00\x00\x00\x01\x00\xf0\xff\xff\xff\xff\xff")
    keyspace, warnings = load(entry(RdbType.HASH_LISTPACK, damaged), b"\x00\x04next\x01v")
    assert len(keyspace.databases[0]) == 1
    assert warnings[:2] == [
        "rdbLoadObject skipping empty key: k",
        f"RDB: repaired {rdb_values.LOST_ENTRIES}. Keys: 1 ('k')",
    ]


def test_one_line_tells_of_many_keys() -> None:
    twice = stored(encode_listpack([b"a", b"1", b"a", b"2"]))
    _keyspace, warnings = load(*(entry(RdbType.HASH_LISTPACK, twice, b"h%d" % number) for number in range(9)))
    assert warnings == [
        f"RDB: repaired {damaged_values.DUPLICATES}. Keys: 9 ('h0', 'h1', 'h2', 'h3', 'h4', ...)",
    ]


def test_a_sorted_intset_is_left_alone() -> None:
    keyspace, warnings = load(entry(RdbType.SET_INTSET, stored(intset_of([1, 2]))))
    assert (plain(value(keyspace)), warnings) == ([b"1", b"2"], [])


def test_a_stream_counts_its_entries_when_the_file_did_not() -> None:
    keyspace, _warnings = load(entry(RdbType.STREAM_LISTPACKS, stream([NODE], 5, 5, 3)))
    held = value(keyspace)
    assert (held.length, held.entries_added, held.first_id) == (3, 3, make_id(5, 1))


def test_entries_with_the_same_id_both_stay() -> None:
    keyspace, warnings = load(
        entry(RdbType.STREAM_LISTPACKS, stream([stream_node((5, 1), [b"f"], [ENTRIES[0], *ENTRIES])], 4, 5, 3))
    )
    assert plain(value(keyspace)) == [WHOLE[0], *WHOLE]
    assert plain(restore(dump(value(keyspace)), on_repair=warnings.append)) == [WHOLE[0], *WHOLE]
    assert warnings == []


def pending(*numbers: int) -> bytes:
    return encode_length(len(numbers)) + b"".join(struct.pack(">QQ", 5, number) for number in numbers)


def group_of(entries: list[int], consumers: dict[bytes, bytes]) -> Group:
    """Return the loaded group for these pending entries and these consumers with their own entries."""
    body = stored(b"g") + b"\x05\x03" + encode_length(len(entries))
    body += b"".join(struct.pack(">QQ", 5, number) + bytes(8) + b"\x01" for number in entries)
    body += encode_length(len(consumers))
    body += b"".join(stored(name) + bytes(8) + owned for name, owned in consumers.items())
    keyspace, _warnings = load(entry(RdbType.STREAM_LISTPACKS, stream([NODE], 3, 5, 3, groups=[body])))
    group: Group = value(keyspace).groups[b"g"]
    return group


def test_a_pending_entry_of_two_consumers_is_the_last_ones() -> None:
    group = group_of([1, 2], {b"a": pending(1, 2), b"b": pending(1)})
    assert [len(group.consumers[name].pending) for name in (b"a", b"b")] == [1, 1]
    assert [(one.entry_id, one.owner) for one in group.pending.ascending()] == [
        (make_id(5, 1), b"b"),
        (make_id(5, 2), b"a"),
    ]


def test_a_pending_entry_of_nobody_goes_to_the_first_consumer() -> None:
    group = group_of([1, 2], {b"b": pending(2), b"a": pending()})
    assert [one.entry_id for one in group.consumers[b"a"].pending.ascending()] == [make_id(5, 1)]
    assert len(group_of([1], {}).pending) == 0


@pytest.mark.slow
@settings(max_examples=examples(300))
@given(data=st.data(), name=st.sampled_from(sorted(DAMAGED)))
def test_what_was_repaired_is_sound(data: st.DataObject, name: str) -> None:
    """Its new payload passes all checks and has the same content, for any damage."""
    code, body, _what, _expected = DAMAGED[name]
    body = data.draw(mutations(body))
    try:
        repaired = restore(bytes((code,)) + body + b"\x0a\x00" + bytes(8), check_crc=False, accepts_damage=True)
    except RdbError:
        return
    repairs: list[str] = []
    again = restore(dump(repaired), on_repair=repairs.append)
    assert plain(again) == plain(repaired)
    assert repairs == []


@pytest.mark.parametrize("position", range(10, 15), ids=["flags", "milliseconds", "sequence", "value", "size"])
@pytest.mark.parametrize("encoding", [b"\x82", b"\xbf"], ids=["no number", "no entry"])
def test_a_corrupt_stream_node_keeps_the_entries_behind_the_damage(position: int, encoding: bytes) -> None:
    pack = encode_listpack([*NODE_ITEMS[:position], b"xx", *NODE_ITEMS[position + 1 :]])
    node = stored(struct.pack(">QQ", 5, 1)) + stored(pack.replace(b"\x82xx", encoding + b"xx"))
    keyspace, _warnings = load(entry(RdbType.STREAM_LISTPACKS, stream([node], 3, 5, 3)))
    intact = [found for found in plain(value(keyspace)) if found[2] != [b"f", b"xx"]]
    assert intact == [(5, 1, [b"f", b"v"]), (5, 3, [b"f", b"v"])]
