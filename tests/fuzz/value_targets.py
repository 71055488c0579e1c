"""The parsers of strings that clients store: numbers and HyperLogLogs. The compiled build has both in C."""

from __future__ import annotations

import contextlib
import math
from zlib import crc32

from cluster.base.native import kernel, registers
from cluster.store.keyspace import hyperloglog, long_double
from tests.fuzz.target import Target

_MOST_SPARSE_BYTES = 3000


def numbers_target() -> Target:
    def parse(data: bytes) -> object:
        left, _, right = data.partition(b" ")
        found = (kernel.parse_int64(left), kernel.simple_double(left), long_double.add(left, right))
        return tuple(value is None for value in found)

    def compare(data: bytes) -> None:
        left, _, right = data.partition(b" ")
        integer, double = kernel.parse_int64(left), kernel.simple_double(left)
        assert integer is None or (b"%d" % integer == left and -(2**63) <= integer < 2**63)
        assert double is None or (double == float(left) and not math.isnan(double))
        assert long_double.add(left, right) == long_double.add_in_python(left, right)

    samples = (b"0 1", b"-9223372036854775808 0.1", b"10.5 -0.0001", b"5.0e3 1e-17", b"inf 1", b"0x1p4 .5")
    tokens = (b"-", b"+", b".", b"e", b"e4932", b"e-4950", b"inf", b"nan", b"0" * 20, b"9" * 20, b"\0", b" ")
    return Target("numbers", samples, tokens, parse, (), compare)


def hyperloglog_target() -> Target:
    def parse(data: bytes) -> object:
        if not hyperloglog.is_valid(data):
            return None
        content = bytearray(data)
        return hyperloglog.add(content, data, _MOST_SPARSE_BYTES), hyperloglog.count(content) > 0, content[4]

    def compare(data: bytes) -> None:
        assert registers.REGISTER_OF(data) == registers.register_of(data)
        if not hyperloglog.is_valid(data):
            return
        floor = bytes(registers.REGISTER_COUNT)
        assert registers.MERGE_REGISTERS(floor, data) == registers.merge_registers(floor, data)
        if data[4] == hyperloglog.SPARSE:
            assert registers.COUNT_SPARSE_RANKS(data) == registers.count_sparse_ranks(data)
            rank, index = divmod(crc32(data) % (34 * registers.REGISTER_COUNT), registers.REGISTER_COUNT)
            content, expected, arguments = bytearray(data), bytearray(data), (index, rank, _MOST_SPARSE_BYTES)
            assert registers.RAISE_SPARSE(content, *arguments) is registers.raise_sparse(expected, *arguments)
            assert content == expected
        with contextlib.suppress(hyperloglog.CorruptedError):
            values = hyperloglog.registers(data)
            assert registers.COUNT_RANKS(values) == registers.count_ranks(values)

    def with_elements(count: int, most_sparse_bytes: int = _MOST_SPARSE_BYTES) -> bytes:
        content = hyperloglog.new()
        for number in range(count):
            hyperloglog.add(content, b"%d" % number, most_sparse_bytes)
        return bytes(content)

    samples = tuple(with_elements(count) for count in (0, 1, 20))
    tokens = (b"\x7f\xff", b"\x7f\xfe", b"\x40\x00", b"\x00", b"\x3f", b"\x80", b"\xff")
    refusals = (hyperloglog.CorruptedError,)
    return Target("hyperloglog", samples, tokens, parse, refusals, compare, (with_elements(20, 0),))
