"""Tests of numbers.c, bit_loops.c and registers.c: each function does what its reference in Python does."""

from __future__ import annotations

import math
import platform
import random
from types import ModuleType

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.base.native import bit_loops, kernel, registers
from cluster.store.keyspace import hyperloglog, long_double
from tests.support import c_modules

_integers = st.integers(-(2**64), 2**64).map(lambda number: b"%d" % number)
_decimals = st.builds(b"%b.%de%d".__mod__, st.tuples(_integers, st.integers(0, 10**20), st.integers(-40, 12)))
_texts = _integers | _decimals | st.text("0159+-.eExn \0", max_size=6).map(str.encode)


@pytest.fixture(scope="module")
def compiled() -> ModuleType:
    return c_modules.compiled_kernel()


@given(_texts)
@example(b"-9223372036854775808")
@example(b"9223372036854775808")
@example(b"-0")
def test_parse_int64(compiled: ModuleType, text: bytes) -> None:
    assert compiled.parse_int64(text) == compiled.parse_int64(bytearray(text)) == kernel.parse_int64(text)


@given(_texts, _texts)
@example(b"-1e-20", b"0")
@example(b"-9.99e29", b"-9.99e29")
@example(b"1e-5000", b"1")
def test_add_decimals(compiled: ModuleType, left: bytes, right: bytes) -> None:
    assert compiled.add_decimals(left, right) in (None, long_double.add_in_python(left, right))


def test_c_adds_usual_numbers_only_on_x86(compiled: ModuleType) -> None:
    """On other processors, ``long double`` has another format."""
    is_x86 = platform.machine() in ("x86_64", "i686")
    assert compiled.add_decimals(b"0.1", b"0.2") == (b"0.3" if is_x86 else None)


def test_scores_are_printed_and_parsed_as_by_python(compiled: ModuleType) -> None:
    rng = random.Random(1)
    edges = [math.nextafter(10.0**power, side) for power in range(-5, 19) for side in (0, 10.0**power, math.inf)]
    halves = [10**14 + number / 16 for number in range(32)]  # The 18th digit of some is a final 5.
    for value in (*edges, *halves, *(rng.uniform(-1, 1) * 10 ** rng.uniform(-5, 19) for _ in range(5000))):
        assert compiled.format_double(value) == b"%.17g" % value
        text = b"%.*f" % (rng.randrange(21), value)
        assert repr(compiled.simple_double(text)) == repr(float(text))
    # Texts at and beside the middle between two doubles, and at the limit of digits.
    for text in b"9007199254740993 9007199254740993.001 4503599627370497.5 9999999999999999999 -0.0 +1.5 7.".split():
        assert repr(compiled.simple_double(text)) == repr(float(text))


@given(st.sampled_from([b"\0", b"\xff"]), st.integers(0, 40), st.binary(max_size=40), st.data())
def test_bit_loops(compiled: ModuleType, filler: bytes, run: int, rest: bytes, data: st.DataObject) -> None:
    content = filler * run + rest
    start = data.draw(st.integers(0, len(content)))
    part = (content, start, data.draw(st.integers(start, len(content))))
    assert compiled.count_bits(*part) == bit_loops.count_bits(*part)
    for of_ones in (False, True):
        assert compiled.count_fillers(*part, of_ones) == bit_loops.count_fillers(*part, of_ones)
    assert compiled.combine_bits(b"~", [content]) == bit_loops.combine_bits(b"~", [content])
    sources: list[bytes | bytearray] = [rest, bytearray(content[::-1]), content[start:]]
    for operator in (b"&", b"|", b"^"):
        assert compiled.combine_bits(operator, sources) == bit_loops.combine_bits(operator, sources)


def test_bit_loops_stay_inside_their_strings(compiled: ModuleType) -> None:
    for start, stop in ((0, 3), (-1, 1), (2, 1), (0, -1)):
        with pytest.raises(TypeError):
            compiled.count_bits(b"ab", start, stop)
    with pytest.raises(TypeError):
        compiled.combine_bits(b"|", [b"ab", None])


@given(st.binary(max_size=40))
def test_register_of(compiled: ModuleType, element: bytes) -> None:
    assert compiled.register_of(element) == registers.register_of(element)


@given(st.binary(max_size=12), st.booleans())
def test_runs_whole_or_damaged(compiled: ModuleType, runs: bytes, is_filled: bool) -> None:
    content = hyperloglog.new()[:16] + runs
    covered = sum(int(word.replace(b",", b":").split(b":")[-1]) for word in hyperloglog.describe_runs(content).split())
    if is_filled and covered < 2**14:
        content += (0x4000 + 2**14 - 1 - covered).to_bytes(2, "big")
    floor = bytes((0, 9)) * 2**13
    assert compiled.count_sparse_ranks(content) == registers.count_sparse_ranks(content)
    assert compiled.merge_registers(floor, content) == registers.merge_registers(floor, content)


@pytest.mark.parametrize("runs", [b"\x7f\xff", b"\x40\x00\x83\x7f\xfa", b"\x81\x3f\x40", b""], ids=bytes.hex)
@pytest.mark.parametrize("most_bytes", [0, 30, 2**63 - 1])
def test_raise_sparse_gives_the_bytes_of_the_reference(compiled: ModuleType, runs: bytes, most_bytes: int) -> None:
    rng = random.Random(1)
    for span in (8, 200, 2**14):
        content = hyperloglog.new()[:16] + runs
        expected = content.copy()
        for _ in range(300):
            arguments = rng.randrange(span), rng.choice((1, 1, 1, 2, 2, 3, 32, 33)), most_bytes
            assert compiled.raise_sparse(content, *arguments) is registers.raise_sparse(expected, *arguments)
            assert content == expected


def test_dense_registers(compiled: ModuleType) -> None:
    rng = random.Random(1)
    content = b"HYLL" + bytes(12) + rng.randbytes(6144) + bytes(6144)
    for floor in (hyperloglog.NO_REGISTERS, bytes(rng.choices(range(64), k=2**14))):
        merged = compiled.merge_registers(floor, content)
        assert merged == registers.merge_registers(floor, content)
        assert compiled.count_ranks(merged) == registers.count_ranks(merged)
        assert compiled.pack_registers(merged) == registers.pack_registers(merged)
        assert registers.merge_registers(floor, content[:16] + compiled.pack_registers(merged)) == merged
