"""Tests of clients blocked on keys: the served client, its reply, the order, and the commands for replicas."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.gossip.nodes import ClusterHealth, Node, NodeFlags
from cluster.gossip.state import ClusterState, new_state
from cluster.slots.hashing import key_slot
from cluster.store.sessions import blocking
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import encode

NOTHING = b"*-1\r\n"
WRONGTYPE = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"


def waiting(bench: ServerHarness, *request: str) -> HarnessClient:
    """Return a client that is blocked by this request."""
    client = bench.connect()
    assert client.ask(*request) == b""
    assert client.session.is_blocked()
    return client


def popped(key: str, element: str) -> bytes:
    return encode(key, element)


def told(bench: ServerHarness) -> list[list[list[bytes]]]:
    """Return the list to which all further commands for replicas are added, unit by unit."""
    units: list[list[list[bytes]]] = []

    def feed(commands: Sequence[tuple[int, list[bytes]]], _encoded: object = None) -> None:
        units.append([argv for _index, argv in commands])

    stream = bench.server.replication.feed
    stream.feed = feed  # type: ignore[method-assign]
    stream.feed_requests = lambda requests, _encoded=None: [feed([each]) for each in requests]  # type: ignore[method-assign, assignment]
    stream.active = True
    bench.server.keyspace.collects_effects = True
    return units


def pass_time(bench: ServerHarness, client: HarnessClient) -> bytes:
    """Let the timeout of the client pass."""
    blocked = client.session.blocked
    assert blocked is not None and blocked.deadline_ms is not None
    bench.server.sessions._time_out(client.session, blocked)
    bench.run()
    return client.read()


@pytest.mark.parametrize(
    ("request_", "reply", "left", "effect"),
    [
        ("BLPOP q k 0", encode("k", "a"), ["b", "c"], "LPOP k"),
        ("BRPOP q k 0", encode("k", "c"), ["a", "b"], "RPOP k"),
        ("BLMPOP 0 2 q k LEFT COUNT 2", b"*2\r\n$1\r\nk\r\n" + encode("a", "b"), ["c"], "LPOP k 2"),
        ("BLMPOP 0 1 k RIGHT COUNT 9", b"*2\r\n$1\r\nk\r\n" + encode("c", "b", "a"), [], "RPOP k 3"),
        ("BLMOVE k k2 LEFT RIGHT 0", b"$1\r\na\r\n", ["b", "c"], "LMOVE k k2 LEFT RIGHT"),
        ("BRPOPLPUSH k k 0", b"$1\r\nc\r\n", ["c", "a", "b"], "RPOPLPUSH k k"),
    ],
)
@pytest.mark.parametrize("first", ["list", "client"])
def test_takes_the_same_whether_it_had_to_wait_or_not(
    bench: ServerHarness, client: HarnessClient, request_: str, reply: bytes, left: list[str], effect: str, first: str
) -> None:
    push = ("RPUSH", "k", "a", "b", "c")
    units = told(bench)
    if first == "list":
        client.ask(*push)
        taker = bench.connect()
        assert taker.ask(*request_.split()) == reply
    else:
        taker = waiting(bench, *request_.split())
        assert client.ask(*push) == b":3\r\n"
        assert taker.read() == reply
    assert client.ask("LRANGE", "k", "0", "-1") == encode(*left) if left else client.ask("EXISTS", "k") == b":0\r\n"
    assert units == [[[word.encode() for word in push]], [effect.encode().split()]]
    assert not bench.server.blocking and not bench.server.keyspace.observed


def test_the_first_to_come_is_the_first_served_key_by_key(bench: ServerHarness, client: HarnessClient) -> None:
    takers = [waiting(bench, "BLPOP", *keys, "0") for keys in (("a", "b"), ("b",), ("b", "a"), ("a",))]
    assert client.ask("RPUSH", "b", "1", "2") == b":2\r\n"
    assert [taker.read() for taker in takers] == [popped("b", "1"), popped("b", "2"), b"", b""]
    assert client.ask("RPUSH", "a", "3", "4", "5") == b":3\r\n"
    assert [taker.read() for taker in takers] == [b"", b"", popped("a", "3"), popped("a", "4")]
    assert client.ask("LRANGE", "a", "0", "-1") == encode("5")


def test_after_a_transaction_keys_are_served_as_they_became_ready(bench: ServerHarness, client: HarnessClient) -> None:
    taker = waiting(bench, "BLPOP", "a", "b", "c", "0")
    units = told(bench)
    client.pipeline(
        ("MULTI",), ("RPUSH", "a", "1"), ("DEL", "a"), ("RPUSH", "c", "3"), ("RPUSH", "b", "2"), ("LPUSH", "c", "4"),
        ("EXEC",),
    )  # fmt: skip
    assert taker.read() == popped("c", "4")
    assert [len(unit) for unit in units] == [5, 1]
    assert units[1] == [[b"LPOP", b"c"]]


def test_one_move_feeds_the_next(bench: ServerHarness, client: HarnessClient) -> None:
    last = waiting(bench, "BLPOP", "c", "0")
    middle = waiting(bench, "BLMOVE", "b", "c", "LEFT", "LEFT", "0")
    first = waiting(bench, "BRPOPLPUSH", "a", "b", "0")
    units = told(bench)
    assert client.ask("RPUSH", "a", "x") == b":1\r\n"
    assert [taker.read() for taker in (first, middle, last)] == [b"$1\r\nx\r\n", b"$1\r\nx\r\n", popped("c", "x")]
    assert [unit[0][0] for unit in units] == [b"RPUSH", b"RPOPLPUSH", b"LMOVE", b"LPOP"]
    assert client.ask("DBSIZE") == b":0\r\n"


def test_pushes_of_one_pipeline_are_served_one_by_one(bench: ServerHarness, client: HarnessClient) -> None:
    taker = waiting(bench, "BLPOP", "k", "0")
    assert client.pipeline(("RPUSH", "k", "1"), ("RPUSH", "k", "2"), ("LLEN", "k")) == b":1\r\n:1\r\n:1\r\n"
    assert taker.read() == popped("k", "1")


def test_what_it_asked_while_it_waited_is_answered_afterwards(bench: ServerHarness, client: HarnessClient) -> None:
    taker = bench.connect()
    assert taker.pipeline(("BLPOP", "k", "0"), ("RPUSH", "other", "x"), ("BLPOP", "k", "0"), ("PING",)) == b""
    second = waiting(bench, "BLPOP", "other", "0")
    assert client.ask("RPUSH", "k", "1") == b":1\r\n"
    bench.run()
    assert taker.read() == popped("k", "1") + b":1\r\n"
    assert second.read() == popped("other", "x")
    client.ask("RPUSH", "k", "2")
    assert taker.read() == popped("k", "2") + b"+PONG\r\n"


def test_other_types_are_not_waited_for(bench: ServerHarness, client: HarnessClient) -> None:
    taker = waiting(bench, "BLPOP", "k", "0")
    client.pipeline(("SET", "k", "text"), ("DEL", "k"), ("SADD", "k", "member"))
    assert taker.read() == b""
    assert bench.connect().ask("BLPOP", "none", "k", "0") == WRONGTYPE
    client.pipeline(("DEL", "k"), ("LPUSH", "k", "1"))
    assert taker.read() == popped("k", "1")


def test_a_target_of_another_type_is_told_when_the_element_comes(bench: ServerHarness, client: HarnessClient) -> None:
    mover, taker = waiting(bench, "BLMOVE", "k", "t", "LEFT", "LEFT", "0"), waiting(bench, "BLPOP", "k", "0")
    client.ask("SET", "t", "text")
    units = told(bench)
    client.ask("RPUSH", "k", "1")
    assert mover.read() == WRONGTYPE
    assert taker.read() == popped("k", "1")
    assert [unit[0][0] for unit in units] == [b"RPUSH", b"LPOP"]
    assert b"errorstat_WRONGTYPE:count=1" in client.ask("INFO", "errorstats")


@pytest.mark.parametrize("arrival", ["RENAME s k", "COPY s k", "MOVE", "SWAPDB 0 1"])
def test_lists_may_come_from_anywhere(bench: ServerHarness, client: HarnessClient, arrival: str) -> None:
    client.pipeline(("RPUSH", "s", "1"), ("SELECT", "1"), ("RPUSH", "k", "1"))
    taker = waiting(bench, "BLPOP", "k", "0")
    if arrival == "MOVE":
        client.ask("MOVE", "k", "0")
    else:
        client.pipeline(("SELECT", "0"), tuple(arrival.split()))
    bench.run()
    assert taker.read() == popped("k", "1")


def test_other_databases_are_other_keys(bench: ServerHarness, client: HarnessClient) -> None:
    taker = waiting(bench, "BLPOP", "k", "0")
    client.pipeline(("SELECT", "1"), ("RPUSH", "k", "1"))
    assert taker.read() == b""


def test_in_a_transaction_nothing_waits(client: HarnessClient) -> None:
    replies = client.pipeline(
        ("MULTI",), ("BLPOP", "k", "0"), ("BLMPOP", "0", "1", "k", "LEFT"), ("BLMOVE", "k", "t", "LEFT", "LEFT", "0"),
        ("BRPOPLPUSH", "k", "t", "0"), ("EXEC",),
    )  # fmt: skip
    assert replies.endswith(b"*4\r\n*-1\r\n*-1\r\n$-1\r\n$-1\r\n")


@pytest.mark.parametrize("request_", ["BLPOP k 1", "BLMPOP 1 1 k LEFT", "BLMOVE k t LEFT LEFT 1", "BRPOPLPUSH k t 1"])
def test_when_time_is_over_the_reply_is_a_null_array(
    bench: ServerHarness, client: HarnessClient, request_: str
) -> None:
    assert pass_time(bench, waiting(bench, *request_.split())) == NOTHING
    new = bench.connect()
    new.ask("HELLO", "3")
    new.ask(*request_.split())
    assert pass_time(bench, new) == b"_\r\n"
    client.ask("RPUSH", "k", "1")
    assert client.ask("LLEN", "k") == b":1\r\n"
    assert not bench.server.blocking


def test_client_unblock(bench: ServerHarness, client: HarnessClient) -> None:
    for reason, reply in ((), NOTHING), (("ERROR",), b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"):
        taker = waiting(bench, "BLPOP", "k", "0")
        assert client.ask("CLIENT", "UNBLOCK", taker.session.id, *reason) == b":1\r\n"
        assert taker.read() == reply
        assert client.ask("CLIENT", "UNBLOCK", taker.session.id) == b":0\r\n"
    assert not bench.server.blocking


def test_a_client_that_left_is_given_nothing(bench: ServerHarness, client: HarnessClient) -> None:
    gone, taker = waiting(bench, "BLPOP", "k", "k", "0"), waiting(bench, "BLPOP", "k", "0")
    gone.close()
    bench.run()
    client.ask("RPUSH", "k", "1", "2")
    assert taker.read() == popped("k", "1")
    assert client.ask("LLEN", "k") == b":1\r\n"
    taker = waiting(bench, "BLPOP", "none", "0")
    assert client.ask("CLIENT", "KILL", "ID", taker.session.id) == b":1\r\n"
    assert not bench.server.blocking and not bench.server.keyspace.observed


def test_a_change_of_the_role_sends_everybody_away(bench: ServerHarness) -> None:
    taker = waiting(bench, "BLPOP", "k", "0")
    bench.server.sessions.unblock_all()
    bench.run()
    assert taker.read().startswith(b"-UNBLOCKED force unblock from blocking operation, instance state changed")
    assert taker.closed and not bench.server.blocking


@pytest.fixture
def state(bench: ServerHarness) -> ClusterState:
    """Return the state of a cluster node that has all slots."""
    state = new_state("a" * 40, 1)
    state.add_node(Node("b" * 40, NodeFlags.MASTER, ip="10.0.0.2", port=7001, bus_port=17001))
    for slot in range(16384):
        state.assign_slot(slot, state.myself)
    state.health = ClusterHealth.OK
    bench.server.cluster = state
    return state


def test_who_waits_for_a_slot_that_goes_is_sent_after_it(
    bench: ServerHarness, client: HarnessClient, state: ClusterState
) -> None:
    stays, goes, homeless = (waiting(bench, "BLPOP", key, "0") for key in ("a", "b", "c"))
    bench.server.blocking.redirect()
    bench.run()
    assert [taker.read() for taker in (stays, goes, homeless)] == [b"", b"", b""]
    state.assign_slot(key_slot(b"b"), state.nodes["b" * 40])
    state.unassign_slot(key_slot(b"c"))
    bench.server.blocking.redirect()
    bench.run()
    assert goes.read() == b"-MOVED %d 10.0.0.2:7001\r\n" % key_slot(b"b")
    assert homeless.read() == b"-CLUSTERDOWN Hash slot not served\r\n"
    assert not goes.closed and stays.read() == b""
    client.ask("RPUSH", "a", "1")
    assert stays.read() == popped("a", "1")


@pytest.mark.slow
def test_who_waits_when_the_cluster_goes_down_is_told(bench: ServerHarness, state: ClusterState) -> None:
    taker = waiting(bench, "BLMOVE", "{a}", "{a}b", "LEFT", "LEFT", "0")
    state.set_health(ClusterHealth.FAIL)
    bench.server.blocking.redirect()
    bench.run()
    assert taker.read() == b"-CLUSTERDOWN The cluster is down\r\n"


@pytest.mark.slow
def test_who_waits_in_a_slot_on_its_way_here_goes_on_waiting(
    bench: ServerHarness, client: HarnessClient, state: ClusterState
) -> None:
    slot, other = key_slot(b"k"), state.nodes["b" * 40]
    state.assign_slot(slot, other)
    state.set_importing(slot, other)
    taker = bench.connect()
    assert taker.pipeline(("ASKING",), ("BLPOP", "k", "0")) == b"+OK\r\n"
    bench.server.blocking.redirect()
    client.pipeline(("ASKING",), ("RPUSH", "k", "1"))
    assert taker.read() == popped("k", "1")
    assert taker.ask("GET", "k") == b"-MOVED %d 10.0.0.2:7001\r\n" % slot  # ASKING is valid for one command.


def test_a_move_breaks_the_watch_on_its_target(bench: ServerHarness, client: HarnessClient) -> None:
    mover = waiting(bench, "BRPOPLPUSH", "k", "t", "0")
    watcher = bench.connect()
    watcher.pipeline(("WATCH", "t"), ("MULTI",), ("PING",))
    client.ask("RPUSH", "k", "1")
    assert mover.read() == b"$1\r\n1\r\n"
    assert watcher.ask("EXEC") == NOTHING


def test_serving_counts_as_a_change(bench: ServerHarness, client: HarnessClient) -> None:
    waiting(bench, "BLPOP", "k", "0")
    waiting(bench, "BLMOVE", "k", "t", "LEFT", "LEFT", "0")
    before = bench.server.keyspace.dirty
    client.ask("RPUSH", "k", "1", "2", "3")
    assert bench.server.keyspace.dirty == before + 5


def test_many_who_wait_are_counted_once(bench: ServerHarness, client: HarnessClient) -> None:
    for _ in range(3):
        waiting(bench, "BLPOP", "a", "b", "0")
    assert b"blocked_clients:3\r\n" in client.ask("INFO", "clients")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (b"", blocking._BAD_TIMEOUT),
        (b"x", blocking._BAD_TIMEOUT),
        (b"nan", blocking._BAD_TIMEOUT),
        (b"-1", b"ERR timeout is negative"),
        (b"inf", b"ERR timeout is negative"),
        (b"9223372036854776", b"ERR timeout is negative"),
    ],
)
def test_bad_timeouts(client: HarnessClient, text: bytes, message: bytes) -> None:
    with pytest.raises(CommandError) as refusal:
        blocking.parse_seconds(client.session, text)
    assert refusal.value.message == message


@pytest.mark.parametrize(("text", "length_ms"), [(b"0.0001", 1), (b"0.001", 1), (b"1.1", 1100), (b"0x1", 1000)])
def test_timeouts_are_rounded_up(
    client: HarnessClient, monkeypatch: pytest.MonkeyPatch, text: bytes, length_ms: int
) -> None:
    monkeypatch.setattr(clock, "monotonic_ms", lambda: 5000)
    client.ask("BLPOP", "k", text)
    assert client.session.blocked is not None and client.session.blocked.deadline_ms == 5000 + length_ms


@pytest.mark.parametrize("text", [b"0", b"-0.0"])
def test_no_timeout(client: HarnessClient, text: bytes) -> None:
    client.ask("BLPOP", "k", text)
    assert client.session.blocked is not None and client.session.blocked.deadline_ms is None
