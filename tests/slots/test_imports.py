"""The rules of the target in an atomic slot migration."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.slots import migration_effects as wire
from cluster.slots.grant_inference import UNCLAIMED_MS
from cluster.slots.imports import FRESH_MS
from cluster.slots.ledger import Entry, Phase
from cluster.slots.migration_context import Master, Size
from cluster.slots.migration_effects import Restrict
from cluster.slots.migration_requests import Greeting
from cluster.slots.shard_rules import DURABLE, ORDINARY
from tests.slots.migration_harness import DOUBT_MS, NAME, PEER, SILENCE_MS, SLOTS, TIMEOUT_MS, Harness

ANSWERS = [((wire.PAUSED,), wire.REQUEST_FAILOVER), ((wire.PAUSED, wire.FAILOVER_GRANTED), wire.DONE)]


def target(*messages: bytes) -> Harness:
    """Return a target that has got the snapshot, and has heard these messages."""
    bench = Harness()
    bench.greet()
    bench.hear(wire.SNAPSHOT_EOF, *messages)
    return bench


def test_atomic_migration_target_hides_imported_keys_until_the_source_gives_it_the_slots() -> None:
    bench = target(wire.PAUSED)
    assert (bench.owners.own, bench.engine.restriction) == (0, Restrict(hidden=SLOTS))
    bench.hear(wire.FAILOVER_GRANTED)
    assert bench.sent == [wire.REQUEST_PAUSE, wire.REQUEST_FAILOVER, wire.DONE]
    assert (bench.owners.own, bench.phase, bench.engine.is_busy) == (SLOTS, Phase.SUCCESS, False)


@pytest.mark.parametrize(("messages", "answer"), ANSWERS)
def test_atomic_migration_target_answers_the_source_only_after_its_replicas_have_acknowledged_each_step(
    messages: tuple[bytes, ...], answer: bytes
) -> None:
    bench = target(*messages[:-1])
    bench.lag()
    bench.hear(messages[-1])
    assert answer not in bench.sent
    bench.catch_up()
    assert bench.sent[-1] == answer


@pytest.mark.parametrize(("messages", "answer"), ANSWERS)
def test_atomic_migration_target_answers_the_source_only_after_its_data_is_fsynced(
    messages: tuple[bytes, ...], answer: bytes
) -> None:
    bench = target(*messages[:-1])
    bench.is_synced = False
    bench.hear(messages[-1])
    assert answer not in bench.sent
    bench.is_synced = True
    bench.run()
    assert bench.sent[-1] == answer


def test_atomic_migration_target_that_cannot_save_nodes_conf_does_not_request_the_write_pause() -> None:
    bench = Harness()
    bench.has_nodes_conf = False
    bench.greet()
    bench.hear(wire.SNAPSHOT_EOF)
    assert wire.REQUEST_PAUSE not in bench.sent
    bench.has_nodes_conf = True
    bench.run()
    assert bench.sent[-1] == wire.REQUEST_PAUSE


def test_atomic_migration_target_without_an_aof_serves_at_once_but_reports_success_only_after_a_snapshot() -> None:
    bench = target(wire.PAUSED)
    bench.is_saved = False
    bench.hear(wire.FAILOVER_GRANTED)
    assert (bench.owners.own, bench.sent[-1]) == (SLOTS, wire.REQUEST_FAILOVER)
    bench.is_saved = True
    bench.run()
    assert bench.sent[-1] == wire.DONE


def test_atomic_migration_target_that_loses_its_link_keeps_the_import_open_until_it_has_saved() -> None:
    """Only that job puts the claim into nodes.conf, which tells a restart that the snapshot lacks the keys."""
    bench = target(wire.PAUSED)
    bench.is_saved = False
    bench.hear(wire.FAILOVER_GRANTED)
    link = bench.engine.jobs[NAME].link
    assert link is not None
    link.lost = "Connection lost"
    bench.run()
    assert [job.link for job in bench.engine.jobs.values()] == [None]
    bench.is_saved = True
    bench.run()
    assert not bench.engine.is_busy


def test_lagging_replica_delays_an_atomic_migration_targets_slot_claim_briefly_and_its_success_reply_longer() -> None:
    bench = Harness(0, Phase.COMPLETE)
    bench.lag()
    bench.greet(resumes=True)
    bench.run(TIMEOUT_MS + 1)
    assert bench.owners.own == SLOTS
    bench.run(SILENCE_MS)
    assert bench.phase is Phase.COMPLETE
    for _ in range(2):
        bench.run(SILENCE_MS + 1)
    assert bench.sent[-1] == wire.DONE


def test_lagging_replica_delays_an_atomic_migration_targets_failure_reply_by_only_a_node_timeout() -> None:
    bench = Harness(0, Phase.IMPORTING)
    bench.run()
    bench.lag()
    bench.greet(resumes=True)
    bench.delete_keys()
    assert wire.UNKNOWN not in bench.sent
    bench.run(TIMEOUT_MS + 1)
    assert bench.sent[-1] == wire.UNKNOWN


def test_atomic_migration_target_that_is_given_the_slots_late_claims_them_only_once_its_replicas_acknowledge() -> None:
    bench = target(wire.PAUSED)
    bench.run(FRESH_MS + 1)
    bench.lag()
    bench.hear(wire.FAILOVER_GRANTED)
    assert bench.owners.own == 0
    bench.catch_up()
    assert bench.owners.own == SLOTS


@pytest.mark.parametrize(
    ("keys", "room", "size", "error"),
    [(1, None, Size(), "has keys"), (0, 99, Size(1, 100, 1), "OOM"), (0, None, Size(1, 1, 2), "database 1")],
)
def test_atomic_slot_import_is_refused_if_the_target_has_keys_in_the_slots_or_lacks_memory_or_a_database(
    keys: int, room: int | None, size: Size, error: str
) -> None:
    bench = Harness()
    bench.keys, bench.room = keys, room
    with pytest.raises(CommandError, match=error):
        bench.greet(size=size)
    assert not bench.engine.is_busy


def test_atomic_slot_import_is_refused_if_the_source_does_not_own_all_the_slots() -> None:
    bench = Harness()
    bench.owners.of_peer = 0b0100
    with pytest.raises(CommandError, match="does not agree"):
        bench.greet()


def test_new_import_of_the_same_slots_aborts_the_old_one_and_is_refused_until_its_keys_are_deleted() -> None:
    bench = target(wire.PAUSED)
    with pytest.raises(CommandError, match="already being imported"):
        bench.greet(name="f" * 40)
    bench.run()
    bench.delete_keys()
    bench.greet(name="f" * 40)
    assert bench.phase is Phase.IMPORTING


def test_lost_link_aborts_an_atomic_slot_import_unless_the_target_has_already_asked_to_take_the_slots() -> None:
    early, late = target(), target(wire.PAUSED)
    early.lose_link()
    late.lose_link()
    assert (early.phase, late.phase) == (Phase.DISCARDED, Phase.COMPLETE)


def test_promoted_replica_with_a_complete_import_claims_the_slots_on_syncslots_resume() -> None:
    bench = Harness(0, Phase.COMPLETE)
    bench.greet(resumes=True)
    assert (bench.owners.own, bench.sent) == (SLOTS, [wire.DONE])


@pytest.mark.parametrize("own", [0, SLOTS])
def test_promoted_replica_with_a_partial_import_drops_its_keys_and_slots_on_syncslots_resume(own: int) -> None:
    bench = Harness(own, Phase.IMPORTING)
    bench.keys = 1
    bench.greet(resumes=True)
    assert bench.engine.restriction == Restrict(hidden=SLOTS, closed=own, obsolete=SLOTS, unconfirmed=own)
    bench.lag()
    bench.delete_keys()
    assert not bench.sent
    bench.catch_up()
    assert (bench.owners.own, bench.sent) == (0, [wire.UNKNOWN])


@pytest.mark.parametrize("phase", [Phase.IMPORTING, Phase.DISCARDED])
@pytest.mark.parametrize("own", [0b0100, SLOTS])
def test_cleanup_of_an_interrupted_atomic_slot_import_deletes_no_keys_of_slots_that_the_shard_now_owns(
    phase: Phase, own: int
) -> None:
    bench = Harness(own, phase)
    bench.keys = 1
    bench.run()
    assert bench.engine.restriction == Restrict(hidden=SLOTS & ~own, obsolete=SLOTS & ~own)


@pytest.mark.parametrize(("keys", "own", "answer"), [(1, SLOTS, wire.DONE), (0, 0, wire.UNKNOWN)])
def test_migration_target_without_a_record_keeps_the_slots_on_syncslots_resume_only_if_it_has_accepted_writes(
    keys: int, own: int, answer: bytes
) -> None:
    bench = Harness(SLOTS)
    bench.link = bench.engine.resume(Greeting(PEER.node_id, NAME, SLOTS, None), bench.now_ms)
    bench.keys = keys  # A write can follow RESUME in the same event-loop iteration.
    bench.run()
    assert (bench.owners.own, bench.sent, bench.engine.restriction.obsolete) == (own, [answer], 0)
    assert bench.last_message[1:] == (wire.KEYS_LOST,) * keys


def test_syncslots_resume_for_an_old_attempt_reports_success_if_a_later_attempt_imported_the_slots() -> None:
    bench = Harness(0b0100, Phase.SUCCESS)
    bench.greet(resumes=True, name="f" * 40)
    assert (bench.owners.own, bench.sent) == (0b0100, [wire.DONE])


def test_syncslots_resume_for_an_old_attempt_deletes_no_keys_of_slots_that_were_just_claimed() -> None:
    bench = target(wire.PAUSED)
    bench.keys, bench.acknowledged = 1, 0
    bench.hear(wire.FAILOVER_GRANTED)
    bench.greet(resumes=True, name="f" * 40)
    assert bench.engine.restriction == Restrict()
    bench.catch_up()
    assert (bench.owners.own, bench.sent[-2:]) == (SLOTS, [wire.DONE, wire.DONE])


def test_atomic_slot_import_interrupted_after_receiving_all_keys_is_aborted_if_the_source_keeps_the_slots() -> None:
    bench = Harness(0, Phase.COMPLETE)
    bench.run(DOUBT_MS)
    assert not bench.stream
    bench.run(1)
    assert bench.phase is Phase.DISCARDED


@pytest.mark.parametrize(
    ("is_hashslot", "is_durable", "wait_ms", "own"),
    [
        (False, False, UNCLAIMED_MS + 1, SLOTS),
        (True, False, DOUBT_MS, 0),
        (True, False, DOUBT_MS + 1, SLOTS),
        (True, True, DOUBT_MS * 10, 0),
    ],
)
def test_atomic_migration_target_claims_slots_that_the_source_stopped_claiming_unless_the_source_is_durable(
    is_hashslot: bool, is_durable: bool, wait_ms: int, own: int
) -> None:
    bench = Harness(0, Phase.COMPLETE)
    rules = DURABLE if is_durable else ORDINARY
    bench.owners.of_peer, bench.owners.master = 0, Master(PEER.node_id, True, is_hashslot, rules)
    bench.run(wait_ms)
    assert bench.owners.own == own


def test_flush_on_a_replica_marks_a_complete_import_as_incomplete() -> None:
    bench = Harness(0, Phase.COMPLETE)
    bench.owners.is_replica = True
    bench.engine.data_flushed()
    assert bench.engine.ledger.slots_in(Phase.IMPORTING) == SLOTS


def test_replica_assigns_imported_slots_to_its_master_when_the_import_is_replicated_as_successful() -> None:
    bench = Harness(0, Phase.COMPLETE)
    bench.owners.is_replica = True
    bench.engine.follow(Entry(NAME, False, Phase.SUCCESS, SLOTS, PEER, 0))
    assert bench.owners.own == SLOTS


def test_atomic_migration_target_reports_failure_if_it_loses_a_slot_right_after_claiming_it() -> None:
    bench = target(wire.PAUSED)
    bench.acknowledged = 0
    bench.hear(wire.FAILOVER_GRANTED)
    bench.owners.own = 0b0100
    bench.engine.slots_lost(0b1000)
    bench.catch_up()
    bench.delete_keys()
    bench.greet(resumes=True)
    assert (bench.owners.own, bench.sent[-1]) == (0, wire.UNKNOWN)


def test_atomic_migration_target_denies_a_finished_import_whose_keys_a_claim_has_cost_it() -> None:
    """The source still has its copy if the first DONE was lost. A second one would make it delete that too."""
    bench = target(wire.PAUSED, wire.FAILOVER_GRANTED)
    assert bench.phase is Phase.SUCCESS
    bench.owners.own = 0

    bench.engine.slots_lost(SLOTS)
    bench.run()
    bench.greet(resumes=True)

    assert (bench.phase, bench.sent[-1]) == (Phase.FAILED, wire.UNKNOWN)


def test_promoted_replica_claims_slots_whose_successful_import_it_applies_after_its_promotion() -> None:
    bench = Harness(0, Phase.COMPLETE)
    bench.engine.follow(bench.engine.ledger.open[NAME]._replace(phase=Phase.SUCCESS))
    assert bench.owners.own == SLOTS
