"""Tests of the normalisation of replies: it hides times that depend on the clock, and no other numbers."""

from __future__ import annotations

import time

import pytest

from tests.support.differential.normalise import hide_relative_times
from tests.support.differential.vocabulary import FAR_MS, FAR_S, without_tie


def _now_ms() -> int:
    return int(time.time() * 1000)


def test_times_that_are_left_are_hidden() -> None:
    for end_ms in (int(FAR_MS), 2**63 - 1):
        left_ms = end_ms - _now_ms()
        for text in (b":%d\r\n" % left_ms, b":%d\r\n" % ((left_ms + 500) // 1000)):
            assert hide_relative_times(text) == b":<left until then>\r\n"
    assert hide_relative_times(b":99999\r\n") == b":<left>\r\n"
    assert hide_relative_times(b":%d\r\n" % (_now_ms() + 100_000_000)) == b":<then>\r\n"


@pytest.mark.parametrize("text", [FAR_S, FAR_MS, b"9223372036854775807", b"-9223372036854775808", b"12345", b"-1"])
def test_other_numbers_stay(text: bytes) -> None:
    assert hide_relative_times(b":" + text) == b":" + text


@pytest.mark.parametrize(
    ("drawn", "sent"),
    [
        (b"EXPIRE a 100000 XX gt", b"EXPIRE a 50000 XX gt"),
        (b"pexpire a 100000000 GT", b"pexpire a 50000000 GT"),
        (b"EXPIRE a 50000", b"EXPIRE a 100000"),  # Damage has removed GT.
        (b"EXPIRE a 100000 LT", b"EXPIRE a 100000 LT"),
        (b"EXPIREAT a 100000 GT", b"EXPIREAT a 100000 GT"),
    ],
)
def test_gt_never_has_the_duration_of_a_stored_expiry(drawn: bytes, sent: bytes) -> None:
    assert without_tie(tuple(drawn.split())) == tuple(sent.split())
