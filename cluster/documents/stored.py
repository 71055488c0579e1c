"""Decodes JSON documents from RDB files and DUMP payloads. Both readers raise ValueError.

Encoding 3 is JSON text. Encoding 4, of Redis 8.8, is CBOR in which an array of numbers may be packed (RFC 8746).
"""

from __future__ import annotations

import math
import struct
from typing import Any, Final

import msgspec

from cluster.documents.value import JsonValue, document_from
from cluster.errors import CommandError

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
_DEPTH_MAX: Final = 200


def from_text(text: bytes) -> JsonValue:
    try:
        return document_from(text)
    except CommandError as error:
        raise ValueError(error.message.decode("utf-8", "replace").removeprefix("ERR ")) from None


def from_cbor(data: bytes) -> JsonValue:
    import cbor2  # noqa: PLC0415 - Few nodes meet this encoding.

    # The library gives meanings to some tags. With shared values, a few bytes could stand for a huge document.
    refusals = dict.fromkeys((25, 28, 29, 256), _refuse_tag)
    try:
        tree = cbor2.loads(data, semantic_decoders=refusals, max_depth=_DEPTH_MAX)
        return from_text(msgspec.json.encode(_unpacked(tree)))
    except (cbor2.CBORError, struct.error) as error:
        raise ValueError(f"damaged CBOR: {error}") from None


def _refuse_tag(*_arguments: object) -> None:
    raise ValueError("shared values are no JSON")


def _unpacked(item: Any) -> Any:
    """Return an item with lists in place of its packed arrays."""
    kind = type(item)
    if item is None or kind in (str, int, bool) or (kind is float and math.isfinite(item)):
        return item
    if kind is list:
        return [_unpacked(element) for element in item]
    if kind is dict and all(type(name) is str for name in item):
        return {name: _unpacked(member) for name, member in item.items()}
    if getattr(item, "tag", None) in _PACKED_ARRAYS and type(item.value) is bytes:
        return [_unpacked(number) for number in _numbers(item.tag, item.value)]
    raise ValueError(f"CBOR with an item that JSON lacks ({kind.__name__})")


def _numbers(tag: int, data: bytes) -> list[int | float]:
    if tag == _BFLOAT16:  # The upper half of a float of 32 bits.
        data = b"".join(b"\0\0" + half for (half,) in struct.iter_unpack("2s", data))
    return [number for (number,) in struct.iter_unpack(_PACKED_ARRAYS[tag], data)]
