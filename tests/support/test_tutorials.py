"""Tests that the comparison of a page with real output allows only what varies."""

from __future__ import annotations

import pytest

from tests.support.tutorials import matches


@pytest.mark.parametrize(
    ("shown", "printed", "expected"),
    [
        ("OK", "OK", True),
        ("", "an error", False),
        ("OK", "OK\nmore", False),
        ("…\nOK\n…", "before\nOK", True),
        ("…\nASK 866 …\n…", "MOVED 866 127.0.0.1:7002", False),
        ("a … d", "a b\nc d", False),
        ("after 3.6 seconds", "after 12.0 seconds", True),
        ("price 12.50", "price 12.60", False),
        ("epoch 4", "epoch 5", False),
        ("voters: a, b", "voters:   b, a", True),
        ("voters: a, b", "voters: a, c", False),
        ("bf31795f master\nreplica of bf31795f", "00000001 master\nreplica of 00000001", True),
        ("bf31795f master\nreplica of bf31795f", "00000001 master\nreplica of 00000002", False),
    ],
)
def test_only_what_varies_may_differ(shown: str, printed: str, expected: bool) -> None:
    assert matches(shown, printed, {}) is expected


def test_an_id_keeps_its_node_from_command_to_command() -> None:
    ids: dict[str, str] = {}
    assert matches("bf31795f master", "00000001 master", ids)
    assert not matches("replica of bf31795f", "replica of 00000002", ids)
    assert matches("replica of bf31795f", "replica of 00000001", ids)
