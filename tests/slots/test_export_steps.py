"""Single steps of the source in an atomic slot migration. test_exports.py has atomic slot migrations."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.slots import migration_effects as wire
from cluster.slots.exports import (
    ATTEMPTS_MAX,
    CANCELLED,
    CONNECT_MS,
    GRANT_MS,
    NOT_OWNED,
    PAUSE_MS,
    RETRY_MS,
    UNSENT_BYTES_MAX,
    Export,
    State,
)
from cluster.slots.ledger import Ledger, Phase
from cluster.slots.migration_context import ACK_MS
from cluster.slots.shard_rules import DURABLE
from tests.slots.job_harness import JobHarness
from tests.slots.migration_harness import DOUBT_MS, NAME, SILENCE_MS, SLOTS, TIMEOUT_MS

HALF = 0b0100


def before_grant(state: State, **link: Any) -> JobHarness:
    """Return a source in this state. It has a link if ``link`` has fields."""
    bench = JobHarness(SLOTS, Phase.EXPORTING, is_export=True)
    bench.ctx.ledger = Ledger()
    bench.job = Export(bench.ctx, bench.entry)
    bench.job.state, bench.job.link = state, bench.new_link(**link) if link else None
    return bench


def after_grant(state: State, **link: Any) -> JobHarness:
    bench = JobHarness(0, Phase.GRANTED, is_export=True)
    bench.job = Export(bench.ctx, bench.entry)
    bench.skip_to(state, Phase.RELEASED if state is State.DELETING else Phase.GRANTED)
    bench.job.link = bench.new_link(**link) if link else None
    return bench


def outcome(bench: JobHarness) -> tuple[Phase, str]:
    return bench.job.entry.phase, bench.job.entry.message


# -- before the grant -----------------------------------------------------------------------------


def test_atomic_migration_uses_its_own_name_as_the_id_of_its_first_attempt() -> None:
    assert before_grant(State.CONNECTING).job.entry.attempt == NAME


def test_atomic_migration_resumed_after_giving_its_slots_away_fails_if_the_source_owns_them_all_again() -> None:
    bench = JobHarness(SLOTS, Phase.GRANTED, is_export=True)
    bench.owners.epoch = 1
    bench.job = Export(bench.ctx, bench.entry)

    assert outcome(bench) == (Phase.FAILED, "The slots have returned to this node")


@pytest.mark.parametrize(
    ("of_peer", "of_third", "keys", "result"),
    [
        (SLOTS, 0, 1, (Phase.RELEASED, "")),
        (HALF, SLOTS - HALF, 1, (Phase.RELEASED, NOT_OWNED)),
        (SLOTS, 0, 0, (Phase.FAILED, NOT_OWNED)),
        (0, 0, 1, (Phase.FAILED, NOT_OWNED)),
    ],
)
def test_atomic_migration_source_that_lost_its_slots_deletes_their_keys_only_if_another_master_claims_them(
    of_peer: int, of_third: int, keys: int, result: tuple[Phase, str]
) -> None:
    bench = before_grant(State.CONNECTING)
    bench.owners.own, bench.owners.of_peer, bench.owners.of_third, bench.keys = 0, of_peer, of_third, keys

    bench.step()

    assert outcome(bench) == result
    assert bench.job.link is None


@pytest.mark.parametrize(
    ("cause", "result", "level"),
    [(CANCELLED, (Phase.CANCELLED, ""), "notice"), ("OOM", (Phase.FAILED, "OOM"), "warning")],
)
def test_error_or_cancellation_on_the_migration_link_ends_the_export(
    cause: str, result: tuple[Phase, str], level: str
) -> None:
    bench = before_grant(State.REPLICATING, failure=cause)

    bench.step()

    assert (outcome(bench), bench.logs[-1].level) == (result, level)


@pytest.mark.parametrize(
    ("link", "after_ms", "problem", "is_renamed"),
    [
        ({"lost": "gone"}, 0, "gone", True),
        ({"lost": "gone", "sent_ms": 0}, 0, "gone", False),
        ({"sent_ms": 0}, CONNECT_MS + 1, "The target does not answer", False),
        ({"reply": b"-LOADING"}, 0, "The target refuses: LOADING", False),
    ],
)
def test_atomic_migration_is_retried_under_a_new_id_only_if_the_target_may_have_accepted_the_old_one(
    link: dict[str, Any], after_ms: int, problem: str, is_renamed: bool
) -> None:
    bench = before_grant(State.CONNECTING, **link)

    bench.step(after_ms)

    assert (bench.job.problem, bench.job.entry.attempt != NAME) == (problem, is_renamed)
    assert not bench.job.is_over


def test_atomic_migration_source_reconnects_only_after_the_retry_delay_and_only_to_a_healthy_master() -> None:
    bench = before_grant(State.CONNECTING, lost="gone")
    bench.step()
    bench.step(RETRY_MS - 1)
    assert bench.job.link is None

    bench.peer_is(is_working=False)
    bench.step(1)
    assert bench.job.link is None
    bench.peer_is()
    bench.step()
    assert bench.job.link is not None


@pytest.mark.parametrize("is_hashslot", [False, True])
def test_syncslots_establish_is_sent_once_connected_and_has_key_counts_only_for_a_hashslot_target(
    is_hashslot: bool,
) -> None:
    bench = before_grant(State.CONNECTING, sent_ms=0, is_hashslot=is_hashslot)
    bench.step()
    assert bench.sent == []

    bench.job.link.is_connected = True
    bench.step()
    assert (b"KEYS" in bench.messages[0]) == is_hashslot


def test_atomic_slot_export_fails_if_the_target_has_left_the_cluster() -> None:
    bench = before_grant(State.CONNECTING)
    bench.owners.master = None

    bench.step()

    assert outcome(bench) == (Phase.FAILED, "The target has left the cluster")


@pytest.mark.parametrize(("problem", "message"), [("", "The target's shard has no working master"), ("gone", "gone")])
def test_atomic_slot_export_fails_if_it_cannot_connect_to_the_target_in_time(problem: str, message: str) -> None:
    bench = before_grant(State.CONNECTING)
    bench.peer_is(is_working=False)
    bench.job.problem = problem

    bench.step(DOUBT_MS + 1)

    assert outcome(bench) == (Phase.FAILED, message)


def test_atomic_migration_source_sends_acks_as_keepalives_while_it_sends_the_snapshot() -> None:
    bench = before_grant(State.SNAPSHOTTING, reply=b"+OK")

    assert bench.step(ACK_MS) is State.SNAPSHOTTING
    assert bench.sent == [wire.ACK]


def test_debug_option_keeps_a_migration_source_from_pausing_writes() -> None:
    bench = before_grant(State.WAITING_TO_PAUSE, reply=b"+OK")
    bench.ctx.debug.prevents_pause = True

    assert bench.step() is State.WAITING_TO_PAUSE


def test_atomic_migration_source_does_not_give_up_the_slots_while_its_replica_lags() -> None:
    bench = before_grant(State.RECORDING_GRANT, reply=b"+OK")
    bench.lag()
    bench.step()

    assert bench.step(2 * TIMEOUT_MS) is State.RECORDING_GRANT


# -- after the grant ------------------------------------------------------------------------------


def test_atomic_migration_source_that_is_deleting_moved_keys_blocks_requests_only_for_slots_it_still_owns() -> None:
    bench = after_grant(State.DELETING)
    bench.owners.own, bench.owners.of_peer = HALF, 0

    assert bench.job.closed == HALF


@pytest.mark.parametrize("link", [{}, {"failure": "OOM"}])
def test_atomic_migration_source_asks_the_target_for_the_outcome_if_the_link_fails_after_it_gave_up_the_slots(
    link: dict[str, Any],
) -> None:
    assert after_grant(State.GRANTED, **link).step() is State.RESUMING


def test_atomic_migration_source_reconnects_to_the_target_only_once_its_replicas_know_it_gave_up_the_slots() -> None:
    bench = after_grant(State.RESUMING)
    bench.lag()

    bench.step()

    assert bench.job.link is None


def test_atomic_migration_source_closes_a_link_that_fails_while_it_asks_whether_the_target_took_the_slots() -> None:
    bench = after_grant(State.RESUMING, failure="OOM")

    bench.step()

    assert (bench.job.link, bench.job.problem) == (None, "OOM")


def test_atomic_migration_fails_in_its_last_step_once_the_target_has_been_forgotten_for_a_node_timeout() -> None:
    bench = after_grant(State.RESUMING)
    bench.owners.master = None

    bench.step(TIMEOUT_MS)
    assert not bench.job.failure
    bench.step(1)
    assert bench.job.failure == "The target has left the cluster"


@pytest.mark.parametrize(
    ("is_hashslot", "reply", "goes_by_claims"),
    [(True, b"+OK", False), (True, b"-ERR unknown subcommand", True), (False, b"", True), (False, b"+OK", True)],
)
def test_atomic_migration_source_deletes_its_keys_on_a_mere_slot_claim_only_if_the_target_cannot_send_a_confirmation(
    is_hashslot: bool, reply: bytes, goes_by_claims: bool
) -> None:
    bench = after_grant(State.RESUMING, reply=reply)
    bench.peer_is(is_hashslot=is_hashslot)

    assert bench.step() is State.GRANTED
    assert bench.step() is (State.DELETING if goes_by_claims else State.GRANTED)


def test_atomic_migration_source_does_not_take_the_slots_back_while_its_valkey_target_is_down() -> None:
    bench = after_grant(State.RESUMING)
    bench.peer_is(is_working=False, is_hashslot=False)
    bench.step()

    assert bench.step(2 * GRANT_MS) is State.RESUMING


@pytest.mark.parametrize(
    ("of_third", "message"),
    [(HALF, "Some slots have gone to a third node"), (SLOTS, "The slots have gone to a third node")],
)
def test_failed_atomic_migration_returns_to_the_source_only_the_slots_that_no_third_master_owns(
    of_third: int, message: str
) -> None:
    bench = after_grant(State.GRANTED, messages={wire.UNKNOWN})
    bench.owners.of_peer, bench.owners.of_third = 0, of_third
    taken = []
    bench.owners.take = lambda slots, _former: taken.append(slots)
    bench.step()
    assert bench.step() is State.TAKING_BACK
    assert taken == [SLOTS - of_third] * (of_third != SLOTS)

    bench.lag()
    assert bench.step() is State.TAKING_BACK
    bench.acknowledged, bench.has_nodes_conf = None, False
    assert bench.step() is State.TAKING_BACK
    bench.has_nodes_conf = True
    bench.step()
    assert (*outcome(bench), bench.job.entry.slots) == (Phase.RELEASED, message, of_third)


@pytest.mark.parametrize(
    ("message", "phase", "words"), [("", Phase.SUCCESS, "The target has the slots"), ("Split", Phase.FAILED, "Split")]
)
def test_atomic_migration_ends_as_failed_if_the_source_deleted_its_keys_after_an_error(
    message: str, phase: Phase, words: str
) -> None:
    bench = after_grant(State.DELETING)
    bench.job.entry, bench.ctx.deleted = bench.entry._replace(message=message), SLOTS

    bench.step()

    assert outcome(bench) == (phase, message)
    assert f"has ended. {words}." in bench.logs[-1].text


def test_atomic_migration_from_a_durable_shard_does_not_end_until_replicas_acknowledge_the_key_deletion() -> None:
    bench = after_grant(State.DELETING)
    bench.rules, bench.ctx.deleted = lambda: DURABLE, SLOTS
    bench.lag()

    bench.step()

    assert not bench.job.is_over


# -- the effects of whole runs --------------------------------------------------------------------


def test_each_step_of_an_atomic_slot_export_has_its_effects_and_its_state() -> None:
    bench = before_grant(State.CONNECTING)
    job, bench.owners.epoch = bench.job, 7
    assert (bench.trace(), job.problem, job.link.is_resumed) == ("exporting notice Connect", "", False)
    link, job.problem = job.link, "earlier"
    link.is_connected = True
    assert bench.trace() == "ESTABLISH" and bench.messages[0][5:] == (
        b"SLOTSRANGE",
        b"2",
        b"3",
        b"KEYS",
        b"0",
        b"BYTES",
        b"0",
        b"DATABASES",
        b"1",
    )
    link.reply = b"+OK"
    assert bench.trace(5) == "ACK SendSnapshot"
    assert (link.takes_data, job.copies, job.began_ms, job.problem) == (True, 1, bench.ctx.now_ms, "")
    link.is_snapshot_sent = True
    assert bench.trace() == "SNAPSHOT-EOF"
    link.hear([wire.REQUEST_PAUSE])
    assert (bench.trace(), link.takes_data, job.paused) == ("notice PAUSED", False, SLOTS)
    link.hear([wire.REQUEST_FAILOVER])
    assert (bench.trace(), job.entry.epoch, job.closed) == ("granted", 7, 0)
    assert (bench.trace(5), bench.owners.own) == ("FAILOVER-GRANTED", 0)
    for step_ms, closed in ((DOUBT_MS, SLOTS), (1, 0)):
        bench.ctx.now_ms += step_ms
        assert job.closed == closed
    link.hear([wire.DONE])
    bench.owners.epoch = 8
    assert (bench.trace(), job.entry.epoch, job.is_over) == ("Close released", 8, False)
    bench.ctx.deleted = HALF
    assert bench.trace() == ""
    bench.ctx.deleted = SLOTS
    assert (bench.trace(), job.is_over) == ("success notice", True)


@pytest.mark.parametrize(
    ("state", "link", "limit_ms", "effects"),
    [
        (State.CONNECTING, {}, DOUBT_MS, "failed warning"),
        (State.CONNECTING, {"sent_ms": 0}, CONNECT_MS, "Close"),
        (State.WAITING_TO_PAUSE, {"unsent_bytes": UNSENT_BYTES_MAX + 1}, SILENCE_MS, "ABORT Close failed warning"),
        (State.PAUSED, {"reply": b""}, PAUSE_MS, "ABORT Close exporting notice"),
    ],
)
def test_atomic_slot_export_waits_exactly_until_the_limit_of_its_state(
    state, link, limit_ms: int, effects: str
) -> None:
    bench = before_grant(state, **link)
    bench.peer_is(is_working=bool(link))
    bench.trace()
    if state is State.WAITING_TO_PAUSE:
        bench.job.link.heard_ms += limit_ms

    assert [bench.trace(limit_ms), bench.trace(1)] == ["", effects]


def test_retry_of_an_atomic_slot_export_waits_longer_after_each_snapshot_and_awaits_a_confirmation_again() -> None:
    bench = after_grant(State.RESUMING)
    job = bench.job
    bench.peer_is(is_hashslot=False)
    bench.owners.of_peer, job.copies = 0, ATTEMPTS_MAX - 1
    assert [bench.trace(), bench.trace(GRANT_MS), bench.trace(1), bench.trace()] == ["", "", "granted", ""]
    bench.peer_is()

    assert (bench.trace(), job.problem) == ("exporting notice", "The target has not claimed the slots")
    assert len(job.entry.attempt) == 40 and job.entry.attempt != NAME
    assert [bench.trace(RETRY_MS * job.copies - 1), bench.trace(1)] == ["", "Connect"]


def test_source_that_loses_its_link_after_the_grant_asks_again_after_a_pause_and_warns_of_lost_keys() -> None:
    bench = after_grant(State.GRANTED, lost="gone")
    assert [bench.trace(), bench.trace(RETRY_MS - 1), bench.trace(1)] == ["Close", "", "Connect"]
    link = bench.job.link
    link.is_connected = True
    assert bench.trace() == "RESUME" and link.is_resumed
    link.reply = b"+OK"
    link.hear([wire.DONE, wire.KEYS_LOST])

    assert [bench.trace(), bench.trace()] == ["", "Close released warning"]


def test_source_closes_its_link_before_it_takes_the_slots_back_and_gives_up_if_the_target_has_left() -> None:
    bench = after_grant(State.GRANTED, messages={wire.UNKNOWN})
    assert [bench.trace(), bench.trace(), bench.owners.own] == ["granted", "Close", SLOTS]

    bench = after_grant(State.RESUMING)
    bench.owners.master = None
    assert [bench.trace(TIMEOUT_MS + 1), *(bench.trace() for _ in range(3))] == [
        "granted",
        "",
        "exporting notice",
        "failed warning",
    ]
