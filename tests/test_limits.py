"""Tests of the limits in docs/reference/limits.md: each row is exceeded once, under a cap on memory and work."""

from __future__ import annotations

import contextlib
import itertools
import random
import re
import socket
import struct
import tracemalloc
from collections.abc import Callable, Iterator
from functools import partial
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import Mock, patch

import attrs
import pytest

from cluster import clock
from cluster.errors import BusError, CommandError, ConfigError, HashslotError, RdbError
from cluster.gossip import nodes_conf_parser
from cluster.gossip.effects import CloseLink
from cluster.gossip.entrance import Entrance
from cluster.gossip.messages import EMPTY, Message, MessageFlags, MessageType
from cluster.gossip.seal import Seal
from cluster.gossip.wire import MAX_PACKET_BYTES, MAX_SHORT_PACKET_BYTES, Discarded, FrameDecoder, encode
from cluster.history import events, journal
from cluster.native.rdb_strings import encode_length
from cluster.node.clients.accepting import refusal_for_too_many
from cluster.node.clients.timers import Timers
from cluster.node.config import file as config_file
from cluster.node.durable.hooks import ShardHooks
from cluster.node.metrics.answers import answer
from cluster.node.metrics.page import Page, labels
from cluster.node.metrics.port import MetricsPort
from cluster.node.monitoring import event_file
from cluster.node.plain.admission import Admission
from cluster.node.plain.relay import Relay
from cluster.node.plain.roles import Roles
from cluster.node.sentinel.connections import REPLY_BYTES_MAX as SENTINEL_REPLY_BYTES_MAX
from cluster.persistence.aof_manifest import ManifestError, parse_manifest
from cluster.persistence.aof_reader import AofReader, BadFormat, EndOfFile
from cluster.persistence.dump_payload import restore
from cluster.persistence.rdb_format import RdbType
from cluster.persistence.rdb_reader import RdbParser, RdbSink
from cluster.resp.replies import NESTING_MAX, InvalidReply, ReplyReader
from cluster.scripting import engine
from cluster.search import matching
from cluster.search.index import Index
from cluster.search.query import parse_query
from cluster.search.schema import parse_definition
from cluster.sentinel.hello_message import parse as parse_hello
from cluster.sessions.session import BlockedState
from cluster.settings import OutputBufferLimit, Settings
from cluster.sharing.records import LimitError, Records
from cluster.slots.moves import Moves
from tests.node.config.config_support import loaded
from tests.search import test_cluster as search_cluster
from tests.support.cluster_bus import PEER, message
from tests.support.costs import counted_calls
from tests.support.engines import EngineHarness, logged, of_kind
from tests.support.sessions import ServerHarness

DOCUMENT = Path(__file__).parents[1] / "docs" / "reference" / "limits.md"
MEMORY_MAX_BYTES = 4 << 20
CALLS_MAX = 100_000
MIB = 1 << 20

TRIES: dict[str, Callable[[], object]] = {}
"""For each row of the tables, by its first column: a function that exceeds the limit and checks the refusal."""
Try = Callable[[], object]


def row(name: str) -> Callable[[Try], Try]:
    """Register a function for a row."""

    def register(function: Try) -> Try:
        assert name not in TRIES
        TRIES[name] = function
        return function

    return register


def documented_rows() -> list[tuple[str, str]]:
    """Return the first and the third column of the tables of sizes."""
    sizes = DOCUMENT.read_text().partition("\n## Sizes\n")[2]
    cells = [line.split("|") for line in sizes.splitlines() if line.startswith("| ")]
    return [(each[1].strip(), each[3].strip()) for each in cells if each[1].strip() != "input"]


ROWS = dict(documented_rows())


@pytest.fixture(autouse=True, scope="module")
def warmed_up() -> Iterator[None]:
    """Load what the first request or the first damaged value needs, so that it does not count as memory."""
    with ServerHarness() as bench:
        bench.connect().ask("EVAL", "return cjson.encode({1})", 0)
        yield


def test_every_row_is_tried() -> None:
    assert sorted(TRIES) == sorted(ROWS)


@pytest.mark.parametrize("name", ROWS)
def test_beyond_the_limit(name: str) -> None:
    TRIES[name]()


def capped(action: Callable[[], Any], memory_bytes: int = MEMORY_MAX_BYTES) -> Any:
    """Return the result of ``action``. Fail if it needs much memory or makes many calls."""
    tracemalloc.start()
    try:
        with counted_calls(CALLS_MAX):
            result = action()
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < memory_bytes, f"{peak} bytes"
    return result


def error_in(name: str) -> str:
    """Return the error text that the table names for a row, up to its variable part."""
    text = re.search(r"`([^`…(]+[^`… (])", ROWS[name])
    assert text is not None
    return text[1]


def refused(name: str, *request: str | bytes | int, before: tuple[Any, ...] = (), **settings: Any) -> None:
    """Register a row that a command exceeds. ``before`` is sent first."""

    @row(name)
    def ask() -> None:
        with ServerHarness(**settings) as bench:
            client = bench.connect()
            if before:
                client.ask(*before)
            reply = capped(lambda: client.ask(*request))
        assert reply.startswith(b"-" + error_in(name).encode()), reply


def left_out(name: str, kind: str, value: bytes) -> None:
    """Register a row that a document of an index exceeds."""

    @row(name)
    def write() -> None:
        with ServerHarness() as bench:
            client = bench.connect()
            client.ask("FT.CREATE", "i", "SCHEMA", "t", kind)
            assert client.ask("HSET", "k", "t", value) == b":1\r\n"
            assert error_in(name).encode() in client.ask("FT.INFO", "i")
            assert client.ask("FT.SEARCH", "i", "*") == b"*1\r\n:0\r\n"


left_out("texts and tags of a document in one index, with 32 bytes for each value", "TAG", b"x," * 125_000)
left_out("different words of a document, without `NOSTEM` fields", "TEXT", b" ".join(b"%d" % n for n in range(50_001)))


def refused_query(name: str, text: bytes, **smaller_limits: int) -> None:
    """Register a row that a search query exceeds."""

    @row(name)
    def find() -> None:
        index = Index(parse_definition([b"i", b"SCHEMA", b"t", b"TEXT", b"NOSTEM"]))
        for number in range(101):
            index.put(b"%d" % number, {b"t": [b"word%d" % number]})
        with patch.dict(vars(matching), smaller_limits), pytest.raises(CommandError) as refusal:
            index.find(parse_query(text, index.definition, {b"p": b"x" * MIB}, 2))
        assert refusal.value.message.startswith(error_in(name).encode())


refused_query("[query](search-queries.md), with the parameters that stand for words", b"$p")
refused_query("words and signs of a query", b'"%b"' % (b"x " * 32_768))
refused_query("nesting of a query", b"-" * 65 + b"x")
refused_query("wildcard or fuzzy word", b"w'%b'" % (b"*" * 257))
refused_query("terms that one pattern finds", b"word*", EXPANSIONS_MAX=100)
refused_query("work of a query", b"*x|" * 10 + b"x", STEPS_MAX=1000)


def closed(name: str, data: bytes, **settings: Any) -> None:
    """Register a row that breaks the protocol. The client gets an error, and its connection is closed."""

    @row(name)
    def send() -> None:
        with ServerHarness(**settings) as bench:
            client = bench.connect()
            reply = capped(lambda: client.send(data))
            assert reply == b"-" + error_in(name).encode() + b"\r\n"
            assert client.closed


def raises(name: str, error: type[HashslotError], memory_bytes: int = MEMORY_MAX_BYTES) -> Callable[[Try], Try]:
    """Register a function that must raise ``error`` with the text of the row."""

    def register(function: Try) -> Try:
        @row(name)
        def check() -> None:
            with pytest.raises(error, match=re.escape(error_in(name))):
                capped(function, memory_bytes)

        return function

    return register


# Connections and requests ---------------------------------------------------------------------------------------------


@row("connections")
def _connections() -> None:
    with ServerHarness() as bench:
        refusal = refusal_for_too_many(bench.server, 10_000)
        assert refusal == error_in("connections").encode()


@row("wait of a new connection on the plain port")
def _wait_for_a_master() -> None:
    ours, theirs = socket.socketpair()
    server = Mock(settings=Settings(cluster_node_timeout=1000), timers=Timers(pytest.fail))
    server.cluster.myself.master, server.statistics.rejected_connections = None, 0
    server.scripting.is_busy, server.shard = False, ShardHooks()
    admission = Admission(server, Mock(roles=Roles(server), closing=Mock(relays=()), refusal=lambda: None))
    with theirs, patch("cluster.clock.monotonic_ms", return_value=0) as now:
        ours.setblocking(False)
        admission.admit(ours, "192.0.2.7:5000")
        for now_ms, waiting in ((4000, 1), (4100, 0)):
            now.return_value = now_ms
            server.timers.run_due(now_ms)
            assert len(admission) == waiting
        assert theirs.recv(1000).startswith(b"-" + error_in("wait of a new connection on the plain port").encode())


@row("bytes that wait on a node that passes a connection on")
def _bytes_of_a_relay() -> None:
    (client, client_side), (master, master_side) = socket.socketpair(), socket.socketpair()
    with ServerHarness() as bench, client, master:
        for sock in (client, client_side, master, master_side):
            sock.setblocking(False)
        relay = Relay(bench.server.reactor, client_side, master_side, Mock(), lambda _: None)
        relay.poll()

        def flood(sender: socket.socket) -> None:
            for _ in range(1000):
                sender.send(bytes(16 * 1024))
                bench.server.reactor.pump(Mock())

        for sender in (client, master):
            with pytest.raises(BlockingIOError):
                capped(partial(flood, sender))
        relay.close()


closed("line of a request", b"x" * (64 * 1024 + 1))
closed("arguments of a request", b"*2147483648\r\n")
closed("argument", b"*1\r\n$536870913\r\n")
closed("arguments before `AUTH`", b"*11\r\n", requirepass="secret")
closed("argument before `AUTH`", b"*1\r\n$16385\r\n", requirepass="secret")


@row("unfinished request")
def _unfinished_request() -> None:
    with ServerHarness(client_query_buffer_limit=MIB) as bench:
        client = bench.connect()
        assert client.send(b"*2\r\n$4\r\nECHO\r\n$8000000\r\n" + b"x" * MIB) == b""
        assert not client.closed
        client.send(b"x" * 100_000)
        assert client.closed


@row("unsent replies")
def _unsent_replies() -> None:
    limits = {name: OutputBufferLimit(MIB, 0, 0) for name in ("normal", "replica", "pubsub")}
    with ServerHarness(client_output_buffer_limit=limits) as bench:
        client = bench.connect()
        client.ask("SET", "k", b"x" * (MIB // 2))
        client.pipeline(*[("GET", "k")] * 64)
        assert client.closed


@row("memory of all clients")
def _memory_of_all_clients() -> None:
    with ServerHarness(maxmemory_clients=2 * MIB) as bench:
        small, large = bench.connect(), bench.connect()
        small.ask("PING")
        large.send(b"*2\r\n$4\r\nECHO\r\n$8000000\r\n" + b"x" * 3 * MIB)
        bench.run()
        large.read()
        assert large.closed
        assert small.ask("PING") == b"+PONG\r\n"


# Commands -------------------------------------------------------------------------------------------------------------

refused("string after `APPEND`, `SETRANGE`", "SETRANGE", "k", 536870912, "x")
refused("offset of `SETBIT`, `GETBIT`, `BITFIELD`", "SETBIT", "k", 4294967296, 1)
refused("field of `BITFIELD`", "BITFIELD", "k", "GET", "u64", 0)
refused(
    "table of `LCS`", "LCS", "{k}1", "{k}2", before=("MSET", "{k}1", b"x" * 12000, "{k}2", b"x" * 12000),
)  # fmt: skip
refused("repeated random members (`SRANDMEMBER key -n`)", "SRANDMEMBER", "k", -10_000_001, before=("SADD", "k", "m"))
refused("id of a stream entry", "XADD", "k", "18446744073709551616-1", "f", "v")
refused("dimensions of a vector", "VADD", "k", "FP32", bytes(4 * 65537), "m")
refused("`FILTER` of `VSIM`", "VSIM", "k", "ELE", 1, "FILTER", "1" * 65537, before=("VADD", "k", "VALUES", 1, 1, 1))
refused("place of `GEOADD`", "GEOADD", "k", 0, 86, "m")
refused("password of `ACL GENPASS`", "ACL", "GENPASS", 4097)
refused("value of `CONFIG SET`", "CONFIG", "SET", "hash-max-listpack-entries", "99999999999999999999")
refused("time of `EXPIRE`", "EXPIRE", "k", 1 << 62, before=("SET", "k", "v"))
refused("timeout of `BLPOP`", "BLPOP", "k", 1 << 62)


def refused_json(name: str, document: str, *request: str) -> None:
    """Register a row that a command exceeds in a document. The first JSON command imports its code."""
    refused(name, *request, before=("JSON.SET", "k", "$", document))


refused_json("nesting of a [JSON document](json.md#limits)", "1", "JSON.SET", "k", "$", "[" * 129 + "]" * 129)
refused_json("path in a document", "1", "JSON.GET", "k", "a" * 16385)
refused_json("filters and other parts of a path", "1", "JSON.GET", "k", "$" + "[?@]" * 17)
refused_json("regular expression in a path", '["a"]', "JSON.GET", "k", f"$[?@=~'{'a' * 513}']")


@row("time of the regular expressions of a JSON command")
def _slow_expression() -> None:
    """The limit is a hundredth here, to save time."""
    with ServerHarness() as bench, patch("cluster.documents.patterns.MATCHING_MS_MAX", 10):
        client = bench.connect()
        client.ask("JSON.SET", "k", "$", f'["{"a" * 60}b"]')
        reply = client.ask("JSON.GET", "k", "$[?@=~'^(a|aa)+$']")
    assert reply == b"-ERR the regular expressions need more than 10 ms\r\n"


refused_json("work of a JSON command", str([0] * 10_000), "JSON.GET", "k", "INDENT", " " * 30_000)


INDEX = ("FT.CREATE", "i", "SCHEMA", "t", "TAG")
VECTOR = ("VECTOR", "FLAT", 6, "TYPE", "INT8", "DISTANCE_METRIC", "L2", "DIM", 32769)
TAGS = [word for number in range(1024) for word in (number, "TAG")]
refused("definition of an index", "FT.CREATE", "j", "SCHEMA", "x" * MIB, "TAG", before=INDEX)
refused("fields of an index", "FT.ALTER", "i", "SCHEMA", "ADD", *TAGS, before=INDEX)
refused("dimensions of a vector field", "FT.ALTER", "i", "SCHEMA", "ADD", "v", *VECTOR, before=INDEX)
refused("alias of an index", "FT.ALIASADD", "x" * 65537, "i", before=INDEX)


@row("[indexes](search.md) and aliases together")
def _index_names() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask(*INDEX)
        for number in range(9999):
            bench.server.search.set_alias(b"%d" % number, b"i")
        reply = client.ask("FT.CREATE", "j", *INDEX[2:])
    assert reply.startswith(b"-" + error_in("[indexes](search.md) and aliases together").encode())


@row("JSON document, with the new values of a command")
def _large_document() -> None:
    """The limit is a hundredth here, to save time."""
    with ServerHarness() as bench, patch("cluster.documents.editing.DOCUMENT_BYTES_MAX", 64 * MIB // 100):
        client = bench.connect()
        client.ask("JSON.SET", "k", "$", str([0] * 100))
        reply = capped(lambda: client.ask("JSON.SET", "k", "$[*]", f'"{"x" * 10_000}"'))
    assert reply == b"-ERR a JSON document cannot have more than %d bytes\r\n" % (64 * MIB)


def refused_result(
    name: str, *options: str | int, command: str = "FT.AGGREGATE", earlier: int = 0, **patches: Any
) -> None:
    """Register a row that a query exceeds after ``earlier`` runs. ``patches`` lower limits, to save time."""

    @row(name)
    def ask() -> None:
        with ServerHarness() as bench, contextlib.ExitStack() as stack:
            client, request = bench.connect(), (command, "i", "*", *options)
            client.pipeline(("FT.CREATE", "i", "SCHEMA", "t", "TAG"), ("HSET", "a", "t", "x"), ("HSET", "b", "t", "y"))
            client.ask(command, "i", "*")
            assert b"-" not in client.pipeline(*[request] * earlier)
            for target, value in patches.items():
                stack.enter_context(patch("cluster.search." + target.replace("__", "."), value))
            reply = capped(lambda: client.ask(*request))
        assert reply.startswith(b"-" + error_in(name).encode()), reply


def _split_into(count: int) -> str:
    return f"split('{','.join('x' * count)}')"


_SLOW_CLOCK = Mock(monotonic_ms=partial(next, itertools.count(0, 2000)))
refused_result("time of a [query](search-results.md#limits)", "LOAD", "*", "TIMEOUT", 10**6, parts__clock=_SLOW_CLOCK)
refused_result("rows of a query in memory", "LOAD", "*", parts__RESULT_BYTES_MAX=500)
refused_result("arguments of a query", *["VERBATIM"] * 98, requests__ARGUMENTS_MAX=100)
refused_result("offset and count of its `LIMIT`", "LIMIT", 0, 1_000_001)
refused_result(
    "properties of `LOAD` or `GROUPBY`; arguments of `RETURN`", "RETURN", 3073, *"t" * 3073, command="FT.SEARCH"
)
refused_result("steps of `FT.AGGREGATE`", *["FILTER", "1"] * 65)
refused_result("properties of its `SORTBY`", "SORTBY", 9, *["@t"] * 9)
refused_result(
    "groups of one row that has lists",
    "APPLY",
    _split_into(101),
    "AS",
    "a",
    "APPLY",
    "@a",
    "AS",
    "b",
    "GROUPBY",
    2,
    "@a",
    "@b",
)
refused_result("size of `RANDOM_SAMPLE`", "GROUPBY", 0, "REDUCE", "RANDOM_SAMPLE", 2, "@t", 1001)
refused_result("expression of `APPLY` or `FILTER`", "FILTER", "1+" * 512 + "1")
refused_result("nesting of an expression", "FILTER", "(" * 65 + "1" + ")" * 65)
refused_result("string in a function", *["APPLY", "format('%s%s', @t, @t)", "AS", "t"] * 21)
refused_result("strings from `split`, specifiers of `format`", "APPLY", _split_into(10_001))
refused_result("cursors of an index", "WITHCURSOR", "COUNT", 1, earlier=128)
refused_result("memory of all cursors", "WITHCURSOR", "COUNT", 1, earlier=2, cursors__CURSOR_BYTES_MAX=500)


@row("entry of a stream")
def _entry_of_a_stream() -> None:
    """Only the check of the length matters here, so the argument reports a false one."""

    class Long(bytes):
        def __len__(self) -> int:
            return (1 << 30) + 1

    from cluster.commands.streams import xadd
    from cluster.errors import CommandError

    with ServerHarness() as bench:
        session = bench.connect().session
        with pytest.raises(CommandError, match=error_in("entry of a stream")):
            xadd(session, [b"XADD", b"k", b"*", b"f", Long()])


# Lua scripts ----------------------------------------------------------------------------------------------------------


def script_fails(name: str, body: str) -> None:
    """Register a row that a script exceeds. Lua allocates its memory itself, so the server only counts calls."""

    @row(name)
    def run() -> None:
        with ServerHarness() as bench:
            reply = bench.connect().ask("EVAL", body, 0)
        assert error_in(name).encode() in reply, reply[-200:]


@row("memory of all scripts")
def _memory_of_all_scripts() -> None:
    """The limit is lowered, because a gigabyte takes long to fill."""
    with pytest.MonkeyPatch.context() as patch, ServerHarness() as bench:
        patch.setattr(engine, "MEMORY_MAX_BYTES", 16 * MIB)
        reply = bench.connect().ask("EVAL", "return #(('x'):rep(2^20)):rep(17)", 0)
    assert error_in("memory of all scripts").encode() in reply


script_fails("arguments of `redis.call`", "return redis.call('ECHO', unpack({}, 1, 1e8))")
script_fails("nesting of a script's syntax", "return " + "(" * 300 + "1" + ")" * 300)
script_fails("nesting of a reply", "local a = {} a[1] = a return a")
script_fails("nesting of `cjson`", "local t = {} for i = 1, 1001 do t = {t} end return cjson.encode(t)")


@row("nesting of `cmsgpack.pack`")
def _nesting_of_cmsgpack() -> None:
    body = "local t = 7 for i = 1, 17 do t = {t} end return cmsgpack.pack(t)"
    with ServerHarness() as bench:
        assert bench.connect().ask("EVAL", body, 0) == b"$17\r\n" + b"\x91" * 16 + b"\xc0\r\n"


# Other nodes ----------------------------------------------------------------------------------------------------------


def packet(kind: MessageType, length: int, **changes: Any) -> bytes:
    """Return the header of a packet that claims to have this length."""
    data = encode(Message(attrs.evolve(message(kind).header, **changes), EMPTY))
    return data[:4] + struct.pack(">I", length) + data[8:]


def breaks_the_link(name: str, data: bytes) -> None:
    @row(name)
    def feed() -> None:
        with pytest.raises(BusError):
            capped(lambda: list(FrameDecoder().feed(data)))


breaks_the_link(
    "packet of the cluster bus with a message for subscribers", packet(MessageType.PUBLISH, MAX_PACKET_BYTES + 1)
)
breaks_the_link("any other packet of the cluster bus", packet(MessageType.PING, MAX_SHORT_PACKET_BYTES + 1))


@row("packet from an unknown node")
def _packet_from_an_unknown_node() -> None:
    decoder = FrameDecoder()
    assert list(decoder.feed(packet(MessageType.PUBLISH, MAX_PACKET_BYTES))) == []
    assert decoder.sender == PEER  # The bus compares it with the known nodes, see test_bus.py.


@row("connections to the bus that have not proven their token or certificate")
def _unproven_connections() -> None:
    member, *strangers = [Mock(**{"getsockname.return_value": ("10.0.0.1", 1)}) for _ in range(259)]
    arrivals = [(member, ("10.0.0.2", 1)), *((sock, ("10.0.0.3", 1)) for sock in strangers), BlockingIOError]
    for sock in (member, *strangers):
        sock.recv.side_effect = BlockingIOError
    listener = Mock(**{"accept.side_effect": arrivals})
    entrance = Entrance(Mock(nodes=["myself"]), Settings(cluster_token=(b"a" * 16,)), Mock(), [listener], None, Mock())
    entrance.open(Mock())
    entrance.pump()
    assert [sock for sock in (member, *strangers) if sock.close.called] == strangers[:1]


@raises("record on a link with a [token](cluster-token.md)", BusError)
def _record() -> None:
    Seal(b"a", b"b").unwrap(struct.pack(">I", 64 * 1024 + 1))


@raises("`cluster-members`", ConfigError)
def _members() -> None:
    loaded("cluster-enabled yes\ncluster-members " + " ".join(f"node-{number}:6379" for number in range(257)))


@raises("`cluster-token-file`", ConfigError)
def _token_file() -> None:
    with TemporaryDirectory() as folder:
        Path(folder, "token").write_bytes(b"a" * 4097)
        loaded(f"cluster-token-file {folder}/token")


@row("extension of a packet")
def _extension_of_a_packet() -> None:
    data = packet(MessageType.PING, 2264, mflags=MessageFlags.EXT_DATA)
    data = data[:174] + b"\0\1" + data[176:]
    [item] = capped(lambda: list(FrameDecoder().feed(data + struct.pack(">IHH", 1 << 31, 0, 0))))
    assert isinstance(item, Discarded)


@row("epoch")
def _epoch() -> None:
    bench = EngineHarness()
    peer = bench.peer("a")
    effects = capped(lambda: bench.hear(peer, MessageType.PING, current_epoch=1 << 63))
    assert "impossible epoch" in logged(effects)[0]


@row("data waiting for a link")
def _data_waiting_for_a_link() -> None:
    bench = EngineHarness(cluster_link_sendbuf_limit=1000)
    link = bench.peer("a").link
    assert link is not None
    link.send_buffer_allocated_bytes = 1001
    assert [close.link for close in of_kind(bench.tick(), CloseLink)] == [link]


def read_reply(data: bytes, **limits: int) -> object:
    reader = ReplyReader(**limits)
    reader.feed(data)
    return reader.gets()


@row("reply to a Sentinel")
def _reply_to_a_sentinel() -> None:
    with pytest.raises(InvalidReply, match="too long"):
        capped(lambda: read_reply(b"$4194304\r\n", reply_bytes_max=SENTINEL_REPLY_BYTES_MAX))


@row("reply to `redis-cluster-cli`")
def _reply_to_the_cli() -> None:
    with pytest.raises(InvalidReply, match="too long"):
        capped(lambda: read_reply(b"$1073741824\r\n"))


@row("line of a reply")
def _line_of_a_reply() -> None:
    with pytest.raises(InvalidReply, match="line"):
        capped(lambda: read_reply(b"-" + b"a" * 65537))


@row("elements of a reply")
def _elements_of_a_reply() -> None:
    with pytest.raises(InvalidReply, match="too many elements"):
        capped(lambda: read_reply(b"*10000001\r\n"))


@row("nesting of a server's reply")
def _nesting_of_a_servers_reply() -> None:
    with pytest.raises(InvalidReply, match="nested"):
        capped(lambda: read_reply(b"*1\r\n" * (NESTING_MAX + 1)))


@row("hello message of a Sentinel")
def _hello_message() -> None:
    fields = ["127.0.0.1", "26379", "a" * 40, "1", "m", "127.0.0.1", "6379", "1"]
    assert parse_hello(",".join(fields)) is not None
    assert capped(lambda: parse_hello(",".join(fields * 1000))) is None
    fields[3] = str(1 << 63)
    assert parse_hello(",".join(fields)) is None


# Files ----------------------------------------------------------------------------------------------------------------


def read_rdb(data: bytes) -> None:
    parser = RdbParser(RdbSink())
    parser.feed(data)
    parser.feed_end()
    parser.parse()


@raises("length or count in an RDB file or `RESTORE`", RdbError)
def _length_in_an_rdb_file() -> None:
    with pytest.raises(RdbError, match="Bad data format"):
        restore(bytes((RdbType.SET,)) + encode_length(1 << 40) + b"\x0a\0" + bytes(8), check_crc=False)
    read_rdb(b"REDIS0010\0\1k" + encode_length(1 << 40))


@raises("compressed string", RdbError)
def _compressed_string() -> None:
    read_rdb(b"REDIS0010\0\1k\xc3\5" + encode_length(1 << 30) + b"\0x\xe0\xff\0")


@raises("version of an RDB file", RdbError)
def _version_of_an_rdb_file() -> None:
    read_rdb(b"REDIS0016")


@raises("database in an RDB file", RdbError)
def _database_in_an_rdb_file() -> None:
    read_rdb(b"REDIS0010\xfe\x10")


def read_aof(data: bytes) -> None:
    reader = AofReader(BytesIO(data), len(data))
    while reader.batch():
        pass


@row("header or annotation in an append-only file")
def _header_in_an_aof() -> None:
    with pytest.raises(BadFormat, match="too long"):
        capped(lambda: read_aof(b"*" + b"1" * 100_000))


@row("word in an append-only file")
def _word_in_an_aof() -> None:
    with pytest.raises(EndOfFile):
        capped(lambda: read_aof(b"*1\r\n$1000000000\r\nx"))


@row("line of an append-only file's manifest")
def _line_of_a_manifest() -> None:
    with pytest.raises(ManifestError, match=error_in("line of an append-only file's manifest")):
        capped(lambda: parse_manifest(b"file " + b"x" * 1024 + b" seq 1 type b\n"))


ME = "a" * 40


@raises("slot in `nodes.conf`", ConfigError)
def _slot_in_nodes_conf() -> None:
    nodes_conf_parser.parse(f"{ME} :0@0 myself,master - 0 0 0 connected 16384\n", 0)


@row("configuration file, standard input")
def _configuration_file() -> None:
    with pytest.raises(OSError, match=error_in("configuration file, standard input")):
        capped(lambda: config_file.read("/dev/zero"), 3 * config_file.FILE_BYTES_MAX)


def including(path: Path, text: str) -> None:
    """Read a configuration that includes the file at ``path`` with this text."""
    path.write_text(text)
    loaded(f"include {path}")


@row("nesting of `include`")
def _nesting_of_include() -> None:
    with TemporaryDirectory() as folder, pytest.raises(ConfigError, match=error_in("nesting of `include`")):
        path = Path(folder, "a.conf")
        capped(lambda: including(path, f"include {path}\n"))


@row("`include` lines that are followed")
def _include_lines() -> None:
    """Each file includes the next one twice, so the last one would be read 2**30 times."""
    name = "`include` lines that are followed"
    with TemporaryDirectory() as folder, pytest.raises(ConfigError, match=error_in(name)):
        for number in range(30):
            Path(folder, f"{number}.conf").write_text(f"include {folder}/{number + 1}.conf\n" * 2)
        Path(folder, "30.conf").touch()
        loaded(f"include {folder}/0.conf")


@row("open [moves of slots](whole-moves.md) at one master")
def _open_moves() -> None:
    copies = Mock(**{"refusal.return_value": b""})
    owners = Mock(**{"open_slots_error.return_value": b""})
    moves = Moves(Settings(), owners, copies, Mock(**{"is_loading.return_value": False}), random.Random(0))
    with pytest.raises(CommandError, match=error_in("open [moves of slots](whole-moves.md) at one master")):
        capped(lambda: moves.start([(1 << slot, "a" * 40) for slot in range(257)], 0))


@row("[events](monitoring.md#events) of a node")
def _events() -> None:
    kept, node = journal.Journal(), events.Party("a" * 101)
    for at_ms in range(101):
        kept.put(events.Event(events.Kind.FAILOVER, at_ms, node, voters=(node,) * 17))
    oldest, *others = events.decode_all(kept.lines())
    assert (oldest.at_ms, len(others), len(oldest.voters), len(oldest.node.node_id)) == (1, 99, 16, 100)


@row("`nodes.conf.events`")
def _file_of_events() -> None:
    line = events.encode(events.Event(events.Kind.STARTED, 1, events.Party("a")))
    with TemporaryDirectory() as folder:
        event_file.write_events(f"{folder}/file", [line, bytes(4 * MIB), line])
        assert len(event_file.read_events(f"{folder}/file")) == 1


@row("[shared](shared-users.md) users, or libraries")
def _shared_records() -> None:
    records = Records()
    records.put(records.changed({b"%d" % number: b"" for number in range(10_000)}, "a"))
    with pytest.raises(LimitError, match="10000"):
        records.changed({b"more": b""}, "a")
    assert records.changed({b"0": None, b"more": b""}, "a")


@row("wait of a [query for other shards](search-in-a-cluster.md)")
def _other_shards() -> None:
    """tests/search/test_cluster.py also tries the 10 s and the connections."""
    world = search_cluster.start(2)
    first, second = world.nodes
    search_cluster.ask(first, search_cluster.CREATE)
    second.kill()
    began_ms = world.now_ms
    assert search_cluster.ask(first, search_cluster.SEARCH).startswith("CLUSTERDOWN The result would lack")
    assert 1000 <= world.now_ms - began_ms < 2000


@row("input behind a [login that waits](shared-users.md#what-crosses-the-bus)")
def _behind_a_login() -> None:
    with ServerHarness(requirepass="secret") as bench:
        bench.connect()
        (session,) = bench.server.sessions.by_id.values()
        bench.server.sessions.block(session, BlockedState("sharing", None, lambda: None))
        bench.server.dispatcher.receive(session, bytes(MIB))
        assert not session.closed
        bench.server.dispatcher.receive(session, b"x")
        assert session.closed


@row("one shared user or library; all of a kind")
def _shared_bytes() -> None:
    records = Records()
    records.put(records.changed({b"%d" % number: bytes(MIB) for number in range(7)}, "a"))
    for value, limit in ((bytes(MIB + 1), MIB), (bytes(MIB), 8 * MIB)):
        with pytest.raises(LimitError, match=str(limit)):
            records.changed({b"more": value}, "a")


@raises("`databases`", ConfigError)
def _databases() -> None:
    loaded("databases 1000001")


@raises("`cluster-announce-ip`", ConfigError)
def _announced_address() -> None:
    loaded("cluster-announce-ip " + "a" * 46)


@raises("addresses of `bind`", ConfigError)
def _addresses_of_bind() -> None:
    loaded("bind" + " 127.0.0.1" * 17)


# --- The metrics port -------------------------------------------------------------------------------------------------


def idle_http_connections(bench: ServerHarness, count: int) -> list[Mock]:
    """Let a metrics port accept sockets that send nothing, and return them."""
    port, sockets = MetricsPort(bench.server), [Mock() for _ in range(count)]
    for sock in sockets:
        with patch.object(bench.server.reactor, "poll_relayed"):
            port._accept(Mock(accept=Mock(return_value=(sock, ("127.0.0.1", 1)))))
    return sockets


@row("connections to the metrics port")
def too_many_http_connections() -> None:
    with ServerHarness() as bench:
        assert [sock.close.called for sock in idle_http_connections(bench, 33)] == [True] + [False] * 32


@row("time of an HTTP connection")
def slow_http_connection() -> None:
    with ServerHarness() as bench:
        began_ms = clock.monotonic_ms()
        (sock,) = idle_http_connections(bench, 1)
        bench.server.timers.run_due(began_ms + 9_999)
        assert not sock.close.called
        bench.server.timers.run_due(clock.monotonic_ms() + 10_000)
        assert sock.close.called


@row("HTTP request")
def long_http_request() -> None:
    request = b"GET /live HTTP/1.1\r\nCookie: ".ljust(8192, b"x")
    assert answer(Mock(), request, "127.0.0.1") is None
    assert (answer(Mock(), request + b"x", "127.0.0.1") or b"").startswith(b"HTTP/1.1 431")


@row("series of one metric")
def many_series() -> None:
    page = Page()
    page.add("name", "Text.", {labels(db=number): 1 for number in range(2001)})
    assert page.text().count("\nname{") == 2000


@row("value of a label")
def long_label() -> None:
    assert labels(host="x" * 257) == '{host="' + "x" * 256 + '"}'
