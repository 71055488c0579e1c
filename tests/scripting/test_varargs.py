"""Tests of the check for functions that could write beyond Lua's stack."""

from __future__ import annotations

import pytest
from lupa import lua51

from cluster.scripting.varargs import overflowing_line


@pytest.mark.parametrize(
    ("code", "line"),
    [
        ("local function f(a, b, c, ...) end", None),
        ("\nlocal function f(a, b, c, d, ...) end", 2),
        ("return function()\nlocal x = 'text'\nreturn function(a, b, c, d, e, ...) return x, 1.5, nil end end", 3),
        ("local function f(a, b, c, d, e) end", None),
    ],
)
def test_functions_that_could_write_beyond_the_stack_are_found(code: str, line: int | None) -> None:
    runtime = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False)
    assert overflowing_line(runtime.eval(b"string.dump")(runtime.compile(code.encode()))) == line


def test_bytecode_of_another_machine_is_not_read() -> None:
    assert overflowing_line(b"\x1bLua of another machine") is None
