"""Tests that the kernel in C writes and reads snapshots like the functions in Python, for values of every type."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

import pytest
from hiredis import Reader

from cluster.base.native import snapshots
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length, encode_strings
from cluster.base.native.table import PackedValue, PlainText
from cluster.base.settings import Settings
from cluster.store.keyspace import values
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.packed import packing_limits, unpack
from cluster.store.persistence import aof_base_writer, rdb_reader, rdb_writer
from cluster.store.persistence.added_types import TEXT_TYPES
from cluster.store.persistence.dump_payload import dump
from cluster.store.persistence.rdb_format import Opcode, RdbType
from cluster.store.persistence.rdb_reader import LoadPolicy, Progress, RdbParser
from cluster.store.persistence.snapshot import KeyspaceSink, SnapshotOptions, write_snapshot
from tests.store.persistence.compact_samples import stored
from tests.store.persistence.kernel import compiled_kernel, with_kernel
from tests.store.persistence.rdb_samples import rdb
from tests.support.every_type import every_type
from tests.support.sessions import ServerHarness

pytestmark = pytest.mark.scaled


@pytest.fixture(scope="module")
def keyspace() -> Iterator[Keyspace]:
    with ServerHarness() as bench:
        client = bench.connect()
        for command in every_type():
            reply = client.ask(*command)
            assert not reply.startswith(b"-"), (command[:2], reply)
        yield bench.server.keyspace


def snapshot(keyspace: Keyspace, options: SnapshotOptions) -> bytes:
    chunks: list[bytes] = []
    write_snapshot(keyspace, chunks.append, options, unix_s=1)
    return b"".join(chunks)


def loaded(data: bytes) -> Keyspace:
    keyspace = Keyspace()
    settings = Settings()
    parser = RdbParser(KeyspaceSink(keyspace, lambda _level, _text: None, settings=settings), LoadPolicy())
    parser.feed(data)
    assert parser.parse() is Progress.DONE
    return keyspace


@pytest.mark.parametrize("size", [-5, -2, 0, 1, 128])
@pytest.mark.slow
def test_it_writes_the_same_bytes(keyspace: Keyspace, size: int) -> None:
    options = SnapshotOptions(settings=Settings(list_max_listpack_size=size), compress=False)
    expected = snapshot(keyspace, options)
    with with_kernel():
        assert vars(rdb_writer)["rdb_runs"] is not snapshots.one_by_one
        assert snapshot(keyspace, options) == expected


@pytest.mark.parametrize("compress", [False, True])
@pytest.mark.slow
def test_it_loads_the_same_values(keyspace: Keyspace, compress: bool) -> None:
    data = snapshot(keyspace, SnapshotOptions(compress=compress))
    expected = loaded(data)
    plain = SnapshotOptions(compress=False)
    written = snapshot(expected, plain)
    with with_kernel():
        assert vars(rdb_reader)["read_keys"] is compiled_kernel().read_keys
        found = loaded(data)
        for database, other in zip(expected.databases, found.databases, strict=True):
            others = dict(other.items())
            for key, value in database.items():
                assert values.encoding(others[key]) == values.encoding(value)
                assert other.expire_at(key) == database.expire_at(key)
        assert found.digest() == expected.digest()
        assert snapshot(found, plain) == written


@pytest.mark.ci
@pytest.mark.parametrize("idle_s", [7, 70_000, 2**64 - 1])
def test_it_reads_the_last_use_of_keys_in_a_run(idle_s: int) -> None:
    idle = b"\xf8" + encode_length(idle_s) + b"\0" + stored(b"idle") + stored(b"v")
    counted = b"\xfc" + (2**50).to_bytes(8, "little") + b"\xf9\xc8\0" + stored(b"counted") + stored(b"v")
    uses: list[object] = []
    keys, _end = compiled_kernel().read_keys(idle + counted + idle[:-1], 0, 9, None, uses)
    assert keys == [(b"idle", b"v", None), (b"counted", b"v", 2**50)]
    assert uses == [(b"idle", idle_s, None), (b"counted", None, 200)]
    assert compiled_kernel().read_keys(idle, 0, 9, None) == ([], 0)
    with with_kernel():
        database = loaded(rdb(b"\0" + stored(b"first") + stored(b"v") + idle + counted)).databases[0]
    assert database.idle_ms(b"idle") == min(idle_s * 1000, (2**31 - 1) * 100) and not database.idle_ms(b"counted")


@pytest.mark.ci
@pytest.mark.parametrize(
    ("texts", "is_packed"),
    [
        ([b"a", bytes(65), b"7", b"8"], True),
        ([b"a", bytes(64)], False),
        ([b"a", bytes(65), b"a", b"again"], False),
        ([b"a", bytes(5000), b"b", bytes(5000)], False),
    ],
)
def test_it_packs_a_small_hash_with_a_long_text(texts: list[bytes], is_packed: bool) -> None:
    entry = b"\4\1k%c%b" % (len(texts) // 2, encode_strings(texts, True))
    read, limits = compiled_kernel().read_keys, packing_limits(Settings())
    found = [compiled_kernel().unpack_entries(value) for _key, value, _at_ms in read(entry, 0, 1, limits)[0]]
    assert found == ([texts] if is_packed else [])
    assert not any(read(entry[:end], 0, 1, limits)[0] for end in range(len(entry)))


@pytest.mark.ci
def test_a_packed_value_has_the_payload_of_the_unpacked_one(keyspace: Keyspace) -> None:
    with with_kernel():
        stored_values = [value for _key, value in loaded(snapshot(keyspace, SnapshotOptions())).databases[0].items()]
        packed = [value for value in stored_values if type(value) is PackedValue]
        assert packed and [dump(value) for value in packed] == [dump(unpack(value)) for value in packed]


def contents(keyspace: Keyspace) -> list[list[bytes]]:
    """Write the data as commands. Return them in order, with the members of large unordered collections sorted."""
    chunks: list[bytes] = []
    aof_base_writer.write_commands(keyspace, chunks.append, SnapshotOptions())
    reader = Reader()
    reader.feed(b"".join(chunks))
    contents: list[list[bytes]] = []
    while command := reader.gets():
        assert len(command) <= 2 + 2 * aof_base_writer.ITEMS_PER_COMMAND
        if contents and command[:2] == contents[-1][:2]:
            contents[-1] += command[2:]
        else:
            contents.append(command)
    for command in contents:
        if command[0] in (b"HMSET", b"SADD", b"ZADD"):
            width = 1 if command[0] == b"SADD" else 2
            items = sorted(command[place : place + width] for place in range(2, len(command), width))
            command[2:] = chain.from_iterable(items)
    return contents


@pytest.mark.ci
def test_scores_that_only_c_understands_are_written_as_numbers() -> None:
    """Old servers and other programs wrote such texts into listpacks."""
    texts = {b"a": b"-0", b"b": b"1e3", b"c": b"+5", b"d": b"0x10"}
    for number in (3, 4):
        entries = encode_listpack(list(chain.from_iterable(list(texts.items())[:number])))
        file = rdb(bytes((RdbType.ZSET_LISTPACK,)) + stored(b"k") + stored(entries))
        expected = contents(loaded(file))
        assert expected[1][2:] == [b"-0", b"a", b"1000", b"b", b"16", b"d", b"5", b"c"][: 2 * number] or number == 3
        with with_kernel():
            assert contents(loaded(file)) == expected


@pytest.mark.parametrize("repl_history", ["commands", "an uncompressed file", "a compressed file"])
@pytest.mark.slow
def test_it_writes_the_same_commands(keyspace: Keyspace, repl_history: str) -> None:
    """After a load, small collections are packed values."""
    if repl_history != "commands":
        file = snapshot(keyspace, SnapshotOptions(compress=repl_history == "a compressed file"))
        keyspace = loaded(file)
    expected = contents(keyspace)
    with with_kernel():
        assert snapshots.command_runs is not snapshots.one_by_one
        assert contents(keyspace if repl_history == "commands" else loaded(file)) == expected


@pytest.mark.ci
@pytest.mark.parametrize("usage", [None, Opcode.IDLE, Opcode.FREQ])
def test_the_table_encodes_keys_itself_under_each_policy(usage: Opcode | None) -> None:
    from cluster.extensions.documents.value import JsonValue

    def filled() -> Keyspace:
        edited = JsonValue(b'["%b"]' % (b"x" * 5000))
        edited.tree_changed(edited.tree(), 0)
        simple = [
            b"12",
            -(2**63),
            b"x" * 3000,
            bytearray(b"ab"),
            PlainText(b"1"),
            JsonValue(b"[1]"),
            ListValue.of([b"a"]),
        ]
        made = Keyspace()
        made.clock.counts_uses = usage is Opcode.FREQ
        for number, value in enumerate([*simple, edited, b"y" * 70_000, *simple * 30]):
            made.databases[0].load(b"%d" % number, value, 2**50 + number if number % 2 else None)
            made.databases[0].set_use(b"%d" % number, number * 100, number)
        return made

    options = SnapshotOptions(compress=False, usage=usage)
    expected = snapshot(filled(), options)
    with with_kernel():
        assert snapshot(filled(), options) == expected
        found = filled()
        _chunk, count, left, _expiries = found.databases[0].table.encode_part(
            0, 99, 65536, True, usage or 0, TEXT_TYPES
        )
        assert (count, list(left)) == (7, [b"7", b"8"])


@pytest.mark.ci
def test_reading_a_string_during_a_save_leaves_its_reference_count_alone() -> None:
    text = bytes(3000)
    with with_kernel():
        shared = Keyspace()
        database = shared.databases[0]
        database.load(b"k", text, None)
        assert database.read(b"k") is text
        shared.share_with_child(True)
        for found in (database.read(b"k"), dict(database.items())[b"k"]):
            assert found == text and found is not text
