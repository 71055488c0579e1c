"""The functions in the table ``redis`` other than call and pcall: log, sha1hex, error_reply, setresp and others.

The engine wraps them, so that they look like C functions to scripts. Arguments are Lua values as lupa converts them, in
any number. Invalid arguments raise ScriptFailure with Redis's text.

Source: script_lua.c, function_lua.c.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from hashlib import sha1
from typing import TYPE_CHECKING, Any, Final

from cluster.store.scripting.adapter import ScriptAdapter
from cluster.store.scripting.conversion import MakeTable, ScriptFailure, command_of, failure_of, tostring

if TYPE_CHECKING:
    from cluster.store.scripting.debugger import DebugSession

SHA_DIGITS: Final = 40


def sha1_hex(data: bytes) -> bytes:
    """Return the SHA1 digest that identifies a script."""
    return sha1(data).hexdigest().encode()


class ScriptApi:
    """The functions for one interpreter."""

    def __init__(self, host: ScriptAdapter, make_table: MakeTable, debugger: Callable[[], DebugSession | None]) -> None:
        self._host = host
        self._table = make_table
        self._debugger = debugger

    def functions(self) -> dict[bytes, Callable[..., Any]]:
        """Return the functions by the names that the sandbox uses."""
        return {
            b"log": self._log,
            b"sha1hex": self._sha1hex,
            b"error_reply": self._error_reply,
            b"status_reply": self._status_reply,
            b"setresp": self._setresp,
            b"set_repl": self._set_repl,
            b"acl_check_cmd": self._acl_check_cmd,
        }

    def _log(self, *arguments: Any) -> None:
        if len(arguments) < 2:
            raise ScriptFailure(b"ERR redis.log() requires two arguments or more.")
        level = _number_of(arguments[0])
        if level is None:
            raise ScriptFailure(b"ERR First argument must be a number (log level).")
        if not 0 <= level < 4:
            raise ScriptFailure(b"ERR Invalid debug level.")
        parts = [text for text in map(tostring, arguments[1:]) if text is not None]
        self._host.log(int(level), b" ".join(parts))

    def _sha1hex(self, *arguments: Any) -> bytes:
        if len(arguments) != 1:
            raise ScriptFailure(b"ERR wrong number of arguments")
        return sha1_hex(tostring(arguments[0]) or b"")

    def _error_reply(self, *arguments: Any) -> Any:
        if len(arguments) != 1 or type(arguments[0]) is not bytes:
            return self._table({b"err": self._wrong_arguments()})
        text = arguments[0].split(b"\0", 1)[0]
        text = text if text.startswith(b"-") else b"-" + text
        self._note_error_reply(text)
        return self._table({b"err": failure_of(text).message})

    def _status_reply(self, *arguments: Any) -> Any:
        if len(arguments) != 1 or type(arguments[0]) is not bytes:
            return self._table({b"err": self._wrong_arguments()})
        return self._table({b"ok": arguments[0]})

    def _wrong_arguments(self) -> bytes:
        self._note_error_reply(b"wrong number or type of arguments")
        return b"ERR wrong number or type of arguments"

    def _setresp(self, *arguments: Any) -> None:
        if not self._host.is_running:
            raise ScriptFailure(b"ERR redis.setresp can only be called inside a script invocation")
        if len(arguments) != 1:
            raise ScriptFailure(b"ERR redis.setresp() requires one argument.")
        version = _number_of(arguments[0]) or 0
        if not 2 <= version < 4:
            raise ScriptFailure(b"ERR RESP version must be 2 or 3.")
        self._host.set_protocol(int(version))

    def _set_repl(self, *arguments: Any) -> None:
        if not self._host.is_running:
            raise ScriptFailure(b"ERR redis.set_repl can only be called inside a script invocation")
        if len(arguments) != 1:
            raise ScriptFailure(b"ERR redis.set_repl() requires two arguments.")
        targets = int(_number_of(arguments[0]) or 0)
        if targets & ~3:
            raise ScriptFailure(b"ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
        self._host.set_replication(targets)

    def _acl_check_cmd(self, *arguments: Any) -> bool:
        if not self._host.is_running:
            raise ScriptFailure(b"ERR redis.acl_check_cmd can only be called inside a script invocation")
        allowed = self._host.may_run(command_of(arguments))
        if allowed is None:
            raise ScriptFailure(b"ERR Invalid command passed to redis.acl_check_cmd()")
        return allowed

    def _note_error_reply(self, text: bytes) -> None:
        debugger = self._debugger()
        if debugger is not None:
            debugger.note_error_reply(text)


def _number_of(value: Any) -> float | None:
    """Convert a value as lua_tonumber does; None if it is no number. A number that no C int holds becomes -1."""
    if isinstance(value, bytes) and b"_" not in value:
        with suppress(ValueError, OverflowError):
            value = float.fromhex(value.decode()) if b"x" in value.lower() else float(value)
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return None
    return value if abs(value) < 2**31 else -1
