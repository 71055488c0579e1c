"""Tests of the sums of long doubles, with the digits that a real server prints."""

from __future__ import annotations

from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.store.keyspace.long_double import add, add_in_python, is_finite, is_infinite, is_number, milliseconds

# redis-server 7.0.15 computed these with SET k <left> and INCRBYFLOAT k <right>.
SUMS = [
    (b"0.1", b"0.2", b"0.3"),
    (b"3.0e3", b"200", b"3200"),
    (b"1", b"1e-17", b"1.00000000000000001"),
    (b"1", b"1e-18", b"1"),
    (b"0x10", b"0x1p-3", b"16.125"),
    (b"1e17", b"0.1", b"100000000000000000.1015625"),
    (b"123456789012345678.5", b"1", b"123456789012345679.5"),
    (b"-0.0", b"0", b"0"),
    (b"5.", b".5", b"5.5"),
    (b"-1", b"1", b"0"),
    (b"-0.3", b"0.1", b"-0.2"),
    (b"18446744073709551615", b"2", b"18446744073709551616"),
    (b"1e-4940", b"1e-4940", b"0"),
    (b"17179869184.1", b"0.2", b"17179869184.29999999888241291"),
]


@pytest.mark.parametrize(("left", "right", "total"), SUMS)
def test_sums(left: bytes, right: bytes, total: bytes) -> None:
    assert add(left, right) == add_in_python(left, right) == total


NO_NUMBERS = (
    b"", b" 1", b"1 ", b"1_0", b"e5", b".", b"0x", b"0x.", b"1e", b"nan", b"in", b"--1", b"1\0", b"1e5000", b"-1e5000",
    b"1e-5000", b"1e9999999999", b"1" * 5120,
)  # fmt: skip


@pytest.mark.parametrize("text", NO_NUMBERS)
def test_what_is_no_number(text: bytes) -> None:
    assert not is_number(text)
    assert add(text, b"1") is add(b"1", text) is milliseconds(text) is None


def test_infinity_is_a_number_that_gives_no_sum() -> None:
    for text in (b"inf", b"+InFiNiTy", b"-inf"):
        assert is_number(text) and is_infinite(text) and not is_finite(text)
        assert add(text, b"1") is add(b"1", text) is add(text, b"-inf") is None


def test_the_largest_numbers_have_more_digits_than_python_converts_at_once() -> None:
    text = add(b"1e4932", b"0")
    assert text is not None and len(text) == 4933 and text.startswith(b"1000000000000000000")
    assert add(text, b"0") == text
    assert is_finite(b"9" * 4932 + b".0")
    assert add(b"1e4932", b"1e4932") is None


def test_half_of_the_smallest_denormal_is_no_number() -> None:
    assert not is_number(b"0x1p-16446") and not is_number(b"1.8e-4951")
    assert is_finite(b"0x1.01p-16446") and is_finite(b"1.9e-4951")


@given(st.integers(-(2**64), 2**64), st.integers(0, 17))
def test_what_fits_in_the_mantissa_is_exact(mantissa: int, decimals: int) -> None:
    """A long double can represent each integer of 64 bits, and each such integer divided by a power of two."""
    text = add_in_python(b"%de-%d" % (mantissa * 5**decimals, decimals), b"0")
    assert text is not None and Fraction(text.decode()) == Fraction(mantissa, 2**decimals)


@given(st.integers(2**63, 2**64 - 1), st.integers(1, 200), st.sampled_from((-1, 0, 1)), st.sampled_from((-1, 1)))
def test_rounding_is_to_the_nearest_and_ties_go_to_even(mantissa: int, shift: int, off_tie: int, sign: int) -> None:
    number = sign * ((mantissa << shift) + (1 << shift - 1) + off_tie)
    assert add_in_python(b"%d" % number, b"0") == b"%d" % (round(Fraction(number, 1 << shift)) << shift)


@given(st.decimals(allow_nan=False, allow_infinity=False, min_value=-(10**15), max_value=10**15, places=3))
def test_what_is_printed_can_be_read_again(number: object) -> None:
    text = add(str(number).encode(), b"0")
    assert text is not None and add(text, b"0") == text


def test_seconds_become_milliseconds_rounded_up() -> None:
    texts = (b"0", b"-0.0", b"5", b"0.1", b"1.5", b"0.0001", b"-0.0001", b"-2", b"1e16", b"inf", b"-inf", b"1e4932")
    expected = [0, 0, 5000, 100, 1500, 1, 0, -2000, 10**19, 2**64, -(2**64), 2**64]
    assert [milliseconds(text) for text in texts] == expected
