"""Reads the subset of CBOR (RFC 8949) that represents JSON, including packed arrays of numbers (RFC 8746).

Other tags are rejected. With those for shared values, a few bytes could expand to a huge document. The cbor2 library
can reject them only from version 6, which needs Rust to install on Intel Macs.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator
from typing import Final

from cluster.extensions.documents.numbers import shortest

_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP, _TAG, _SIMPLE = range(8)
"""The major types, in the upper three bits of an item's first byte. The lower five are its additional information."""
_INDEFINITE: Final = 31
_BREAK: Final = b"\xff"
_CONSTANTS: Final = {20: False, 21: True, 22: None}
_FLOATS: Final = {25: ">e", 26: ">f", 27: ">d"}

_POSITIVE_BIGNUM: Final = 2
_NEGATIVE_BIGNUM: Final = 3
_SELF_DESCRIBED: Final = 55799
_BFLOAT16: Final = 0x10000
_PACKED_ARRAYS: Final = {
    64: ">B",
    65: ">H",
    66: ">I",
    67: ">Q",
    68: "<B",
    69: "<H",
    70: "<I",
    71: "<Q",
    72: ">b",
    73: ">h",
    74: ">i",
    75: ">q",
    77: "<h",
    78: "<i",
    79: "<q",
    80: ">e",
    81: ">f",
    82: ">d",
    84: "<e",
    85: "<f",
    86: "<d",
    _BFLOAT16: "<f",
}
"""The format of the elements, by the tag."""
_NARROW_FLOATS: Final = {80: b"FP16", 84: b"FP16", 81: b"FP32", 85: b"FP32", _BFLOAT16: b"BF16"}
"""Widened to a double, the FP32 of 0.1 would be shown as 0.10000000149011612."""
_DEPTH_MAX: Final = 200


def decode(data: bytes) -> object:
    """Return the first item as lists, dicts and scalars. Raise ValueError if it is damaged or has no JSON form."""
    try:
        return _Reader(data).item(0)
    except (ValueError, struct.error) as error:
        raise ValueError(f"damaged CBOR: {error}") from None


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def item(self, depth: int) -> object:
        if depth > _DEPTH_MAX:
            raise ValueError("nested too deeply")
        major, info = self._head()
        if major == _UNSIGNED:
            return self._argument(info)
        if major == _NEGATIVE:
            return -1 - self._argument(info)
        if major == _TEXT:
            return self._string(_TEXT, info).decode()
        if major == _ARRAY:
            return [self.item(depth + 1) for _ in self._elements(info)]
        if major == _MAP:
            return {
                self._string(_TEXT, self._expect(_TEXT)).decode(): self.item(depth + 1) for _ in self._elements(info)
            }
        if major == _TAG:
            return self._tagged(self._argument(info), depth)
        if major == _SIMPLE and info in _CONSTANTS:
            return _CONSTANTS[info]
        if major == _SIMPLE and info in _FLOATS:
            return _numbers(_FLOATS[info], self._take(struct.calcsize(_FLOATS[info])))[0]
        raise ValueError("an item that JSON lacks")

    def _tagged(self, tag: int, depth: int) -> object:
        if tag == _SELF_DESCRIBED:
            return self.item(depth + 1)
        if tag not in _PACKED_ARRAYS and tag not in (_POSITIVE_BIGNUM, _NEGATIVE_BIGNUM):
            raise ValueError(f"unsupported tag {tag}")
        data = self._string(_BYTES, self._expect(_BYTES))
        if tag == _POSITIVE_BIGNUM:
            return int.from_bytes(data)
        if tag == _NEGATIVE_BIGNUM:
            return -1 - int.from_bytes(data)
        if tag == _BFLOAT16:  # The upper half of a 32-bit float.
            data = b"".join(b"\0\0" + half for (half,) in struct.iter_unpack("2s", data))
        numbers = _numbers(_PACKED_ARRAYS[tag], data)
        if float_type := _NARROW_FLOATS.get(tag):
            return [shortest(number, float_type) for number in numbers]
        return numbers

    def _string(self, major: int, info: int) -> bytes:
        if info != _INDEFINITE:
            return self._take(self._argument(info))
        return b"".join(self._take(self._argument(self._expect(major))) for _ in self._elements(info))

    def _elements(self, info: int) -> Iterator[None]:
        """Yield before each element of a container. A false length allocates nothing, because the data runs out."""
        if info == _INDEFINITE:
            while not self._data.startswith(_BREAK, self._position):
                yield
            self._position += 1
        else:
            for _ in range(self._argument(info)):
                yield

    def _head(self) -> tuple[int, int]:
        return divmod(self._take(1)[0], 32)

    def _expect(self, expected: int) -> int:
        """Read the first byte of an item of this major type, and return its additional information."""
        major, info = self._head()
        if major != expected:
            raise ValueError(f"major type {major} instead of {expected}")
        return info

    def _argument(self, info: int) -> int:
        if info > 27:
            raise ValueError("invalid length")
        return info if info < 24 else int.from_bytes(self._take(1 << (info - 24)))

    def _take(self, size: int) -> bytes:
        start = self._position
        self._position += size
        if self._position > len(self._data):
            raise ValueError("unexpected end")
        return self._data[start : self._position]


def _numbers(element_format: str, data: bytes) -> list[int | float]:
    numbers = [number for (number,) in struct.iter_unpack(element_format, data)]
    if not all(map(math.isfinite, numbers)):
        raise ValueError("a number that JSON lacks")
    return numbers
