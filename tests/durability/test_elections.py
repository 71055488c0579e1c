"""TAKEOVER, the beginning of a durable shard, the resignation of a master, and its config epoch."""

from __future__ import annotations

from functools import partial

import pytest

from cluster.causes import CLUSTER_STOPPER
from cluster.durability.election import TAKEOVER_TERMS
from cluster.durability.records import Kind
from cluster.durability.takeover import HEARING_MS
from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.gossip import outgoing
from cluster.gossip.messages import EMPTY, Message, MessageFlags, MessageType
from cluster.simulation.clients.keys import entry, log_key
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.machines.server import PORT
from tests.durability.harness import (
    IN_MEMORY,
    TIMEOUT_MS,
    ShardHarness,
    deliver,
    force_copies,
    set_mode,
    stream_end,
)


def restart(*nodes: DurableNode) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()


def take_epoch(node: DurableNode, epoch: int) -> None:
    node.state.current_epoch = epoch - 1
    node.inside(node.engine.context.take_next_epoch)
    assert node.state.myself.config_epoch == epoch


def in_memory(members: int = 3) -> ShardHarness:
    shard = ShardHarness(members, **IN_MEMORY)
    shard.write(shard.nodes[0], 1)
    shard.settle()
    return shard


# -- TAKEOVER ---------------------------------------------------------------------------------------------


def test_a_takeover_in_a_healthy_shard_is_an_ordinary_election() -> None:
    shard = ShardHarness()
    master, taker, _ = shard.nodes
    reply = shard.write(master, 1)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.elected([taker])
    shard.settle()
    assert reply.has_left and shard.values(taker) == [1]
    assert (taker.shard.term, len(taker.shard.charter.members)) == (2, 3)


def test_a_taker_that_stands_still_during_the_hearing_does_not_go_on_alone() -> None:
    shard = ShardHarness(cluster_node_timeout=15_000)
    master, taker, other = shard.nodes
    shard.cut(taker)
    shard.write(master, 1)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.run(100)
    taker.stop()
    shard.run(HEARING_MS)
    taker.resume()
    shard.run(200)
    shard.mend()
    shard.run(HEARING_MS)
    assert taker.shard.term < TAKEOVER_TERMS and shard.values(other) == [1]


def test_a_replica_that_lags_does_not_take_over_while_a_majority_answers() -> None:
    shard = ShardHarness()
    master, taker, other = shard.nodes
    shard.cut_between(master, taker)
    shard.write(master, 1)
    shard.run(10)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.run(HEARING_MS + 200)
    assert master.shard.leads and shard.values(other) == [1]
    assert any("no takeover" in line for line in taker.log)


def take_over_alone(shard: ShardHarness, *takers: DurableNode) -> None:
    for taker in takers:
        taker.fail_over(FailoverMode.TAKEOVER)
    shard.until(lambda: all(node.shard.leads and not node.state.manual.end_ms for node in takers))


def test_takeovers_that_know_nothing_of_each_other_end_with_one_master() -> None:
    """Each taker is the only member of its charter, so only their claims to the slots bring them together."""
    shard = ShardHarness()
    master, first, second = shard.nodes
    master.cut_power()
    shard.cut_all()
    take_over_alone(shard, first, second)
    shard.run(100)
    assert abs(first.shard.term - second.shard.term) % TAKEOVER_TERMS  # No further takeover makes the terms equal.
    shard.mend()
    shard.until(lambda: first.shard.leads != second.shard.leads and first.admits_clients())


def test_an_empty_replica_does_not_take_over_from_the_only_node_with_data() -> None:
    shard = in_memory()
    master, taker, other = shard.nodes
    restart(taker, other)
    assert not shard.values(taker)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.run(HEARING_MS + 200)
    shard.settle()
    assert [shard.values(node) for node in shard.nodes] == [[1]] * 3 and master.shard.term < TAKEOVER_TERMS


def test_a_replica_that_lags_does_not_take_over_while_the_other_one_loads_the_last_writes() -> None:
    shard = ShardHarness()
    master, taker, other = shard.nodes
    shard.cut_between(master, taker)
    reply = shard.write(master, 1)
    shard.until(lambda: reply.has_left)
    shard.slow_down_loads(2 * HEARING_MS)
    force_copies(master)
    shard.until(lambda: other.shard.is_loading and not other.shard.has_data)
    master.cut_power()
    taker.fail_over(FailoverMode.TAKEOVER)
    assert shard.values(shard.elected([taker, other])) == [1]


def test_a_new_replica_takes_over_before_it_is_in_the_shard_only_if_all_members_are_down() -> None:
    shard = ShardHarness(4)
    master, *others, taker = shard.nodes
    taker.command("CLUSTER", "RESET")
    shard.world.meet(taker, master)
    shard.until(lambda: master.shard.my_id in taker.state.nodes)
    shard.run(TIMEOUT_MS)
    taker.replicate(master)
    with pytest.raises(CommandError, match="not yet joined"):
        taker.fail_over(FailoverMode.TAKEOVER)
    for node in (master, others[0]):
        node.cut_power()
    shard.run(3 * TIMEOUT_MS)
    with pytest.raises(CommandError, match=f"not yet joined the durable shard of {others[1].shard.my_id}"):
        taker.fail_over(FailoverMode.TAKEOVER)
    others[1].cut_power()
    shard.run(3 * TIMEOUT_MS)
    taker.fail_over(FailoverMode.TAKEOVER)
    assert taker.state.myself.is_master


def test_a_node_that_takes_over_alone_deletes_the_keys_of_its_former_shard() -> None:
    shard = ShardHarness(shards=2)
    taker = next(node for node in shard.nodes if node.state.myself.master is node.state.owners[0])
    shard.cut(taker)
    taker.inside(lambda: taker.server.keyspace.databases[0].set_string(log_key(16000), entry(1)))
    assert taker.numbers(16000)
    taker.replication.state.has_synchronised, taker.state.has_foreign_data = False, True
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.until(lambda: taker.shard.leads)
    assert not taker.numbers(16000)


def test_a_node_takes_over_alone_when_no_majority_answers() -> None:
    shard = ShardHarness()
    taker = shard.nodes[1]
    shard.cut(taker)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.run(HEARING_MS - 200)
    assert not taker.shard.leads
    shard.elected([taker])
    assert taker.shard.charter.members == (taker.shard.my_id,)


def test_the_only_member_needs_an_operator_after_it_has_lost_its_data() -> None:
    shard = in_memory()
    taker = shard.nodes[1]
    shard.cut(taker)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.elected([taker])
    restart(taker)
    shard.run(2 * TIMEOUT_MS)
    assert not taker.shard.leads
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.elected([taker])


def test_the_only_member_does_not_follow_a_greater_config_epoch() -> None:
    shard = ShardHarness()
    master, taker, _ = shard.nodes
    shard.cut(taker)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.elected([taker])
    take_epoch(master, 50)
    outgoing.broadcast_pong(master.engine.context)
    shard.mend()
    shard.until(lambda: not taker.state.myself.is_master or taker.state.myself.config_epoch > 50)
    assert taker.state.myself.is_master


# -- replicas that do not know that the shard is durable ----------------------------------------------------


def plain_shard() -> DurableWorld:
    world = DurableWorld(1, 0, durable_writes="no", cluster_node_timeout=TIMEOUT_MS)
    world.is_serving = partial(super(DurableWorld, world).is_serving)  # type: ignore[method-assign]
    world.start_cluster(1, 2)
    return world


@pytest.mark.parametrize("away_ms", [0, 2 * TIMEOUT_MS], ids=["unnoticed", "noticed"])
def test_a_shard_commits_nothing_before_all_its_replicas_know_that_it_is_durable(away_ms: int) -> None:
    world = plain_shard()
    master, _, absent = world.durable_nodes
    world.partition([absent])
    world.run(away_ms)
    assert master.durability.orders.unready_replica() is (master.state.nodes[absent.node_id] if away_ms else None)
    set_mode(master, "yes")
    world.run(2 * TIMEOUT_MS)
    assert not master.admits_clients() and master.shard.is_active == (not away_ms)
    world.mend_network()
    world.run_until(lambda: master.admits_clients() and absent.shard.is_active, 10 * TIMEOUT_MS)


@pytest.mark.slow
def test_takeover_replaces_a_master_that_died_before_other_shards_heard_of_the_end() -> None:
    shard = ShardHarness(2, shards=3)
    master, voter = shard.nodes[:2]
    replica = next(node for node in shard.nodes[3:] if node.shard.my_id in master.shard.charter.members)
    shard.run(TIMEOUT_MS)
    for node in shard.nodes[1:]:
        if node is not replica:
            shard.cut_between(master, node)
    set_mode(master, "no")
    shard.until(lambda: not replica.shard.is_active)
    master.cut_power()
    shard.until(lambda: any("its shard is durable" in line for line in voter.log))
    replica.fail_over(FailoverMode.TAKEOVER)
    shard.until(lambda: voter.state.owners[0] is voter.state.nodes[replica.shard.my_id])


def test_other_masters_do_not_vote_for_a_replica_of_a_durable_shard() -> None:
    shard = ShardHarness(2, shards=2)
    master, voter = shard.nodes[:2]
    candidate = next(node for node in shard.nodes[2:] if node.shard.my_id in master.shard.charter.members)
    shard.run(TIMEOUT_MS)
    candidate.state.current_epoch += 1
    header = outgoing.build_header(candidate.engine.context, MessageType.FAILOVER_AUTH_REQUEST, MessageFlags.FORCEACK)
    deliver(voter, candidate, Message(header, EMPTY))
    assert voter.state.last_vote_epoch < header.current_epoch
    assert any("its shard is durable" in line for line in voter.log)


# -- a master without a majority ----------------------------------------------------------------------------


def test_a_master_whose_replicas_reach_only_its_bus_is_replaced_after_a_node_timeout() -> None:
    shard = ShardHarness()
    master, *replicas = shard.nodes
    shard.world.network.closed_ports.add((master.ip, PORT))
    for node in replicas:
        shard.world.network.reset(stream_end(master, node))
    shard.write(master, 1)  # So the master has the greatest position.
    shard.until(lambda: any(node.shard.leads and node.admits_clients() for node in replicas), 2 * TIMEOUT_MS)
    shard.run(3 * TIMEOUT_MS)
    assert [node.shard.term for node in shard.nodes] == [2] * 3


def test_a_master_that_has_resigned_goes_on_when_its_replicas_return_empty() -> None:
    shard = in_memory()
    master, *replicas = shard.nodes
    for node in replicas:
        node.kill()
    shard.until(lambda: master.shard.has_resigned)
    restart(*replicas)
    shard.settle()
    assert master.shard.term == 1 and [shard.values(node) for node in replicas] == [[1], [1]]


def test_a_forgotten_replica_does_not_keep_its_master_from_resigning() -> None:
    shard = ShardHarness(4)
    master, *members, forgotten = shard.nodes
    shard.forget(master, forgotten)
    shard.run(TIMEOUT_MS)
    assert len(master.shard.charter.members) == 3
    for node in members:
        node.kill()
    shard.until(lambda: master.shard.has_resigned, 3 * TIMEOUT_MS)
    assert forgotten.replication.state.link_up


def test_a_master_does_not_resign_during_a_long_synchronisation() -> None:
    shard = in_memory(2)
    master, replica = shard.nodes
    for number in range(5):  # The replica gives a sign of life between two keys.
        master.command("SET", f"key{number}", "value")
    shard.settle()
    shard.slow_down_loads(TIMEOUT_MS // 2)
    restart(replica)
    shard.until(lambda: master.replication.feed.replicas)
    shard.run(2 * TIMEOUT_MS)
    assert not replica.shard.has_data and not master.shard.has_resigned
    shard.settle()


# -- after an election --------------------------------------------------------------------------------------


def test_a_master_outbids_the_config_epoch_of_its_predecessor() -> None:
    """Only a minority has heard of that epoch. The predecessor is a replica before its claim reaches the new master."""
    shard = ShardHarness(5)
    former, witness, *majority = shard.nodes
    shard.cut(former, witness)
    take_epoch(former, 50)
    master = shard.elected(majority)
    shard.run(100)
    assert witness.state.nodes[former.shard.my_id].config_epoch == 50
    shard.hear(master, former, Kind.NEWS)
    shard.hear(former, master, Kind.LEAD)
    shard.run(TIMEOUT_MS)
    assert master.state.myself.config_epoch > 50
    shard.mend()
    shard.until(lambda: witness.state.owners[0] is witness.state.nodes[master.shard.my_id])


def test_the_last_of_two_members_with_data_is_elected_although_it_has_missed_a_change_of_slots() -> None:
    shard = in_memory(2)
    master, replica = shard.nodes
    shard.cut(master)
    master.engine.context.unassign_slot(100)
    shard.until(lambda: master.shard.charter.position > replica.shard.charter.position)
    shard.world.network.reset(stream_end(master, replica))  # The stream's end never arrives.
    master.cut_power()
    master.start()
    shard.mend()
    shard.elected([replica])
    assert shard.values(replica) == [1]


def test_a_replica_that_has_changed_its_replication_id_counts_again() -> None:
    shard = in_memory(2)
    master, replica = shard.nodes
    replica.command("DEBUG", "CHANGE-REPL-ID")
    reply = shard.write(master, 2)
    shard.until(lambda: reply.has_left, TIMEOUT_MS)
    assert shard.values(replica) == [1, 2]


@pytest.mark.parametrize("ranges", [[], [(0, 8191)]])
@pytest.mark.slow
def test_a_master_that_was_reset_begins_no_shard_with_its_former_members(ranges: list[tuple[int, int]]) -> None:
    shard = ShardHarness(shards=2, cluster_require_full_coverage=False, cluster_node_timeout=5 * TIMEOUT_MS)
    master, *others = shard.nodes[::2]
    master.command("CLUSTER", "RESET")
    for first, last in ranges:
        master.command("CLUSTER", "ADDSLOTSRANGE", first, last)
    for node in shard.nodes[1:]:
        shard.world.meet(master, node)
    shard.run(12 * TIMEOUT_MS)
    assert sum("begins durable writes" in line for line in master.log) == 1
    assert shard.elected(others).state.myself.slot_count


def test_a_master_whose_online_replica_is_silent_sends_a_snapshot_without_delay() -> None:
    shard = ShardHarness(cluster_node_timeout=10 * TIMEOUT_MS, repl_diskless_sync_delay=5)
    master, replica, silent = shard.nodes
    replica.kill()
    shard.cut(silent)
    shard.run(1500)
    assert master.replication.state.replicas_needed > len(master.replication.feed.replicas)


def test_a_master_that_begins_durable_writes_before_it_hears_of_its_replacement_follows_its_successor() -> None:
    shard = ShardHarness()
    former, successor, _other = shard.nodes
    set_mode(former, "no")
    shard.until(lambda: not any(node.shard.is_active for node in shard.nodes))
    shard.run(TIMEOUT_MS)
    shard.cut(former)
    successor.fail_over(FailoverMode.TAKEOVER)
    set_mode(former, "yes")
    shard.until(lambda: former.shard.leads)
    shard.mend()
    shard.until(lambda: former.state.myself.is_replica)
    assert successor.state.myself.is_master


def test_a_master_with_a_greater_epoch_follows_a_member_that_has_taken_over_alone() -> None:
    shard = ShardHarness(2)
    master, taker = shard.nodes
    shard.cut(master)
    taker.fail_over(FailoverMode.TAKEOVER)
    shard.until(lambda: taker.shard.leads)
    while master.state.myself.config_epoch <= taker.state.myself.config_epoch:
        master.engine.context.take_next_epoch()
    shard.mend()
    shard.settle()
    assert taker.shard.leads


def test_a_new_shard_yields_to_a_successor_also_after_a_restart() -> None:
    shard = ShardHarness(2, appendfsync="always")
    former, successor = shard.nodes
    set_mode(former, "no")
    shard.until(lambda: not any(node.shard.is_active for node in shard.nodes))
    shard.run(10)
    shard.cut(former)
    set_mode(former, "yes")
    shard.until(lambda: former.shard.leads and former.shard.position[1])
    successor.fail_over(FailoverMode.TAKEOVER)
    former.kill()
    former.start()
    shard.until(lambda: former.shard.leads)
    shard.mend()
    shard.until(lambda: former.state.myself.is_replica)
    assert successor.state.myself.is_master


def _shut_down_together(harness: ShardHarness) -> None:
    for node in harness.nodes:
        node.request([["CLIENT", "SETNAME", CLUSTER_STOPPER], ["SHUTDOWN", "SAVE", "NOW"]], lambda _replies: None)
    harness.until(lambda: not any(node.is_running for node in harness.nodes))


def _writes_within_a_second(harness: ShardHarness, node: DurableNode | None = None) -> None:
    began_ms = harness.world.now_ms
    harness.until(lambda: any(one.shard.leads and one.admits_clients() for one in harness.nodes), 1000)
    master = harness.elected(harness.nodes)
    assert node in (None, master)
    reply = harness.write(master, 1)
    harness.until(lambda: reply.has_left, 1000 - (harness.world.now_ms - began_ms))


@pytest.mark.parametrize(
    ("appendfsync", "order", "gap_ms"),
    [
        ("always", (2, 1, 0), 700),
        ("always", (1, 0, 2), 0),
        ("everysec", (0, 1, 2), 2500),
        ("everysec", (2, 1, 0), 2500),
    ],
)
@pytest.mark.slow
def test_the_master_is_elected_again_after_a_shutdown_of_the_shard(
    appendfsync: str, order: tuple[int, ...], gap_ms: int
) -> None:
    harness = ShardHarness(appendonly=True, appendfsync=appendfsync, cluster_node_timeout=2 * TIMEOUT_MS)
    _shut_down_together(harness)
    for index in order:
        harness.run(gap_ms)
        harness.nodes[index].start()

    _writes_within_a_second(harness, harness.nodes[0])


def test_replicas_that_have_stopped_alone_do_not_wait_for_their_master() -> None:
    harness = ShardHarness(appendonly=True, appendfsync="always", cluster_node_timeout=2 * TIMEOUT_MS)
    master, *replicas = harness.nodes
    for node in replicas:
        node.request([["SHUTDOWN", "SAVE", "NOW"]], lambda _replies: None)
    harness.until(lambda: not any(node.is_running for node in replicas))
    master.kill()
    harness.run(3 * TIMEOUT_MS)
    for node in replicas:
        node.start()

    _writes_within_a_second(harness)


def test_a_master_that_does_not_return_from_a_shutdown_is_replaced() -> None:
    harness = ShardHarness(appendonly=True, appendfsync="always")
    _shut_down_together(harness)
    for node in harness.nodes[1:]:
        node.start()

    assert harness.elected(harness.nodes) is not harness.nodes[0]
