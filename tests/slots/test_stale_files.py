"""The keys of moved slots in files that are older than the move."""

from __future__ import annotations

from urllib.parse import quote

import pytest

from cluster.base.errors import CommandError
from cluster.slots.ledger import ENDED_MAX, Entry, Ledger, Phase, format_entry
from cluster.slots.migration_effects import UNKNOWN, Log, Restrict
from tests.slots.migration_harness import DOUBT_MS, NAME, PEER, SLOTS, TIMEOUT_MS, Harness


def restarted(*phases: Phase, is_replica: bool = False) -> Harness:
    """Return a node whose nodes.conf says that the slots have moved away, and whose files have keys of them."""
    bench = Harness(0, *phases, is_export=True)
    bench.owners.recorded, bench.owners.is_replica, bench.keys = SLOTS, is_replica, 5
    return bench


def test_master_restarted_from_a_snapshot_older_than_an_atomic_migration_deletes_the_keys_of_the_moved_slots() -> None:
    bench = restarted()
    assert bench.engine.files_loaded()
    bench.run()
    assert bench.engine.restriction == Restrict(hidden=SLOTS, obsolete=SLOTS)
    bench.delete_keys()
    assert [entry.phase for entry in bench.stream] == [Phase.RELEASED, Phase.SUCCESS]
    assert (bench.owners.recorded, bench.engine.is_busy) == (SLOTS, False)


def test_replica_restarted_from_an_old_snapshot_hides_keys_of_exported_slots_until_promotion_drops_them() -> None:
    bench = restarted(is_replica=True)
    bench.engine.files_loaded()
    bench.run()
    assert (bench.engine.restriction, bench.owners.recorded) == (Restrict(hidden=SLOTS), SLOTS)
    bench.owners.is_replica = False
    bench.run()
    assert bench.engine.restriction.obsolete == SLOTS


@pytest.mark.parametrize("is_full", [False, True])
def test_replica_that_has_resynced_deletes_no_keys_of_exported_slots_on_promotion(is_full: bool) -> None:
    bench, entry = restarted(is_replica=True), Entry(NAME, True, Phase.SUCCESS, SLOTS, PEER, 0)
    bench.engine.files_loaded()
    if is_full:
        bench.engine.data_replaced([])
    else:
        bench.engine.follow(entry)
    bench.owners.is_replica = False
    bench.run()
    assert (bench.stream, bench.engine.is_busy) == ([], False)


def test_restart_keeps_keys_of_exported_slots_if_the_snapshot_is_newer_than_the_export() -> None:
    assert not restarted(Phase.SUCCESS).engine.files_loaded()


@pytest.mark.parametrize(("fact", "slots"), [("recorded", 0), ("of_peer", 0), ("open", SLOTS)])
def test_restart_keeps_keys_of_a_slot_that_was_not_exported_has_no_other_owner_or_is_importing(
    fact: str, slots: int
) -> None:
    bench = restarted()
    setattr(bench.owners, fact, slots)
    assert not bench.engine.files_loaded()


def test_slots_count_as_migrated_away_only_until_the_migration_fails_or_drops_off_the_list_of_finished_ones() -> None:
    ledger, entry = Ledger(), Entry(NAME, True, Phase.RELEASED, SLOTS, PEER, 0)
    ledger.put(entry)
    assert ledger.departed == SLOTS
    ledger.put(entry._replace(phase=Phase.FAILED))
    assert ledger.departed == 0
    ledger.put(entry._replace(phase=Phase.SUCCESS))
    for number in range(ENDED_MAX):
        assert ledger.departed == SLOTS
        ledger.put(entry._replace(name=f"{number:040}", phase=Phase.CANCELLED))
    assert ledger.departed == 0


def restarted_after_a_grant(*phases: Phase) -> Harness:
    """Return a source whose nodes.conf has a grant, and whose files have the keys and these phases."""
    before, bench = Harness(0, Phase.GRANTED, is_export=True), Harness(0, *phases, is_export=True)
    before.engine.files_loaded()
    before.run()
    bench.owners.recorded_grants, bench.keys = before.owners.recorded_grants, 5
    return bench


@pytest.mark.parametrize("phases", [(), (Phase.EXPORTING,)])
def test_atomic_migration_source_restarted_from_an_old_snapshot_hides_but_keeps_the_keys_of_slots_it_just_gave_up(
    phases: tuple[Phase, ...],
) -> None:
    bench = restarted_after_a_grant(*phases)
    assert bench.engine.files_loaded()
    bench.run()
    assert (bench.engine.ledger.open[NAME].phase, bench.engine.restriction.hidden) == (Phase.GRANTED, SLOTS)
    assert (bench.engine.restriction.obsolete, bool(bench.owners.recorded_grants)) == (0, True)


def test_unfinished_atomic_migration_in_nodes_conf_is_dropped_if_corrupt_or_the_source_owns_the_slots_again() -> None:
    damaged, back = restarted_after_a_grant(), restarted_after_a_grant()
    damaged.owners.recorded_grants, back.owners.own = "nonsense", SLOTS
    for bench in (damaged, back):
        assert not bench.engine.files_loaded()
        bench.run()
        assert (bench.stream, bench.owners.recorded_grants, bench.engine.is_busy) == ([], "", False)


def restarted_after_a_claim(*phases: Phase) -> Harness:
    """Return a target whose nodes.conf has the slots and their import, and whose snapshot has these phases."""
    bench = Harness(SLOTS, *phases)
    bench.owners.recorded_grants = quote(format_entry(Entry(NAME, False, Phase.COMPLETE, SLOTS, PEER, 0)))
    bench.engine.files_loaded()
    bench.run()
    return bench


@pytest.mark.parametrize("phases", [(), (Phase.IMPORTING,), (Phase.FAILED,)])
def test_migration_target_restarted_without_the_imported_keys_blocks_the_slots_until_the_source_takes_them_back(
    phases: tuple[Phase, ...],
) -> None:
    """It would lose each write that it has acknowledged meanwhile."""
    bench = restarted_after_a_claim(*phases)
    assert bench.engine.restriction.closed == SLOTS
    bench.greet(resumes=True)
    assert (bench.sent, bench.owners.own, bench.engine.is_busy) == ([UNKNOWN], 0, False)


def test_migration_target_restarted_without_the_imported_keys_keeps_blocking_the_slots_if_the_link_is_lost() -> None:
    bench = restarted_after_a_claim(Phase.IMPORTING)
    bench.keys = 5
    bench.greet(resumes=True)
    bench.lose_link()
    bench.delete_keys()
    assert (bench.owners.own, bench.engine.restriction.closed) == (SLOTS, SLOTS)


def test_migration_target_restarted_with_only_some_imported_keys_marks_them_to_be_backed_up_before_deletion() -> None:
    bench = restarted_after_a_claim(Phase.IMPORTING)
    bench.keys = 5
    bench.greet(resumes=True)
    assert bench.engine.restriction == Restrict(hidden=SLOTS, closed=SLOTS, obsolete=SLOTS, unconfirmed=SLOTS)


@pytest.mark.parametrize(("phases", "count"), [((), 1), ((Phase.SUCCESS,), 0)])
def test_migration_target_restarted_without_the_imported_keys_logs_once_why_requests_wait(
    phases: tuple[Phase, ...], count: int
) -> None:
    bench = Harness(SLOTS, *phases)
    bench.owners.recorded_grants = quote(format_entry(Entry(NAME, False, Phase.COMPLETE, SLOTS, PEER, 0)))
    bench.engine.files_loaded()
    lines = [str(effect) for now_ms in (1, 2) for effect in bench.engine.advance(now_ms) if isinstance(effect, Log)]
    assert sum(PEER.node_id in line and "CLUSTER FORGET" in line for line in lines) == count


def test_migration_target_restarted_without_the_imported_keys_blocks_the_slots_while_the_source_is_down() -> None:
    bench = restarted_after_a_claim()
    working = bench.owners.master
    assert working is not None
    bench.owners.master = working._replace(is_working=False)
    bench.run(10 * DOUBT_MS)
    bench.owners.master = working
    bench.run(DOUBT_MS - 1)
    assert bench.engine.restriction.closed == SLOTS
    bench.run(1)
    assert not bench.engine.is_busy


def test_clients_blocked_on_slots_whose_imported_keys_were_lost_in_a_restart_get_errors_after_a_node_timeout() -> None:
    bench = restarted_after_a_claim()
    bench.run(TIMEOUT_MS - 1)
    assert bench.engine.restriction == Restrict(hidden=SLOTS, closed=SLOTS)
    bench.run(1)
    assert bench.engine.restriction == Restrict(hidden=SLOTS, closed=SLOTS, refused=SLOTS)
    bench.greet(resumes=True)
    assert bench.engine.restriction == Restrict()


def test_migration_target_restarted_without_the_imported_keys_serves_the_slots_if_the_source_was_forgotten() -> None:
    bench = restarted_after_a_claim()
    bench.owners.master = None
    bench.run(DOUBT_MS)
    assert (bench.owners.own, bench.engine.is_busy) == (SLOTS, False)


def test_migration_target_restarted_without_the_imported_keys_reports_failure_despite_an_earlier_import() -> None:
    bench = restarted_after_a_claim()
    bench.engine.ledger.put(Entry("f" * 40, False, Phase.SUCCESS, SLOTS, PEER, 0))
    bench.greet(resumes=True)
    assert bench.sent == [UNKNOWN]


def test_restarted_migration_target_does_not_block_imported_slots_whose_keys_it_has_loaded_or_replicated() -> None:
    assert not restarted_after_a_claim(Phase.SUCCESS).engine.restriction.closed
    bench = restarted_after_a_claim()
    bench.engine.follow(Entry(NAME, False, Phase.SUCCESS, SLOTS, PEER, 0))
    bench.run()
    assert not bench.engine.restriction.closed


def test_target_restarted_from_an_old_snapshot_keeps_the_imported_keys_if_one_slot_has_moved_on() -> None:
    bench = Harness(0b0100, Phase.COMPLETE)
    bench.run()

    bench.run(DOUBT_MS + 1)

    assert (bench.phase, bench.owners.own, bench.engine.restriction.obsolete) == (Phase.DISCARDED, 0b0100, 0b1000)


@pytest.mark.parametrize("work", ["outdated", "claims", "grants", "departed"])
def test_engine_is_busy_with_any_one_difference_between_the_files_and_nodes_conf(work: str) -> None:
    bench = Harness()
    bench.engine.files_loaded()
    files, entry = bench.engine._stale_files, Entry(NAME, False, Phase.COMPLETE, SLOTS, PEER, 0)
    assert not bench.engine.is_busy

    files.outdated, files.claims = SLOTS * (work == "outdated"), {NAME: entry} if work == "claims" else {}
    bench.owners.recorded, bench.owners.recorded_grants = SLOTS * (work == "departed"), "x" * (work == "grants")

    assert bench.engine.is_busy


def test_outdated_keys_stay_hidden_while_the_master_may_not_write() -> None:
    bench = restarted()
    bench.engine.files_loaded()
    bench.is_paused = True

    bench.run()

    assert (bench.stream, bench.engine.restriction) == ([], Restrict(hidden=SLOTS))
    bench.is_paused = False
    bench.run()
    assert len(bench.stream[0].name) == 40 and bench.stream[0].phase is Phase.RELEASED


def test_migrateslots_is_refused_for_a_slot_whose_imported_keys_the_files_lack() -> None:
    bench = Harness(0b1110)
    bench.owners.recorded_grants = quote(format_entry(Entry(NAME, False, Phase.COMPLETE, SLOTS, PEER, 0)))
    bench.engine.files_loaded()

    for slots, lowest in ((0b0100, 2), (0b1010, 3)):
        with pytest.raises(CommandError, match=f"already migrating slot {lowest}"):
            bench.engine.start([(slots, PEER.node_id)], bench.now_ms)
    bench.engine.start([(0b0010, PEER.node_id)], bench.now_ms)
