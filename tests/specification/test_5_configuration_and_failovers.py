"""The Redis Cluster specification, "Configuration handling, propagation, and failovers".

``Network("A B C (D) A1")`` is a formed cluster: the masters A, B and C share the slots evenly and in this order, the
master D has none, and A1 is a replica of A. network.py has an example, and testdata/ has whole transcripts.
"""

import pytest

from cluster.base.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.gossip.wire.messages import Fail, MessageFlags, Update
from cluster.slots.ranges import slots_to_bitmap
from tests.specification.network import NODE_TIMEOUT, TICK, Network
from tests.specification.transcript import SYNC

SLOTS_OF_A = range(5461)
SLOT_OF_B, SLOT_OF_C = 6000, 12000


def with_failed_master(names="A B C A1 A2", **settings):
    """Return the nodes after A has been flagged FAIL. The replicas request votes only when the test says so."""
    net = Network(names, cluster_replica_no_failover=True, **settings)
    a, *others = net.nodes
    a.stop()
    net.run_until(lambda: all(node.flags(a) == "FAIL" for node in others))
    return net.nodes


def during_election(names="A B C A1", **settings):
    """Return the nodes after A1 has requested votes in epoch 4. The masters vote only when the test says so."""
    net = Network(names, **settings)
    a, *others = net.nodes
    for node in others:
        node.ignored.add("AUTH_REQUEST")
    a.stop()
    net.run_until(lambda: net["A1"].state.election.is_requested)
    return net.nodes


def election_delays(net):
    """Stop A, and return the time from the FAIL message to each replica's first request for votes."""
    for node in net.nodes:
        node.ignored.add("AUTH_REQUEST")
    net["A"].stop()
    replicas = [node for node in net.nodes if node.master is net["A"]]
    transcript = net.run_until(lambda: all(node.state.election.epoch for node in replicas))
    failed_ms = transcript.times("", kind="FAIL")[0]
    return [transcript.times(f"{node} ->", kind="AUTH_REQUEST")[0] - failed_ms for node in replicas]


def votes(transcript):
    return transcript.of("AUTH_ACK")


class TestClusterCurrentEpoch:
    def test_new_node_has_current_epoch_and_config_epoch_0(self):
        x = Network("A").new_node("X")

        assert (x.state.current_epoch, x.config_epoch) == (0, 0)

    @pytest.mark.parametrize(("sent", "result"), [(9, 9), (1, 3)])
    def test_current_epoch_rises_to_that_of_a_message_and_never_falls(self, sent, result):
        a, b, _ = Network("A B C").nodes

        b.sends(a, "PING", current_epoch=sent)

        assert a.state.current_epoch == result


class TestConfigurationEpoch:
    def test_new_current_epoch_is_synced_to_nodes_conf_before_the_node_answers(self):
        a, b, _ = Network("A B C").nodes

        assert b.sends(a, "PING", current_epoch=9).of(by=a) == [f"A {SYNC}", "A -> B PONG"]

        a.restart()
        assert a.state.current_epoch == 9

    def test_new_config_epoch_of_a_peer_is_synced_to_nodes_conf_before_the_node_answers(self):
        a, b, _ = Network("A B C").nodes

        assert b.sends(a, "PING", config_epoch=9, current_epoch=9).of(by=a)[:2] == [f"A {SYNC}", "A -> B PONG"]

        a.restart()
        assert a.view(b).config_epoch == 9


class TestReplicaElectionAndPromotion:
    def test_failover_is_fail_then_auth_request_then_auth_acks_each_after_a_sync(self):
        net = Network("A B C A1")
        a, _, _, a1 = net.nodes

        a.stop()
        transcript = net.run_until(lambda: a1.master is None)

        assert transcript.of("FAIL")[0].endswith("FAIL about A")
        assert transcript.of(SYNC, "AUTH_REQUEST", "AUTH_ACK")[:7] == [
            f"A1 {SYNC}",
            "A1 -> A B C AUTH_REQUEST epoch 4",
            f"B {SYNC}",
            "B -> A1 AUTH_ACK epoch 4",
            f"C {SYNC}",
            "C -> A1 AUTH_ACK epoch 4",
            f"A1 {SYNC}",
        ]

    def test_no_election_starts_while_the_master_is_only_pfail(self):
        net = Network("A B C A1")
        a, _, _, a1 = net.nodes

        net.partition(a, only_from=a1)

        assert net.run(4 * NODE_TIMEOUT).of("AUTH_REQUEST") == []
        assert a1.flags(a) == "PFAIL"

    def test_no_election_starts_for_a_master_without_slots(self):
        net = Network("(A) B C A1")
        a, _, _, a1 = net.nodes

        a.stop()

        assert net.run(4 * NODE_TIMEOUT).of("AUTH_REQUEST") == []
        assert a1.flags(a) == "FAIL"

    @pytest.mark.parametrize(("validity_factor", "is_elected"), [(1, False), (10, True), (0, True)])
    def test_no_election_starts_if_the_replication_link_is_down_beyond_the_validity_factor(
        self, validity_factor, is_elected
    ):
        net = Network("A B C A1", cluster_replica_validity_factor=validity_factor, repl_ping_replica_period=1)
        a, _, _, a1 = net.nodes

        a.stop()
        a1.data.master_seen_ms -= 5 * NODE_TIMEOUT
        net.run(3 * NODE_TIMEOUT)

        assert (a1.master is None) == is_elected

    def test_election_is_won_with_the_votes_of_a_majority_of_masters(self):
        a, b, c, d, _, a1 = during_election("A B C D E A1")

        for voter in (b, b, c):
            voter.sends(a1, "AUTH_ACK", current_epoch=6)
        assert a1.master is a

        d.sends(a1, "AUTH_ACK", current_epoch=6)
        assert a1.master is None

    def test_auth_ack_of_a_replica_or_of_a_master_without_slots_does_not_count(self):
        a, b, _, d, a1, b1 = during_election("A B C (D) A1 B1")

        for voter in (b, d, b1):
            voter.sends(a1, "AUTH_ACK", current_epoch=5)

        assert a1.master is a

    def test_auth_ack_of_an_earlier_epoch_does_not_count(self):
        a, b, c, a1 = during_election()

        b.sends(a1, "AUTH_ACK", current_epoch=4)
        c.sends(a1, "AUTH_ACK", current_epoch=3)

        assert a1.master is a

    @pytest.mark.parametrize(("late_ms", "wins"), [(0, True), (TICK, False)])
    @pytest.mark.parametrize(("node_timeout", "expiry_ms"), [(1500, 3000), (600, 2000)])
    def test_election_expires_after_two_node_timeouts_but_at_least_2_s(self, node_timeout, expiry_ms, late_ms, wins):
        _, b, c, a1 = during_election(cluster_node_timeout=node_timeout)

        a1.net.run(expiry_ms + late_ms)
        b.sends(a1, "AUTH_ACK", current_epoch=4)
        c.sends(a1, "AUTH_ACK", current_epoch=4)

        assert (a1.master is None) == wins

    def test_election_overtaken_by_a_greater_epoch_waits_to_expire_but_by_default_is_repeated_sooner(self, behavior):
        _, b, c, a1 = during_election()

        for voter in (b, c):
            voter.state.current_epoch = 5
        transcript = a1.net.run(2 * NODE_TIMEOUT)

        repeated = {
            "redis": [],
            "no-handover": ["A1 -> A B C AUTH_REQUEST epoch 6"],
            "hashslot": ["A1 -> A B C AUTH_REQUEST epoch 6"],
        }[behavior]
        assert transcript.of("AUTH_REQUEST") == repeated

    @pytest.mark.parametrize(("node_timeout", "retry_ms"), [(1500, 6000), (600, 4000)])
    def test_expired_election_is_repeated_after_four_node_timeouts_but_at_least_4_s(self, node_timeout, retry_ms):
        *_, a1 = during_election(cluster_node_timeout=node_timeout)

        assert a1.net.run(retry_ms).of("AUTH_REQUEST") == []
        (request,) = a1.net.run(1200).of("AUTH_REQUEST")
        assert request.endswith("B C AUTH_REQUEST epoch 5")


class TestReplicaRank:
    def test_election_delay_is_500_to_1000_ms_and_by_default_none_for_the_first_replica(self, behavior):
        delays = {election_delays(Network("A B C A1", seed=seed))[0] for seed in range(4)}

        if behavior == "redis":
            assert len(delays) > 1  # Its second half is random.
            assert all(500 <= delay <= 1000 for delay in delays)
        else:
            assert delays == {0}

    def test_election_delay_grows_by_1000_ms_for_each_replica_with_a_greater_offset(self):
        net = Network("A B C A1 A2 A3")
        net["A1"].data.offset, net["A2"].data.offset, net["A3"].data.offset = 20, 30, 10

        rank_1, rank_0, rank_2 = election_delays(net)

        assert rank_0 <= 1000
        assert 1500 <= rank_1 <= 2000
        assert 2500 <= rank_2 <= 3000

    def test_election_delay_is_the_same_after_several_masters_fail_but_by_default_shards_take_turns(self, behavior):
        net = Network("A B C D E F G A1 B1 C1")
        a, b, c, *_, c1 = net.nodes
        for node in net.nodes:
            node.ignored.add("AUTH_ACK")

        for master in (a, b, c):
            master.stop()
        net.run_until(lambda: c1.flags(c) == "FAIL")
        failed_ms = net.now_ms
        net.run_until(lambda: c1.state.election.epoch)

        assert (net.now_ms - failed_ms <= 1000) == (behavior == "redis")

    def test_winner_broadcasts_a_pong_with_the_slots_and_the_greatest_config_epoch(self):
        _, b, c, a1 = during_election()

        b.sends(a1, "AUTH_ACK", current_epoch=4)
        transcript = c.sends(a1, "AUTH_ACK", current_epoch=4)

        for master in (b, c):
            assert transcript.message(f"A1 -> {master} PONG").header.config_epoch == 4
            assert {master.owner(slot) for slot in (0, 5460)} == {a1}

    def test_other_replica_follows_the_winner(self):
        net = Network("A B C A1 A2")
        a, _, _, a1, a2 = net.nodes
        a1.data.offset, a2.data.offset = 10, 20

        a.stop()
        net.run_until(lambda: a2.master is None)

        assert a1.master is a2


class TestMastersReplyToReplicaVoteRequest:
    def test_vote_is_granted_to_any_replica_of_a_failed_master_in_the_epoch_of_the_request(self):
        _, b, _, a1, a2 = with_failed_master()
        a1.data.offset, a2.data.offset = 10, 20

        assert votes(a1.sends(b, "AUTH_REQUEST", current_epoch=7)) == ["B -> A1 AUTH_ACK epoch 7"]

    def test_vote_is_granted_once_per_epoch_even_across_a_restart(self):
        a, b, _, a1, _ = with_failed_master()

        assert a1.sends(b, "AUTH_REQUEST", current_epoch=4).of(by=b)[:2] == [f"B {SYNC}", "B -> A1 AUTH_ACK epoch 4"]
        assert votes(a1.sends(b, "AUTH_REQUEST", current_epoch=4)) == []

        b.restart()
        b.net.run(NODE_TIMEOUT)
        assert b.flags(a) == "FAIL"
        assert votes(a1.sends(b, "AUTH_REQUEST", current_epoch=4)) == []
        assert votes(a1.sends(b, "AUTH_REQUEST", current_epoch=5)) == ["B -> A1 AUTH_ACK epoch 5"]

    @pytest.mark.parametrize("flag", ["", "PFAIL"])
    def test_vote_is_denied_without_an_answer_unless_the_master_is_fail(self, flag):
        net = Network("A B C A1")
        a, b, _, a1 = net.nodes
        net.partition(a, only_from=b)
        net.run_until(lambda: b.flags(a) == flag)

        assert a1.sends(b, "AUTH_REQUEST", current_epoch=4).of(by=b) == [f"B {SYNC}"]

    def test_vote_is_denied_if_the_current_epoch_of_the_request_is_old(self):
        _, b, c, a1, _ = with_failed_master()
        c.sends(b, "PONG", current_epoch=5)

        assert votes(a1.sends(b, "AUTH_REQUEST", current_epoch=4)) == []

    @pytest.mark.parametrize(("after_ms", "is_granted"), [(2 * NODE_TIMEOUT - 1, False), (2 * NODE_TIMEOUT, True)])
    def test_vote_for_another_replica_of_the_same_master_is_denied_for_two_node_timeouts(self, after_ms, is_granted):
        _, b, _, a1, a2 = with_failed_master()
        a1.sends(b, "AUTH_REQUEST", current_epoch=4)

        b.net.now_ms += after_ms

        assert bool(votes(a2.sends(b, "AUTH_REQUEST", current_epoch=5))) == is_granted

    def test_vote_for_the_same_replica_is_denied_for_two_node_timeouts_but_by_default_repeated(self, behavior):
        _, b, _, a1, _ = with_failed_master()
        a1.sends(b, "AUTH_REQUEST", current_epoch=4)

        repeated = votes(a1.sends(b, "AUTH_REQUEST", current_epoch=5))

        assert (
            repeated
            == {"redis": [], "no-handover": ["B -> A1 AUTH_ACK epoch 5"], "hashslot": ["B -> A1 AUTH_ACK epoch 5"]}[
                behavior
            ]
        )

    def test_vote_for_a_replica_of_another_failed_master_needs_only_a_new_epoch(self):
        _, b, c, _, _, a1, b1 = with_failed_master("A B C D E A1 B1")
        b.stop()
        c.net.run_until(lambda: c.flags(b) == "FAIL")
        assert votes(a1.sends(c, "AUTH_REQUEST", current_epoch=6)) == ["C -> A1 AUTH_ACK epoch 6"]

        assert votes(b1.sends(c, "AUTH_REQUEST", current_epoch=6)) == []
        assert votes(b1.sends(c, "AUTH_REQUEST", current_epoch=7)) == ["C -> B1 AUTH_ACK epoch 7"]

    def test_vote_in_a_manual_failover_does_not_wait_two_node_timeouts_unlike_in_the_specification(self):
        """With every ``failover-behavior``, because the operator has chosen one replica."""
        _, b, _, a1, a2 = with_failed_master()
        a1.sends(b, "AUTH_REQUEST", current_epoch=4)

        transcript = a2.sends(b, "AUTH_REQUEST", current_epoch=5, mflags=MessageFlags.FORCEACK)

        assert votes(transcript) == ["B -> A2 AUTH_ACK epoch 5"]

    def test_vote_is_denied_against_a_fail_master_that_serves_again_unlike_in_the_specification(self):
        """With every ``failover-behavior``, because the writes that A acknowledges meanwhile would be lost."""
        a, b, c, a1 = Network("A B C A1").nodes
        c.sends(b, "FAIL", Fail(a.id))

        assert (b.flags(a), a.request("b", is_write=True)) == ("FAIL", "OK")
        assert votes(a1.sends(b, "AUTH_REQUEST", current_epoch=4)) == []

    def test_vote_is_denied_if_a_claimed_slot_has_an_owner_with_a_greater_config_epoch(self):
        _, b, _, a1, _ = with_failed_master()

        assert votes(a1.sends(b, "AUTH_REQUEST", current_epoch=4, slots=[*SLOTS_OF_A, SLOT_OF_C])) == []

    @pytest.mark.parametrize("voter", ["D", "B1"], ids=["master-without-slots", "replica"])
    def test_vote_is_not_given_by_a_node_without_slots(self, voter):
        a, *_ = with_failed_master("A B C (D) A1 B1")

        assert votes(a.net["A1"].sends(a.net[voter], "AUTH_REQUEST", current_epoch=5)) == []


class TestPracticalExampleOfConfigurationEpochUsefulness:
    def test_last_failover_wins_when_an_earlier_winner_returns(self):
        net = Network("A B C A1 A2")
        a, b, _, a1, a2 = net.nodes
        a1.data.offset = 1
        a.stop()
        net.run_until(lambda: a1.master is None)
        net.run(TICK)
        net.partition(a1)
        net.run_until(lambda: a2.master is None)

        net.heal()
        net.run(NODE_TIMEOUT)

        assert (a1.master, a1.owner(0), b.owner(0), a2.config_epoch) == (a2, a2, a2, 5)


class TestHashSlotsConfigurationPropagation:
    def test_rule_1_unassigned_slot_goes_to_the_master_that_claims_it_under_any_config_epoch(self):
        a, b, c = Network("A B C").nodes
        b.cluster("delete_slots", [(SLOT_OF_C, SLOT_OF_C)])

        a.sends(b, "PONG", slots=[*SLOTS_OF_A, SLOT_OF_C])

        assert a.config_epoch < c.config_epoch
        assert b.owner(SLOT_OF_C) is a

    @pytest.mark.parametrize(("config_epoch", "owner"), [(2, "C"), (3, "C"), (4, "A")])
    def test_rule_2_assigned_slot_goes_only_to_a_claim_with_a_greater_config_epoch(self, config_epoch, owner):
        a, b, c = Network("A B C").nodes
        assert c.config_epoch == 3

        a.sends(b, "PONG", slots=[*SLOTS_OF_A, SLOT_OF_C], config_epoch=config_epoch, current_epoch=9)

        assert b.owner(SLOT_OF_C).name == owner

    def test_rule_2_yields_to_any_claim_if_the_owner_no_longer_claims_the_slot_as_in_redis(self):
        a, b, c = Network("A B C").nodes
        c.sends(b, "PONG", slots=[SLOT_OF_C + 1])
        assert b.owner(SLOT_OF_C) is c

        a.sends(b, "PONG", slots=[*SLOTS_OF_A, SLOT_OF_C])

        assert b.owner(SLOT_OF_C) is a

    def test_rule_2_does_not_take_back_a_slot_that_was_just_imported_unlike_in_the_specification(self):
        """With every ``failover-behavior``, because the claim may predate the migration, and B has the keys."""
        a, b, _ = Network("A B C").nodes
        b.cluster("set_slot_importing", 0, a)
        b.cluster("set_slot_node", 0, b)

        a.sends(b, "PONG", slots=SLOTS_OF_A, config_epoch=5, current_epoch=5)

        assert (b.owner(0), b.config_epoch) == (b, 6)

    def test_slots_in_the_header_of_a_replica_are_not_a_claim(self):
        _, b, c, a1 = Network("A B C A1").nodes

        a1.sends(b, "PONG", slots=[*SLOTS_OF_A, SLOT_OF_C], config_epoch=4, current_epoch=4)

        assert b.owner(SLOT_OF_C) is c


def after_unnoticed_failover(names="A B C A1"):
    """Return the nodes after A1 has replaced A. All heartbeats to A are lost, so it has not heard of it."""
    net = Network(names)
    a, b, *_ = net.nodes
    a.ignored |= {"PING", "PONG", "UPDATE"}
    net["A1"].cluster("failover", FailoverMode.TAKEOVER)
    a.ignored.remove("UPDATE")
    assert (a.owner(0), b.owner(0)) == (a, net["A1"])
    return net.nodes


class TestUpdateMessages:
    def test_ping_with_a_stale_claim_gets_an_update_about_the_present_owner(self):
        a, b, _, a1 = after_unnoticed_failover()

        assert a.sends(b, "PING").of("UPDATE", by=b) == ["B -> A UPDATE about A1 epoch 4"]
        assert a.owner(0) is a1

    @pytest.mark.parametrize(("config_epoch", "owner"), [(2, "C"), (4, "B")])
    def test_update_moves_a_slot_only_with_a_greater_config_epoch(self, config_epoch, owner):
        a, b, c = Network("A B C").nodes

        c.sends(a, "UPDATE", Update(b.id, config_epoch, slots_to_bitmap([SLOT_OF_B, SLOT_OF_C])))

        assert a.owner(SLOT_OF_C).name == owner


class TestHowNodesRejoinTheCluster:
    def test_replaced_master_becomes_a_replica_of_its_successor(self):
        net = Network("A B C A1")
        a, _, _, a1 = net.nodes
        net.partition(a)
        net.run_until(lambda: a1.master is None)

        net.heal()

        assert a.master is a1

    @pytest.mark.parametrize("name", ["A", "A1"], ids=["master", "replica"])
    def test_node_replicates_the_master_that_takes_the_last_slot_of_its_shard(self, name):
        net = Network("A B C A1")
        _, b, c, _ = net.nodes
        node = net[name]
        former_master = node.master

        b.sends(node, "PONG", slots=[*SLOTS_OF_A[1:], SLOT_OF_B], config_epoch=4, current_epoch=4)
        assert node.master is former_master

        c.sends(node, "PONG", slots=[0, SLOT_OF_C], config_epoch=5, current_epoch=5)
        assert node.master is c


def replica_moves(names, *stopped, **settings):
    """Stop nodes, and return the replicas that have another master, or none, nine seconds later."""
    net = Network(names, **settings)
    before = {node: node.master for node in net.nodes}
    for name in stopped:
        net[name].stop()
    net.run(9 * NODE_TIMEOUT)
    return {node.name: node.master and node.master.name for node in net.nodes if node.master is not before[node]}


class TestReplicaMigration:
    def test_replica_with_the_smallest_id_migrates_to_a_master_whose_replicas_are_all_fail(self):
        assert replica_moves("A B A1 B1 B2", "A1") == {"B1": "A"}

    def test_replica_migrates_from_the_master_with_the_most_replicas(self):
        assert replica_moves("A B C A1 B1 B2 C1 C2 C3", "A1") == {"C1": "A"}

    def test_smallest_id_among_all_masters_with_the_most_replicas_decides_which_replica_migrates(self):
        net = Network("A B C A1 B1 B2 C1 C2")
        a, _, c, a1, b1, _, c1, _ = net.nodes
        net.partition(b1, only_from=c1)  # So C1 cannot stay merely because it has heard that B1 has moved.

        a1.stop()
        net.run(8 * NODE_TIMEOUT)

        assert (b1.master, c1.master) == (a, c)

    def test_replica_migrates_to_a_promoted_replica_that_has_none(self):
        assert replica_moves("A B C A1 B1 C1 C2", "A") == {"A1": None, "C1": "A1"}

    def test_no_replica_migrates_while_every_master_has_a_working_one(self):
        assert replica_moves("A B A1 A2 B1 B2", "A1") == {}

    @pytest.mark.parametrize(("barrier", "moves"), [(2, {"B1": "A"}), (3, {})])
    def test_replica_migrates_only_if_its_master_keeps_as_many_as_the_migration_barrier(self, barrier, moves):
        assert replica_moves("A B A1 B1 B2 B3", "A1", cluster_migration_barrier=barrier) == moves

    def test_failed_replica_with_the_smallest_id_blocks_replica_migration_as_in_redis(self):
        """The specification leaves out replicas that are FAIL, but clusterHandleSlaveMigration() does not."""
        assert replica_moves("A B A1 B1 B2 B3", "A1", "B1") == {}


class TestConfigEpochConflictsResolution:
    def test_takeover_gives_a_replica_a_new_config_epoch_without_votes(self):
        _, b, _, a1 = Network("A B C A1").nodes

        transcript = a1.cluster("failover", FailoverMode.TAKEOVER)

        assert transcript.of("AUTH_REQUEST") == []
        assert (a1.config_epoch, b.owner(0)) == (4, a1)

    def test_import_of_slots_gives_a_new_config_epoch_unless_the_node_has_the_greatest(self):
        a, b, _ = Network("A B C").nodes

        for slot in (0, 1):
            b.cluster("set_slot_importing", slot, a)
            b.cluster("set_slot_node", slot, b)

            assert b.config_epoch == 4

    def test_config_epoch_collision_gives_the_master_with_the_smaller_id_a_new_epoch(self):
        a, b, c = Network("A B C").nodes
        b.state.myself.config_epoch, b.state.current_epoch = 4, 7

        a.sends(b, "PONG", config_epoch=4)
        assert b.config_epoch == 4

        assert c.sends(b, "PING", config_epoch=4).of(by=b)[0] == f"B {SYNC}"
        assert (b.config_epoch, b.state.current_epoch) == (8, 8)

    def test_config_epoch_of_a_replica_is_no_collision(self):
        a, _, _, a1 = Network("A B C A1").nodes

        a1.sends(a, "PING")

        assert a.config_epoch == 1

    def test_replica_takes_no_new_epoch_if_a_master_has_its_config_epoch(self):
        _, b, _, a1 = Network("A B C A1").nodes
        a1.state.myself.config_epoch = b.config_epoch  # As a former master can.

        b.sends(a1, "PING")

        assert a1.state.current_epoch == 3

    def test_config_epochs_of_a_new_cluster_become_unique_and_the_greatest_id_keeps_0(self):
        net = Network("")
        a, b, c, d = map(net.new_node, "ABCD")

        for node in (b, c, d):
            a.cluster("meet", node.ip, 6379, None)
        net.run(2 * NODE_TIMEOUT)

        assert len({node.config_epoch for node in net.nodes}) == 4
        assert d.config_epoch == 0


class TestNodeResets:
    @pytest.mark.parametrize("is_hard", [False, True])
    def test_cluster_reset_releases_all_slots_and_forgets_all_nodes(self, is_hard):
        a, _, _ = Network("A B C").nodes

        a.cluster("reset", is_hard)

        assert (set(a.state.owners), a.peers) == ({None}, set())

    @pytest.mark.parametrize(("is_hard", "epochs"), [(False, (4, 2, 4)), (True, (0, 0, 0))])
    def test_cluster_reset_changes_the_node_id_and_zeroes_the_epochs_only_if_hard(self, is_hard, epochs):
        _, b, _, a1, _ = with_failed_master()
        a1.sends(b, "AUTH_REQUEST", current_epoch=4)
        node_id = b.id

        b.cluster("reset", is_hard)

        assert (b.state.current_epoch, b.config_epoch, b.state.last_vote_epoch) == epochs
        assert (b.id != node_id) == is_hard

    def test_cluster_reset_turns_a_replica_into_an_empty_master(self):
        *_, a1 = Network("A B C A1").nodes
        a1.keys, a1.data.slots_with_keys = {"b"}, {3300}

        a1.cluster("reset", False)

        assert (a1.state.myself.is_master, a1.keys) == (True, set())

    def test_cluster_reset_ends_a_manual_failover(self):
        a, _, _, a1 = Network("A B C A1").nodes
        a1.sends(a, "MFSTART")
        assert a.state.manual.end_ms

        a.cluster("reset", False)

        assert not a.state.manual.end_ms

    def test_cluster_reset_is_refused_by_a_master_with_keys(self):
        a, b, c = Network("A B C").nodes
        a.data.slots_with_keys = {3300}

        with pytest.raises(CommandError, match="master nodes containing keys"):
            a.cluster("reset", True)

        assert a.peers == {b, c}


class TestRemovingNodesFromACluster:
    def test_cluster_forget_removes_a_node_and_ignores_gossip_about_it_for_60_seconds(self):
        a, b, c = Network("A B (C)").nodes

        a.cluster("forget", c)
        a.net.now_ms += 59_000
        b.gossips(a, about=c)
        assert a.peers == {b}

        a.net.now_ms += 2000
        b.gossips(a, about=c)
        assert a.peers == {b, c}
