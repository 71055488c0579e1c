"""Runs each test of the specification with each value of ``failover-behavior``."""

import inspect

import pytest

from cluster.base.settings import Settings
from tests.specification.network import Network

DEFAULT = Settings().failover_behavior_in_effect


@pytest.fixture(params=["redis", "no-handover", "hashslot"], autouse=True)
def behavior(request, monkeypatch):
    """The nodes' ``failover-behavior``. A test that names this fixture shows where they differ."""
    monkeypatch.setattr(Network, "behavior", request.param)
    return request.param


def pytest_itemcollected(item):
    """Mark the cases with other values than the default as slow, unless the test shows where the values differ."""
    value = item.callspec.params.get("behavior") if hasattr(item, "callspec") else None
    if value not in (None, DEFAULT) and "behavior" not in inspect.signature(item.function).parameters:
        item.add_marker(pytest.mark.slow)
