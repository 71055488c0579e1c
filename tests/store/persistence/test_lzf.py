"""Tests of LZF: round trips, known compressed bytes, and damaged ones."""

from __future__ import annotations

import os

import pytest
from hypothesis import strategies as st

from cluster.base.errors import RdbError
from cluster.base.native import lzf
from cluster.base.native.lzf import MAX_EXPANSION
from tests.store.persistence.kernel import given
from tests.store.persistence.rdb_samples import compressible, mutations

pytestmark = pytest.mark.usefixtures("each_build")


@given(st.binary(max_size=2000) | compressible)
def test_round_trip(data: bytes) -> None:
    packed = lzf.compress(data, len(data) - 4)
    if packed is not None:
        assert len(packed) <= len(data) - 4
        assert lzf.decompress(packed, len(data)) == data


@given(st.lists(st.binary(min_size=1, max_size=40), min_size=1, max_size=8), st.integers(1, 3))
def test_earlier_data_never_appears_in_a_result(pieces: list[bytes], times: int) -> None:
    for piece in pieces:
        data = piece * times + piece[::-1]
        packed = lzf.compress(data, len(data))
        assert packed is None or lzf.decompress(packed, len(data)) == data


def test_text_becomes_half_as_long() -> None:
    data = b"".join(b"user:%d is online; " % (number * 7919 % 1000) for number in range(2000))
    packed = lzf.compress(data, len(data))
    assert packed is not None
    assert len(packed) < len(data) / 2


@pytest.mark.parametrize("size", [21, 33, 264, 265, 528, 8191, 8192, 8193, 20_000, 300_000])
def test_runs_and_far_repetitions(size: int) -> None:
    for data in (b"x" * size, b"ab" * size, os.urandom(size) * 3, os.urandom(100) + bytes(size) + os.urandom(100)):
        packed = lzf.compress(data, len(data) - 4)
        if packed is not None:
            assert lzf.decompress(packed, len(data)) == data


def test_a_run_of_one_byte_is_three_bytes_per_264() -> None:
    packed = lzf.compress(b"x" * 264_001, 264_000)
    assert packed is not None
    assert len(packed) <= 3 * 1001 + 4


@pytest.mark.slow
def test_bytes_that_do_not_repeat_are_given_up() -> None:
    data = os.urandom(1 << 20)
    assert lzf.compress(data, len(data) - 4) is None


@pytest.mark.parametrize(
    ("packed", "expected"),
    [
        ("00 61", b"a"),
        ("02 61 62 63", b"abc"),
        ("00 61 20 00", b"aaaa"),  # copy 3 from 1 back: overlapping
        ("01 61 62 e0 01 01", b"ab" * 6),  # long form: 9 + 1 from 2 back
    ],
)
def test_known_bytes(packed: str, expected: bytes) -> None:
    assert lzf.decompress(bytes.fromhex(packed), len(expected)) == expected


@pytest.mark.parametrize(
    ("packed", "length"),
    [
        ("01 61", 2),  # literal run beyond the input
        ("00 61 20 01", 4),  # copy from before the beginning
        ("00 61 20", 4),  # no offset
        ("00 61 e0", 10),  # no length
        ("00 61 20 00", 3),  # more than stated
        ("00 61 20 00", 5),  # less than stated
        ("", 1),
        ("00 61", 1 << 60),  # out of reach
        ("00 61", (1 << 32) + 1),  # the same, where a size has 32 bits
    ],
)
def test_damage(packed: str, length: int) -> None:
    with pytest.raises(RdbError):
        lzf.decompress(bytes.fromhex(packed), length)


@given(st.binary(max_size=300), st.integers(0, 40_000))
def test_random_bytes(data: bytes, length: int) -> None:
    try:
        assert len(lzf.decompress(data, length)) == length <= MAX_EXPANSION * len(data)
    except RdbError:
        pass


@given(st.data())
def test_mutated_bytes(data: st.DataObject) -> None:
    original = data.draw(compressible)
    packed = lzf.compress(original, max(0, len(original) - 4)) or b"\0a"
    try:
        assert len(lzf.decompress(data.draw(mutations(packed)), len(original))) == len(original)
    except RdbError:
        pass
