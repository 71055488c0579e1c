"""Fixtures for the tests of memory."""

from __future__ import annotations

import pytest


@pytest.fixture(autouse=True)
def _without_waiting_values(own_reclaimer: None) -> None:
    """Keep the deleted values of earlier tests out of used memory."""
