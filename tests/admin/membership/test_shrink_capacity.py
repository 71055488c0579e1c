"""Tests of the check of memory before ``shrink``."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cluster.admin.errors import Refused
from cluster.admin.membership import shrink_capacity
from cluster.admin.membership.shrink_plan import ShrinkPlan
from cluster.admin.slots.rebalance import Transfer


@pytest.mark.parametrize("limited", ["target", "replica"])
def test_each_future_node_needs_room_for_its_share(monkeypatch: pytest.MonkeyPatch, limited: str) -> None:
    infos = {"source": {"used_memory_dataset": "400"}, "target": {"used_memory": "1000"}, "replica": {}}
    monkeypatch.setattr(shrink_capacity, "read_info", lambda link, _section: infos[link])
    view = Mock(nodes=[Mock(node_id=name, link=name, address=name, slots={0, 1, 2, 3}) for name in infos])
    plan = ShrinkPlan([Transfer("source", "target", 1)], [], {"target": "target"}, {"target": ["target", "replica"]})

    infos[limited]["maxmemory"] = "1100"
    shrink_capacity.require_capacity(view, plan)

    infos[limited]["maxmemory"] = "1099"
    with pytest.raises(Refused, match=f"{limited} would need about 1100 bytes"):
        shrink_capacity.require_capacity(view, plan)
