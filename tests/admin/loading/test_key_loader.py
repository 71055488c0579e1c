"""Tests of the batches of ``restore`` and ``import``."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from cluster.admin.errors import Refused
from cluster.admin.loading.key_loader import BATCH_BYTES, BATCH_KEYS, ReadAhead, bounded


@pytest.mark.parametrize(
    ("sizes", "lengths"),
    [
        ([], []),
        ([0] * (BATCH_KEYS + 1), [BATCH_KEYS, 1]),
        ([1, BATCH_BYTES - 1, 0, 3 * BATCH_BYTES, BATCH_BYTES, 1], [2, 2, 1, 1]),
    ],
)
def test_a_batch_ends_at_either_limit(sizes: list[int], lengths: list[int]) -> None:
    found = list(bounded(sizes, sizes))
    assert list(map(len, found)) == lengths
    assert [size for batch in found for size in batch] == sizes


def test_only_one_item_is_read_ahead_and_a_failure_waits_for_its_turn() -> None:
    steps: list[str] = []

    def items() -> Iterator[str]:
        for name in "ab":
            steps.append(f"read {name}")
            yield name
        raise Refused("unreadable")

    ahead = ReadAhead(items())
    with pytest.raises(Refused, match="unreadable"):
        for name in ahead:
            ahead.fetch()
            ahead.fetch()
            steps.append(f"wrote {name}")
    assert steps == ["read a", "read b", "wrote a", "wrote b"]
