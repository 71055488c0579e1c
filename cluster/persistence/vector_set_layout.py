"""Vector sets in RDB files and DUMP payloads, as the fields of a module's value.

Layout      Module id, dimensions, number of elements, M * 256 + quantization, flags. With REDUCE: the dimensions of the
            input and, from Redis, the matrix. For each element: name, attributes (by a flag), direction, and a counted
            list of numbers. The last number holds the floats ``length`` and ``peak``; the others are Redis's graph.
Decision    Ours has no graph. Redis could not search such a set, so ours has another module id, which Redis refuses.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Iterable, Iterator
from typing import Final

from cluster.keyspace.vector_sets import (
    DIMENSIONS_MAX,
    LINKS_MAX,
    LINKS_MIN,
    Element,
    Quantization,
    Shape,
    VectorSetValue,
)
from cluster.native.rdb_strings import encode_length, encode_string
from cluster.persistence.rdb_cursor import Cursor
from cluster.persistence.rdb_format import ModuleOpcode, RdbType, module_type_name

_REDIS_ID: Final = 0xBDE72DA2BB1EB400  # "vectorset", version 0
_OWN_ID: Final = 0x85AB21B25A2D5400  # "hashslotV", version 0
_IS_REDUCED, _HAS_ATTRIBUTES = 1, 2
_FLOATS: Final = struct.Struct("<ff")
_DAMAGED: Final = "Vector set integrity check failed."


def vector_set_layout(value: VectorSetValue) -> tuple[int, Iterable[bytes]]:
    """Return the type code and the pieces of a set."""
    return int(RdbType.MODULE_2), _pieces(value)


def _pieces(value: VectorSetValue) -> Iterator[bytes]:
    shape = value.shape
    yield encode_length(_OWN_ID) + _fields(shape.dimensions, len(value), shape.links * 256 + shape.quantization)
    if shape.input_dimensions:
        yield _fields(_HAS_ATTRIBUTES | _IS_REDUCED, shape.input_dimensions)
    else:
        yield _fields(_HAS_ATTRIBUTES)
    for name, element in value.items():
        floats = int.from_bytes(_FLOATS.pack(element.length, element.peak), "little")
        yield _fields(name, element.attributes, element.direction, 1, floats)
    yield bytes((ModuleOpcode.EOF,))


def _fields(*fields: int | bytes) -> bytes:
    return b"".join(
        b"%c%b" % (ModuleOpcode.UINT, encode_length(field))
        if isinstance(field, int)
        else b"%c%b" % (ModuleOpcode.STRING, encode_string(field, compress=False))
        for field in fields
    )


def read_vector_set(cursor: Cursor) -> VectorSetValue:
    """Read a set that Hashslot or Redis 8.0 has written. Raises RdbError for the value of any other module."""
    module_id = cursor.length()
    if module_id not in (_OWN_ID, _REDIS_ID):
        module = module_type_name(module_id)
        raise cursor.error(f"The RDB file contains module data I can't load: no matching module type '{module}'")
    dimensions, count = _number(cursor, 1, DIMENSIONS_MAX), _number(cursor, 1)
    links, quantization = divmod(_number(cursor), 256)
    if not LINKS_MIN <= links <= LINKS_MAX or quantization > max(Quantization):
        raise cursor.error(_DAMAGED)
    flags = _number(cursor, 0, _IS_REDUCED | _HAS_ATTRIBUTES)
    input_dimensions = _number(cursor, 1, DIMENSIONS_MAX) if flags & _IS_REDUCED else 0
    shape = Shape(dimensions, Quantization(quantization), links, input_dimensions)
    if input_dimensions and module_id == _REDIS_ID and not _is_hadamard(_text(cursor), shape):
        raise cursor.error("The vector set was reduced with an unknown matrix.")
    value = VectorSetValue(shape)
    for _ in range(count):
        name, attributes = _text(cursor), _text(cursor) if flags & _HAS_ATTRIBUTES else b""
        direction = _text(cursor)
        for _ in range(_number(cursor, 1) - 1):
            _number(cursor)
        length, peak = _FLOATS.unpack(_number(cursor).to_bytes(8, "little"))
        if len(direction) != shape.direction_bytes or not value.set(name, Element(length, peak, direction, attributes)):
            raise cursor.error(_DAMAGED)
    if cursor.length() != ModuleOpcode.EOF:
        raise cursor.error(_DAMAGED)
    return value


def _is_hadamard(matrix: bytes, shape: Shape) -> bool:
    """Return whether a matrix reduces vectors as ``project`` does."""
    columns = shape.input_dimensions
    return len(matrix) == 4 * shape.dimensions * columns and all(
        abs(factor * columns**0.5 - (-1) ** (index // columns & index % columns).bit_count()) < 1e-5
        for index, factor in enumerate(array("f", matrix))
    )


def _number(cursor: Cursor, lowest: int = 0, highest: int = 2**64 - 1) -> int:
    if cursor.length() != ModuleOpcode.UINT or not lowest <= (number := cursor.length()) <= highest:
        raise cursor.error(_DAMAGED)
    return number


def _text(cursor: Cursor) -> bytes:
    if cursor.length() != ModuleOpcode.STRING:
        raise cursor.error(_DAMAGED)
    return cursor.string()
