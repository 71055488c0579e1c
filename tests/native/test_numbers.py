"""Tests of numbers.c and registers.c: each function does what its reference in Python does."""

from __future__ import annotations

import platform
import random
from types import ModuleType

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.keyspace import hyperloglog, long_double
from cluster.native import kernel, registers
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


@given(st.binary(max_size=40))
def test_register_of(compiled: ModuleType, element: bytes) -> None:
    assert compiled.register_of(element) == registers.register_of(element)


@given(st.binary(max_size=12), st.integers(0, 2**14 - 1), st.booleans())
def test_runs_whole_or_damaged(compiled: ModuleType, runs: bytes, index: int, is_filled: bool) -> None:
    content = hyperloglog.new()[:16] + runs
    covered = sum(int(word.replace(b",", b":").split(b":")[-1]) for word in hyperloglog.describe_runs(content).split())
    if is_filled and covered < 2**14:
        content += (0x4000 + 2**14 - 1 - covered).to_bytes(2, "big")
    floor = bytes((0, 9)) * 2**13
    assert compiled.find_run(content, index) == registers.find_run(content, index)
    assert compiled.merge_registers(floor, content) == registers.merge_registers(floor, content)


def test_dense_registers(compiled: ModuleType) -> None:
    rng = random.Random(1)
    content = b"HYLL" + bytes(12) + rng.randbytes(6144) + bytes(6144)
    for floor in (hyperloglog.NO_REGISTERS, bytes(rng.choices(range(64), k=2**14))):
        merged = compiled.merge_registers(floor, content)
        assert merged == registers.merge_registers(floor, content)
        assert compiled.count_ranks(merged) == registers.count_ranks(merged)
