"""Rewrites compiled Lua functions whose call could write beyond Lua's stack (CVE-2014-5461).

When a variadic function gets fewer arguments than it names, Lua 5.1 pushes nils for the missing ones without having
reserved space for them. A function with many named parameters is therefore changed to behave like this::

    function(a, b, c, d, ...)      function(...) local a, b, c, d = ...
        return f(a, ...)               return f(a, select(5, ...))
    end                            end

The change is made in the bytecode, so syntax errors, line numbers and the names of variables stay as they are. A
function that never evaluates ``...`` needs no change: Lua collects its further arguments in the table ``arg``, and
checks the stack again before it does so (adjust_varargs in ldo.c of Lua 5.1.5).

The format is that of Lua 5.1 on a little-endian machine (ldump.c, lopcodes.h). The bytecode always comes from the
compiler here, never from a client, and Lua verifies the result when it loads it.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

import attrs

_HEADER: Final = re.compile(rb"\x1bLua\x51\x00\x01\x04([\x04\x08])\x04\x08\x00")
"""Version 5.1, little-endian, the sizes of int, size_t, instruction and number, and that numbers are floating point."""
_INT: Final = struct.Struct("<i")
_SIZES: Final = {b"\x04": struct.Struct("<I"), b"\x08": struct.Struct("<Q")}
_NUMBER, _STRING = 3, 4
_CONSTANT_BYTES: Final = {0: 0, 1: 1, _NUMBER: 8}
"""Sizes of nil, boolean and number. Strings store their size."""
_IS_VARARG, _NEEDS_ARG = 2, 4

_MOVE, _LOADK, _GETGLOBAL, _JMP, _CALL, _FORLOOP, _FORPREP, _SETLIST, _VARARG = 0, 1, 5, 22, 28, 31, 32, 34, 37
_BX_MAX: Final = (1 << 18) - 1
_JUMP_MAX: Final = _BX_MAX >> 1
_REGISTERS_MAX: Final = 250

_SAFE_PARAMETERS: Final = 3
"""This many nils fit into the spare space at the end of Lua's stack."""
_SELECT: Final = b"(select)"
"""The global under which sandbox/read_only.lua offers ``select``, also to the body of a library."""
_PROLOGUE_LINE: Final = 0
"""The line of the instruction that assigns the named parameters. The debugger does not stop there."""


class TooComplex(Exception):
    """A rewritten function would exceed a limit of Lua. The text is the line of the function and Lua's message."""


@attrs.define
class _Function:
    """A function of a binary chunk. The parts that never change stay encoded."""

    source: bytes
    first_line: int
    last_line: int
    upvalue_count: int
    parameter_count: int
    vararg_flags: int
    register_count: int
    code: Sequence[int]
    constants: list[bytes]
    inner: list[_Function]
    lines: Sequence[int]
    variables: list[tuple[bytes, int, int]]
    """The local variables, and the instructions between which each exists."""
    upvalue_names: list[bytes]

    def walk(self) -> Iterator[_Function]:
        yield self
        for function in self.inner:
            yield from function.walk()

    @property
    def may_overflow(self) -> bool:
        evaluates_varargs = self.vararg_flags & (_IS_VARARG | _NEEDS_ARG) == _IS_VARARG
        return evaluates_varargs and self.parameter_count > _SAFE_PARAMETERS

    def encode(self) -> bytes:
        counts = self.upvalue_count, self.parameter_count, self.vararg_flags, self.register_count
        parts = (
            self.source,
            struct.pack("<ii4B", self.first_line, self.last_line, *counts),
            _encode_words(self.code),
            _encode_list(self.constants),
            _encode_list([function.encode() for function in self.inner]),
            _encode_words(self.lines),
            _encode_list([name + struct.pack("<ii", start, end) for name, start, end in self.variables]),
            _encode_list(self.upvalue_names),
        )
        return b"".join(parts)


def _encode_list(items: list[bytes]) -> bytes:
    return _INT.pack(len(items)) + b"".join(items)


def _encode_words(words: Sequence[int]) -> bytes:
    return struct.pack(f"<i{len(words)}I", len(words), *words)


class _Reader:
    """A position in a binary chunk."""

    def __init__(self, chunk: bytes, position: int, size: struct.Struct) -> None:
        self._chunk = chunk
        self._position = position
        self._size = size

    def function(self) -> _Function:
        source, first_line, last_line = self._string(), self._integer(), self._integer()
        upvalue_count, parameter_count, vararg_flags, register_count = self._take(4)
        return _Function(
            *(source, first_line, last_line, upvalue_count, parameter_count, vararg_flags, register_count),
            code=self._words(),
            constants=[self._constant() for _ in range(self._integer())],
            inner=[self.function() for _ in range(self._integer())],
            lines=self._words(),
            variables=[(self._string(), self._integer(), self._integer()) for _ in range(self._integer())],
            upvalue_names=[self._string() for _ in range(self._integer())],
        )

    def _take(self, count: int) -> bytes:
        self._position += count
        return self._chunk[self._position - count : self._position]

    def _integer(self) -> int:
        return int.from_bytes(self._take(_INT.size), "little")

    def _string(self) -> bytes:
        return self._take(self._size.size + self._size.unpack_from(self._chunk, self._position)[0])

    def _constant(self) -> bytes:
        kind = self._take(1)
        return kind + (self._string() if kind[0] == _STRING else self._take(_CONSTANT_BYTES[kind[0]]))

    def _words(self) -> Sequence[int]:
        size = 4 * self._integer()
        self._position += size
        return memoryview(self._chunk)[self._position - size : self._position].cast("I")


def _abc(opcode: int, a: int, b: int, c: int = 0) -> int:
    return opcode | a << 6 | c << 14 | b << 23


def _abx(opcode: int, a: int, bx: int) -> int:
    return opcode | a << 6 | bx << 14


def _instructions(code: Sequence[int]) -> Iterator[tuple[int, int, int]]:
    """Yield the index, opcode and register A of each instruction. SETLIST with C = 0 is followed by a plain number."""
    words = enumerate(code)
    for index, word in words:
        yield index, word & 63, word >> 6 & 255
        if word & 63 == _SETLIST and not word >> 14 & 511:
            next(words)


def _bind_parameters_inside(function: _Function, size: struct.Struct) -> None:
    """Make the named parameters local variables that the function assigns from ``...`` itself."""
    named, select_index, free_register = function.parameter_count, len(function.constants), function.register_count
    function.constants += (
        bytes([_STRING]) + size.pack(len(_SELECT) + 1) + _SELECT + b"\0",
        struct.pack("<Bd", _NUMBER, named + 1),
    )
    replacements: dict[int, list[int]] = {}
    for index, opcode, target in _instructions(function.code):
        if opcode == _VARARG:
            results = function.code[index] >> 23  # One more than their number, or 0 for all.
            # A single value may go to a local variable, above which other registers are in use.
            base = free_register if results == 2 else target
            function.register_count = max(function.register_count, base + 3)
            call = [_abx(_GETGLOBAL, base, select_index), _abx(_LOADK, base + 1, select_index + 1)]
            call += _abc(_VARARG, base + 2, 0), _abc(_CALL, base, 0, results)
            replacements[index] = call if base == target else [*call, _abc(_MOVE, target, base)]
    if function.register_count > _REGISTERS_MAX or select_index >= _BX_MAX:
        raise TooComplex(f"{function.first_line}: function or expression too complex")
    function.parameter_count, function.vararg_flags = 0, _IS_VARARG
    _splice(function, _abc(_VARARG, 0, named + 1), replacements)


def _splice(function: _Function, prologue: int, replacements: dict[int, list[int]]) -> None:
    """Prepend an instruction and replace others, and adjust the jumps and the debug information."""
    pieces = [replacements.get(index) or [word] for index, word in enumerate(function.code)]
    moved = list(accumulate(map(len, pieces), initial=1))
    for index, opcode, register in _instructions(function.code):
        if opcode in (_JMP, _FORLOOP, _FORPREP):
            distance = moved[index + 1 + (function.code[index] >> 14) - _JUMP_MAX] - moved[index + 1]
            if abs(distance) > _JUMP_MAX:
                raise TooComplex(f"{function.first_line}: control structure too long")
            pieces[index] = [_abx(opcode, register, distance + _JUMP_MAX)]
    function.code = [prologue, *(word for piece in pieces for word in piece)]
    function.lines = [_PROLOGUE_LINE, *(function.lines[index] for index, piece in enumerate(pieces) for _ in piece)]
    function.variables = [(name, moved[start], moved[end]) for name, start, end in function.variables]


def safe_bytecode(dumped: bytes) -> bytes | None:
    """Return the bytecode to load in place of a compiled chunk, or None if it is safe as it is. Raises TooComplex."""
    header = _HEADER.match(dumped)
    if header is None:
        return None
    size = _SIZES[header[1]]
    main = _Reader(dumped, header.end(), size).function()
    unsafe = [function for function in main.walk() if function.may_overflow]
    for function in unsafe:
        _bind_parameters_inside(function, size)
    return header[0] + main.encode() if unsafe else None
