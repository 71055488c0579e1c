"""``cluster-silence-timeout``: what clients see, and where it is off. scripts/crashes.py has the scripts."""

from __future__ import annotations

import pytest

from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.machines.node import PLAIN_PORT, PORT, Node
from cluster.simulation.scripts.crashes import OUTAGE_MS
from cluster.simulation.system.sockets import SimulatedNetwork
from cluster.simulation.world import World
from tests.support.simulated_clusters import given_cluster

pytestmark = pytest.mark.slow


def durable_shard(**settings: int | bool | str) -> World:
    return given_cluster(1, 2, cluster_node_timeout=15_000, durable_writes="yes", appendfsync="always", **settings)


def ask(node: Node, port: int, *words: Word) -> list[Reply]:
    """Send a request on a new connection. Return the list that gets the reply."""
    replies: list[Reply] = []
    Connection(node, port).send([list(words)], replies.extend)
    return replies


@pytest.mark.ci
def test_a_partitioned_master_disconnects_waiting_clients_and_refuses_new_ones() -> None:
    world = durable_shard()
    master = world.nodes[0]
    world.partition([master])
    waiting = ask(master, PORT, "SET", "k", "v")
    world.run(800)
    assert not waiting

    world.run(400)
    refused = ask(master, PORT, "SET", "k", "v")
    world.run(10)

    assert isinstance(waiting[0], ConnectionError)
    assert str(refused[0]).startswith("CLUSTERDOWN The master does not reach a majority")


def test_the_plain_port_closes_its_connections_to_an_unresponsive_master() -> None:
    world = durable_shard(cluster_plain_port=PLAIN_PORT)
    master, replica, _ = world.nodes
    blocked = ask(replica, PLAIN_PORT, "BLPOP", "queue", 0)
    world.run(100)
    master.cut_power()
    world.run(100)
    newcomer = ask(replica, PLAIN_PORT, "SET", "k", "v")

    world.run(OUTAGE_MS - 100)

    successor = world.owner_of(0)
    assert successor is not None and isinstance(blocked[0], ConnectionError) and newcomer == [b"OK"]


@pytest.mark.parametrize("has_call", [True, False], ids=["turned-off", "other-system"])
def test_without_probes_a_durable_shard_waits_for_the_node_timeout(
    has_call: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SimulatedNetwork, "tells_confirmations", has_call)
    world = durable_shard(cluster_silence_timeout=0 if has_call else -1)
    world.nodes[0].cut_power()

    assert world.run_until(lambda: world.owner_of(0) is not None, 17_000) > 14_000


def test_an_ordinary_shard_probes_nothing_by_default() -> None:
    world = given_cluster(cluster_node_timeout=15_000)
    world.partition(world.nodes[:1])
    world.run(3000)

    assert world.owner_of(0) is world.nodes[0] and not any(node.state.probed for node in world.nodes)
