"""The replicas for which an atomic slot migration waits in an ordinary shard."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

import pytest

from cluster.extensions.durability.replica_acks import ReplicaAcks
from cluster.simulation.world import World
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from tests.extensions.durability.harness import adapter_of

pytestmark = pytest.mark.ci

TIMEOUT_MS = 1000


class Master:
    """A master with one replica in the cluster. Time stands still for the nodes, and the test sets the links."""

    def __init__(self) -> None:
        world = World(1, cluster_node_timeout=TIMEOUT_MS)
        world.start_cluster(1, 1)
        node = world.nodes[0]
        self.links = node.replication.feed.replicas
        (self.own,) = self.links
        self.announced_id, self.replica_id = self.own.announced.node_id, world.nodes[1].state.myself.node_id
        self.now_ms = node.now_ms
        self.offset = node.replication.state.master_repl_offset = self.own.acknowledged_offset + 100
        self.copies = ReplicaAcks(adapter_of(node).engine)

    def add_follower(self, offset: int) -> Replica:
        """Add a link from the replica's host that belongs to no node of the cluster."""
        session = cast(Any, self.own.session)
        follower = Replica(session, Announcement(listening_port=9), ReplicaState.ONLINE, 0, 0, offset)
        self.links.append(follower)
        return follower

    def ask(self, patience_ms: int | None = None) -> Callable[[int], bool]:
        return self.copies.ask(self.now_ms, patience_ms)

    def wait(self, is_copied: Callable[[int], bool], duration_ms: int) -> bool:
        """Look every 100 ms, as the engine does. Return the last answer."""
        for _ in range(duration_ms // 100):
            is_copied(self.now_ms)
            self.now_ms += 100
        return is_copied(self.now_ms)


def test_no_follower_stands_in_for_a_replica_and_none_is_awaited() -> None:
    master = Master()
    follower, is_copied = master.add_follower(master.offset), master.ask()
    assert not master.wait(is_copied, 3 * TIMEOUT_MS)
    master.own.acknowledged_offset, follower.acknowledged_offset = master.offset, 0
    assert master.wait(is_copied, 0)


def test_a_replica_behind_nat_is_known_by_its_id() -> None:
    master = Master()
    assert master.announced_id == master.replica_id
    master.own.announced.listening_port, master.own.acknowledged_offset = 9, master.offset
    assert master.wait(master.ask(), 0)


def test_a_replica_without_a_link_is_awaited_for_a_node_timeout_whatever_follows() -> None:
    master = Master()
    master.add_follower(master.offset)
    master.links.remove(master.own)
    is_copied = master.ask()
    assert not master.wait(is_copied, TIMEOUT_MS)
    assert master.wait(is_copied, 100)


def test_the_waits_for_a_replica_that_never_synchronises_do_not_add_up() -> None:
    master = Master()
    master.own.state = ReplicaState.WAIT_BGSAVE_END
    is_copied = master.ask(500)
    assert not master.wait(is_copied, 500)
    assert master.wait(is_copied, 100)
    assert master.wait(master.ask(500), 0)
    assert not master.wait(master.ask(), 3 * TIMEOUT_MS)
