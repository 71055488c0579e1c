"""Loads ``redis.call`` and the fast paths of the Lua libraries (script_*.c).

``quicken`` wraps ``redis.call`` in the C fast path. ``take_outcome`` returns the reply of a call that C has run and
left for Python to convert. ``LuaEngine._call`` is the reference.

``run_script(address, number, key_count, arguments)`` runs a script in the interpreter whose address ``prepare_runs``
has returned. Its result is that of ``run_with`` in sandbox/running.lua, or NotImplemented if that has to run instead.
"""

from __future__ import annotations

import ctypes
import functools
import os
from collections.abc import Callable
from typing import Any

from cluster.base.native import kernel


@functools.cache
def _connect(connect_lua: Callable[..., None], lua_library: str) -> bool:
    """Pass the addresses of Lua's functions to C; return whether they exist. ctypes leaves cycles, so do it once."""
    try:
        lua = ctypes.CDLL(lua_library)
        connect_lua(lambda name: ctypes.cast(getattr(lua, name), ctypes.c_void_p).value)
    except (OSError, AttributeError):
        return False
    return True


def load_functions(lua_library: str, loadlib: Callable[[bytes, bytes], Any]) -> dict[bytes, Any]:
    """Load the C code into an interpreter with Lua's ``package.loadlib``. Return its functions by name.

    Return none if this build has no C, or if this lupa does not export Lua's functions.
    """
    module: Any = kernel
    if not module.IS_COMPILED or not _connect(module.connect_lua, lua_library):
        return {}
    loaded = {
        name: loadlib(os.fsencode(module.__file__), name)
        for name in (b"quicken", b"prepare_runs", b"to_json", b"from_json", b"accelerate")
    }
    has_failed = type(loaded[b"quicken"]) is tuple  # A tuple has None and the reason.
    return {} if has_failed else loaded | {b"take_outcome": module.take_outcome, b"run_script": module.run_script}
