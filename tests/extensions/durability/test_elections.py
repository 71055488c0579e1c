"""The beginning of a durable shard, a master that steps down, and its config epoch."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.records import MessageKind
from cluster.gossip import outgoing
from cluster.gossip.extensions.causes import CLUSTER_STOPPER
from cluster.gossip.wire.messages import EMPTY, Message, MessageFlags, MessageType
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.world import World
from tests.extensions.durability.harness import (
    TIMEOUT_MS,
    ShardHarness,
    deliver,
    restart_empty,
    set_mode,
    stream_end,
)
from tests.support.simulated import fail_over, meet


def restart(*nodes: Node) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()


def take_epoch(node: Node, epoch: int) -> None:
    node.state.current_epoch = epoch - 1
    node.inside(node.engine.context.take_next_epoch)
    assert node.state.myself.config_epoch == epoch


def with_one_write(members: int = 3) -> ShardHarness:
    shard = ShardHarness(members)
    shard.write(shard.nodes[0], 1)
    shard.settle()
    return shard


# -- replicas that do not know that the shard is durable ----------------------------------------------------


def plain_shard() -> World:
    world = World(1, cluster_node_timeout=TIMEOUT_MS)
    world.start_cluster(1, 2)
    return world


@pytest.mark.ci
@pytest.mark.parametrize("away_ms", [0, 2 * TIMEOUT_MS], ids=["unnoticed", "noticed"])
def test_a_shard_commits_nothing_before_all_its_replicas_know_that_it_is_durable(away_ms: int) -> None:
    world = plain_shard()
    master, _, absent = world.nodes
    world.partition([absent])
    world.run(away_ms)
    assert master.durability.mode_changes.unready_replica() is (master.state.nodes[absent.node_id] if away_ms else None)
    set_mode(master, "yes")
    world.run(2 * TIMEOUT_MS)
    assert not master.admits_clients() and master.shard.is_active == (not away_ms)
    world.repair_network()
    world.run_until(lambda: master.admits_clients() and absent.shard.is_active, 10 * TIMEOUT_MS)


@pytest.mark.slow
def test_takeover_replaces_a_master_that_died_before_other_shards_heard_of_the_end() -> None:
    shard = ShardHarness(2, shards=3)
    master, voter = shard.nodes[:2]
    replica = next(node for node in shard.nodes[3:] if node.shard.my_id in master.shard.shard_config.members)
    shard.run(TIMEOUT_MS)
    for node in shard.nodes[1:]:
        if node is not replica:
            shard.cut_between(master, node)
    set_mode(master, "no")
    shard.until(lambda: not replica.shard.is_active)
    master.cut_power()
    shard.until(lambda: voter.has_logged("its shard is durable"))
    fail_over(replica, "TAKEOVER")
    shard.until(lambda: voter.state.owners[0] is voter.state.nodes[replica.shard.my_id])


@pytest.mark.ci
def test_other_masters_do_not_vote_for_a_replica_of_a_durable_shard() -> None:
    shard = ShardHarness(2, shards=2)
    master, voter = shard.nodes[:2]
    candidate = next(node for node in shard.nodes[2:] if node.shard.my_id in master.shard.shard_config.members)
    shard.run(TIMEOUT_MS)
    candidate.state.current_epoch += 1
    header = outgoing.build_header(candidate.engine.context, MessageType.FAILOVER_AUTH_REQUEST, MessageFlags.FORCEACK)
    deliver(voter, candidate, Message(header, EMPTY))
    assert voter.state.last_vote_epoch < header.current_epoch
    assert voter.has_logged("its shard is durable")


# -- a master without a majority ----------------------------------------------------------------------------


@pytest.mark.slow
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


@pytest.mark.ci
def test_a_master_that_has_resigned_goes_on_when_its_replicas_return_empty() -> None:
    shard = with_one_write()
    master, *replicas = shard.nodes
    for node in replicas:
        node.kill()
    shard.until(lambda: master.shard.is_stepping_down)
    restart_empty(*replicas)
    shard.settle()
    assert master.shard.term == 1 and [shard.values(node) for node in replicas] == [[1], [1]]


@pytest.mark.ci
def test_a_forgotten_replica_does_not_keep_its_master_from_resigning() -> None:
    shard = ShardHarness(4)
    master, *members, forgotten = shard.nodes
    shard.forget(master, forgotten)
    shard.run(TIMEOUT_MS)
    assert len(master.shard.shard_config.members) == 3
    for node in members:
        node.kill()
    shard.until(lambda: master.shard.is_stepping_down, 3 * TIMEOUT_MS)
    assert forgotten.replication.state.link_up


@pytest.mark.slow
def test_a_master_does_not_resign_during_a_long_synchronisation() -> None:
    shard = with_one_write(2)
    master, replica = shard.nodes
    for number in range(5):  # The replica gives a sign of life between two keys.
        master.command("SET", f"key{number}", "value")
    shard.settle()
    shard.slow_down_loads(TIMEOUT_MS // 2)
    restart_empty(replica)
    shard.until(lambda: master.replication.feed.replicas)
    shard.run(2 * TIMEOUT_MS)
    assert not replica.shard.has_data and not master.shard.is_stepping_down
    shard.settle()


# -- after an election --------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_master_outbids_the_config_epoch_of_its_predecessor() -> None:
    """Only a minority has heard of that epoch. The predecessor is a replica before its claim reaches the new master."""
    shard = ShardHarness(5)
    former, witness, *majority = shard.nodes
    shard.cut(former, witness)
    take_epoch(former, 50)
    master = shard.elected(majority)
    shard.run(100)
    assert witness.state.nodes[former.shard.my_id].config_epoch == 50
    shard.hear(master, former, MessageKind.OUTDATED)
    shard.hear(former, master, MessageKind.LEADER)
    shard.run(TIMEOUT_MS)
    assert master.state.myself.config_epoch > 50
    shard.repair()
    shard.until(lambda: witness.state.owners[0] is witness.state.nodes[master.shard.my_id])


@pytest.mark.ci
def test_the_last_of_two_members_with_data_is_elected_although_it_has_missed_a_change_of_slots() -> None:
    shard = with_one_write(2)
    master, replica = shard.nodes
    shard.cut(master)
    master.engine.context.unassign_slot(100)
    shard.until(lambda: master.shard.shard_config.position > replica.shard.shard_config.position)
    shard.world.network.reset(stream_end(master, replica))  # The stream's end never arrives.
    restart_empty(master)
    shard.repair()
    shard.elected([replica])
    assert shard.values(replica) == [1]


@pytest.mark.ci
def test_a_replica_that_has_changed_its_replication_id_counts_again() -> None:
    shard = with_one_write(2)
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
        meet(master, node)
    shard.run(12 * TIMEOUT_MS)
    assert sum("is enabling durable writes" in line for line in master.log) == 1
    assert shard.elected(others).state.myself.slot_count


@pytest.mark.slow
def test_a_master_whose_online_replica_is_unresponsive_sends_a_snapshot_without_delay() -> None:
    shard = ShardHarness(cluster_node_timeout=10 * TIMEOUT_MS, repl_diskless_sync_delay=5)
    master, replica, silent = shard.nodes
    replica.kill()
    shard.cut(silent)
    shard.run(1500)
    assert master.replication.state.replicas_needed > len(master.replication.feed.replicas)


@pytest.mark.ci
def test_a_master_that_begins_durable_writes_before_it_hears_of_its_replacement_follows_its_successor() -> None:
    shard = ShardHarness()
    former, successor, _other = shard.nodes
    set_mode(former, "no")
    shard.until(lambda: not any(node.shard.is_active for node in shard.nodes))
    shard.run(TIMEOUT_MS)
    shard.cut(former)
    fail_over(successor, "TAKEOVER")
    set_mode(former, "yes")
    shard.until(lambda: former.shard.leads)
    shard.repair()
    shard.until(lambda: former.state.myself.is_replica)
    assert successor.state.myself.is_master


@pytest.mark.ci
def test_a_new_shard_yields_to_a_successor_also_after_a_restart() -> None:
    shard = ShardHarness(2, appendfsync="always")
    former, successor = shard.nodes
    set_mode(former, "no")
    shard.until(lambda: not any(node.shard.is_active for node in shard.nodes))
    shard.run(10)
    shard.cut(former)
    set_mode(former, "yes")
    shard.until(lambda: former.shard.leads and former.shard.position[1])
    fail_over(successor, "TAKEOVER")
    former.kill()
    former.start()
    shard.until(lambda: former.shard.leads)
    shard.repair()
    shard.until(lambda: former.state.myself.is_replica)
    assert successor.state.myself.is_master


def _shut_down_together(harness: ShardHarness) -> None:
    for node in harness.nodes:
        node.request([["CLIENT", "SETNAME", CLUSTER_STOPPER], ["SHUTDOWN", "SAVE", "NOW"]], lambda _replies: None)
    harness.until(lambda: not any(node.is_running for node in harness.nodes))


def _writes_within_a_second(harness: ShardHarness, node: Node | None = None) -> None:
    began_ms = harness.world.now_ms
    harness.until(lambda: any(one.shard.leads and one.admits_clients() for one in harness.nodes), 1000)
    master = harness.elected(harness.nodes)
    assert node in (None, master)
    reply = harness.write(master, 1)
    harness.until(lambda: reply.has_left, 1000 - (harness.world.now_ms - began_ms))


@pytest.mark.parametrize(("order", "gap_ms"), [((2, 1, 0), 700), ((1, 0, 2), 0), ((0, 1, 2), 2500)])
@pytest.mark.slow
def test_the_master_is_elected_again_after_a_shutdown_of_the_shard(order: tuple[int, ...], gap_ms: int) -> None:
    harness = ShardHarness(cluster_node_timeout=2 * TIMEOUT_MS)
    _shut_down_together(harness)
    for index in order:
        harness.run(gap_ms)
        harness.nodes[index].start()

    _writes_within_a_second(harness, harness.nodes[0])


@pytest.mark.ci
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


@pytest.mark.slow
def test_a_master_that_does_not_return_from_a_shutdown_is_replaced() -> None:
    harness = ShardHarness(appendonly=True, appendfsync="always")
    _shut_down_together(harness)
    for node in harness.nodes[1:]:
        node.start()

    assert harness.elected(harness.nodes) is not harness.nodes[0]
