"""The states of a node in which no atomic slot migration begins or goes on."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.slots import migration_effects as wire
from cluster.slots.ledger import Phase
from cluster.slots.migration_context import Size
from tests.slots.migration_harness import PEER, SLOTS, Harness
from tests.slots.test_exports import source
from tests.slots.test_imports import target


def test_atomic_migration_source_does_not_give_up_its_slots_while_client_writes_are_paused() -> None:
    """A manual failover compares the offsets during the pause, so the new master could lack a later entry."""
    bench = source(wire.REQUEST_PAUSE)
    bench.is_paused = True
    bench.hear(wire.REQUEST_FAILOVER)
    assert (bench.phase, bench.owners.own) == (Phase.EXPORTING, SLOTS)
    bench.is_paused = False
    bench.run()
    assert (bench.phase, bench.owners.own) == (Phase.GRANTED, 0)


def test_migration_target_claims_no_slots_while_client_writes_are_paused() -> None:
    bench = target(wire.PAUSED)
    bench.is_paused, entries = True, list(bench.stream)
    bench.hear(wire.FAILOVER_GRANTED)
    assert (bench.stream, bench.owners.own) == (entries, 0)
    bench.is_paused = False
    bench.run()
    assert bench.owners.own == SLOTS


@pytest.mark.parametrize(
    ("field", "value", "error"),
    [
        ("is_paused", True, "TRYAGAIN"),
        ("loads_data", True, "TRYAGAIN"),
        ("is_leader", False, "TRYAGAIN"),
        ("shard_refusal", b"CLUSTERDOWN No majority", "No majority"),
    ],
)
def test_migrateslots_and_syncslots_establish_are_refused_while_the_node_may_not_write(
    field: str, value: object, error: str
) -> None:
    giver, taker = Harness(SLOTS), Harness()
    for bench in (giver, taker):
        setattr(bench, field, value)
    with pytest.raises(CommandError, match=error):
        giver.engine.start([(SLOTS, PEER.node_id)], giver.now_ms)
    with pytest.raises(CommandError, match=error):
        taker.greet()


def test_migrateslots_is_refused_while_a_slot_is_in_migrating_or_importing_state() -> None:
    bench = Harness(SLOTS)
    bench.owners.refusal_for_open_slots = b"ERR Slots are open"
    with pytest.raises(CommandError, match="Slots are open"):
        bench.engine.start([(SLOTS, PEER.node_id)], bench.now_ms)


def test_syncslots_establish_is_refused_for_keys_in_a_database_that_the_target_lacks() -> None:
    bench = Harness()
    with pytest.raises(CommandError, match="database 1, which the target lacks"):
        bench.greet(size=Size(1, 0, 2))
    bench.database_count = 2
    bench.greet(size=Size(1, 0, 2))
    assert bench.phase is Phase.IMPORTING
