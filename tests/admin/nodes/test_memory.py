"""The CLI's check of a successor's memory."""

from __future__ import annotations

import pytest

from cluster.admin.nodes.memory import memory_shortage


@pytest.mark.parametrize(
    ("old", "new", "is_short"),
    [
        pytest.param((50, 0), (50, 0), False, id="no limits"),
        pytest.param((50, 100), (50, 50), False, id="a lower limit that suffices"),
        pytest.param((50, 100), (0, 49), True, id="before the sync"),
        pytest.param((50, 100), (101, 100), True, id="a server that needs more for the same keys"),
        pytest.param((101, 100), (110, 100), False, id="a full cache"),
        pytest.param((100, 100), (100, 99), True, id="a full cache and a lower limit"),
    ],
)
def test_memory_shortage(old: tuple[int, int], new: tuple[int, int], is_short: bool) -> None:
    infos = [{"used_memory": str(used), "maxmemory": str(limit)} for used, limit in (old, new)]

    assert bool(memory_shortage(*infos)) is is_short
