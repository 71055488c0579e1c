"""How two states of a key differ."""

import pytest

from cluster.admin.comparing.states import ABSENT, State, mismatch_of
from cluster.admin.loading.equality import Mismatch
from tests.admin.comparing.scripted_sides import text

NOW_MS = 1_000_000


@pytest.mark.parametrize(
    ("source", "target", "expected"),
    [
        (text(1, NOW_MS + 9000), text(1, NOW_MS + 11_000), None),
        (text(1, NOW_MS + 9000), text(1, NOW_MS + 11_001), Mismatch.TTL),
        (text(1, NOW_MS + 1), text(1), Mismatch.TTL),
        (text(1, NOW_MS + 1999), ABSENT, None),
        (text(1, NOW_MS + 2001), ABSENT, Mismatch.MISSING),
        (ABSENT, text(1), Mismatch.EXTRA),
        (ABSENT, (text(1)[0], -2), None),
    ],
)
def test_expiry_times_may_differ_by_two_seconds(source: State, target: State, expected: Mismatch | None) -> None:
    assert mismatch_of(source, target, NOW_MS) is expected
