"""Changes of members: only those that the answering nodes can commit, and the commands that a shard refuses."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.durability.election import COMPLAIN_MS
from cluster.extensions.durability.records import MessageKind, Slots
from cluster.gossip import outgoing
from cluster.simulation.machines.node import Node
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import SlotRange
from tests.extensions.durability.harness import TIMEOUT_MS, ShardHarness, replicate_no_one
from tests.support.simulated import replicate


def ids(*nodes: Node) -> set[str]:
    return {node.shard.my_id for node in nodes}


def members(node: Node) -> set[str]:
    return set(node.shard.shard_config.members)


def with_spare(size: int) -> tuple[ShardHarness, Node]:
    """Return a shard of ``size`` members, and an empty master that all of them know."""
    shard = ShardHarness(size + 1)
    master, *_, spare = shard.nodes
    replicate_no_one(spare)
    shard.until(lambda: len(members(master)) == size)
    shard.run(200)
    return shard, spare


@pytest.mark.ci
def test_a_new_replica_waits_for_an_unresponsive_member_and_then_takes_its_place() -> None:
    shard, spare = with_spare(3)
    master, replica, dead, _ = shard.nodes
    dead.kill()
    replicate(spare, master)
    shard.until(lambda: spare.shard.my_id in master.durability.commits.progress)
    shard.run(200)
    assert members(master) == ids(master, replica, dead)
    shard.until(lambda: members(master) == ids(master, replica, spare))
    dead.start()
    shard.until(lambda: members(master) == ids(*shard.nodes))


@pytest.mark.slow
def test_a_new_replica_joins_at_once_if_the_majority_does_not_grow() -> None:
    shard, spare = with_spare(4)
    master, dead, *_ = shard.nodes
    dead.kill()
    replicate(spare, master)
    shard.until(lambda: members(master) == ids(*shard.nodes))


@pytest.mark.slow
def test_an_unresponsive_member_stays_without_a_new_replica_and_the_log_names_the_remedy_once() -> None:
    shard = ShardHarness(3)
    master, _, dead = shard.nodes
    dead.kill()
    shard.run(3 * TIMEOUT_MS)
    assert members(master) == ids(*shard.nodes)
    assert master.durability.members.unresponsive() == [dead.shard.my_id]
    (line,) = [line for line in master.log if "del-node" in line]
    assert dead.shard.my_id in line and "failure of 0 more" in line


@pytest.mark.ci
def test_a_member_that_has_left_is_removed_only_when_the_others_can_commit_that() -> None:
    shard = ShardHarness(3)
    master, leaving, away = shard.nodes
    away.kill()
    shard.run(300)
    master.durability.members.departed.add(leaving.shard.my_id)
    shard.run(TIMEOUT_MS)
    assert members(master) == ids(*shard.nodes)
    away.start()
    shard.until(lambda: members(master) == ids(master, away))


ORDERS: dict[str, Callable[[ShardHarness, Node], object]] = {
    "forget": lambda shard, node: shard.forget(shard.nodes[0], node),
    "reset": lambda _shard, node: node.command("CLUSTER", "RESET"),
    "no one": lambda _shard, node: replicate_no_one(node),
    "replicate": lambda shard, node: replicate(node, shard.nodes[-1]),
}


@pytest.mark.ci
def test_no_command_takes_away_a_member_that_the_majority_needs() -> None:
    shard, _ = with_spare(3)
    master, needed, dead, _ = shard.nodes
    dead.kill()
    shard.run(300)
    for order in ORDERS.values():
        with pytest.raises(CommandError, match="1 of the 2 that are needed"):
            order(shard, needed)
    shard.forget(master, dead)
    shard.run(300)
    assert members(master) == ids(master, needed)
    for order in ORDERS.values():
        with pytest.raises(CommandError, match="last two members"):
            order(shard, needed)
    reply = shard.write(master, 1)
    shard.until(lambda: reply.has_left)


@pytest.mark.ci
def test_without_a_majority_forget_names_the_remedy_and_a_replica_can_be_reset() -> None:
    shard = ShardHarness(5)
    master, replica, *dead = shard.nodes
    for node in dead:
        node.kill()
    shard.run(300)
    for node in (master, replica):
        with pytest.raises(CommandError, match=r"only 2 of its 5 members answer.*TAKEOVER"):
            shard.forget(node, dead[0])
    ORDERS["reset"](shard, replica)
    assert not replica.shard.is_active


@pytest.mark.ci
def test_forget_gives_half_of_a_shard_its_majority_back() -> None:
    shard = ShardHarness(4)
    master, _, *dead = shard.nodes
    for node in dead:
        node.kill()
    shard.run(300)
    reply = shard.write(master, 1)
    shard.forget(master, dead[0])
    shard.until(lambda: reply.has_left)


@pytest.mark.ci
@pytest.mark.parametrize("follows", [False, True])
def test_a_member_follows_its_master_to_another_id_only_if_it_has_stored_the_end(follows: bool) -> None:
    shard = ShardHarness(3)
    master, replica, _ = shard.nodes
    shard.cut_all()
    if follows:
        last = master.shard.shard_config._replace(position=(master.shard.term, 1000), mode="no")
        shard.hear(replica, master, MessageKind.OUTDATED, shard_config=last)
    other = master.shard.shard_config._replace(shard_id="f" * 40, members=(master.shard.my_id,))

    shard.hear(replica, master, MessageKind.LEADER, shard_config=other)

    assert (replica.shard.shard_config == other, replica.shard.has_data) == (follows, not follows)


@pytest.mark.slow
def test_a_replica_advises_waiting_while_its_master_runs_a_script() -> None:
    shard = ShardHarness(2, cluster_manual_failover_timeout=2 * COMPLAIN_MS)
    master, replica = shard.nodes
    master.shard.ctx.state.is_in_command = True  # It answers pings, and ignores the messages of its shard.
    replica.command("CLUSTER", "FAILOVER")
    shard.run(COMPLAIN_MS + TIMEOUT_MS)

    shard.cut_all()
    shard.run(COMPLAIN_MS)

    busy, away = [line for line in replica.log if "no master can be elected" in line]
    assert "SCRIPT KILL" in busy and master.shard.my_id in busy
    assert "SCRIPT KILL" not in away and "TAKEOVER" in away


@pytest.mark.slow
def test_a_member_that_does_not_follow_its_master_advises_a_reset_while_that_master_calls() -> None:
    shard = ShardHarness(3)
    master, replica, _ = shard.nodes
    shard.cut_all()
    nodes, slots = (master.shard.my_id, "e" * 40), Slots((SlotRange(1, SLOT_COUNT - 1),))
    other = master.shard.shard_config._replace(shard_id="f" * 40, members=nodes, slots=slots)
    shard.run(COMPLAIN_MS // 2)

    shard.hear(replica, master, MessageKind.LEADER, shard_config=other)
    shard.run(2 * COMPLAIN_MS)

    called, alone = [line for line in replica.log if "no master can be elected" in line]
    assert "CLUSTER RESET" in called and master.shard.my_id in called and "TAKEOVER" not in called
    assert "TAKEOVER" in alone


@pytest.mark.ci
@pytest.mark.parametrize("knows_others", [True, False])
@pytest.mark.release(except_for=["True"])
def test_the_members_elect_a_master_if_it_crashes_right_after_adding_one(
    knows_others: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    shard, spare = with_spare(3)
    master, *replicas, _ = shard.nodes
    monkeypatch.setattr(outgoing, "random_entries", lambda _ctx: ())  # Gossip happens not to name the new node.
    for replica in replicas:
        for node, stranger in [(replica, spare)] if knows_others else [(replica, spare), (spare, replica)]:
            shard.forget(node, stranger)
            node.state.forgotten.clear()
    shard.run(TIMEOUT_MS)
    replicate(spare, master)
    shard.until(lambda: all(members(node) == ids(*shard.nodes) for node in shard.nodes))

    master.kill()

    assert shard.elected([*replicas, spare]) is not master
