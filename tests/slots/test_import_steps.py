"""Single steps of the target in an atomic slot migration. test_imports.py has atomic slot migrations."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.slots import migration_effects as wire
from cluster.slots.grant_inference import UNCLAIMED_MS
from cluster.slots.imports import FRESH_MS, Import, State
from cluster.slots.ledger import Ledger, Peer, Phase
from cluster.slots.migration_context import ACK_MS
from cluster.slots.shard_rules import DURABLE, ORDINARY
from tests.slots.job_harness import JobHarness
from tests.slots.migration_harness import DOUBT_MS, PEER, SILENCE_MS, SLOTS, TIMEOUT_MS

HALF = 0b0100
PHASES = {
    **dict.fromkeys((State.RECORDING_KEYS, State.REQUESTED, State.IN_DOUBT, State.CLAIMED), Phase.COMPLETE),
    State.CONFIRMING: Phase.SUCCESS,
    State.DELETING: Phase.DISCARDED,
    State.DENYING: Phase.FAILED,
}


def found(phase: Phase, own: int = 0, **fields: Any) -> JobHarness:
    """Return a master that has found this entry in its ledger."""
    bench = JobHarness(own, phase, is_export=False, **fields)
    bench.job = Import(bench.ctx, bench.entry)
    return bench


def linked(state: State, own: int = 0, **link: Any) -> JobHarness:
    """Return a target in this state, with the link on which the migration began."""
    bench = JobHarness(own, Phase.IMPORTING, is_export=False)
    bench.ctx.ledger = Ledger()
    bench.job = Import(bench.ctx, bench.entry, bench.new_link(**link))
    bench.skip_to(state, PHASES.get(state, Phase.IMPORTING))
    return bench


@pytest.mark.parametrize(
    ("phase", "peer", "own", "result"),
    [
        (Phase.IMPORTING, Peer(), SLOTS, State.CONFIRMING),
        (Phase.IMPORTING, Peer(), HALF, State.DELETING),
        (Phase.IMPORTING, PEER, SLOTS, State.DENYING),
        (Phase.COMPLETE, Peer(), SLOTS, State.IN_DOUBT),
    ],
)
def test_interrupted_atomic_slot_import_counts_as_successful_only_if_it_came_from_valkey_and_all_slots_are_owned(
    phase: Phase, peer: Peer, own: int, result: State
) -> None:
    assert found(phase, own, peer=peer).job.state is result


def test_aborted_atomic_slot_import_keeps_its_error_message_when_a_new_master_resumes_the_cleanup() -> None:
    assert found(Phase.DISCARDED, message="OOM").job.entry.message == "OOM"


def test_atomic_migration_target_reports_the_slots_as_taken_only_from_its_claim_until_it_has_told_the_source() -> None:
    assert [state for state in State if linked(state).job.has_claimed] == [State.CLAIMED, State.CONFIRMING]


@pytest.mark.parametrize(
    ("state", "result", "failure", "asks_anew"),
    [
        (State.REQUESTED, State.IN_DOUBT, "", True),
        (State.RECEIVING, State.RECEIVING, "The source has lost its link", False),
        (State.CLAIMED, State.CLAIMED, "", False),
        (State.CONFIRMING, State.CONFIRMING, "", True),
        (State.DENYING, State.DENYING, "", True),
    ],
)
def test_reconnection_of_the_source_fails_an_atomic_slot_import_only_if_it_is_still_receiving_keys(
    state: State, result: State, failure: str, asks_anew: bool
) -> None:
    bench = linked(state)
    bench.ctx.now_ms += 1

    bench.job.resume(bench.new_link())

    assert (bench.job.state, bench.job.failure, bench.job.updated_ms == bench.ctx.now_ms) == (
        result,
        failure,
        asks_anew,
    )


@pytest.mark.parametrize(("phase", "result"), [(Phase.COMPLETE, Phase.DISCARDED), (Phase.SUCCESS, Phase.FAILED)])
def test_atomic_slot_import_that_loses_its_keys_is_rolled_back_if_unfinished_and_marked_failed_if_finished(
    phase: Phase, result: Phase
) -> None:
    bench = found(phase)

    bench.job.lose_keys()

    assert bench.job.entry.phase is result


# -- before the claim -----------------------------------------------------------------------------


def test_atomic_migration_target_keeps_receiving_until_the_snapshot_ends() -> None:
    assert linked(State.RECEIVING).step() is State.RECEIVING


def test_atomic_slot_import_is_aborted_if_the_target_gets_some_of_its_slots_in_another_way() -> None:
    assert linked(State.RECEIVING, own=HALF).step() is State.DELETING


@pytest.mark.parametrize(
    ("state", "link", "result"),
    [
        (State.REQUESTED, {"messages": {wire.FAILOVER_GRANTED}}, State.CLAIMED),
        (State.REQUESTED, {}, State.IN_DOUBT),
        (State.REQUESTED, {"is_hashslot": False}, State.DELETING),
        (State.RECEIVING, {"messages": {wire.FAILOVER_GRANTED}}, State.DELETING),
    ],
)
def test_atomic_migration_target_keeps_the_keys_after_a_lost_link_only_if_it_got_or_may_yet_get_the_slots(
    state: State, link: dict[str, Any], result: State
) -> None:
    assert linked(state, lost="gone", **link).step() is result


def test_aborted_atomic_slot_import_keeps_its_link_only_if_the_source_waits_for_an_answer() -> None:
    failed, resumed = linked(State.RECEIVING, failure="OOM"), linked(State.RECEIVING)
    resumed.job.resume(resumed.new_link())

    assert failed.step() is resumed.step() is State.DELETING
    assert (failed.job.link, resumed.job.link is None) == (None, False)


def test_aborted_atomic_slot_import_sends_nothing_on_a_lost_link() -> None:
    bench = linked(State.RECEIVING)
    bench.job.resume(bench.new_link(lost="gone", sent_ms=0))

    assert bench.step() is State.DELETING
    assert bench.sent == []


def test_atomic_slot_import_is_aborted_if_the_targets_replica_lags_too_long_before_the_write_pause() -> None:
    bench = linked(State.CATCHING_UP)
    bench.lag()
    bench.step()

    assert bench.step(SILENCE_MS) is State.CATCHING_UP
    bench.job.link.heard_ms = bench.ctx.now_ms
    assert bench.step(1) is State.DELETING


def test_debug_option_keeps_a_migration_target_from_claiming_the_slots() -> None:
    bench = linked(State.REQUESTED, messages={wire.FAILOVER_GRANTED})
    bench.ctx.debug.prevents_claim = True

    assert bench.step() is State.REQUESTED


# -- in doubt -------------------------------------------------------------------------------------


def test_atomic_slot_import_interrupted_after_receiving_all_keys_continues_if_the_target_owns_the_slots() -> None:
    assert found(Phase.COMPLETE, own=SLOTS).step() is State.CLAIMED


def test_atomic_slot_import_interrupted_after_receiving_all_keys_is_aborted_by_flushall() -> None:
    bench = found(Phase.COMPLETE)
    bench.job.failure = "Data was flushed"

    assert bench.step() is State.DELETING


def test_interrupted_atomic_slot_import_takes_the_slots_after_a_valkey_source_leaves_them_unclaimed_a_while() -> None:
    bench = found(Phase.COMPLETE)
    bench.peer_is(is_hashslot=False)
    bench.owners.of_peer = 0

    assert bench.step(UNCLAIMED_MS + 1) is State.IN_DOUBT
    assert bench.step(UNCLAIMED_MS + 1) is State.CLAIMED


def test_atomic_slot_import_interrupted_after_receiving_all_keys_keeps_waiting_while_the_source_is_down() -> None:
    bench = found(Phase.COMPLETE)
    bench.peer_is(is_working=False)

    assert bench.step(2 * DOUBT_MS) is State.IN_DOUBT


def test_promoted_replica_of_a_migration_target_claims_the_slots_that_its_old_master_had_claimed() -> None:
    bench = found(Phase.COMPLETE)
    bench.owners.of_former_master = SLOTS
    bench.step()

    assert bench.step() is State.CLAIMED


# -- the outcome ----------------------------------------------------------------------------------


def test_atomic_migration_target_that_loses_a_slot_it_has_just_taken_waits_for_the_source_to_decide() -> None:
    assert linked(State.CLAIMED, own=HALF).step() is State.IN_DOUBT


def test_atomic_migration_target_requests_only_one_snapshot_before_it_reports_success_to_the_source() -> None:
    bench, saves = linked(State.CONFIRMING, own=SLOTS), []
    bench.ask_for_save = lambda: saves.append(1) or (lambda: False)

    bench.step(), bench.step()

    assert saves == [1]


@pytest.mark.parametrize(("peer", "waits"), [(PEER, True), (Peer(), False)])
def test_atomic_slot_import_without_a_link_ends_only_after_a_snapshot_if_the_source_runs_hashslot(
    peer: Peer, waits: bool
) -> None:
    bench = found(Phase.SUCCESS, own=SLOTS, peer=peer)
    bench.is_saved = False
    bench.step()
    assert bench.job.is_over != waits

    bench.is_saved = True
    bench.lag()
    bench.step()
    assert bench.job.is_over


def test_atomic_slot_import_from_valkey_sends_no_final_confirmation_and_keeps_its_link_for_a_node_timeout() -> None:
    bench = linked(State.CONFIRMING, own=SLOTS, is_hashslot=False)

    bench.step(TIMEOUT_MS - 1)
    assert not bench.job.is_over
    bench.step(1)
    assert bench.job.is_over
    assert wire.DONE not in bench.sent


def test_atomic_slot_import_from_valkey_ends_without_waiting_for_a_save_when_the_source_closes_the_link() -> None:
    bench = linked(State.CONFIRMING, own=SLOTS, is_hashslot=False, lost="closed")
    bench.is_saved = False

    bench.step()

    assert bench.job.is_over


def test_syncslots_resume_is_answered_with_success_for_a_finished_import_even_if_its_source_is_unknown() -> None:
    bench = found(Phase.SUCCESS, own=SLOTS, peer=Peer())
    bench.job.resume(bench.new_link())

    bench.step()

    assert bench.sent == [wire.DONE]


# -- the effects of whole runs --------------------------------------------------------------------


@pytest.mark.parametrize("delay_ms", [FRESH_MS, FRESH_MS + 1])
def test_each_step_of_an_atomic_slot_import_has_its_effects_and_a_late_grant_is_confirmed_first(delay_ms: int) -> None:
    bench = linked(State.RECEIVING)
    job, link = bench.job, bench.job.link
    assert (bench.trace(), link.takes_data) == ("importing notice", True)
    assert bench.trace(ACK_MS) == "ACK"
    link.hear([wire.SNAPSHOT_EOF])
    assert bench.trace() == "REQUEST-PAUSE"
    link.hear([wire.PAUSED])
    assert (bench.trace(), link.takes_data) == ("complete", False)
    assert bench.trace() == "REQUEST-FAILOVER"
    link.hear([wire.FAILOVER_GRANTED])
    assert bench.trace(delay_ms) == ""
    if delay_ms > FRESH_MS:
        assert [bench.trace(), bench.owners.own, bench.trace()] == ["complete", 0, ""]
    assert bench.owners.own == SLOTS
    assert [bench.trace(), bench.trace(), job.is_over] == ["success notice", "DONE Close", True]


@pytest.mark.parametrize(
    ("phase", "own", "effects", "slots"),
    [
        (Phase.IMPORTING, 0, "discarded warning", SLOTS),
        (Phase.IMPORTING, HALF, "discarded warning", SLOTS - HALF),
        (Phase.DISCARDED, SLOTS, "failed warning", SLOTS),
    ],
)
def test_interrupted_import_is_ended_in_the_ledger_with_a_warning(phase: Phase, own: int, effects: str, slots) -> None:
    bench = found(phase, own)

    assert (bench.trace(), bench.job.entry.slots) == (effects, slots)


def test_import_that_loses_its_keys_or_a_claimed_slot_closes_its_link_and_does_not_claim_again() -> None:
    bench = linked(State.CONFIRMING)
    bench.ctx.effects.clear()
    bench.job.lose_keys()
    assert bench.job.state is State.DENYING and bench.trace() == "Close failed"

    bench = linked(State.CLAIMED, own=HALF)
    bench.ctx.effects.clear()
    bench.job.resume(bench.new_link())
    assert [bench.trace() for _ in range(3)] == ["Close Close", "", ""] and bench.owners.own == HALF

    bench.job.resume(bench.new_link())
    assert [bench.trace(), bench.trace(), bench.owners.own] == ["complete", "", SLOTS]


@pytest.mark.parametrize(
    ("keys", "has_only_new_keys", "effects", "own"),
    [
        (0, True, ["UNKNOWN Close"], 0),
        (1, False, ["discarded", ""], SLOTS),
        (1, True, ["warning", "DONE Close"], SLOTS),
    ],
)
def test_denied_import_gives_up_its_slots_only_once_they_are_empty(keys, has_only_new_keys, effects, own: int) -> None:
    bench = found(Phase.FAILED, own=SLOTS)
    bench.keys, bench.job.has_only_new_keys = keys, has_only_new_keys
    bench.job.resume(bench.new_link())

    assert ([bench.trace() for _ in effects], bench.owners.own) == (effects, own)


@pytest.mark.parametrize(("rules", "own"), [(ORDINARY, SLOTS & ~HALF), (DURABLE, 0)])
def test_import_in_doubt_takes_the_slots_that_nobody_claims_and_drops_only_the_others(rules: Any, own: int) -> None:
    bench = found(Phase.COMPLETE)
    bench.owners.of_peer = HALF
    bench.owners.master = bench.owners.master._replace(rules=rules)

    assert [bench.step(), bench.step(DOUBT_MS + 1)] == [State.IN_DOUBT, State.DELETING]
    assert (bench.owners.own, bench.job.entry.slots) == (own, SLOTS & ~own)


@pytest.mark.parametrize(("is_silent", "wait_ms"), [(False, 2), (True, 2 * DOUBT_MS)])
def test_import_in_doubt_leaves_a_slot_to_a_third_master_whose_claim_is_late(is_silent: bool, wait_ms: int) -> None:
    bench = found(Phase.COMPLETE)
    bench.owners.of_peer, bench.owners.is_third_silent = SLOTS, is_silent
    bench.step()
    bench.step(DOUBT_MS - 1)

    bench.owners.of_peer = HALF
    assert [bench.step(), bench.step(wait_ms)] == [State.IN_DOUBT, State.IN_DOUBT]
    bench.owners.of_third = SLOTS & ~HALF

    assert [bench.step(), bench.step(DOUBT_MS + 1), bench.owners.own] == [State.IN_DOUBT, State.DELETING, 0]


@pytest.mark.parametrize(("of_peer", "result"), [(SLOTS, State.DELETING), (0, State.CLAIMED)])
def test_import_in_doubt_decides_by_claims_only_after_the_source_has_worked_for_long(
    of_peer: int, result: State
) -> None:
    bench = found(Phase.COMPLETE)
    bench.owners.of_peer = of_peer
    bench.peer_is(is_working=False)
    bench.step()
    bench.step(500)
    bench.peer_is()

    assert [bench.step(DOUBT_MS), bench.step(1)] == [State.IN_DOUBT, result]
