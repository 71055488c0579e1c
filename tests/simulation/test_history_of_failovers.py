"""The events that the nodes of a simulated cluster derive, merged as ``redis-cluster-cli history`` does."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cluster.admin.inspection import history_merge
from cluster.extensions.history.events import Event, EventKind, decode_all
from cluster.extensions.history.observer import party_of
from cluster.gossip.extensions.causes import Cause, Loss
from cluster.simulation import convergence
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.world import World

pytestmark = pytest.mark.slow


class Observed:
    """A cluster, and the journals of its nodes."""

    def __init__(self, *, is_durable: bool, **settings: int) -> None:
        self.world = World(1, durable_writes="yes" if is_durable else "no", **settings)
        self.world.start_cluster(*((1, 2) if is_durable else (3, 1)))
        self.world.run(500)

    def run_until(self, condition: Callable[[], object]) -> None:
        self.world.run_until(lambda: bool(condition()), 30_000)

    def events(self, kind: EventKind, *, without: Node | None = None) -> list[Event]:
        event_reports = [
            history_merge.EventReport(party_of(node.state.myself), tuple(decode_all(log.journal.lines())))
            for node in self.world.nodes
            if node.is_awake and (log := node.server.events) is not None and node is not without
        ]
        return [event for event in history_merge.merge(event_reports) if event.kind is kind]

    def causes(self) -> list[Cause]:
        return [event.cause for event in self.events(EventKind.FAILOVER)]

    def wait_for_master(self, node: Node) -> None:
        self.run_until(lambda: node.state.myself.slot_count and self.world.is_converged())
        self.world.run(200)  # The nodes look for events with their next tick.


def test_each_failover_of_a_shard_is_listed_once_with_its_cause_also_without_the_new_master() -> None:
    cluster = Observed(is_durable=False)
    first, *voters, second = cluster.world.nodes[:4]
    killed_ms = cluster.world.now_ms
    first.kill()
    cluster.run_until(lambda: second.state.myself.is_master)
    outage_ms = cluster.world.now_ms - killed_ms
    cluster.run_until(lambda: cluster.events(EventKind.FAILOVER, without=second))
    first.start()
    cluster.wait_for_master(second)

    (crash,) = cluster.events(EventKind.FAILOVER)
    (seen,) = cluster.events(EventKind.FAILOVER, without=second)
    assert crash.is_account and not seen.is_account
    for event in crash, seen:
        assert (event.cause, event.former, event.slots) == (Cause.CRASH, party_of(first.state.myself), "0-5460")
        assert set(event.voters) == {party_of(node.state.myself) for node in voters}
        assert event.outage_ms is not None and abs(event.outage_ms - outage_ms) <= 200
    assert [len(cluster.events(kind)) for kind in (EventKind.FAILED, EventKind.BACK, EventKind.SLOTS)] == [1, 1, 0]

    for fault, repair, successor in ((second.stop, second.resume, first), (first.shut_down, first.start, second)):
        cluster.run_until(lambda: not convergence.lag(cluster.world))
        cluster.run_until(successor.engine.context.local_node.is_in_sync)
        fault()
        cluster.run_until(lambda node=successor: node.state.myself.is_master)  # type: ignore[misc]
        cluster.run_until(lambda: not (first.is_awake and second.is_awake))
        repair()
        cluster.wait_for_master(successor)
    cluster.run_until(first.engine.context.local_node.is_in_sync)
    first.command("CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.wait_for_master(first)
    cluster.run_until(second.engine.context.local_node.is_in_sync)
    first.request([["SHUTDOWN", "NOW"]], lambda _replies: None)
    cluster.run_until(lambda: second.serves(0) and not first.is_running)
    cluster.world.run(200)
    first.start()
    cluster.wait_for_master(second)

    assert cluster.causes() == [Cause.CRASH, Cause.SILENCE, Cause.GRACEFUL_SHUTDOWN, Cause.COMMAND, Cause.SHUTDOWN]
    facts = [(event.votes > 0, event.loss) for event in cluster.events(EventKind.FAILOVER)]
    assert facts[:4] == [(True, Loss.POSSIBLE), (True, Loss.POSSIBLE), (True, Loss.NONE), (False, Loss.POSSIBLE)]


@pytest.mark.parametrize("is_durable", [True, False], ids=["durable", "ordinary"])
def test_a_master_that_still_loads_its_data_after_a_crash_is_not_called_unresponsive(is_durable: bool) -> None:
    cluster = Observed(is_durable=is_durable)
    master, successor, *_ = cluster.world.shard_of(cluster.world.nodes[0])
    seen = successor.state.nodes[master.state.myself.node_id]
    master.kill()
    cluster.run_until(lambda: all(node.state.nodes[seen.node_id].refused_since_ms for node in cluster.world.nodes[1:]))
    master.start()
    master.stop()  # As during a load, its port accepts connections, and the bus does not answer.
    cluster.run_until(lambda: not seen.refused_since_ms)
    cluster.run_until(cluster.causes)

    assert cluster.causes() == [Cause.CRASH]
    assert all(event.cause is Cause.CRASH for event in cluster.events(EventKind.FAILED))


def test_a_durable_master_that_returns_during_the_vote_is_not_called_unresponsive() -> None:
    cluster = Observed(is_durable=True)
    world = cluster.world
    master, *members = world.nodes
    term = master.shard.term
    master.kill()
    for _ in range(30_000):
        if any(node.shard.term > term for node in members):
            break
        world.run(1)
    master.start()
    cluster.run_until(cluster.causes)

    assert cluster.causes() == [Cause.CRASH]


def test_a_durable_shard_tells_silence_from_a_restart_and_from_a_master_without_a_majority() -> None:
    cluster = Observed(is_durable=True)
    world = cluster.world

    def master() -> Node:
        world.converge()
        world.run(1200)  # The account of the last election is in its file by then.
        return next(node for node in world.nodes if node.shard.leads)

    def wait_for_successor(former: Node) -> None:
        cluster.run_until(lambda: any(node.shard.leads for node in world.nodes if node is not former))

    silent = master()
    silent.stop()
    wait_for_successor(silent)
    silent.resume()

    restarted, restarts = master(), []
    while restarted.shard.leads:  # It may win the election after its restart itself.
        restarted.kill()
        restarted.start()
        restarts.append(Cause.RESTART)
        master()

    lonely = master()
    world.network.closed_ports.add((lonely.ip, PORT))  # The members still hear it on the bus.
    lonely.command("CLIENT", "KILL", "TYPE", "replica")
    wait_for_successor(lonely)
    world.repair_network()
    master()

    assert cluster.causes() == [Cause.SILENCE, *restarts, Cause.NO_MAJORITY]
    assert all(
        event.term and event.votes == 2 and event.loss is Loss.NONE for event in cluster.events(EventKind.FAILOVER)
    )


@pytest.mark.parametrize("is_durable", [True, False], ids=["durable", "ordinary"])
def test_an_unresponsive_machine_is_named_also_without_the_new_master(is_durable: bool) -> None:
    cluster = Observed(is_durable=is_durable, cluster_node_timeout=15_000, cluster_silence_timeout=1000)
    world = cluster.world
    world.nodes[0].cut_power()
    world.run(2000)

    (account,) = cluster.events(EventKind.FAILOVER)
    (seen,) = cluster.events(EventKind.FAILOVER, without=world.owner_of(0))
    assert account.cause is seen.cause is Cause.UNRESPONSIVE_MACHINE
    assert account.outage_ms is not None and account.outage_ms >= 1000
