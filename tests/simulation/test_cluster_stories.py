"""Whole clusters in virtual time: failures and orders of operators. A failed test names the seed that repeats it."""

from __future__ import annotations

import pytest

from cluster.failover.operations import FailoverMode
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS, tag_of
from cluster.simulation.faults import KINDS
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.world import World
from cluster.slots.hashing import SLOT_COUNT

pytestmark = pytest.mark.slow

TIMEOUT_MS = 1000


def given_cluster(
    masters: int = 3, replicas_each: int = 1, *, seed: int = 1, has_clients: bool = False, **settings: int | bool
) -> World:
    world = World(seed, 0, **settings)
    world.start_cluster(masters, replicas_each)
    if has_clients:
        world.history.run_clients()
    world.run(500)
    return world


def replica_of(world: World, master: SimulatedNode) -> SimulatedNode:
    (replica,) = [
        node
        for node in world.nodes
        if node.state.myself.master is not None and node.state.myself.master.node_id == master.state.myself.node_id
    ]
    return replica


def serves_all(world: World) -> bool:
    """Return whether each slot has exactly one node that accepts writes."""
    claims = [node.state.myself.slot_bits for node in world.nodes if node.is_awake and node.accepts_queries()]
    return sum(claims) == (1 << SLOT_COUNT) - 1 and sum(bits.bit_count() for bits in claims) == SLOT_COUNT


def test_six_strangers_become_a_cluster() -> None:
    world = World(1)

    world.create_cluster(masters=3, replicas_each=1)

    world.checker.check_agreement()
    assert serves_all(world)
    assert world.now_ms - 1_000_000 < 5000


@pytest.mark.parametrize("node_timeout_ms", [1, 100])
def test_a_node_timeout_shorter_than_a_tick_still_makes_a_cluster(node_timeout_ms: int) -> None:
    """The tests of redis-server use 1 ms."""
    world = World(1, cluster_node_timeout=node_timeout_ms)
    world.create_cluster(3, 1)
    world.history.is_writing = False
    world.run(500)
    world.check_healed()
    epochs = [node.state.current_epoch for node in world.nodes]

    world.nodes[0].kill()
    world.run_until(lambda: serves_all(world), 10_000)

    assert [node.state.current_epoch for node in world.nodes[1:]] > epochs[1:]


def test_a_quiet_cluster_stays_quiet() -> None:
    world = given_cluster()
    lines = [len(node.log) for node in world.nodes]

    world.run(6000)

    assert [len(node.log) for node in world.nodes] == lines


def test_the_replica_of_a_killed_master_takes_over_and_the_master_returns_as_its_replica() -> None:
    world = given_cluster(has_clients=True)
    victim = world.nodes[0]
    heir = replica_of(world, victim)

    victim.kill()
    outage_ms = world.run_until(lambda: serves_all(world), 10_000)
    victim.start()
    world.check_healed()

    assert heir.state.myself.slot_count == SLOT_COUNT // 3
    assert victim.state.myself.master is not None
    assert victim.state.myself.master.node_id == heir.state.myself.node_id
    # Detection: up to half a time-out until the ping, one until PFAIL; gossip; the election's delay of up to a second.
    assert outage_ms <= TIMEOUT_MS * 2 + 1500


def test_a_replica_that_loads_when_its_master_dies_takes_over_with_the_whole_data_set() -> None:
    world = given_cluster(has_clients=True)
    master = world.nodes[0]
    heir = replica_of(world, master)
    heir.disk.load_ms, slots = 3000, set(master.writes())
    KINDS["new-history"](world, [master], 0)
    world.run_until(lambda: not heir.has_complete_data, 3000)
    master.kill()

    world.run(1200)
    assert heir.is_loading and heir.state.myself.is_replica
    assert heir.state.nodes[master.node_id].is_fail
    world.run_until(lambda: heir.serves(0), 10_000)

    assert set(heir.writes()) >= slots > set()
    master.start()
    world.check_healed()
    assert replica_of(world, heir) is master


def test_a_master_stopped_for_longer_than_the_node_timeout_serves_nothing_when_it_wakes() -> None:
    world = given_cluster()
    victim = world.nodes[0]
    victim.stop()
    world.run_until(lambda: serves_all(world), 10_000)

    victim.resume()

    for _ in range(50):
        assert not victim.order("SET", tag_of(0), 1), "what it took now would be lost"
        world.run(10)
    assert victim.state.myself.is_replica
    world.check_healed()


def test_a_master_stopped_while_nobody_could_replace_it_serves_again() -> None:
    world = given_cluster(cluster_node_timeout=2000)
    victim = world.nodes[0]
    replica_of(world, victim).kill()
    victim.stop()
    world.run(5000)

    victim.resume()
    assert not victim.order("SET", tag_of(0), 1)

    assert world.run_until(lambda: victim.serves(0), 10_000) <= 1000


def test_a_cluster_that_stood_still_as_a_whole_serves_again_soon() -> None:
    """On a suspended machine all clocks jump, and no node can have been replaced."""
    world = given_cluster(cluster_node_timeout=5000)
    owners = [node.state.myself.slot_count for node in world.nodes]
    for node in world.nodes:
        node.stop()
    world.run(60_000)

    for node in world.nodes:
        node.resume()

    assert world.run_until(lambda: serves_all(world), 10_000) <= 1000
    world.check_healed()
    assert [node.state.myself.slot_count for node in world.nodes] == owners


def test_a_stop_shorter_than_the_node_timeout_is_not_noticed() -> None:
    world = given_cluster()
    victim = world.nodes[0]
    epochs = [node.state.current_epoch for node in world.nodes]

    victim.stop()
    world.run(TIMEOUT_MS - 200)  # The gap between two ticks comes on top.
    victim.resume()
    world.run(100)

    assert victim.serves(0)
    world.run(2000)
    assert [node.state.current_epoch for node in world.nodes] == epochs


def test_a_master_cut_off_with_clients_stops_serving_before_it_is_replaced() -> None:
    """Cluster spec, "Write safety": the window for lost writes is the node timeout."""
    world = given_cluster(has_clients=True)
    victim = world.nodes[0]
    heir = replica_of(world, victim)
    world.partition([victim])
    cut_ms = world.now_ms

    while not heir.serves(0):
        world.run(20)
        assert world.now_ms - cut_ms < 20_000
    assert world.now_ms - cut_ms > TIMEOUT_MS
    world.run(TIMEOUT_MS)
    assert not victim.serves(0)

    world.heal()
    for _ in range(60):
        assert not victim.serves(0)
        world.run(20)
    world.check_healed()


def test_the_majority_goes_on_without_the_minority() -> None:
    world = given_cluster(masters=5)
    minority = [world.nodes[0], world.nodes[1]]
    world.partition(minority)

    world.run_until(lambda: all(any(n.serves(slot) for n in world.nodes[2:]) for slot in (0, 16383)), 20_000)
    world.run(TIMEOUT_MS)
    assert not any(node.serves(0) for node in minority)
    world.heal()

    world.check_healed()
    assert all(node.state.myself.is_replica for node in minority)


def test_without_a_majority_nobody_is_elected() -> None:
    world = given_cluster()
    masters, replicas = world.nodes[:3], world.nodes[3:]
    world.partition([masters[0], *replicas])

    world.run(5000)

    assert all(node.state.myself.is_replica for node in replicas)
    assert world.checker.winners == {}
    world.heal()
    world.check_healed()


@pytest.mark.parametrize("after_power_loss", [False, True])
def test_all_six_restarted_at_once_keep_slots_epochs_and_roles(after_power_loss: bool) -> None:
    world = given_cluster()
    before = [world._view(node) for node in world.nodes]
    for node in world.nodes:
        node.cut_power() if after_power_loss else node.kill()
    world.run(1000)

    for node in world.nodes:
        node.start()

    world.check_healed()
    assert [world._view(node) for node in world.nodes] == before


@pytest.mark.parametrize("mode", list(FailoverMode))
def test_manual_failover_swaps_the_roles_without_an_outage(mode: FailoverMode) -> None:
    world = given_cluster(has_clients=True)
    master = world.nodes[0]
    heir = replica_of(world, master)
    # Only a normal failover waits for what the master has sent last.
    knows_all = master if mode is FailoverMode.NORMAL else heir
    offset = knows_all.replication.state.master_repl_offset

    heir.fail_over(mode)
    took_ms = world.run_until(lambda: heir.serves(0), 5000)

    world.check_healed()
    assert replica_of(world, heir) is master
    assert heir.replication.state.master_repl_offset >= offset
    assert took_ms <= (1000 if mode is FailoverMode.NORMAL else 500)


def test_an_orphaned_master_is_given_a_replica() -> None:
    world = given_cluster(masters=2, replicas_each=2)
    rich, poor = world.nodes[0], world.nodes[1]
    for node in world.nodes[2:]:
        master = node.state.myself.master
        if master is not None and master.node_id == poor.state.myself.node_id:
            node.kill()

    def poor_has_a_working_replica() -> bool:
        return any(not replica.is_fail for replica in rich.state.nodes[poor.state.myself.node_id].replicas)

    world.run_until(lambda: not poor_has_a_working_replica(), 10_000)
    took_ms = world.run_until(poor_has_a_working_replica, 30_000)

    assert took_ms >= 4500


def test_a_replica_that_was_away_learns_the_new_master_from_others() -> None:
    """This needs an UPDATE message, because the old owner cannot reach the new one when it returns."""
    world = given_cluster(masters=3, replicas_each=1)
    old = world.nodes[0]
    new = replica_of(world, old)
    old.kill()
    world.run_until(lambda: new.serves(0), 10_000)
    world.run(200)
    world.network.cut |= {(old.ip, new.ip), (new.ip, old.ip)}

    old.start()
    world.run_until(lambda: old.state.myself.is_replica, 10_000)

    assert not old.serves(0)
    world.heal()
    world.check_healed()


def test_slots_move_with_their_keys_while_clients_write() -> None:
    world = given_cluster(has_clients=True)
    target, slots = world.nodes[1], SLOTS_WITH_KEYS[:7]

    for slot in slots:
        KINDS["move-slot-now"](world, [target], slot)
        world.run(20)
    world.check_healed()

    assert all(node.state.owners[slot] is node.state.nodes[target.node_id] for node in world.nodes for slot in slots)
    assert any(write.server is not target for slot in slots for write in world.history.writes.get(slot, ()))
    assert world.history.losses() == {}


@pytest.mark.release
def test_a_crowd() -> None:
    """By gossip all nodes get to know each other, although each has met only one."""
    world = World(seed=5, nodes=24)
    for node in world.nodes[1:]:
        world.meet(node, world.nodes[0])

    took_ms = world.run_until(lambda: all(len(node.state.nodes) == 24 for node in world.nodes), 30_000)

    assert took_ms < 15_000
