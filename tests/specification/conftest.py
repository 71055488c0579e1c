"""Runs each test of the specification with each value of ``failover-behavior``."""

import pytest

from tests.specification.network import Network


@pytest.fixture(params=["redis", "no-handover", "hashslot"], autouse=True)
def behavior(request, monkeypatch):
    """The nodes' ``failover-behavior``. A test that names this fixture shows where they differ."""
    monkeypatch.setattr(Network, "behavior", request.param)
    return request.param
