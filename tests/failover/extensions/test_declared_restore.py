"""A node that starts with a backup after a replica has replaced it."""

from __future__ import annotations

import pytest

from cluster.failover.extensions.declared_restore import RETRY_MS
from cluster.gossip.effects import StartReplication, StopReplication
from cluster.gossip.nodes import ClusterHealth, Condition
from cluster.gossip.state import Backup
from cluster.gossip.wire.messages import MessageType
from cluster.slots.hashing import SLOT_COUNT
from cluster.store.replication.data_files import DataFiles, Provenance
from tests.support.engines import EngineHarness, logged, of_kind, sent


def replaced(*, knows_it: bool = True, **settings: object) -> EngineHarness:
    """Return the former master of a cluster's only shard, with keys. Its successor is ``r``."""
    bench = EngineHarness(slots=range(SLOT_COUNT), epoch=1, **settings)
    successor = bench.peer("r", of=bench.myself)
    bench.data.slots_with_keys = {1}
    if knows_it:
        bench.hear(successor, MessageType.PONG, master_id=None, config_epoch=2, current_epoch=2)
    return bench


def start(bench: EngineHarness, provenance: Provenance = Provenance.DECLARED) -> None:
    bench.restart()
    bench.effects.clear()
    bench.engine.loaded_files = DataFiles("bb", provenance)
    bench.do(bench.engine.verify_config_with_data(bench.now_ms))


def requests_votes(bench: EngineHarness, **of_successor: object) -> bool:
    """Let the node hear its successor. It must either replicate or request votes."""
    bench.link_to(bench.find("r"))
    bench.answer(bench.find("r"), master_id=None, config_epoch=2, current_epoch=2, **of_successor)
    assert not bench.state.election.is_requested, "a vote would be lost, and Redis gives no second one"
    bench.hear(bench.find("r"), MessageType.PING, condition=bench.find("r").condition)
    requests = sent(bench.effects, MessageType.FAILOVER_AUTH_REQUEST)
    assert bool(requests) is not bool(of_kind(bench.effects, StartReplication))
    return bool(requests)


@pytest.mark.parametrize("behavior", ["", "redis", "hashslot"])
@pytest.mark.parametrize("knows_it", [True, False])
@pytest.mark.parametrize("provenance", Provenance)
def test_only_a_declared_restore_reverses_a_promotion(provenance: Provenance, knows_it: bool, behavior: str) -> None:
    bench = replaced(knows_it=knows_it, failover_behavior=behavior)
    start(bench, provenance)

    assert requests_votes(bench) is (provenance is Provenance.DECLARED)


def test_declared_restore_serves_only_after_its_election_and_resets_its_replication_state() -> None:
    bench = replaced()
    bench.data.is_complete = False
    start(bench)

    assert requests_votes(bench)
    assert bench.state.health is ClusterHealth.FAIL
    effects = bench.hear(bench.find("r"), MessageType.FAILOVER_AUTH_ACK)

    assert bench.myself.slot_count == SLOT_COUNT
    changes = [type(effect) for effect in effects if isinstance(effect, StartReplication | StopReplication)]
    assert changes == [StartReplication, StopReplication]
    bench.tick()
    assert bench.state.restart.backup is Backup.NONE


@pytest.mark.parametrize("obstacle", ["no keys", "keys of other slots", "former shard", "durable"])
def test_declared_restore_replicates_unless_it_has_keys_of_its_ordinary_shard(obstacle: str) -> None:
    bench = replaced()
    if obstacle == "no keys":
        bench.data.slots_with_keys = set()
    elif obstacle == "keys of other slots":
        bench.state.unassign_slot(1)
    bench.state.has_foreign_data = obstacle == "former shard"
    start(bench)

    assert not requests_votes(bench, condition=Condition.IS_DURABLE if obstacle == "durable" else Condition(0))


def test_declared_restore_on_a_master_counts_until_the_master_serves() -> None:
    bench = replaced(knows_it=False)
    start(bench)
    assert bench.state.restart.backup is Backup.POSSIBLE

    for _ in range(30):
        bench.tick()

    assert bench.state.health is ClusterHealth.OK and bench.state.restart.backup is Backup.NONE


def test_election_for_a_declared_restore_is_retried_after_a_pause_and_logged_once() -> None:
    bench = replaced()
    start(bench)
    assert requests_votes(bench)
    first = bench.state.manual

    bench.now_ms += RETRY_MS - 1
    bench.hear(bench.find("r"), MessageType.PING)
    assert bench.state.manual is first
    bench.now_ms += 2 * RETRY_MS + 1
    bench.hear(bench.find("r"), MessageType.PING)

    assert bench.state.manual is not first
    assert sum("Taking the role back" in line for line in logged(bench.effects)) == 1
