"""Tests of CRC64 against its definition, and of both implementations against each other."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.store.persistence import crc64 as module
from cluster.store.persistence.crc64 import bulk_crc64, crc64
from tests.store.persistence.kernel import compiled_kernel

JONES = 0xAD93D23594C935A9


def by_definition(data: bytes, crc: int = 0) -> int:
    """Return the CRC64 by its definition, bit by bit, with the least significant bit first."""
    reflected = int(f"{JONES:064b}"[::-1], 2)
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (reflected if crc & 1 else 0)
    return crc


def test_the_check_value() -> None:
    assert crc64(b"123456789") == 0xE9C6D914C4B8D9CA
    assert by_definition(b"123456789") == 0xE9C6D914C4B8D9CA


@given(st.binary(max_size=300), st.integers(0, 300))
def test_it_is_the_definition_in_any_pieces(data: bytes, cut: int) -> None:
    expected = by_definition(data)
    assert crc64(data) == expected
    assert crc64(memoryview(data)[cut:], crc64(data[:cut])) == expected
    assert bulk_crc64()(memoryview(data)[cut:], bulk_crc64()(data[:cut], 0)) == expected


@pytest.mark.ci
@pytest.mark.parametrize("size", [0, 1, 7, 8, 9, 23, 63, 64, 65, 95, 96, 104, 5000])
def test_the_c_computes_the_same(size: int) -> None:
    data = random.Random(size).randbytes(size)
    for before in (0, 2**64 - 5):
        assert compiled_kernel().crc64(memoryview(data), before) == crc64(data, before)


def test_without_the_extension_the_bulk_implementation_is_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[bytes] = []

    def bulk(data: bytes, crc: int) -> int:
        calls.append(data)
        return by_definition(data, crc)

    monkeypatch.setattr(module, "EXTENSION_MISSING", True)
    monkeypatch.setattr(module, "bulk_crc64", lambda: bulk)
    assert crc64(b"123456789") == 0xE9C6D914C4B8D9CA
    assert calls == [b"123456789"]
