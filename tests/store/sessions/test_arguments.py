import math

import pytest

from cluster.store.sessions.arguments import read_double, strtod


@pytest.mark.parametrize("text", [b"0x1p99999", b" -0X1.8P+99999"])
def test_strtod_reads_an_overflowing_hexadecimal_number_as_infinity(text):
    assert math.isinf(strtod(text))


@pytest.mark.parametrize("text", [b"0x1p99999inf", b"1p555555555555555555555555555555xinity"])
def test_read_double_refuses_text_after_an_overflowing_number(text):
    assert strtod(text) is None
    assert read_double(text) is None


def test_strtod_refuses_a_second_point_after_an_overflowing_number():
    assert strtod(b"0x" + b"f" * 300 + b".1") == math.inf
    assert strtod(b"0x" + b"f" * 300 + b".1.2") is None
