"""Tests of the C functions: each does what its reference in kernel.py does."""

from __future__ import annotations

import itertools
import marshal
import math
import select
import socket
from types import ModuleType

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.base.native import kernel, patterns
from cluster.base.native.table import PlainText
from cluster.base.resp.encode import bulk_array
from cluster.store.keyspace.effects import Housekeeping
from cluster.store.replication.unit_encoding import LARGE_BYTES, encode_requests, encode_unit
from tests.base.resp.test_parser_properties import pipelines, streams, values
from tests.support import c_modules


@pytest.fixture(scope="module")
def compiled() -> ModuleType:
    return c_modules.compiled_kernel()


def scanned(module: ModuleType, data: bytes) -> tuple[int, list[list[bytes]], list[int], list[list[bool]]]:
    """Return the results of ``scan``, and for each argument whether it is the object of the request before."""
    requests: list[list[bytes]] = []
    ends: list[int] = []
    taken = module.scan(data, requests, ends)
    pairs = itertools.pairwise(requests)
    shared = [[one is other for one, other in zip(*pair, strict=False)] for pair in pairs]
    return taken, requests, ends, shared


@given(streams | pipelines.map(lambda pipeline: b"".join(map(bulk_array, pipeline))))
@example(b"*1\r\n$4\r\nPING\r\n*1\r\n$0\r\n\r\n*1\r\n$1\r\na\n\r")
@example(b"*1\r\n$00\r\n\r\n")
@example(bulk_array([b"\r\n", b"\n\r", b"a\r\n$1\r\nb\r", b"x" * 32767]) * 2 + bulk_array([b"x" * 32768]))
@example(b"*1\r\n$-1\r\n\r\n")
@example(b"*01\r\n$1\r\na\r\n")
@example(b"*1\r\n$1\r\na\r")
@example(b"*1\r\n$1\r\na")
@example(b"*2\r\n$1\r\na\r\n")
@example(b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$10\r\n0123456789\r\n" * 2 + b"*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc")
@example(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\na\r\nb\r\n")
@example(b"*1024\r\n" + b"$0\r\n\r\n" * 1024)
@example(b"*1025\r\n" + b"$0\r\n\r\n" * 1025)
@example(b"*1\r\n$99999999999999999999999\r\n")
def test_scan(compiled: ModuleType, data: bytes) -> None:
    assert scanned(compiled, data)[:3] == scanned(kernel, data)[:3]


@given(st.binary(max_size=40), st.sampled_from([0, 1, 1240, 2008]))
@example(b"\xff" * 2048, 0)
@example(b"\x55" * 2048, 0)
@example(b"\xaa" * 2048, 0)
@example(b"\xdb\xb6\x6d" * 682, 2)
def test_slot_ranges_of_a_bitmap(compiled: ModuleType, part: bytes, start: int) -> None:
    bitmap = bytes(start) + part
    assert compiled.range_edges(bitmap) == kernel.range_edges(bitmap)
    assert compiled.ranges_text(bytearray(bitmap)) == kernel.ranges_text(bitmap)


def test_slot_ranges_refuse_a_bitmap_with_too_many_slots(compiled: ModuleType) -> None:
    for function in (compiled.range_edges, compiled.ranges_text):
        with pytest.raises(ValueError, match="at most 2048 bytes"):
            function(b"\x55" * 2049)


def test_a_repeated_argument_is_one_object(compiled: ModuleType) -> None:
    pipeline = [[b"HSET", b"key:1", b"name", b"x"], [b"HSET", b"key:2", b"name", b"y"], [b"GET", b"key:2"]]
    _taken, requests, _ends, shared = scanned(compiled, b"".join(map(bulk_array, pipeline)))

    assert requests == pipeline
    assert shared == [[True, False, True, False], [False, True]]


@given(st.lists(values | st.sampled_from((b"x" * 9, b"x" * 10, b"x" * 1023, b"x" * 1024)), max_size=20))
@example([b"a"] * 8)
@example([b"", b"ab"] * 500)
def test_bulk_strings(compiled: ModuleType, texts: list[bytes]) -> None:
    assert compiled.bulk_array(texts) == kernel.bulk_array(texts)
    assert compiled.bulk_array(iter(texts)) == kernel.bulk_array(iter(texts))
    for text in texts:
        assert compiled.bulk(text) == kernel.bulk(text) == compiled.bulk(bytearray(text))
        assert compiled.bulk(PlainText(text)) == compiled.bulk(text)


@given(st.lists(st.binary(max_size=12) | st.sampled_from((b"x" * 255, b"x" * 70000))), st.integers(0, 200), st.data())
def test_elements_of_a_packed_list(
    compiled: ModuleType, elements: list[bytes], total: int, data: st.DataObject
) -> None:
    first = data.draw(st.integers(0, len(elements)))
    stop = data.draw(st.integers(first, len(elements)))
    expected = (b"*%d\r\n" % total if total else b"") + b"".join(map(kernel.bulk, elements[first:stop]))

    for module in (compiled, kernel):
        assert module.bulk_strings(elements, first, stop, total) == expected
        assert module.bulk_strings(marshal.dumps(elements, 2), first, stop, total) == expected


@given(st.lists(st.lists(values, min_size=1, max_size=11), min_size=1, max_size=4), st.sampled_from([0, 1000]))
@example([[b"x" * LARGE_BYTES]], 0)
def test_plain_writes_are_encoded_like_any_others(compiled: ModuleType, commands: list[list[bytes]], db: int) -> None:
    writes = [(db, argv) for argv in commands]
    others = [(db + 1, [b"DEL", b"k"]), (db, Housekeeping([b"DEL", b"k"])), (db, [b"x" * (LARGE_BYTES + 1)])]

    for module in (compiled, kernel):
        assert module.encode_writes(writes, True) == encode_unit(writes, db)
        assert module.encode_writes(writes, False) == encode_requests(writes, db)
        assert [module.encode_writes([*writes, other], True) for other in others] == [None] * 3
        assert module.encode_writes([], True) is None


def test_all_short_patterns(compiled: ModuleType) -> None:
    def texts(letters: bytes, longest: int) -> list[bytes]:
        return [bytes(each) for size in range(longest + 1) for each in itertools.product(letters, repeat=size)]

    for pattern, name in itertools.product(texts(b"ab*?", 4), texts(b"ab", 4)):
        assert compiled.matches_any([b"c", pattern], name) == patterns.matches_any([b"c", pattern], name), pattern


_GLOB_PIECES = st.sampled_from([b"**", b"[^", b"a-Z", b"ab", *(bytes([byte]) for byte in b"*?[]^-\\aAZ_\0\x80\xff")])
_GLOB_TEXTS = st.lists(_GLOB_PIECES, max_size=10).map(b"".join)


@given(_GLOB_TEXTS, _GLOB_TEXTS)
@example(b"*a" * 500 + b"*b*", b"a" * 2000)
@example(b"*a" * 500 + b"*b*", b"a" * 2000 + b"b")
@example(b"**?" * 1000 + b"*", b"a" * 2000)
@example(b"*?" * 1001, b"a" * 2000)
@example(b"[\\Z]", b"z")
@example(b"[Z-*]", b"_")
@example(b"[a-\xff]", b"\xff")
def test_patterns_with_any_bytes(compiled: ModuleType, pattern: bytes, name: bytes) -> None:
    names = (name, name[:1], pattern.replace(b"*", name[:3]), pattern.replace(b"*", b"").swapcase())
    for arguments in itertools.product([pattern, b"[" + pattern], names, [False, True]):
        assert compiled.glob_matches(*arguments) == patterns.glob_matches(*arguments), arguments


@given(st.integers(-(2**63), 2**63 - 1))
@example(-(2**63))
@example(-1)
@example(0)
def test_integer(compiled: ModuleType, number: int) -> None:
    assert compiled.integer(number) == kernel.integer(number)


@given(st.floats() | st.integers(-(1 << 60), 1 << 60).map(float))
@example(-0.0)
@example(1e16)
@example(-1e17)
@example(99999999999999984.0)
@example(math.nan)
@example(-math.inf)
def test_format_double(compiled: ModuleType, value: float) -> None:
    assert compiled.format_double(value) == kernel.format_double(value)


@given(st.binary(max_size=40) | st.lists(st.sampled_from([b"{", b"}", b"a", b"\0"]), max_size=8).map(b"".join))
def test_key_slot(compiled: ModuleType, key: bytes) -> None:
    assert compiled.key_slot(key) == kernel.key_slot(key)


@given(st.lists(st.sampled_from([b"-", b"0", b"7", b"9" * 18, b" ", b"\0", b"\n", b"+"]), max_size=6).map(b"".join))
@example(b"9" * 19 + b"-" + b"9" * 19)
@example(b"9" * 20 + b"-1")
@example(b"1-" + b"9" * 20)
@example(b"1-2-3")
@example(b"1-")
def test_simple_id(compiled: ModuleType, text: bytes) -> None:
    assert compiled.simple_id(text) == kernel.simple_id(text)


def test_names_of_commands_are_shared(compiled: ModuleType) -> None:
    names = [b"GET", b"SET"]
    for shared in (names, [b"XADD"], names):
        compiled.share_names(shared)
    requests: list[list[bytes]] = []
    compiled.scan(bulk_array([b"SET", b"GET"]), requests)
    compiled.scan(bulk_array([b"GET", b"SET"]), requests)
    assert requests == [[b"SET", b"GET"], [b"GET", b"SET"]]
    assert requests[0][0] is names[1] and requests[1][0] is names[0]


def test_sockets(compiled: ModuleType) -> None:
    """Reads and writes return what the socket has or accepts at once, in both versions."""
    for module in (compiled, kernel):
        ours, peer = socket.socketpair()
        with ours, peer:
            ours.setblocking(False)
            fd = ours.fileno()
            with pytest.raises(BlockingIOError):
                module.receive(fd, 10)
            peer.sendall(b"x" * 100_000)
            assert module.receive(fd, 10) == b"x" * 10
            assert module.receive(fd, 16 * 1024) == b"x" * 16 * 1024
            assert module.receive(fd, 1 << 20) == b"x" * (100_000 - 10 - 16 * 1024)

            for replies in ([b"+OK\r\n"], [b"", *[b"y"] * 99]):
                del replies[1:]  # A list that was long is emptied too.
                expected = replies[0]
                assert module.send_reply(fd, replies) == len(expected) and replies == []
                replies.append(b"next")
                assert replies == [b"next"]
            assert peer.recv(100) == b"+OK\r\n"
            replies = [b"z" * (1 << 24)]
            assert 0 < module.send_reply(fd, replies) < 1 << 24 and replies == []
            with pytest.raises(BlockingIOError):
                module.send_reply(fd, [b"z"])
            peer.close()
            with pytest.raises(OSError):
                module.send_reply(fd, [b"z"])


@pytest.mark.linux
@pytest.mark.skipif(not hasattr(select, "epoll"), reason="this platform has no epoll")
def test_ready_sockets(compiled: ModuleType) -> None:
    ours, peer = socket.socketpair()
    with ours, peer, select.epoll() as epoll:
        epoll.register(ours, select.EPOLLIN)
        for module in (compiled, kernel):
            assert module.ready_sockets(epoll, 0, 10) == []
            peer.send(b"x")
            assert module.ready_sockets(epoll, 0.001, 10) == [(ours.fileno(), select.EPOLLIN)]
            ours.recv(1)
    with pytest.raises(ValueError):
        compiled.ready_sockets(epoll, 0, 10)


def test_wrong_types(compiled: ModuleType) -> None:
    for call in (
        lambda: compiled.scan("text", []),
        lambda: compiled.scan(b"", ()),
        lambda: compiled.scan(b"", [], ()),
        lambda: compiled.scan(b""),
        lambda: compiled.bulk("text"),
        lambda: compiled.bulk_array([b"a", 1]),
        lambda: compiled.bulk_array(1),
        lambda: compiled.key_slot("text"),
        lambda: compiled.share_names(["text"]),
        lambda: compiled.share_names(b"text"),
        lambda: compiled.receive(0),
        lambda: compiled.receive("text", 1),
        lambda: compiled.send_reply(0, b"text"),
        lambda: compiled.send_reply(0, ["text"]),
        lambda: compiled.send_reply(0, []),
        lambda: compiled.ready_sockets(0, 0),
    ):
        with pytest.raises(TypeError):
            call()


def test_small_numbers_are_shared(compiled: ModuleType) -> None:
    for text in (
        b"0",
        b"7",
        b"10",
        b"999",
        b"9999",
        b"10000",
        b"00",
        b"01",
        b"0123",
        b"-1",
        b"1a",
        b"12a4",
        b":",
        b"/",
    ):
        requests: list[list[bytes]] = []
        compiled.scan(bulk_array([b"a", text]) + bulk_array([text]), requests)
        assert requests == [[b"a", text], [text]]
        is_shared = len(text) == 1 or text in (b"10", b"999", b"9999")
        assert (requests[0][1] is requests[1][0]) == is_shared


@given(st.text("0123456789.+-infe_ \0", max_size=6).map(str.encode) | st.floats().map(lambda number: b"%f" % number))
@example(b"-inf")
@example(b"inf\0")
@example(b"-0")
@example(b"1.")
@example(b"9" * 64)
@example(b"9" * 65)
def test_simple_double(compiled: ModuleType, text: bytes) -> None:
    assert repr(compiled.simple_double(text)) == repr(kernel.simple_double(text))
