"""Tests of variadic functions with many named parameters, which must run without CVE-2014-5461."""

from __future__ import annotations

import pytest
from lupa import lua51

from cluster.base.settings import Settings
from cluster.store.scripting.engine import CompileError, LuaEngine
from cluster.store.scripting.varargs import safe_bytecode
from tests.store.scripting.test_script_sandbox import FakeHost, message, value


@pytest.fixture(scope="module")
def lua() -> LuaEngine:
    return LuaEngine(FakeHost(), settings=Settings())


def names(count: int, prefix: str = "p") -> str:
    return ", ".join(f"{prefix}{number}" for number in range(count))


SHOW = """
local function show(...)
    local texts = {select('#', ...)}
    for i = 1, select('#', ...) do texts[i + 1] = tostring((select(i, ...))) end
    return table.concat(texts, ' ')
end
"""
BODIES = {
    "all": "return a, b, c, d, ...",
    "none": "local x = 1, ... return x, d",
    "one": "return (...), d",
    "several": "local x, y, z = ... return a, z, y, x",
    "to a parameter": "b = ... return a, b, c, d",
    "to a local below others": "local x, y, z = 1, 2, 3 x = ... return x, y, z",
    "multiple assignment": "local t = {} t[show(1)], a = 7, ... return t['1 1'], a, b",
    "operand": "return a and ... or d, ... == 5, not ...",
    "table": "local t = {d, ...} return #t > 1, t[1], t[2], t[4]",
    "tail call": "return show(d, ...)",
    "arg": "return d, arg.n, arg[1], arg[3]",
    "arg is nil beside dots": "return arg, ...",
    "loop at the start": "repeat a = (a or 0) + 1 + select('#', ...) until a > 20 return a",
    "for": "local s = '' for i = 1, 3 do if i == 2 then s = s .. show(...) else s = s .. i end end return s",
    "break": "for k in pairs({...}) do a = show(...) if k then break end a = ... end return a",
    "upvalues": "local function g() d = 'set' return a end return g(), d, ...",
    "nested": "return (function(e, f, g, h, i, ...) return a, e, i, ... end)(0, d, c, ...)",
    "strings and comments": "return [==[ ... end ]] ]==], '...' --[[ ... ]], ... -- ...",
    "parenthesis in the next line": "local x = ...\n(show)() return x",
    "error": "local x = ...\nreturn x.y.z",
    "error about a parameter": "local x = ...\nreturn d.y.z",
    "error about dots": "return (...)()",
    "error for the caller": "local x = ... error('wrong', 2)",
    "table with 26,000 items": "local t = {" + "1," * 26_000 + "...} return t[26000], t[26001], ...",
    "all 200 variables": f"local {names(195)} = ... p194 = ... return p0, p1, p194, ...",
}


@pytest.mark.parametrize("body", BODIES.values(), ids=BODIES)
def test_a_function_behaves_as_in_plain_lua(lua: LuaEngine, body: str) -> None:
    script = f"""{SHOW}
        local function f(a, -- first, ...)
            b, --[[ ) ]] c,
            d, ...)
            {body}
        end
        local function try(...) return show(pcall(function(...) return show(f(...)) end, ...)) end
        return table.concat({{try(), try(1, 2), try(1, 2, 3, 4), try(1, 2, 3, 4, 5), try(1, nil, 3, 4, 5, nil, 7, nil)}}, '|')
    """  # noqa: E501
    # Four missing arguments fit into the spare space of the stack, so this is safe in plain Lua.
    expected = lua51.LuaRuntime(encoding=None).execute(script.encode(), name="@user_script")
    assert value(lua, script) == expected


METHOD = "local t = {n = 1} function t:f(a, b, c, ...) return self.n + c + select(2, ...) end return t:f(0, 0, 2, 0, 4)"


@pytest.mark.parametrize(
    "script",
    [
        METHOD,
        f"return loadstring([[{METHOD}]])()",
        f"return load(coroutine.wrap(function() coroutine.yield([[{METHOD}]]) end))()",
    ],
)
def test_a_method_runs_however_it_is_compiled(lua: LuaEngine, script: str) -> None:
    assert value(lua, script) == 7


def test_rewritten_code_stays_in_the_sandbox(lua: LuaEngine) -> None:
    source = "local function f(a, b, c, d, ...) leaked = ... end f()"
    assert b"readonly table" in message(lua, f"loadstring('{source}')()")
    assert b"readonly table" in message(lua, "_G['(select)'] = error")
    assert (
        value(lua, "for name in pairs(_G) do if name:find('%W') and not name:find('_') then return name end end")
        is None
    )


def test_the_body_of_a_library_can_call_such_a_function(client) -> None:
    code = """#!lua name=queue
        local function last(a, b, c, d, ...) return ... end
        redis.register_function(last(1, 2, 3, 4, 'put', function(keys, args) return {last(unpack(args))} end))
    """
    assert client.ask("FUNCTION", "LOAD", code) == b"$5\r\nqueue\r\n"
    dump = client.ask("FUNCTION", "DUMP").partition(b"\r\n")[2][:-2]
    assert client.ask("FUNCTION", "RESTORE", dump, "FLUSH") == b"+OK\r\n"
    assert client.ask("FCALL", "put", 0, *"abcde") == b"*1\r\n$1\r\ne\r\n"
    assert code.encode() in client.ask("FUNCTION", "LIST", "WITHCODE")


def stack_growth(lua: LuaEngine, parameters: str, body: str) -> float:
    """Return the kilobytes by which the small stack of a new coroutine grows for a call without arguments."""
    script = f"""
        local thread = coroutine.create(function({parameters}) {body} end)
        collectgarbage() collectgarbage('stop')
        local before = collectgarbage('count')
        coroutine.resume(thread)
        local grown = collectgarbage('count') - before
        collectgarbage('restart')
        return grown
    """
    return value(lua, script)


def test_lua_reserves_the_stack_twice_for_a_function_with_arg(lua: LuaEngine) -> None:
    """Such a function is not rewritten, so it needs room for the missing arguments and for its frame."""
    assert stack_growth(lua, f"{names(190)}, ...", "return arg") > 2 * stack_growth(lua, names(190), "")


@pytest.mark.parametrize("maker", ["(function() {} end)()", "loadstring([[{}]])()"])
def test_lua_has_no_missing_arguments_to_push_for_a_rewritten_function(lua: LuaEngine, maker: str) -> None:
    source = f"return function({names(190)}, ...) return ... end"
    dumped = value(lua, f"return string.dump({maker.format(source)})")
    parameter_count = dumped[dumped.index(bytes([1, 0, 0, 0, 1, 0, 0, 0])) + 9]  # Behind its lines and upvalues.
    assert parameter_count == 0


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        (f"local {names(195)} a = ... return {names(49)}", "function or expression too complex"),
        pytest.param("while a do " + "a = ... " * 27_000 + "end", "control structure too long", marks=pytest.mark.slow),
    ],
    ids=["registers", "jump"],
)
def test_a_function_that_would_exceed_a_limit_of_lua_is_refused(lua: LuaEngine, body: str, problem: str) -> None:
    source = f"\nreturn function(a, b, c, d, ...) {body} end"
    with pytest.raises(CompileError, match=f"user_script:2: {problem}"):
        lua.compile(source.encode(), "@user_script")
    assert value(lua, f"return select(2, loadstring([[\n{source}]], '=x'))") == f"x:2: {problem}".encode()


@pytest.mark.parametrize(
    ("parameters", "is_rewritten"), [("a, b, c, ...", False), ("a, b, c, d, ...", True), ("...", False)]
)
def test_only_functions_with_many_parameters_are_rewritten(parameters: str, is_rewritten: bool) -> None:
    runtime = lua51.LuaRuntime(encoding=None)
    chunk = runtime.compile(f"return function() return function({parameters}) return ... end end".encode())
    assert (safe_bytecode(runtime.eval(b"string.dump")(chunk)) is not None) == is_rewritten


def test_bytecode_of_another_machine_is_not_read() -> None:
    assert safe_bytecode(b"\x1bLua of another machine") is None
