"""The Redis Cluster specification, "Overview of Redis Cluster main components".

``Network("A B C (D) A1")`` is a formed cluster: the masters A, B and C share the slots evenly and in this order, the
master D has none, and A1 is a replica of A. network.py has an example, and testdata/ has whole transcripts.
"""

import pytest

from cluster.gossip.nodes_conf.serializer import describe_nodes
from cluster.gossip.wire.messages import Fail, Update
from cluster.slots.hashing import key_slot
from cluster.slots.ranges import slots_to_bitmap
from tests.specification.member import PORT
from tests.specification.network import NODE_TIMEOUT, TICK, Network


class TestKeyDistributionModel:
    def test_slot_is_the_crc16_of_the_key_modulo_16384(self):
        assert key_slot(b"123456789") == 0x31C3  # The check value of CRC16-XMODEM.
        assert key_slot(b"foo") == 0xAF96 % 16384

    def test_each_slot_is_served_by_exactly_one_master(self):
        net = Network("A B C A1")

        servers = [[node.name for node in net.nodes if node.request(key) == "OK"] for key in ("b", "c", "a")]

        assert servers == [["A"], ["B"], ["C"]]


class TestHashTags:
    @pytest.mark.parametrize(
        ("key", "tag"),
        [(b"{user1000}.following", b"user1000"), (b"foo{bar}{zap}", b"bar"), (b"foo{{bar}}zap", b"{bar")],
    )
    def test_hash_tag_runs_from_the_first_opening_brace_to_the_next_closing_one(self, key, tag):
        assert key_slot(key) == key_slot(tag)

    @pytest.mark.parametrize(("key", "slot"), [(b"foo{}{bar}", 8363), (b"foo{bar", 15278)])
    def test_whole_key_is_hashed_if_the_first_hash_tag_is_empty_or_unclosed(self, key, slot):
        assert key_slot(key) == slot


class TestClusterNodeAttributes:
    def test_node_id_and_slots_survive_a_restart(self):
        a, b, _ = Network("A B C").nodes
        node_id = a.id

        a.restart()

        assert (a.id, a.owner(0), a.owner(6000)) == (node_id, a, b)

    def test_peers_learn_the_new_ip_address_of_a_known_node_id(self):
        net = Network("A B C")
        a, b, c = net.nodes

        a.restart(ip="10.0.0.77")
        net.run(NODE_TIMEOUT)

        assert b.view(a).ip == c.view(a).ip == "10.0.0.77"

    def test_cluster_nodes_shows_address_flags_master_epoch_link_and_slots(self):
        a, b, _, a1 = Network("A B C A1").nodes

        fields = {line.split()[0]: line.split()[1:] for line in describe_nodes(b.state).splitlines()}
        without_times = {node: fields[node.id][:3] + fields[node.id][5:] for node in (a, a1)}

        assert without_times[a] == ["10.0.0.1:6379@16379", "master", "-", "1", "connected", "0-5460"]
        assert without_times[a1] == ["10.0.0.4:6379@16379", "slave", a.id, "1", "connected"]


class TestClusterBus:
    def test_bus_port_is_the_client_port_plus_10000(self):
        net = Network("A")
        a, x = net["A"], net.new_node("X")

        a.cluster("meet", x.ip, PORT, None)

        assert net.run(TICK).of("connects", by=a)[0] == "A connects to X port 16379"

    def test_cluster_port_replaces_the_bus_port(self):
        net = Network("A")
        a, x = net["A"], net.new_node("X", cluster_port=20000)

        x.cluster("meet", a.ip, PORT, None)

        assert net.run(3 * TICK).of("connects", by=a) == ["A connects to X port 20000"]


class TestClusterTopology:
    def test_every_node_keeps_one_link_to_and_one_from_every_other(self):
        net = Network("A B C A1")

        assert net.run(2 * NODE_TIMEOUT).of("connects") == []
        views = [node.view(peer) for node in net.nodes for peer in node.peers]
        assert len(views) == 4 * 3
        assert all(view.link and view.inbound_link for view in views)


class TestNodeHandshake:
    def test_ping_of_an_unknown_node_gets_a_pong_but_does_not_add_the_node(self):
        net = Network("A B")
        a, b = net.nodes
        x = net.new_node("X")

        assert x.sends(a, "PING", current_epoch=9).of() == ["X -> A PING", "A -> X PONG"]

        net.run(NODE_TIMEOUT)
        assert (a.peers, a.state.current_epoch) == ({b}, 2)

    def test_fail_and_update_of_an_unknown_node_are_ignored(self):
        net = Network("A B")
        a, b = net.nodes
        x = net.new_node("X")

        x.sends(a, "FAIL", Fail(b.id))
        x.sends(a, "UPDATE", Update(b.id, 9, slots_to_bitmap([0])))

        assert (a.flags(b), a.owner(0)) == ("", a)

    def test_cluster_meet_sends_meet_and_both_nodes_add_each_other(self):
        net = Network("A")
        a, x = net["A"], net.new_node("X")

        a.cluster("meet", x.ip, PORT, None)
        transcript = net.run(3 * TICK)

        assert transcript.of("MEET", "PONG")[:2] == ["A -> X MEET", "X -> A PONG"]
        assert (a.peers, x.peers) == ({x}, {a})

    def test_gossip_of_a_known_node_introduces_a_third_one(self):
        net = Network("A B")
        a, b = net.nodes
        x = net.new_node("X")

        b.cluster("meet", x.ip, PORT, None)
        net.run(NODE_TIMEOUT)

        assert (a.peers, x.peers) == ({b, x}, {a, b})

    def test_gossip_of_an_unknown_node_introduces_no_node(self):
        net = Network("A B")
        a, b = net.nodes
        x, y = net.new_node("X"), net.new_node("Y")

        x.gossips(a, about=y)
        net.run(NODE_TIMEOUT)

        assert a.peers == {b}
