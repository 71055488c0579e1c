"""The check of compiled scripts for functions that could write beyond Lua's stack (CVE-2014-5461).

Lua 5.1 reserves no stack space for copies of the parameters before ``...``. Functions with more than a few are refused.

The check reads Lua 5.1 binary chunks (ldump.c, lundump.c) of a little-endian machine. The bytecode always comes from
the compiler here, never from a client.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from cluster.lazy_regex import regex

_HEADER: Final = regex(rb"\x1bLua\x51\x00\x01\x04([\x04\x08])\x04\x08\x00")
"""Version 5.1, little-endian, the sizes of int, size_t, instruction and number, and that numbers are floating point."""
_INT: Final = Struct("<i")
_SIZES: Final = {b"\x04": Struct("<I"), b"\x08": Struct("<Q")}
_CONSTANT_BYTES: Final = {0: 0, 1: 1, 3: 8}
"""Sizes of nil, boolean and number. Strings store their size."""
_STRING: Final = 4
_IS_VARARG: Final = 2
_PARAMETERS_MAX: Final = 3
"""Limit for parameters before ``...``: copies of this many fit into the spare space of Lua's stack."""
TOO_MANY_PARAMETERS: Final = b"too many parameters before '...'"


class _Reader:
    """A position in a binary chunk."""

    def __init__(self, chunk: bytes, position: int, size: Struct) -> None:
        self.chunk = chunk
        self.position = position
        self._size = size

    def integer(self) -> int:
        value: int = _INT.unpack_from(self.chunk, self.position)[0]
        self.position += _INT.size
        return value

    def skip_string(self) -> None:
        self.position += self._size.size + self._size.unpack_from(self.chunk, self.position)[0]

    def _skip_words(self) -> None:
        """Skip a number of 4-byte words, which stands before them."""
        count = self.integer()
        self.position += 4 * count

    def function(self) -> int | None:
        """Skip a function; return the first line of an unsafe one among it and those inside it, or None."""
        self.skip_string()  # The name of the source.
        line = self.integer()
        self.position += _INT.size + 1  # Last line, number of upvalues.
        parameters, is_vararg = self.chunk[self.position : self.position + 2]
        self.position += 3
        found = line if is_vararg & _IS_VARARG and parameters > _PARAMETERS_MAX else None
        self._skip_words()  # Instructions.
        for _ in range(self.integer()):
            kind = self.chunk[self.position]
            self.position += 1
            if kind == _STRING:
                self.skip_string()
            else:
                self.position += _CONSTANT_BYTES[kind]
        for _ in range(self.integer()):
            inner = self.function()
            found = inner if found is None else found
        self._skip_words()  # The line of each instruction.
        for _ in range(self.integer()):  # Local variables, and the instructions between which each exists.
            self.skip_string()
            self.position += 2 * _INT.size
        for _ in range(self.integer()):  # The names of upvalues.
            self.skip_string()
        return found


def overflowing_line(dumped: bytes) -> int | None:
    """Return the line of a function whose call could write beyond the stack, or None if there is none."""
    header = _HEADER.match(dumped)
    return None if header is None else _Reader(dumped, header.end(), _SIZES[header[1]]).function()
