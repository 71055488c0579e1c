"""Handovers by ``cluster-replica-priority``. The fault matrix covers the other failures."""

from __future__ import annotations

import pytest

from checks.fault_matrix.world import BareWorld
from cluster.simulation.script import perform


@pytest.mark.ci
@pytest.mark.parametrize("lags", [False, True])
def test_a_lagging_preferred_replica_does_not_use_up_the_shutdown_timeout(lags: bool) -> None:
    world = BareWorld(1, shutdown_timeout=1)
    perform(world, "cluster 3; send node2 CONFIG SET cluster-replica-priority 1; wait 1500")
    master, preferred, standby = world.nodes
    if lags:
        preferred.command("CLIENT", "PAUSE", 10_000, "WRITE")  # It keeps acknowledging its old offset.
    master.command("SET", "key", "value")

    perform(world, "terminate node0; wait 1000")

    successor = standby if lags else preferred
    assert successor.claims(0) and successor.command("EXISTS", "key") == 1
