"""Clusters so large that their nodes exchange tables of PONG times, with all bus messages as bytes."""

from __future__ import annotations

import gc
from collections import Counter

import pytest

from cluster.gossip.failure_detection import health
from cluster.gossip.nodes import ClusterHealth
from cluster.gossip.outgoing import LARGE_REPORT_TARGETS, PONG_TABLE_NODES_MIN
from cluster.gossip.wire.codec import decode, encode
from cluster.gossip.wire.messages import Gossip, Message, MessageType
from cluster.simulation import scale
from cluster.simulation.checkers.records import inconsistency
from cluster.simulation.large.node import ThinNode
from cluster.simulation.large.world import LargeWorld

NODES = PONG_TABLE_NODES_MIN
TIMEOUT_MS = 5000


def as_bytes(message: Message) -> Message:
    decoded = decode(encode(message))
    assert isinstance(decoded, Message)
    return decoded


def given_cluster() -> LargeWorld:
    world = LargeWorld(1, NODES // 2, TIMEOUT_MS)
    world.carry = as_bytes
    world.run(3000)
    return world


def view_of(node: ThinNode) -> dict[str, object]:
    return {
        name: (peer.master and peer.master.node_id, peer.is_master and peer.config_epoch, peer.slots, peer.is_fail)
        for name, peer in node.state.nodes.items()
    }


@pytest.mark.slow
def test_a_healthy_cluster_needs_few_pings() -> None:
    world = given_cluster()
    kinds: list[MessageType] = []

    def note(message: Message) -> Message:
        message = as_bytes(message)
        kinds.append(message.type)
        assert isinstance(message.body, Gossip) and message.body.pong_times is not None
        return message

    world.carry = note
    world.run(2 * TIMEOUT_MS)

    assert set(kinds) == {MessageType.PING, MessageType.PONG}
    pings = kinds.count(MessageType.PING) / NODES / 2
    assert pings < NODES * 0.7, "Without news of others, each node must ping all others twice in a node timeout"
    assert not any(peer.is_suspected for node in world.nodes for peer in node.state.nodes.values())


@pytest.mark.slow
def test_masters_that_die_together_are_replaced_and_return() -> None:
    world = given_cluster()
    victims, successors = world.nodes[:3], world.nodes[NODES // 2 :][:3]

    def is_healed() -> bool:
        view = view_of(successors[0])
        return all(node.state.health is ClusterHealth.OK and view_of(node) == view for node in world.nodes)

    for victim in victims:
        victim.kill()
    world.run_until(lambda: all(successor.state.myself.is_master for successor in successors), TIMEOUT_MS + 1000)
    for victim in victims:
        victim.start()
    world.run_until(is_healed, 60_000)

    assert [victim.state.myself.master for victim in victims] == [
        victim.state.nodes[successor.state.myself.node_id]
        for victim, successor in zip(victims, successors, strict=True)
    ]
    assert len({node.state.myself.config_epoch for node in world.nodes if node.state.myself.is_master}) == NODES // 2
    assert not any(inconsistency(node.state) for node in world.nodes)


@pytest.mark.ci
def test_the_loss_of_a_third_of_the_masters_causes_few_messages_with_gossip() -> None:
    world, lost = given_cluster(), NODES // 6
    with_entries = 0

    def count(message: Message) -> Message:
        nonlocal with_entries
        with_entries += isinstance(message.body, Gossip) and bool(message.body.entries)
        return message

    world.carry = count
    *_, agree_ms = scale.measure_failover(world, lost)

    assert agree_ms < 1500
    assert with_entries < (NODES // 2 - lost) * 3 * LARGE_REPORT_TARGETS, "A master reports all crashes in two rounds"


@pytest.mark.parametrize("direction", ["both", "outbound", "inbound"])
@pytest.mark.parametrize("nodes", [NODES - 20, NODES + 2])
@pytest.mark.slow
def test_a_master_that_reaches_all_nodes_but_a_majority_of_masters_stops_in_time(nodes: int, direction: str) -> None:
    masters = nodes // 2
    world = LargeWorld(1, masters, TIMEOUT_MS)
    world.run(world.rng.randrange(2000, 3000))
    master, lost = world.nodes[0], [*world.nodes[masters // 2 : masters], world.nodes[masters]]

    if direction != "inbound":
        world.cut([master], lost, one_way=True)
    if direction != "outbound":
        world.cut(lost, [master], one_way=True)

    world.run(TIMEOUT_MS)
    assert master.state.health is ClusterHealth.OK
    world.run(TIMEOUT_MS // 2)
    assert master.state.health is ClusterHealth.FAIL


@pytest.mark.slow
def test_a_slow_network_stops_no_master_and_adds_few_messages() -> None:
    def messages(delay_ms_max: int) -> int:
        world = LargeWorld(1, NODES // 2, TIMEOUT_MS, delay_ms_max)
        world.run(2 * TIMEOUT_MS)
        assert not any(node.state.health_clock.among_minority_ms for node in world.nodes)
        return sum(sum(node.state.statistics.messages_sent) for node in world.nodes)

    assert messages(TIMEOUT_MS // 4) < 2 * messages(3)


@pytest.mark.parametrize(("delay_ms_max", "limit_ms"), [(3, 500), (300, 6000)])
@pytest.mark.slow
def test_ten_unresponsive_machines_are_replaced_with_one_election_each(delay_ms_max: int, limit_ms: int) -> None:
    world = LargeWorld(1, 22, TIMEOUT_MS, delay_ms_max)
    world.run(2000)

    *_, agree_ms = scale.measure_failover(world, 10, is_unresponsive=True)

    assert TIMEOUT_MS < agree_ms <= TIMEOUT_MS * 3 // 2 + limit_ms
    assert {node.state.current_epoch for node in world.nodes[10:]} == {22 + 10}


@pytest.mark.slow
@pytest.mark.parametrize(("lost", "overlap"), [(5, True), (8, False)])
def test_elections_overlap_only_if_many_votes_are_dispensable(lost: int, overlap: bool) -> None:
    world = LargeWorld(1, NODES // 2, TIMEOUT_MS, 100)
    world.run(2000)
    successors, most_at_once = world.nodes[NODES // 2 :][:lost], 0

    def count(message: Message) -> Message:
        nonlocal most_at_once
        most_at_once = max(most_at_once, sum(successor.state.election.is_requested for successor in successors))
        return message

    world.carry = count
    scale.measure_failover(world, lost)

    assert (most_at_once > 1) is overlap
    assert len({successor.state.myself.config_epoch for successor in successors}) == lost


@pytest.mark.ci
def test_quick_elections_do_not_overlap_and_need_one_request_each() -> None:
    world = LargeWorld(6, NODES // 2, TIMEOUT_MS)  # With these delays, overlapping requests overtake one another.
    world.run(1000)

    scale.measure_failover(world, 5)

    assert {node.state.current_epoch for node in world.nodes[5:]} == {NODES // 2 + 5}


@pytest.mark.slow
def test_replicas_that_miss_the_fail_message_ask_the_masters(monkeypatch: pytest.MonkeyPatch) -> None:
    masters = NODES
    world = LargeWorld(1, masters, TIMEOUT_MS)
    victim, successor, bystander = world.nodes[0], world.nodes[masters], world.nodes[masters + 1]
    for node in (successor, bystander):
        monkeypatch.setitem(node.engine.context.handlers, MessageType.FAIL, lambda *_: None)
    world.run(1000)

    victim.kill()
    world.run(2 * TIMEOUT_MS)

    assert successor.state.myself.is_master
    assert bystander.state.nodes[victim.state.myself.node_id].is_fail


def given_announcers(world: LargeWorld) -> Counter[str]:
    """Return the number of PONGs that each node sends to all nodes from now on. They have no table of times."""
    senders: Counter[str] = Counter()

    def count(message: Message) -> Message:
        if isinstance(message.body, Gossip) and message.body.pong_times is None:
            senders[message.header.sender] += 1
        return message

    world.carry = count
    return senders


@pytest.mark.ci
def test_after_a_failover_only_the_successor_tells_all_nodes() -> None:
    world = given_cluster()
    announcers = given_announcers(world)

    scale.measure_failover(world, 1)

    assert set(announcers) == {world.nodes[NODES // 2].state.myself.node_id}


@pytest.mark.ci
def test_a_master_that_may_be_suspected_tells_all_nodes_that_it_serves_again() -> None:
    world = given_cluster()
    master, announcers = world.nodes[0], given_announcers(world)

    health.wait_for_majority(master.engine.context)
    master.finish(())
    world.run_until(lambda: master.state.health is ClusterHealth.OK, TIMEOUT_MS)

    assert announcers == {master.state.myself.node_id: NODES - 1}


@pytest.mark.ci
def test_the_measurement_prints_a_row_for_each_number_of_masters_that_can_be_replaced(
    capsys: pytest.CaptureFixture[str],
) -> None:
    thresholds = gc.get_threshold()
    try:
        assert scale.main(["10", "--killed", "0", "2", "3", "--seconds", "2", "--node-timeout", "2000"]) == 0
    finally:
        gc.set_threshold(*thresholds)

    _, quiet, failover = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert (quiet[:2], quiet[4:7], failover[:2]) == (["10", "0"], ["0", "0", "0"], ["10", "2"])
    detect_ms, elect_ms, agree_ms = map(int, failover[4:7])
    assert 0 < detect_ms <= elect_ms <= agree_ms < 4000
