"""A test for each rule of durable shards, and for each invariant that a module of their package states."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.held import HeldMessages, Publication
from cluster.extensions.durability.records import (
    LogIntegrity,
    MessageKind,
    Slots,
    format_shard_config,
    parse_shard_config,
)
from cluster.extensions.durability.shard import LEASE_MS, PROMISE_MS
from cluster.gossip.wire.messages import MessageType
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.world import World
from cluster.slots.ranges import SlotRange
from tests.extensions.durability.harness import SLOT, TIMEOUT_MS, WITHOUT_FILES, ShardHarness, restart_empty
from tests.support.simulated import entry, fail_over, meet, replicate

ALWAYS: dict[str, int | bool | str] = {"appendonly": True, "appendfsync": "always"}


def without_promises(members: int = 3) -> ShardHarness:
    """Return a shard whose nodes hear only the test, and whose replicas are free to vote."""
    shard = ShardHarness(members)
    shard.cut_all()
    shard.run(PROMISE_MS + 10)
    return shard


def make_candidate(shard: ShardHarness, node: Node, supporters: list[Node]) -> None:
    """Let a node that is cut off miss its master, and ask for votes."""
    term = node.shard.term
    shard.hear(node, shard.nodes[0], MessageKind.PRE_VOTE)  # A master polls after its restart.
    shard.until(lambda: MessageKind.PRE_VOTE in [note.kind for note in shard.notes_of(node)[-1:]])
    for supporter in supporters:
        shard.hear(node, supporter, MessageKind.PRE_VOTE_RESPONSE, term=term)
    assert node.shard.term == term + 1


# -- acknowledgements -------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_member_acknowledges_only_the_master_of_the_greatest_term_that_it_knows() -> None:
    shard = without_promises()
    _, replica, other = shard.nodes
    term, index = replica.shard.position
    assert shard.marker(replica, term, index + 1, index) == [(term, index + 1)]
    shard.hear(replica, other, MessageKind.OUTDATED, term=term + 1)
    assert shard.marker(replica, term, index + 2, index) == []


@pytest.mark.ci
def test_a_vote_ends_the_acknowledgements_to_the_older_master() -> None:
    shard = without_promises()
    _, replica, candidate = shard.nodes
    term, index = replica.shard.position
    assert shard.votes(replica, candidate, term=term + 1)
    assert shard.marker(replica, term, index + 1, index) == []


@pytest.mark.ci
def test_a_master_counts_only_acknowledgements_of_its_own_term() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    shard.cut_all()
    reply = shard.write(master, 1)
    shard.ack(master, replica, (master.shard.term - 1, 1000))
    assert not reply.has_left
    shard.ack(master, replica)
    assert reply.has_left


@pytest.mark.ci
def test_a_replica_takes_markers_only_from_the_history_that_an_elected_master_has_named() -> None:
    shard = without_promises()
    master, replica, _ = shard.nodes
    term, index = replica.shard.position
    shard.hear(replica, master, MessageKind.LEADER, replid="f" * 40)
    # The node has closed the link of the old history.
    replica.durability.commits.on_marker(b"%d %d %d 0" % (term, index + 1, index), replica.now_ms)
    assert replica.shard.position == (term, index)


# -- votes ------------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_member_votes_once_in_a_term() -> None:
    shard = without_promises(4)
    _, voter, first, second = shard.nodes
    term = voter.shard.term + 1
    assert shard.votes(voter, first, term=term)
    assert not shard.votes(voter, second, term=term)
    assert shard.votes(voter, first, term=term)
    assert shard.votes(voter, second, term=term + 1)


@pytest.mark.ci
def test_a_member_votes_only_for_a_position_that_is_not_behind_its_own() -> None:
    shard = without_promises()
    _, voter, candidate = shard.nodes
    term, index = voter.shard.position
    positions = [(term, index - 1), (term - 1, index + 1), (term, index), (term, index + 1), (term + 1, 0)]
    votes = [shard.votes(voter, candidate, term=term + 2 + n, position=one) for n, one in enumerate(positions)]
    assert votes == [False, False, True, True, True]


@pytest.mark.ci
def test_a_member_votes_only_for_a_shard_config_that_is_not_behind_its_own() -> None:
    shard = without_promises()
    _, voter, candidate = shard.nodes
    term, index = voter.shard.shard_config.position
    earlier = voter.shard.shard_config._replace(position=(term, index - 1))
    assert not shard.votes(voter, candidate, term=term + 1, shard_config=earlier)
    assert shard.votes(voter, candidate, term=term + 1)


@pytest.mark.ci
def test_term_and_vote_are_on_disk_before_the_vote_leaves() -> None:
    shard = without_promises()
    _, voter, candidate = shard.nodes
    term = voter.shard.term + 1
    voter.disk.is_failing = True
    assert not shard.votes(voter, candidate, term=term)
    voter.disk.is_failing = False
    assert shard.votes(voter, candidate, term=term)
    voter.cut_power()
    voter.start()
    assert (voter.shard.term, voter.shard.voted_for) == (term, candidate.shard.my_id)


@pytest.mark.ci
def test_a_shard_config_is_on_disk_before_an_acknowledgement_depends_on_it() -> None:
    shard = without_promises()
    master, replica, _ = shard.nodes
    term, index = replica.shard.position
    replica.disk.is_failing = True
    shard.hear(
        replica,
        master,
        MessageKind.OUTDATED,
        shard_config=master.shard.shard_config._replace(position=(term, index + 1)),
    )
    assert shard.marker(replica, term, index + 1, index) == []


@pytest.mark.ci
def test_a_winner_has_the_votes_of_a_majority() -> None:
    shard = without_promises(4)
    _, candidate, first, second = shard.nodes
    make_candidate(shard, candidate, [first, second])
    for _ in range(2):
        shard.hear(candidate, first, MessageKind.VOTE, term=candidate.shard.term)
        assert not candidate.shard.leads
    shard.hear(candidate, second, MessageKind.VOTE, term=candidate.shard.term)
    assert candidate.shard.leads


@pytest.mark.ci
def test_a_winner_needs_a_voter_with_intact_memory_from_each_majority() -> None:
    shard = without_promises()
    master, candidate, other = shard.nodes
    make_candidate(shard, candidate, [other])
    shard.hear(candidate, other, MessageKind.VOTE, term=candidate.shard.term, integrity=LogIntegrity.LOST)
    assert not candidate.shard.leads
    shard.hear(candidate, master, MessageKind.VOTE, term=candidate.shard.term)
    assert candidate.shard.leads


@pytest.mark.ci
def test_a_pre_vote_changes_no_term() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    term = master.shard.term
    shard.cut_between(replica, master)
    shard.run(2 * TIMEOUT_MS)
    assert MessageKind.PRE_VOTE in [note.kind for note in shard.notes_of(replica)]
    shard.repair()
    shard.settle()
    assert master.shard.leads and [node.shard.term for node in shard.nodes] == [term] * 3


# -- a new master -----------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_new_master_serves_no_client_before_an_entry_of_its_term_is_committed() -> None:
    shard = ShardHarness()
    master, *replicas = shard.nodes
    shard.write(master, 1)
    shard.run(20)
    master.kill()
    successor = shard.elected(replicas)
    shard.cut(successor)
    reply = shard.read(successor)
    shard.run(LEASE_MS)
    assert successor.shard.position[0] == successor.shard.shard_config.position[0] == successor.shard.term
    assert not successor.admits_clients() and not reply.has_left
    shard.repair()
    shard.until(lambda: successor.admits_clients() and reply.has_left)
    assert shard.values(successor) == [1]


@pytest.mark.ci
def test_a_former_master_drops_what_was_never_committed_and_never_answers_it() -> None:
    shard = ShardHarness()
    master, *replicas = shard.nodes
    shard.cut(master)
    lost = shard.write(master, 1)
    successor = shard.elected(replicas)
    shard.until(successor.admits_clients)
    shard.write(successor, 2)
    shard.repair()
    shard.settle()
    assert [shard.values(node) for node in shard.nodes] == [[2]] * 3 and not lost.has_left


@pytest.mark.ci
def test_a_reply_of_an_earlier_term_is_dropped_when_its_index_is_committed_in_a_later_one() -> None:
    shard = without_promises()
    _, replica, _ = shard.nodes
    term, index = replica.shard.position
    shard.marker(replica, term, index + 1, index)
    reply = shard.read(replica)
    shard.hear(replica, shard.nodes[0], MessageKind.OUTDATED, term=term + 1)
    shard.marker(replica, term + 1, index + 5, index + 5)
    assert not reply.has_left


# -- held replies -----------------------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize(("members", "needed"), [(2, 1), (3, 1), (4, 2), (5, 2)])
def test_a_reply_is_held_until_a_majority_has_the_write(members: int, needed: int) -> None:
    shard = ShardHarness(members)
    master, *replicas = shard.nodes
    shard.cut_all()
    reply = shard.write(master, 1)
    for replica in replicas[:needed]:
        assert not reply.has_left
        shard.ack(master, replica)
    assert reply.has_left


@pytest.mark.ci
def test_a_read_is_held_until_the_writes_before_it_are_committed() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    shard.cut_all()
    assert shard.read(master).has_left
    master.inside(lambda: master.server.event_loop.replicate([(0, [b"DEL", b"k"])]))  # No reply waits for this write.
    reply = shard.read(master)
    assert not reply.has_left
    shard.ack(master, replica)
    assert reply.has_left


@pytest.mark.ci
def test_a_replica_holds_a_read_until_the_master_reports_the_commit() -> None:
    shard = without_promises()
    replica = shard.nodes[1]
    term, index = replica.shard.position
    shard.marker(replica, term, index + 1, index)
    reply = shard.read(replica)
    assert not reply.has_left
    shard.marker(replica, term, index + 1, index + 1)
    assert reply.has_left


@pytest.mark.ci
def test_messages_wait_for_the_writes_before_them_and_keep_their_order() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    shard.cut_all()
    shard.write(master, 1)
    messages = HeldMessages(master.durability.commits)
    first, second = Publication(b"c", b"1", False), Publication(b"c", b"2", False)
    assert messages.take(first, needs_majority=True)
    assert messages.take(second, needs_majority=False)
    assert messages.release(master.now_ms, is_in_unit=False) == []
    shard.ack(master, replica)
    assert messages.release(master.now_ms, is_in_unit=False) == [first, second]


# -- the lease --------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_master_answers_reads_by_itself_only_within_its_lease() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    shard.cut_all()
    assert shard.read(master).has_left
    shard.run(LEASE_MS)
    reply = shard.read(master)
    assert not reply.has_left
    shard.ack(master, replica)
    assert reply.has_left


@pytest.mark.ci
def test_a_member_gives_no_vote_while_a_lease_depends_on_its_acknowledgement() -> None:
    shard = without_promises()
    _, voter, candidate = shard.nodes
    term, index = voter.shard.position
    assert shard.marker(voter, term, index, index)
    shard.run(LEASE_MS)
    assert not shard.votes(voter, candidate, term=term + 1)
    shard.run(PROMISE_MS - LEASE_MS)
    assert shard.votes(voter, candidate, term=term + 1)


@pytest.mark.ci
def test_a_member_keeps_the_promise_of_its_previous_process() -> None:
    shard = ShardHarness(3, **ALWAYS)
    master, voter, candidate = shard.nodes
    shard.cut(master)
    voter.kill()
    voter.start()
    peer = voter.state.nodes[candidate.shard.my_id]
    shard.until(lambda: peer.link is not None and peer.link.peer_ip, LEASE_MS)
    assert not shard.votes(voter, candidate, term=voter.shard.term + 1)
    shard.run(PROMISE_MS)
    assert shard.votes(voter, candidate, term=voter.shard.term + 1)


# -- members ----------------------------------------------------------------------------------------------


def add_replica(shard: ShardHarness, master: Node) -> Node:
    """Start a node, and let it replicate ``master``."""
    node = shard.world.add_node()
    meet(node, master)
    shard.until(lambda: master.shard.my_id in node.state.nodes and node.shard.my_id in master.state.nodes)
    replicate(node, master)
    return node


@pytest.mark.ci
def test_members_change_one_at_a_time_and_only_after_the_previous_shard_config_is_committed() -> None:
    shard = ShardHarness(5)
    master, first, second, *leaving = shard.nodes
    shard.cut_all()
    for node in leaving:
        shard.forget(master, node)
    shard.run(LEASE_MS)
    assert len(master.shard.shard_config.members) == 4
    shard.ack(master, first)
    shard.run(LEASE_MS)
    assert len(master.shard.shard_config.members) == 4
    shard.ack(master, second)
    shard.until(lambda: len(master.shard.shard_config.members) == 3, LEASE_MS)


@pytest.mark.ci
def test_a_new_replica_counts_after_its_first_complete_synchronisation() -> None:
    shard = ShardHarness()
    master = shard.nodes[0]
    shard.write(master, 1)
    shard.slow_down_loads(600)
    node = add_replica(shard, master)
    shard.until(lambda: node.is_loading)
    shard.until(lambda: not node.is_loading)
    assert node.shard.my_id not in master.shard.shard_config.members
    shard.until(lambda: node.shard.my_id in master.shard.shard_config.members)


@pytest.mark.ci
def test_a_member_that_fails_stays_a_member_until_it_is_forgotten() -> None:
    shard = ShardHarness()
    master, _, failed = shard.nodes
    failed.kill()
    shard.run(3 * TIMEOUT_MS)
    assert failed.shard.my_id in master.shard.shard_config.members
    shard.forget(master, failed)
    shard.until(lambda: failed.shard.my_id not in master.shard.shard_config.members, TIMEOUT_MS)


@pytest.mark.ci
def test_a_shard_config_is_one_word_of_nodes_conf() -> None:
    shard_config = ShardHarness(2).nodes[0].shard.shard_config
    migrations = (("a" * 40, (SlotRange(1, 2), SlotRange(5, 5))), ("b" * 40, (SlotRange(7, 7),)))
    shard_config = shard_config._replace(slots=Slots((SlotRange(0, 9), SlotRange(20, 30)), migrations, migrations))
    text = format_shard_config(shard_config)
    assert not set(text) & set(" \"';\n") and parse_shard_config(text) == shard_config


# -- restarts and files -----------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_member_that_has_lost_its_data_acknowledges_nothing_and_is_no_candidate() -> None:
    shard = ShardHarness(3)
    master, empty, other = shard.nodes
    shard.cut(master)
    other.command("CONFIG", "SET", "cluster-replica-no-failover", "yes")
    restart_empty(empty)
    term, acks = empty.shard.term, shard.acks_of(empty)
    shard.until(lambda: MessageKind.PRE_VOTE in [note.kind for note in shard.notes_of(empty)[-1:]])
    for supporter in (master, other):
        shard.hear(empty, supporter, MessageKind.PRE_VOTE_RESPONSE)
    assert empty.shard.term == term and shard.acks_of(empty) == acks


@pytest.mark.ci
def test_a_member_that_drops_its_data_for_a_synchronisation_still_votes_by_its_position() -> None:
    shard = without_promises()
    _, voter, candidate = shard.nodes
    term, index = voter.shard.position
    voter.inside(lambda: voter.server.replication.perform(voter.replication.attach_to_new_history()))
    assert not voter.shard.has_data
    assert not shard.votes(voter, candidate, term=term + 1, position=(term, index - 1))
    assert shard.votes(voter, candidate, term=term + 1)


@pytest.mark.ci
def test_a_master_that_restarts_serves_only_after_it_is_elected_again() -> None:
    shard = ShardHarness(3, shards=1, cluster_allow_reads_when_down=True, **ALWAYS)
    master, *replicas = shard.nodes
    term = master.shard.term
    shard.cut(master)
    master.kill()
    master.start()
    shard.run(LEASE_MS)
    assert not master.shard.leads and not master.admits_clients() and not shard.read(master).has_left
    shard.repair()
    assert shard.elected([master, *replicas]).shard.term > term


@pytest.mark.ci
def test_a_member_acknowledges_only_what_is_on_its_disk_whatever_its_configuration() -> None:
    shard = ShardHarness(2, **WITHOUT_FILES)
    master, replica = shard.nodes
    replica.disk.sync_ms = 100
    reply = shard.write(master, 1)
    shard.run(100)
    assert shard.values(replica) == [1] and not reply.has_left
    shard.until(lambda: reply.has_left)
    assert entry(1) in b"".join(replica.disk.read(path, is_synced=True) or b"" for path in replica.disk.files(DIR))
    replica.cut_power()
    shard.cut(replica)
    replica.start()
    shard.until(lambda: not replica.is_loading)
    assert shard.values(replica) == [1]


@pytest.mark.ci
@pytest.mark.parametrize("index", [0, 1], ids=["master", "replica"])
def test_a_member_whose_disk_fails_goes_on_and_does_not_count(index: int) -> None:
    shard = ShardHarness(2, **ALWAYS)
    shard.nodes[index].disk.is_failing = True
    reply = shard.write(shard.nodes[0], 1)
    shard.run(LEASE_MS)
    assert shard.nodes[index].is_running and not reply.has_left
    shard.nodes[index].disk.is_failing = False
    shard.until(lambda: reply.has_left)


# -- slots and config epochs ------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_new_master_has_the_slots_and_the_open_migrations_of_the_shard_config() -> None:
    shard = ShardHarness(2, shards=2)
    source, target, successor, _ = shard.nodes
    shard.write(source, 1)
    source.state.set_migrating(SLOT, source.state.nodes[target.shard.my_id])
    shard.write(source, 2)
    shard.settle()
    fail_over(successor)
    shard.elected([successor])
    assert successor.state.myself.slots == source.state.myself.slots
    assert successor.state.migrating[SLOT].node_id == target.shard.my_id


@pytest.mark.ci
def test_a_shard_answers_a_claim_to_its_slot_with_a_greater_config_epoch_in_the_same_term() -> None:
    shard = ShardHarness(2, shards=2)
    owner, claimant, *_ = shard.nodes
    shard.write(owner, 1)
    term, context = owner.shard.term, claimant.engine.context
    context.assign_slot(SLOT, claimant.state.myself)
    context.take_next_epoch()
    claimant.engine.announce(claimant.now_ms)
    claimed_epoch = claimant.state.myself.config_epoch
    shard.until(lambda: owner.state.myself.config_epoch > claimed_epoch, 2 * TIMEOUT_MS)
    assert owner.state.owners[SLOT] is owner.state.myself and shard.values(owner) == [1]
    assert owner.shard.leads and owner.shard.term == term


@pytest.mark.ci
def test_a_slot_leaves_a_shard_by_a_shard_config_that_a_majority_commits() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    shard.cut_all()
    replies: list[object] = []
    master.request([["CLUSTER", "DELSLOTS", SLOT]], replies.extend)
    shard.run(0)
    assert master.shard.shard_config.slots.owned[0].start == SLOT + 1 and not replies
    shard.ack(master, replica)
    assert replies == [b"OK"]


@pytest.mark.ci
def test_other_shards_see_an_election_as_a_greater_config_epoch() -> None:
    shard = ShardHarness(2, shards=2)
    former, observer, successor, _ = shard.nodes
    epoch = observer.state.current_epoch
    fail_over(successor)
    seen = observer.state.nodes[successor.shard.my_id]
    shard.until(lambda: observer.state.owners[SLOT] is seen)
    assert seen.config_epoch > epoch
    assert not any(
        node.state.statistics.messages_sent[MessageType.FAILOVER_AUTH_REQUEST] for node in (former, successor)
    )


@pytest.mark.ci
def test_without_durable_writes_the_engine_sends_saves_and_draws_nothing() -> None:
    world = World(1, durable_writes="no")
    master, replica = world.add_node(), world.add_node()
    master.command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    meet(replica, master)
    world.run(500)
    replicate(replica, master)
    world.run(3000)
    assert master.replication.feed.replicas
    for node in world.nodes:
        assert (
            not node.state.statistics.messages_sent[MessageType.MODULE]
            and "durable" not in node.synced_nodes_conf().lower()
        )
        chance = node.server.rng.getstate()
        node.durability.before_saving(node.now_ms)
        node.durability.after_saving(node.now_ms, is_stored=True)
        assert node.server.rng.getstate() == chance
