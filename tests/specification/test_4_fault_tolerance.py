"""The Redis Cluster specification, "Fault Tolerance".

``Network("A B C (D) A1")`` is a formed cluster: the masters A, B and C share the slots evenly and in this order, the
master D has none, and A1 is a replica of A. network.py has an example, and testdata/ has whole transcripts.
"""

from itertools import pairwise

import pytest

from cluster.gossip.nodes import ClusterHealth, NodeFlags
from cluster.gossip.wire.messages import Fail
from tests.specification.member import BUS_PORT, PORT
from tests.specification.network import NODE_TIMEOUT, TICK, Network

ROLES = NodeFlags.MASTER | NodeFlags.SLAVE


def a_suspects_e():
    """Return five masters and a replica. Only A has lost contact with E."""
    net = Network("A B C D E B1")
    a, *_, e, _ = net.nodes
    net.partition(e, only_from=a)
    net.run_until(lambda: a.flags(e) == "PFAIL")
    return net.nodes


class TestHeartbeatAndGossipMessages:
    def test_ping_gets_a_pong_and_pong_gets_no_answer(self):
        a, b, _ = Network("A B C").nodes

        assert a.sends(b, "PING").of() == ["A -> B PING", "B -> A PONG"]
        assert a.sends(b, "PONG").of() == ["A -> B PONG"]

    def test_one_random_node_is_pinged_every_second(self):
        net = Network("A B C D", cluster_node_timeout=60_000)
        net.run(NODE_TIMEOUT)

        times = net.run(3000).times("A ->", kind="PING")

        assert [later - earlier for earlier, later in pairwise(times)] == [1000, 1000]

    def test_two_nodes_exchange_a_ping_every_half_node_timeout(self):
        net = Network("A B C")

        transcript = net.run(3 * NODE_TIMEOUT)

        times = sorted(transcript.times("A -> B PING") + transcript.times("B -> A PING"))
        assert len(times) >= 5
        assert max(later - earlier for earlier, later in pairwise(times)) <= NODE_TIMEOUT // 2


class TestHeartbeatPacketContent:
    def test_header_of_a_master_has_its_id_epochs_flags_slots_ports_and_cluster_state(self):
        a, b, _ = Network("A B C").nodes

        header = b.sends(a, "PING").message("A -> B PONG").header

        assert (header.sender, header.current_epoch, header.config_epoch) == (a.id, 3, 1)
        assert (header.flags & ROLES, header.master_id) == (NodeFlags.MASTER, None)
        assert int.from_bytes(header.slots, "little") == 2**5461 - 1
        assert (header.port, header.bus_port, header.state) == (PORT, BUS_PORT, ClusterHealth.OK)

    def test_header_has_the_cluster_state_fail_while_the_sender_sees_the_cluster_down(self):
        a, b, _ = Network("A B C").nodes
        a.cluster("delete_slots", [(0, 0)])

        assert b.sends(a, "PING").message("A -> B PONG").header.state == ClusterHealth.FAIL

    def test_header_of_a_replica_has_the_id_config_epoch_and_slots_of_its_master(self):
        a, b, _, b1 = Network("A B C B1").nodes

        header = a.sends(b1, "PING").message("B1 -> A PONG").header

        assert (header.sender, header.flags & ROLES) == (b1.id, NodeFlags.SLAVE)
        assert (header.master_id, header.config_epoch, header.slots) == (b.id, 2, b.view(b).slots)

    def test_gossip_section_has_the_id_address_and_flags_of_a_few_other_nodes(self):
        net = Network("A B C D E F G")
        a, b, *_ = net.nodes

        entries = b.sends(a, "PING").message("A -> B PONG").body.entries

        described = {(entry.node_id, entry.ip, entry.port, entry.flags) for entry in entries}
        assert len(described) == 3
        assert described < {(node.id, node.ip, PORT, NodeFlags.MASTER) for node in net.nodes[1:]}


class TestPfailFlag:
    @pytest.mark.parametrize(("observer", "suspect"), [(0, 1), (0, 3), (3, 1)], ids=["A-B", "A-C1", "C1-B"])
    def test_pfail_is_set_when_a_ping_has_been_unanswered_for_the_node_timeout(self, observer, suspect, behavior):
        """With ``redis``, the timeout of a PING that has left early starts when Redis would have sent it."""
        net = Network("A B C C1")
        observer, suspect = net.nodes[observer], net.nodes[suspect]
        net.partition(suspect, only_from=observer)

        transcript = net.run_until(lambda: observer.flags(suspect) == "PFAIL")

        ping_ms = transcript.times(f"{observer} -> {suspect} PING")[0]
        early_ms = {"redis": 2 * TICK, "no-handover": 0, "hashslot": 0}[behavior]
        assert NODE_TIMEOUT < net.now_ms - ping_ms <= NODE_TIMEOUT + early_ms + TICK

    def test_link_is_reconnected_after_half_the_node_timeout_without_a_pong(self):
        net = Network("A B C")
        a, b, _ = net.nodes
        net.run(NODE_TIMEOUT)
        net.partition(b, only_from=a)

        transcript = net.run_until(lambda: a.flags(b) == "PFAIL")

        waited_ms = transcript.times("A connects to B")[0] - transcript.times("A -> B PING")[0]
        assert NODE_TIMEOUT // 2 < waited_ms < NODE_TIMEOUT

    def test_pong_clears_pfail(self):
        net = Network("A B C")
        a, b, _ = net.nodes
        net.partition(b, only_from=a)
        net.run_until(lambda: a.flags(b) == "PFAIL")

        net.heal()

        assert a.flags(b) == ""

    def test_crashed_master_is_pfail_after_the_node_timeout_and_with_hashslot_after_half_a_second(self, behavior):
        net = Network("A B C A1", cluster_node_timeout=3000, appendonly=False)
        a, b, _, _ = net.nodes
        net.run(NODE_TIMEOUT)
        crash_ms = net.now_ms

        a.crash()
        net.run_until(lambda: b.flags(a))

        # In Redis, the timeout starts with the next PING, up to half a node timeout later.
        least_ms, most_ms = {"redis": (3000, 4500), "no-handover": (3000, 4500), "hashslot": (500, 500)}[behavior]
        assert least_ms <= net.now_ms - crash_ms <= most_ms + 2 * TICK

    def test_explicit_crash_timeout_applies_with_every_failover_behavior(self):
        net = Network("A B C A1", cluster_node_timeout=3000, cluster_crash_timeout=500)
        a, b, _, _ = net.nodes
        net.run(NODE_TIMEOUT)

        a.crash()
        net.run(500 + 2 * TICK)

        assert b.flags(a) == "FAIL"


class TestFailFlag:
    def test_pfail_becomes_fail_and_is_broadcast_when_a_majority_of_masters_reports_it(self):
        a, b, c, _, e, _ = a_suspects_e()

        assert b.gossips(a, e, "PFAIL").of("FAIL") == []
        assert c.gossips(a, e, "FAIL").of("FAIL") == ["A -> B B1 C D E FAIL about E"]
        assert a.flags(e) == "FAIL"

    def test_failure_reports_do_not_cause_fail_of_a_node_that_is_not_pfail_here(self):
        a, b, c, d, e = Network("A B C D E").nodes

        for reporter in (b, c, d):
            reporter.gossips(a, e, "PFAIL")

        assert a.flags(e) == ""

    def test_failure_report_counts_once_for_each_master_and_never_for_a_replica(self):
        a, b, _, _, e, b1 = a_suspects_e()

        for reporter in (b, b, b1):
            reporter.gossips(a, e, "PFAIL")

        assert a.flags(e) == "PFAIL"

    @pytest.mark.parametrize(("age_ms", "flag"), [(2 * NODE_TIMEOUT, "FAIL"), (2 * NODE_TIMEOUT + 1, "PFAIL")])
    def test_failure_report_expires_after_two_node_timeouts(self, age_ms, flag):
        a, b, c, _, e, _ = a_suspects_e()

        b.gossips(a, e, "PFAIL")
        a.net.now_ms += age_ms
        c.gossips(a, e, "PFAIL")

        assert a.flags(e) == flag

    def test_failure_report_is_withdrawn_by_gossip_without_the_flag(self):
        a, b, c, _, e, _ = a_suspects_e()

        b.gossips(a, e, "PFAIL")
        b.gossips(a, e)
        c.gossips(a, e, "PFAIL")

        assert a.flags(e) == "PFAIL"

    def test_replica_needs_a_majority_of_masters_for_fail_without_counting_itself(self):
        net = Network("A B C B1")
        a, b, c, b1 = net.nodes
        net.partition(c, only_from=b1)
        net.run_until(lambda: b1.flags(c) == "PFAIL")

        assert a.gossips(b1, c, "PFAIL").of("FAIL") == []
        assert b.gossips(b1, c, "PFAIL").of("FAIL") == ["B1 -> A B C FAIL about C"]

    def test_fail_message_sets_fail_without_pfail(self):
        a, b, c = Network("A B C").nodes

        b.sends(a, "FAIL", Fail(c.id))

        assert a.flags(c) == "FAIL"

    @pytest.mark.parametrize("name", ["C1", "(D)"], ids=["replica", "master-without-slots"])
    def test_fail_is_cleared_by_the_first_pong_of_a_node_without_slots(self, name):
        a, b, _, node = Network(f"A B C {name}").nodes
        b.sends(a, "FAIL", Fail(node.id))

        a.sends(node, "PING")

        assert a.flags(node) == ""

    def test_fail_of_a_returned_master_is_cleared_after_two_node_timeouts_and_by_default_after_2_s(self, behavior):
        net = Network("A B C", cluster_node_timeout=2000)
        a, b, c = net.nodes
        failed_ms = net.now_ms

        b.sends(a, "FAIL", Fail(c.id))
        net.run_until(lambda: a.flags(c) == "")

        least_ms = {"redis": 2 * 2000, "no-handover": 2000, "hashslot": 2000}[behavior]
        assert least_ms <= net.now_ms - failed_ms <= least_ms + 1000  # It takes a PONG.

    def test_all_nodes_agree_on_fail_of_a_stopped_master(self):
        net = Network("A B C D E B1")
        *others, e, b1 = net.nodes

        e.stop()
        net.run(2 * NODE_TIMEOUT)

        assert {node.flags(e) for node in (*others, b1)} == {"FAIL"}
