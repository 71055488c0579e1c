"""Stories of durable shards that random faults do not tell. Clients write and read during all of them."""

from __future__ import annotations

import pytest

from cluster.durability.election import REPEAT_MS
from cluster.durability.records import Memory
from cluster.durability.shard import PROMISE_MS
from cluster.failover.operations import FailoverMode
from cluster.gossip.messages import MessageType
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.machines.node import NODES_CONF
from cluster.simulation.machines.server import DIR

pytestmark = pytest.mark.slow


def started(masters: int = 1, replicas: int = 2, **settings: int | bool | str) -> DurableWorld:
    world = DurableWorld(1, 0, **settings)
    world.start_cluster(masters, replicas)
    world.history.run_clients()
    world.run(300)
    return world


def test_a_crashed_master_is_replaced_long_before_the_node_timeout() -> None:
    world = started(cluster_node_timeout=15_000)
    master, *replicas = world.durable_nodes
    master.kill()
    world.run_until(lambda: any(node.serves(0) and node.admits_clients() for node in replicas), 1200)


def test_a_manual_failover_answers_every_write_and_needs_no_snapshot() -> None:
    world = started()
    heir = world.durable_nodes[1]
    heir.fail_over(FailoverMode.NORMAL)
    world.run_until(lambda: heir.shard.leads and heir.admits_clients(), 250)
    world.check_healed()
    world.history.is_writing = False
    world.run(100)
    assert sum(map(len, world.history.writes.values())) == world.clients.issued
    assert heir.replication.full_sync.count == 0


@pytest.mark.parametrize("mode", [FailoverMode.NORMAL, FailoverMode.FORCE])
@pytest.mark.parametrize("replicas", [3, 4])
def test_the_operator_chooses_the_next_master_of_a_large_shard(replicas: int, mode: FailoverMode) -> None:
    world = started(replicas=replicas)
    world.history.is_writing = mode is FailoverMode.NORMAL  # FORCE needs a replica that lacks nothing.
    for heir in world.durable_nodes[1:4]:
        world.run(PROMISE_MS)  # The master's own promise from its time as a replica would delay its vote.
        term = heir.shard.term
        heir.fail_over(mode)
        limit_ms = 250 if mode is FailoverMode.NORMAL else 600
        world.run_until(lambda heir=heir: heir.shard.leads and heir.admits_clients(), limit_ms)  # type: ignore[misc]
        assert heir.shard.term == term + 1
        world.run_until(world.is_serving, 5000)


def test_a_candidate_with_only_the_vote_of_its_master_asks_again_once_a_tick() -> None:
    """The master answers each request with its vote. A new request for each vote would flood the bus."""
    world = started(replicas=4)
    master, heir, *others = world.durable_nodes
    world.network.delay_ms = (2, 2)
    world.run(PROMISE_MS)
    term = heir.shard.term
    heir.fail_over(FailoverMode.NORMAL)
    for _ in range(1000):
        if heir.shard.term == term:
            world.run(1)
    for node in others:  # They have supported the candidate, but its requests are still under way.
        node.kill()
    before = master.state.messages_sent[MessageType.MODULE]
    world.run(3 * REPEAT_MS)
    assert master.shard.voted_for == heir.shard.my_id and not heir.shard.leads
    # A vote for the first request, one for the request that this vote causes, and one for each of three ticks.
    assert master.state.messages_sent[MessageType.MODULE] - before <= 5


@pytest.mark.parametrize(("delay_ms", "marks", "round_trips"), [(1, 2, 2), (20, 10, 1)], ids=["near", "far"])
def test_concurrent_writes_share_a_mark_if_that_costs_little_time(delay_ms: int, marks: int, round_trips: int) -> None:
    world = started()
    world.history.is_writing = False
    world.network.delay_ms = (delay_ms, delay_ms)
    master, commits = world.durable_nodes[0], world.durable_nodes[0].durability.commits
    world.run(1000)
    world.run_until(lambda: commits.committed == commits.needed_index(), 1000)
    index, answered = master.shard.position[1], list[int]()
    for _ in range(10):
        world.clients.write(master, 0, lambda number, _length: answered.append(number))
        master.process.run_now()
    world.run(round_trips * 2 * delay_ms)
    assert len(answered) == 10 and answered == sorted(answered)
    assert master.shard.position[1] == index + marks


def test_replicas_do_not_copy_an_empty_server_at_the_address_of_their_master() -> None:
    world = started(cluster_node_timeout=3000)
    master, *replicas = world.durable_nodes
    master.kill()
    master.disk.replace_files(DIR, {})
    master.start()
    world.run_until(lambda: any(node.serves(0) for node in replicas), 5000)
    world.history.check_end()


def test_a_shard_waits_for_an_operator_after_a_majority_has_lost_its_data() -> None:
    world = started(appendonly=False, save="")
    *forgetful, survivor = world.durable_nodes
    world.history.is_writing = False
    world.run(100)
    for node in forgetful:
        node.kill()
        node.start()
    world.run_until(lambda: any("CLUSTER FAILOVER TAKEOVER" in line for line in survivor.log), 12_000)
    assert not any(node.shard.leads for node in world.durable_nodes)
    survivor.fail_over(FailoverMode.TAKEOVER)
    world.check_healed()


def test_unsynced_files_count_only_when_all_members_are_back() -> None:
    world = started()
    for node in world.nodes:
        node.kill()
    for node in world.nodes[1:]:
        node.start()
    world.run(5000)
    assert not any(node.shard.leads for node in world.durable_nodes[1:])
    world.heal()
    world.check_healed()


def test_a_replica_changes_its_shard() -> None:
    world = started(masters=2)
    world.nodes[2].replicate(world.nodes[1])
    world.check_healed()
    assert [len(node.shard.charter.members) for node in world.durable_nodes] == [2, 4, 4, 4, 2, 4]


def test_a_successor_keeps_the_mode_of_the_shard() -> None:
    world = started()
    master, *replicas = world.durable_nodes
    for node in replicas:
        node.server.config.note("durable-writes", "no")  # CONFIG SET would refuse it.
    master.kill()
    world.run_until(lambda: any(node.leads and node.admits_clients() for node in replicas), 3000)
    assert [node.shard.charter.mode for node in replicas if node.shard.leads] == ["yes"]


def test_a_damaged_record_stops_the_start() -> None:
    node = started().nodes[0]
    node.kill()
    node.disk.write(NODES_CONF, node.synced_nodes_conf().replace("/yes/", "/").encode())
    with pytest.raises(AssertionError, match=r"(?s)has exited with 1.*durableShard"):
        node.start()
        node.world.run(10)


def test_a_member_that_is_stopped_during_its_start_ends_in_order_and_keeps_its_position() -> None:
    world = started(appendfsync="always")
    member = world.durable_nodes[1]
    member.kill()
    world.load_ms = 300
    member.start()
    world.run(50)
    assert member.is_starting
    member.shut_down()
    world.run_until(lambda: not member.is_running, 1000)
    assert member.process.exit_code == 0
    world.partition([member])
    member.start()
    world.run_until(lambda: not member.is_starting, 2000)
    assert member.shard.has_data and member.shard.memory is Memory.INTACT
