"""Fixtures for the tests of memory."""

from __future__ import annotations

import gc

import pytest

from cluster.keyspace.reclaim import RECLAIMER


@pytest.fixture(scope="module")
def _without_old_servers() -> None:
    """Collect the servers of earlier tests, whose large values would begin to wait in the middle of a test."""
    gc.collect()


@pytest.fixture(autouse=True)
def _without_waiting_values(_without_old_servers: None) -> None:
    """Free the deleted values of earlier tests. All servers of a process count them as used memory."""
    RECLAIMER.drain(60_000_000)
