"""The vector set: named vectors with attributes, searched by the cosine of their angle.

A vector is stored as its length and its direction. The quantization decides how many bits the direction has.
There is no index. A search compares all elements, so it is exact, and its time grows with the set.
"""

from __future__ import annotations

import enum
import heapq
import math
import operator
import struct
from array import array
from collections.abc import Callable, Iterable, Sequence
from typing import ClassVar, Final, NamedTuple

from cluster.base.errors import WRONGTYPE, CommandError
from cluster.base.native.members import MEMBER_TABLE, MemberTable
from cluster.store.keyspace.digest import mix, xor

DIMENSIONS_MAX: Final = 65536
LINKS_MIN: Final = 4
LINKS_MAX: Final = 4096
_OBJECT_BYTES: Final = 200
_HEADER: Final = struct.Struct("<ff")
"""The start of an element's record: ``length`` and ``peak``. The direction and the attributes follow."""

_dot: Callable[[Iterable[float], Iterable[float]], float] = getattr(
    math, "sumprod", lambda one, other: sum(map(operator.mul, one, other))
)
"""The scalar product. Python has it from 3.12 on."""


class Quantization(enum.IntEnum):
    """The forms of a direction, with the names of VINFO and the numbers of RDB files."""

    F32 = 0
    INT8 = 1
    BIN = 2


class Element(NamedTuple):
    """A stored vector with its attributes."""

    length: float
    peak: float  # With INT8: the value that 127 represents.
    direction: bytes
    attributes: bytes = b""


class Shape(NamedTuple):
    """The properties that the first VADD fixes for a set."""

    dimensions: int
    quantization: Quantization
    links: int  # The option M.
    input_dimensions: int  # Before REDUCE; 0 without it.

    @property
    def direction_bytes(self) -> int:
        return (4 * self.dimensions, self.dimensions, (self.dimensions + 63) // 64 * 8)[self.quantization]

    def quantize(self, vector: Sequence[float]) -> Element:
        """Return the stored form of a vector."""
        length = _single(math.hypot(*vector)) or 1.0
        if self.quantization is Quantization.BIN:
            bits = int("".join("1" if part > 0 else "0" for part in reversed(vector)), 2)
            return Element(length, 0.0, bits.to_bytes(self.direction_bytes, "little"))
        unit = array("f", [part / length for part in vector])
        if self.quantization is Quantization.F32:
            return Element(length, 0.0, unit.tobytes())
        peak = max(map(abs, unit))
        if not peak or not math.isfinite(length):
            return Element(length, 0.0, bytes(self.dimensions))
        factor = _single(127 / peak)
        steps = array("f", [part * factor for part in unit])
        return Element(length, peak, array("b", [int(step + math.copysign(0.5, step)) for step in steps]).tobytes())

    def vector_of(self, element: Element) -> Sequence[float]:
        """Return the vector of an element, as far as the quantization has kept it."""
        direction = element.direction
        if self.quantization is Quantization.BIN:
            return [1.0 if direction[index // 8] >> index % 8 & 1 else -1.0 for index in range(self.dimensions)]
        if self.quantization is Quantization.F32:
            unit = array("f", direction)
        else:
            unit = array("f", [step * element.peak / 127 for step in array("b", direction)])
        return array("f", [part * element.length for part in unit])

    def cosine_with(self, query: Element) -> Callable[[Element], float]:
        """Return the function that compares an element with ``query``."""
        if self.quantization is Quantization.BIN:
            bits = int.from_bytes(query.direction)
            return lambda other: 1 - 2 * (bits ^ int.from_bytes(other.direction)).bit_count() / self.dimensions
        if self.quantization is Quantization.F32:
            unit = list(array("f", query.direction))
            return lambda other: _dot(unit, array("f", other.direction))
        steps, factor = list(array("b", query.direction)), query.peak / 127**2
        return lambda other: _dot(steps, array("b", other.direction)) * factor * other.peak


def _single(number: float) -> float:
    """Round to a float of 32 bits."""
    return array("f", (number,))[0]


def project(vector: Sequence[float], dimensions: int) -> Sequence[float]:
    """Reduce a vector to the first parts of its Walsh-Hadamard transform, which gives the vectors of Redis 8.0.6."""
    rounds = (len(vector) - 1).bit_length()
    parts = [*vector, *[0.0] * (2**rounds - len(vector))]
    for _ in range(rounds):
        even, odd = parts[::2], parts[1::2]
        parts = [*map(operator.add, even, odd), *map(operator.sub, even, odd)]
    divisor = math.sqrt(len(vector))
    return array("f", [parts[index % len(parts)] / divisor for index in range(dimensions)])


class VectorSetValue:
    """A vector set. See ``CollectionValue`` for the methods that all types have."""

    __slots__ = ("added_count", "attribute_count", "records", "shape")
    type_name: ClassVar[bytes] = b"vectorset"

    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self.records: MemberTable[bytes] = MEMBER_TABLE(True)
        self.attribute_count = 0
        self.added_count = 0

    def __len__(self) -> int:
        return len(self.records)

    def __getitem__(self, name: bytes) -> Element:
        return _element(self.records[name], self.shape.direction_bytes)

    def get(self, name: bytes) -> Element | None:
        return self[name] if name in self.records else None

    def items(self) -> Iterable[tuple[bytes, Element]]:
        size = self.shape.direction_bytes
        return ((name, _element(record, size)) for name, record in self.records.items())

    def set(self, name: bytes, element: Element) -> bool:
        """Store an element; return whether it is new."""
        before = self.get(name)
        self.records.set(name, _HEADER.pack(element.length, element.peak) + element.direction + element.attributes)
        self.attribute_count += bool(element.attributes) - bool(before and before.attributes)
        self.added_count += before is None
        return before is None

    def remove(self, name: bytes) -> bool:
        """Remove an element; return whether there was one."""
        before = self.get(name)
        self.attribute_count -= bool(before and before.attributes)
        return self.records.discard(name)

    def nearest(
        self, query: Element, count: int, accepts: Callable[[bytes], bool] | None = None
    ) -> list[tuple[bytes, float]]:
        """Return the ``count`` most similar elements whose attributes are accepted, with scores from 1 down to 0.

        Equal scores are in the order of the names, so that replicas answer like their master.
        """
        cosine = self.shape.cosine_with(query)
        ranked = (
            (-min(max(-1.0, cosine(element)), 1.0), name)  # In this order of arguments, NaN becomes -1.
            for name, element in self.items()
            if accepts is None or accepts(element.attributes)
        )
        best = heapq.nsmallest(min(count, len(self)), ranked)
        return [(name, 1 - _single(1 + _single(negated)) / 2) for negated, name in best]

    def encoding(self) -> bytes:
        return b"raw"

    def copy(self) -> VectorSetValue:
        other = VectorSetValue(self.shape)
        other.records = self.records.copy()
        other.attribute_count, other.added_count = self.attribute_count, self.added_count
        return other

    def free_effort(self) -> int:
        return len(self)

    def memory_bytes(self, samples: int) -> int:
        return _OBJECT_BYTES + self.records.memory_bytes

    def mix_into_digest(self, digest: bytes) -> bytes:
        digest = mix(digest, b"vectorset %d %d %d %d" % self.shape)
        for name, record in self.records.items():
            digest = xor(digest, b"%d %b%b" % (len(name), name, record))
        return digest


def _element(record: bytes, direction_bytes: int) -> Element:
    length, peak = _HEADER.unpack_from(record)
    end = _HEADER.size + direction_bytes
    return Element(length, peak, record[_HEADER.size : end], record[end:])


def checked_vector_set(value: object) -> VectorSetValue | None:
    """Return the value if it is a vector set or missing. Raises CommandError (WRONGTYPE)."""
    if value is None or type(value) is VectorSetValue:
        return value
    raise CommandError(WRONGTYPE)
