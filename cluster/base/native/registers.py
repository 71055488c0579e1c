"""The loops over the registers of a HyperLogLog (store/keyspace/hyperloglog.py), as in registers.c.

This module is the reference. It leaves long loops to Python's own C: base64 unpacks the registers to one byte each,
because it also splits bytes into groups of six bits.
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Callable
from struct import unpack_from
from typing import Final

from cluster.base.native.choice import chosen

REGISTER_COUNT: Final = 1 << 14
HEADER_BYTES: Final = 16
GREATEST_SPARSE_RANK: Final = 32
LONGEST_VALUE_RUN: Final = 4
LONGEST_ZERO_RUN: Final = 64
_MERGE_SCAN_OPCODES: Final = 5
_ALPHABET: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_DIGITS_TO_NUMBERS: Final = bytes.maketrans(_ALPHABET, bytes(range(64)))
_NUMBERS_TO_DIGITS: Final = bytes.maketrans(bytes(range(64)), _ALPHABET)
_EVERY_0X80: Final = int.from_bytes(b"\x80" * REGISTER_COUNT, "little")
_MASK64: Final = 2**64 - 1
_MULTIPLIER: Final = 0xC6A4A7935BD1E995
_SEED: Final = 0xADC83B19
_LONG_ZEROS: Final = re.compile(b"[\x40-\x7f]")
_SPANS: Final = bytes((code & 3) + 1 if code & 0x80 else (code & 63) + 1 for code in range(256))
"""Number of registers that each opcode of one byte covers."""
_RUNS: Final = [bytes([(code >> 2 & 31) + 1 if code & 0x80 else 0]) * _SPANS[code] for code in range(256)]
"""The values of these registers."""
_STRIDE: Final = 64


def murmur_hash64a(data: bytes, seed: int) -> int:
    """Return the 64-bit MurmurHash2 of ``data``."""
    size = len(data)
    result = seed ^ (size * _MULTIPLIER & _MASK64)
    whole = size >> 3
    if whole:
        for word in unpack_from(f"<{whole}Q", data):
            word = word * _MULTIPLIER & _MASK64
            result = (result ^ ((word ^ (word >> 47)) * _MULTIPLIER & _MASK64)) * _MULTIPLIER & _MASK64
    if size & 7:
        result = (result ^ int.from_bytes(data[whole << 3 :], "little")) * _MULTIPLIER & _MASK64
    result = (result ^ (result >> 47)) * _MULTIPLIER & _MASK64
    return result ^ (result >> 47)


def register_of(element: bytes) -> int:
    """Return 64 times an element's register, plus its rank: the position of the lowest set bit in the hash's rest."""
    hashed = murmur_hash64a(element, _SEED)
    rest = hashed >> 14 | 1 << 50
    return hashed % REGISTER_COUNT * 64 + (rest & -rest).bit_length()


# Opcodes of the sparse encoding: 00xxxxxx a run of zeros, 01xxxxxx yyyyyyyy a long one, 1vvvvvxx the run of a value.


def opcode(rank: int, length: int) -> bytes:
    """Encode a run of registers with one rank. An empty run needs no opcode."""
    if not length:
        return b""
    if rank:
        return bytes((0x80 | (rank - 1) << 2 | (length - 1),))
    if length > LONGEST_ZERO_RUN:
        return bytes((0x40 | (length - 1) >> 8, (length - 1) & 255))
    return bytes((length - 1,))


def raise_sparse(content: bytearray, index: int, rank: int, most_bytes: int) -> bool | None:
    """Raise a register of a sparse string to a rank, and return False if it is high enough (hllSparseSet).

    Return None, without a change, if the rank or the size requires the dense encoding, or if no run has the register.
    """
    run = _find_run(content, index)
    if run is None or rank > GREATEST_SPARSE_RANK:
        return None
    position, first, length, before = run
    code = content[position]
    current = (code >> 2 & 31) + 1 if code & 0x80 else 0
    if current >= rank:
        return False
    runs = opcode(current, index - first) + opcode(rank, 1) + opcode(current, first + length - 1 - index)
    replaced = 2 if 0x40 <= code < 0x80 else 1
    if len(runs) > replaced and len(content) + len(runs) - replaced > most_bytes:
        return None
    content[position : position + replaced] = runs
    _merge_neighbours(content, before)
    return True


def _merge_neighbours(content: bytearray, position: int) -> None:
    """Join runs of the same value, within a few opcodes from ``position`` on."""
    for _ in range(_MERGE_SCAN_OPCODES):
        if position + 1 >= len(content):
            return
        code, following = content[position], content[position + 1]
        length = (code & 3) + (following & 3) + 2
        if code & 0x80 and code & 0xFC == following & 0xFC and length <= LONGEST_VALUE_RUN:
            content[position : position + 2] = bytes((code & 0xFC | (length - 1),))
        else:
            position += 2 if 0x40 <= code < 0x80 else 1


def _find_run(content: bytearray, index: int) -> tuple[int, int, int, int] | None:
    """Find the opcode that covers a register.

    Returns its position, its first register, the length of its run and the position of the opcode before it, which is
    its own for the first opcode. Returns None if there is none.
    """
    spans = content.translate(_SPANS)
    end = len(content)
    position, first, before = HEADER_BYTES, 0, HEADER_BYTES
    while position < end:
        found = _LONG_ZEROS.search(content, position)
        stop = found.start() if found else end
        # Opcodes of one byte up to `stop`: add them up in strides until the stride with the register.
        while position < stop:
            stride_end = min(position + _STRIDE, stop)
            covered = sum(spans[position:stride_end])
            if first + covered > index:
                break
            first += covered
            before, position = stride_end - 1, stride_end
        while position < stop:
            if first + spans[position] > index:
                return position, first, spans[position], before
            first += spans[position]
            before, position = position, position + 1
        if found:
            length = long_zeros_length(content, position)
            if first + length > index:
                return position, first, length, before
            first += length
            before, position = position, position + 2
    return None


def merge_registers(floor: bytes, content: bytes | bytearray) -> bytes | None:
    """Return the registers of a string, a byte each, and none lower than in ``floor``. None: it is corrupted."""
    if content[4]:
        values = _expand(content)
    else:  # Base64 starts with the highest bits, so the bytes are reversed.
        values = binascii.b2a_base64(content[HEADER_BYTES:][::-1], newline=False).translate(_DIGITS_TO_NUMBERS)[::-1]
    if values is None or floor == bytes(REGISTER_COUNT):
        return values
    ours, theirs = int.from_bytes(floor, "little"), int.from_bytes(values, "little")
    not_less = ((ours | _EVERY_0X80) - theirs) & _EVERY_0X80  # One subtraction compares all registers.
    chosen = not_less - (not_less >> 7)
    return (theirs ^ ((ours ^ theirs) & chosen)).to_bytes(REGISTER_COUNT, "little")


def _expand(content: bytes | bytearray) -> bytes | None:
    """Return the registers of all runs, or None unless the runs cover exactly all registers.

    It stops as soon as there are too many registers, because forged runs could need thousands of times their size.
    """
    parts: list[bytes] = []
    covered = 0
    position, end = HEADER_BYTES, len(content)
    while position < end:
        found = _LONG_ZEROS.search(content, position)
        stop = found.start() if found else end
        if stop - position > REGISTER_COUNT:
            return None
        part = b"".join(map(_RUNS.__getitem__, content[position:stop]))
        if found:
            part += bytes(long_zeros_length(content, stop))
        parts.append(part)
        covered += len(part)
        if covered > REGISTER_COUNT:
            return None
        position = stop + 2
    return b"".join(parts) if covered == REGISTER_COUNT else None


def long_zeros_length(content: bytes | bytearray, position: int) -> int:
    """Return the length of the run whose opcode of two bytes is at ``position``."""
    low = content[position + 1] if position + 1 < len(content) else 0
    return ((content[position] & 63) << 8 | low) + 1


def pack_registers(unpacked: bytes) -> bytes:
    """Pack registers into six bits each. Base64 starts with the highest bits, so the bytes are reversed."""
    return binascii.a2b_base64(unpacked.translate(_NUMBERS_TO_DIGITS)[::-1])[::-1]


def count_ranks(values: bytes) -> list[int]:
    """Return how many registers (a byte each) have each of the 64 ranks."""
    counts: list[int] = []
    while sum(counts) < REGISTER_COUNT:
        counts.append(values.count(len(counts)))
    return counts + [0] * (64 - len(counts))


def count_sparse_ranks(content: bytes | bytearray) -> list[int] | None:
    """Return the same counts for a sparse string, or None if it is corrupted."""
    values = _expand(content)
    return None if values is None else count_ranks(values)


REGISTER_OF: Final[Callable[[bytes], int]] = chosen("register_of", register_of)
RAISE_SPARSE: Final[Callable[[bytearray, int, int, int], bool | None]] = chosen("raise_sparse", raise_sparse)
MERGE_REGISTERS: Final[Callable[[bytes, bytes | bytearray], bytes | None]] = chosen("merge_registers", merge_registers)
PACK_REGISTERS: Final = chosen("pack_registers", pack_registers)
COUNT_RANKS: Final[Callable[[bytes], list[int]]] = chosen("count_ranks", count_ranks)
COUNT_SPARSE_RANKS: Final = chosen("count_sparse_ranks", count_sparse_ranks)
"""The functions in use: C in the compiled build, otherwise Python."""
