"""Tests of cjson in C (script_json.c): it returns what cjson.lua returns, and leaves the rest to it."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from lupa import lua51

from cluster.base.native import script_calls
from cluster.store.scripting.libraries import install
from tests.support import c_modules

pytestmark = pytest.mark.ci

_SHOW = b"""
local function show(value)
    if type(value) ~= 'table' then
        return type(value) == 'number' and ('%.17g'):format(value) or type(value) .. ':' .. tostring(value)
    end
    local parts = {}
    for key, element in next, value do parts[#parts + 1] = show(key) .. '=' .. show(element) end
    return '{' .. table.concat(parts, ',') .. '}'
end
function nest(depth) return depth == 0 and 1 or {nest(depth - 1)} end
return function(code, text) return show({pcall(loadstring('local cjson, text = cjson.new(), ... ' .. code), text)}) end
"""
_TOKENS = (
    *b'{ } [ ] , : " "a" "" "\\n\\/\\\\" "\\u00e9" "\\x" "\\ 1 -0 01 1.5e3 1e - -.5 -inf -nan 0x1F +1 1e400'.split(),
    *(b"true", b"false", b"null", b"nul", b"fals", b"trux", b"nan", b" ", b"\t\r\n", b"\0", b'"\0"', b'"\xff\n"'),
)
_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(max_size=4), inner),
    max_leaves=15,
)
_DOCUMENTS = st.builds(lambda value, escapes: json.dumps(value, ensure_ascii=escapes).encode(), _VALUES, st.booleans())
_TEXTS = st.one_of(
    _DOCUMENTS,
    st.lists(st.sampled_from(_TOKENS), max_size=7).map(b"".join),
    st.builds(
        lambda text, at, token: text[:at] + token + text[at + 1 :],
        _DOCUMENTS,
        st.integers(0, 30),
        st.sampled_from(_TOKENS),
    ),
)


@pytest.fixture(scope="module")
def runners() -> list[Any]:
    """Provide functions that run Lua code: with the reference alone, and with the C."""
    plain, quick = lua51.LuaRuntime(encoding=None), lua51.LuaRuntime(encoding=None)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(script_calls, "kernel", c_modules.compiled_kernel())
        in_c = script_calls.load_functions(lua51.__file__, quick.eval(b"package.loadlib"))
    install(plain)
    install(quick, in_c[b"to_json"], in_c[b"from_json"])
    quick.execute(b"to_json, from_json = ...", in_c[b"to_json"], in_c[b"from_json"])
    return [plain.execute(_SHOW), quick.execute(_SHOW)]


@given(text=_TEXTS)
@example(text=b'["' + b"a\\t" * 5000 + b'", {"a": 1, "a": [[], {}]}]')
@example(text=b"[" * 32 + b"]" * 32)
@example(text=b"[" * 33 + b"]" * 33)
@example(text=b"[1,]")
@example(text=b'{"a":1,}')
@example(text=b"[1}")
@example(text=b"[1]\0x")
@example(text=bytes(range(256)))
def test_any_text(runners: list[Any], text: bytes) -> None:
    for code in (b"cjson.decode(text)", b"cjson.encode(cjson.decode(text))", b"cjson.encode({[text] = text})"):
        plain, quick = (run(b"return (%b)" % code, text) for run in runners)
        assert quick == plain


def test_unusual_values_and_options(runners: list[Any]) -> None:
    values = (
        "nil;type;0/0;1/0;-0;{1,2};{1,nil,3};{[2]=1,[1]=2};{1,a=2};{a=1,[2]=2};{[true]=1};{[20]=1};nest(32);nest(33)"
    )
    options = "encode_max_depth(31);decode_max_depth(2);encode_number_precision(3);decode_invalid_numbers(false)"
    calls = [f"encode({value})" for value in values.split(";")] + ["encode(1/3)", "decode('[[[1]]]')", "decode('[01]')"]
    for option in ["new()", "encode_sparse_array(false, 2^31 - 1, 0)", *options.split(";")]:
        for call in calls:
            plain, quick = (run(f"cjson.{option} return (cjson.{call})".encode(), None) for run in runners)
            assert quick == plain, (option, call)


def test_the_c_takes_usual_documents(runners: list[Any]) -> None:
    text = b'{"a":[1,-2.5,true,false,null,{},"\\/' + b"x" * 9000 + b'"]}'
    code = b"return to_json(from_json(text, cjson.null), cjson.null)"
    assert runners[1](code, text) == b"{1=boolean:true,2=string:%b}" % text


def test_the_c_takes_unicode_escapes(runners: list[Any]) -> None:
    text = "\0\x7f\x80\u07ff\u0800\ud7ff\ue000\uffff\U00010000\U0001f600\U0010ffffabc"
    shown = runners[1](b"return from_json(text, cjson.null)", json.dumps(text).encode())
    assert shown == b"{1=boolean:true,2=string:%b}" % text.encode()


def test_invalid_unicode_escapes(runners: list[Any]) -> None:
    halves = rb"\ud800 \udbff \udc00 \uDFFF \ue000 \u0041 \u12 \u+123 \u0x12 \U0041 \u \ x".split()
    for text in [b'"' + first + second + end for first in halves for second in halves for end in (b'"', b"")]:
        plain, quick = (run(b"return (cjson.decode(text))", text) for run in runners)
        assert quick == plain, text


def test_the_c_refuses_an_endless_text(runners: list[Any]) -> None:
    code = b"local t = {text} for _ = 1, 30 do t = {t, t} end return to_json(t, cjson.null)"
    assert runners[1](code, b"x" * 1000) == b"{1=boolean:true}"


def test_a_lack_of_memory_in_the_c_is_an_error_of_lua(monkeypatch: pytest.MonkeyPatch) -> None:
    runtime = lua51.LuaRuntime(encoding=None, max_memory=0)
    monkeypatch.setattr(script_calls, "kernel", c_modules.compiled_kernel())
    in_c = script_calls.load_functions(lua51.__file__, runtime.eval(b"package.loadlib"))
    text = json.dumps([{"a": [str(number)]} for number in range(900)], separators=(",", ":")).encode()
    code = b"""local to_json, from_json, text = ...
    local function both() return to_json(from_json(text, 0), 0) == text end
    return function() return (select(2, pcall(both))) end"""
    run = runtime.execute(code, in_c[b"to_json"], in_c[b"from_json"], text)
    outcomes = set()
    for spare_bytes in range(4000, 500_000, 8000):
        runtime.set_max_memory(0)
        runtime.gccollect()
        runtime.set_max_memory(runtime.get_memory_used() + spare_bytes)
        outcomes.add(run())
    assert outcomes == {b"not enough memory", True}
