"""``redis.call`` in C; see script_calls.c. Its reference is ``LuaEngine._call``, which also serves the rare calls."""

from __future__ import annotations

import ctypes
import functools
import os
from collections.abc import Callable
from typing import Any

from cluster.native import kernel


@functools.cache
def _connect(connect_lua: Callable[..., None], lua_library: str) -> bool:
    """Give the C the addresses of Lua's functions; return whether they exist. ctypes leaves cycles, so do it once."""
    try:
        lua = ctypes.CDLL(lua_library)
        connect_lua(lambda name: ctypes.cast(getattr(lua, name), ctypes.c_void_p).value)
    except (OSError, AttributeError):
        return False
    return True


def load_calls(lua_library: str, loadlib: Callable[[bytes, bytes], Any]) -> tuple[Any, Callable[[], bytes]] | None:
    """Load the C into an interpreter with Lua's ``package.loadlib``. Return its ``quicken`` and ``take_outcome``.

    Return None if this build has no C, or if this lupa does not export Lua's functions.
    """
    module: Any = kernel
    if not module.IS_COMPILED or not _connect(module.connect_lua, lua_library):
        return None
    quicken = loadlib(os.fsencode(module.__file__), b"quicken")
    return None if type(quicken) is tuple else (quicken, module.take_outcome)  # A tuple has None and the reason.
