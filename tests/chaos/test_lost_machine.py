"""A durable shard at its default `cluster-silence-timeout`, with a network namespace for each node."""

from __future__ import annotations

import time
from contextlib import ExitStack

import pytest

from tests.support.machine_clusters import ClusterOnMachines, Writer, numbers_on, wait_for_write
from tests.support.machines import Network, machines_missing
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

NODE_TIMEOUT_MS = 600_000
"""Ten times the patience of each wait, so only the silence of the master's kernel can explain a successor."""


def test_a_busy_master_stays_and_an_unplugged_one_is_replaced() -> None:
    if reason := machines_missing():
        pytest.skip(reason)
    with Network() as network, ClusterOnMachines(network, cluster_node_timeout=NODE_TIMEOUT_MS) as cluster:
        master, *replicas = cluster.shard()
        machine_of = cluster.machine_of
        term = master.cluster_info()["durable_term"]
        with ExitStack() as stack:
            old, *others = writers = [
                stack.enter_context(Writer(machine_of[node], cluster.client_of(node))) for node in (master, *replicas)
            ]
            master.call("DEBUG", "SLEEP", 2.5)
            wait_for_write([old], time.monotonic())
            assert {node.cluster_info()["durable_term"] for node in cluster.nodes} == {term}

            network.unplug(machine_of[master])
            unplugged = time.monotonic()
            wait_for_write(others, unplugged)
            eventually(lambda: master.cluster_info()["durable_state"] == "fail")
        assert old.served_at(unplugged) is None
        kept = numbers_on(cluster.elected(replicas))
        assert [writer.lost(kept) for writer in writers] == [0, 0, 0]
