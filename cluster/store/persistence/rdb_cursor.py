"""Reads the basic elements of the RDB format from bytes in memory.

A stated length alone never allocates memory. A length beyond the buffer raises ShortRead, and the caller knows whether
more data can come. All other errors are RdbError with the offset in the file.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable
from typing import Any, Final

from cluster.base.errors import RdbError
from cluster.base.native import lzf
from cluster.base.native.rdb_strings import LENGTH_32BIT, LENGTH_64BIT, StringEncoding
from cluster.store.persistence.rdb_format import ModuleOpcode, rdb_error

_UINT32_BE: Final = struct.Struct(">I")
_UINT64_BE: Final = struct.Struct(">Q")
_INT64: Final = struct.Struct("<q")
_DOUBLE: Final = struct.Struct("<d")
_C_DOUBLE: Final = re.compile(
    rb"\s*([+-]?(?:0x(?:[0-9a-f]+\.?[0-9a-f]*|\.[0-9a-f]+)(?:p[+-]?[0-9]+)?"
    rb"|(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf(?:inity)?|nan))",
    re.IGNORECASE,
).match
UNREADABLE: Final = "Unexpected EOF reading RDB file"
"""Redis's text for data that it cannot read, if it has no other text."""


_WIDEST_INTEGER: Final = 3
"""The encodings 0, 1 and 2 are integers of 1, 2 and 4 bytes."""
_LZF: Final = int(StringEncoding.LZF)
_SHARED_INTEGERS: Final = 10_000
"""Texts of smaller integers are shared. Redis shares the same ones."""
_texts: Final[dict[int, bytes]] = {}
"""The shared texts that were read before."""


class ShortRead(Exception):
    """A signal that the buffer is too short. At least ``missing_bytes`` more are needed."""

    def __init__(self, missing_bytes: int) -> None:
        super().__init__(missing_bytes)
        self.missing_bytes = missing_bytes
        self.read_rest: Callable[[Cursor], Any] | None = None
        """Set if the buffer ends inside a collection that need not be read again: a function that continues at the
        cursor's position and returns the decoded collection. It may raise another ShortRead of this kind."""


class Cursor:
    """A reading position in ``data``, which begins ``base_offset`` bytes after the start of the file."""

    __slots__ = ("accepts_damage", "base_offset", "compact_hash_limit", "data", "position", "repairs")

    def __init__(self, data: bytes, position: int = 0, base_offset: int = 0, accepts_damage: bool = False) -> None:
        self.data = data
        self.position = position
        self.base_offset = base_offset
        self.accepts_damage = accepts_damage
        """True: repair damage that only Redis's deep checks find. False (sanitize-dump-payload yes): such damage is an
        error."""
        self.repairs: list[str] | None = None
        """The repairs of the last value, or None."""
        self.compact_hash_limit = 0
        """The setting hash-max-listpack-entries. A hash with at most this many fields may have to keep their order."""

    @property
    def offset(self) -> int:
        """The position from the start of the file."""
        return self.base_offset + self.position

    def error(self, reason: str) -> RdbError:
        """Return an error for damage at the current position."""
        return rdb_error(self.offset, reason)

    def repair(self, what: str) -> None:
        """Record that the current value differs from its bytes, and ``what`` was wrong with them."""
        if self.repairs is None:
            self.repairs = [what]
        elif what not in self.repairs:
            self.repairs.append(what)

    def forgive(self, complaint: str, what: str) -> None:
        """Record a repair of damage that only deep checks find. Raises RdbError if such damage is not accepted."""
        if not self.accepts_damage:
            raise self.error(complaint)
        self.repair(what)

    def take(self, count: int) -> bytes:
        start = self.position
        end = start + count
        if end > len(self.data):
            raise ShortRead(end - len(self.data))
        self.position = end
        return self.data[start:end]

    def byte(self) -> int:
        position = self.position
        if position >= len(self.data):
            raise ShortRead(1)
        self.position = position + 1
        return self.data[position]

    def length(self) -> int:
        """Return a length or another unsigned number of up to 64 bits."""
        first = self.byte()
        if first < 0x40:
            return first
        if first < 0x80:
            return (first & 0x3F) << 8 | self.byte()
        if first == LENGTH_32BIT:
            number: int = _UINT32_BE.unpack(self.take(4))[0]
            return number
        if first == LENGTH_64BIT:
            long_number: int = _UINT64_BE.unpack(self.take(8))[0]
            return long_number
        if first >= 0xC0:  # This marks an encoded string. Redis uses the other bits as the number.
            return first & 0x3F
        raise self.error(f"Unknown length encoding {first >> 6} in rdbLoadLen()")

    def string(self) -> bytes:
        """Return a string stored in any form; an encoded integer as its text."""
        position = self.position
        data = self.data
        if position >= len(data):
            raise ShortRead(1)
        first = data[position]
        if first < 0x40:  # Most strings are short, so this case comes first.
            end = position + 1 + first
            if end > len(data):
                raise ShortRead(end - len(data))
            self.position = end
            return data[position + 1 : end]
        if first < 0xC0:
            return self.take(self.length())
        self.position = position + 1
        encoding = first & 0x3F
        if encoding < _WIDEST_INTEGER:
            return _text_of(self._integer(1 << encoding))
        if encoding == _LZF:
            return self._compressed_string()
        raise self.error(f"Unknown RDB string encoding type {encoding}")

    def _integer(self, width: int) -> int:
        """Return a signed little-endian integer of ``width`` bytes."""
        data, start = self.data, self.position
        if start + width > len(data):
            raise ShortRead(start + width - len(data))
        self.position = start + width
        number = (data[start + width - 1] ^ 0x80) - 0x80
        for place in range(start + width - 2, start - 1, -1):
            number = number * 256 + data[place]
        return number

    def _compressed_string(self) -> bytes:
        packed_size = self.length()
        size = self.length()
        packed = self.take(packed_size)
        try:
            return lzf.decompress(packed, size)
        except RdbError:
            raise self.error("Invalid LZF compressed string") from None

    def milliseconds(self) -> int:
        """Return a time that is stored in eight bytes, signed."""
        number: int = _INT64.unpack(self.take(8))[0]
        return number

    def double(self) -> float:
        """Return a score that is stored in eight bytes."""
        number: float = _DOUBLE.unpack(self.take(8))[0]
        return number

    def text_double(self) -> float:
        """Return a score that is stored as text with a length byte, or as one of three special lengths."""
        size = self.byte()
        if size == 253:
            return float("nan")
        if size == 254:
            return float("inf")
        if size == 255:
            return float("-inf")
        number = parse_double(self.take(size))
        if number is None:
            raise self.error(UNREADABLE)
        return number

    def skip_module_data(self, texts: list[bytes] | None = None) -> bool:
        """Skip a module's fields including their end mark. ``texts`` gets those that are texts.

        Return False if they hold nothing but the integer 0, with which modules say that they have no data.
        """
        has_data = False
        while True:
            opcode = self.length()
            if opcode == ModuleOpcode.EOF:
                return has_data
            if opcode in (ModuleOpcode.SINT, ModuleOpcode.UINT):
                has_data |= self.length() != 0
                continue
            has_data = True
            if opcode == ModuleOpcode.FLOAT:
                self.take(4)
            elif opcode == ModuleOpcode.DOUBLE:
                self.take(8)
            elif opcode == ModuleOpcode.STRING:
                text = self.string()
                if texts is not None:
                    texts.append(text)
            else:
                raise self.error(f"Unknown module field type {opcode}")


def _text_of(number: int) -> bytes:
    if not 0 <= number < _SHARED_INTEGERS:
        return b"%d" % number
    text = _texts.get(number)
    if text is None:
        text = _texts[number] = b"%d" % number
    return text


def parse_double(text: bytes) -> float | None:
    """Return the number at the start of ``text`` in C's notation, like strtod, or None if there is none."""
    try:
        if b"_" not in text:
            return float(text)
    except ValueError:
        pass
    found = _C_DOUBLE(text)
    if found is None:
        return None
    number = found.group(1)
    if b"x" not in number.lower():
        return float(number)
    try:
        return float.fromhex(number.decode())
    except OverflowError:
        return float("-inf") if number.startswith(b"-") else float("inf")
