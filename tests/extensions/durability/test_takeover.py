"""TAKEOVER in a durable shard, the shards that it relates, and members that were removed."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.durability.lineage import POLL_MS
from cluster.extensions.durability.records import FenceReason
from cluster.extensions.durability.takeover import INQUIRY_MS
from cluster.simulation.machines.node import Node
from tests.extensions.durability.harness import SLOT, TIMEOUT_MS, ShardHarness, force_copies, restart_empty, set_mode
from tests.extensions.durability.test_elections import restart, take_epoch, with_one_write
from tests.support.simulated import entry, fail_over, log_key, meet, numbers_on, replicate

# -- the hearing ------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_takeover_in_a_healthy_shard_is_an_ordinary_election() -> None:
    shard = ShardHarness()
    master, initiator, _ = shard.nodes
    reply = shard.write(master, 1)
    fail_over(initiator, "TAKEOVER")
    shard.elected([initiator])
    shard.settle()
    assert reply.has_left and shard.values(initiator) == [1]
    assert (initiator.shard.term, len(initiator.shard.shard_config.members)) == (2, 3)


@pytest.mark.ci
def test_an_initiator_that_stands_still_during_the_inquiry_does_not_go_on_alone() -> None:
    shard = ShardHarness(cluster_node_timeout=15_000)
    master, initiator, other = shard.nodes
    shard.cut(initiator)
    shard.write(master, 1)
    fail_over(initiator, "TAKEOVER")
    shard.run(100)
    initiator.stop()
    shard.run(INQUIRY_MS)
    initiator.resume()
    shard.run(600)
    shard.repair()
    shard.run(INQUIRY_MS)
    assert not initiator.has_logged("taking over") and shard.values(other) == [1]


@pytest.mark.ci
def test_a_replica_that_lags_does_not_take_over_while_a_majority_answers() -> None:
    shard = ShardHarness()
    master, initiator, other = shard.nodes
    shard.cut_between(master, initiator)
    shard.write(master, 1)
    shard.run(10)
    fail_over(initiator, "TAKEOVER")
    shard.run(INQUIRY_MS + 200)
    assert master.shard.leads and shard.values(other) == [1]
    assert initiator.has_logged("no takeover")


def take_over_alone(shard: ShardHarness, *takers: Node) -> None:
    for initiator in takers:
        fail_over(initiator, "TAKEOVER")
    shard.until(lambda: all(node.shard.leads and not node.state.manual.end_ms for node in takers))


@pytest.mark.ci
def test_takeovers_that_know_nothing_of_each_other_end_with_one_master() -> None:
    """Each initiator is the only member of its shard configuration, so only their claims to the slots bring them
    together.
    """
    shard = ShardHarness()
    master, first, second = shard.nodes
    master.cut_power()
    shard.cut_all()
    take_over_alone(shard, first, second)
    shard.run(100)
    shard.repair()
    shard.until(lambda: first.shard.leads != second.shard.leads and first.admits_clients())


@pytest.mark.ci
def test_an_empty_replica_does_not_take_over_from_the_only_node_with_data() -> None:
    shard = with_one_write()
    master, initiator, other = shard.nodes
    restart_empty(initiator, other)
    assert not shard.values(initiator)
    fail_over(initiator, "TAKEOVER")
    shard.run(INQUIRY_MS + 200)
    shard.settle()
    assert [shard.values(node) for node in shard.nodes] == [[1]] * 3 and not master.shard.shard_config.parents


@pytest.mark.ci
def test_a_replica_that_lags_does_not_take_over_while_the_other_one_loads_the_last_writes() -> None:
    shard = ShardHarness()
    master, initiator, other = shard.nodes
    shard.cut_between(master, initiator)
    reply = shard.write(master, 1)
    shard.until(lambda: reply.has_left)
    shard.slow_down_loads(2 * INQUIRY_MS)
    force_copies(master)
    shard.until(lambda: other.shard.is_loading and not other.shard.has_data)
    master.cut_power()
    fail_over(initiator, "TAKEOVER")
    assert shard.values(shard.elected([initiator, other])) == [1]


@pytest.mark.ci
def test_a_new_replica_takes_over_before_it_is_in_the_shard_only_if_all_members_are_down() -> None:
    shard = ShardHarness(4)
    master, *others, initiator = shard.nodes
    initiator.command("CLUSTER", "RESET")
    meet(initiator, master)
    shard.until(lambda: master.shard.my_id in initiator.state.nodes)
    shard.run(TIMEOUT_MS)
    replicate(initiator, master)
    with pytest.raises(CommandError, match="not joined"):
        fail_over(initiator, "TAKEOVER")
    for node in (master, others[0]):
        node.cut_power()
    shard.run(3 * TIMEOUT_MS)
    with pytest.raises(CommandError, match=f"Node {others[1].shard.my_id} is up.*not joined"):
        fail_over(initiator, "TAKEOVER")
    others[1].cut_power()
    shard.run(3 * TIMEOUT_MS)
    fail_over(initiator, "TAKEOVER")
    assert initiator.state.myself.is_master


@pytest.mark.slow
def test_a_node_that_takes_over_alone_deletes_the_keys_of_its_former_shard() -> None:
    shard = ShardHarness(shards=2)
    initiator = next(node for node in shard.nodes if node.state.myself.master is node.state.owners[0])
    for node in shard.nodes[::2]:
        if node is not initiator:
            node.cut_power()
    initiator.inside(lambda: initiator.server.keyspace.databases[0].set_string(log_key(16000), entry(1)))
    assert numbers_on(initiator, 16000)
    initiator.replication.state.has_synchronised, initiator.state.has_foreign_data = False, True
    fail_over(initiator, "TAKEOVER")
    shard.until(lambda: initiator.shard.leads)
    shard.run(TIMEOUT_MS)  # It first keeps the keys in a file.
    assert not numbers_on(initiator, 16000)


@pytest.mark.ci
def test_a_node_takes_over_alone_when_no_majority_answers() -> None:
    shard = ShardHarness()
    initiator = shard.nodes[1]
    shard.cut(initiator)
    fail_over(initiator, "TAKEOVER")
    shard.run(INQUIRY_MS - 200)
    assert not initiator.shard.leads
    shard.elected([initiator])
    assert initiator.shard.shard_config.members == (initiator.shard.my_id,)


@pytest.mark.ci
def test_the_only_member_needs_an_operator_after_it_has_lost_its_data() -> None:
    shard = with_one_write()
    initiator = shard.nodes[1]
    shard.cut(initiator)
    fail_over(initiator, "TAKEOVER")
    shard.elected([initiator])
    restart_empty(initiator)
    shard.run(2 * TIMEOUT_MS)
    assert not initiator.shard.leads
    fail_over(initiator, "TAKEOVER")
    shard.elected([initiator])


def written(shard: ShardHarness, master: Node, value: int) -> None:
    reply = shard.write(master, value)
    shard.until(lambda: reply.has_left)


def with_laggards(members: int, laggards: int) -> ShardHarness:
    """Return a shard whose last nodes are down, and lack the write 1."""
    shard = ShardHarness(members, appendfsync="always")
    for node in shard.nodes[-laggards:]:
        node.kill()
    written(shard, shard.nodes[0], 1)
    shard.run(20)
    return shard


@pytest.mark.ci
def test_no_node_takes_over_while_the_port_of_a_member_accepts_connections() -> None:
    shard = with_laggards(3, 1)
    master, busy, initiator = shard.nodes
    master.kill()
    busy.stop()
    initiator.start()
    shard.run(100)
    fail_over(initiator, "TAKEOVER")
    shard.until(lambda: initiator.has_logged(f"member {busy.node_id} accepts connections"))
    assert not initiator.shard.leads
    busy.cut_power()
    take_over_alone(shard, initiator)


@pytest.mark.slow
def test_no_node_takes_over_while_a_minority_with_more_data_answers() -> None:
    shard = with_laggards(5, 1)
    *gone, survivor, initiator = shard.nodes
    for node in gone:
        node.kill()
    initiator.start()
    shard.run(100)
    fail_over(initiator, "TAKEOVER")
    shard.until(lambda: initiator.has_logged(f"member {survivor.node_id} has more data"))
    take_over_alone(shard, survivor)
    shard.until(survivor.admits_clients)
    assert shard.values(initiator) == [1]


# -- after a takeover -------------------------------------------------------------------------------------


def taken_over_by_laggards(members: int, laggards: int) -> ShardHarness:
    """Return a shard whose last node has taken over without the write 1. The nodes with that write are down."""
    shard = with_laggards(members, laggards)
    for node in shard.nodes[:-laggards]:
        node.kill()
    for node in shard.nodes[-laggards:]:
        node.start()
    shard.run(100)
    take_over_alone(shard, shard.nodes[-1])
    return shard


@pytest.mark.slow
def test_a_member_with_more_data_keeps_it_until_the_operator_gives_it_a_master() -> None:
    shard = taken_over_by_laggards(5, 2)
    former, *_, initiator = shard.nodes
    shard.until(initiator.admits_clients)
    written(shard, initiator, 2)
    for _ in range(2):
        restart(former) if former.is_running else former.start()
        shard.until(lambda: not former.is_starting and former.shard.fence_reason is FenceReason.SUPERSEDED)
        shard.run(TIMEOUT_MS)
        assert shard.values(former) == [1] and not former.state.myself.slot_count
    assert b"durable_stopped:superseded" in former.command("CLUSTER", "INFO")
    with pytest.raises(CommandError, match=f"No takeover while node {initiator.node_id} answers.*CLUSTER REPLICATE"):
        fail_over(former, "TAKEOVER")
    shard.cut(former)
    shard.run(3 * POLL_MS)
    fail_over(former, "TAKEOVER")
    shard.repair()
    shard.until(lambda: former.has_logged("no takeover"))
    former.command("CLUSTER", "REPLICATE", initiator.node_id)
    shard.until(lambda: former.node_id in initiator.shard.shard_config.members)
    assert shard.values(former) == [2]


@pytest.mark.slow
def test_the_refusals_of_an_ordinary_shard_name_its_fenced_node_and_the_remedy() -> None:
    shard = taken_over_by_laggards(5, 2)
    former, *absent, helper, initiator = shard.nodes
    shard.until(lambda: initiator.admits_clients() and helper.admits_clients())
    for node in absent:
        shard.forget(initiator, node)
    former.start()
    shard.until(lambda: not former.is_starting and former.shard.fence_reason is FenceReason.SUPERSEDED)
    shard.forget(initiator, former)
    assert initiator.command("CONFIG", "SET", "durable-writes", "no", wait_ms=2000) == b"OK"
    meet(initiator, former)
    shard.until(lambda: len(initiator.state.myself.replicas) == 2)
    remedy = f"{former.node_id}.*durable_stopped.*CLUSTER REPLICATE"
    with pytest.raises(CommandError, match=remedy):
        fail_over(helper, "TAKEOVER")
    with pytest.raises(CommandError, match=remedy):
        initiator.command("CONFIG", "SET", "durable-writes", "yes", wait_ms=2000)
    former.command("CLUSTER", "REPLICATE", initiator.node_id)
    shard.until(lambda: former.replication.state.link_up)
    assert initiator.command("CONFIG", "SET", "durable-writes", "yes", wait_ms=2000) == b"OK"


@pytest.mark.slow
def test_a_member_with_more_data_replaces_an_initiator_that_has_not_served() -> None:
    shard = taken_over_by_laggards(3, 1)
    former, _, initiator = shard.nodes
    former.start()
    shard.until(lambda: former.has_logged("with less data than I have"))
    assert b"durable_stopped:ahead" in former.command("CLUSTER", "INFO")
    take_over_alone(shard, former)
    shard.until(former.admits_clients)
    assert shard.values(initiator) == [1]


@pytest.mark.ci
def test_a_master_that_restarts_empty_in_the_middle_of_yes_does_not_erase_its_replicas() -> None:
    shard = with_one_write()
    master, *replicas = shard.nodes
    set_mode(master, "no")
    shard.until(lambda: not any(node.shard.is_active for node in shard.nodes))
    set_mode(master, "yes")
    shard.until(lambda: all(node.shard.is_active for node in replicas))
    restart_empty(master)
    with pytest.raises(CommandError, match="could erase replica"):
        take_over_alone(shard, master)
    shard.until(lambda: not master.shard.unjoined_replicas())
    take_over_alone(shard, master)
    shard.until(lambda: all(node.has_logged("with less data than I have") for node in replicas))
    take_over_alone(shard, replicas[0])
    shard.settle()
    assert [shard.values(node) for node in shard.nodes] == [[1]] * 3


@pytest.mark.ci
def test_a_majority_that_returns_undoes_a_takeover_that_has_not_served() -> None:
    shard = taken_over_by_laggards(3, 1)
    for node in shard.nodes[:2]:
        node.start()
    shard.settle()
    assert [shard.values(node) for node in shard.nodes] == [[1]] * 3


@pytest.mark.parametrize("values", [[], [1]])
@pytest.mark.slow
def test_a_majority_that_was_only_partitioned_continues_and_the_initiator_returns(values: list[int]) -> None:
    shard = ShardHarness()
    master, _, initiator = shard.nodes
    shard.cut(initiator)
    take_over_alone(shard, initiator)
    for value in values:
        written(shard, master, value)
    shard.repair()
    shard.settle()
    assert master.shard.leads and master.shard.term == 1 and shard.values(initiator) == values


@pytest.mark.ci
def test_a_new_shard_that_has_served_stops_beside_a_living_majority_and_keeps_its_data() -> None:
    shard = ShardHarness(5)
    master, _, _, helper, initiator = shard.nodes
    shard.cut(helper, initiator)
    take_over_alone(shard, initiator)
    shard.until(initiator.admits_clients)
    written(shard, initiator, 1)
    written(shard, master, 2)
    shard.repair()
    shard.until(lambda: initiator.shard.fence_reason and helper.shard.fence_reason and master.admits_clients())
    shard.run(TIMEOUT_MS)
    assert [shard.values(node) for node in shard.nodes] == [[2], [2], [2], [1], [1]]
    assert all(node.state.owners[SLOT].node_id == master.node_id for node in shard.nodes)


@pytest.mark.ci
def test_a_member_that_loses_its_initiator_before_it_has_synchronised_keeps_its_data_from_a_poorer_initiator() -> None:
    shard = with_laggards(5, 1)
    *gone, initiator, joiner, laggard = shard.nodes
    for node in gone:
        node.kill()
    fail_over(initiator, "TAKEOVER")
    shard.until(lambda: joiner.has_logged("I join its shard"))
    initiator.cut_power()
    laggard.start()
    shard.run(100)
    take_over_alone(shard, laggard)
    shard.until(lambda: joiner.shard.fence_reason is FenceReason.SUPERSEDED)
    assert shard.values(joiner) == [1]


@pytest.mark.ci
def test_a_former_master_with_a_greater_epoch_joins_the_initiator() -> None:
    shard = ShardHarness(2)
    master, initiator = shard.nodes
    shard.cut(master)
    take_over_alone(shard, initiator)
    take_epoch(master, 50)
    shard.repair()
    shard.settle()
    assert initiator.shard.leads


@pytest.mark.slow
def test_a_member_with_more_data_stops_also_after_the_initiator_has_ended_and_begun_durable_writes() -> None:
    shard = taken_over_by_laggards(5, 2)
    former, second, _, helper, initiator = shard.nodes
    shard.until(lambda: initiator.admits_clients() and helper.admits_clients())
    for node in shard.nodes[:3]:
        shard.forget(initiator, node)
        shard.forget(helper, node)
    for mode, member in (("no", former), ("yes", second)):
        initiator.request([["CONFIG", "SET", "durable-writes", mode]], lambda _replies: None)
        shard.run(TIMEOUT_MS)
        assert initiator.shard.is_active is (mode == "yes")
        member.start()
        shard.until(lambda node=member: not node.is_starting and node.shard.fence_reason is FenceReason.SUPERSEDED)  # type: ignore[misc]
        assert shard.values(member) == [1]


# -- removal ----------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_removed_master_redirects_takes_nothing_over_and_can_be_added_again() -> None:
    shard = ShardHarness(appendfsync="always")
    former, *others = shard.nodes
    former.kill()
    master = shard.elected(others)
    shard.until(lambda: all(node.admits_clients() for node in others))
    for node in others:
        shard.forget(node, former)
    written(shard, master, 1)
    former.start()
    shard.until(lambda: not former.is_starting and former.shard.fence_reason is FenceReason.REMOVED)
    with pytest.raises(CommandError, match="MOVED"):
        former.command("GET", log_key(SLOT))
    with pytest.raises(CommandError, match="I was removed"):
        fail_over(former, "TAKEOVER")
    for node in others:
        meet(node, former)
    shard.settle()
    assert shard.values(former) == [1] and not master.shard.shard_config.removed


@pytest.mark.ci
def test_a_removal_is_remembered_through_an_end_and_a_new_beginning() -> None:
    shard = ShardHarness()
    master, other, removed = shard.nodes
    removed.kill()
    for node in (master, other):
        shard.forget(node, removed)
    for mode in ("no", "yes"):
        shard.run(TIMEOUT_MS)
        master.request([["CONFIG", "SET", "durable-writes", mode]], lambda _replies: None)
    shard.run(TIMEOUT_MS)
    removed.start()
    shard.until(lambda: not removed.is_starting and removed.shard.fence_reason is FenceReason.REMOVED)
    assert removed.shard.shard_config.shard_id != master.shard.shard_config.shard_id


def removed_before_the_end() -> ShardHarness:
    """Return an ordinary shard whose last node is down, and was removed while the shard was durable."""
    shard = ShardHarness()
    master, other, removed = shard.nodes
    removed.kill()
    for node in (master, other):
        shard.forget(node, removed)
    assert master.command("CONFIG", "SET", "durable-writes", "no", wait_ms=2000) == b"OK"
    shard.until(lambda: not other.shard.is_active)
    return shard


@pytest.mark.ci
def test_a_removal_is_remembered_after_the_end_until_the_node_is_met_again() -> None:
    shard = removed_before_the_end()
    master, _, removed = shard.nodes
    removed.start()
    shard.until(lambda: not removed.is_starting and removed.shard.fence_reason is FenceReason.REMOVED)
    meet(master, removed)
    shard.until(lambda: not removed.shard.is_active and removed.replication.state.link_up)


@pytest.mark.ci
def test_a_removed_node_takes_nothing_over_while_only_a_replica_of_its_former_shard_runs() -> None:
    shard = removed_before_the_end()
    master, other, removed = shard.nodes
    master.kill()
    removed.start()
    shard.run(100)
    fail_over(removed, "TAKEOVER")
    shard.until(lambda: removed.has_logged(f"no takeover: member {other.node_id}"))
