"""Vector sets in RDB files and DUMP payloads, as the fields of a module's value.

The layout is: module id, dimensions, number of elements, M * 256 + quantization, flags. With REDUCE: the dimensions of
the input and, from Redis, the matrix. For each element: name, attributes (by a flag), direction, and a counted list of
numbers. The last number holds the floats ``length`` and ``peak``; the others are Redis's graph.

Hashslot stores no graph. Redis could not search such a set, so it is saved under another module id, which Redis
refuses.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Iterator
from typing import Final

from cluster.store.keyspace.vector_sets import (
    DIMENSIONS_MAX,
    LINKS_MAX,
    LINKS_MIN,
    Element,
    Quantization,
    Shape,
    VectorSetValue,
)
from cluster.store.persistence.module_fields import encode_fields, read_number, read_text
from cluster.store.persistence.rdb_cursor import Cursor

_IS_REDUCED, _HAS_ATTRIBUTES = 1, 2
_FLOATS: Final = struct.Struct("<ff")
_DAMAGED: Final = "Vector set integrity check failed."


def fields_of(value: VectorSetValue) -> Iterator[bytes]:
    """Yield the encoded fields of a set."""
    shape = value.shape
    yield encode_fields(shape.dimensions, len(value), shape.links * 256 + shape.quantization)
    if shape.input_dimensions:
        yield encode_fields(_HAS_ATTRIBUTES | _IS_REDUCED, shape.input_dimensions)
    else:
        yield encode_fields(_HAS_ATTRIBUTES)
    for name, element in value.items():
        floats = int.from_bytes(_FLOATS.pack(element.length, element.peak), "little")
        yield encode_fields(name, element.attributes, element.direction, 1, floats)


def read_vector_set(cursor: Cursor, *, has_matrix: bool) -> VectorSetValue:
    """Read the fields of a set. Those of Redis 8.0 have a matrix. Raises RdbError."""
    dimensions, count = read_number(cursor, 1, DIMENSIONS_MAX), read_number(cursor, 1)
    links, quantization = divmod(read_number(cursor), 256)
    if not LINKS_MIN <= links <= LINKS_MAX or quantization > max(Quantization):
        raise cursor.error(_DAMAGED)
    flags = read_number(cursor, 0, _IS_REDUCED | _HAS_ATTRIBUTES)
    input_dimensions = read_number(cursor, 1, DIMENSIONS_MAX) if flags & _IS_REDUCED else 0
    shape = Shape(dimensions, Quantization(quantization), links, input_dimensions)
    if input_dimensions and has_matrix and not _is_hadamard(read_text(cursor), shape):
        raise cursor.error("The vector set was reduced with an unknown matrix.")
    value = VectorSetValue(shape)
    for _ in range(count):
        name, attributes = read_text(cursor), read_text(cursor) if flags & _HAS_ATTRIBUTES else b""
        direction = read_text(cursor)
        for _ in range(read_number(cursor, 1) - 1):
            read_number(cursor)
        length, peak = _FLOATS.unpack(read_number(cursor).to_bytes(8, "little"))
        if len(direction) != shape.direction_bytes or not value.set(name, Element(length, peak, direction, attributes)):
            raise cursor.error(_DAMAGED)
    return value


def _is_hadamard(matrix: bytes, shape: Shape) -> bool:
    """Return whether a matrix reduces vectors as ``project`` does."""
    columns = shape.input_dimensions
    return len(matrix) == 4 * shape.dimensions * columns and all(
        abs(factor * columns**0.5 - (-1) ** (index // columns & index % columns).bit_count()) < 1e-5
        for index, factor in enumerate(array("f", matrix))
    )
