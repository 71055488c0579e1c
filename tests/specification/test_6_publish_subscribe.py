"""The Redis Cluster specification, "Publish/Subscribe".

``Network("A B C (D) A1")`` is a formed cluster: the masters A, B and C share the slots evenly and in this order, the
master D has none, and A1 is a replica of A. network.py has an example, and testdata/ has whole transcripts.
"""

from tests.specification.network import Network


def test_publish_is_broadcast_to_all_nodes_from_any_node():
    a, b, b1 = Network("A B B1").nodes

    assert b1.publishes(b"news").of() == ["B1 -> A B PUBLISH"]
    assert a.published == b.published == [b"news"]


def test_spublish_is_sent_only_to_the_nodes_of_the_shard():
    a, b, a1, a2 = Network("A B A1 A2").nodes

    assert a.publishes(b"news", is_sharded=True).of() == ["A -> A1 A2 PUBLISHSHARD"]
    assert (a1.published, a2.published, b.published) == ([b"news"], [b"news"], [])


def test_ssubscribe_is_served_by_the_shard_of_the_channels_slot_and_gets_moved_elsewhere():
    net = Network("A B A1")

    assert [node.request("b", is_shard_pubsub=True) for node in net.nodes] == ["OK", "MOVED 3300 A", "OK"]
