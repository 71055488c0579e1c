"""When an atomic slot migration may begin or go on, and what the engine concludes from its ledger."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.slots import migration_effects as wire
from cluster.slots.ledger import ENDED_MAX, Entry, Peer, Phase
from cluster.slots.migration_context import Master, Size
from cluster.slots.migration_engine import MIGRATIONS_MAX
from cluster.slots.migration_requests import Greeting
from cluster.slots.shard_rules import ORDINARY
from tests.slots.migration_harness import MY_ID, NAME, PEER, SLOTS, Harness
from tests.slots.test_exports import source
from tests.slots.test_imports import target
from tests.support.situations import Facts, calls_of, given, rows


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


OTHER = "f" * 40
REPLICA = {"owners.is_replica": True}


@pytest.mark.parametrize(
    ("facts", "requests", "error"),
    [
        (REPLICA, [(SLOTS, PEER.node_id)], "only be used on primary"),
        ({}, [(0b0110, PEER.node_id)], "not served by this node"),
        ({}, [(0b0100, PEER.node_id), (0b1000, PEER.node_id), (0b0100, PEER.node_id)], "overlap"),
        ({}, [(SLOTS, MY_ID)], "can not be this node"),
        ({}, [(SLOTS, OTHER)], "Unknown node name"),
        ({}, [(SLOTS, "0" * 40)], "Unknown node name"),
        ({"owners.master": None}, [(SLOTS, PEER.node_id)], "not a primary"),
        ({"owners.master": Master(OTHER, True, True, ORDINARY)}, [(SLOTS, PEER.node_id)], "not a primary"),
        ({"owners.obstacle": lambda *_ids, has_keys: f"{has_keys}"}, [(SLOTS, PEER.node_id)], "ERR False"),
        ({"owners.obstacle": lambda *_ids, has_keys: f"{has_keys}", "keys": 1}, [(SLOTS, PEER.node_id)], "ERR True"),
        ({}, [(SLOTS, PEER.node_id)] * MIGRATIONS_MAX, "overlap"),
        ({}, [(SLOTS, PEER.node_id)] * (MIGRATIONS_MAX + 1), "at most 256"),
    ],
    ids=rows,
)
def test_refused_migrateslots_begins_none_of_its_migrations(facts: Facts, requests: list, error: str) -> None:
    bench = Harness(SLOTS)
    given(bench, facts)

    with pytest.raises(CommandError, match=error):
        bench.engine.start(requests, bench.now_ms)
    assert not bench.engine.is_busy


def test_migrateslots_names_a_slot_without_an_owner_or_slots_of_several_shards() -> None:
    bench = Harness(0b0100)
    errors = [bench.engine.refusal_of_slots(slots) for slots in (0b0100, 0b1000, 0b1100, 0b1110)]

    assert errors == [b"", b"", b"ERR Requested slots span multiple shards", b"ERR Slot 1 has no node served"]


@pytest.mark.parametrize(
    ("facts", "source_id", "size", "error"),
    [
        ({}, MY_ID, Size(), "is target node itself"),
        ({}, OTHER, Size(), "does not know the source"),
        ({"owners.master": Master(OTHER, True, True, ORDINARY)}, PEER.node_id, Size(), "does not agree"),
        ({"owners.master": Master(PEER.node_id, False, True, ORDINARY)}, PEER.node_id, Size(), "does not agree"),
        ({"owners.own": 0b0100}, PEER.node_id, Size(), "does not agree"),
        ({"owners.obstacle": lambda *_ids, has_keys: f"{has_keys}"}, PEER.node_id, None, "ERR True"),
        ({"room": -5}, PEER.node_id, Size(1, 1), "need about 1 bytes, and the target has 0 below"),
    ],
    ids=rows,
)
def test_syncslots_establish_is_refused_from_a_doubtful_source(facts: Facts, source_id: str, size, error: str) -> None:
    bench = Harness()
    given(bench, facts)

    with pytest.raises(CommandError, match=error):
        bench.engine.establish(Greeting(source_id, NAME, SLOTS, size), bench.now_ms)


def test_syncslots_establish_counts_the_memory_that_running_imports_still_need() -> None:
    bench = Harness()
    bench.owners.of_peer, bench.room = 0b1111, 1000
    bench.greet(size=Size(10, 700))
    for received_keys, free_bytes in ((3, 510), (10, 1000), (12, 1000)):
        bench.link.keys = received_keys
        with pytest.raises(CommandError, match=f"has {free_bytes} below"):
            bench.engine.establish(Greeting(PEER.node_id, OTHER, 0b0011, Size(1, 1001)), bench.now_ms)

    bench.engine.establish(Greeting(PEER.node_id, OTHER, 0b0011, Size(1, 1000)), bench.now_ms)


@pytest.mark.parametrize(("is_export", "slots"), [(True, SLOTS), (False, 0b0100), (False, 0b11100)])
def test_syncslots_resume_is_refused_for_the_name_of_another_migration(is_export: bool, slots: int) -> None:
    bench = Harness(0, Phase.GRANTED if is_export else Phase.COMPLETE, is_export=is_export)

    with pytest.raises(CommandError, match="has this name"):
        bench.engine.resume(Greeting(PEER.node_id, NAME, slots, Size()), bench.now_ms)


def test_cluster_state_hears_of_each_change_of_the_ledger_at_once() -> None:
    bench = Harness()
    calls = calls_of(bench.owners, "note_migrations")
    granted = Entry(NAME, True, Phase.GRANTED, SLOTS, PEER, 0)

    bench.engine.follow(granted)
    bench.engine.data_replaced([granted._replace(phase=Phase.RELEASED)])
    bench.engine.files_loaded()
    bench.is_paused = True
    bench.engine.advance(bench.now_ms)

    assert [call[1:] for call in calls] == [(SLOTS, 0, SLOTS), *[(0, SLOTS, SLOTS)] * 3]


@pytest.mark.parametrize("is_success", [False, True])
def test_replica_of_valkey_hides_an_import_until_its_end_and_takes_the_slots_after_a_success(is_success: bool) -> None:
    bench = Harness()
    engine, bench.owners.is_replica = bench.engine, True
    engine.follow_finish(NAME, "unknown", is_success=True)
    engine.follow_establish(NAME, SLOTS)
    bench.run()
    assert (engine.restriction.hidden, engine.state_of(engine.ledger.open[NAME])) == (SLOTS, "occurring-on-primary")

    engine.follow_finish(NAME, "text", is_success=is_success)

    ended = engine.ledger.find(NAME)
    assert ended == Entry(NAME, False, Phase.SUCCESS if is_success else Phase.FAILED, SLOTS, Peer(), 0, message="text")
    assert (bench.owners.own, engine.state_of(ended)) == (SLOTS * is_success, ended.phase.value)


def test_entries_of_a_file_that_is_loading_change_no_slot_owner() -> None:
    bench = Harness(SLOTS)
    bench.loads_data = True

    bench.engine.follow(Entry(NAME, True, Phase.RELEASED, SLOTS, PEER, 0))

    assert bench.owners.own == SLOTS


def test_finished_export_is_counted_and_reported_up_to_a_limit_and_may_have_taken_the_last_slot() -> None:
    bench = source(wire.REQUEST_PAUSE, wire.REQUEST_FAILOVER)
    engine, calls = bench.engine, calls_of(bench.owners, "last_slot_may_be_gone")
    engine.finished = dict.fromkeys(map(str, range(ENDED_MAX)))
    bench.owners.of_peer = SLOTS
    bench.hear(wire.DONE)
    bench.delete_keys()

    assert (engine.ended_exports, calls) == ({Phase.SUCCESS: 1}, [("last_slot_may_be_gone", PEER)])
    assert list(engine.finished) == [*map(str, range(1, ENDED_MAX)), bench.stream[-1].name]
    with pytest.raises(CommandError, match="No migrations ongoing"):
        engine.cancel()


def test_promotion_drops_the_jobs_of_an_earlier_term_as_master_and_closes_their_links() -> None:
    bench = source()

    bench.owners.on_promotion[0]()

    assert not bench.engine.jobs and wire.Close(bench.link) in bench.engine.advance(bench.now_ms)
