"""Tests of CLIENT and its subcommands on a server without a network. See also test_connection.py."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

SYNTAX = b"-ERR syntax error\r\n"
LINE = re.compile(
    r"id=(\d+) addr=(\S*) laddr=(\S*) fd=\d+ name=(\S*) age=\d+ idle=\d+ flags=(\w+) db=(\d+) sub=0 psub=0 ssub=0"
    r" multi=(-?\d+) qbuf=(\d+) qbuf-free=\d+ argv-mem=(\d+) multi-mem=(\d+) rbs=\d+ rbp=\d+ obl=\d+ oll=\d+ omem=\d+"
    r" tot-mem=\d+ events=rw? cmd=(\S+) user=(\S+) redir=-1 resp=([23])( lib-name=\S* lib-ver=\S*)?"
)


def listed(client: HarnessClient, *options: str) -> list[str]:
    """Return the lines of CLIENT LIST."""
    lines: list[str] = decode(client.ask("CLIENT", "LIST", *options)).decode().splitlines()
    return lines


def own_line(client: HarnessClient) -> re.Match[str]:
    match = LINE.fullmatch(decode(client.ask("CLIENT", "INFO")).decode().rstrip("\n"))
    assert match is not None
    return match


# Names ------------------------------------------------------------------------------------------------------------


def test_names(client: HarnessClient) -> None:
    assert client.ask("CLIENT", "GETNAME") == b"$-1\r\n"
    assert client.ask("CLIENT", "SETNAME", "a!~") == b"+OK\r\n"
    for name in ("a b", "\x7f", "é", "a\n", "\0"):
        assert client.ask("CLIENT", "SETNAME", name).startswith(b"-ERR Client names cannot contain spaces, newlines")
    assert client.ask("CLIENT", "GETNAME") == b"$3\r\na!~\r\n"
    assert client.ask("CLIENT", "SETNAME", "") == b"+OK\r\n"
    client.ask("HELLO", "3")
    assert client.ask("CLIENT", "GETNAME") == b"_\r\n"


def test_library_info(client: HarnessClient) -> None:
    assert own_line(client)[14] is None
    assert client.ask("CLIENT", "SETINFO", "lib-name", "redis-py(x_v1)") == b"+OK\r\n"
    assert own_line(client)[14] == " lib-name=redis-py(x_v1) lib-ver="
    assert client.ask("client", "setinfo", "LIB-VER", "5.3.1") == b"+OK\r\n"
    assert own_line(client)[14] == " lib-name=redis-py(x_v1) lib-ver=5.3.1"
    assert client.ask("CLIENT", "SETINFO", "lib-ver", "5 3") == (
        b"-ERR lib-ver cannot contain spaces, newlines or special characters.\r\n"
    )
    assert client.ask("CLIENT", "SETINFO", "lib", "x") == b"-ERR Unrecognized option 'lib'\r\n"
    client.ask("RESET")
    assert own_line(client)[14] == " lib-name=redis-py(x_v1) lib-ver=5.3.1"


def test_what_only_later_versions_have_is_an_unknown_subcommand(client: HarnessClient) -> None:
    assert client.ask("CLIENT", "MAINT_NOTIFICATIONS", "ON", "moving-endpoint-type", "internal-ip") == (
        b"-ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.\r\n"
    )
    assert client.ask("PING") == b"+PONG\r\n"


# CLIENT LIST ------------------------------------------------------------------------------------------------------


def test_a_line_of_client_list(bench: ServerHarness, client: HarnessClient) -> None:
    client.pipeline(("CLIENT", "SETNAME", "me"), ("SELECT", 2), ("HELLO", 3))

    line = own_line(client)

    address = "10.0.0.1:50000"
    assert line.groups()[:5] == (str(client.session.id), address, "127.0.0.1:6379", "me", "U")
    # The running request has 26 bytes on the wire, 10 of them in arguments.
    assert line.groups()[5:13] == ("2", "-1", "26", "10", "0", "client|info", "default", "3")


def test_flags_and_commands_of_others(bench: ServerHarness, client: HarnessClient) -> None:
    queueing, waiting, protected, lost = (bench.connect() for _ in range(4))
    queueing.pipeline(("WATCH", "k"), ("MULTI",), ("SET", "k", "abc"))
    waiting.pipeline(("WAIT", 1, 0), ("PING",))
    protected.pipeline(("CLIENT", "NO-EVICT", "ON"), ("PING",))
    lost.pipeline(("PING",), ("no", "such"))
    client.ask("SET", "k", "v")

    lines = [LINE.fullmatch(line) for line in listed(client)[1:]]

    shown = [(line[5], line[7], line[8], line[9], line[10], line[11]) for line in lines if line is not None]
    assert shown == [
        ("xdU", "1", "0", "0", "31", "set"),
        ("bU", "-1", "14", "6", "0", "wait"),
        ("Ue", "-1", "0", "0", "0", "ping"),
        ("U", "-1", "0", "0", "0", "NULL"),
    ]


def test_a_client_that_goes_on_is_no_longer_blocked(bench: ServerHarness, client: HarnessClient) -> None:
    waiting = bench.connect()
    waiting.ask("WAIT", 1, 0)

    reply = client.pipeline(("CLIENT", "UNBLOCK", waiting.session.id), ("CLIENT", "LIST"), ("INFO", "clients"))

    assert b"flags=uU" in reply
    assert b"blocked_clients:0" in reply


def test_client_list_by_type_and_id(bench: ServerHarness, client: HarnessClient) -> None:
    other, monitor, master = (bench.connect() for _ in range(3))
    bench.server.monitors.add(monitor.session)
    master.session.is_master_link = True
    master.session.user = bench.server.acl.superuser
    ids = [each.session.id for each in (client, other, monitor, master)]

    def of(*options: str) -> list[int]:
        return [int(line.split()[0].removeprefix("id=")) for line in listed(client, *options)]

    assert of() == ids
    assert of("TYPE", "normal") == ids[:3]
    assert of("type", "MASTER") == ids[3:]
    assert of("TYPE", "replica") == of("TYPE", "slave") == of("TYPE", "pubsub") == []
    assert of("ID", str(ids[1]), "99", str(ids[0]), str(ids[1])) == [ids[1], ids[0], ids[1]]
    assert " flags=OU " in listed(client, "ID", str(ids[2]))[0]
    assert " flags=MU " in (line := listed(client, "ID", str(ids[3]))[0]) and " user=(superuser) " in line
    assert client.ask("CLIENT", "LIST", "TYPE", "what") == b"-ERR Unknown client type 'what'\r\n"
    assert client.ask("CLIENT", "LIST", "ID", "x") == b"-ERR Invalid client ID\r\n"
    for words in (["TYPE"], ["ID"], ["what"], ["TYPE", "normal", "x"]):
        assert client.ask("CLIENT", "LIST", *words) == SYNTAX
    master.session.is_master_link = False


def test_client_info_is_verbatim_in_resp3(client: HarnessClient) -> None:
    client.ask("HELLO", "3")

    assert re.match(rb"=\d+\r\ntxt:id=1 ", client.ask("CLIENT", "INFO"))


# CLIENT KILL ------------------------------------------------------------------------------------------------------


def test_kill_by_address(bench: ServerHarness, client: HarnessClient) -> None:
    other = bench.connect("10.0.0.2:1")

    assert client.ask("CLIENT", "KILL", "10.0.0.2:2") == b"-ERR No such client\r\n"
    assert client.ask("CLIENT", "KILL", "10.0.0.2:1") == b"+OK\r\n"
    other.read()
    assert other.closed and not client.closed
    assert client.ask("CLIENT", "KILL", client.session.address) == b"+OK\r\n"
    assert client.closed


def test_kill_filters(bench: ServerHarness, client: HarnessClient) -> None:
    def killed(*options: Any) -> tuple[bytes, list[str]]:
        """Return the reply, and which of five other clients are disconnected. The next call connects them again."""
        others = {name: bench.connect(f"10.0.0.{number}:1") for number, name in enumerate("abcde", start=1)}
        others["b"].session.local_address = "127.0.0.2:6379"
        others["c"].session.is_master_link = True
        others["c"].session.user = bench.server.acl.superuser
        bench.server.monitors.add(others["d"].session)
        words = [others[word[1:]].session.id if str(word).startswith("#") else word for word in options]
        reply = client.ask("CLIENT", "KILL", *words)
        gone = [name for name, other in others.items() if other.session.id not in bench.server.sessions.by_id]
        others["c"].session.is_master_link = False
        for other in others.values():
            bench.server.reactor.disconnect(other.session)
        return reply, gone

    # Killing the master's client ends the link, which does not exist here.
    lost = []
    bench.server.replication.link_lost = lambda: lost.append(1)  # type: ignore[method-assign]
    assert killed("ID", "#a") == (b":1\r\n", ["a"])
    assert killed("ADDR", "10.0.0.5:1") == (b":1\r\n", ["e"])
    assert killed("LADDR", "127.0.0.2:6379") == (b":1\r\n", ["b"])
    assert killed("LADDR", "127.0.0.2:6379", "ADDR", "10.0.0.1:1") == (b":0\r\n", [])
    assert killed("TYPE", "normal") == (b":4\r\n", ["a", "b", "d", "e"])
    assert killed("USER", "default") == (b":4\r\n", ["a", "b", "d", "e"])
    assert killed("TYPE", "pubsub") == (b":0\r\n", [])
    assert not lost
    assert killed("TYPE", "master") == (b":1\r\n", [])
    assert killed("SKIPME", "yes") == (b":5\r\n", ["a", "b", "d", "e"])
    assert len(lost) == 2
    assert killed("ID", client.session.id) == (b":0\r\n", [])
    assert not client.closed
    assert killed("SKIPME", "no", "TYPE", "normal") == (b":5\r\n", ["a", "b", "d", "e"])
    assert client.closed


@pytest.mark.parametrize(
    ("options", "reply"),
    [
        (["ID", "0"], b"-ERR client-id should be greater than 0\r\n"),
        (["ID", "x"], b"-ERR client-id should be greater than 0\r\n"),
        (["TYPE", "what"], b"-ERR Unknown client type 'what'\r\n"),
        (["USER", "nobody"], b"-ERR No such user 'nobody'\r\n"),
        (["SKIPME", "maybe"], SYNTAX),
        (["ID", "1", "TYPE"], SYNTAX),
        (["what", "ever"], SYNTAX),
        (["SKIPME", "no", "TYPE", "what"], b"-ERR Unknown client type 'what'\r\n"),
        ([], b"-ERR wrong number of arguments for 'client|kill' command\r\n"),
    ],
)
def test_kill_refuses_and_kills_nobody(
    bench: ServerHarness, client: HarnessClient, options: list[str], reply: bytes
) -> None:
    other = bench.connect()

    assert client.ask("CLIENT", "KILL", *options) == reply
    assert not client.closed and not other.session.closed


def test_who_is_killed_while_waiting_leaves_its_queue(bench: ServerHarness, client: HarnessClient) -> None:
    waiting = bench.connect()
    waiting.ask("WAIT", 1, 0)
    left = []
    blocked = waiting.session.blocked
    assert blocked is not None
    blocked.on_cancel = lambda: left.append(1)

    assert client.ask("CLIENT", "KILL", "ID", waiting.session.id) == b":1\r\n"
    assert left == [1]


# CLIENT REPLY -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("modes", "heard"),
    [
        (["on"], [b"+OK", b"$1", b"a", b"$1", b"b"]),
        (["off"], []),
        (["off", "on"], [b"+OK", b"$1", b"a", b"$1", b"b"]),
        (["skip"], [b"$1", b"b"]),
        (["skip", "skip"], [b"$1", b"b"]),
        (["skip", "on"], [b"+OK", b"$1", b"a", b"$1", b"b"]),
        (["skip", "off"], []),
        (["off", "skip"], []),
        (["what"], [b"-ERR syntax error", b"$1", b"a", b"$1", b"b"]),
        (["skip", "what"], [b"$1", b"a", b"$1", b"b"]),
    ],
)
def test_reply_modes(client: HarnessClient, modes: list[str], heard: list[bytes]) -> None:
    replies = [client.ask("CLIENT", "REPLY", mode) for mode in modes]
    replies += [client.ask("ECHO", "a"), client.ask("ECHO", "b")]

    assert b"".join(replies).splitlines() == heard


def test_a_skipped_reply_that_comes_late_is_skipped_too(bench: ServerHarness, client: HarnessClient) -> None:
    waiting = bench.connect()
    waiting.pipeline(("CLIENT", "REPLY", "SKIP"), ("WAIT", 1, 0), ("PING",))

    assert client.ask("CLIENT", "UNBLOCK", waiting.session.id) == b":1\r\n"
    assert waiting.read() == b"+PONG\r\n"


def test_reset_turns_replies_on_but_can_itself_be_skipped(client: HarnessClient) -> None:
    client.ask("CLIENT", "REPLY", "OFF")
    assert client.ask("RESET") == b"+RESET\r\n"
    client.ask("CLIENT", "REPLY", "SKIP")
    assert client.ask("RESET") == b""
    assert client.ask("PING") == b"+PONG\r\n"


# CLIENT PAUSE, UNPAUSE, UNBLOCK -----------------------------------------------------------------------------------


def test_a_pause_of_writes(bench: ServerHarness, client: HarnessClient) -> None:
    other = bench.connect()

    assert client.ask("CLIENT", "PAUSE", 60_000, "WRITE") == b"+OK\r\n"
    assert other.pipeline(("GET", "k"), ("SET", "k", "v"), ("GET", "k")) == b"$-1\r\n"
    assert client.ask("GET", "k") == b"$-1\r\n"
    assert client.ask("CLIENT", "UNBLOCK", other.session.id) == b":0\r\n"  # The client is not blocked by a command.
    assert client.ask("CLIENT", "UNPAUSE") == b"+OK\r\n"
    assert other.read() == b"+OK\r\n$1\r\nv\r\n"


@pytest.mark.parametrize(("reason", "failures"), [("TIMEOUT", 0), ("ERROR", 1)])
def test_a_command_that_is_unblocked_with_an_error_has_failed(
    bench: ServerHarness, client: HarnessClient, reason: str, failures: int
) -> None:
    waiting = bench.connect()
    waiting.ask("BLPOP", "list", 0)
    client.ask("CLIENT", "UNBLOCK", waiting.session.id, reason)
    assert b"failed_calls=%d" % failures in client.ask("INFO", "commandstats").split(b"cmdstat_blpop:")[1].split()[0]


def test_what_waits_for_the_end_of_a_pause_does_not_run_inside_exec(
    bench: ServerHarness, client: HarnessClient
) -> None:
    writer = bench.connect()
    client.ask("CLIENT", "PAUSE", 60_000, "WRITE")
    writer.ask("SET", "k", "v")
    client.pipeline(("MULTI",), ("CLIENT", "UNPAUSE"), ("GET", "k"), ("GET", "k"))

    assert client.ask("EXEC") == b"*3\r\n+OK\r\n$-1\r\n$-1\r\n"
    assert writer.read() == b"+OK\r\n"


def test_what_a_client_says_in_the_iteration_that_ends_its_wait_comes_after_what_it_said_before(
    bench: ServerHarness, client: HarnessClient
) -> None:
    waiting = bench.connect()
    waiting.pipeline(("WAIT", 1, 0), ("RPUSH", "list"), ("APPEND", "k", "1"))
    client.say(b"CLIENT UNBLOCK %d\r\n" % waiting.session.id)
    waiting.say(b"APPEND k 2\r\n")

    bench.run()

    assert waiting.read().splitlines()[-2:] == [b":1", b":2"]
    assert bench.connect().ask("GET", "k") == b"$2\r\n12\r\n"


def test_a_pause_of_everything(bench: ServerHarness, client: HarnessClient) -> None:
    other = bench.connect()

    assert client.ask("CLIENT", "PAUSE", 60_000) == b"+OK\r\n"
    assert other.ask("PING") == client.ask("CLIENT", "UNPAUSE") == b""
    bench.server.pauses.end()
    bench.run()
    assert other.read() == b"+PONG\r\n"
    assert client.read() == b"+OK\r\n"


@pytest.mark.parametrize("timeout", ["0", "9223372036854775807"])
def test_pauses_that_are_over_at_once(client: HarnessClient, timeout: str) -> None:
    """The end of the second pause does not fit into 64 bits."""
    assert client.ask("CLIENT", "PAUSE", timeout) == b"+OK\r\n"
    assert client.ask("PING") == b"+PONG\r\n"


@pytest.mark.parametrize(
    ("words", "reply"),
    [
        (["PAUSE", "x"], b"-ERR timeout is not an integer or out of range\r\n"),
        (["PAUSE", "-1"], b"-ERR timeout is negative\r\n"),
        (["PAUSE", "x", "READ"], b"-ERR CLIENT PAUSE mode must be WRITE or ALL\r\n"),
        (["UNBLOCK", "x"], b"-ERR value is not an integer or out of range\r\n"),
        (["UNBLOCK", "x", "why"], b"-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n"),
        (["UNBLOCK", "99"], b":0\r\n"),
        (
            ["pause", "1", "WRITE", "x"],
            b"-ERR unknown subcommand or wrong number of arguments for 'pause'. Try CLIENT HELP.\r\n",
        ),
        (
            ["UNBLOCK", "1", "ERROR", "x"],
            b"-ERR unknown subcommand or wrong number of arguments for 'UNBLOCK'. Try CLIENT HELP.\r\n",
        ),
        (["NO-EVICT", "maybe"], SYNTAX),
        (["GETREDIR"], b":-1\r\n"),
        (["TRACKING", "OFF"], b"+OK\r\n"),
        (["TRACKING", "OFF", "BCAST", "PREFIX", "a", "REDIRECT", "1", "NOLOOP"], b"+OK\r\n"),
        (["TRACKING", "OFF", "PREFIX"], SYNTAX),
        (["TRACKING", "maybe"], SYNTAX),
        (["TRACKING", "ON", "REDIRECT", "99"], b"-ERR The client ID you want redirect to does not exist\r\n"),
        (
            ["TRACKING", "ON", "REDIRECT", "1", "REDIRECT", "1"],
            b"-ERR A client can only redirect to a single other client\r\n",
        ),
        (
            ["CACHING", "YES"],
            b"-ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode "
            b"enabled\r\n",
        ),
        (
            ["TRACKINGINFO"],
            b"*6\r\n$5\r\nflags\r\n*1\r\n$3\r\noff\r\n$8\r\nredirect\r\n:-1\r\n$8\r\nprefixes\r\n*0\r\n",
        ),
    ],
)
def test_small_subcommands(client: HarnessClient, words: list[str], reply: bytes) -> None:
    assert client.ask("CLIENT", *words) == reply


def test_tracking_info_in_resp3(client: HarnessClient) -> None:
    client.ask("HELLO", "3")

    assert client.ask("CLIENT", "TRACKINGINFO") == (
        b"%3\r\n$5\r\nflags\r\n~1\r\n$3\r\noff\r\n$8\r\nredirect\r\n:-1\r\n$8\r\nprefixes\r\n*0\r\n"
    )


def test_unblock(bench: ServerHarness, client: HarnessClient) -> None:
    waiting = bench.connect()

    waiting.pipeline(("WAIT", 1, 0), ("ECHO", "next"))
    assert client.ask("CLIENT", "UNBLOCK", waiting.session.id) == b":1\r\n"
    assert waiting.read() == b":0\r\n$4\r\nnext\r\n"
    assert client.ask("CLIENT", "UNBLOCK", waiting.session.id) == b":0\r\n"

    waiting.ask("WAIT", 1, 0)
    blocked, left = waiting.session.blocked, []
    assert blocked is not None
    blocked.on_cancel = lambda: left.append(1)
    assert client.ask("client", "unblock", waiting.session.id, "error") == b":1\r\n"
    assert left == [1]
    assert waiting.read() == b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"
    assert bench.server.statistics.errors_by_code[b"UNBLOCKED"] == 1
