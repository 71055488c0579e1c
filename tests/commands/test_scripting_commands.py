"""Tests of EVAL, FCALL and related commands on a server without a network: permissions, effects, statistics."""

from __future__ import annotations

import pytest

from cluster.base.errors import NOREPLICAS, READONLY
from cluster.gossip.nodes import ClusterHealth, Node, NodeFlags
from cluster.gossip.state import new_state
from cluster.slots.hashing import key_slot
from tests.support.fake_clock import FakeClock
from tests.support.replay import observe_effects
from tests.support.servers import parse_info
from tests.support.sessions import HarnessClient, ServerHarness

READER = b"#!lua flags=no-writes\nreturn redis.call('GET', 'k')"
LIBRARY = b"""#!lua name=lib
redis.register_function('w', function(keys, args) return redis.call('SET', keys[1], args[1]) end)
redis.register_function{function_name='r', callback=function() return redis.call('GET', 'k') end, flags={'no-writes'}}
"""


@pytest.fixture
def units(bench: ServerHarness) -> list[list[list[bytes]]]:
    """Return the replicated commands, unit by unit."""
    noted: list[list[list[bytes]]] = []
    observe_effects(bench.server, lambda unit, *_: noted.append([list(argv) for _index, argv in unit]))
    return noted


def statistics(bench: ServerHarness, name: bytes) -> tuple[int, int, int]:
    """Return the numbers of calls, rejected calls and failed calls."""
    row = bench.server.commands.resolve(name.split(b"|"))
    assert row is not None
    return row.calls, row.rejected_calls, row.failed_calls


def test_nothing_of_lua_exists_before_the_first_script(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask(b"SET", b"k", b"v")
    client.ask(b"FUNCTION", b"LIST")
    client.ask(b"SCRIPT", b"EXISTS", b"0" * 40)

    assert bench.server.scripting._engine is None
    assert bench.server.scripting.functions._engine is None


def test_the_effects_of_a_script_are_one_unit(client: HarnessClient, units: list[list[list[bytes]]]) -> None:
    client.ask(b"EVAL", b"redis.call('SET', 'a', 1) redis.call('GET', 'a') redis.call('INCR', 'a')", b"0")

    assert units == [[[b"SET", b"a", b"1"], [b"INCR", b"a"]]]


def test_what_a_failing_script_has_done_stays_and_is_replicated(
    client: HarnessClient, units: list[list[list[bytes]]]
) -> None:
    reply = client.ask(b"EVAL", b"redis.call('SET', 'a', 1) error('x')", b"0")

    assert reply.startswith(b"-ERR user_script:1: x script: ")
    assert units == [[[b"SET", b"a", b"1"]]]


def test_a_script_in_a_transaction_is_part_of_its_unit(client: HarnessClient, units: list[list[list[bytes]]]) -> None:
    client.pipeline((b"MULTI",), (b"SET", b"a", b"1"), (b"EVAL", b"return redis.call('INCR', 'a')", b"0"), (b"EXEC",))

    assert units == [[[b"SET", b"a", b"1"], [b"INCR", b"a"]]]


@pytest.mark.usefixtures("without_replay")
def test_set_repl_leaves_effects_out(client: HarnessClient, units: list[list[list[bytes]]]) -> None:
    unseen = b"redis.set_repl(redis.REPL_NONE) redis.call('SET','a',1) "
    script = unseen + b"redis.set_repl(redis.REPL_ALL) redis.call('SET','b',2)"

    client.ask(b"EVAL", script, b"0")

    assert units == [[[b"SET", b"b", b"2"]]]


def test_select_in_a_script_is_the_scripts_alone(client: HarnessClient) -> None:
    client.ask(b"EVAL", b"redis.call('SELECT', 3) redis.call('SET', 'k', 'three')", b"0")

    assert client.ask(b"GET", b"k") == b"$-1\r\n"
    client.ask(b"SELECT", b"3")
    assert client.ask(b"GET", b"k") == b"$5\r\nthree\r\n"


def test_time_stands_still_for_a_script(client: HarnessClient, still_time: FakeClock) -> None:
    """Each query advances the clock by 10 ms, but the script always gets the same time."""
    still_time.per_look_ms = 10
    script = b"redis.call('SET', 'k', 'v', 'PX', 1) redis.call('TIME') return redis.call('GET', 'k')"

    assert client.ask(b"EVAL", script, b"0") == b"$1\r\nv\r\n"
    assert client.ask(b"GET", b"k") == b"$-1\r\n"


def test_a_read_only_script_runs_on_a_replica_and_another_does_not(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask(b"SET", b"k", b"v")
    client.ask(b"FUNCTION", b"LOAD", LIBRARY)
    bench.server.replication.state.master_host = "127.0.0.1"
    bench.server.conditions.refresh()
    if not bench.server.replication.state.is_replica:
        pytest.fail("the bench is no replica")

    assert client.ask(b"EVAL", READER, b"0") == b"$1\r\nv\r\n"
    assert client.ask(b"FCALL", b"r", b"0") == b"$1\r\nv\r\n"
    assert client.ask(b"EVAL", b"#!lua\nreturn 1", b"0") == b"-%b\r\n" % READONLY
    assert client.ask(b"FCALL", b"w", b"1", b"a", b"b") == b"-%b\r\n" % READONLY
    assert client.ask(b"EVAL", b"return redis.call('SET', 'k', 1)", b"0").startswith(b"-%b script: " % READONLY)


def test_a_writing_script_wants_its_replicas(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask(b"CONFIG", b"SET", b"min-replicas-to-write", b"1")

    assert client.ask(b"EVAL", b"#!lua\nreturn 1", b"0") == b"-%b\r\n" % NOREPLICAS
    assert client.ask(b"EVAL", READER, b"0") == b"$-1\r\n"
    assert client.ask(b"EVAL", b"return redis.call('SET', 'k', 1)", b"0").startswith(b"-NOREPLICAS")
    assert client.ask(b"EVAL", b"return redis.call('GET', 'k')", b"0") == b"$-1\r\n"


def test_every_call_of_a_script_is_checked_for_what_can_change(bench: ServerHarness, client: HarnessClient) -> None:
    wrong = client.ask(b"EVAL", b"redis.call('GET', 'k') return redis.pcall('GET').err", b"0")
    assert b"Wrong number of args" in wrong

    client.ask(b"ACL", b"SETUSER", b"default", b"resetkeys", b"~a")
    other_key = client.ask(b"EVAL", b"redis.call('GET', 'a') return redis.pcall('GET', 'b').err", b"0")
    assert b"can't access at least one of the keys" in other_key


@pytest.mark.slow
def test_a_script_uses_only_slots_that_the_node_serves(bench: ServerHarness, client: HarnessClient) -> None:
    state = new_state("a" * 40, 1)
    state.add_node(Node("b" * 40, NodeFlags.MASTER, ip="10.0.0.2", port=7001, bus_port=17001))
    for slot in range(16384):
        state.assign_slot(slot, state.myself)
    state.assign_slot(key_slot(b"theirs"), state.nodes["b" * 40])
    state.health = ClusterHealth.OK
    bench.server.cluster = state
    script = b"""
        redis.call('SET', '{a}1', 1) redis.call('SET', '{a}2', 1) redis.call('SET', 'b', 1)
        local single, several = redis.pcall('SET', 'theirs', 1), redis.pcall('MSET', 'a', 1, 'theirs', 1)
        return {single.err, several.err, redis.call('GET', '{a}2')}
    """
    not_local = b"$64\r\nERR Script attempted to access a non local key in a cluster node\r\n"
    assert client.ask(b"EVAL", script, b"0") == b"*3\r\n" + 2 * not_local + b"$1\r\n1\r\n"

    one_slot = b"#!lua\nredis.call('SET', '{a}1', 1) redis.call('SET', '{a}2', 1) return redis.pcall('SET', 'b', 1).err"
    assert b"do not hash to the same slot" in client.ask(b"EVAL", one_slot, b"0")


def test_failures_are_counted_where_they_happen(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask(b"CONFIG", b"RESETSTAT")
    client.ask(b"SET", b"k", b"text")

    client.ask(b"EVAL", b"return redis.call('INCR', 'k')", b"0")
    assert statistics(bench, b"incr") == (1, 0, 1)
    assert statistics(bench, b"eval") == (1, 0, 1)
    assert bench.server.statistics.error_replies == 1

    client.ask(b"EVAL", b"redis.pcall('INCR', 'k') redis.pcall('GET') return 1", b"0")
    assert statistics(bench, b"incr") == (2, 0, 2)
    assert statistics(bench, b"get") == (0, 1, 0)
    assert statistics(bench, b"eval") == (2, 0, 1)
    assert bench.server.statistics.error_replies == 3

    client.ask(b"EVAL", b"return redis.error_reply('MINE x')", b"0")
    assert bench.server.statistics.errors_by_code[b"MINE"] == 1


def test_scripts_do_not_run_scripts(client: HarnessClient) -> None:
    refusal = b"-ERR This Redis command is not allowed from script"
    assert client.ask(b"EVAL", b"return redis.call('EVAL', 'return 1', 0)", b"0").startswith(refusal)

    client.ask(b"DEBUG", b"SET-DISABLE-DENY-SCRIPTS", b"1")
    reply = client.ask(b"EVAL", b"return redis.call('EVAL', 'return 1', 0)", b"0")
    client.ask(b"DEBUG", b"SET-DISABLE-DENY-SCRIPTS", b"0")

    assert reply.startswith(b"-ERR ")
    assert client.ask(b"EVAL", b"return 1", b"0") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "reply"),
    [
        ("flags=redis", b"nonexistent global variable '1'"),
        ("flags={redis.log}", b"unknown flag given"),
        ("flags=redis.log", b"must be a table representing function flags"),
        ("description=redis.log", b"must be a string"),
        ("[redis.log]=1", b"named argument key given to redis.register_function is not a string"),
        ("callback=redis.log", b"$3\r\nlib\r\n"),
    ],
)
def test_named_arguments_that_belong_to_the_server(client: HarnessClient, arguments: str, reply: bytes) -> None:
    code = f"#!lua name=lib\nredis.register_function{{function_name='f', callback=function() end, {arguments}}}"
    assert reply in client.ask("FUNCTION", "LOAD", code)


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["'nan'", "'inf'", "'1e400'", "0/0", "2^63", "'0x4'"])
def test_replication_flags_out_of_range_are_refused(client: HarnessClient, flags: str) -> None:
    assert b"Invalid replication flags" in client.ask("EVAL", f"redis.set_repl({flags})", 0)


def test_a_library_that_fails_changes_nothing(client: HarnessClient) -> None:
    client.ask(b"FUNCTION", b"LOAD", LIBRARY)
    before = client.ask(b"FUNCTION", b"LIST", b"WITHCODE")

    for code in (b"#!lua name=lib\nredis.register_function('w2', function() end) error('x')", b"#!lua name=lib\nx y"):
        assert client.ask(b"FUNCTION", b"LOAD", b"REPLACE", code).startswith(b"-ERR Error ")
    assert client.ask(b"FUNCTION", b"LOAD", b"#!lua name=b\nredis.register_function('W', function() end)") == (
        b"-ERR Function W already exists\r\n"
    )

    assert client.ask(b"FUNCTION", b"LIST", b"WITHCODE") == before
    assert client.ask(b"FCALL", b"W", b"1", b"a", b"b") == b"+OK\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("callback", "reply"),
    [
        ("redis.log", b"-ERR First argument must be a number (log level).\r\n"),
        ("redis.register_function", b"-ERR redis.register_function can only be called on FUNCTION LOAD command\r\n"),
    ],
)
def test_a_registered_function_of_the_server_reports_its_error(
    client: HarnessClient, callback: str, reply: bytes
) -> None:
    client.ask("FUNCTION", "LOAD", f"#!lua name=lib\nredis.register_function('f', {callback})")

    assert client.ask("FCALL", "f", 0) == reply


def test_restoring_replaces_all_or_nothing(client: HarnessClient) -> None:
    client.ask(b"FUNCTION", b"LOAD", LIBRARY)
    dumped = client.ask(b"FUNCTION", b"DUMP")
    payload = dumped[dumped.index(b"\r\n") + 2 : -2]
    client.ask(b"FUNCTION", b"DELETE", b"lib")
    client.ask(b"FUNCTION", b"LOAD", b"#!lua name=other\nredis.register_function('w', function() return 7 end)")

    assert client.ask(b"FUNCTION", b"RESTORE", payload, b"REPLACE") == b"-ERR Function w already exists\r\n"
    assert client.ask(b"FCALL", b"w", b"0") == b":7\r\n"
    assert client.ask(b"FUNCTION", b"RESTORE", payload, b"FLUSH") == b"+OK\r\n"
    assert client.ask(b"FCALL", b"w", b"1", b"a", b"b") == b"+OK\r\n"
    damaged = payload[:-1] + bytes((payload[-1] ^ 1,))
    assert client.ask(b"FUNCTION", b"RESTORE", damaged) == b"-ERR DUMP payload version or checksum are wrong\r\n"


@pytest.mark.slow
def test_flushing_scripts_frees_their_memory_and_keeps_the_interpreter(
    bench: ServerHarness, client: HarnessClient
) -> None:
    """A new interpreter would block the server for some ten milliseconds."""
    client.ask("EVAL", "return 1", 0)
    scripting = bench.server.scripting
    engine, idle_bytes = scripting.engine, scripting.eval_bytes()
    for number in range(100):
        client.ask("SCRIPT", "LOAD", f"return '{'x' * 20_000}{number}'")
    client.ask("EVAL", "return 1", 1, "x" * 1_000_000, "y" * 1_000_000)
    assert scripting.eval_bytes() > idle_bytes + 3_000_000
    client.ask("SCRIPT", "FLUSH")
    assert scripting.eval_bytes() < idle_bytes + 100_000
    assert scripting.engine is engine


def test_flushing_scripts_forgets_them(client: HarnessClient) -> None:
    sha = client.ask(b"SCRIPT", b"LOAD", b"return 5")[5:-2]
    assert client.ask(b"EVALSHA", sha.upper(), b"0") == b":5\r\n"

    client.ask(b"SCRIPT", b"FLUSH")

    assert client.ask(b"EVALSHA", sha, b"0").startswith(b"-NOSCRIPT ")
    assert client.ask(b"EVAL", b"return 5", b"0") == b":5\r\n"
    assert client.ask(b"EVALSHA", sha, b"0") == b":5\r\n"


@pytest.mark.slow
def test_info_shows_the_memory_that_lua_has_in_use(client: HarnessClient) -> None:
    def used_bytes(field: str) -> int:
        return int(parse_info(client.ask("INFO", "memory"))[field])

    client.pipeline(*1000 * [("EVAL", "return {}", 0)])
    assert used_bytes("used_memory_lua") < 70_000
    for number in range(300):
        code = f"#!lua name=l{number}\nredis.register_function('f{number}', function() return 1 end)"
        client.ask("FUNCTION", "LOAD", code)
    assert used_bytes("used_memory_vm_functions") > 70_000
    client.ask("FUNCTION", "FLUSH")
    assert used_bytes("used_memory_vm_functions") < 50_000


def test_cached_scripts_do_not_make_every_info_collect_garbage(client: HarnessClient) -> None:
    def used_after_script() -> int:
        client.ask("EVAL", "return {}", 0)
        return int(parse_info(client.ask("INFO", "memory"))["used_memory_lua"])

    client.ask("SCRIPT", "LOAD", f"return '{'x' * 100_000}'")
    sizes = [used_after_script() for _ in range(4)]
    assert sizes == sorted(set(sizes))


@pytest.mark.usefixtures("without_replay")
@pytest.mark.slow
def test_loading_many_libraries_leaves_little_garbage(bench: ServerHarness) -> None:
    store, most_bytes = bench.server.scripting.functions, 0
    for number in range(4000):
        code = b"#!lua name=l%d\nredis.register_function('f%d', function() return 1 end)" % (number, number)
        store.load(code, replace=False)
        most_bytes = max(most_bytes, store.used_bytes())
    store.engine.free_unused()
    assert most_bytes < 1.3 * store.used_bytes()


@pytest.mark.slow
def test_script_flush_frees_the_buffers_of_lua(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask("EVAL", "local t = {} for i = 1, 50000 do t[i] = 'x' .. i end return #(string.rep('x', 4e6) .. 'y')", 0)
    client.ask("SCRIPT", "FLUSH")
    assert bench.server.scripting.eval_bytes() < 100_000
