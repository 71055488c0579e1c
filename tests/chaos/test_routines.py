"""The generator and the verdicts of checks.routines. One routine runs on real processes."""

from __future__ import annotations

import pytest

from checks.routines.clients import Write
from checks.routines.operated_set import STEPS, perform
from checks.routines.steps import CRASHES, SCENARIOS, Routine, Shape, draw_routine, step, wait
from checks.routines.verdict import BOTH, LAST_WRITES, ONLY_HERE, Outcome, judge

DRILL = (wait(1), step("shutdown-nosave", 0), step("await-promotion", 0), wait(1), step("start", 0), wait(1))


def routine_of(steps, scenario="operator", **fields):
    return Routine(SCENARIOS[scenario], Shape(1, 1), ("rdb", "rdb"), tuple(steps), **fields)


def outcome(written, lost=(), *, server=0, is_synced=False, **fields):
    """Return an outcome with one write in each of the steps ``written``. Its time is the number of its step."""
    writes = {number: Write(b"%d" % number, 0, number, server, number, is_synced) for number in written}
    return Outcome(list(writes.values()), [writes[number] for number in lost], **fields)


def test_a_cluster_whose_replicas_save_nothing_keeps_its_keys_through_a_stop_of_all_nodes() -> None:
    steps = (wait(400), *(step("shutdown", node) for node in range(6)), step("start", *range(6)))
    persistence = ("aof",) * 3 + ("none",) * 3

    result = perform("ours", Routine(SCENARIOS["operator"], Shape(3, 1), persistence, steps, waits=("WAIT",)))

    assert {write.shard for write in result.writes} == {0, 1, 2}
    assert (result.lost, result.problem) == ([], ""), result.logs


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_random_routine_starts_what_it_stops(scenario: str) -> None:
    """On real processes, no other step starts them, and a second start or stop is an error."""
    for seed in range(50):
        down: set[int] = set()
        for each in draw_routine(scenario, seed).steps:
            if each.kind == "start":
                assert down >= set(each.nodes)
                down -= set(each.nodes)
            elif each.kind.startswith(("sigterm", "shutdown", "kill", "crash")):
                assert down.isdisjoint(each.nodes)
                down |= set(each.nodes)
        assert not down


def test_the_generator_draws_every_step() -> None:
    drawn = {each.kind for name in SCENARIOS for seed in range(40) for each in draw_routine(name, seed).steps}
    assert drawn == {"wait", *STEPS}


@pytest.mark.parametrize(
    ("lost_by_redis", "losses"),
    [((), {ONLY_HERE: 3}), ((0,), {BOTH: 2, ONLY_HERE: 1}), ((0, 3), {BOTH: 3})],
)
def test_a_loss_is_allowed_in_steps_in_which_redis_loses_writes_or_is_down_after_a_loss(lost_by_redis, losses) -> None:
    verdict = judge(routine_of(DRILL), outcome(range(6), (0, 2, 3)), outcome((0, 3, 4, 5), lost_by_redis))
    assert (verdict.losses, bool(verdict.failure)) == (losses, ONLY_HERE in losses)


@pytest.mark.parametrize(("here", "there", "fails"), [(1, 0, False), (8, 0, True), (8, 6, False)])
def test_the_last_writes_before_crashes_may_be_lost_about_as_often_as_on_redis(here, there, fails) -> None:
    routine = routine_of([wait(1), step("crash", 0)] * CRASHES, "operator-standalone")
    ours, redis = (outcome(range(2 * CRASHES), range(1, 2 * crashes, 2)) for crashes in (here, there))
    verdict = judge(routine, ours, redis)
    assert (verdict.losses, bool(verdict.failure)) == ({LAST_WRITES: here}, fails)


@pytest.mark.parametrize(("persistence", "name"), [("none", "restore-of-the-last-save"), ("rdb", ONLY_HERE)])
def test_a_snapshot_that_is_put_back_may_lose_only_without_save_points(persistence, name) -> None:
    steps = [wait(500), step("back-up", 0), step("flush", 0), step("shutdown", 0), step("put-snapshot-back", 0)]
    routine = routine_of(steps)._replace(persistence=(persistence, "rdb"))
    assert judge(routine, outcome((0,), (0,)), outcome((0,))).losses == {name: 1}


def test_a_crash_may_not_lose_a_write_that_waitaof_has_confirmed() -> None:
    routine = routine_of([wait(1), step("crash", 0)], "operator-standalone")
    assert judge(routine, outcome((0, 1), (1,), is_synced=True), outcome((0, 1), (1,))).failure


@pytest.mark.parametrize(
    ("behavior", "lost", "name"),
    [("hashslot", 2, "writes-before-a-yield"), ("hashslot", 5, ONLY_HERE), ("redis", 2, ONLY_HERE)],
)
def test_a_trade_off_is_allowed_only_within_its_limits_and_by_default(behavior, lost, name) -> None:
    routine = routine_of([wait(1)] * 6, "operator-sentinels", failover_behavior=behavior)
    verdict = judge(routine, outcome(range(6), (lost,), starts=[(0, 1.0, 1.5)]), outcome(range(6)))
    assert verdict.losses == {name: 1}


@pytest.mark.parametrize(
    ("redis", "fails"), [({}, True), ({"problem": "down"}, False), ({"absences": [15.0], "server": 1}, False)], ids=str
)
def test_a_set_that_does_not_recover_fails_if_redis_can_be_compared(redis, fails) -> None:
    verdict = judge(routine_of(DRILL), outcome((0,), problem="down"), outcome((0,), **redis))
    assert (bool(verdict.failure), bool(verdict.undecided)) == (fails, not fails)
