"""An acknowledgement counts only on the link of the member that it names."""

from __future__ import annotations

import attrs
import pytest

from cluster.extensions.durability.identities import Identities
from cluster.simulation.machines.node import Node
from cluster.store.replication.replica import Announcement, Replica
from tests.extensions.durability.harness import ShardHarness, finish_iteration

pytestmark = pytest.mark.ci


def link_of(master: Node, node: Node) -> Replica:
    return next(replica for replica in master.replication.feed.replicas if replica.host == node.ip)


def counts(shard: ShardHarness, link: Replica, named: Node) -> bool:
    """Return whether an acknowledgement on this link, in the name of a member, lets the reply to a write leave."""
    master = shard.nodes[0]
    shard.run(10)
    reply = shard.write(master, 1)
    numbers = (*master.shard.position, master.durability.commits.marked_ms)
    master.durability.identities.on_ack(link, b"%b %d %d %d 0" % (named.node_id.encode(), *numbers), master.now_ms)
    finish_iteration(master)
    shard.run(0)
    return reply.has_left


def test_a_link_needs_the_key_of_the_member_even_at_its_address() -> None:
    shard = ShardHarness()
    master, replica, other = shard.nodes
    shard.cut_all()
    real = link_of(master, replica)
    assert not counts(shard, link_of(master, other), replica)
    real.key, key = b"key=guess", real.key
    assert not counts(shard, real, replica)
    master.durability.identities.on_ack(real, key, master.now_ms)
    assert counts(shard, real, replica)


def test_a_restarted_member_counts_with_its_new_key() -> None:
    shard = ShardHarness(2)
    master, replica = shard.nodes
    old_key = link_of(master, replica).key
    replica.kill()
    replica.start()
    shard.settle()
    assert link_of(master, replica).key not in (old_key, b"")
    reply = shard.write(master, 1)
    shard.until(lambda: reply.has_left, 20)


def test_a_member_whose_key_has_not_arrived_counts_at_its_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Identities, "answer_master", lambda _self, _link: None)
    monkeypatch.setattr(Identities, "with_proof", lambda _self, ack, _now_ms: ack)
    shard = ShardHarness()
    master, replica, other = shard.nodes
    shard.cut_all()
    real, links = link_of(master, replica), master.replication.feed.replicas
    assert counts(shard, real, replica)
    assert not counts(shard, link_of(master, other), replica)
    for port in (0, 1234):
        links.append(attrs.evolve(real, announced=Announcement(listening_port=port), node_id="", cursor=None))
        assert not counts(shard, links[-1], replica)
        links.pop()
    real.node_id, real.announced.listening_port = "", 1234  # Behind NAT.
    assert counts(shard, real, replica)


def test_a_member_counts_at_once_on_each_new_link() -> None:
    shard = ShardHarness(2)
    master, replica = shard.nodes
    for value in range(3):  # All within the interval at which the key is repeated.
        assert master.command("CLIENT", "KILL", "TYPE", "replica") == 1
        shard.until(lambda: master.replication.feed.replicas and replica.replication.state.link_up)
        reply = shard.write(master, value)
        shard.run(20)
        assert reply.has_left
