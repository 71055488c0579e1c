"""The fast paths of cmsgpack, struct and bit (script_libraries.c) return what their references in Lua return."""

from __future__ import annotations

import struct
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from lupa import lua51

from cluster.base.native import script_calls
from cluster.store.scripting.libraries import install
from tests.support import c_modules

pytestmark = pytest.mark.ci

_RUNNER = b"""
local function show(value)
    if type(value) ~= 'table' then
        return type(value) == 'number' and ('%.17g'):format(value) or type(value) .. ':' .. tostring(value)
    end
    local parts, has_addresses = {}, false
    for key, element in next, value do
        parts[#parts + 1] = show(key) .. '=' .. show(element)
        has_addresses = has_addresses or type(key) == 'table'
    end
    if has_addresses then table.sort(parts) end
    return #value .. '{' .. table.concat(parts, ',') .. '}'
end
function all(...) return {select('#', ...), ...} end
function nest(depth) return depth == 0 and 1 or {nest(depth - 1)} end
function range(first, last) local t = {} for i = first, last do t[i] = i end return t end
return function(call, ...) return show({pcall(assert(loadstring('return all(' .. call .. ')')), ...)}) end
"""
_EDGES = [sign * 2.0**power + step for sign in (1, -1) for power in range(66) for step in (-1, 0, 0.5)]
_NUMBERS = st.sampled_from(_EDGES) | st.floats() | st.integers(-2, 40)
_ARGUMENTS = _NUMBERS | st.sampled_from([None, True, b"", b"0", b"3", b" 0x1f ", b"1e99", b"a\0bcdef", b"x" * 9000])
_OPTIONS = b"b B h H l L T i I i3 I7 i0 i9 f d c c0 c3 s x < > ! ? \0 c99999999999".split()


@pytest.fixture(scope="module")
def runners() -> list[Any]:
    """Provide functions that evaluate a call: with the references alone, and with the fast paths."""
    plain, fast = lua51.LuaRuntime(encoding=None), lua51.LuaRuntime(encoding=None)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(script_calls, "kernel", c_modules.compiled_kernel())
        accelerate = script_calls.load_functions(lua51.__file__, fast.eval(b"package.loadlib"))[b"accelerate"]
    install(plain)
    install(fast, accelerate=accelerate)
    fast.execute(b"accelerate = ...", accelerate)
    return [plain.execute(_RUNNER), fast.execute(_RUNNER)]


def compare(runners: list[Any], call: str, *arguments: object) -> None:
    plain, fast = (run(call.encode(), *arguments) for run in runners)
    assert fast == plain, (call, arguments)


@given(arguments=st.lists(_ARGUMENTS, max_size=4))
def test_any_arguments(runners: list[Any], arguments: list[object]) -> None:
    for name in ["tobit", "bnot", "bswap", "band", "bor", "bxor", "lshift", "rshift", "arshift", "rol", "ror"]:
        compare(runners, f"bit.{name}(...)", *arguments)
    for call in ("cmsgpack.pack(...)", "cmsgpack.unpack(...)", "struct.pack(...)", "struct.unpack(...)"):
        compare(runners, call, *arguments)


def test_numbers_at_the_limits_of_each_width(runners: list[Any]) -> None:
    for number in _EDGES:
        compare(runners, "cmsgpack.pack(...), cmsgpack.unpack(cmsgpack.pack(...)), bit.tobit(...)", number)
        for layout in ("bHi3I7lLfd", ">Bh iIT<i5f>d"):
            packed = f"struct.pack('{layout}', ...)"
            compare(runners, f"{packed}, struct.unpack('{layout}', {packed})", *[number] * 8)


def test_packed_tables_and_strings(runners: list[Any]) -> None:
    values = ["{}", "{1,nil,3}", "{[2]=1,[1]=2}", "{1,a=false}", "{[1.5]=1}", "{[0]=1}", "{type}", "{0/0}"]
    values += [f"range({first}, {last})" for first in (1, 2) for last in (15, 16, 17, 4000)]
    values += [f"('x'):rep({size})" for size in (31, 32, 255, 256, 65535, 65536)]
    for value in [*values, "nest(16)", "nest(17)", "unpack(range(1, 64))", "unpack(range(1, 65))"]:
        compare(runners, f"cmsgpack.pack({value}), cmsgpack.unpack(cmsgpack.pack({value}))")


def test_each_msgpack_code_with_complete_and_truncated_input(runners: list[Any]) -> None:
    for code in range(0x7F, 0xE1):
        for rest in (b"\0\0\0\2\1\xc0\3\4", b"\xff" * 8, b"\xc0\1\0\1\xa1a\x90\x80"):
            for size in (0, 1, 2, 4, 7, 8):
                compare(runners, "cmsgpack.unpack(...)", bytes([code]) + rest[:size])
    compare(runners, "cmsgpack.unpack(...)", b"\x91" * 100_000)


@given(
    layout=st.lists(st.sampled_from(_OPTIONS), max_size=4).map(b"".join),
    arguments=st.lists(_ARGUMENTS, min_size=3, max_size=4),
    data=st.binary(max_size=30) | _NUMBERS.map(lambda number: struct.pack("<d", number) + b"\3abc\0"),
)
def test_any_struct(runners: list[Any], layout: bytes, arguments: list[object], data: bytes) -> None:
    compare(runners, "struct.pack(...)", layout, *arguments)
    for each in (layout, b"dc0", b"bc0s", b"s"):
        compare(runners, "struct.unpack(...)", each, data)
        compare(runners, "struct.unpack(...)", each, data, arguments[0])


def test_errors_name_the_function_as_it_was_called(runners: list[Any]) -> None:
    for call in ("bit:band(1)", "pcall(bit.bor)", "({other = struct.pack}).other('d')"):
        compare(runners, call)


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("cmsgpack.pack", "{a = {1, 2.5, true}}, ('x'):rep(9000)"),
        ("cmsgpack.unpack", "cmsgpack.pack({a = {1, 2.5, true}})"),
        ("struct.pack", "'dLc0', '1.5', 2, 'ab'"),
        ("struct.unpack", "'dLc0', struct.pack('dLc0', 1.5, 2, 'ab')"),
        ("bit.bxor", "0, '2', 7"),
    ],
)
def test_usual_calls_do_not_reach_the_reference(runners: list[Any], name: str, arguments: str) -> None:
    assert runners[1](f"accelerate('{name}', error)({arguments})".encode()) == runners[0](
        f"{name}({arguments})".encode()
    )


def test_huge_output_is_left_to_the_interruptible_reference(runners: list[Any]) -> None:
    cyclic = b"(function(t) for i = 2, 9 do t[i] = t end return t end)({('x'):rep(9000)})"
    assert b"string:table" in runners[1](b"accelerate('cmsgpack.pack', type)(%b)" % cyclic)
