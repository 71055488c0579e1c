"""The Redis Cluster specification, "Redirection and resharding".

``Network("A B C (D) A1")`` is a formed cluster: the masters A, B and C share the slots evenly and in this order, the
master D has none, and A1 is a replica of A. network.py has an example, and testdata/ has whole transcripts.

The key ``b`` and all keys with the hash tag ``{b}`` are in slot 3300, which A owns at first.
"""

import hiredis
import pytest

from tests.specification.network import NODE_TIMEOUT, Network

SLOT = 3300


def migrating(net):
    """Begin to migrate the slot from A to B. A still has the keys ``{b}1`` and ``{b}2``, and B has the others."""
    a, b, *_ = net.nodes
    b.cluster("set_slot_importing", SLOT, a)
    a.cluster("set_slot_migrating", SLOT, b)
    a.keys, b.keys = {"{b}1", "{b}2"}, {"{b}3", "{b}4"}
    return net.nodes


def finish_migration(a, b):
    a.keys, b.keys = set(), a.keys | b.keys
    b.cluster("set_slot_node", SLOT, b)
    a.cluster("set_slot_node", SLOT, b)


class TestMovedRedirection:
    def test_owner_serves_a_key_and_all_other_nodes_answer_moved(self):
        net = Network("A B C A1")

        assert [node.request("b") for node in net.nodes] == ["OK", *3 * ["MOVED 3300 A"]]

    @pytest.mark.parametrize(
        ("endpoint_type", "endpoint"), [("ip", "10.0.0.1"), ("hostname", "a.example"), ("unknown-endpoint", "")]
    )
    def test_moved_names_an_ip_address_a_hostname_or_only_the_port(self, endpoint_type, endpoint):
        a, b, _ = Network("A B C").nodes
        a.settings.cluster_announce_hostname = "a.example"
        a.net.run(NODE_TIMEOUT)

        assert b.error("b", endpoint_type=endpoint_type) == f"MOVED 3300 {endpoint}:6379"


class TestLiveReconfiguration:
    def test_addslots_on_one_node_reaches_the_others_by_gossip(self):
        net = Network("A B C")
        a, b, c = net.nodes
        for node in net.nodes:
            node.cluster("delete_slots", [(SLOT, SLOT)])
        assert [node.owner(SLOT) for node in net.nodes] == [None, None, None]

        b.cluster("add_slots", [(SLOT, SLOT)])
        net.run(NODE_TIMEOUT)

        assert a.owner(SLOT) is c.owner(SLOT) is b

    def test_migrating_slot_serves_existing_keys_and_answers_ask_for_others(self):
        a, _, _ = migrating(Network("A B C"))

        assert a.request("{b}1", is_write=True) == "OK"
        assert a.request("{b}3") == a.request("{b}new", is_write=True) == "ASK 3300 B"

    def test_third_node_answers_moved_to_the_source_during_a_migration(self):
        _, _, c = migrating(Network("A B C"))

        assert c.request("{b}3") == "MOVED 3300 A"

    def test_setslot_node_makes_all_nodes_answer_moved_to_the_target(self):
        a, b, c = migrating(Network("A B C"))

        finish_migration(a, b)

        assert [node.request("{b}1") for node in (a, b, c)] == ["MOVED 3300 B", "OK", "MOVED 3300 B"]


class TestAskRedirection:
    def test_importing_slot_serves_only_after_asking(self):
        _, b, _ = migrating(Network("A B C"))

        assert b.request("{b}3", is_asking=True) == b.request("{b}new", is_asking=True) == "OK"
        assert b.request("{b}3") == "MOVED 3300 A"

    def test_asking_does_not_open_a_slot_that_is_not_importing(self):
        _, _, c = migrating(Network("A B C"))

        assert c.request("{b}3", is_asking=True) == "MOVED 3300 A"

    def test_asking_is_valid_for_one_command(self, bench, client):
        _, b, _ = migrating(Network("A B C"))
        bench.server.cluster = b.state

        replies = client.pipeline(("ASKING",), ("GET", "b"), ("GET", "b"))

        assert replies == b"+OK\r\n$-1\r\n-MOVED 3300 10.0.0.1:6379\r\n"


class TestClientConnectionsAndRedirectionHandling:
    def test_cluster_slots_lists_each_range_with_its_master_and_then_its_working_replicas(self, bench, client):
        net = Network("A B A1 A2")
        a, b, a1, a2 = net.nodes
        a1.data.offset = a2.data.offset = 1  # As in Redis, a replica is listed only after its first sync.
        net.run(NODE_TIMEOUT)
        a2.stop()
        net.run_until(lambda: b.flags(a2) == "FAIL")
        bench.server.cluster = b.state

        reader = hiredis.Reader()
        reader.feed(client.ask("CLUSTER", "SLOTS"))

        ids = [[first, last, *(node[2].decode() for node in nodes)] for first, last, *nodes in reader.gets()]
        assert ids == [[0, 8191, a.id, a1.id], [8192, 16383, b.id]]


class TestMultiKeysOperations:
    def test_multi_key_command_is_served_during_a_migration_if_one_node_has_all_keys(self):
        a, b, _ = migrating(Network("A B C"))

        assert a.request("{b}1", "{b}2") == "OK"
        assert a.request("{b}3", "{b}4") == "ASK 3300 B"
        assert b.request("{b}3", "{b}4", is_asking=True) == "OK"

    def test_multi_key_command_gets_tryagain_until_the_migration_has_joined_its_keys(self):
        a, b, _ = migrating(Network("A B C"))

        assert a.request("{b}1", "{b}3") == b.request("{b}1", "{b}3", is_asking=True) == "TRYAGAIN"

        finish_migration(a, b)
        assert b.request("{b}1", "{b}3") == "OK"


class TestScalingReadsUsingReplicaNodes:
    def test_replica_serves_reads_only_after_readonly(self):
        *_, a1 = Network("A B C A1").nodes

        assert a1.request("b") == "MOVED 3300 A"
        assert a1.request("b", is_readonly_session=True) == "OK"

    def test_readonly_replica_answers_moved_for_writes_and_for_other_shards(self):
        *_, a1 = Network("A B C A1").nodes

        assert a1.request("b", is_readonly_session=True, is_write=True) == "MOVED 3300 A"
        assert a1.request("c", is_readonly_session=True) == "MOVED 7365 B"

    def test_readonly_replica_answers_moved_after_the_slot_has_left_its_master(self):
        a, b, _, a1 = migrating(Network("A B C A1"))

        finish_migration(a, b)

        assert a1.request("b", is_readonly_session=True) == "MOVED 3300 B"

    def test_readwrite_ends_readonly(self, bench, client):
        *_, a1 = Network("A B C A1").nodes
        bench.server.cluster = a1.state

        replies = client.pipeline(("READONLY",), ("GET", "b"), ("READWRITE",), ("GET", "b"))

        assert replies == b"+OK\r\n$-1\r\n+OK\r\n-MOVED 3300 10.0.0.1:6379\r\n"
