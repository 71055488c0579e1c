"""The servers for the tests of client libraries: a single node and a cluster, under each setting."""

from __future__ import annotations

import os
from collections.abc import Iterator
from itertools import product
from unittest import mock

import pytest

import hashslot
from cluster.base.compat.table import COMPAT_MODES


@pytest.fixture(autouse=True)
def _own_environment() -> Iterator[None]:
    """Remove the variables that frameworks set, such as Django's TZ."""
    with mock.patch.dict(os.environ):
        yield


@pytest.fixture(
    scope="module",
    params=product([hashslot.Node, hashslot.Cluster], COMPAT_MODES),
    ids=lambda param: f"{param[0].__name__}-{param[1]}",
)
def started(request: pytest.FixtureRequest) -> Iterator[hashslot.ServerSet]:
    kind, version = request.param
    with kind(version=version) as servers:
        yield servers


@pytest.fixture
def servers(started: hashslot.ServerSet) -> hashslot.ServerSet:
    started.reset()
    return started
