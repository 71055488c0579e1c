"""The Redis Cluster specification, "Main properties and rationales of the design".

``Network("A B C (D) A1")`` is a formed cluster: the masters A, B and C share the slots evenly and in this order, the
master D has none, and A1 is a replica of A. network.py has an example, and testdata/ has whole transcripts.
"""

from cluster.gossip.state import new_state
from tests.specification.network import NODE_TIMEOUT, TICK, Network


class TestImplementedSubset:
    def test_multi_key_command_gets_crossslot_unless_its_keys_share_a_slot(self):
        a, _, _ = Network("A B C").nodes

        assert a.request("{b}1", "{b}2") == "OK"
        assert a.request("b", "f") == "CROSSSLOT"  # Although A owns both slots.

    def test_select_is_refused_except_for_database_0(self, bench, client):
        bench.server.cluster = new_state("a" * 40, 1)

        assert client.ask("SELECT", "0") == b"+OK\r\n"
        assert client.ask("SELECT", "1") == b"-ERR SELECT is not allowed in cluster mode\r\n"
        assert client.ask("SELECT", "-1") == b"-ERR SELECT is not allowed in cluster mode\r\n"


class TestWriteSafety:
    def test_partition_shorter_than_the_node_timeout_causes_no_failover(self):
        net = Network("A B C A1")
        a, b, _, _ = net.nodes

        net.partition(a)
        during = net.run(NODE_TIMEOUT - TICK)
        net.heal()
        after = net.run(2 * NODE_TIMEOUT)

        assert during.of("FAIL", "AUTH_REQUEST") == after.of("FAIL", "AUTH_REQUEST") == []
        assert b.owner(0) is a

    def test_master_in_a_minority_answers_clusterdown_a_node_timeout_after_its_unanswered_pings(self):
        net = Network("A B C A1")
        a, *_ = net.nodes

        net.partition(a)
        transcript = net.run_until(lambda: a.request("b", is_write=True) == "CLUSTERDOWN")

        asked_ms = max(transcript.times("A -> B PING")[0], transcript.times("A -> C PING")[0])
        assert net.now_ms - asked_ms <= NODE_TIMEOUT + TICK

    def test_master_refuses_writes_for_a_while_after_its_partition_heals(self):
        """In this time it would hear that it has been replaced."""
        net = Network("A B C")
        a, _, _ = net.nodes
        net.partition(a)
        net.run(2 * NODE_TIMEOUT)

        net.heal()
        net.run(NODE_TIMEOUT // 2)
        assert a.request("b", is_write=True) == "CLUSTERDOWN"

        net.run_until(lambda: a.request("b", is_write=True) == "OK")


class TestAvailability:
    def test_majority_serves_all_slots_again_if_each_lost_master_has_a_replica(self):
        net = Network("A B C A1")
        a, b, _, a1 = net.nodes

        net.partition(a)
        net.run(NODE_TIMEOUT + 2000)

        assert (b.request("b"), a1.request("b", is_write=True)) == ("MOVED 3300 A1", "OK")

    def test_majority_answers_clusterdown_if_a_lost_master_has_no_replica(self):
        net = Network("A B C B1")
        a, b, _, _ = net.nodes
        assert b.request("c") == "OK"

        net.partition(a)
        net.run(NODE_TIMEOUT + 2000)

        assert b.request("c") == "CLUSTERDOWN"

    def test_replica_is_not_promoted_without_a_majority_of_masters(self):
        net = Network("A B C A1")
        a, _, c, a1 = net.nodes

        net.partition(c, a1)
        transcript = net.run(4 * NODE_TIMEOUT)

        assert transcript.of("AUTH_REQUEST") == []
        assert (a1.master, c.request("a")) == (a, "CLUSTERDOWN")
