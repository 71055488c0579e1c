"""Comparison of INCRBYFLOAT's arithmetic with a real server, for random numbers."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.store.keyspace.long_double import add, is_number
from tests.support.servers import RealRedis
from tests.support.wire import ReplyError

pytestmark = pytest.mark.real_redis

_signs = st.sampled_from((b"", b"-", b"+"))
_digits = st.integers(0, 10**22).map(lambda number: b"%d" % number)
_exponents = st.integers(-30, 60).map(lambda number: b"%d" % number)
numbers = st.one_of(
    st.builds(lambda sign, whole: sign + whole, _signs, _digits),
    st.builds(lambda sign, whole, part: sign + whole + b"." + part, _signs, _digits, _digits),
    st.builds(lambda sign, whole, power: sign + whole + b"e" + power, _signs, _digits, _exponents),
    st.builds(lambda sign, whole, power: b"%b0x%xp%b" % (sign, int(whole), power), _signs, _digits, _exponents),
)
texts = st.one_of(numbers, st.text("0123456789+-.eExXpPinfaN ", max_size=8).map(str.encode))


@pytest.fixture(scope="module")
def server() -> Iterator[RealRedis]:
    with RealRedis() as real:
        yield real


@given(left=texts, right=texts)
def test_sums_agree_digit_for_digit(server: RealRedis, left: bytes, right: bytes) -> None:
    with server.raw() as connection:
        connection.call("SET", "sum", left)
        theirs = connection.ask("INCRBYFLOAT", "sum", right)
    assert _sum(left, right) == (str(theirs) if isinstance(theirs, ReplyError) else theirs)


def _sum(left: bytes, right: bytes) -> bytes | str:
    if not is_number(left) or not is_number(right):
        return "ERR value is not a valid float"
    return add(left, right) or "ERR increment would produce NaN or Infinity"


def test_the_examples_above_do_add_up() -> None:
    assert _sum(b"0.1", b"0.2") == b"0.3"
