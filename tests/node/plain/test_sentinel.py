"""The Sentinel answers of a plain port, and its clients without a login."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from tests.support.ports import lease_port
from tests.support.servers import OurNode, parse_info
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

pytestmark = pytest.mark.slow

Connect = Callable[..., RawConnection]
ASK = ("SENTINEL", "get-master-addr-by-name", "shop")


@pytest.fixture(scope="module")
def started() -> Iterator[tuple[OurNode, int]]:
    lease = lease_port()
    directives = {"cluster_plain_name": "shop", "cluster_announce_plain_port": 6379, "compatible_with": "valkey-9.1"}
    with OurNode(cluster=True, cluster_plain_port=lease.port, **directives) as node:
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: node.cluster_info()["cluster_state"] == "ok")
        yield node, lease.port
    lease.release()


@pytest.fixture
def admin(started: tuple[OurNode, int]) -> Iterator[RawConnection]:
    """A connection to the client port. During the test, the default user has a password."""
    with started[0].raw() as connection:
        connection.call("CONFIG", "SET", "requirepass", "secret")
        yield connection
        connection.call("CONFIG", "SET", "requirepass", "", "cluster-plain-open-sentinel", "no")
        connection.call("CONFIG", "SET", "cluster-preferred-endpoint-type", "ip")


@pytest.fixture
def connect(started: tuple[OurNode, int], admin: RawConnection) -> Iterator[Connect]:
    """A function that connects to the plain port, and logs in with its arguments."""
    with ExitStack() as stack:

        def opened(*login: str) -> RawConnection:
            connection = stack.enter_context(RawConnection(started[1]))
            if login:
                connection.call("AUTH", *login)
            return connection

        yield opened


def test_only_plain_sessions_have_the_command(admin: RawConnection, connect: Connect) -> None:
    assert connect("secret").call(*ASK) == [b"127.0.0.1", b"6379"]
    assert str(admin.ask(*ASK)).startswith("ERR unknown command 'SENTINEL'")


def test_replies_are_lists_in_resp2_and_maps_in_resp3(connect: Connect) -> None:
    client = connect("secret")
    (flat,) = client.call("SENTINEL", "MASTERS")
    assert flat[:6] == [b"name", b"shop", b"ip", b"127.0.0.1", b"port", b"6379"]
    client.send("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other")
    assert client.recv_exactly(5) == b"*-1\r\n"
    client.call("HELLO", 3)
    master = client.call("SENTINEL", "MASTER", "shop")
    assert list(master) == flat[::2]
    assert (master[b"flags"], master[b"num-slaves"], master[b"num-other-sentinels"]) == (b"master", b"0", b"0")
    for word in ("MASTER", "REPLICAS", "SLAVES", "SENTINELS"):
        assert str(client.ask("SENTINEL", word, "other")) == "ERR No such master with that name"
    assert str(client.ask("SENTINEL", "MASTER")) == "ERR wrong number of arguments for 'sentinel|master' command"
    assert str(client.ask("SENTINEL")) == "ERR wrong number of arguments for 'sentinel' command"


def test_the_preferred_hostname_is_named(admin: RawConnection, connect: Connect) -> None:
    admin.call("CONFIG", "SET", "cluster-announce-hostname", "a.example", "cluster-preferred-endpoint-type", "hostname")
    assert connect("secret").call(*ASK) == [b"a.example", b"6379"]


def test_every_user_may_ask(admin: RawConnection, connect: Connect) -> None:
    admin.call("ACL", "SETUSER", "reader", "on", ">word", "+get", "db=1")
    assert connect("reader", "word").call(*ASK)[1] == b"6379"


def test_a_login_is_needed_and_the_error_names_the_remedy(connect: Connect) -> None:
    client = connect()
    for request in (ASK, ("SUBSCRIBE", "+switch-master"), ("HELLO", 3)):
        error = str(client.ask(*request))
        assert error.startswith("NOAUTH ")
        assert "cluster-plain-open-sentinel" in error
    assert str(client.ask("PING")) == "NOAUTH Authentication required."


def test_the_directive_opens_only_the_sentinel(
    started: tuple[OurNode, int], admin: RawConnection, connect: Connect
) -> None:
    admin.call("CONFIG", "SET", "cluster-plain-open-sentinel", "yes")
    anonymous = connect()
    assert anonymous.call("HELLO", 3, "SETNAME", "app")[b"proto"] == 3
    assert (anonymous.call("PING"), anonymous.call(*ASK)[1]) == (b"PONG", b"6379")
    for request in ("GET k", "MULTI", "CLIENT LIST", "PUBLISH +switch-master x", "SUBSCRIBE news", "PSUBSCRIBE news*"):
        assert str(anonymous.ask(*request.split())) == "NOAUTH Authentication required."
    with started[0].raw() as other:
        assert str(other.ask("PING")) == "NOAUTH Authentication required."
        assert str(other.ask("HELLO", 3)).endswith("at the same time")


def test_an_anonymous_subscription_gets_no_message_after_auth(admin: RawConnection, connect: Connect) -> None:
    admin.call("CONFIG", "SET", "cluster-plain-open-sentinel", "yes")
    admin.call("ACL", "SETUSER", "deaf", "on", ">word", "+@all", "resetchannels", "&own")
    anonymous = connect()
    anonymous.call("HELLO", 3)
    assert anonymous.call("PSUBSCRIBE", "*") == [b"psubscribe", b"*", 1]
    assert admin.call("PUBLISH", "news", "private") == 0
    assert anonymous.call("AUTH", "deaf", "word") == b"OK"
    assert admin.call("PUBLISH", "news", "private") == 0
    assert anonymous.call("SUBSCRIBE", "own") == [b"subscribe", b"own", 1]
    assert (admin.call("PUBLISH", "news", "private"), admin.call("PUBLISH", "own", "text")) == (0, 1)
    assert anonymous.reply() == [b"message", b"own", b"text"]


def test_an_anonymous_client_has_few_subscriptions(admin: RawConnection, connect: Connect) -> None:
    admin.call("CONFIG", "SET", "cluster-plain-open-sentinel", "yes")
    anonymous = connect()
    assert str(anonymous.ask("PSUBSCRIBE", "*", "x" * 65)).startswith("NOAUTH")
    for count, pattern in enumerate(["+*", *(f"+{number}*" for number in range(63))], 1):
        assert anonymous.call("PSUBSCRIBE", pattern)[2] == count
    assert str(anonymous.ask("PSUBSCRIBE", "*")).startswith("NOAUTH")
    assert admin.call("PUBSUB", "NUMPAT") == 0  # So PUBLISH has no work with anonymous clients.
    assert anonymous.call("PUNSUBSCRIBE", "+*") == [b"punsubscribe", b"+*", 63]


def test_no_client_can_announce_a_master(admin: RawConnection, connect: Connect) -> None:
    subscriber = connect("secret")
    subscriber.call("SUBSCRIBE", "+switch-master")
    assert admin.call("PUBLISH", "+switch-master", "shop a 1 b 2") == 0
    assert subscriber.call("PING") == [b"pong", b""]


@pytest.mark.parametrize(
    "words",
    [
        "PSUBSCRIBE switch-master [-+]sdown +slave +sentinel [-+]odown +slave-reconf-done",
        "SUBSCRIBE +sentinel +slave -sdown +sdown +switch-master +reboot",
        "SUBSCRIBE __sentinel__:hello",
        "PSUBSCRIBE *down",
    ],
    ids=["node-redis", "rueidis", "hello", "suffix"],
)
def test_an_anonymous_client_subscribes_as_on_a_sentinel(admin: RawConnection, connect: Connect, words: str) -> None:
    admin.call("CONFIG", "SET", "cluster-plain-open-sentinel", "yes")
    anonymous, (command, *names) = connect(), words.split()
    anonymous.send(command, *names)
    assert [anonymous.reply()[1].decode() for _ in names] == names


def test_an_anonymous_client_sees_a_sentinel_and_nothing_of_the_data(admin: RawConnection, connect: Connect) -> None:
    admin.call("CONFIG", "SET", "cluster-plain-open-sentinel", "yes")
    anonymous = connect()
    assert anonymous.call("ROLE") == [b"sentinel", [b"shop"]]
    lines = anonymous.call("INFO", "everything").decode().splitlines()
    assert [line for line in lines if line.startswith("#")] == ["# Server", "# Sentinel"]
    assert {"redis_mode:sentinel", "master0:name=shop,status=ok,address=127.0.0.1:6379,slaves=0,sentinels=1"} < {*lines}
    assert anonymous.call("INFO", "keyspace") == b""
    assert anonymous.call("CLIENT", "ID") > 0
    assert anonymous.call("SENTINEL", "CKQUORUM", "shop").startswith(b"OK 1 usable Sentinels.")
    assert connect("secret").call("ROLE")[0] == b"master"


def test_acl_rules_may_name_the_commands_of_a_sentinel(admin: RawConnection, connect: Connect) -> None:
    rules = "-@all +sentinel|get-master-addr-by-name +sentinel|masters -sentinel|failover"
    admin.call("ACL", "SETUSER", "asker", "on", ">word", *rules.split())
    assert any(line.endswith(rules.encode()) for line in admin.call("ACL", "LIST"))
    assert connect("asker", "word").call(*ASK)[1] == b"6379"
    assert "Unknown command" in str(admin.ask("ACL", "SETUSER", "asker", "+sentinel|other"))


def test_a_user_without_info_learns_the_mode_after_sentinel_masters(admin: RawConnection, connect: Connect) -> None:
    admin.call("ACL", "SETUSER", "app", "on", ">word", "~*", "+@all", "-@dangerous")
    client = connect("app", "word")
    assert str(client.ask("INFO", "server")).startswith("NOPERM")
    client.ask("CONFIG", "GET", "databases")
    client.call("SENTINEL", "MASTERS")
    fields = parse_info(client.call("INFO", "server"))
    assert fields["redis_mode"] == "standalone"
    assert set(fields) <= {"redis_mode", "redis_version", "server_name", "valkey_version"}
    for request in (("INFO",), ("INFO", "replication"), ("INFO", "server", "keyspace")):
        assert str(client.ask(*request)).startswith("NOPERM")
    assert "ACL failure" in str(client.ask("EVAL", "return redis.call('info', 'server')", 0))
    client.call("MULTI")
    assert str(client.ask("INFO", "server")).startswith("NOPERM")


@pytest.mark.parametrize("info", ["+info", "-info"])
def test_the_user_of_a_sentinel_sees_a_sentinel(admin: RawConnection, connect: Connect, info: str) -> None:
    admin.call("ACL", "SETUSER", "finder", "reset", "on", ">word", "+role", "+sentinel", info)
    client = connect("finder", "word")
    client.call("SENTINEL", "MASTERS")
    assert (client.call("ROLE")[0], parse_info(client.call("INFO", "server"))["redis_mode"]) == (
        b"sentinel",
        "sentinel",
    )
    admin.call("ACL", "SETUSER", "finder", "~*")
    assert client.call("ROLE")[0] == b"master"
