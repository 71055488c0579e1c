"""Tests of the script sandbox: no access to Python, the machine or other scripts, and limited memory and stack."""

from __future__ import annotations

from collections.abc import Iterator
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest

from cluster.base.native import script_calls
from cluster.base.settings import Settings
from cluster.store.scripting import engine as engine_module
from cluster.store.scripting.conversion import ScriptFailure
from cluster.store.scripting.engine import CompileError, Failed, FailedWithoutTable, LuaEngine, Outcome, Reply
from tests.support import c_modules

PLAIN = SimpleNamespace(IS_COMPILED=False)


class FakeHost:
    """A fake server with three commands for scripts."""

    def __init__(self) -> None:
        self.is_running = True
        self.calls: list[list[bytes]] = []
        self.interrupts = 0
        self.ending_after: int | None = None
        self.logged: list[bytes] = []
        self.broken = False
        self.reply = b"+OK\r\n"

    def call(self, argv: list[bytes]) -> bytes:
        self.calls.append(argv)
        if self.broken:
            raise RuntimeError("a bug of ours")
        if argv[0] == b"BAD":
            raise ScriptFailure(b"ERR bad", is_counted=True)
        if argv[0] == b"BIG":
            return b"$%d\r\n%b\r\n" % (int(argv[1]), b"x" * int(argv[1]))
        return self.reply

    def protocols(self) -> tuple[int, int]:
        return 2, 2

    def set_protocol(self, version: int) -> None:
        pass

    def set_replication(self, targets: int) -> None:
        pass

    def may_run(self, argv: list[bytes]) -> bool | None:
        return True

    def log(self, level: int, text: bytes) -> None:
        self.logged.append(text)

    def count_error(self, message: bytes) -> None:
        pass

    def note_error(self) -> None:
        pass

    def interrupt(self) -> int | None:
        self.interrupts += 1
        return 1 if self.ending_after is not None and self.interrupts > self.ending_after else None

    def report_exception(self) -> None:
        pass


@pytest.fixture(scope="module")
def compiled() -> ModuleType:
    return c_modules.compiled_kernel()


@pytest.fixture(params=["in Python", "in C"])
def kernel(request: pytest.FixtureRequest) -> object:
    """The kernel: only that of the compiled build runs redis.call."""
    return request.getfixturevalue("compiled") if request.param == "in C" else PLAIN


@pytest.fixture
def host(kernel: object, monkeypatch: pytest.MonkeyPatch) -> FakeHost:
    monkeypatch.setattr(script_calls, "kernel", kernel)
    return FakeHost()


@pytest.fixture
def lua(host: FakeHost) -> Iterator[LuaEngine]:
    yield LuaEngine(host, settings=Settings())


def run(lua: LuaEngine, body: str, *arguments: bytes) -> Outcome:
    return lua.run(lua.compile(body.encode("latin-1"), "@user_script"), 0, list(arguments))


def value(lua: LuaEngine, body: str) -> Any:
    outcome = run(lua, body)
    assert not isinstance(outcome, (Reply, Failed, FailedWithoutTable)), outcome
    return outcome


def message(lua: LuaEngine, body: str) -> bytes:
    outcome = run(lua, body)
    assert isinstance(outcome, Failed), outcome
    assert outcome.message is not None
    return outcome.message


@pytest.mark.ci
@pytest.mark.parametrize(("keys", "arguments"), [(0, 0), (0, 2), (1, 0), (1, 2), (3, 0), (2, 2), (1, 300), (300, 0)])
def test_a_script_gets_its_keys_and_arguments(lua: LuaEngine, keys: int, arguments: int) -> None:
    words = [b"%d" % number for number in range(keys + arguments)]
    script = lua.compile(b"return table.concat(KEYS, ',') .. '|' .. table.concat(ARGV, ',')", "@user_script")

    assert lua.run(script, keys, words) == b",".join(words[:keys]) + b"|" + b",".join(words[keys:])


RESULTS = [
    "", "nil", "true", "false", "-0", "3.7", "2^63", "-2^63", "1/0", "'a\\0'", "type", "{}", "redis", "{redis, bit}",
    "{1, -1, 0, -0.5, 3.99, -2^53, 2^62, -2^62}", "{2^63, -2^63, 1e300, 0/0}", "{'', 'a\\r\\n', {{}, {1, 'b'}}}",
    "{1, nil, 3}", "{[1] = 1, [3] = 3}", "{[2] = 2, [1] = 1}", "{1, x = 2}", "{1, false, true}", "{1, type}",
    "{ok = ''}", "{ok = 'a\\nb'}", "{ok = 'a\\0b'}", "{ok = 1}", "{ok = 'A', 1}", "{okay = 'A'}", "{{ok = 'A'}, 2}",
    "{err = 'E'}", "{1, {err = 'E'}}", "{double = 1.5}", "{ok = 'A'}", "setmetatable({1}, {__index = {2, 3}})",
    "{string.rep('x', 9000), 1}", "{{{{{{{{{{{{{{{{{{{{1}}}}}}}}}}}}}}}}}}}}", "error('x')", "error({})", "error()",
]  # fmt: skip


@pytest.mark.ci
def test_c_returns_the_same_results_as_lupa(compiled: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    outcomes = []
    for kernel in (PLAIN, compiled):
        monkeypatch.setattr(script_calls, "kernel", kernel)
        lua = LuaEngine(FakeHost(), settings=Settings())
        if kernel is compiled:
            monkeypatch.setattr(lua, "_run_through_lupa", None)
        outcomes.append({result: run(lua, f"return {result}") for result in RESULTS})

    assert outcomes[0] == outcomes[1]


@pytest.mark.ci
def test_a_script_is_found_after_a_collection_and_freed_with_its_last_reference(lua: LuaEngine) -> None:
    kept = lua.compile(b"return 1", "@user_script")
    assert lua.run(kept, 0, []) == 1
    assert value(lua, f"return #'{'x' * 1_000_000}'") == 1_000_000
    lua.free_unused()

    assert lua.run(kept, 0, []) == 1
    lua.free_unused()  # The sandbox refers to the script that ran last.
    assert lua.used_bytes() < 500_000


@pytest.mark.ci
def test_each_reply_has_the_protocol_of_its_client(host: FakeHost, monkeypatch: pytest.MonkeyPatch) -> None:
    versions = [(3, 2), (2, 2)]
    monkeypatch.setattr(host, "protocols", versions.pop)
    lua = LuaEngine(host, settings=Settings())

    assert run(lua, "return {false, false}") == Reply(b"*2\r\n$-1\r\n$-1\r\n")
    assert run(lua, "return {false, false}") == Reply(b"*2\r\n_\r\n_\r\n")


# Python ---------------------------------------------------------------------------------------------------------

SEARCH = """
local seen, found = {}, {}
local function visit(value, path, depth)
    local kind = type(value)
    if kind == 'userdata' and value ~= cjson.null then found[#found + 1] = path end
    if kind ~= 'table' or seen[value] or depth > 8 then return end
    seen[value] = true
    for key, item in pairs(value) do
        visit(key, path .. '.key', depth + 1)
        visit(item, path .. '.' .. tostring(key), depth + 1)
    end
    local metatable = getmetatable(value)
    if metatable then visit(metatable, path .. '.metatable', depth + 1) end
end
visit(_G, '_G', 0)
visit(getmetatable(''), 'strings', 0)
return table.concat(found, ' ')
"""


@pytest.mark.ci
def test_no_value_that_can_be_reached_is_an_object_of_python(lua: LuaEngine) -> None:
    assert value(lua, SEARCH) == b""


@pytest.mark.ci
@pytest.mark.parametrize(
    "name",
    [
        *("python", "lupa", "eval", "io", "os", "debug", "package", "require", "module", "dofile", "loadfile", "print"),
        *("getfenv", "setfenv", "newproxy"),
    ],
)
def test_what_leads_out_of_the_sandbox_is_not_there(lua: LuaEngine, name: str) -> None:
    assert b"nonexistent global variable" in message(lua, f"return {name}")
    assert value(lua, f"return rawget(_G, '{name}')") is None


@pytest.mark.ci
@pytest.mark.parametrize(
    "catch",
    [
        "local _, e = pcall(redis.call, 'BAD') return type(e)",
        "local _, e = pcall(function() redis.call('BAD') end) return type(e)",
        "local _, e = xpcall(function() redis.call('BAD') end, function(e) return e end) return type(e)",
        "local _, e = xpcall(function() redis.call('BAD') end, 5) return type(e)",
        "local _, e = coroutine.resume(coroutine.create(function() redis.call('BAD') end)) return type(e)",
        "local _, e = pcall(coroutine.wrap(function() redis.call('BAD') end)) return type(e)",
        "local _, e = load(function() redis.call('BAD') end) return type(e)",
        "local _, e = pcall(string.gsub, 'a', 'a', function() redis.call('BAD') end) return type(e)",
        "local _, e = pcall(table.sort, {2, 1, 3}, function() redis.call('BAD') end) return type(e)",
        "local t = setmetatable({}, {__index = function() redis.call('BAD') end}) "
        "local _, e = pcall(function() return t.x end) return type(e)",
        "local _, e = pcall(redis.sha1hex) return type(e)",
        "local _, e = pcall(redis.log) return type(e)",
        "return type(redis.pcall('BAD'))",
    ],
)  # fmt: skip
def test_an_error_of_the_server_is_never_caught_as_an_object(lua: LuaEngine, catch: str) -> None:
    assert value(lua, catch) in (b"string", b"table")


@pytest.mark.ci
def test_a_bug_of_ours_is_an_error_of_the_script(lua: LuaEngine, host: FakeHost) -> None:
    host.broken = True

    assert message(lua, "redis.call('ANY')") == b"ERR internal error, see the server's log"
    assert value(lua, "return select(2, pcall(redis.call, 'ANY'))") == b"ERR internal error, see the server's log"


@pytest.mark.ci
def test_bytecode_is_not_loaded(lua: LuaEngine) -> None:
    code = "loadstring(string.dump(function() return 1 end))"

    assert value(lua, f"return {code}") is None
    with pytest.raises(CompileError):
        lua.compile(value(lua, "return string.dump(function() return 1 end)"), "@user_script")


# Other scripts --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "attempt",
    [
        "x = 1", "_G.x = 1", "rawset(_G, 'x', 1)", "redis.call = 1", "redis.x = 1", "rawset(redis, 'x', 1)",
        "string.rep = 1", "table.insert(redis, 1)", "table.insert(_G, 1)",
        "setmetatable(_G, {})",
        "setmetatable(redis, {})", "getmetatable(_G).__index = 1", "getmetatable('').__index = 1", "cjson.null = 1",
        "getmetatable('').__index.rep = 1", "math.random = 1", "coroutine.wrap = 1", "_G._G.x = 1", "KEYS = 1",
        "bit.x = 1", "for _, t in pairs(_G) do if type(t) == 'table' then t.x = 1 end end",
    ],
)  # fmt: skip
@pytest.mark.slow
def test_nothing_shared_can_be_changed(lua: LuaEngine, attempt: str) -> None:
    before = value(
        lua, "local n = 0 for _ in pairs(_G) do n = n + 1 end for _ in pairs(redis) do n = n + 1 end return n"
    )

    assert b"Attempt to modify a readonly table" in message(lua, attempt)
    assert before == value(
        lua, "local n = 0 for _ in pairs(_G) do n = n + 1 end for _ in pairs(redis) do n = n + 1 end return n"
    )
    assert value(lua, "return ('x'):rep(3)") == b"xxx"


@pytest.mark.ci
def test_collection_goes_on_after_a_script_that_stopped_it(lua: LuaEngine) -> None:
    run(lua, "collectgarbage('stop')")
    run(lua, "for i = 1, 20000 do local t = {i, i, i, i} end")

    assert lua.used_bytes() < 2_000_000


# Ends -----------------------------------------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize(
    "body",
    [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do pcall(error) end",
        "coroutine.wrap(function() while true do end end)()",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "while true do coroutine.resume(coroutine.create(function() pcall(function() while true do end end) end)) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "local t = setmetatable({}, {__index = function() while true do end end}) return t.x",
        "while true do pcall(redis.call, 'ANY') end",
    ],
)
def test_every_loop_can_be_ended(lua: LuaEngine, host: FakeHost, body: str) -> None:
    host.ending_after = 2

    assert b"Script killed by user" in message(lua, body)

    host.ending_after = None
    assert value(lua, "return 1") == 1


@pytest.mark.ci
def test_a_reply_without_end_can_be_ended(lua: LuaEngine, host: FakeHost) -> None:
    host.ending_after = 5

    assert isinstance(run(lua, "local a = {} a[1] = a a[2] = a return a"), Failed)

    host.ending_after = None
    assert value(lua, "return 1") == 1


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch, host: FakeHost) -> LuaEngine:
    """Return an interpreter with a limit of 16 MB."""
    monkeypatch.setattr(engine_module, "MEMORY_MAX_BYTES", 16 << 20)
    return LuaEngine(host, settings=Settings())


FILL = "local t = {} pcall(function() while true do t[#t + 1] = {1, 2, 3, 4, 5, 6, 7, 8} end end) "
BRIM = FILL + "pcall(function() while true do t[#t + 1] = {} end end) "


@pytest.mark.parametrize(
    "body",
    [
        "local t = {} while true do t[#t + 1] = {1, 2, 3, 4} end",
        "local s = 'x' while true do s = s .. s end",
        "return #string.rep('x', 2^30)",
        BRIM + "redis.call({}) return 1",
        BRIM + "while true do pcall(redis.call, 'BAD') end",
        BRIM + "local u = {} for i = 1, 100 do u[i] = t end while true do redis.pcall(unpack(u)) end",
        FILL + "while true do redis.call('BIG', 1000000) end",
        "local t = {} while true do t[#t + 1] = redis.call('BIG', 100000 + #t) end",
        "local t = {} for i = 1, 40000 do t[i] = 'abcdefghijklmnopqrstuvwxyz' .. i end return {t, t, t, t, t, t, t, t}",
        BRIM + "return redis.error_reply('x')",
        BRIM + "redis.log(redis.LOG_WARNING, 'x') return redis.sha1hex('x')",
    ],
)
@pytest.mark.slow
def test_a_script_that_uses_up_its_memory_fails_and_nothing_else_does(small: LuaEngine, body: str) -> None:
    outcome = run(small, body)

    assert isinstance(outcome, Failed | FailedWithoutTable), outcome
    assert outcome.message is not None
    assert b"not enough memory" in outcome.message
    assert value(small, "return 'alive'") == b"alive"


@pytest.mark.ci
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("local function f() return f() + 1 end return f()", b"stack overflow"),
        ("local function f() return pcall(f) end return tostring(f())", b"C stack overflow"),
        ("local function f() pcall(f) return f() end f()", b"C stack overflow"),
        (
            "local depth = 0 local t = setmetatable({}, {__index = function(t, k) depth = depth + 1 "
            "if depth > 190 then while true do end end return t[k] end}) "
            "xpcall(function() return t.x end, function() while true do end end)",
            b"",
        ),
        ("local function f() coroutine.resume(coroutine.create(f)) return f() end f()", b"C stack overflow"),
        ("return string.find(('a'):rep(300000), ('a?'):rep(100000))", b"pattern too complex"),
        ("return string.gsub(('a'):rep(300000), ('a-'):rep(100000), '')", b"pattern too complex"),
        ("return ('x'):match(('.*'):rep(100000))", b"pattern too complex"),
        ("return " + "(" * 300 + "1" + ")" * 300, b"too many syntax levels"),
        ("return unpack({}, 1, 1e8)", b"too many results to unpack"),
        ("local t = {} for i = 1, 300 do t = {t} end return cjson.encode(t)", None),
        ("return string.format('%999999d', 1)", b"invalid format"),
    ],
)
def test_deep_and_large_things_do_not_overflow_the_c_stack(
    lua: LuaEngine, host: FakeHost, body: str, expected: bytes | None
) -> None:
    host.ending_after = 200
    try:
        outcome = run(lua, body)
    except CompileError as problem:
        assert expected is not None
        assert expected in problem.message
        return

    if expected is not None:
        assert isinstance(outcome, Failed)
        assert expected in (outcome.message or b"")


@pytest.mark.ci
def test_a_reply_that_is_too_deep_says_so(lua: LuaEngine) -> None:
    outcome = run(lua, "local a = {} local b = {a} a[1] = b return a")

    assert isinstance(outcome, Reply)
    assert outcome.encoded.endswith(b"*1\r\n-ERR reached lua stack limit\r\n")


@pytest.mark.ci
def test_as_many_arguments_as_a_script_can_pass(lua: LuaEngine, host: FakeHost) -> None:
    run(lua, "local t = {} for i = 1, 7999 do t[i] = i end redis.call('PUSH', 'l', unpack(t))")

    assert host.calls == [[b"PUSH", b"l", *[b"%d" % n for n in range(1, 8000)]]]


@pytest.mark.ci
@pytest.mark.parametrize("bounds", ["0, 2^31-1", "-2^31, 2^31-1", "1, 1e9", "-5, '2147483647'", "0.5, 2^31-0.5"])
def test_a_range_beyond_32_bits_is_refused(lua: LuaEngine, bounds: str) -> None:
    """Lua's own check overflows. Without ours, the values would overwrite other memory."""
    assert b"too many results to unpack" in message(lua, f"return unpack({{}}, {bounds})")


@pytest.mark.ci
@pytest.mark.parametrize(("bounds", "expected"), [("nil", b"abc"), ("2", b"bc"), ("nil, '2'", b"ab"), ("2.5, 2", b"b")])
def test_unpack_converts_its_bounds(lua: LuaEngine, bounds: str, expected: bytes) -> None:
    assert value(lua, f"return table.concat({{unpack({{'a', 'b', 'c'}}, {bounds})}})") == expected


@pytest.mark.ci
def test_a_long_pattern_with_few_quantifiers_matches(lua: LuaEngine) -> None:
    assert value(lua, "local s = ('ab'):rep(50000) return select(2, ('xx' .. s):find('^x*' .. s))") == 100_002


@pytest.mark.ci
def test_a_function_is_refused_if_no_memory_is_left_to_check_it(
    lua: LuaEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lua, "_is_full", lambda: True)
    assert value(lua, "return select(2, loadstring('return 1'))") == b"not enough memory"


@pytest.mark.ci
def test_load_reads_all_pieces_before_it_parses(lua: LuaEngine) -> None:
    """CVE-2025-49844. A parser that called the reader itself would stop at the syntax error in the first piece."""
    body = "local n = 0 local _, e = load(function() n = n + 1 return ({') ', 'a', 'b'})[n] end) return n .. ' ' .. e"
    assert value(lua, body) == b"4 (load):1: unexpected symbol near ')'"


@pytest.mark.ci
@pytest.mark.parametrize(
    ("pieces", "name", "expected"),
    [
        ("'return ', 1, 2", "nil", 12),
        ("'return 1', '', '2'", "nil", 1),
        ("'', 'return 1'", "nil", 1),
        ("'return 1', false", "nil", b"reader function must return a string"),
        ("')'", r"'=name\0rest'", b"name:1: unexpected symbol near ')'"),
        ("')'", "5", b"[string \"5\"]:1: unexpected symbol near ')'"),
    ],
)
def test_pieces_and_chunk_names_of_load(lua: LuaEngine, pieces: str, name: str, expected: object) -> None:
    reader = f"function() n = n + 1 return ({{{pieces}}})[n] end"
    assert value(lua, f"local n = 0 local f, e = load({reader}, {name}) return e or f()") == expected


@pytest.mark.ci
def test_an_endless_reader_stops_near_the_memory_limit(small: LuaEngine) -> None:
    body = (
        "local n, mb = 0, (' '):rep(2 ^ 20) local _, e = load(function() n = n + 1 return mb end) return n .. ' ' .. e"
    )
    megabytes, error = value(small, body).split(b" ", 1)
    assert error == b"not enough memory"
    assert int(megabytes) <= 32


@pytest.mark.ci
@pytest.mark.parametrize("option", ["setpause", r"setpause\0"])
def test_garbage_collector_settings_end_with_the_script(lua: LuaEngine, option: str) -> None:
    run(lua, f"collectgarbage('{option}', 300)")
    assert value(lua, "return collectgarbage('setpause', 200)") == 200


# Calls in C ---------------------------------------------------------------------------------------------------------

REPLIES = [
    *(b"+OK\r\n", b"+\r\n", b":0\r\n", b":-5\r\n", b":9223372036854775807\r\n", b":-9223372036854775808\r\n"),
    *(
        b"$-1\r\n",
        b"$0\r\n\r\n",
        b"$3\r\n\r\n0\r\n",
        *(b"$%d\r\n%b\r\n" % (size, b"a" * size) for size in (4087, 4088)),
    ),
    *(b"*1\r\n" * depth + b":1\r\n" for depth in range(6)),
    *(b"*3\r\n$-1\r\n+OK\r\n*-1\r\n", b"*2\r\n*1\r\n:1\r\n#t\r\n", b"*2\r\n:1\r\n-ERR no\r\n"),
    *(b"*0\r\n", b"*-1\r\n", b"*2\r\n:1\r\n$1\r\na\r\n", b"_\r\n", b"#t\r\n", b",1.5\r\n", b"-ERR no\r\n"),
]
ARGUMENTS = [
    "'SET', 'key', 'value'",
    "'', 'a\\0b', ('x'):rep(64), ('x'):rep(65)",
    "0, -0, 1, -1, 12345678901",
    "1e16, -1e16, 1e17, -1e17",
    "0.5, 0.1, 1e-7, -1e300, 2^53, 2^53 + 0.5, 2^62, 2^63, 2^64, 1/0, -1/0",
    "0/0",
    "",
    "nil",
    "true",
    "'a', {}",
    "('x'):rep(64, ','):byte(1, 64)",
    "('x'):rep(65, ','):byte(1, 65)",
]


@pytest.mark.ci
@pytest.mark.parametrize("function", ["call", "pcall"])
def test_calls_in_c_do_the_same_as_in_python(
    compiled: ModuleType, monkeypatch: pytest.MonkeyPatch, function: str
) -> None:
    seen = []
    for kernel in (PLAIN, compiled):
        monkeypatch.setattr(script_calls, "kernel", kernel)
        host = FakeHost()
        lua = LuaEngine(host, settings=Settings())
        outcomes = [run(lua, f"return {{redis.{function}({arguments})}}") for arguments in ARGUMENTS]
        for reply in REPLIES:
            host.reply = reply
            outcomes.append(run(lua, f"local value = redis.{function}('GET', 'key') return {{type(value), value}}"))
        seen.append((outcomes, host.calls))

    assert seen[0] == seen[1]


@pytest.mark.ci
def test_simple_calls_run_in_c(compiled: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(script_calls, "kernel", compiled)
    host = FakeHost()
    lua = LuaEngine(host, settings=Settings())
    monkeypatch.setattr(LuaEngine, "_perform", None)

    assert value(lua, "return redis.call('SET', 'key', 5).ok") == b"OK"
    assert host.calls == [[b"SET", b"key", b"5"]]
    assert b"internal error" in message(lua, "return redis.call('SET', 'key', 0/0)")
