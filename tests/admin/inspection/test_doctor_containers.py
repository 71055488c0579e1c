"""``doctor`` after all addresses have changed, and under a memory limit."""

from __future__ import annotations

import attrs
import pytest

from cluster.admin.inspection.doctor import examine
from cluster.admin.inspection.doctor_diagnostics import Diagnostics
from cluster.admin.inspection.doctor_notices import changed_addresses, memory_limits
from tests.admin.inspection.test_doctor import facts_of, healthy, texts, with_info


def connected_to(count: int) -> Diagnostics:
    report = facts_of(healthy())[0]
    rows = sorted(report.rows, key=lambda row: not row.is_myself)
    return attrs.evolve(report, rows=tuple(attrs.evolve(row, is_connected=i <= count) for i, row in enumerate(rows)))


def test_meet_is_the_first_advice_for_a_node_that_reaches_no_other() -> None:
    first = examine([connected_to(0)], unreachable_masters=2)[0]
    assert "all addresses have changed" in first.text
    assert first.commands[0].startswith("redis-cluster-cli meet 10.0.0.1:7000 (")


def test_meet_is_not_advised_while_a_peer_is_connected_or_with_cluster_members() -> None:
    assert not list(changed_addresses([connected_to(1)]))
    assert not list(changed_addresses([with_info(connected_to(0), "cluster_members_state:member")]))


@pytest.mark.parametrize(("needed_mib", "count"), [(0, 0), (100, 0), (150, 1)])
def test_a_memory_limit_without_room_for_a_save_is_a_warning(needed_mib: int, count: int) -> None:
    first, *others = facts_of(healthy())
    first = with_info(first, f"hashslot_memory_limit:{100 << 20}", f"hashslot_memory_for_save:{needed_mib << 20}")
    warning = "WARNING: 10.0.0.1:7000 has a memory limit of 100 MB, but a save or full sync can need 150 MB"
    assert texts(examine([first, *others])) == [warning] * count


def test_the_warning_about_a_memory_limit_names_the_largest_safe_maxmemory() -> None:
    fields = {"memory_limit": 100, "memory_for_save": 150, "safe_maxmemory": 34}
    report = with_info(facts_of(healthy())[0], *(f"hashslot_{name}:{mib << 20}" for name, mib in fields.items()))
    (finding,) = memory_limits([report])
    assert "set maxmemory to at most 34mb" in repr(finding)
