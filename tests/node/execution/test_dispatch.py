"""Tests of the way from bytes to replies. Series and batches change no result, and requests stay in order."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.base import clock
from cluster.commands.management.server import reset_statistics
from cluster.node.replication.master_stream import MasterStream
from tests.support.fake_clock import FakeClock
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import encode

_WORDS = st.sampled_from([b"a", b"b", b"1", b"-1", b"x", b"", b"9223372036854775807", b"EX", b"NX", b"\r\n"])
_NAMES = st.sampled_from(
    [b"GET", b"set", b"Set", b"INCR", b"DECRBY", b"MSET", b"MGET", b"EXISTS", b"DEL", b"TTL", b"APPEND", b"PING",
     b"ECHO", b"SETNX", b"GETDEL", b"EXPIRE", b"PERSIST", b"STRLEN", b"TYPE", b"NOSUCH", b"RENAME", b"TIME|"]
)  # fmt: skip
_REQUESTS = st.lists(
    st.tuples(_NAMES, st.lists(_WORDS, max_size=4)).map(lambda drawn: [drawn[0], *drawn[1]]), max_size=15
)


@pytest.fixture(scope="module")
def two_benches() -> Iterator[tuple[ServerHarness, ServerHarness]]:
    """Provide two servers: only one of them makes every check and runs each request by itself."""
    with ServerHarness() as quick, ServerHarness() as careful:
        careful.server.conditions.refresh = lambda: None  # type: ignore[method-assign]
        careful.server.conditions.is_ordinary = careful.server.conditions.applies_writes = False
        yield quick, careful


@pytest.mark.ci
@given(requests=_REQUESTS, cuts=st.lists(st.integers(0, 400), max_size=4))
def test_skipped_checks_and_series_change_no_reply_and_no_count(
    two_benches: tuple[ServerHarness, ServerHarness], requests: list[list[bytes]], cuts: list[int]
) -> None:
    """Both clients send the same bytes in any pieces."""
    stream = b"".join(encode(*request) for request in requests)
    outcomes = []
    for bench in two_benches:
        server, keyspace = bench.server, bench.server.keyspace
        for each in keyspace.databases:
            each.clear()
        reset_statistics(server)
        dirty_before = keyspace.dirty
        client = bench.connect()
        answer = b""
        start = 0
        for cut in [*sorted(cuts), len(stream)]:
            answer += client.send(stream[start:cut])
            start = max(start, cut)
        outcomes.append({
            "answer": answer,
            "dirty": keyspace.dirty - dirty_before,
            "hits": (keyspace.hits, keyspace.misses),
            "calls": {each.name: (each.calls, each.failed_calls) for each in server.commands.all_rows()},
            "rejected": {each.name: each.rejected_calls for each in server.commands.all_rows()},
            "commands": server.statistics.commands,
            "errors": dict(server.statistics.errors_by_code),
            "last command": client.session.last_command,
        })  # fmt: skip
        client.close()
        bench.run()
    assert outcomes[0] == outcomes[1]


@pytest.fixture(scope="module")
def three_benches() -> Iterator[tuple[ServerHarness, ServerHarness, ServerHarness]]:
    with ServerHarness() as asked, ServerHarness() as scripted, ServerHarness() as replica:
        yield asked, scripted, replica


def _ask(bench: ServerHarness, requests: list[list[bytes]]) -> None:
    client = bench.connect()
    for request in requests:
        client.ask(*request)
    client.close()
    bench.run()


def _ask_by_script(bench: ServerHarness, requests: list[list[bytes]]) -> None:
    client = bench.connect()
    for request in requests:
        client.ask("EVAL", "return redis.pcall(unpack(ARGV))", "0", *request)
    client.close()
    bench.run()


def _stream(bench: ServerHarness, requests: list[list[bytes]]) -> None:
    """Send the requests as the replication stream of the server's master."""
    peer = bench.connect()
    session = peer.session
    session.is_master_link = True
    session.user = bench.server.acl.superuser
    stream = MasterStream(bench.server, session)
    stream.receive(b"".join(encode(*request) for request in requests))
    while stream.apply_slice():
        pass
    session.is_master_link = False
    peer.close()
    bench.run()


@pytest.mark.slow
@given(requests=_REQUESTS)
@example(requests=[[b"set", b"a", b"x"], [b"incr", b"a"], [b"GET", b"a"], [b"MSET", b"a"], [b"NOSUCH"]])
def test_scripts_and_the_masters_stream_run_and_count_as_clients_do(
    three_benches: tuple[ServerHarness, ServerHarness, ServerHarness], requests: list[list[bytes]]
) -> None:
    outcomes = []
    for bench, perform in zip(three_benches, (_ask, _ask_by_script, _stream), strict=True):
        server, keyspace = bench.server, bench.server.keyspace
        for each in keyspace.databases:
            each.clear()
        reset_statistics(server)
        dirty_before = keyspace.dirty
        bench.clock.per_look_ms = 1
        perform(bench, requests)
        rows = [each for each in server.commands.all_rows() if each.name != b"eval"]
        assert all((each.nanoseconds > 0) == (each.calls > 0) == (sum(each.latencies) > 0) for each in rows)
        outcomes.append({
            "data": dict(keyspace.databases[0].items()),
            "dirty": keyspace.dirty - dirty_before,
            "calls": {each.name: (each.calls, each.failed_calls, each.rejected_calls) for each in rows},
            "commands": sum(each.calls for each in server.commands.all_rows()) == server.statistics.commands,
            "errors": dict(server.statistics.errors_by_code),
        })  # fmt: skip
    assert outcomes[0] == outcomes[1] == outcomes[2]


def test_a_replica_knows_how_long_its_masters_commands_took(bench: ServerHarness, client: HarnessClient) -> None:
    bench.clock.per_look_ms = 1
    _stream(bench, [[b"SET", b"k", b"v"]] * 500)
    usec = client.ask("INFO", "commandstats").split(b"cmdstat_set:calls=500,usec=")[1].split(b",")[0]
    assert int(usec) > 0


def test_a_call_is_charged_neither_with_the_call_nor_with_the_pause_before_it(
    still_time: FakeClock, bench: ServerHarness, client: HarnessClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = bench.server.commands.by_name

    def slow(_client: object, _argv: list[bytes]) -> bytes:
        still_time.pass_ms(20)
        return b"+OK\r\n"

    monkeypatch.setattr(rows[b"ltrim"], "handler", slow)
    trim, length, read = ("LTRIM", "k", "0", "1"), ("LLEN", "k"), ("LRANGE", "k", "0", "1")
    for requests in ([trim, read, trim, length, length, trim, trim], [read, length, read], [length, read]):
        client.pipeline(*requests)
        still_time.pass_ms(500)
    assert [rows[name].usec for name in (b"ltrim", b"llen", b"lrange")] == [80_000, 0, 0]


def test_a_call_is_not_charged_with_handing_over_the_write_before_it(
    still_time: FakeClock, bench: ServerHarness, client: HarnessClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.ask("SET", "k", "1", "PXAT", "1")  # With its deletion, SETBIT has two effects and joins no batch.
    reset_statistics(bench.server)
    monkeypatch.setattr(bench.server.keyspace, "collects_effects", True)
    for name in ("replicate", "replicate_requests"):
        monkeypatch.setattr(bench.server.event_loop, name, lambda *_arguments: still_time.pass_ms(20))
    began_ms = clock.monotonic_ms()
    client.pipeline(("SETBIT", "k", "0", "1"), ("LRANGE", "l", "0", "1"), ("MSET", "k", "v"), ("PING",))
    assert clock.monotonic_ms() - began_ms == 40
    assert [(row.calls, row.usec) for row in bench.server.commands.used_rows()] == [(1, 0)] * 4


@pytest.mark.usefixtures("exceptions_in_bench")
def test_an_exception_in_a_handler_is_our_bug_and_nobody_elses(bench: ServerHarness, client: HarnessClient) -> None:
    row = bench.server.commands.by_name[b"get"]

    def broken(_client: object, _argv: list[bytes]) -> bytes:
        raise ZeroDivisionError

    handler, row.handler = row.handler, broken
    try:
        answer = client.pipeline(("GET", "k"), ("PING",))
    finally:
        row.handler = handler
    assert answer == b"-ERR internal error, see the server's log\r\n+PONG\r\n"
    assert bench.server.statistics.internal_errors == 1


@pytest.mark.parametrize(
    ("data", "reason", "shown"),
    [
        (b"*x\r\n", "invalid mbulk count", "4 bytes, not shown"),
        (b"*2\r\n$4\r\nAUTH\r\n$x\r\nsecret\r\n", "invalid bulk length", "12 bytes, not shown"),
    ],
)
def test_the_log_says_what_made_no_sense(
    bench: ServerHarness, client: HarnessClient, monkeypatch: pytest.MonkeyPatch, data: bytes, reason: str, shown: str
) -> None:
    lines: list[str] = []
    bench.server.settings.loglevel = "verbose"
    monkeypatch.setattr(type(bench.server.log), "verbose", lambda log, text: lines.append(text))
    assert client.send(data).startswith(b"-ERR Protocol error: ")
    assert lines[0].startswith(f"Protocol error ({reason}) from client: id=")
    assert lines[0].endswith(f". Query buffer during protocol error: {shown}")


# Waiting --------------------------------------------------------------------------------------------------------


def _pause(bench: ServerHarness, *, writes_only: bool = False) -> None:
    bench.server.pauses.pause(clock.monotonic_ms() + 60_000, writes_only=writes_only)


def test_what_a_paused_client_asks_runs_in_order_when_the_pause_ends(
    bench: ServerHarness, client: HarnessClient
) -> None:
    _pause(bench)
    assert client.pipeline(("SET", "k", "1"), ("INCR", "k")) == b""
    assert client.ask("GET", "k") == b"" and client.send(encode("INCR", "k")[:9]) == b""
    bench.server.pauses.end()
    bench.run()
    assert client.read() == b"+OK\r\n:2\r\n$1\r\n2\r\n"
    assert client.send(encode("INCR", "k")[9:]) == b":3\r\n"


def test_a_pause_of_writes_holds_what_may_write_and_nothing_else(bench: ServerHarness, client: HarnessClient) -> None:
    other = bench.connect()
    client.ask("SET", "k", "1")
    _pause(bench, writes_only=True)
    assert client.ask("GET", "k") == b"$1\r\n1\r\n"
    assert client.ask("MULTI") == b"+OK\r\n"
    assert client.ask("GET", "k") == b"+QUEUED\r\n"
    assert client.ask("EXEC") == b"*1\r\n$1\r\n1\r\n"
    assert other.pipeline(("MULTI",), ("SET", "k", "2"), ("EXEC",)) == b"+OK\r\n", "queueing a write waits"
    assert client.ask("GET", "k") == b"$1\r\n1\r\n"
    bench.server.pauses.end()
    bench.run()
    assert other.read() == b"+QUEUED\r\n*1\r\n+OK\r\n"


def test_keys_do_not_expire_while_writes_are_paused(bench: ServerHarness, client: HarnessClient) -> None:
    client.pipeline(("SET", "k", "v", "EX", "100"))
    bench.server.keyspace.databases[0].set_expiry(b"k", 1)
    _pause(bench, writes_only=True)
    assert client.ask("GET", "k") == b"$-1\r\n"
    assert client.ask("DBSIZE") == b":1\r\n"
    bench.server.pauses.end()
    assert client.ask("GET", "k") == b"$-1\r\n"
    assert client.ask("DBSIZE") == b":0\r\n"


def test_a_waiting_client_cannot_make_us_remember_more_than_the_limit(
    bench: ServerHarness, client: HarnessClient
) -> None:
    bench.server.settings.client_query_buffer_limit = 1 << 20
    client.ask("WAIT", "1", "0")
    for _ in range(200):
        client.send(encode("SET", "k", "x" * 10_000))
        if client.closed:
            break
    assert client.closed
    assert client.session.id not in bench.server.sessions.by_id


def test_a_protocol_error_behind_a_wait_is_told_after_it(bench: ServerHarness, client: HarnessClient) -> None:
    _pause(bench)
    assert client.send(encode("PING") + b"*1\r\n:1\r\n") == b""
    bench.server.pauses.end()
    bench.run()
    assert client.read() == b"+PONG\r\n-ERR Protocol error: expected '$', got ':'\r\n"
    assert client.closed


def test_a_waiting_client_that_leaves_is_forgotten(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask("WAIT", "1", "100000")
    assert len(bench.server.timers) == 1
    client.close()
    bench.run()
    assert not bench.server.sessions.by_id
    bench.server.timers.run_due(clock.monotonic_ms() + 200_000)


def test_wait_needs_no_offset_beyond_the_end_of_the_stream(bench: ServerHarness, client: HarnessClient) -> None:
    replication = bench.server.replication
    replication.state.master_repl_offset = 5000
    client.ask("PING")
    replication.state.master_repl_offset = 100  # As in a durable member that goes back to its last write.

    client.ask("WAIT", "1", "0")

    assert [waiter.offset for waiter in replication.feed.waits.waiters] == [100]


def test_a_wait_ends_to_the_millisecond(bench: ServerHarness, client: HarnessClient, still_time: FakeClock) -> None:
    client.ask("WAIT", "1", "300")
    still_time.pass_ms(299)
    bench.server.timers.run_due(clock.monotonic_ms())
    bench.run()
    assert client.read() == b""
    still_time.pass_ms(1)
    bench.server.timers.run_due(clock.monotonic_ms())
    bench.run()
    assert client.read() == b":0\r\n"


def test_nothing_behind_quit_is_run(bench: ServerHarness, client: HarnessClient) -> None:
    assert client.pipeline(("PING",), ("QUIT",), ("SET", "k", "v")) == b"+PONG\r\n+OK\r\n"
    assert client.closed and len(bench.server.keyspace.databases[0]) == 0


# Gates ----------------------------------------------------------------------------------------------------------


def test_which_error_wins(bench: ServerHarness) -> None:
    """As in processCommand, the order is: unknown command, wrong number of arguments, NOAUTH."""
    bench.server.config.set([(b"requirepass", b"secret")])
    client = bench.connect()
    assert client.ask("NOSUCH", "a").startswith(b"-ERR unknown command 'NOSUCH', with args beginning with: 'a' ")
    assert client.ask("GET").startswith(b"-ERR wrong number of arguments")
    assert client.ask("GET", "k") == b"-NOAUTH Authentication required.\r\n"
    assert client.ask("MULTI") == b"-NOAUTH Authentication required.\r\n"


def test_a_command_that_replies_none_inside_exec_keeps_the_others_in_place(client: HarnessClient) -> None:
    client.pipeline(("MULTI",), ("GET", "missing"), ("SET", "big", "x" * 100_000), ("GET", "big"))
    answer = client.ask("EXEC")
    assert answer.startswith(b"*3\r\n$-1\r\n+OK\r\n$100000\r\nxxx") and answer.endswith(b"xxx\r\n")


def test_a_pipeline_propagates_its_writes_in_order(bench: ServerHarness) -> None:
    """Writes wait in a batch. Transactions, rewritten commands and served clients must not overtake them."""
    server, units = bench.server, []
    waiter, client = bench.connect(), bench.connect()
    waiter.ask("BLPOP", "list", 0)
    server.event_loop.export_writes = lambda effects: units.extend(argv[:2] for _index, argv in effects)
    server.conditions.refresh()
    client.pipeline(
        ("SET", "a", 1), ("MULTI",), ("INCR", "b"), ("EXEC",), ("SET", "c", 1), ("SET", "d", 1, "EX", 100),
        ("RPUSH", "list", "x"), ("DEL", "a"),
    )  # fmt: skip
    assert b" ".join(map(b":".join, units)) == b"SET:a INCR:b SET:c SET:d RPUSH:list LPOP:list DEL:a"


@pytest.mark.parametrize("slow", ["keys", "spop"])
def test_a_key_expires_behind_a_slow_command_of_the_same_pipeline(
    client: HarnessClient, still_time: FakeClock, slow: str
) -> None:
    handlers = client.session.server.handlers
    row = client.session.server.commands.by_name[slow.encode()]

    def take_a_second(session: object, argv: list[bytes]) -> bytes:
        still_time.pass_ms(1000)
        return b"+OK\r\n"

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(row, "handler", take_a_second)
        patch.setattr(handlers, "_clock_ns", still_time.monotonic_ns)
        assert client.pipeline(("SET", "k", "v", "PX", 500), (slow, "*"), ("GET", "k")).endswith(b"$-1\r\n")
        transaction = [("MULTI",), ("SET", "k", "v", "PX", 500), (slow, "*"), ("GET", "k"), ("EXEC",)]
        assert client.pipeline(*transaction).endswith(b"$1\r\nv\r\n")


def test_a_pipeline_with_a_rewritten_write_is_not_replicated_verbatim(bench: ServerHarness) -> None:
    feed, client = bench.server.replication.feed, bench.connect()
    feed.create_backlog()
    bench.server.conditions.refresh()

    client.pipeline(("SET", "k", "v"), ("EXPIREAT", "k", 10**10), ("INCR", "n"))

    expected = [("SELECT", 0), ("SET", "k", "v"), ("PEXPIREAT", "k", 10**13), ("INCR", "n")]
    assert feed.backlog is not None
    assert feed.backlog.read(1, 1000) == b"".join(encode(*command) for command in expected)


@pytest.mark.parametrize(("write", "failed"), [(b"INCR n", b""), (b"INCR text", b"INCR"), (b"INCR", b"INCR")])
def test_a_replica_notices_a_failure_in_a_transaction(bench: ServerHarness, write: bytes, failed: bytes) -> None:
    _stream(bench, [line.split() for line in (b"SET text x", b"MULTI", b"SET a 1", write, b"EXEC", b"SET b 2")])

    assert bench.server.replication.state.failed_command == failed
    reset_statistics(bench.server)  # A failed command of the master counts as an internal error.
    assert bench.connect().ask("EXISTS", "a", "b") == (b":1\r\n" if write == b"INCR" else b":2\r\n")
