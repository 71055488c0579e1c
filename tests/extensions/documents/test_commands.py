"""The replies of the JSON commands, and their effects on the rest of the server."""

from __future__ import annotations

import json
import sys
import tracemalloc
from functools import partial
from typing import Any

import pytest

from cluster.extensions.documents import text, value
from cluster.extensions.documents.stored import from_text
from cluster.extensions.documents.value import JsonValue
from tests.support.costs import allocated_bytes
from tests.support.replay import replayed  # noqa: F401
from tests.support.replication import follow, in_sync
from tests.support.servers import OurNode
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

DOCUMENT = '{"a":[1,2.0,"x"],"b":{"a":"é","n":5},"t":true,"z":null}'
NO_KEY = "ERR could not perform this operation on a key that doesn't exist"


def ask(client: HarnessClient, request: str) -> Any:
    """Return the reply, or the text of an error as a str."""
    reply = client.ask(*request.split())
    return reply[1:-2].decode() if reply.startswith(b"-") else decode(reply)


@pytest.fixture(autouse=True)
def document(client: HarnessClient) -> None:
    assert client.ask("JSON.SET", "k", "$", DOCUMENT) == b"+OK\r\n"


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        ("JSON.GET k", DOCUMENT.encode()),
        ("JSON.GET k NOESCAPE $..a", '[[1,2.0,"x"],"é"]'.encode()),
        ("JSON.GET k .t b.n", b'{".t":true,"b.n":5}'),
        ("JSON.GET k .t $.none", b'{".t":[true],"$.none":[]}'),
        ("JSON.GET k indent > NEWLINE / SPACE _ $.b", '[/>{/>>"a":_"é",/>>"n":_5/>}/]'.encode()),
        ("JSON.GET k none", "ERR Path '$.none' does not exist"),
        ("JSON.GET k FORMAT EXPAND", "ERR the option FORMAT is not supported"),
        ("JSON.GET none", None),
        ("JSON.MGET k none $.t", [b"[true]", None]),
        ("JSON.MGET k .none", [None]),
        ("JSON.TYPE k $.*", [b"array", b"object", b"boolean", b"null"]),
        ("JSON.TYPE k $.a[:]", [b"integer", b"number", b"string"]),
        ("JSON.STRLEN k $..a", [None, 2]),
        ("JSON.STRLEN k .t", "WRONGTYPE wrong type of path value - expected string but found boolean"),
        ("JSON.ARRLEN k a", 3),
        ("JSON.ARRLEN none", None),
        ("JSON.ARRLEN none $", NO_KEY),
        ("JSON.OBJLEN k none", None),
        ("JSON.OBJKEYS k $.b", [[b"a", b"n"]]),
        ("JSON.ARRINDEX k a 2", -1),
        ("JSON.ARRINDEX k a 2.0 -2 0", 1),
        ("JSON.ARRINDEX k a 2.0 0 1", -1),
        ("JSON.ARRINDEX k a true", -1),
        ("JSON.DEBUG MEMORY k $.a", [11]),
        ("JSON.DEBUG HELP", [b"MEMORY <key> [path] - reports memory usage", b"HELP                - this message"]),
        ("JSON.SET k $.a 1 NX", None),
        ("JSON.SET k $.c 1 xx", None),
        ("JSON.SET k $.c.d 1", None),
        ("JSON.SET k $ 1 NX XX", "ERR syntax error"),
        ("JSON.SET k $..c 1", "ERR wrong static path"),
        ("JSON.SET k $.a[3] 1", "ERR index out of bounds"),
        ("JSON.SET none $.a 1", "ERR new objects must be created at the root"),
        ("JSON.SET k $ [1,]", "trailing comma at line 1 column 4"),
        ("JSON.SET k $ NaN", "expected value at line 1 column 1"),
        ("JSON.SET k $ 1e400", "number out of range at line 1 column 5"),
        ("JSON.SET k $ [70000] FPHA FP16", "value out of range for F16"),
        ("JSON.MSET k $.t 1 none $.a 1", "ERR new objects must be created at the root"),
        ("JSON.MSET k $.t 1 k $.c.d 1", "ERR Path '$.c.d' does not exist"),
        ("JSON.NUMINCRBY k $..* 9223372036854775804", "ERR numeric overflow"),
        ("JSON.NUMMULTBY k $.a[*] 1e308", "ERR result is not a number"),
        ("JSON.NUMPOWBY k b.n 9223372036854775807", "ERR numeric overflow"),
        ("JSON.NUMINCRBY k t 1", "ERR Path '$.t' does not exist or does not contains a number"),
        ("JSON.NUMINCRBY k b.n true", "ERR bad input number"),
        ("JSON.ARRINSERT k a 4 1", "ERR index out of bounds"),
        ("JSON.ARRAPPEND k $.t 1", [None]),
        ("JSON.TOGGLE none $", NO_KEY),
        ("JSON.DEL k $.none", 0),
    ],
)
@pytest.mark.slow
def test_a_request_that_changes_nothing(bench: ServerHarness, client: HarnessClient, request_: str, reply: Any) -> None:
    changes = bench.server.keyspace.dirty
    assert ask(client, request_) == reply
    assert ask(client, "JSON.GET k") == DOCUMENT.encode()
    assert bench.server.keyspace.dirty == changes


CHANGES = [
    ("JSON.SET k $..a 0", b"OK", "$..a", "[0,0]"),
    ("JSON.SET k b.c [1,0.123456789] FPHA BF16", b"OK", "b.c", "[1.0,0.1235]"),
    ("JSON.MSET k $.t {} k $.t.u 1", b"OK", "t", '{"u":1}'),
    ('JSON.MERGE k b {"a":null,"c":{"d":null}}', b"OK", "b", '{"n":5,"c":{}}'),
    ("JSON.DEL k $.a[0,-1,0]", 2, "a", "[2.0]"),
    ("JSON.DEL k $.b..*", 2, "b", "{}"),
    ("JSON.CLEAR k $..*", 2, ".", '{"a":[],"b":{},"t":true,"z":null}'),
    ("JSON.NUMINCRBY k $.a[*] 1", b"[2,3.0,null]", "a", '[2,3.0,"x"]'),
    ("JSON.NUMMULTBY k b.n 0.4", b"2.0", "b.n", "2.0"),
    ("JSON.NUMPOWBY k b.n 27", b"7450580596923828125", "b.n", "7450580596923828125"),
    ("JSON.TOGGLE k t", b"false", "t", "false"),
    ("JSON.TOGGLE k $.*", [None, None, 0, None], "t", "false"),
    ('JSON.STRAPPEND k ..a "\\n"', 3, "b.a", '"é\\n"'),
    ("JSON.ARRAPPEND k a [] {}", 5, "a", '[1,2.0,"x",[],{}]'),
    ("JSON.ARRINSERT k $..a -1 0", [4, None], "a", '[1,2.0,0,"x"]'),
    ("JSON.ARRPOP k a 99", b'"x"', "a", "[1,2.0]"),
    ("JSON.ARRTRIM k a -2 99", 2, "a", '[2.0,"x"]'),
]


@pytest.mark.parametrize(("request_", "reply", "path", "result"), CHANGES)
def test_a_change_is_signalled_and_keeps_the_expiry(
    bench: ServerHarness, client: HarnessClient, request_: str, reply: Any, path: str, result: str
) -> None:
    watcher, listener = bench.connect(), bench.connect()
    client.pipeline(("EXPIRE", "k", 1000), ("CONFIG", "SET", "notify-keyspace-events", "Kd"))
    watcher.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "on"), ("JSON.GET", "k"), ("WATCH", "k"))
    listener.ask("SUBSCRIBE", "__keyspace@0__:k")

    assert ask(client, request_) == reply

    assert ask(client, f"JSON.GET k {path}") == result.encode()
    assert ask(client, "TTL k") > 0
    assert decode(listener.read())[2] == request_.split(maxsplit=1)[0].lower().encode()
    assert b"invalidate" in watcher.read()
    assert watcher.pipeline(("MULTI",), ("EXEC",)) == b"+OK\r\n_\r\n"


def test_the_root_is_replaced_with_its_expiry_and_deleted_with_its_key(client: HarnessClient) -> None:
    client.pipeline(("EXPIRE", "k", 1000), ("JSON.SET", "k", ".", "1"))
    assert ask(client, "TTL k") > 0
    assert (ask(client, "JSON.FORGET k"), ask(client, "EXISTS k")) == (1, 0)


@pytest.mark.parametrize(("text_", "path", "count"), [('{"a":1}', "a", 1), ("[1]", "$[0]", 1), (DOCUMENT, "$..*", 4)])
def test_the_last_member_takes_the_key_with_it(client: HarnessClient, text_: str, path: str, count: int) -> None:
    client.ask("JSON.SET", "k", "$", text_)
    assert (ask(client, f"JSON.DEL k {path}"), ask(client, "EXISTS k")) == (count, 0)
    client.ask("JSON.SET", "k", "$", "{}")
    assert (ask(client, "JSON.DEL k $.*"), ask(client, "EXISTS k")) == (0, 1)


def test_an_emptied_key_leaves_its_index_its_expiry_and_its_watchers(client: HarnessClient) -> None:
    ask(client, "FT.CREATE i ON JSON SCHEMA $.t AS t TAG")
    client.pipeline(("EXPIRE", "k", 100), ("WATCH", "k"))
    assert ask(client, "FT.SEARCH i * NOCONTENT") == [1, b"k"]
    ask(client, "JSON.DEL k $.*")
    assert client.pipeline(("MULTI",), ("EXEC",)).endswith(b"*-1\r\n")
    assert ask(client, "FT.SEARCH i * NOCONTENT") == [0]
    assert (ask(client, "JSON.SET k $ 1 NX"), ask(client, "TTL k")) == (b"OK", -1)


def test_a_stream_can_use_an_emptied_key_or_set_it_anew(client: HarnessClient) -> None:
    client.session.is_master_link = True
    client.pipeline(("JSON.DEL", "k", "$.*"), ("JSON.SET", "k", "$.kept", 1))
    client.pipeline(("JSON.SET", "j", "$", "[1]"), ("JSON.DEL", "j", "$[0]"), ("JSON.SET", "j", "$", "[2]", "NX"))
    client.session.is_master_link = False
    assert ask(client, "JSON.MGET k j .") == [b'{"kept":1}', b"[2]"]


def test_one_path_twice_gives_an_object(client: HarnessClient) -> None:
    assert [ask(client, f"JSON.GET k {path} {path}") for path in ("$.t", ".t")] == [b'{"$.t":[true]}', b'{".t":true}']


@pytest.mark.parametrize(
    ("encoding", "error"),
    [("cp1252", b"parse as UTF-8"), ("utf-16", b"parse as UTF-8"), ("utf-8-sig", b"expected value at line 1 column 1")],
)
def test_a_document_in_another_encoding_is_refused(client: HarnessClient, encoding: str, error: bytes) -> None:
    assert error in client.ask("JSON.SET", "k", "$", DOCUMENT.encode(encoding))


def test_a_key_of_another_type_stays(client: HarnessClient) -> None:
    client.ask("SET", "s", "1")
    assert ask(client, "JSON.SET s $ 2") == ask(client, "JSON.GET s") == "Existing key has wrong Redis type"
    assert ask(client, "JSON.MGET s .") == [None]


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        ("JSON.TYPE k .t", b"*1\r\n$7\r\nboolean\r\n"),
        ("JSON.TYPE none", b"*1\r\n_\r\n"),
        ("JSON.NUMINCRBY k $.a[*] 1", b"*3\r\n:2\r\n,3\r\n_\r\n"),
        ("JSON.NUMINCRBY k b.n 0.5", b"*1\r\n,5.5\r\n"),
        ("JSON.RESP k $['t','z','a']", b"*3\r\n+true\r\n_\r\n*4\r\n+[\r\n:1\r\n,2\r\n$1\r\nx\r\n"),
    ],
)
def test_replies_of_resp3(client: HarnessClient, request_: str, reply: bytes) -> None:
    client.ask("HELLO", 3)
    assert client.ask(*request_.split()) == reply


@pytest.mark.parametrize(
    ("given", "stored"),
    [
        (' { "b" : 1, "a" : 2, "b" : 3 }\r\n', '{"b":3,"a":2}'),
        ("[1E2,1e16,0.0000001,1.50]", "[100.0,1e16,1e-7,1.5]"),
        ("[18446744073709551615,-9223372036854775808]", "[18446744073709551615,-9223372036854775808]"),
        ("[18446744073709551616]", "[1.8446744073709552e19]"),
        ('{"a":-9223372036854775809}', '{"a":-9.223372036854776e18}'),
        (r'"\u00e9\/\u001F\ud83d\ude00\t"', r'"é/\u001f😀\t"'),
    ],
)
def test_text_is_stored_as_redis_writes_it(client: HarnessClient, given: str, stored: str) -> None:
    client.ask("JSON.SET", "k", "$", given)
    assert ask(client, "JSON.GET k") == stored.encode()


def test_depth_and_size_count_for_the_whole_document(client: HarnessClient, monkeypatch: pytest.MonkeyPatch) -> None:
    nested = "[" * 127 + "]" * 127
    assert ask(client, f"JSON.SET k $.t {nested}") == b"OK"
    for request in (f"JSON.SET k $.b.t {nested}", f"JSON.ARRAPPEND k a {nested}", f"JSON.MERGE k b.n {nested}"):
        assert ask(client, request) == text.TOO_DEEP.decode()
    monkeypatch.setattr("cluster.extensions.documents.editing.DOCUMENT_BYTES_MAX", 1000)
    assert ask(client, f'JSON.SET k $.* "{"x" * 200}"') == text.TOO_LARGE.decode()


def test_memory_follows_every_change(bench: ServerHarness, client: HarnessClient) -> None:
    database = bench.server.keyspace.databases[0]
    client.ask("JSON.SET", "k", "$.long", json.dumps("x" * 5000))
    before = database.memory_bytes()
    client.ask("JSON.ARRAPPEND", "k", "a", "12345")
    assert database.memory_bytes() == before + len(",12345")
    stored = database.peek(b"k")
    assert stored.memory_bytes(0) == sum(map(sys.getsizeof, (stored, stored.text, stored.size)))


@pytest.mark.slow
def test_a_change_in_a_large_document_costs_by_the_change(client: HarnessClient) -> None:
    client.ask("JSON.SET", "k", "$.long", json.dumps(["x" * 100] * 10_000))
    requests = [request.split() for request, *_ in CHANGES if "$" not in request and ".." not in request]
    requests += [["JSON.GET", "k", "$.long[5]"], ["JSON.SET", "k", "$.long[5]", "1"]]
    client.ask("JSON.ARRAPPEND", "k", "long", "1")
    # The client's buffer takes 64 KB for each request. One copy of the document takes more than all of these.
    assert allocated_bytes(partial(client.ask, *request) for request in requests) < 1_000_000


def test_an_open_document_keeps_its_change_when_others_need_the_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(value, "OPEN_BYTES_MAX", 8000)
    first, second = (JsonValue(b'["%b"]' % (b"x" * 5000)) for _ in range(2))
    tree = first.tree()
    tree.append(1)
    first.tree_changed(tree, 2)
    assert first.tree() is tree
    second.tree()
    assert first.tree() is not tree
    assert first.text.endswith(b'x",1]')


@pytest.mark.slow
def test_a_replica_has_the_same_documents() -> None:
    with OurNode() as master, OurNode() as replica:
        follow(replica, master)
        in_sync(master, replica)
        for number, (request, *_) in enumerate(CHANGES):
            master.call("JSON.SET", number, "$", DOCUMENT)
            master.call(*request.replace(" k ", f" {number} ").split())
        master.call("JSON.SET", "emptied", "$", "[1]")
        master.call("JSON.DEL", "emptied", "$[0]")
        in_sync(master, replica)
        everything = ("JSON.MGET", *range(len(CHANGES)), "emptied", ".")
        assert replica.call(*everything) == master.call(*everything)


def test_a_replica_does_all_that_its_master_has_done(client: HarnessClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.extensions.documents.work.STEPS_MAX", 10)
    client.ask("JSON.SET", "k", "$", str([0] * 20))
    writes = [("JSON.SET", "k", "$[*]", 1), ("JSON.NUMINCRBY", "k", "$[*]", 1), ("JSON.DEL", "k", "$[1:]")]
    assert all(b"steps" in client.ask(*write) for write in writes)
    client.session.is_master_link = True
    client.pipeline(*writes)
    client.session.is_master_link = False
    assert client.ask("JSON.GET", "k").endswith(b"$3\r\n[2]\r\n")


def test_a_document_keeps_no_unused_capacity_of_the_encoder() -> None:
    text = b'{"a":"%b"}' % (b"x" * 30_000)
    tracemalloc.start()
    try:
        document = from_text(text)
        assert tracemalloc.get_traced_memory()[0] < 1.1 * document.memory_bytes(0)
    finally:
        tracemalloc.stop()
