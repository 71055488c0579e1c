"""The rules that excuse a lost write, and their limits."""

from __future__ import annotations

from unittest import mock

import pytest

from checks.routines.outcome import MasterStop, Outcome, Write
from checks.routines.steps import CRASHES, FAILOVER_BEHAVIORS, SCENARIOS, Routine, Shape, draw_routine, step
from checks.routines.verdict import BOTH, ONLY_HERE, REDIS_RUNS, compare, judge

KILL = "wait kill wait start wait"
CRASH = "wait crash await-promotion start wait"


def routine_of(kinds, scenario="operator", persistence="rdb", **fields):
    steps = tuple(step(kind, 0, 3) for kind in kinds.split())
    return Routine(SCENARIOS[scenario], Shape(3, 1), (persistence,) * 6, steps, **fields)


def writes(number, count=1, *, shard=0, server=0, is_synced=False):
    """Return writes of a step. Their time is the number of the step."""
    return [Write(b"%d" % key, shard, number, server, number, is_synced) for key in range(count)]


def outcome(lost=(), kept=(), **fields):
    return Outcome([*lost, *kept], lost, **fields)


def reasons(routine, ours, *runs):
    verdict = judge(routine, ours, *(runs or [outcome()]))
    assert bool(verdict.failure) == (ONLY_HERE in verdict.losses)
    return set(verdict.losses)


@pytest.mark.parametrize("misses", range(REDIS_RUNS + 1))
def test_redis_is_repeated_until_it_shows_the_loss(misses) -> None:
    loss = outcome(writes(0))
    run_redis = mock.Mock(side_effect=[*[outcome()] * misses, loss])
    verdict = compare(routine_of(KILL), loss, run_redis)
    assert (bool(verdict.failure), run_redis.call_count) == (misses == REDIS_RUNS, min(misses + 1, REDIS_RUNS))


def test_redis_does_not_run_without_a_loss() -> None:
    assert not compare(routine_of(KILL), outcome(kept=writes(0)), pytest.fail).failure


@pytest.mark.parametrize(("kinds", "number"), [(KILL, 0), (CRASH, 1)])
@pytest.mark.parametrize(
    ("here", "there", "reason"), [(1, 0, ONLY_HERE), (1000, 1, ONLY_HERE), (23, 10, BOTH), (24, 10, ONLY_HERE)]
)
def test_one_run_of_redis_must_show_a_loss_of_that_size(kinds, number, here, there, reason) -> None:
    runs = [outcome(writes(number, there))] * REDIS_RUNS
    assert reasons(routine_of(kinds), outcome(writes(number, here)), *runs) == {reason}


@pytest.mark.parametrize("lost", [writes(1, shard=1), writes(0), writes(4)], ids=["shard", "before", "after"])
def test_a_loss_on_redis_excuses_none_elsewhere(lost) -> None:
    assert reasons(routine_of(KILL), outcome(lost), outcome(writes(1, 50), writes(0) + writes(3))) == {ONLY_HERE}


@pytest.mark.parametrize(
    ("kinds", "lost", "kept", "here", "reason"),
    [
        (KILL, 4, 0, 20, BOTH),
        (KILL, 4, 0, 99, ONLY_HERE),
        (KILL, 1, 0, 20, ONLY_HERE),
        (KILL, 4, 1, 20, ONLY_HERE),
        (CRASH, 4, 0, 1, ONLY_HERE),
    ],
)
def test_writes_that_redis_refuses_count_only_after_a_rollback(kinds, lost, kept, here, reason) -> None:
    redis = outcome(writes(1, lost), writes(1, kept, server=3), refusals=[(0, 2)] * 20 + [(1, 2)] * 99)
    assert reasons(routine_of(kinds), outcome(writes(2, here)), redis) == {reason}


@pytest.mark.parametrize(("kept", "reason"), [([], BOTH), (writes(1, server=3), ONLY_HERE)])
def test_a_rollback_across_a_crash_covers_its_writes_at_any_pace(kept, reason) -> None:
    assert reasons(routine_of(CRASH), outcome(writes(1, 99)), outcome(writes(0, 6) + writes(1, 9), kept)) == {reason}


@pytest.mark.parametrize(("here", "there", "reason"), [(5, 1, BOTH), (6, 1, ONLY_HERE), (8, 6, BOTH)])
def test_a_series_of_crashes_may_lose_writes_about_as_often_as_on_redis(here, there, reason) -> None:
    ours, redis = (outcome([writes(2 * crash)[0] for crash in range(count)]) for count in (here, there))
    assert reasons(routine_of("crash start " * CRASHES), ours, redis) == {reason}


@pytest.mark.parametrize("lost", [writes(0, is_synced=True), writes(0, shard=1), writes(3)])
def test_a_crash_excuses_no_confirmed_write_other_shard_or_other_task(lost) -> None:
    assert reasons(routine_of("crash start settle crash start"), outcome(lost), outcome(writes(0))) == {ONLY_HERE}


@pytest.mark.parametrize(
    ("name", "kinds", "persistence", "behaviors"),
    [
        ("restore-of-the-last-save", "wait back-up wait flush sigterm sigterm put-snapshot-back", "none", 2),
        ("", "wait back-up wait flush sigterm sigterm put-snapshot-back", "rdb", 0),
        ("undeclared-restore", "wait back-up wait flush wait sigterm put-snapshot-back", "rdb", 1),
        ("", "wait back-up wait flush sigterm sigterm put-directory-back", "none", 0),
        ("", "wait flush wait wait wait sigterm", "none", 0),
    ],
)
def test_an_undone_restore_excuses_only_its_own_keys(name, kinds, persistence, behaviors) -> None:
    stops = [MasterStop(5, 0, 0)]
    for number, behavior in enumerate(FAILOVER_BEHAVIORS):
        routine = routine_of(kinds, persistence=persistence, failover_behavior=behavior)
        assert reasons(routine, outcome(writes(0), master_stops=stops)) == {name if number < behaviors else ONLY_HERE}
        assert reasons(routine, outcome(writes(0, shard=1) + writes(2), master_stops=stops)) == {ONLY_HERE}


@pytest.mark.parametrize("behavior", FAILOVER_BEHAVIORS)
def test_swapped_roles_are_an_excuse_only_with_the_handover(behavior) -> None:
    routine = draw_routine("operator-short-timeout", 4661)._replace(failover_behavior=behavior)
    assert routine.steps[1:4] == (step("sigterm", 0), step("shutdown-nosave", 3), step("start", 3))
    stops = [MasterStop(1, 0, 0), MasterStop(2, 0, 3)]
    ours = outcome(writes(0), master_stops=stops)
    reason = "swapped-roles" if behavior == "hashslot" else ONLY_HERE
    assert reasons(routine, ours, outcome(master_stops=stops[:1])) == {reason}
    assert reasons(routine, ours, outcome(master_stops=stops)) == {ONLY_HERE}
    assert reasons(routine._replace(scenario=SCENARIOS["operator-sentinels"]), ours) == {ONLY_HERE}


@pytest.mark.parametrize(
    ("kinds", "lost", "reason"),
    [
        ("sigterm wait shutdown-nosave", writes(0, shard=1) + writes(4), ONLY_HERE),
        ("sigterm save shutdown-nosave", writes(0), ONLY_HERE),
        ("kill wait shutdown-nosave", writes(0), ONLY_HERE),
        ("sigterm wait kill", writes(2, server=3), "swapped-roles"),
        ("sigterm wait kill", writes(0, server=3) + writes(1), ONLY_HERE),
        ("sigterm await-health kill", writes(2, server=3), ONLY_HERE),
    ],
)
def test_swapped_roles_excuse_only_what_the_second_stop_endangers(kinds, lost, reason) -> None:
    ours = outcome(lost, master_stops=[MasterStop(1, 0, 0), MasterStop(3, 0, 3)])
    assert reasons(routine_of(f"wait {kinds} wait"), ours) == {reason}


@pytest.mark.parametrize(
    ("ours", "redis", "fails"),
    [
        (outcome(problem="down"), outcome(), True),
        (outcome(problem="down"), outcome(problem="down"), False),
        (outcome(problem="down"), outcome(problem="down in a later step", durations=[1.0]), True),
        (outcome(writes(0)), outcome(problem="down"), True),
    ],
)
def test_a_problem_of_redis_excuses_a_problem_but_no_loss(ours, redis, fails) -> None:
    verdict = judge(routine_of(KILL), ours, redis)
    assert (bool(verdict.failure), bool(verdict.undecided)) == (fails, not fails)


def test_deleted_key_that_is_back_is_excused_only_by_one_that_is_back_on_redis() -> None:
    revived = [write._replace(is_deleted=True) for write in writes(0, 5)]

    assert reasons(routine_of(KILL), outcome(revived), outcome(writes(0, 5))) == {ONLY_HERE}
    assert reasons(routine_of(KILL), outcome(writes(0, 5)), outcome(revived)) == {ONLY_HERE}
    assert reasons(routine_of(KILL), outcome(revived), outcome(revived)) == {BOTH}
