"""The Lua libraries that Redis adds for scripts: cjson, cmsgpack, struct, bit.

They are written in Lua, one file each in this directory. Their calls do not leave the interpreter. Scripts therefore
cannot reach Python through them, and values need no conversion. ``support.lua`` makes them behave like the C functions
of Redis. The compiled build has fast paths in C for usual input (base/native/script_json.c, script_libraries.c).
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

_LIBRARIES: Final = ("cjson", "cmsgpack", "struct", "bit")
_SOURCES: Final = {path.stem: path.read_bytes() for path in Path(__file__).parent.glob("*.lua")}


def _run(lua_runtime: Any, name: str, *arguments: Any) -> Any:
    return lua_runtime.execute(_SOURCES[name], *arguments, name=f"={name}")


def _null_pointer(lua_runtime: Any) -> Any:
    """Return the value of cjson.null; see null.lua."""
    empty_table, watch, take = _run(lua_runtime, "null")
    watch()
    len(empty_table)
    return take()


def install(lua_runtime: Any, to_json: Any = None, from_json: Any = None, accelerate: Any = None) -> None:
    """Add the four libraries to the globals of a lupa.lua51 runtime, which must still have its ``debug`` library."""
    support = _run(lua_runtime, "support")
    null = _null_pointer(lua_runtime)
    libraries = [_run(lua_runtime, name, support, null, to_json, from_json) for name in _LIBRARIES]
    if accelerate is not None:
        for name, library in zip(_LIBRARIES, libraries, strict=True):
            support[b"add_fast_paths"](name.encode(), library, accelerate)
    lua_runtime.execute(f"{', '.join(_LIBRARIES)} = ...".encode(), *libraries)
