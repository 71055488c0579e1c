"""Tests of MIGRATE between a real server and our node, in both directions: values, expiry, options, slots, errors."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from tests.support.clusters import LONG_NODE_TIMEOUT
from tests.support.servers import Kind, OurNode, RealRedis, Server, make_server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

pytestmark = pytest.mark.real_redis

FOO = 12182


@pytest.fixture(scope="module")
def alone() -> Iterator[tuple[RealRedis, OurNode]]:
    with RealRedis() as theirs, OurNode() as ours:
        yield theirs, ours


@pytest.fixture(params=["ours to theirs", "theirs to ours"])
def pair(request: pytest.FixtureRequest, alone: tuple[RealRedis, OurNode]) -> tuple[Server, Server]:
    """Provide a source and a target without data."""
    for server in alone:
        server.call("FLUSHALL")
    theirs, ours = alone
    return (ours, theirs) if request.param.startswith("ours") else (theirs, ours)


def migrate(source: Server, port: int, key: str, *rest: object, database: int = 0, timeout_ms: int = 30_000) -> object:
    with source.raw() as connection:
        return connection.ask("MIGRATE", "127.0.0.1", port, key, database, timeout_ms, *map(str, rest))


def test_a_key_moves_with_value_and_expiry(pair: tuple[Server, Server]) -> None:
    source, target = pair
    source.call("SET", "k", b"\0value\xff" * 100, "PX", 100_000)
    source.call("SET", "n", "12345")

    assert migrate(source, target.port, "k") == b"OK"
    assert migrate(source, target.port, "n") == b"OK"

    assert target.call("GET", "k") == b"\0value\xff" * 100
    assert 90_000 < target.call("PTTL", "k") <= 100_000
    assert target.call("OBJECT", "ENCODING", "n") == b"int"
    assert source.call("EXISTS", "k", "n") == 0
    assert migrate(source, target.port, "k") == b"NOKEY"


def test_keys_copy_and_replace(pair: tuple[Server, Server]) -> None:
    source, target = pair
    source.call("MSET", "a", "1", "b", "2", "c", "3")
    target.call("SET", "b", "old")

    assert migrate(source, target.port, "", "COPY", "KEYS", "a") == b"OK"
    assert source.call("EXISTS", "a") == 1
    answer = migrate(source, target.port, "", "KEYS", "c", "b", "missing")
    assert str(answer) == "ERR Target instance replied with error: BUSYKEY Target key name already exists."
    assert source.call("EXISTS", "a", "b", "c") == 2, "what was acknowledged is gone, what was refused stays"
    assert migrate(source, target.port, "", "REPLACE", "KEYS", "a", "b") == b"OK"
    assert target.call("MGET", "a", "b", "c") == [b"1", b"2", b"3"]
    assert source.call("DBSIZE") == 0


def test_many_keys_at_once(pair: tuple[Server, Server]) -> None:
    source, target = pair
    keys = [f"key:{n}" for n in range(3000)]
    source.call("MSET", *[word for key in keys for word in (key, key * 20)])

    assert migrate(source, target.port, "", "KEYS", *keys) == b"OK"
    assert source.call("DBSIZE") == 0
    assert target.call("MGET", *keys) == [(key * 20).encode() for key in keys]


def test_another_database(pair: tuple[Server, Server]) -> None:
    source, target = pair
    source.call("MSET", "k", "v", "l", "w")

    assert migrate(source, target.port, "k", database=3) == b"OK"
    assert migrate(source, target.port, "l") == b"OK"
    with target.raw() as connection:
        assert connection.call("DBSIZE") == 1
        connection.call("SELECT", 3)
        assert connection.call("GET", "k") == b"v"
    source.call("SET", "k", "v")
    refused = migrate(source, target.port, "k", database=99)
    assert str(refused) == "ERR Target instance replied with error: ERR DB index is out of range"
    assert source.call("EXISTS", "k") == 1


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(("database", "password"), [(20, "secret"), (0, "mistyped")])
def test_migrate_with_a_refused_database_or_password_changes_nothing_at_the_target(
    alone: tuple[RealRedis, OurNode], database: int, password: str, in_transaction: bool
) -> None:
    with RealRedis(requirepass="secret") as target, alone[1].raw() as source, target.raw() as check:
        check.call("AUTH", "secret")
        check.call("SET", "order", "real")
        source.call("MSET", "first", "1", "order", "test")
        source.call("MIGRATE", "127.0.0.1", target.port, "first", 0, 30_000, "AUTH", "secret")  # Now it is logged in.
        if in_transaction:
            source.call("MULTI")
        reply = source.ask("MIGRATE", "127.0.0.1", target.port, "order", database, 30_000, "REPLACE", "AUTH", password)
        assert "Target instance replied with error" in str(source.ask("EXEC") if in_transaction else reply)
        assert (check.call("GET", "order"), source.call("GET", "order")) == (b"real", b"test")


def test_authentication(pair: tuple[Server, Server]) -> None:
    source, _ = pair
    target_class = RealRedis if source.kind == "ours" else OurNode
    with target_class(requirepass="secret") as target:
        source.call("MSET", "a", "1", "b", "2")
        assert str(migrate(source, target.port, "a")).startswith("ERR Target instance replied with error: NOAUTH")
        wrong = migrate(source, target.port, "a", "AUTH", "guess")
        assert str(wrong).startswith("ERR Target instance replied with error: WRONGPASS")
        assert source.call("EXISTS", "a") == 1
        assert migrate(source, target.port, "a", "AUTH", "secret") == b"OK"
        assert migrate(source, target.port, "b", "AUTH2", "default", "secret") == b"OK"


def test_a_target_that_went_away_and_came_back_is_reached_again(pair: tuple[Server, Server]) -> None:
    """The source has kept a connection that is broken now. It opens a new one, and the client gets no error."""
    source, _ = pair
    target_class = RealRedis if source.kind == "ours" else OurNode
    with target_class() as target:
        source.call("MSET", "a", "1", "b", "2")
        assert migrate(source, target.port, "a") == b"OK"
        target.restart()
        assert migrate(source, target.port, "b") == b"OK"
        assert target.call("GET", "b") == b"2"


class TestOpenSlots:
    """A slot that moves from one node to the other in redis-cli's steps."""

    @pytest.fixture(params=["ours to theirs", "theirs to ours"])
    def nodes(self, request: pytest.FixtureRequest) -> Iterator[tuple[Server, Server]]:
        with RealRedis(cluster=True) as theirs, OurNode(cluster=True) as ours:
            source, target = (ours, theirs) if request.param.startswith("ours") else (theirs, ours)
            source.call("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
            target.call("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
            source.call("CLUSTER", "SET-CONFIG-EPOCH", 1)
            target.call("CLUSTER", "SET-CONFIG-EPOCH", 2)
            source.call("CLUSTER", "MEET", "127.0.0.1", target.port)
            for node in (source, target):
                eventually(lambda node=node: node.cluster_info()["cluster_state"] == "ok")
                node.call("CONFIG", "SET", "cluster-node-timeout", LONG_NODE_TIMEOUT)
            yield source, target

    def test_the_atomic_migration(self, nodes: tuple[Server, Server]) -> None:
        source, target = nodes
        source_id, target_id = (node.call("CLUSTER", "MYID").decode() for node in nodes)
        source.call("MSET", "{foo}1", "1", "{foo}2", "2")
        target.call("CLUSTER", "SETSLOT", FOO, "IMPORTING", source_id)
        source.call("CLUSTER", "SETSLOT", FOO, "MIGRATING", target_id)
        assert migrate(source, target.port, "{foo}1") == b"OK"

        with source.raw() as at_source, target.raw() as at_target:
            assert str(at_source.ask("GET", "{foo}1")) == f"ASK {FOO} 127.0.0.1:{target.port}"
            assert at_source.ask("GET", "{foo}2") == b"2"
            assert str(at_source.ask("MGET", "{foo}1", "{foo}2")).startswith("TRYAGAIN")
            assert str(at_target.ask("GET", "{foo}1")) == f"MOVED {FOO} 127.0.0.1:{source.port}"
            assert at_target.call("ASKING") == b"OK"
            assert at_target.ask("GET", "{foo}1") == b"1"
            assert str(at_target.ask("GET", "{foo}1")).startswith("MOVED"), "ASKING is good for one command"
            at_target.call("ASKING")
            assert str(at_target.ask("MGET", "{foo}1", "{foo}2")).startswith("TRYAGAIN")
            at_target.call("ASKING")
            at_target.call("MULTI")
            assert at_target.ask("GET", "{foo}1") == b"QUEUED"
            assert at_target.ask("EXEC") == [b"1"]

            assert source.call("CLUSTER", "COUNTKEYSINSLOT", FOO) == 1
            assert source.call("CLUSTER", "GETKEYSINSLOT", FOO, 10) == [b"{foo}2"]
            still_holds = at_source.ask("CLUSTER", "SETSLOT", FOO, "NODE", target_id)
            assert str(still_holds).startswith(
                f"ERR Can't assign hashslot {FOO} to a different node while I still hold"
            )
            assert migrate(source, target.port, "", "KEYS", "{foo}2") == b"OK"
            at_target.call("CLUSTER", "SETSLOT", FOO, "NODE", target_id)
            at_source.call("CLUSTER", "SETSLOT", FOO, "NODE", target_id)
            assert str(at_source.ask("GET", "{foo}2")) == f"MOVED {FOO} 127.0.0.1:{target.port}"
            assert at_target.ask("GET", "{foo}2") == b"2"
        owners = [node.call("CLUSTER", "NODES").decode() for node in nodes]
        assert all(f"{FOO - 1} {FOO + 1}-16383" in text for text in owners)

    def test_a_target_that_imports_nothing_refuses_and_the_key_stays(self, nodes: tuple[Server, Server]) -> None:
        source, target = nodes
        source.call("SET", "foo", "bar")
        answer = str(migrate(source, target.port, "foo"))
        assert answer == f"ERR Target instance replied with error: MOVED {FOO} 127.0.0.1:{source.port}"
        assert source.call("GET", "foo") == b"bar"


# -- targets that misbehave ---------------------------------------------------------------------------------------


@contextmanager
def fake_target(serve: Callable[[socket.socket, int], None]) -> Iterator[int]:
    """Start a server that handles its nth connection by ``serve(socket, n)``. Yield its port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def accept_all() -> None:
            number = 0
            while True:
                try:
                    sock, _ = listener.accept()
                except OSError:
                    return
                with sock:
                    serve(sock, number)
                number += 1

        thread = threading.Thread(target=accept_all)
        thread.start()
        try:
            yield int(listener.getsockname()[1])
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def silence(sock: socket.socket, number: int) -> None:
    while sock.recv(65536):
        pass


def hang_up(sock: socket.socket, number: int) -> None:
    sock.recv(65536)


def hang_up_once(sock: socket.socket, number: int) -> None:
    (answer_select_and_one_key if number else hang_up)(sock, number)


def answer_select_and_one_key(sock: socket.socket, number: int) -> None:
    received = sock.recv(65536)
    sock.sendall(b"+OK\r\n")
    if b"RESTORE" not in received:
        sock.recv(65536)
    sock.sendall(b"+OK\r\n")


def acknowledge_one(sock: socket.socket, number: int) -> None:
    """Answer SELECT and the first key, then close the sending side. Unread data would reset the connection."""
    answer_select_and_one_key(sock, number)
    sock.shutdown(socket.SHUT_WR)
    silence(sock, number)


@pytest.fixture
def source(kind: Kind, alone: tuple[RealRedis, OurNode]) -> Server:
    """Provide a server with the keys a and b."""
    server = next(server for server in alone if server.kind == kind)
    server.call("FLUSHALL")
    server.call("MSET", "a", "1", "b", "2")
    return server


class TestMisbehavingTargets:
    def test_silence_is_a_time_out(self, source: Server) -> None:
        with fake_target(silence) as port:
            began = time.monotonic()
            answer = migrate(source, port, "a", timeout_ms=300)
            assert str(answer) == "IOERR error or timeout reading to target instance"
            assert 0.25 < time.monotonic() - began < 15  # The time must be MIGRATE's own timeout, and not another one.
        assert source.call("EXISTS", "a") == 1

    def test_hanging_up_twice_is_an_error(self, source: Server) -> None:
        with fake_target(hang_up) as port:
            answer = migrate(source, port, "a")
            assert str(answer) == "IOERR error or timeout reading to target instance"
        assert source.call("EXISTS", "a") == 1

    def test_hanging_up_once_is_tried_again(self, source: Server) -> None:
        with fake_target(hang_up_once) as port:
            assert migrate(source, port, "a") == b"OK"
        assert source.call("EXISTS", "a") == 0

    def test_keys_that_were_acknowledged_are_gone_whatever_happens_next(self, source: Server) -> None:
        with fake_target(acknowledge_one) as port:
            answer = migrate(source, port, "", "KEYS", "a", "b")
            assert str(answer) == "IOERR error or timeout reading to target instance"
        assert source.call("EXISTS", "a") == 0
        assert source.call("EXISTS", "b") == 1

    def test_nobody_listens(self, source: Server) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        assert str(migrate(source, port, "a")) == "IOERR error or timeout writing to target instance"


def test_a_replica_hears_of_exactly_the_keys_that_left(kind: Kind) -> None:
    with make_server(kind) as source, RealRedis() as replica:
        replica.call("REPLICAOF", "127.0.0.1", source.port)
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        source.call("MSET", "a", "1", "b", "2", "c", "3")
        eventually(lambda: replica.call("DBSIZE") == 3)
        with fake_target(acknowledge_one) as port:
            migrate(source, port, "", "KEYS", "a", "b")
        with RealRedis() as target:
            assert migrate(source, target.port, "", "COPY", "KEYS", "b", "c") == b"OK"
        eventually(lambda: sorted(replica.call("KEYS", "*")) == [b"b", b"c"])
        payload = source.call("DUMP", "b")
        source.call("RESTORE", "r", 60_000, payload)
        source.call("RESTORE", "b", 1, payload, "REPLACE", "ABSTTL")
        eventually(lambda: sorted(replica.call("KEYS", "*")) == [b"c", b"r"])
        assert replica.call("PEXPIRETIME", "r") == source.call("PEXPIRETIME", "r")
        with pytest.raises(ReplyError, match="READONLY"):
            replica.call("RESTORE", "x", 0, payload)


def test_clients_are_served_while_the_target_loads_a_large_value() -> None:
    """The target stands still, so without this the source would answer no client."""
    with OurNode() as source, OurNode() as target:
        for start in range(0, 60_000, 1000):
            source.call("HSET", "{a}large", *(f"{word}:{n}" for n in range(start, start + 1000) for word in "fv"))
        source.call("SET", "other", "1")
        target.pause()
        with source.raw() as moving, source.raw() as writing:
            moving.send("MIGRATE", "127.0.0.1", target.port, "{a}large", 0, 60_000)
            eventually(lambda: "flags=b" in str(source.call("CLIENT", "LIST")), message="MIGRATE to wait")
            assert source.call("HLEN", "{a}large") == 60_000
            assert source.call("INCR", "other") == 2
            writing.send("HSET", "{a}large", "new", "1")
            eventually(lambda: source.info("clients")["blocked_clients"] == "2", message="the write to wait")
            target.resume()
            assert moving.reply() == b"OK"
            assert writing.reply() == 1
        assert target.call("HLEN", "{a}large") == 60_000
        assert source.call("HGETALL", "{a}large") == [b"new", b"1"]
        assert source.call("SET", "{a}other", "1") == b"OK"


# -- many keys, which our nodes move in slices --------------------------------------------------------------------

MANY = [f"key:{number}" for number in range(300)]


def store_many(source: Server) -> None:
    source.call("FLUSHALL")
    source.call("MSET", *(word for key in MANY for word in (key, key)))


def test_clients_are_served_while_many_keys_move() -> None:
    with OurNode() as source, OurNode() as target:
        store_many(source)
        source.call("PEXPIRE", MANY[5], 100_000)
        target.pause()
        with source.raw() as moving, source.raw() as writing:
            moving.send("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *MANY)
            eventually(lambda: "flags=b" in str(source.call("CLIENT", "LIST")), message="MIGRATE to wait")
            assert source.call("GET", MANY[0]) == MANY[0].encode()
            assert source.call("DEL", MANY[-1]) == 1, "its slice is not under way yet"
            writing.send("APPEND", MANY[0], "!")
            eventually(lambda: source.info("clients")["blocked_clients"] == "2", message="the write to wait")
            target.resume()
            assert moving.reply() == b"OK"
            assert writing.reply() == 1, "the key has left"
        assert source.call("KEYS", "*") == [MANY[0].encode()]
        assert target.call("DBSIZE") == len(MANY) - 1
        assert target.call("GET", MANY[0]) == MANY[0].encode()
        assert 0 < target.call("PTTL", MANY[5]) <= 100_000


def test_an_error_for_one_of_many_keys_does_not_stop_the_others() -> None:
    with OurNode() as source, OurNode() as target:
        store_many(source)
        target.call("SET", MANY[10], "another")
        busy = "ERR Target instance replied with error: BUSYKEY Target key name already exists."
        assert str(migrate(source, target.port, "", "KEYS", *MANY)) == busy
        assert source.call("KEYS", "*") == [MANY[10].encode()]
        assert migrate(source, target.port, "", "REPLACE", "KEYS", *MANY) == b"OK"
        assert target.call("GET", MANY[10]) == MANY[10].encode()

        store_many(source)
        target.call("CONFIG", "SET", "requirepass", "secret")
        refused = str(migrate(source, target.port, "", "AUTH", "wrong", "KEYS", *MANY))
        assert refused.startswith("ERR Target instance replied with error: WRONGPASS")
        assert source.call("DBSIZE") == len(MANY)


@pytest.mark.parametrize(
    ("behaviour", "left"), [(silence, 300), (hang_up, 300), (acknowledge_one, 299)], ids=["silence", "closes", "stops"]
)
def test_only_acknowledged_keys_of_many_are_gone(behaviour: Callable[[socket.socket, int], None], left: int) -> None:
    with OurNode() as source, fake_target(behaviour) as port:
        store_many(source)
        answer = str(migrate(source, port, "", "KEYS", *MANY, timeout_ms=300 if behaviour is silence else 30_000))
        assert answer.startswith("IOERR error or timeout")
        assert source.call("DBSIZE") == left
        assert source.call("SET", MANY[0], "writes go on") == b"OK"


def form_pair(source: Server, target: Server) -> None:
    """Form a cluster in which ``source`` owns all slots."""
    source.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    source.call("CLUSTER", "MEET", "127.0.0.1", target.port)
    for node in (source, target):
        eventually(lambda node=node: node.cluster_info()["cluster_state"] == "ok")
        node.call("CONFIG", "SET", "cluster-node-timeout", LONG_NODE_TIMEOUT)


def open_slot(source: Server, target: Server, slot: int) -> None:
    """Let ``slot`` move from ``source`` to ``target``."""
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.call("CLUSTER", "MYID"))
    source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.call("CLUSTER", "MYID"))


@pytest.mark.parametrize("target_class", [OurNode, RealRedis])
def test_large_collections_arrive_complete(target_class: type[Server]) -> None:
    """Our nodes take them in pieces. Other targets get each of them in one payload."""
    count = 6000
    with OurNode(cluster=True) as source, target_class(cluster=True) as target:
        form_pair(source, target)
        numbers = range(count)
        source.call("HSET", "{foo}h", *(f"{word}{n}" for n in numbers for word in "fv"))
        source.call("RPUSH", "{foo}l", *numbers)
        source.call("SADD", "{foo}s", *(f"m{n}" for n in numbers))
        source.call("ZADD", "{foo}z", *(word for n in numbers for word in (n / 7, f"m{n}")))
        source.call("SET", "{foo}small", "1")
        source.call("PEXPIRE", "{foo}h", 100_000)
        open_slot(source, target, FOO)
        with target.raw() as client:
            client.call("ASKING")
            client.call("SET", "{foo}s", "another")
            keys = [f"{{foo}}{name}" for name in ("h", "small", "l", "s", "z")]
            refused = str(migrate(source, target.port, "", "KEYS", *keys))
            assert refused == "ERR Target instance replied with error: BUSYKEY Target key name already exists."
            assert source.call("CLUSTER", "GETKEYSINSLOT", FOO, 10) == [b"{foo}s"]
            assert migrate(source, target.port, "", "REPLACE", "KEYS", *keys) == b"OK"

            def ask(*command: object) -> object:
                client.call("ASKING")
                return client.call(*map(str, command))

            assert ask("LRANGE", "{foo}l", 0, -1) == [b"%d" % n for n in numbers]
            assert ask("HGET", "{foo}h", "f5999") == b"v5999"
            assert [ask("HLEN", "{foo}h"), ask("SCARD", "{foo}s"), ask("ZCARD", "{foo}z")] == [count] * 3
            assert float(ask("ZSCORE", "{foo}z", "m5")) == 5 / 7  # type: ignore[arg-type]
            assert 60_000 < ask("PTTL", "{foo}h") <= 100_000  # type: ignore[operator]
            assert ask("PTTL", "{foo}l") == -1
