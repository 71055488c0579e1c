"""HyperLogLog: estimates the number of distinct elements with 16384 registers of 6 bits, in the same bytes as Redis.

A HyperLogLog is a string value: a header of 16 bytes (``HYLL``, the encoding, three zero bytes, the cached cardinality)
and the registers. The dense encoding stores all registers, the sparse one stores runs of equal registers. The functions
change such a ``bytearray`` in place and produce the same bytes as Redis.

A register never decreases. If the highest bit of the cached cardinality is set, the cache is stale.

The loops over all registers or runs are in cluster/base/native/registers.py.

Source: hyperloglog.c. The estimator is Otmar Ertl's (arXiv:1702.01284).
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from typing import Final

from cluster.base.errors import CommandError
from cluster.base.native import registers as loops
from cluster.base.native.registers import HEADER_BYTES, PACK_REGISTERS, REGISTER_COUNT, long_zeros_length, opcode

DENSE_BYTES: Final = HEADER_BYTES + REGISTER_COUNT * 6 // 8
DENSE: Final = 0
SPARSE: Final = 1
NO_REGISTERS: Final = bytes(REGISTER_COUNT)

_RANK_BITS: Final = 50
_ALPHA: Final = 0.721347520444481703680  # 0.5 / ln 2
_STALE: Final = 0x80
_NO_CARDINALITY: Final = 1 << 63
"""The result of C for an estimate that no integer can hold. Only forged registers lead to it."""
_register_of: Final = loops.REGISTER_OF  # Compiled code reads a constant faster than an imported name.
_raise_sparse: Final = loops.RAISE_SPARSE
_merge_registers: Final = loops.MERGE_REGISTERS
_count_ranks: Final = loops.COUNT_RANKS
_count_sparse_ranks: Final = loops.COUNT_SPARSE_RANKS


class CorruptedError(CommandError):
    """The runs of a sparse string do not cover exactly all registers."""

    def __init__(self) -> None:
        super().__init__(b"INVALIDOBJ Corrupted HLL object detected")


def new() -> bytearray:
    """Return an empty HyperLogLog: sparse, with a single run of zeros."""
    return bytearray(b"HYLL\x01" + bytes(11) + b"\x7f\xff")


def is_valid(content: bytes | bytearray) -> bool:
    """Return True if a string has the form of a HyperLogLog (isHLLObjectOrReply). Its runs may still be corrupted."""
    if len(content) < HEADER_BYTES or not content.startswith(b"HYLL") or content[4] > SPARSE:
        return False
    return content[4] == SPARSE or len(content) == DENSE_BYTES


# Changing -------------------------------------------------------------------------------------------------------------


def add(content: bytearray, element: bytes, most_sparse_bytes: int) -> bool:
    """Add an element; return True if a register changed. The caller marks the cache as stale. Raises CorruptedError."""
    position = _register_of(element)
    return raise_register(content, position >> 6, position & 63, most_sparse_bytes)


def raise_register(content: bytearray, index: int, rank: int, most_sparse_bytes: int) -> bool:
    """Raise a register to a rank; return False if it is high enough. Raises CorruptedError."""
    if content[4] == SPARSE:
        is_raised = _raise_sparse(content, index, rank, most_sparse_bytes)
        if is_raised is not None:
            return is_raised
        make_dense(content)
    return _set_dense(content, index, rank)


def _set_dense(content: bytearray, index: int, rank: int) -> bool:
    bit = index * 6
    position, shift = HEADER_BYTES + (bit >> 3), bit & 7
    low = content[position]
    if shift <= 2:
        if low >> shift & 63 >= rank:
            return False
        content[position] = low & ~(63 << shift) | rank << shift
        return True
    high = content[position + 1]
    if (low | high << 8) >> shift & 63 >= rank:
        return False
    both = (low | high << 8) & ~(63 << shift) | rank << shift
    content[position], content[position + 1] = both & 255, both >> 8
    return True


def make_dense(content: bytearray) -> None:
    """Convert a sparse string to the dense encoding. Raises CorruptedError."""
    if content[4] == SPARSE:
        content[HEADER_BYTES:] = PACK_REGISTERS(registers(content))
        content[4] = DENSE


def mark_stale(content: bytearray) -> None:
    content[15] |= _STALE


# Registers as bytes ---------------------------------------------------------------------------------------------------


def registers(content: bytes | bytearray, floor: bytes = NO_REGISTERS) -> bytes:
    """Return all registers, a byte each, and none lower than in ``floor``. Raises CorruptedError."""
    values = _merge_registers(floor, content)
    if values is None:
        raise CorruptedError
    return values


def describe_runs(content: bytes | bytearray) -> bytes:
    """Describe the runs as PFDEBUG DECODE does: ``z:length``, ``Z:length`` and ``v:value,length``."""
    words = []
    position = HEADER_BYTES
    while position < len(content):
        code = content[position]
        if code & 0x80:
            words.append(b"v:%d,%d" % ((code >> 2 & 31) + 1, (code & 3) + 1))
        elif code & 0x40:
            words.append(b"Z:%d" % long_zeros_length(content, position))
            position += 1
        else:
            words.append(b"z:%d" % (code + 1))
        position += 1
    return b" ".join(words)


# Several at once ------------------------------------------------------------------------------------------------------


def store(content: bytearray, values: bytes, most_sparse_bytes: int) -> None:
    """Raise the registers to ``values``, of which none is lower, in Redis's ascending order. Raises CorruptedError."""
    if content[4] == SPARSE:
        if content[HEADER_BYTES:] == b"\x7f\xff":
            runs = _encode_runs(values, most_sparse_bytes)
            if runs is None:
                make_dense(content)
            else:
                content[HEADER_BYTES:] = runs
        current = registers(content)
        for index in _differences(current, values):
            if values[index] > current[index]:
                raise_register(content, index, values[index], most_sparse_bytes)
    if content[4] == DENSE:
        content[HEADER_BYTES:] = PACK_REGISTERS(values)
    mark_stale(content)


def _differences(first: bytes, second: bytes) -> Iterator[int]:
    """Yield the positions at which two strings of registers differ."""
    if first == second:
        return
    both = int.from_bytes(first, "little") ^ int.from_bytes(second, "little")
    for found in re.finditer(rb"[^\x00]", both.to_bytes(REGISTER_COUNT, "little")):
        yield found.start()


def _encode_runs(values: bytes, most_sparse_bytes: int) -> bytes | None:
    """Return the runs after raising an empty string's registers in order, or None if it would become dense."""
    parts: list[bytes] = []
    used = HEADER_BYTES  # Size without the zeros that remain at the end.
    previous, previous_rank, previous_length = -1, 0, 0
    for found in re.finditer(rb"[^\x00]", values):
        index = found.start()
        rank = values[index]
        if rank > loops.GREATEST_SPARSE_RANK:
            return None
        rest_before = REGISTER_COUNT - 1 - previous
        gap, rest = index - previous - 1, REGISTER_COUNT - 1 - index
        zeros = opcode(0, gap)
        tail_before = 2 if rest_before > loops.LONGEST_ZERO_RUN else 1
        tail = 0 if not rest else 2 if rest > loops.LONGEST_ZERO_RUN else 1
        growth = len(zeros) + 1 + tail - tail_before
        if growth > 0 and used + tail_before + growth > most_sparse_bytes:
            return None
        if not gap and rank == previous_rank and previous_length < loops.LONGEST_VALUE_RUN and parts:
            previous_length += 1
            parts[-1] = opcode(rank, previous_length)
        else:
            previous_rank, previous_length = rank, 1
            if zeros:
                parts.append(zeros)
            parts.append(opcode(rank, 1))
            used += len(zeros) + 1
        previous = index
    if previous < REGISTER_COUNT - 1:
        parts.append(opcode(0, REGISTER_COUNT - 1 - previous))
    return b"".join(parts)


# Counting -------------------------------------------------------------------------------------------------------------


def cached_cardinality(content: bytes | bytearray) -> int | None:
    """Return the cached cardinality, or None if it is stale."""
    return None if content[15] & _STALE else int.from_bytes(content[8:16], "little")


def cache_cardinality(content: bytearray, cardinality: int) -> None:
    content[8:16] = cardinality.to_bytes(8, "little")


def count(content: bytes | bytearray) -> int:
    """Return the estimated cardinality. Raises CorruptedError."""
    if content[4] == DENSE:
        return estimate(registers(content))
    histogram = _count_sparse_ranks(content)
    if histogram is None:
        raise CorruptedError
    return _estimate_from(histogram)


def estimate(values: bytes) -> int:
    """Return the cardinality that the registers (a byte each) indicate."""
    return _estimate_from(_count_ranks(values))


def _estimate_from(histogram: list[int]) -> int:
    size = float(REGISTER_COUNT)
    total = size * _tau((size - histogram[_RANK_BITS + 1]) / size)
    for rank in range(_RANK_BITS, 0, -1):
        total = (total + histogram[rank]) * 0.5
    total += size * _sigma(histogram[0] / size)
    if total == 0:
        return _NO_CARDINALITY
    result = _ALPHA * size * size / total
    whole = math.floor(result)
    if result - whole >= 0.5:
        whole += 1
    return whole if whole < _NO_CARDINALITY else _NO_CARDINALITY


def _sigma(x: float) -> float:
    if x == 1.0:
        return math.inf
    y, z = 1.0, x
    while True:
        x *= x
        before = z
        z += x * y
        y += y
        if z == before:
            return z


def _tau(x: float) -> float:
    if x in (0.0, 1.0):
        return 0.0
    y, z = 1.0, 1 - x
    while True:
        x = math.sqrt(x)
        before = z
        y *= 0.5
        z -= (1 - x) * (1 - x) * y
        if z == before:
            return z / 3
