"""Atomic slot migrations in which one message between source and target is held back, or a replica is unresponsive."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest

from cluster.node.migration.held_replies import WAIT_MS
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.system.network import Endpoint
from tests.support.simulated_clusters import given_cluster, replica_of

pytestmark = pytest.mark.slow

SLOT = 0
KEYS = [tag_of(SLOT) + b"%d" % number for number in range(20)]
MESSAGES = ("SNAPSHOT-EOF", "REQUEST-PAUSE", "REQUEST-FAILOVER", "FAILOVER-GRANTED", "DONE")


class Migration:
    """A cluster in which a slot with keys is to move from the first shard to the second."""

    def __init__(self, masters: int = 3, replicas_each: int = 1, **settings: int | bool | str) -> None:
        self.world = given_cluster(masters, replicas_each, **({"appendonly": False, "save": ""} | settings))
        self.source, self.target = self.world.nodes[:2]
        self._held_end: Endpoint | None = None
        assert self.source.command("MSET", *(word for key in KEYS for word in (key, key)), wait_ms=100) == b"OK"
        self.world.run(100)

    def begin(self) -> list[Reply]:
        """Request the migration, and return a list that gets the reply."""
        replies: list[Reply] = []
        words: list[Word] = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", self.target.node_id]
        self.source.request([words], replies.extend)
        return replies

    def begin_until(self, message: str) -> None:
        """Run the migration until a side sends this message. Neither it nor later data of that connection arrives."""
        network, usual = self.world.network, self.world.network.tamper

        def tamper(end: Endpoint, data: bytes) -> Iterable[tuple[bytes, int]]:
            is_link = end.port == PORT and end.peer and {end.host, end.peer.host} == {self.source, self.target}
            if is_link and self._held_end is None and message.encode() in data:
                self._held_end = end
            if end is self._held_end:
                return ()
            return usual(end, data) if usual else [(data, 0)]

        network.tamper = tamper
        replies = self.begin()
        self.world.run_until(lambda: self._held_end and replies)
        assert replies == [b"OK"]

    def break_link(self) -> None:
        """Reset the connection whose message was held back."""
        assert self._held_end is not None
        self.world.network.reset(self._held_end)

    def wait_for_success(self, node: Node) -> None:
        self.world.run_until(lambda: report_of(node).get(b"state") == b"success")

    def assert_moved(self) -> None:
        """Check that only the second shard has the keys, and that all nodes agree."""
        world = self.world
        world.heal()
        owner = world.owner_of(SLOT)
        assert owner is not None and owner is world.owner_of(10_000)
        assert owner.command("MGET", *KEYS, wait_ms=100) == KEYS
        assert [node.key_count for node in world.nodes] == [len(KEYS) * (node.master is owner) for node in world.nodes]


def report_of(node: Node) -> dict[bytes, Any]:
    """Return the latest entry of CLUSTER GETSLOTMIGRATIONS."""
    words = next(iter(node.command("CLUSTER", "GETSLOTMIGRATIONS") or ()), [])
    return dict(zip(words[::2], words[1::2], strict=True))


@pytest.mark.release
@pytest.mark.parametrize("message", MESSAGES)
@pytest.mark.parametrize("side", ["source", "target"])
@pytest.mark.parametrize("event", ["kill", "shut_down", "failover"])
def test_a_migration_finishes_after_a_change_of_master(event: str, side: str, message: str) -> None:
    migration = Migration()
    world, victim = migration.world, getattr(migration, side)
    successor = replica_of(world, victim)
    migration.begin_until(message)

    if event == "failover":
        successor.command("CLUSTER", "FAILOVER")
    else:
        getattr(victim, event)()
    world.run_until(lambda: successor.is_master)
    migration.break_link()

    migration.wait_for_success(successor if side == "source" else migration.source)
    migration.assert_moved()


def test_a_successor_holds_its_first_request_for_a_granted_slot() -> None:
    migration = Migration(cluster_node_timeout=15_000)
    world, source, target = migration.world, migration.source, migration.target
    successor, moved = replica_of(world, source), f"MOVED {SLOT} {target.ip}:{PORT}"
    blocked: list[Reply] = []
    source.request([["BLPOP", tag_of(SLOT) + b"list", 0]], blocked.extend)
    migration.begin_until("FAILOVER-GRANTED")
    world.partition([target])

    replies: list[Reply] = []
    successor.request([["CLUSTER", "FAILOVER", "TAKEOVER"], ["GET", KEYS[0]]], replies.extend)
    world.run(300)
    assert successor.is_master and not replies
    assert str(blocked[0]).startswith("MOVED")

    world.repair_network()
    migration.break_link()
    migration.wait_for_success(successor)
    assert (replies[0], str(replies[1])) == (b"OK", moved)
    migration.assert_moved()


def test_a_migration_finishes_if_the_reply_to_its_first_message_is_lost() -> None:
    migration = Migration(2, 0)
    migration.begin_until("+OK")

    migration.break_link()

    migration.wait_for_success(migration.source)
    migration.assert_moved()


def test_an_ordinary_shard_confirms_the_request_late_while_its_replica_is_unresponsive() -> None:
    migration = Migration(2, 1, cluster_node_timeout=15_000)
    world, replica = migration.world, replica_of(migration.world, migration.source)
    replica.stop()

    replies = migration.begin()

    assert WAIT_MS <= world.run_until(lambda: replies) <= WAIT_MS + 200
    assert replies == [b"OK"]
    replica.resume()
    migration.wait_for_success(migration.source)


def test_a_durable_shard_confirms_the_request_when_a_majority_has_it() -> None:
    migration = Migration(2, 1, durable_writes="on-request", cluster_node_timeout=15_000)
    world, replica = migration.world, replica_of(migration.world, migration.source)
    replica.stop()

    replies = migration.begin()
    world.run(WAIT_MS + 200)
    assert report_of(migration.source) and not replies

    replica.resume()
    migration.wait_for_success(migration.source)
    assert replies == [b"OK"]
    migration.assert_moved()
