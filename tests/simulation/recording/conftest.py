"""The end of each test's world."""

from collections.abc import Iterator

import pytest

from cluster.simulation.world import close_worlds


@pytest.fixture(autouse=True)
def _closed_world() -> Iterator[None]:
    yield
    close_worlds()
