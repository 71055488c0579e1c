"""Encodes replies: Python values to RESP2 or RESP3 bytes.

Functions and constants encode what is the same in both protocols. Methods of :class:`Encoder` encode what differs:
nulls, maps, sets, doubles, booleans, verbatim strings and pushes. Its only instances are those in ``ENCODERS``. A
session stores the one it uses as ``session.encoder``. Nested replies are built from encoded parts.

Command handlers return encoded bytes. Building reply objects and encoding them later would cost time in every request.
The node appends a reply to the client's output without inspecting it, and EXEC joins the replies of its commands.

Specification: RESP3 (antirez/RESP3), Redis 7.0 networking.c addReply*.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from cluster.base.compat.table import CompatMode
from cluster.base.native import kernel
from cluster.base.resp.doubles import short_double

OK: Final = b"+OK\r\n"
PONG: Final = b"+PONG\r\n"
QUEUED: Final = b"+QUEUED\r\n"
ZERO: Final = b":0\r\n"
ONE: Final = b":1\r\n"
MINUS_ONE: Final = b":-1\r\n"
MINUS_TWO: Final = b":-2\r\n"
EMPTY_BULK: Final = b"$0\r\n\r\n"
EMPTY_ARRAY: Final = b"*0\r\n"

_LONG_BYTES: Final = 1 << 20
_SMALL_INTEGERS: Final = tuple(b":%d\r\n" % n for n in range(1024))

# Final values, not imported names, because other compiled modules read them faster.
bulk: Final = kernel.bulk
bulk_array: Final = kernel.bulk_array
bulk_strings: Final = kernel.bulk_strings
format_double: Final = kernel.format_double
_integer: Final = kernel.integer


def integer(n: int) -> bytes:
    """Encode an integer reply."""
    return _SMALL_INTEGERS[n] if 0 <= n < 1024 else _integer(n)


def simple(text: bytes) -> bytes:
    """Encode a status reply. ``text`` must not contain a line end."""
    return b"+%b\r\n" % text


def error(message: bytes) -> bytes:
    """Encode an error reply. Line ends in it become spaces, as in addReplyErrorLength."""
    if 0x0D in message or 0x0A in message:  # Python finds a number several times as fast as a byte string.
        message = message.replace(b"\r", b" ").replace(b"\n", b" ")
    return b"-%b\r\n" % message


def array(parts: Sequence[bytes]) -> bytes:
    """Encode an array of encoded parts."""
    return _behind(b"*%d\r\n" % len(parts), parts)


def _behind(header: bytes, parts: Sequence[bytes]) -> bytes:
    """Join a header and encoded parts."""
    body = b"".join(parts)
    if len(body) <= _LONG_BYTES:
        return header + body
    body = b""  # Otherwise a long reply would be in memory three times.
    return b"".join([header, *parts])


class Encoder:
    """The encoding of replies that depend on the protocol version. This base class is RESP2."""

    __slots__ = ("double_text", "null", "null_array", "version")

    def __init__(self, version: int, null: bytes, null_array: bytes, double_text: Callable[[float], bytes]) -> None:
        self.double_text = double_text
        self.version = version
        self.null = null
        self.null_array = null_array

    def boolean(self, value: bool) -> bytes:
        """Encode a boolean; an integer in RESP2."""
        return ONE if value else ZERO

    def double(self, value: float) -> bytes:
        """Encode a double; a bulk string in RESP2."""
        return bulk(self.double_text(value))

    def map_header(self, pairs: int) -> bytes:
        """Encode the header of a map of ``pairs`` key-value pairs; that of a flat array in RESP2."""
        return b"*%d\r\n" % (2 * pairs)

    def push_header(self, count: int) -> bytes:
        """Encode the header of an out-of-band message; that of an array in RESP2."""
        return b"*%d\r\n" % count

    def verbatim(self, text: bytes) -> bytes:
        """Encode a text for human readers; a bulk string in RESP2."""
        return bulk(text)

    def map(self, parts: Sequence[bytes]) -> bytes:
        """Encode a map from encoded parts: key, value, key, value …"""
        return _behind(self.map_header(len(parts) // 2), parts)

    def fields(self, values: dict[bytes, bytes]) -> bytes:
        """Encode a map of names to encoded values."""
        return self.map([part for name, value in values.items() for part in (bulk(name), value)])

    def set(self, parts: Sequence[bytes]) -> bytes:
        """Encode a set from encoded parts; an array in RESP2."""
        return array(parts)

    def push(self, parts: Sequence[bytes]) -> bytes:
        """Encode an out-of-band message from encoded parts."""
        return self.push_header(len(parts)) + b"".join(parts)

    def bulk_or_null(self, value: bytes | None) -> bytes:
        """Encode a bulk string, or null for None."""
        return self.null if value is None else bulk(value)


class _Resp3Encoder(Encoder):
    __slots__ = ()

    def boolean(self, value: bool) -> bytes:
        return b"#t\r\n" if value else b"#f\r\n"

    def double(self, value: float) -> bytes:
        return b",%b\r\n" % self.double_text(value)

    def map_header(self, pairs: int) -> bytes:
        return b"%%%d\r\n" % pairs

    def set(self, parts: Sequence[bytes]) -> bytes:
        return _behind(b"~%d\r\n" % len(parts), parts)

    def push_header(self, count: int) -> bytes:
        return b">%d\r\n" % count

    def verbatim(self, text: bytes) -> bytes:
        return b"=%d\r\ntxt:%b\r\n" % (len(text) + 4, text)


def _encoders(double_text: Callable[[float], bytes]) -> dict[int, Encoder]:
    return {2: Encoder(2, b"$-1\r\n", b"*-1\r\n", double_text), 3: _Resp3Encoder(3, b"_\r\n", b"_\r\n", double_text)}


_OF_REDIS_7_0: Final = _encoders(format_double)
_WITH_SHORT_DOUBLES: Final = _encoders(short_double)
RESP2: Final = _OF_REDIS_7_0[2]
RESP3: Final = _OF_REDIS_7_0[3]


def encoders_of(compat_mode: CompatMode) -> dict[int, Encoder]:
    """Return the encoders by protocol version. The compatibility modes differ in the format of doubles."""
    return _WITH_SHORT_DOUBLES if compat_mode.has_short_doubles else _OF_REDIS_7_0


def framed_bytes(length: int) -> int:
    """Return the size of a bulk string that has ``length`` bytes."""
    size, rest = length + 6, length
    while rest >= 10:
        size, rest = size + 1, rest // 10
    return size


def request_bytes(argv: list[bytes]) -> int:
    """Return the size of a request as an array of bulk strings."""
    size = framed_bytes(len(argv)) - len(argv) - 2
    for word in argv:
        size += framed_bytes(len(word))
    return size
