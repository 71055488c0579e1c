"""Tests of PING, ECHO, SELECT, QUIT, HELLO, AUTH and RESET on a server without a network.

The expected bytes are those of Redis 7.0.15. tests/interop/test_connection_interop.py compares them with a real server.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from cluster.base.resp.encode import RESP2, RESP3
from cluster.gossip.state import new_state
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

PASSWORD = "sesame"
NOAUTH = b"-NOAUTH Authentication required.\r\n"
WRONGPASS = b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"
SYNTAX = b"-ERR syntax error\r\n"


@pytest.fixture
def locked() -> Iterator[ServerHarness]:
    with ServerHarness(requirepass=PASSWORD) as bench:
        yield bench


def set_password(bench: ServerHarness, password: str) -> None:
    bench.server.config.set([(b"requirepass", password.encode())])


# PING, ECHO, SELECT, QUIT -----------------------------------------------------------------------------------------


def test_ping_and_echo(client: HarnessClient) -> None:
    assert client.ask("PING") == b"+PONG\r\n"
    assert client.ask("PING", "") == b"$0\r\n\r\n"
    assert client.ask("ping", "hi") == b"$2\r\nhi\r\n"
    assert client.ask("PING", "a", "b") == b"-ERR wrong number of arguments for 'ping' command\r\n"
    assert client.ask("ECHO", b"\0\r\n") == b"$3\r\n\0\r\n\r\n"


def test_ping_of_a_subscribed_client_is_an_array_in_resp2(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask("SUBSCRIBE", "c")

    assert client.ask("PING") == b"*2\r\n$4\r\npong\r\n$0\r\n\r\n"
    assert client.ask("PING", "hi") == b"*2\r\n$4\r\npong\r\n$2\r\nhi\r\n"
    assert bench.connect().ask("PING") == b"+PONG\r\n"

    client.session.encoder = RESP3
    assert client.ask("PING") == b"+PONG\r\n"


@pytest.mark.parametrize(
    ("index", "reply"),
    [
        ("15", b"+OK\r\n"),
        ("0", b"+OK\r\n"),
        ("16", b"-ERR DB index is out of range\r\n"),
        ("-1", b"-ERR DB index is out of range\r\n"),
        ("one", b"-ERR value is not an integer or out of range\r\n"),
        ("01", b"-ERR value is not an integer or out of range\r\n"),
        ("2147483648", b"-ERR value is out of range, value must between -2147483648 and 2147483647\r\n"),
    ],
)
def test_select(client: HarnessClient, index: str, reply: bytes) -> None:
    assert client.ask("SELECT", index) == reply
    assert client.session.db.index == (15 if index == "15" else 0)


def test_nothing_runs_after_quit(bench: ServerHarness, client: HarnessClient) -> None:
    assert client.pipeline(("SET", "a", "1"), ("QUIT",), ("SET", "b", "1")) == b"+OK\r\n+OK\r\n"
    assert client.closed
    assert bench.connect().ask("EXISTS", "a", "b") == b":1\r\n"


def test_quit_without_replies_closes_too(client: HarnessClient) -> None:
    """Redis 7.0.15 does not close the connection, because it closes after writing, and there is no reply to write."""
    assert client.pipeline(("CLIENT", "REPLY", "OFF"), ("QUIT",)) == b""
    assert client.closed


@pytest.mark.slow
def test_nothing_runs_after_quit_while_its_reply_is_stuck(bench: ServerHarness, client: HarnessClient) -> None:
    # Given a reply that is larger than the socket's buffer, followed by QUIT
    big = "x" * 1_000_000
    bench.connect().ask("SET", "big", big)
    client.ask("GET", "a")
    client.say(b"GET big\r\n" * 4 + b"QUIT\r\n")
    bench.run()
    assert not client.session.closed
    assert b" flags=cU " in bench.connect().ask("CLIENT", "LIST", "ID", client.session.id)

    # When the client sends another request before it has read the reply
    client.say(b"SET late 1\r\n")
    bench.run()

    # Then this request does not run, and the connection closes after the client has read everything
    data = b""
    while not client.closed:
        data += client.read()
        bench.run()
    assert data == (b"$%d\r\n%b\r\n" % (len(big), big.encode())) * 4 + b"+OK\r\n"
    assert bench.connect().ask("EXISTS", "late") == b":0\r\n"


# HELLO and AUTH ---------------------------------------------------------------------------------------------------


def hello_fields(version: int, client: HarnessClient) -> bytes:
    return (
        b"$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$6\r\n7.0.15\r\n$5\r\nproto\r\n:%d\r\n$2\r\nid\r\n:%d\r\n"
        b"$4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n"
    ) % (version, client.session.id)


def test_hello_tells_and_switches(client: HarnessClient) -> None:
    assert client.ask("HELLO") == b"*14\r\n" + hello_fields(2, client)
    assert client.ask("HELLO", "3") == b"%7\r\n" + hello_fields(3, client)
    assert client.ask("HELLO") == b"%7\r\n" + hello_fields(3, client)
    assert client.ask("GET", "none") == b"_\r\n"
    assert client.ask("HELLO", "2", "SETNAME", "me") == b"*14\r\n" + hello_fields(2, client)
    assert client.ask("CLIENT", "GETNAME") == b"$2\r\nme\r\n"


@pytest.mark.parametrize(
    ("options", "reply"),
    [
        (["x"], b"-ERR Protocol version is not an integer or out of range\r\n"),
        (["4"], b"-NOPROTO unsupported protocol version\r\n"),
        (["1"], b"-NOPROTO unsupported protocol version\r\n"),
        (["3", "what"], b"-ERR Syntax error in HELLO option 'what'\r\n"),
        (["3", "AUTH", "default"], b"-ERR Syntax error in HELLO option 'AUTH'\r\n"),
        (["3", "SETNAME"], b"-ERR Syntax error in HELLO option 'SETNAME'\r\n"),
        (["3", "SETNAME", "a b"], b"-ERR Client names cannot contain spaces, newlines or special characters.\r\n"),
        (["3", "AUTH", "nobody", "x"], WRONGPASS),
    ],
)
def test_hello_refuses_and_leaves_the_protocol(client: HarnessClient, options: list[str], reply: bytes) -> None:
    assert client.ask("HELLO", *options) == reply
    assert client.session.encoder is RESP2


def test_hello_says_whose_server_it_is(bench: ServerHarness, client: HarnessClient) -> None:
    bench.server.replication.state.master_host = "10.0.0.9"
    bench.server.cluster = new_state("a" * 40, 1)

    fields = decode(client.ask("HELLO", "3"))

    assert (fields[b"mode"], fields[b"role"]) == (b"cluster", b"replica")


def test_hello_before_authentication(locked: ServerHarness) -> None:
    client = locked.connect()

    assert client.ask("HELLO", "3", "SETNAME", "early").startswith(b"-NOAUTH HELLO must be called with the client alr")
    assert (client.session.name, client.session.encoder) == (b"", RESP2)
    assert client.ask("HELLO", "3", "AUTH", "default", "wrong", "SETNAME", "late") == WRONGPASS
    assert client.session.name == b""
    assert client.ask("PING") == NOAUTH
    assert client.ask("hello", "3", "auth", "default", PASSWORD) == b"%7\r\n" + hello_fields(3, client)
    assert client.ask("PING") == b"+PONG\r\n"


def test_auth_with_a_password(locked: ServerHarness) -> None:
    client = locked.connect()

    assert client.ask("AUTH", "a", "b", "c") == SYNTAX
    for words in (["wrong"], [PASSWORD + "\0"], [PASSWORD[:-1]], [""], ["nobody", PASSWORD], ["Default", PASSWORD]):
        assert client.ask("AUTH", *words) == WRONGPASS
        assert client.ask("GET", "k") == NOAUTH
    assert client.ask("AUTH", PASSWORD) == b"+OK\r\n"
    assert client.ask("GET", "k") == b"$-1\r\n"
    assert client.ask("AUTH", "wrong") == WRONGPASS  # The client stays logged in.
    assert client.ask("GET", "k") == b"$-1\r\n"
    assert locked.connect().ask("AUTH", "default", PASSWORD) == b"+OK\r\n"


def test_auth_without_a_password(client: HarnessClient) -> None:
    assert client.ask("AUTH", "x").startswith(b"-ERR AUTH <password> called without any password configured for the")
    assert client.ask("AUTH", "default", "anything") == b"+OK\r\n"
    assert client.ask("AUTH", "nobody", "x") == WRONGPASS


def test_a_password_of_any_bytes(bench: ServerHarness) -> None:
    bench.server.config.set([(b"requirepass", b"\xff\0\xfe")])
    client = bench.connect()

    assert client.ask("AUTH", b"\xff") == WRONGPASS
    assert client.ask("AUTH", b"\xff\0\xfe") == b"+OK\r\n"


def test_passwords_are_compared_in_constant_time(monkeypatch: pytest.MonkeyPatch, locked: ServerHarness) -> None:
    """Only ``compare_digest`` compares them, and both arguments have the same length."""
    seen = []

    def compare(left: bytes, right: bytes) -> bool:
        seen.append((len(left), len(right)))
        return False

    monkeypatch.setattr("cluster.store.acl.passwords.compare_digest", compare)

    assert locked.server.acl.authenticate(b"default", PASSWORD.encode()) is None
    assert locked.server.acl.authenticate(b"default", b"") is None
    assert seen == [(64, 64)] * 2


def test_requirepass_changes_what_new_clients_need(bench: ServerHarness, client: HarnessClient) -> None:
    set_password(bench, PASSWORD)
    late = bench.connect()

    assert client.ask("PING") == b"+PONG\r\n"
    assert late.ask("PING") == NOAUTH

    # After the password is removed, no client is refused. But HELLO still treats clients without a login differently.
    set_password(bench, "")
    assert late.ask("PING") == b"+PONG\r\n"
    assert late.ask("HELLO", "3").startswith(b"-NOAUTH HELLO must")
    assert len(late.ask("ECHO", "x" * 20_000)) == 20_010

    set_password(bench, "other")
    assert late.ask("PING") == NOAUTH
    assert late.ask("ECHO", "x" * 20_000) == b"-ERR Protocol error: unauthenticated bulk length\r\n"


def test_secrets_are_not_shown(bench: ServerHarness, client: HarnessClient) -> None:
    watcher = bench.connect()
    bench.server.monitors.add(watcher.session)
    client.ask("CONFIG", "SET", "slowlog-log-slower-than", 0)
    set_password(bench, PASSWORD)

    client.ask("AUTH", PASSWORD)
    client.ask("AUTH", "default", PASSWORD)
    client.ask("HELLO", "3", "SETNAME", "me", "AUTH", "default", PASSWORD)
    client.pipeline(("MULTI",), ("AUTH", PASSWORD), ("ECHO", "b"), ("EXEC",))

    lines = [line.split(b"] ", 1)[1] for line in watcher.read().splitlines()]
    assert lines == [
        b'"AUTH" "(redacted)"',
        b'"AUTH" "(redacted)" "(redacted)"',
        b'"HELLO" "3" "SETNAME" "me" "AUTH" "(redacted)" "(redacted)"',
        b'"MULTI"',
        b'"AUTH" "(redacted)"',
        b'"ECHO" "b"',
        b'"EXEC"',
    ]
    assert bench.server.slow_log.entries
    assert PASSWORD not in repr(bench.server.slow_log.entries)


# RESET ------------------------------------------------------------------------------------------------------------


def test_reset_makes_a_new_connection_of_an_old_one(bench: ServerHarness, client: HarnessClient) -> None:
    session = client.session
    client.pipeline(("HELLO", "3", "SETNAME", "me"), ("SELECT", 3), ("WATCH", "k"), ("CLIENT", "NO-EVICT", "on"))
    session.readonly = session.asking = True
    bench.server.monitors.add(session)
    client.pipeline(("MULTI",), ("SET", "k", "v"))

    assert client.ask("RESET") == b"+RESET\r\n"

    assert (session.encoder, session.db.index, session.name, session.user.name) == (RESP2, 0, b"", b"default")
    assert not (session.readonly or session.asking or session.is_monitor or session.watching)
    assert not session.no_evict
    assert client.ask("EXEC") == b"-ERR EXEC without MULTI\r\n"


def test_reset_logs_out(locked: ServerHarness) -> None:
    client = locked.connect()
    client.ask("AUTH", PASSWORD)

    assert client.ask("RESET") == b"+RESET\r\n"
    assert client.ask("PING") == NOAUTH


def test_reset_is_for_normal_clients(bench: ServerHarness, client: HarnessClient) -> None:
    client.session.is_master_link = True
    client.session.encoder = RESP3
    bench.server.dispatcher.run_requests(client.session, [[b"RESET"]])

    assert client.session.out == [b"-ERR can only reset normal client connections\r\n"]
    assert client.session.encoder is RESP3
    client.session.is_master_link = False
