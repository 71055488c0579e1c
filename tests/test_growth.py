"""Tests that ten times as much input takes about ten times as much work."""

from __future__ import annotations

import struct
import time
from collections.abc import Callable
from typing import Any

import pytest

from cluster.base.native.rdb_strings import encode_length
from cluster.base.resp.parser import FastParser, ParserLimits
from cluster.base.settings import Settings
from cluster.gossip.nodes_conf import parser
from cluster.gossip.wire.codec import FrameDecoder
from cluster.node.config.rewrite import ConfText
from cluster.store.acl.access import AccessControl
from cluster.store.acl.file import parse_users
from cluster.store.keyspace.glob import matches
from cluster.store.persistence.dump_payload import restore
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.sessions.key_positions import key_positions_or_none
from cluster.store.sessions.registry import read_records
from tests.node.config.config_support import loaded
from tests.store.persistence.compact_samples import stored, stream, stream_node
from tests.support.cluster_bus import HELLO_BYTES, ME, fed_items
from tests.support.sessions import ServerHarness
from tests.support.wire import encode as encode_request

pytestmark = pytest.mark.ci


def _request_in_pieces(size: int) -> Callable[[], object]:
    data = b"*%d\r\n" % size + b"$3\r\nabc\r\n" * (size - 1)

    def feed() -> None:
        parser = FastParser(ParserLimits())
        for start in range(0, len(data), 500):
            assert parser.feed(data[start : start + 500]) == []
            assert parser.argument_bytes > 0

    return feed


def _pipeline(size: int) -> Callable[[], object]:
    data = b"PING 'a'\r\n" * size
    return lambda: FastParser(ParserLimits()).feed(data)


def _packets(size: int) -> Callable[[], object]:
    data = HELLO_BYTES * size
    return lambda: list(fed_items(FrameDecoder(), data))


def _pending_entries(size: int) -> Callable[[], object]:
    """The ids of a consumer group descend, which no server writes."""
    ids = [struct.pack(">QQ", number, 0) for number in range(size, 0, -1)]
    group = b"\1g\0\0\0" + encode_length(size) + b"".join(each + bytes(8) + b"\1" for each in ids)
    group += b"\1\1c" + bytes(8) + encode_length(size) + b"".join(ids)
    node = stream_node((1, 0), [b"f"], [((1, 0), [(b"f", b"v")], False)])
    payload = bytes((RdbType.STREAM_LISTPACKS_2,)) + stream([node], 1, 1, 0, 1, 0, 0, 0, 1, groups=[group])
    return lambda: restore(payload + b"\x0a\0" + bytes(8), check_crc=False)


def _unowned_entries(size: int) -> Callable[[], object]:
    """Entries that no consumer has, and as many consumers."""
    names = [stored(b"%06d" % number) for number in range(size)]
    group = b"\1g\0\0\0" + encode_length(size)
    group += b"".join(struct.pack(">QQ", number, 0) + bytes(8) + b"\1" for number in range(size))
    group += encode_length(size) + b"".join(name + bytes(8) + b"\0" for name in names)
    payload = bytes((RdbType.STREAM_LISTPACKS_2,)) + stream([], 0, 1, 0, 1, 0, 0, 0, 1, groups=[group])
    return lambda: restore(payload + b"\x0a\0" + bytes(8), check_crc=False, accepts_damage=True)


def _slots_claimed_again(size: int) -> Callable[[], object]:
    """The ranges grow, too. But each slot can be assigned only once."""
    text = f"{ME} :0@0 myself,master - 0 0 0 connected" + f" 0-{16 * size - 1}" * size
    return lambda: parser.parse(text, 0)


def _lines(*pattern: str) -> Callable[[int], Callable[[], object]]:
    def of_size(size: int) -> Callable[[], object]:
        text = "\n".join(line % {"n": number} for number in range(size) for line in pattern)
        return lambda: loaded(text)

    return of_size


def _rewritten_lines(size: int) -> Callable[[], object]:
    text = b"user a\n" * size

    def rewrite() -> None:
        conf = ConfText.parse(text)
        for _ in range(size):
            conf.put(b"user", b"user b", force=True)
        conf.render()

    return rewrite


ACL = AccessControl(Settings(), read_records, key_positions_or_none)


def _rules(pattern: bytes, *, around: bytes = b"%b") -> Callable[[int], Callable[[], object]]:
    def of_size(size: int) -> Callable[[], object]:
        text = b"user a " + around % b" ".join(pattern % number for number in range(size))
        return lambda: parse_users(ACL, text, b"f")

    return of_size


def _long_pattern(size: int) -> Callable[[], object]:
    pattern, name = b"*a?" * size, b"ab" * size
    return lambda: matches(pattern, name)


def _prefixes(size: int) -> list[str]:
    return [word for number in range(size) for word in ("PREFIX", f"{number:06}")]


def _served(requests: Callable[[int], list[tuple[Any, ...]]], **settings: Any) -> Callable[[int], Callable[[], object]]:
    def of_size(size: int) -> Callable[[], object]:
        data = b"".join(encode_request(*request) for request in requests(size))

        def serve() -> None:
            with ServerHarness(**settings) as bench:
                assert bench.connect().send(data).startswith(b"+OK")

        return serve

    return of_size


GROWING: dict[str, tuple[int, Callable[[int], Callable[[], object]]]] = {
    "request in pieces": (3000, _request_in_pieces),
    "pipeline of inline requests": (1000, _pipeline),
    "packets in one read": (200, _packets),
    "pending entries in descending order": (3000, _pending_entries),
    "pending entries without a consumer": (1000, _unowned_entries),
    "slots claimed again and again": (100, _slots_claimed_again),
    "users in redis.conf": (200, _lines("user u%(n)d on ~*")),
    "save lines": (2000, _lines("save 60 1")),
    "renamed commands": (1000, _lines("rename-command a%(n)d b")),
    "lines of CONFIG REWRITE": (3000, _rewritten_lines),
    "channel patterns of a user": (1000, _rules(b"&%d")),
    "passwords of a user": (1000, _rules(b"#%064x")),
    "first arguments of a command": (1000, _rules(b"+get|%d")),
    "words of a selector": (3000, _rules(b"~%d", around=b"(%b +get)")),
    "long glob pattern": (1000, _long_pattern),
    "watched keys": (1000, _served(lambda size: [("WATCH", *range(size))])),
    "prefixes of CLIENT TRACKING": (
        1000,
        _served(lambda size: [("CLIENT", "TRACKING", "on", "BCAST", *_prefixes(size))]),
    ),
    "queued commands": (500, _served(lambda size: [("MULTI",)] + [("PING",)] * size, maxmemory_clients=1 << 30)),
}
"""For each input, its usual size and a function that returns the work for a size."""
GROWTH_MAX = 30
"""Ten times the input takes about ten times as long. If the work were quadratic, it would take a hundred times."""


@pytest.mark.parametrize("name", GROWING)
def test_ten_times_the_input_takes_ten_times_the_work(name: str) -> None:
    """CPU time is compared, because most quadratic work is within single calls. Other processes add little."""
    size, prepare = GROWING[name]
    usual, large = prepare(size), prepare(10 * size)
    usual()
    quickest = min(_cpu_time(usual) for _ in range(3))
    taken = 0.0
    for _ in range(3):
        taken = _cpu_time(large)
        if taken < GROWTH_MAX * quickest:
            return
    pytest.fail(f"{taken / quickest:.0f} times as long")


def _cpu_time(action: Callable[[], object]) -> float:
    began = time.process_time()
    action()
    return time.process_time() - began
