"""A clock for tests of the cluster bus."""

from __future__ import annotations

import pytest
import trio.testing

from cluster.base import clock
from tests.support.fake_clock import UNIX_START_MS


@pytest.fixture
def virtual_time(monkeypatch: pytest.MonkeyPatch) -> trio.testing.MockClock:
    """A clock for trio and the bus. It advances only while all tasks sleep, and then at once."""
    virtual = trio.testing.MockClock(autojump_threshold=0)
    monkeypatch.setattr(clock, "monotonic_ms", lambda: round(virtual.current_time() * 1000))
    monkeypatch.setattr(clock, "system_unix_ms", lambda: UNIX_START_MS + round(virtual.current_time() * 1000))
    return virtual
