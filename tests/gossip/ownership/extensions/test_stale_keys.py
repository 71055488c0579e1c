"""The keys of slots that left the shard while a node was away."""

from __future__ import annotations

import pytest

from cluster.failover.operations import FailoverMode
from cluster.gossip.effects import DeleteKeysInSlots
from cluster.gossip.extensions import persistence_levels
from cluster.gossip.nodes import Node
from cluster.gossip.nodes_conf.serializer import NodesConfContent
from cluster.gossip.wire.messages import MessageType
from cluster.slots.hashing import SLOT_COUNT
from cluster.store.replication.data_files import DataFiles, Provenance
from tests.support.engines import TIMEOUT_MS, EngineHarness, of_kind

KEPT, MOVED = 1, 2
OTHERS = range(3, SLOT_COUNT)


def deleted(bench: EngineHarness) -> list[int]:
    return [slot for effect in of_kind(bench.effects, DeleteKeysInSlots) for slot in effect.slots]


class Master(EngineHarness):
    """A master with keys in two slots. Its replica ``r`` takes over without the slot that has moved to ``b``."""

    def __init__(self) -> None:
        super().__init__(slots=[0, KEPT, MOVED], epoch=1)
        self.r, self.b = self.peer("r", of=self.myself), self.peer("b", slots=OTHERS, epoch=2)
        self.data.slots_with_keys = {KEPT, MOVED}

    def hear_successor(self, successor: Node | None = None) -> None:
        self.hear(successor or self.r, MessageType.PING, master_id=None, slots=[0, KEPT], config_epoch=5)

    def hear_new_owner(self) -> None:
        self.hear(self.b, MessageType.PING, slots=[MOVED, *OTHERS], config_epoch=4)

    def stay_master(self) -> None:
        self.ticks(3 * TIMEOUT_MS, answering=[self.r, self.b])


def test_demoted_master_keeps_its_keys_if_its_slots_went_partly_to_its_replica_and_partly_elsewhere() -> None:
    bench = Master()

    bench.hear_successor()
    bench.hear_new_owner()

    assert bench.myself.master is bench.r
    assert deleted(bench) == []
    assert not bench.state.has_foreign_data


@pytest.mark.parametrize(("provenance", "deleted_slots"), [(Provenance.DECLARED, []), (Provenance.OWN, [KEPT])])
def test_restarted_master_keeps_the_keys_of_slots_taken_by_a_node_of_unknown_shard_only_if_they_are_a_backup(
    provenance: Provenance, deleted_slots: list[int]
) -> None:
    """Only a backup can take the role back. Redis deletes the keys in both cases."""
    bench = Master()
    stranger = bench.peer("s")
    bench.engine.loaded_files = DataFiles(provenance=provenance)
    bench.do(bench.engine.verify_config_with_data(bench.now_ms))

    bench.hear_successor(stranger)

    assert bench.state.owners[KEPT] is stranger
    assert deleted(bench) == deleted_slots


def test_master_that_loses_some_slots_to_its_replica_deletes_their_keys_after_a_delay() -> None:
    bench = Master()
    bench.hear_successor()

    bench.stay_master()
    assert deleted(bench) == [KEPT]

    bench.hear_new_owner()
    assert bench.myself.master is bench.r
    assert bench.state.has_foreign_data


@pytest.mark.parametrize("order", ["importing", "node", "delslots"])
def test_stale_keys_of_a_lost_slot_are_deleted_at_once_by_setslot_or_delslots(order: str) -> None:
    bench = Master()
    bench.hear_successor()
    operations, now_ms = bench.engine.operations, bench.now_ms
    orders = {
        "importing": lambda: operations.set_slot_importing(KEPT, bench.r.node_id, now_ms),
        "node": lambda: operations.set_slot_node(KEPT, bench.myself.node_id, now_ms),
        "delslots": lambda: operations.delete_slots([(KEPT, KEPT)], now_ms),
    }

    bench.do(orders[order]())

    assert deleted(bench) == [KEPT]


def test_stale_keys_of_a_lost_slot_are_kept_by_setslot_node_if_the_new_owner_has_failed() -> None:
    bench = Master()
    bench.hear_successor()
    bench.engine.declare_failed([bench.r.node_id], bench.now_ms)

    bench.do(bench.engine.operations.set_slot_node(KEPT, bench.myself.node_id, bench.now_ms))
    bench.stay_master()

    assert deleted(bench) == []


@pytest.mark.parametrize("has_returned", [False, True])
def test_restart_from_an_old_snapshot_deletes_keys_of_a_lost_slot_unless_it_was_imported_since(
    has_returned: bool,
) -> None:
    bench = Master()
    bench.hear_new_owner()
    if has_returned:
        bench.do(bench.engine.operations.set_slot_importing(MOVED, bench.b.node_id, bench.now_ms))
        bench.do(bench.engine.operations.set_slot_stable(MOVED, bench.now_ms))
    bench.effects.clear()

    bench.restart()
    bench.do(bench.engine.verify_config_with_data(bench.now_ms))
    assert deleted(bench) == [], "the owner has not answered"
    bench.link_to(bench.find("b"))
    bench.ticks(3 * TIMEOUT_MS, answering=[bench.find("b")])

    assert deleted(bench) == ([] if has_returned else [MOVED])
    assert (MOVED in bench.state.importing) is has_returned


def test_restored_file_keeps_its_keys_of_a_lost_slot_for_fix() -> None:
    bench = Master()
    bench.hear_new_owner()
    bench.effects.clear()

    bench.restart()
    bench.engine.loaded_files = DataFiles(provenance=Provenance.REPLACED)
    bench.do(bench.engine.verify_config_with_data(bench.now_ms))
    bench.link_to(bench.find("b"))
    bench.ticks(3 * TIMEOUT_MS, answering=[bench.find("b")])

    assert deleted(bench) == []
    assert MOVED in bench.state.importing


def test_nodes_conf_changes_when_only_the_set_of_slots_with_stale_keys_changes() -> None:
    bench = Master()
    saved = NodesConfContent(bench.state).refresh()

    bench.state.stale_keys.outdated = 1 << MOVED

    assert NodesConfContent(bench.state).refresh() != saved


@pytest.mark.parametrize("has_restarted", [False, True])
@pytest.mark.parametrize("is_redis", [False, True])
def test_promoted_replica_keeps_keys_of_other_shards_slots_only_if_its_master_was_redis(
    is_redis: bool, has_restarted: bool
) -> None:
    bench = EngineHarness()
    master, _ = bench.peer("a", slots=[0, KEPT], epoch=1), bench.peer("b", slots=[MOVED, *OTHERS], epoch=2)
    bench.replicate(master)
    bench.data.slots_with_keys = {KEPT, MOVED}
    bench.hear(
        master,
        MessageType.PING,
        repl_offset=100,
        persistence_level=persistence_levels.UNKNOWN if is_redis else master.persistence_level,
    )
    if has_restarted:
        bench.restart()
    bench.hear(bench.find("b"), MessageType.PING)

    bench.do(bench.engine.operations.failover(FailoverMode.TAKEOVER, bench.now_ms))

    assert deleted(bench) == ([] if is_redis else [MOVED])


@pytest.mark.parametrize(("offset", "expected"), [(99, [MOVED]), (100, [])])
def test_promoted_replica_deletes_keys_of_other_shards_slots_only_if_it_lagged_behind_its_master(
    offset: int, expected: list[int]
) -> None:
    """With all writes of its master, the keys are some that its master has kept too, as after an aborted move."""
    bench = EngineHarness()
    master, b = bench.peer("a", slots=[0, KEPT], epoch=1), bench.peer("b", slots=[MOVED, *OTHERS], epoch=2)
    bench.do(bench.engine.operations.replicate(master.node_id, bench.now_ms))
    bench.data.is_link_up, bench.data.slots_with_keys = True, {KEPT, MOVED}
    bench.hear(b, MessageType.PING)
    bench.hear(master, MessageType.PING, repl_offset=100)
    bench.data.offset = offset

    bench.do(bench.engine.operations.failover(FailoverMode.TAKEOVER, bench.now_ms))

    assert deleted(bench) == expected
