"""One routine of ``make chaos`` on real processes, Hashslot beside redis-server."""

from __future__ import annotations

import pytest

from checks.routines import compare
from cluster.simulation.operators.routines import ROUTINES, step, wait
from cluster.simulation.runs import Run
from cluster.simulation.scenarios import Cluster


@pytest.mark.real_redis
def test_a_cluster_whose_replicas_save_nothing_keeps_its_keys_through_a_stop_of_all_nodes() -> None:
    steps = (wait(400), *(step("shutdown", node) for node in range(6)), step("start", *range(6)))
    persistence = ("aof",) * 3 + ("none",) * 3

    comparison = compare(Run(0, Cluster(3, 1), steps, 0, 0, ROUTINES["operator"].settings, 0, persistence))

    assert comparison.keys >= 6
    assert (comparison.lost_only_here, comparison.lost_by_both) == (0, 0), comparison
    assert not comparison.never_settled
    assert not comparison.undecided
