"""Conversion between RESP and Lua: replies for scripts, and arguments of redis.call.

Lua values are those that lupa converts: None, bool, int, float and bytes. A function passed in creates tables. The
conversion of a script's result to a reply is in sandbox/replies.lua.

Source: script_lua.c (redisProtocolToLuaType_*, luaArgsToRedisArgv, luaPushErrorBuff), resp_parser.c.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from hiredis import Reader

from cluster.base.resp.doubles import INTEGER_MAX, short_double

MakeTable = Callable[[Any], Any]
"""Function that creates a Lua table from a list or a dict."""

NOT_RUNNING: Final = b"ERR redis.call/pcall can only be called inside a script invocation"
_LEAST_WITH_EXPONENT: Final = 10**17
_NO_ARGUMENT: Final = b"Please specify at least one argument for this redis lib call"
_BAD_ARGUMENT: Final = b"Lua redis lib command arguments must be strings or integers"


class ScriptFailure(Exception):
    """An error for the script: redis.call raises it, redis.pcall returns it."""

    def __init__(self, message: bytes, *, is_counted: bool = False, is_reply: bool = False) -> None:
        super().__init__(message)
        self.message = message
        """The error with its code word."""
        self.is_reply = is_reply
        """True if a command replied with this error, False if the sandbox refused the call."""
        self.is_counted = is_counted
        """True if the statistics have counted the error."""

    def fields(self) -> dict[bytes, Any]:
        """Return the fields of the Lua table that represents the error."""
        fields: dict[bytes, Any] = {b"err": self.message}
        if self.is_counted:
            fields[b"ignore_error_stats_update"] = True
        return fields


def failure_of(reply: bytes) -> ScriptFailure:
    """Convert an encoded error, which begins with ``-``. It gets the code word ERR if it has none."""
    code, space, text = reply[1:].partition(b" ")
    if not space:
        code, text = b"ERR", code
    return ScriptFailure(code + b" " + text.strip(b"\r\n"), is_counted=True, is_reply=True)


def tostring(value: Any) -> bytes | None:
    """Convert a string or a number to text as lua_tolstring does; None for other types."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return None
    return b"%.14g" % value if not math.isnan(value) else _nan(value)


def command_of(arguments: tuple[Any, ...], has_short_doubles: bool = False) -> list[bytes]:
    """Convert the arguments of redis.call to a command. Raises ScriptFailure if they are invalid."""
    argv = []
    for argument in arguments:
        if type(argument) is bytes:
            argv.append(argument)
        else:
            converted = _argument_of(argument, has_short_doubles)
            if converted is None:
                raise ScriptFailure(b"ERR " + _BAD_ARGUMENT)
            argv.append(converted)
    if not argv:
        raise ScriptFailure(b"ERR " + _NO_ARGUMENT)
    return argv


def _argument_of(value: Any, has_short_doubles: bool) -> bytes | None:
    """Convert a number to a command argument with all its digits; None for other types."""
    if type(value) not in (int, float):
        return None
    if math.isnan(value):
        return _nan(value)
    # Redis 7.0 gives an exponent to a large integer, such as a time in nanoseconds. INCRBY refuses that text.
    if has_short_doubles or _LEAST_WITH_EXPONENT <= abs(value) <= INTEGER_MAX:
        return short_double(float(value))
    return b"%.17g" % value


def _nan(value: float) -> bytes:
    """Format NaN as C does: the result of 0/0 has its sign bit set on most CPUs."""
    return b"-nan" if math.copysign(1.0, value) < 0 else b"nan"


def value_of_reply(reply: bytes, table: MakeTable) -> Any:
    """Convert an encoded reply to a Lua value. Raises ScriptFailure for an error.

    A status comes as a pair of None and its text, because Lua creates its table faster than Python.
    """
    first = reply[0]
    if first == 0x3A:  # ":"
        return float(reply[1:-2])  # lupa takes an int only if it fits into a C long.
    if first == 0x24 and reply[1] != 0x2D:  # "$" that is not followed by "-".
        return reply[reply.index(b"\n") + 1 : -2]
    if first == 0x2B:  # "+"
        return None, reply[1:-2]
    if first == 0x2D:  # "-"
        raise failure_of(reply)
    # Fast path for arrays of bulk strings, integers and nulls, the most frequent kind of table. Replies that contain
    # the marks of other types, even within a string, do not take it.
    if (
        first == 0x2A
        and b"\r\n*" not in reply
        and b"\r\n+" not in reply
        and b"\r\n-" not in reply
        and not any(mark in reply for mark in _RESP3_MARKS)
    ):
        reader = Reader()
        reader.feed(reply)
        items = reader.gets()
        if items is None:
            return False
        if None in items:
            items = [False if item is None else item for item in items]
        return table(items)
    return _Reader(reply, table).read()


_RESP3_MARKS: Final = tuple(b"\r\n" + mark for mark in (b",", b"#", b"_", b"%", b"~", b"(", b"=", b"|", b">"))


class _Reader:
    """A parser for one reply of any type."""

    def __init__(self, reply: bytes, table: MakeTable) -> None:
        self._reply = reply
        self._table = table
        self._position = 0

    def _line(self) -> bytes:
        end = self._reply.index(b"\r\n", self._position)
        line = self._reply[self._position : end]
        self._position = end + 2
        return line

    def _bulk(self, size: int) -> bytes:
        start = self._position
        self._position = start + size + 2
        return self._reply[start : start + size]

    def read(self) -> Any:
        """Return the next value."""
        line = self._line()
        text, table = line[1:], self._table
        match line[:1]:
            case b"$":
                return False if text == b"-1" else self._bulk(int(text))
            case b":":
                return float(text)
            case b"*" | b">":
                return False if text == b"-1" else table([self.read() for _ in range(int(text))])
            case b"+":
                return table({b"ok": text})
            case b"-":
                return table(failure_of(line).fields())
            case b",":
                return table({b"double": float(text)})
            case b"_":
                return None
            case b"%":
                pairs = [(self.read(), self.read()) for _ in range(int(text))]
                return table({b"map": table({key: value for key, value in pairs if key is not None})})
            case b"~":
                members = [self.read() for _ in range(int(text))]
                return table({b"set": table({member: True for member in members if member is not None})})
            case b"#":
                return text == b"t"
            case b"(":
                return table({b"big_number": text})
            case b"=":
                content = self._bulk(int(text))
                return table({b"verbatim_string": table({b"string": content[4:], b"format": content[:3]})})
            case b"|":  # Scripts do not see an attribute, but only the value after it.
                for _ in range(2 * int(text)):
                    self.read()
                return self.read()
        raise ValueError(f"a reply of the unknown type {line[:1]!r}")
