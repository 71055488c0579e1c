"""The parsers of data files: snapshots with their encodings and compression, append-only files."""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Callable, Iterable
from io import BytesIO
from typing import Any, Final
from zlib import crc32

import attrs

from cluster.base.errors import RdbError
from cluster.base.native import lzf
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length
from cluster.slots.hashing import SLOT_COUNT
from cluster.store.keyspace import packed
from cluster.store.persistence import aof_reader, rdb_values
from cluster.store.persistence.aof_manifest import ManifestError, parse_manifest
from cluster.store.persistence.chunks import chunk_command, read_chunk
from cluster.store.persistence.collection_types import encode_value
from cluster.store.persistence.dump_payload import restore
from cluster.store.persistence.rdb_entries import EntryParser
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_reader import LoadPolicy, Progress, RdbParser, RdbSink
from tests.fuzz.target import MANY, Target, halves
from tests.store.persistence.compact_samples import intset_of, stored, stream, stream_node, ziplist, zipmap

# Snapshots ------------------------------------------------------------------------------------------------------------

_TEXT = b"some text, some text, "
_NODE = stream_node((5, 1), [b"f"], [((5, 1), [(b"f", b"1")], False), ((6, 0), [(b"g", b"x" * 9)], True)])
_GROUP = b"\1g\5\1\1\1" + struct.pack(">QQ", 5, 1) + bytes(8) + b"\1\1\1c" + bytes(8) + b"\1" + struct.pack(">QQ", 5, 1)
_VALUES: Final[dict[int, bytes]] = {
    RdbType.STRING: stored(_TEXT),
    RdbType.LIST: b"\2" + stored(b"a") + b"\xc0\x07",
    RdbType.SET: b"\2" + stored(b"a") + stored(_TEXT),
    RdbType.SET_LISTPACK: stored(encode_listpack([b"a", b"7", b"-9000000000", _TEXT])),
    RdbType.ZSET: b"\2" + stored(b"a") + b"\3" + b"1.5" + stored(b"b") + b"\xfe",
    RdbType.HASH: b"\1" + stored(b"a") + stored(_TEXT),
    RdbType.ZSET_2: b"\1" + stored(b"a") + bytes(6) + b"\xf0\x3f",
    RdbType.LIST_QUICKLIST_2: b"\2\1\1a\2" + stored(encode_listpack([b"b"])),
    RdbType.STREAM_LISTPACKS_2: stream([_NODE], 1, 6, 0, 5, 1, 0, 0, 2, groups=[_GROUP]),
}
"""Values in layouts without an inner length."""


class _LoadingSink(RdbSink):
    """A sink with the options of a server that loads a file."""

    packing_limits = packed.packing_limits(rdb_values.DEFAULTS)

    def log(self, level: str, text: str) -> None:
        pass


class _Sink(_LoadingSink):
    """A sink that keeps what it gets, with values as they would be written."""

    def __init__(self) -> None:
        self.seen: list[object] = []

    def key(self, database: int, key: bytes, value: Any, *extra: int | None) -> None:  # type: ignore[override]
        self.seen.append((database, key, _written(value), extra))

    def function(self, source: bytes) -> None:
        self.seen.append(source)


class _UnpackedSink(_Sink):
    """The same without packed values."""

    packing_limits = None


def _written(value: Any) -> bytes:
    code, pieces = encode_value(value, compress_up_to=0)
    return bytes((code,)) + b"".join(pieces)


def rdb_target() -> Target:
    policy = LoadPolicy(verify_checksum=False)

    def whole(data: bytes) -> bytes:
        return data if data.startswith(b"REDIS") else b"REDIS0010%b\xff%b" % (data, bytes(8))

    def parse(data: bytes) -> object:
        with contextlib.suppress(RdbError):
            list(EntryParser(len(whole(data))).portions(BytesIO(whole(data))))  # The reader of `restore`.
        sink = _LoadingSink()
        sink.uses = []
        parser = RdbParser(sink, policy)
        parser.feed(whole(data))
        parser.feed_end()
        parser.parse()
        return parser.counts.keys_loaded > 0, parser.counts.empty_keys_skipped > 0

    def outcome(sink: _Sink, chunks: Iterable[bytes], policy: LoadPolicy = policy) -> tuple[list[object], str]:
        parser = RdbParser(sink, policy)
        try:
            for chunk in chunks:
                parser.feed(chunk)
                parser.parse()
            parser.feed_end()
            assert parser.parse() is Progress.DONE
        except RdbError as damage:
            return sink.seen, str(damage)
        return sink.seen, ""

    def compare(data: bytes) -> None:
        data = whole(data)
        expected = outcome(_Sink(), (data,))
        assert outcome(_Sink(), halves(data, crc32(data))) == expected
        assert outcome(_UnpackedSink(), (data,)) == expected
        assert outcome(_Sink(), (data,), attrs.evolve(policy, total_bytes=len(data)))[0] == expected[0]

    head, end = b"REDIS0010\xfa\x09redis-ver\x067.0.15\xfa\x05ctime\xc2\0\0\0\1\xfe\x01\xfb\2\1", b"\xff" + bytes(8)
    keys = [bytes((code, 1, 65)) + body for code, body in _VALUES.items()]
    for layout, blob in _blobs():
        code, before, behind = _BLOBS[layout]
        keys.append(bytes((code, 1, 65)) + before + stored(blob) + behind)
    template_values = stored(encode_listpack([b"0", b"x"]))
    function = stored(b"#!lua name=l\nreturn 1")
    samples = (
        *keys,
        b"\xfc" + bytes(7) + b"\x7f" + keys[0] + keys[1],
        head + keys[0] + b"\0\1b\1c" + end,
        b"\xf5" + function + b"\xf9\x05\xf8\x07\0\1k\1v",
        b"REDIS0015\xf2\7\2\1a\1b\x20\1k\7\1x\1y\x1e\1l" + stored(encode_listpack([b"7", b"x", b"5"])) + end,
        b"REDIS0015\x1f\1k\1\1\1a\1x\x1d\1l\0" + stored(encode_listpack([b"a"])) + template_values + end,
        b"\xf7\x81" + bytes(8) + b"\2\1\5\3abc\0",
    )
    tokens = (
        *(b"\xff", b"\xfe\0", b"\xfb\1\1", b"\xfc", b"\xfd", b"\xf9", b"\xf8", b"\xfa\1a\1b", b"\0\1k\1v", b"\xc0\1"),
        *(b"\xc3\5\x14", b"\x80\xff\xff\xff\xff", b"\x81" + b"\xff" * 8, b"\x40\x10", bytes(8)),
    )
    return Target("rdb", samples, tokens, parse, (RdbError,), compare)


_INNER_NODE: Final = 0xFE
"""A code for a stream with a single node, whose listpack is the sample."""
_BLOBS: Final[dict[int, tuple[int, bytes, bytes]]] = {
    **{
        code: (code, b"", b"")
        for code in (
            *(RdbType.HASH_ZIPMAP, RdbType.LIST_ZIPLIST, RdbType.SET_INTSET, RdbType.ZSET_ZIPLIST),
            *(RdbType.HASH_ZIPLIST, RdbType.HASH_LISTPACK, RdbType.ZSET_LISTPACK, RdbType.SET_LISTPACK),
        )
    },
    RdbType.LIST_QUICKLIST: (RdbType.LIST_QUICKLIST, b"\1", b""),
    RdbType.LIST_QUICKLIST_2: (RdbType.LIST_QUICKLIST_2, b"\1\2", b""),
    _INNER_NODE: (RdbType.STREAM_LISTPACKS_2, b"\1" + stored(struct.pack(">QQ", 5, 1)), b"\1\6\0\5\1\0\0\2\0"),
}
"""For each layout that is stored as a string: the type, and the bytes before and behind the string."""
_WITHOUT_SIZE: Final = (RdbType.HASH_ZIPMAP, RdbType.SET_INTSET)


def _blobs() -> list[tuple[int, bytes]]:
    """Return samples of the layouts that are stored as a string."""
    pairs = [b"a", b"1", b"b", b"-70000", b"c", _TEXT]
    scores = [b"a", b"1", b"b", b"2.5", b"c", b"-inf"]
    node = [b"1", b"1", b"1", b"f", b"0", b"2", b"0", b"0", b"x", b"4", b"1", b"1", b"0", b"1", b"g", b"y", b"6"]
    return [
        (RdbType.HASH_ZIPMAP, zipmap([(b"a", _TEXT), (b"b", b"c")], 2)),
        (RdbType.LIST_ZIPLIST, ziplist([_TEXT, 5, -70_000, b"x" * 70])),
        (RdbType.SET_INTSET, intset_of([-70_000, 1, 2])),
        (RdbType.SET_INTSET, intset_of([1, 2, 3])),
        (RdbType.ZSET_ZIPLIST, ziplist(scores)),
        (RdbType.HASH_ZIPLIST, ziplist(pairs)),
        (RdbType.LIST_QUICKLIST, ziplist([_TEXT, 5])),
        (RdbType.HASH_LISTPACK, encode_listpack(pairs)),
        (RdbType.ZSET_LISTPACK, encode_listpack(scores)),
        (RdbType.SET_LISTPACK, encode_listpack([b"a", b"5", _TEXT])),
        (RdbType.LIST_QUICKLIST_2, encode_listpack([_TEXT, b"5", b"x" * 70])),
        (_INNER_NODE, encode_listpack(node)),
    ]


def _long_values() -> list[tuple[int, bytes]]:
    """Return samples with so many elements that the reader puts them directly into a table or into nodes."""
    names = [stored(b"%d" % number) for number in range(rdb_values.MANY + 1)]
    count = encode_length(len(names))
    numbers = encode_listpack([b"%d" % number for number in range(2 * len(names))])
    return [
        (RdbType.LIST_QUICKLIST_2, encode_listpack([b"a", b"-70000", b"5", _TEXT] * 40)),
        (RdbType.SET, count + b"".join(names)),
        (RdbType.HASH, count + b"".join(name + b"\0" for name in names)),
        (RdbType.ZSET_2, count + b"".join(name + bytes(8) for name in names)),
        *((code, numbers) for code in (RdbType.SET_LISTPACK, RdbType.HASH_LISTPACK, RdbType.ZSET_LISTPACK)),
    ]


def encodings_target() -> Target:
    def value_of(data: bytes) -> Any:
        key = crc32(data)
        code, body = data[0] if data else 0, data[1:]
        if code in _BLOBS:
            if key & 7 and code not in _WITHOUT_SIZE:  # Most changes need the right size to get any further.
                body = struct.pack("<I", len(body)) + body[4:]
            code, before, behind = _BLOBS[code]
            body = before + stored(body) + behind
        return restore(_payload(bytes((code,)) + body), check_crc=False, accepts_damage=bool(key & 8))

    def parse(data: bytes) -> object:
        return data[:1], type(value_of(data))

    def compare(data: bytes) -> None:
        try:
            value = value_of(data)
        except RdbError:
            return
        written = _written(value)
        assert _written(restore(_payload(written), check_crc=False)) == written
        small = packed.pack(value)
        assert small is None or _written(small) == written

    samples = [bytes((code,)) + body for code, body in (*_blobs(), *_VALUES.items())]
    tokens = (
        *(b"\xff", b"\xfe", b"\xfe\xff\xff\xff\x7f", b"\x81a\2", b"\x811\2", b"\x85-0x1p\6", b"\x830x1\4"),
        *(b"\xf1\0\x80\3", b"\xf4" + b"\xff" * 8 + b"\x09", b"\xf0\xff\xff\xff\xff", b"\0\1", b"\1\1", b"\2\1"),
        *(b"\xdf\xff\2", b"\x83nan\4", b"\x89" + b"0x1p99999" + b"\x0a"),
    )
    long_samples = tuple(bytes((code,)) + body for code, body in _long_values())
    return Target("encodings", tuple(samples), tokens, parse, (RdbError,), compare, long_samples)


def _payload(value: bytes) -> bytes:
    return value + b"\x0a\0" + bytes(8)


def chunk_target() -> Target:
    def parse(data: bytes) -> object:
        keys = read_chunk(chunk_command(b"", data)[3], rdb_values.DEFAULTS)
        return min(len(keys), MANY), data[:1]

    def content(entries: bytes) -> list[tuple[bytes, bytes, int | None]]:
        keys = read_chunk(chunk_command(b"", entries)[3], rdb_values.DEFAULTS)
        return [(key, _written(value), expire_ms) for key, value, expire_ms in keys]

    def compare(data: bytes) -> None:
        """A node loads what a file with these entries has, and the CLI's chunks of that file change nothing."""
        file, chunks = b"REDIS0011%b\xff%b" % (data, bytes(8)), []
        with contextlib.suppress(RdbError):
            portions = EntryParser(len(file), routes=b"\1" * SLOT_COUNT, now_ms=-(1 << 63)).portions(BytesIO(file))
            chunks = [entry.body[1:] for portion in portions for entry in portion if entry.is_chunk]
        try:
            loaded = content(data)
        except RdbError:
            return
        parser = RdbParser(sink := _Sink(), LoadPolicy(accepts_damage=False))
        parser.feed(file)
        assert parser.parse() is Progress.DONE
        assert sink.seen == [(0, key, value, (expire_ms, None, None)) for key, value, expire_ms in loaded]
        assert all(key in loaded for entries in chunks for key in content(entries))

    keys = [bytes((code, 1, 65)) + body for code, body in _VALUES.items()]
    for layout, blob in _blobs():
        code, before, behind = _BLOBS[layout]
        keys.append(bytes((code, 1, 66)) + before + stored(blob) + behind)
    expiry = b"\xfc" + bytes(7) + b"\x7f"
    samples = (*keys, *(expiry + key + keys[0] for key in keys[::3]))
    tokens = (b"\xff", b"\xfe\0", expiry, b"\xf8\1", b"\0\1k\1v", b"\xc0\1", b"\xc3\5\x14", b"\x81" + b"\xff" * 8)
    return Target("chunk", samples, tokens, parse, (RdbError,), compare)


def lzf_target() -> Target:
    def parse(data: bytes) -> object:
        length = int.from_bytes(data[:2], "big")
        assert len(lzf.decompress(data[2:], length)) == length
        return length.bit_length()

    def outcome(decompress: Callable[[bytes, int], bytes], data: bytes) -> bytes | None:
        try:
            return decompress(data[2:], int.from_bytes(data[:2], "big"))
        except RdbError:
            return None

    def compare(data: bytes) -> None:
        assert outcome(lzf.decompress, data) == outcome(lzf.decompress_in_python, data)
        for compress in (lzf.compress_in_python, lzf.compress):
            packed = compress(data, len(data) + 8)
            assert packed is None or lzf.decompress(packed, len(data)) == data

    texts = (b"abcabcabcab", bytes(20), _TEXT * 20, bytes(300), bytes(range(64)) * 3, b"abcabcabcabd" * 4)
    samples = [len(text).to_bytes(2, "big") + (lzf.compress_in_python(text, len(text)) or b"") for text in texts]
    tokens = (b"\xe0\xff\0", b"\x20\0", b"\xff\xff\xff", b"\0a", b"\x1f")
    return Target("lzf", tuple(samples), tokens, parse, (RdbError,), compare)


# Append-only files ----------------------------------------------------------------------------------------------------


def aof_target() -> Target:
    def outcome(data: bytes, window: int, head: int) -> tuple[list[object], str, int]:
        before = aof_reader.WINDOW_BYTES
        aof_reader.WINDOW_BYTES = window  # type: ignore[misc]  # So that short input takes several windows.
        file = BytesIO(data)
        reader = aof_reader.AofReader(file, len(data), file.read(head))
        commands: list[object] = []
        try:
            while batch := reader.batch():
                commands += batch
        except (aof_reader.BadFormat, aof_reader.EndOfFile) as end:
            return commands, type(end).__name__, end.offset
        finally:
            aof_reader.WINDOW_BYTES = before  # type: ignore[misc]
        return commands, "", reader.offset

    def parse(data: bytes) -> object:
        reader = aof_reader.AofReader(BytesIO(data), len(data))
        while reader.batch():
            pass
        return reader.oddities > 0

    def compare(data: bytes) -> None:
        key = crc32(data)
        assert outcome(data, 1 << 18, 0) == outcome(data, 8 + (key & 63), (key >> 6) % (len(data) + 1))

    samples = (
        b"*1\r\n$4\r\nPING\r\n",
        b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n#TS:1\r\n",
        b"#TS:1700000000\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n",
        b"*1\r\n$5\r\nMULTI\r\n*4\r\n$5\r\nRPUSH\r\n$1\r\nl\r\n$1\r\n1\r\n$30\r\n"
        + b"x" * 30
        + b"\r\n*1\r\n$4\r\nEXEC\r\n",
    )
    tokens = (
        *(b"#x\r\n", b"*1\r\n", b"*2\r\n", b"$3\r\nGET\r\n", b"$0\r\n\r\n", b"\r\n", b"\n", b"$99999\r\n"),
        *(b"*99999\r\n", b"-"),
    )
    long_samples = (b"#%b\n*%b1\r\n$1\r\na\r\n" % (b"x" * 1020, b"0" * 1018),)
    return Target("aof", samples, tokens, parse, (aof_reader.BadFormat, aof_reader.EndOfFile), compare, long_samples)


def manifest_target() -> Target:
    def parse(data: bytes) -> object:
        manifest = parse_manifest(data)
        return manifest.base is None, min(len(manifest.history), MANY), min(len(manifest.incrs), MANY)

    def compare(data: bytes) -> None:
        try:
            manifest = parse_manifest(data)
        except ManifestError:
            return
        if text := manifest.format():
            assert parse_manifest(text) == manifest

    samples = (
        b"file a.1.base.rdb seq 1 type b\n",
        b"file a.1.incr.aof seq 1 type i\n",
        b"file a.2.base.rdb seq 2 type b\nfile a.1.incr.aof seq 1 type h\nfile a.2.incr.aof seq 2 type i\n",
        b'# comment\nfile "a b\\x41" seq 1 type i new field\n',
    )
    tokens = (
        *(b"file ", b" seq ", b" type ", b"\n", b'"', b"'", b"\\", b"\0", b"/", b"99999999999999999999", b"-1"),
        *(b"\xef\xbb\xbf",),
    )
    return Target("manifest", samples, tokens, parse, (ManifestError,), compare)
