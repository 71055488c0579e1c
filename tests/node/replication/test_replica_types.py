"""A master keeps vector sets and JSON documents away from replicas that lack them."""

from __future__ import annotations

import pytest

from cluster.node.replication.replica_types import is_another_server
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

OF_REDIS = ("listening-port", 7001, "capa", "eof", "capa", "psync2")
WITHOUT_JSON = (*OF_REDIS, "capa", "any-family")
OURS = (*WITHOUT_JSON, "capa", "json")
DOCUMENT = ("JSON.SET", "k", "$", "1")
VECTOR = ("VADD", "k", "VALUES", 1, 1, "a")
INDEX = ("FT.CREATE", "index", "SCHEMA", "a", "TAG")
CASES = [
    (OURS, "", DOCUMENT, b""),
    (WITHOUT_JSON, "", VECTOR, b""),
    (WITHOUT_JSON, "ReJSON-RL", DOCUMENT, b"lacks the type ReJSON-RL"),
    (OF_REDIS, "vectorset", DOCUMENT, b"may lack the type ReJSON-RL"),
    ((*OF_REDIS, "version", "9.0.0"), "", VECTOR, b"may lack the type vectorset"),
    (OF_REDIS, "vectorset, rejson-rl", DOCUMENT, b""),
    (("capa", "eof"), "", DOCUMENT, b""),
]
Words = tuple[str | int, ...]


@pytest.fixture(autouse=True)
def _own_directory(tmp_path, monkeypatch) -> None:
    """A master saves the list of its replicas in its working directory."""
    monkeypatch.chdir(tmp_path)


@pytest.fixture(autouse=True)
def answer(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> list[bytes | None]:
    """The reply of all replicas to INFO modules, which arrives at once. None: they cannot be reached."""
    types = bench.server.replication.types
    reply: list[bytes | None] = [None]
    monkeypatch.setattr(
        types, "start_module_query", lambda _replica, announced: types.end_module_query(announced, reply[0])
    )
    return reply


@pytest.mark.parametrize(
    ("role", "run_id", "is_other"), [(b"slave", b"b", False), (b"master", b"b", True), (b"slave", b"a", True)]
)
def test_a_master_or_this_server_does_not_answer_for_a_replica(role: bytes, run_id: bytes, is_other: bool) -> None:
    replies = b"# Replication\r\nrole:%b\r\n" % role, b"# Server\r\nrun_id:%b\r\n" % run_id

    assert is_another_server(*replies, "a") == is_other


def attach(bench: ServerHarness, options: Words, replid: str = "?", offset: int = -1) -> tuple[HarnessClient, bytes]:
    """Return a replica and the reply to its PSYNC. The snapshot waits for a cron, which never runs here."""
    replica = bench.connect()
    replica.ask("REPLCONF", *options)
    return replica, replica.ask("PSYNC", replid, offset)


@pytest.mark.parametrize(("options", "named", "write", "refusal"), [*CASES, (WITHOUT_JSON, "", INDEX, b"ReJSON-RL")])
def test_a_write_after_the_replica(
    bench: ServerHarness, client: HarnessClient, options: Words, named: str, write: Words, refusal: bytes
) -> None:
    client.ask("CONFIG", "SET", "replica-types", named)
    attach(bench, options)
    reply = client.ask(*write)

    assert refusal in reply and reply.startswith(b"-") == bool(refusal)
    assert decode(client.ask("DBSIZE")) == (not refusal)


@pytest.mark.parametrize(("options", "named", "write", "refusal"), CASES)
def test_a_replica_after_the_write(
    bench: ServerHarness, client: HarnessClient, options: Words, named: str, write: Words, refusal: bytes
) -> None:
    client.pipeline(("CONFIG", "SET", "replica-types", named), ("SELECT", 3), write)
    for _ in range(2):
        reply = attach(bench, options)[1]
        assert refusal in reply and reply.startswith(b"-NOMASTERLINK") == bool(refusal)
    client.ask("DEL", "k")
    assert attach(bench, options)[1] == b""


@pytest.mark.parametrize(
    ("info", "write", "is_refused"),
    [
        (None, VECTOR, False),
        (b"module:name=vectorset,ver=1", VECTOR, False),
        (b"", VECTOR, True),
        (b"module:name=ReJSON,ver=80000", DOCUMENT, False),
        (b"module:name=vectorset,ver=1", DOCUMENT, True),
    ],
)
def test_the_master_asks_a_replica_of_redis(
    bench: ServerHarness, answer: list[bytes | None], info: bytes | None, write: Words, is_refused: bool
) -> None:
    answer[0] = info
    attach(bench, OF_REDIS)
    assert bench.connect().ask(*write).startswith(b"-") == is_refused


SOURCE_PORT = ("listening-port", 40000)
HANDSHAKES = {
    "redis-cli --replica": ([("capa", "eof")], True),
    "redis-cli --rdb": ([("capa", "eof"), ("rdb-only", 1)], True),
    "RedisShake": ([("listening-port", 6479), ("capa", "eof")], True),
    "redis-replicator": ([SOURCE_PORT, ("ip-address", "10.0.0.2"), ("capa", "eof"), ("capa", "psync2")], True),
    "Redis behind NAT": ([SOURCE_PORT, ("ip-address", "10.0.0.2"), ("capa", "eof", "capa", "psync2")], False),
    "Valkey behind NAT": ([SOURCE_PORT, ("capa", "eof", "capa", "psync2"), ("version", "9.0.0")], False),
    "Redis with port 0": ([("listening-port", 0), ("capa", "eof", "capa", "psync2")], False),
    "redis-replicator behind NAT": ([("listening-port", 50000), ("capa", "eof"), ("capa", "psync2")], True),
}


@pytest.mark.parametrize("writes_first", [False, True])
@pytest.mark.parametrize(("handshake", "is_reader"), HANDSHAKES.values(), ids=HANDSHAKES)
def test_a_tool_and_the_added_types_do_not_exclude_each_other(
    bench: ServerHarness, client: HarnessClient, handshake: list[Words], is_reader: bool, writes_first: bool
) -> None:
    reader = bench.connect("10.0.0.2:40000")
    for options in handshake:
        reader.ask("REPLCONF", *options)
    requests = [(reader, ("PSYNC", "?", -1)), (client, DOCUMENT)]
    replies = [sender.ask(*request) for sender, request in (requests[::-1] if writes_first else requests)]

    assert [reply.startswith(b"-") for reply in replies] == [False, not is_reader]


def test_redis_gets_no_snapshot_with_our_vector_sets(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask(*VECTOR)
    assert b"cannot read the type vectorset" in attach(bench, OF_REDIS)[1]


def test_an_index_keeps_no_replica_away_and_can_be_dropped(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask(*INDEX)
    assert attach(bench, OF_REDIS)[1] == b""
    assert client.ask("FT.DROPINDEX", "index") == b"+OK\r\n"


def test_restore_is_such_a_write(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask(*DOCUMENT)
    payload = decode(client.ask("DUMP", "k"))
    client.ask("DEL", "k")
    attach(bench, WITHOUT_JSON)

    assert b"lacks the type ReJSON-RL" in client.ask("RESTORE", "k", 0, payload)


@pytest.mark.parametrize(("options", "continues"), [(OURS, True), (WITHOUT_JSON, False)])
def test_a_replica_does_not_continue_over_commands_that_it_lacks(
    bench: ServerHarness, client: HarnessClient, options: Words, continues: bool
) -> None:
    attach(bench, OURS)
    state = bench.server.replication.state
    offset = state.master_repl_offset + 1
    client.pipeline(DOCUMENT, ("DEL", "k"))

    assert attach(bench, options, state.replid, offset)[1].startswith(b"+CONTINUE") == continues
