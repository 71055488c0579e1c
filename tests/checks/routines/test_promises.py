"""The promises by which a deployment is judged, the counts, and stored results."""

from __future__ import annotations

from unittest import mock

import pytest

from checks.routines import __main__ as command
from checks.routines.outcome import Outcome, Write
from checks.routines.promises import OUR_RUNS, Comparison, compare, table
from checks.routines.results import Results
from checks.routines.steps import FAILOVER_BEHAVIORS, SCENARIOS, Routine, Shape, step
from checks.routines.verdict import REDIS_RUNS

ROUTINE = Routine(SCENARIOS["operator"], Shape(1, 1), ("rdb", "rdb"), (step("wait"),) * 3)
FIRST, SECOND = Write(b"first", 0, 0, 0, 0), Write(b"second", 0, 2, 0, 2)
KEYS = frozenset([FIRST.key])
DOWN = Outcome([FIRST], [], problem="down")
CHANGED = Outcome([FIRST, SECOND._replace(server=1)], [])
DEFAULT = ROUTINE._replace(failover_behavior="no-handover")
LIKE_REDIS = ROUTINE._replace(failover_behavior="redis")


def losing(*lost, **fields):
    return Outcome([FIRST, SECOND], lost, **fields)


def comparison(ours, redis, behavior="hashslot", **fields):
    return Comparison(ROUTINE._replace(failover_behavior=behavior, **fields), ours, [redis])


@pytest.mark.parametrize("behavior", FAILOVER_BEHAVIORS)
def test_a_loss_that_redis_has_too_passes(behavior) -> None:
    assert comparison(losing(FIRST, discarded=KEYS), losing(FIRST), behavior).result == "passed"


@pytest.mark.parametrize("behavior", ["redis", "no-handover"])
@pytest.mark.parametrize("redis", [losing(), losing(SECOND), DOWN])
def test_a_lost_write_that_redis_keeps_fails_by_default_even_if_it_is_reported(redis, behavior) -> None:
    assert comparison(losing(FIRST, discarded=KEYS, reported=KEYS), redis, behavior).result == "FAILED"


@pytest.mark.parametrize("behavior", FAILOVER_BEHAVIORS)
def test_an_additional_change_of_master_fails_only_with_failover_behavior_redis(behavior) -> None:
    assert comparison(CHANGED, losing(), behavior).result == ("FAILED" if behavior == "redis" else "passed")
    assert comparison(CHANGED, CHANGED, behavior).result == "passed"


@pytest.mark.parametrize(
    ("fields", "result"),
    [({"discarded": KEYS}, "FAILED"), ({"discarded": KEYS, "reported": KEYS}, "own loss"), ({}, "own loss")],
)
def test_failover_behavior_hashslot_needs_a_reported_file_for_a_discarded_write(fields, result) -> None:
    assert comparison(losing(FIRST, **fields), losing()).result == result


@pytest.mark.parametrize(("redis", "result"), [(losing(), "FAILED"), (DOWN, "not compared")])
def test_a_set_that_stays_down_fails_unless_redis_does_too(redis, result) -> None:
    assert comparison(DOWN, redis).result == result


@pytest.mark.parametrize("outcome", [losing(FIRST), DOWN])
def test_redis_excuses_no_durable_shard(outcome) -> None:
    assert compare(ROUTINE._replace(is_durable=True), outcome, outcome, pytest.fail, pytest.fail).result == "FAILED"


@pytest.mark.parametrize("misses", range(REDIS_RUNS))
def test_redis_is_repeated_until_it_shows_the_loss(misses) -> None:
    run_redis = mock.Mock(side_effect=[*[losing()] * misses, losing(FIRST)])
    assert compare(ROUTINE, losing(FIRST), losing(), run_redis, pytest.fail).result == (
        "own loss" if misses == REDIS_RUNS - 1 else "passed"
    )
    assert run_redis.call_count == min(misses + 1, REDIS_RUNS - 1)


@pytest.mark.parametrize("worse", [losing(FIRST), losing(FIRST, discarded=KEYS), CHANGED])
@pytest.mark.parametrize("times", range(1, OUR_RUNS + 1))
def test_a_difference_with_failover_behavior_redis_fails_only_if_every_run_has_it(worse, times) -> None:
    run_ours = mock.Mock(side_effect=[*[worse] * (times - 1), losing()])
    result = compare(LIKE_REDIS, worse, losing(), losing, run_ours).result
    assert result == ("FAILED" if times == OUR_RUNS else "by chance")
    assert run_ours.call_count == min(times, OUR_RUNS - 1)


@pytest.mark.parametrize("repeat", [losing(SECOND), CHANGED, DOWN])
def test_a_repeat_that_is_worse_in_another_way_excuses_nothing(repeat) -> None:
    assert compare(LIKE_REDIS, losing(FIRST), losing(), losing, lambda: repeat).result == "FAILED"


@pytest.mark.parametrize(
    ("routine", "ours"), [(LIKE_REDIS, DOWN), *((each, losing(FIRST, discarded=KEYS)) for each in (ROUTINE, DEFAULT))]
)
def test_a_set_that_stays_down_or_discards_silently_gets_no_second_attempt(routine, ours) -> None:
    assert compare(routine, ours, losing(), losing, pytest.fail).result == "FAILED"


def test_a_durable_routine_is_counted_once_whatever_behaviours_are_listed(monkeypatch, capsys) -> None:
    monkeypatch.setattr(command, "deploy", lambda *_: losing())
    monkeypatch.setattr(command, "real_redis_missing", str)
    monkeypatch.setattr(command.OurNode, "is_forked", False)  # The command sets it.

    assert command.main(["--scenario", "deployment*", "--count", "4", "--failover-behavior", "redis", "hashslot"]) == 0

    lines = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert {"redis hashslot durable", "routines 2 2 2", "6 routines: 6 passed"} <= set(lines)


def test_the_table_counts_both_directions_by_the_first_run_of_redis() -> None:
    explained = Comparison(ROUTINE, losing(FIRST), [losing(), losing(FIRST)])
    better = comparison(losing(), losing(FIRST))
    lines = table([explained, better, better, comparison(losing(FIRST), losing(), "redis")])
    assert [" ".join(line.split()) for line in lines] == [
        "redis hashslot",
        "routines 1 3",
        "lose writes 1 1",
        "lose writes on Redis 0 2",
        "lose writes, and none on Redis 1 1",
        "lose none, but some on Redis 0 2",
        "do not recover 0 0",
        "do not recover on Redis 0 0",
        "lose writes that Redis keeps 1 0",
        "differ from Redis by chance 0 0",
        "break a promise 1 0",
    ]


def test_results_resume_a_run_unless_the_routine_has_changed(tmp_path) -> None:
    Results(tmp_path).outcome("redis/7", ROUTINE, lambda: losing(FIRST))
    assert Results(tmp_path).outcome("redis/7", ROUTINE, pytest.fail) == losing(FIRST)
    assert Results(tmp_path).outcome("redis/7", ROUTINE._replace(shard=1), losing) == losing()
