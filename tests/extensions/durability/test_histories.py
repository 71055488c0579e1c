"""Tests of the checker of checks/chaos/histories.py."""

from __future__ import annotations

import pytest

from checks.chaos.histories import Seen, violations


@pytest.mark.parametrize(
    ("seen", "final", "faults"),
    [
        ([Seen("k", 0, None, 0), Seen("k", 2, b"b", 2), Seen("k", 1, b"a", 0)], [b"a", b"b", b"c"], []),
        ([Seen("k", 2, b"b", 2)], [b"a"], ["lost"]),
        ([Seen("k", 1, b"a", 1)], [b"b", b"a"], ["lost"]),
        ([Seen("k", 1, b"a", 2)], [b"a", b"b"], ["stale"]),
        ([], [b"a", b"a"], ["applied 2 times"]),
        ([], [b"refused"], ["refused, but applied"]),
    ],
)
def test_replies_must_agree_with_the_final_list(seen: list[Seen], final: list[bytes], faults: list[str]) -> None:
    assert [text.partition(":")[0] for text in violations(seen, {b"refused"}, {"k": final})] == faults
