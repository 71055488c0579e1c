"""The rules of the source in an atomic slot migration."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.slots import migration_effects as wire
from cluster.slots.exports import ATTEMPTS_MAX, GRANT_MS, PAUSE_MS, UNSENT_BYTES_MAX
from cluster.slots.ledger import Entry, Phase
from cluster.slots.migration_context import FLUSHED, Master
from cluster.slots.migration_effects import Restrict
from cluster.slots.shard_rules import ORDINARY
from tests.slots.migration_harness import DOUBT_MS, NAME, PEER, SILENCE_MS, SLOTS, TIMEOUT_MS, Harness


def source(*messages: bytes, is_valkey: bool = False) -> Harness:
    """Return a source that has sent its snapshot, and has heard these messages."""
    bench = Harness(SLOTS)
    bench.owners.master = Master(PEER.node_id, is_working=True, is_hashslot=not is_valkey, rules=ORDINARY)
    bench.engine.start([(SLOTS, PEER.node_id)], bench.now_ms)
    bench.accept()
    bench.hear(*messages)
    return bench


def granted(*, is_valkey: bool = False) -> Harness:
    return source(wire.REQUEST_PAUSE, wire.REQUEST_FAILOVER, is_valkey=is_valkey)


def test_atomic_migration_source_keeps_its_keys_until_the_target_confirms_the_import() -> None:
    bench = granted()
    assert bench.sent == [wire.ESTABLISH, wire.SNAPSHOT_EOF, wire.PAUSED, wire.FAILOVER_GRANTED]
    assert (bench.owners.own, bench.engine.restriction) == (0, Restrict(hidden=SLOTS, closed=SLOTS))
    bench.owners.of_peer = SLOTS
    bench.run(DOUBT_MS * 2)
    assert bench.engine.restriction == Restrict(hidden=SLOTS)
    bench.hear(wire.DONE)
    bench.delete_keys()
    assert [entry.phase for entry in bench.stream] == [Phase.EXPORTING, Phase.GRANTED, Phase.RELEASED, Phase.SUCCESS]
    assert not bench.engine.is_busy


@pytest.mark.parametrize(("answer", "unconfirmed"), [([wire.DONE], 0), ([wire.DONE, wire.KEYS_LOST], SLOTS)])
def test_atomic_migration_source_saves_its_keys_first_if_the_target_keeps_the_slots_without_them(
    answer: list[bytes], unconfirmed: int
) -> None:
    bench = granted()
    bench.link.hear(answer)
    bench.run()
    assert (bench.engine.restriction.obsolete, bench.engine.restriction.unconfirmed) == (SLOTS, unconfirmed)
    bench.delete_keys()
    assert bench.phase is (Phase.FAILED if unconfirmed else Phase.SUCCESS)


def test_atomic_migration_source_pauses_writes_only_after_its_send_buffer_has_drained() -> None:
    bench = source()
    bench.link.unsent_bytes = UNSENT_BYTES_MAX + 1
    bench.hear(wire.REQUEST_PAUSE)
    assert bench.engine.restriction == Restrict()
    bench.link.unsent_bytes = 0
    bench.run()
    assert bench.engine.restriction == Restrict(paused=SLOTS)


@pytest.mark.parametrize("allowed_bytes", [-1, 1 << 30])
def test_slot_migration_max_failover_repl_bytes_lets_the_source_pause_with_unsent_bytes(allowed_bytes: int) -> None:
    bench = source()
    bench.engine._ctx.settings.slot_migration_max_failover_repl_bytes = allowed_bytes
    bench.link.unsent_bytes = 1 << 30
    bench.hear(wire.REQUEST_PAUSE)
    assert bench.engine.restriction == Restrict(paused=SLOTS)


def test_atomic_migration_source_pauses_writes_only_after_the_replicas_of_a_valkey_target_have_caught_up() -> None:
    bench = source(is_valkey=True)
    bench.link.awaits_replicas = True
    bench.hear(wire.REQUEST_PAUSE)
    assert bench.engine.restriction == Restrict()
    bench.link.awaits_replicas = False
    bench.run()
    assert bench.engine.restriction == Restrict(paused=SLOTS)


def test_atomic_migration_source_pauses_writes_only_when_no_migrate_command_is_running_on_the_slots() -> None:
    bench = source()
    bench.owners.under_way = 0b0110
    bench.hear(wire.REQUEST_PAUSE)
    assert wire.PAUSED not in bench.sent
    bench.owners.under_way = 0b0010
    bench.run()
    assert wire.PAUSED in bench.sent


def test_atomic_migration_source_pauses_writes_only_after_the_migration_is_recorded_on_disk() -> None:
    bench = source()
    bench.is_synced = False
    bench.hear(wire.REQUEST_PAUSE)
    assert wire.PAUSED not in bench.sent


def test_atomic_migration_source_lets_the_target_take_the_slots_only_after_its_own_replicas_know_of_that() -> None:
    bench = source(wire.REQUEST_PAUSE)
    bench.lag()
    bench.hear(wire.REQUEST_FAILOVER)
    assert (bench.phase, bench.sent[-1], bench.owners.own) == (Phase.GRANTED, wire.PAUSED, SLOTS)
    bench.catch_up()
    assert bench.sent[-1] == wire.FAILOVER_GRANTED


def test_write_pause_timeout_makes_the_migration_source_resume_writes_and_start_a_new_attempt() -> None:
    bench = source(wire.REQUEST_PAUSE)
    bench.run(PAUSE_MS + 1)
    first, second = bench.stream
    assert bench.engine.restriction == Restrict()
    assert first.name == second.name and first.attempt != second.attempt


def test_atomic_slot_export_fails_after_the_maximum_number_of_attempts() -> None:
    bench = source()
    for _ in range(ATTEMPTS_MAX):
        assert bench.phase is Phase.EXPORTING
        bench.lose_link()
        bench.accept()
    assert bench.stream[-1].message == f"Gave up after {ATTEMPTS_MAX} attempts. The connection was lost"


@pytest.mark.parametrize(("reply", "phase"), [(b"-LOADING", Phase.EXPORTING), (b"-OOM no room", Phase.FAILED)])
def test_atomic_slot_export_is_retried_after_a_loading_error_but_fails_after_an_oom_error(
    reply: bytes, phase: Phase
) -> None:
    bench = source()
    bench.lose_link()
    bench.accept(reply)
    assert bench.phase is phase


def test_atomic_slot_export_to_a_target_that_requires_a_password_fails_with_advice_to_set_masterauth() -> None:
    bench = source()
    bench.lose_link()
    bench.accept(b"-ERR Protocol error: unauthenticated multibulk length")
    assert bench.stream[-1].message.endswith("multibulk length. Set masterauth at the source")


def test_flushall_on_the_source_aborts_an_atomic_migration_that_has_not_yet_transferred_the_slots() -> None:
    bench = source(wire.REQUEST_PAUSE)
    bench.engine.data_flushed()
    bench.hear(wire.REQUEST_FAILOVER)
    assert (bench.phase, bench.stream[-1].message, bench.sent[-1]) == (Phase.FAILED, FLUSHED, wire.ABORT)


def test_atomic_migration_can_be_cancelled_only_until_the_source_has_given_up_the_slots() -> None:
    early, late = source(wire.REQUEST_PAUSE), granted()
    for bench in (early, late):
        bench.engine.cancel()
        bench.run()
    assert (early.phase, late.phase) == (Phase.CANCELLED, Phase.GRANTED)


def test_migrateslots_is_refused_for_a_slot_that_is_already_migrating() -> None:
    with pytest.raises(CommandError, match="already migrating slot 3"):
        source().engine.start([(0b1000, PEER.node_id)], 0)


def test_migrateslots_is_refused_if_the_target_is_a_replica() -> None:
    bench = Harness(SLOTS)
    bench.owners.master = Master(PEER.node_id, is_working=False, is_hashslot=True, rules=ORDINARY, is_replica=True)
    with pytest.raises(CommandError, match="not a primary"):
        bench.engine.start([(SLOTS, PEER.node_id)], 0)


def test_atomic_migration_source_that_gave_up_the_slots_asks_a_silent_target_again_and_never_takes_them_back() -> None:
    bench = granted()
    bench.lose_link()
    bench.run(DOUBT_MS * 10)
    assert (bench.sent[-1], bench.owners.own, bench.engine.restriction.closed) == (wire.RESUME, 0, 0)


def test_atomic_migration_source_takes_the_slots_back_and_retries_if_the_target_has_lost_the_keys() -> None:
    bench = granted()
    bench.hear(wire.UNKNOWN)
    assert (bench.owners.own, bench.phase, bench.engine.restriction) == (SLOTS, Phase.EXPORTING, Restrict())


@pytest.mark.parametrize("is_valkey", [False, True])
def test_failed_atomic_migration_returns_the_slots_to_the_source_only_after_its_replicas_acknowledge(
    is_valkey: bool,
) -> None:
    bench = granted(is_valkey=is_valkey)
    bench.lag()
    if is_valkey:
        bench.run(GRANT_MS + 1)
    else:
        bench.hear(wire.UNKNOWN)
    bench.run(TIMEOUT_MS)
    assert bench.owners.own == 0
    bench.catch_up()
    assert bench.owners.own == SLOTS


def test_failed_atomic_migration_returns_the_slots_to_the_source_after_timeouts_if_its_replica_keeps_lagging() -> None:
    bench = granted()
    bench.lag()
    bench.lose_link()
    bench.run(TIMEOUT_MS + 1)
    bench.accept()
    assert bench.sent[-1] == wire.RESUME
    bench.hear(wire.UNKNOWN)
    for _ in range(2):
        bench.run(TIMEOUT_MS + 1)
    assert (bench.owners.own, bench.engine.restriction) == (SLOTS, Restrict())


def test_atomic_slot_export_fails_if_a_migrate_command_on_its_slots_never_finishes() -> None:
    bench = source()
    bench.owners.under_way = SLOTS
    bench.hear(wire.REQUEST_PAUSE)
    bench.run(SILENCE_MS + 1)
    assert (bench.owners.own, bench.phase) == (SLOTS, Phase.FAILED)


def test_late_slot_claim_of_a_valkey_target_stops_the_source_from_taking_the_slots_back() -> None:
    bench = granted(is_valkey=True)
    bench.lag()
    bench.run(GRANT_MS + 1)
    bench.owners.of_peer = SLOTS
    bench.catch_up()
    assert (bench.owners.own, bench.phase) == (0, Phase.RELEASED)


def test_atomic_migration_source_does_not_take_back_a_third_masters_slot_when_the_target_reports_failure() -> None:
    bench = granted()
    bench.owners.of_third = 0b1000
    bench.hear(wire.UNKNOWN)
    assert (bench.owners.own, bench.engine.restriction.obsolete) == (0b0100, 0b1000)


@pytest.mark.parametrize(
    ("answer", "unconfirmed", "end"), [(wire.UNKNOWN, SLOTS, Phase.FAILED), (wire.DONE, 0, Phase.SUCCESS)]
)
def test_atomic_migration_source_marks_keys_of_a_third_masters_slots_for_backup_unless_the_target_reports_success(
    answer: bytes, unconfirmed: int, end: Phase
) -> None:
    bench = granted()
    bench.owners.of_peer, bench.owners.of_third = 0, SLOTS
    bench.hear(answer)
    successor = Harness()
    successor.engine.data_replaced(bench.engine.ledger.to_save())
    successor.run()

    for master in (bench, successor):
        assert master.engine.restriction == Restrict(hidden=SLOTS, obsolete=SLOTS, unconfirmed=unconfirmed)
        master.delete_keys()
        assert master.phase is end


def test_atomic_migration_source_takes_the_slots_back_when_the_targets_shard_is_forgotten() -> None:
    bench = granted()
    bench.owners.master = None
    bench.run(1001)
    assert (bench.owners.own, bench.stream[-1].message) == (SLOTS, "The target has left the cluster")


@pytest.mark.parametrize(("claimed", "phase"), [(SLOTS, Phase.RELEASED), (0, Phase.EXPORTING)])
def test_atomic_slot_export_to_valkey_releases_the_slots_if_the_target_claims_them_and_retries_otherwise(
    claimed: int, phase: Phase
) -> None:
    bench = granted(is_valkey=True)
    bench.owners.of_peer = claimed
    bench.run(GRANT_MS + 1)
    assert bench.phase is phase


def test_promoted_replica_of_an_atomic_migration_source_does_not_claim_slots_already_given_to_the_target() -> None:
    bench = Harness(SLOTS, Phase.GRANTED, is_export=True)
    for hook in bench.owners.on_promotion:
        hook()
    assert bench.owners.own == 0


def test_restarted_atomic_migration_source_drops_slots_it_had_given_away_and_asks_the_target_for_the_outcome() -> None:
    bench = Harness(SLOTS, Phase.GRANTED, is_export=True)
    bench.run()
    assert (bench.owners.own, bench.sent) == (0, [wire.RESUME])


@pytest.mark.parametrize("phase", [Phase.GRANTED, Phase.RELEASED])
def test_atomic_migration_source_restarted_from_an_old_snapshot_keeps_slots_that_it_has_regained_since(
    phase: Phase,
) -> None:
    bench = Harness(SLOTS, phase, is_export=True)
    bench.owners.epoch = 1
    bench.run()
    assert (bench.owners.own, bench.phase, bench.engine.restriction.obsolete) == (SLOTS, Phase.FAILED, 0)


def test_atomic_migration_source_restarted_from_an_old_snapshot_drops_keys_only_of_slots_it_has_not_regained() -> None:
    bench = Harness(0b0100, Phase.RELEASED, is_export=True)
    bench.owners.epoch = 1
    bench.run()
    assert (bench.owners.own, bench.engine.restriction) == (
        0b0100,
        Restrict(0b1000, obsolete=0b1000, unconfirmed=0b1000),
    )


def test_promoted_replica_that_missed_the_end_of_an_export_deletes_the_exported_keys() -> None:
    bench = Harness(0, Phase.EXPORTING, is_export=True)
    bench.keys = 5
    bench.run()
    bench.delete_keys()
    assert bench.phase is Phase.SUCCESS


@pytest.mark.parametrize(("phase", "own"), [(Phase.EXPORTING, SLOTS), (Phase.FAILED, 0), (Phase.RELEASED, 0)])
def test_replica_of_an_atomic_migration_source_counts_given_up_slots_as_its_shards_again_only_on_a_retry(
    phase: Phase, own: int
) -> None:
    bench = Harness(0, Phase.GRANTED, is_export=True)
    bench.owners.is_replica = True
    bench.engine.follow(Entry(NAME, True, phase, SLOTS, PEER, 0))
    assert bench.owners.own == own


@pytest.mark.parametrize(
    ("found", "late", "own"), [(Phase.EXPORTING, Phase.GRANTED, 0), (Phase.GRANTED, Phase.EXPORTING, SLOTS)]
)
def test_promoted_replica_of_an_atomic_migration_source_still_applies_slot_transfers_replicated_by_its_old_master(
    found: Phase, late: Phase, own: int
) -> None:
    bench = Harness(SLOTS, found, is_export=True)
    bench.owners.epoch = 1
    for hook in bench.owners.on_promotion:
        hook()
    bench.engine.follow(Entry(NAME, True, late, SLOTS, PEER, 0, NAME))
    bench.run()
    assert (bench.owners.own, bench.engine.ledger.open[NAME].phase) == (own, late)


@pytest.mark.parametrize("cause", ["demotion", "full sync"])
@pytest.mark.parametrize("messages", [0, 1, 2])
def test_atomic_migration_source_closes_its_link_and_resumes_writes_on_demotion_or_full_sync(
    cause: str, messages: int
) -> None:
    bench = source(*(wire.REQUEST_PAUSE, wire.REQUEST_FAILOVER)[:messages])
    assert bench.open_links
    if cause == "demotion":
        bench.owners.is_replica = True
    else:
        bench.engine.data_replaced([])
    bench.run()

    assert not bench.open_links
    assert not bench.link.takes_data
    assert not bench.engine.restriction.paused
