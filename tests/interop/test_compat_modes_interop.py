"""How a node with ``compatible-with`` describes itself, compared with Redis 8.0 and Valkey 9.1."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.base.compat.table import REDIS_8_0, VALKEY_9_1
from cluster.store.acl.catalog import CATEGORIES
from cluster.store.scripting.api import sha1_hex
from cluster.store.sessions.records import BACKPORTED_FROM_REDIS_8_8
from tests.support.added_commands import added_commands
from tests.support.differential.pair import RESP3_CONNECTION, Pair
from tests.support.differential.servers import both_servers, release_of
from tests.support.servers import parse_info
from tests.support.waiting import eventually

pytestmark = pytest.mark.newer_servers

_PAGE = (Path(__file__).parents[2] / "docs" / "reference" / "compatibility-modes.md").read_text()


@pytest.fixture(scope="module", params=[REDIS_8_0, VALKEY_9_1])
def pair(request: pytest.FixtureRequest) -> Iterator[Pair]:
    with Pair(compat_mode=request.param, followed=False) as servers:
        yield servers


def both(pair: Pair, *request: Any) -> list[Any]:
    return [server.call(*request) for server in pair.servers]


def as_dict(reply: list[Any]) -> dict[Any, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def ask_all(pair: Pair, text: str, connection: int = 0) -> None:
    """Compare the replies to requests, which are separated by semicolons or line ends."""
    for request in re.split(r"[;\n]", text.strip()):
        pair.assert_same_reply(connection, tuple(request.encode().split()))


def is_documented(name: str) -> bool:
    return f"`{name}`" in _PAGE


_OTHER_KEY_FLAGS = {
    # Debian's Redis 8.0.2 has a fix that 8.0.6 lacks: it calls these key specifications incomplete, with a note.
    "redis-8.0.2": dict.fromkeys((b"georadius", b"georadiusbymember", b"xread", b"xreadgroup"), b"incomplete"),
    # Valkey 9.1.0 lacks these flags of 9.1.2.
    "valkey-9.1.0": {b"georadius": b"variable_flags", b"georadiusbymember": b"variable_flags", b"hgetex": b"update"},
}


def without_key_flag(info: list[Any], flag: bytes) -> list[Any]:
    """Return an entry of COMMAND INFO without one flag of its key specifications, and without the note about it."""
    specifications = [as_dict(specification) for specification in info[8]]
    for specification in specifications:
        if flag in specification[b"flags"]:
            specification[b"flags"].remove(flag)
            specification.pop(b"notes", None)
    return [*info[:8], specifications, *info[9:]]


def test_commands_have_the_same_metadata_and_syntax(pair: Pair) -> None:
    release = release_of(pair.servers[1])
    other_flags = _OTHER_KEY_FLAGS.get(release, {})
    ours, theirs = map(set, both(pair, "COMMAND", "LIST"))
    ours -= added_commands(pair.compat_mode)
    assert ours == theirs
    for name in ours - {name.partition(b"|")[0] for name in ours if b"|" in name}:
        if name in other_flags:
            infos = [without_key_flag(info, other_flags[name]) for (info,) in both(pair, "COMMAND", "INFO", name)]
            assert infos[0] == infos[1]
        elif release == "valkey-9.1.0":  # Its empty list of subcommands is a set. That of 9.1.2 is an array.
            raw = [side.connections[RESP3_CONNECTION].ask(b"COMMAND", b"INFO", name) for side in pair.sides]
            assert raw[0] == raw[1].removesuffix(b"~0\r\n") + b"*0\r\n"
        else:
            pair.assert_same_reply(RESP3_CONNECTION, (b"COMMAND", b"INFO", name))
        if name.islower():  # Redis does not document the commands of its module for vector sets.
            docs = [as_dict(reply[1]) for reply in both(pair, "COMMAND", "DOCS", name)]
            assert docs[0][b"summary"], name
            for field in docs[1] if pair.compat_mode == VALKEY_9_1 else (b"since", b"group", b"arguments"):
                assert docs[0].get(field) == docs[1].get(field), (name, field)


def test_categories_have_the_same_commands(pair: Pair) -> None:
    # ACL rules cannot name a backported command, so no category may list one.
    added = added_commands(pair.compat_mode) - {name.encode() for name in BACKPORTED_FROM_REDIS_8_8}
    for category in CATEGORIES:
        ours, theirs = map(sorted, both(pair, "ACL", "CAT", category))
        assert [name for name in ours if name not in added] == theirs


def test_help(pair: Pair) -> None:
    containers = "ACL COMMAND CONFIG FUNCTION LATENCY MEMORY MODULE OBJECT PUBSUB SLOWLOG XGROUP XINFO"
    for container in containers.split():
        ask_all(pair, f"{container} HELP")


def test_directives_have_the_same_defaults(pair: Pair) -> None:
    ours, theirs = map(as_dict, both(pair, "CONFIG", "GET", "*"))
    for own in (b"port", b"dir", b"logfile"):
        del ours[own], theirs[own]
    if release_of(pair.servers[1]) == "valkey-9.1.0":
        del theirs[b"sanitize-dump-payload"]  # Valkey 9.1.2 does not list this directive.
    else:
        theirs[b"sanitize-dump-payload"] = b"clients"
    assert ours == theirs


def test_directives_take_the_same_values(pair: Pair) -> None:
    for name, value in [
        *(("primaryauth", "x"), ("loglevel", "nothing"), ("loglevel", "x"), ("maxmemory-samples", "65")),
        *(("locale-collate", "x"), ("locale-collate", "C"), ("repl-diskless-load", "flush-before-load")),
        *(("server-cpulist", "0"), ("log-format", "x"), ("dynamic-hz", "no"), ("max-new-connections-per-cycle", "0")),
    ]:
        before = both(pair, "CONFIG", "GET", name)[1]
        ask_all(pair, f"CONFIG SET {name} {value}; CONFIG GET {name}; CONFIG GET masterauth")
        if before != both(pair, "CONFIG", "GET", name)[1]:
            both(pair, "CONFIG", "SET", *before)


def test_info_has_the_same_fields_but_for_the_documented_ones(pair: Pair) -> None:
    pair.begin()
    ours, theirs = map(parse_info, both(pair, "INFO"))
    optional = {"module", "hashslot_memory_limit", "hashslot_memory_for_save", "hashslot_safe_maxmemory"}
    assert ours.keys() - theirs.keys() - optional == {"hashslot_version", "hashslot_build", "python_version"}
    assert [name for name in theirs if name not in ours and not is_documented(name)] == []
    ours, theirs = map(as_dict, both(pair, "MEMORY", "STATS"))
    assert [name for name in ours.keys() ^ theirs.keys() if not is_documented(name.decode()) and name != b"db.0"] == []


def test_info_counts_alike(pair: Pair) -> None:
    pair.begin()
    ask_all(pair, "WATCH a b; AUTH nobody x; SCRIPT FLUSH")
    ask_all(pair, "SUBSCRIBE news", RESP3_CONNECTION)
    loaded = both(pair, "SCRIPT", "LOAD", "return -1")[0]
    for number in (*range(500), 0, 500, 501):
        pair.assert_same_reply(0, (b"EVAL", b"return %d" % number, b"0"))
    pair.assert_same_reply(0, (b"SCRIPT", b"EXISTS", loaded, *(sha1_hex(b"return %d" % number) for number in range(4))))

    for info in map(parse_info, both(pair, "INFO")):
        assert (info["watching_clients"], info["total_watched_keys"], info["pubsub_clients"]) == ("1", "2", "1")
        assert (info["acl_access_denied_auth"], info["evicted_scripts"]) == ("1", "2")


def test_name_and_version(pair: Pair) -> None:
    pair.begin()
    for extended, zone in ((b"yes", b"north"), (b"no", b"")):
        pair.assert_same_reply(
            0, (b"CONFIG", b"SET", b"extended-redis-compatibility", extended, b"availability-zone", zone)
        )
        ours, theirs = map(as_dict, both(pair, "HELLO"))
        for hello in (ours, theirs):
            del hello[b"id"], hello[b"modules"]
            hello[b"version"] = hello[b"version"].rpartition(b".")[0]
        assert ours == theirs
        assert len({b"redis_mode" in text for text in both(pair, "INFO", "server")}) == 1


def test_doubles(pair: Pair) -> None:
    pair.begin()
    texts = [f"{digits}e{power}" for digits in ("1", "-1.5", "1.2345678", "9.0009765625") for power in range(-12, 19)]
    for text in (
        *texts,
        "1e30",
        "-2.5e100",
        "1e-300",
        "inf",
        "-inf",
        "0",
        "4611686018427387904",
        "9223372036854775808",
    ):
        ask_all(pair, f"ZADD z {text} m; ZSCORE z m; ZRANGE z 0 -1 WITHSCORES; ZSCAN z 0")
        pair.assert_same_reply(
            RESP3_CONNECTION,
            (b"EVAL", b"local n = tonumber(ARGV[1]) return {redis.call('ECHO', n), {double=n}}", b"0", text.encode()),
        )


def test_scores_of_a_large_sorted_set(pair: Pair) -> None:
    pair.begin()
    ask_all(pair, f"ZADD z 1.1 {'m' * 100}; ZSCAN z 0; ZPOPMIN z")


def test_encodings_and_the_order_of_small_sets(pair: Pair) -> None:
    pair.begin()
    ask_all(pair, "SADD s 3 1; SADD s z a m; SREM s a; SADD s a; SMEMBERS s; SSCAN s 0 COUNT 1; SINTER s s")
    for number in range(130):
        ask_all(pair, f"SADD s m{number}; OBJECT ENCODING s; RPUSH l {'x' * 100}; OBJECT ENCODING l")
        ask_all(pair, f"SET k x{'x' * number}; OBJECT ENCODING k; SADD t x{'x' * number}; OBJECT ENCODING t")
    ask_all(pair, "HSET h b 1 a 2; HSCAN h 0 COUNT 1; SET k 1; OBJECT REFCOUNT k")


@pytest.mark.parametrize(
    "rules",
    [
        "+@all ~* &*",
        "+@hash -HEXPIRE +config|get +get -config +@read +select|1 ~a",
        "+@all -@write +set -@write %R~* skip-sanitize-payload (+set ~b)",
        "+@all ~* db=1,0",
        "+@all ~* db=1",
        "+@all ~* resetdbs (+get ~a alldbs) (+@all ~b db=0,2)",
        "db=1,",
        "db=-1",
        "(+get (+set ~a)",
    ],
)
def test_users(pair: Pair, rules: str) -> None:
    pair.begin()
    ask_all(pair, f"ACL DELUSER u; ACL LOG RESET; ACL SETUSER u on >p; ACL SETUSER u {rules}")
    is_valkey_9_1_0 = release_of(pair.servers[1]) == "valkey-9.1.0"
    if is_valkey_9_1_0:
        # Valkey 9.1.0 shows the flag [skip-]sanitize-payload, and alldbs in ACL LIST. Valkey 9.1.2 shows neither.
        ours, theirs = both(pair, "ACL", "GETUSER", "u")
        theirs[1] = [flag for flag in theirs[1] if not flag.endswith(b"sanitize-payload")]
        assert ours == theirs
        ours, theirs = both(pair, "ACL", "LIST")
        assert ours == [re.sub(rb" (alldbs|(skip-)?sanitize-payload)", b"", line) for line in theirs]
    else:
        ask_all(pair, "ACL GETUSER u; ACL LIST")
    ask_all(pair, "AUTH u p", 2)
    requests = (
        "GET a; SET b 1; HTTL a FIELDS 1 f; HEXPIRE a 9 FIELDS 1 f; PUBLISH c m; DBSIZE; MOVE b 2; COPY a b DB 3; "
        "SWAPDB 0 1; FLUSHALL; SELECT 2; SELECT 99; SELECT 1; GET a"
    )
    for request in requests.split(";"):
        if is_valkey_9_1_0 and "COPY" in request:  # Its refusal names the command where 9.1.2 names the database.
            ours, theirs = both(pair, "ACL", "DRYRUN", "u", *request.split())
            assert ours == theirs.replace(b"database COPY", b"database 3")
        else:
            ask_all(pair, f"ACL DRYRUN u {request}")
        ask_all(pair, f"EVAL return(redis.pcall(unpack(ARGV))) 0 {request}; {request}", 2)
    ours, theirs = ([(entry[::2], entry[:6]) for entry in log] for log in both(pair, "ACL", "LOG", 3))
    assert ours == theirs


def test_loading_users_keeps_their_clients(pair: Pair) -> None:
    for server in both_servers(pair.compat_mode, aclfile="users.acl"):
        path = server.directory / "users.acl"
        path.write_text("user u on >p +@all ~*\n")
        with server, server.raw() as client:
            client.call("AUTH", "u", "p")
            path.write_text("user u on >p +@all ~a\n")
            server.call("ACL", "LOAD")
            assert client.call("GET", "a") is None
            assert str(client.ask("GET", "b")) == "NOPERM No permissions to access a key"


def test_sentinel(pair: Pair) -> None:
    requests = """
        SENTINEL CONFIG SET announce-port 7 loglevel warning; SENTINEL CONFIG GET log* announce-p* *
        SENTINEL CONFIG SET announce-port 8 loglevel x; SENTINEL CONFIG SET announce-port 8 announce-port 9
        SENTINEL CONFIG SET announce-port 8 announce-ip; SENTINEL CONFIG SET x y; SENTINEL CONFIG x y
        SENTINEL CONFIG GET announce-port; SENTINEL PRIMARIES; SENTINEL PRIMARY x; SENTINEL GET-PRIMARY-ADDR-BY-NAME x
        CLIENT SETINFO lib-name x; COMMAND INFO sentinel|config; ROLE
    """
    replies = []
    for server in both_servers(pair.compat_mode):
        server.arguments = ["--sentinel"]
        with server, server.raw() as client:
            answers = [str(client.ask(*request.split())) for request in re.split(r"[;\n]", requests.strip())]
            replies.append(
                (answers, sorted(client.call("COMMAND", "LIST")), list(parse_info(client.call("INFO", "sentinel"))))
            )
    assert replies[0] == replies[1]


def test_the_limit_of_input_counts_large_arguments_and_transactions(pair: Pair) -> None:
    both(pair, "CONFIG", "RESETSTAT")
    both(pair, "CONFIG", "SET", "client-query-buffer-limit", 1 << 20)
    for server in pair.servers:
        with server.raw() as client:
            client.send("SET", "k", bytes(1 << 20))
            assert client.recv() == b""  # No reset: the server has read all of it.
        with server.raw() as client:
            client.call("MULTI")
            with pytest.raises(ConnectionError):
                _replies = [client.call("SET", "k", bytes(2000)) for _ in range(1000)]
        assert server.info()["client_query_buffer_limit_disconnections"] == "2"
    both(pair, "CONFIG", "SET", "client-query-buffer-limit", 1 << 30)


def test_error_codes_above_the_limit(pair: Pair) -> None:
    both(pair, "CONFIG", "RESETSTAT")
    for server in pair.servers:
        with server.raw() as client:
            for number in (*range(131), 0):
                client.ask("EVAL", "return redis.error_reply(ARGV[1] .. ' text')", 0, f"E{number}")
            client.ask("GET")
    ours, theirs = both(pair, "INFO", "errorstats")
    assert ours == theirs
    ask_all(pair, "CONFIG RESETSTAT; GET; INFO errorstats")


def test_the_event_loop_is_measured(pair: Pair) -> None:
    both(pair, "CONFIG", "RESETSTAT")
    both(pair, "DEBUG", "SLEEP", 0.02)
    for server in pair.servers:
        eventually(lambda server=server: int(server.info("debug")["eventloop_duration_cron_sum"]))  # type: ignore[misc]
        info = parse_info(server.call("INFO", "stats", "debug"))
        assert int(info["eventloop_duration_sum"]) >= int(info["eventloop_duration_max"]) >= 20_000
        assert int(info["eventloop_cmd_per_cycle_max"]) >= 1
        assert b"# Debug" not in server.call("INFO", "everything")


def test_the_script_debugger(pair: Pair) -> None:
    heard = []
    for server in pair.servers:
        with server.raw() as client:
            client.call("SCRIPT", "DEBUG", "SYNC")
            client.call("EVAL", "redis.breakpoint()\nreturn 1", 0)
            lines = [client.call(*words.split()) for words in ("x", "r", "v ping", "server ping", "redis ping", "c")]
            heard.append((lines, client.call("redis", "nothing")[-1]))
    assert heard[0] == heard[1]


def test_transactions_at_maxmemory(pair: Pair) -> None:
    pair.begin()
    ask_all(pair, "RPUSH jobs a b c; MULTI; SET k v")
    both(pair, "CONFIG", "SET", "maxmemory", 1)
    try:
        ask_all(pair, "EXEC; MULTI; LPOP jobs; LLEN jobs; PING; EXEC; MULTI; DEL jobs; SET k v; EXEC; LLEN jobs")
    finally:
        both(pair, "CONFIG", "SET", "maxmemory", 0)
