"""The clock of the tests of the append only file."""

from __future__ import annotations

import pytest

from cluster.base import clock


@pytest.fixture
def now(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Stop the clock at a second that the test can set. Otherwise a new second could begin an fsync."""
    time = [1_000_000]
    monkeypatch.setattr(clock, "system_unix_ms", lambda: time[0] * 1000)
    return time
