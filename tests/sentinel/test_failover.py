"""Single steps of a Sentinel's failover. test_failover_scenarios.py has whole failovers."""

from __future__ import annotations

import pytest

from cluster.gossip.extensions.persistence_levels import SAVES_NOTHING
from cluster.sentinel import failover, info
from cluster.sentinel.state import FailoverState as State
from cluster.sentinel.state import Flag
from cluster.store.replication.history import ReplicationHistory, Span
from tests.sentinel.rule_harness import DELAY_MS, DOWN_AFTER_MS, EPOCH, NOW_MS, TIMEOUT_MS, RuleHarness
from tests.support.situations import Facts, given, rows

LIKE_REDIS = {"ctx.fails_over_like_redis": True}
DOWN = {"master.flags": Flag.S_DOWN, "master.s_down_since_ms": NOW_MS - 300}
GONE = DOWN | {"master.s_down_since_ms": NOW_MS - TIMEOUT_MS}
EMPTY = {"b.is_without_data": True, "c.is_without_data": True}
CACHE = {"master.saves_nothing": True}
COORDINATED = {"master.is_coordinated": True}
PLAIN = COORDINATED | {"master.plain_request_ms": NOW_MS}
"""A SENTINEL FAILOVER without an option, after which the master has answered."""
UNANSWERED = PLAIN | {"master.link.last_pong_ms": NOW_MS - 1}
REFUSING = {"master.link.refused_since_ms": NOW_MS}
PROMOTION = ["2: SLAVEOF NO ONE", "2: INFO", "+failover-state-wait-promotion"]


def step(bench: RuleHarness, *facts: Facts) -> list[str]:
    given(bench, *facts)
    failover.advance(bench.ctx, bench.master)
    return bench.take()


def history(*offsets: tuple[str, int]) -> ReplicationHistory:
    spans = tuple(Span.exactly(*each) for each in offsets)
    return ReplicationHistory(spans[0], spans)


# Start and end


@pytest.mark.parametrize(
    ("facts", "is_forced", "must_coordinate", "is_coordinated", "plain_request_ms"),
    [
        ({}, False, False, False, None),
        ({}, True, False, True, NOW_MS),
        ({}, True, True, True, None),
        (LIKE_REDIS, True, False, False, None),
        (LIKE_REDIS, True, True, True, None),
    ],
    ids=rows,
)
def test_sentinel_failover_begins_in_a_new_epoch_and_is_coordinated_only_on_request(
    facts: Facts, is_forced: bool, must_coordinate: bool, is_coordinated: bool, plain_request_ms
) -> None:
    bench = RuleHarness()
    master = bench.master
    given(bench, facts, {"ctx.state.current_epoch": 7, "master.flags": Flag.S_DOWN})

    failover.start(bench.ctx, master, is_forced=is_forced, must_coordinate=must_coordinate)

    assert bench.take() == ["SaveConfig", "+new-epoch", "+try-failover", "2: INFO", "3: INFO"]
    assert master.flags == Flag.S_DOWN | Flag.FAILOVER_IN_PROGRESS | is_forced * Flag.FORCE_FAILOVER
    assert (master.failover_epoch, master.failover_state, master.failover_state_ms) == (8, State.WAIT_START, NOW_MS)
    assert master.failover_start_ms == NOW_MS + DELAY_MS
    assert (master.is_coordinated, master.plain_request_ms) == (is_coordinated, plain_request_ms)


@pytest.mark.parametrize(
    ("facts", "starts"),
    [
        ({}, True),
        ({"master.flags": Flag.S_DOWN}, False),
        ({"master.flags": Flag.O_DOWN | Flag.FAILOVER_IN_PROGRESS}, False),
        ({"ctx.state.forgotten_epoch": None}, False),
        ({"master.failover_start_ms": NOW_MS - 2 * TIMEOUT_MS + 1}, False),
        ({"master.failover_start_ms": NOW_MS - 2 * TIMEOUT_MS}, True),
        ({"master.failover_start_ms": 1}, True),
    ],
    ids=rows,
)
def test_sentinel_failover_starts_for_odown_unless_an_attempt_is_recent(facts: Facts, starts: bool) -> None:
    bench = RuleHarness()
    given(bench, {"master.flags": Flag.O_DOWN}, facts)

    assert failover.start_if_needed(bench.ctx, bench.master) is starts
    assert (bench.master.failover_state is State.WAIT_START) is starts
    assert not (bench.master.flags & Flag.FORCE_FAILOVER or bench.master.is_coordinated)


def test_delay_of_a_sentinel_failover_is_logged_once_for_each_attempt() -> None:
    bench = RuleHarness()
    bench.master.flags = Flag.O_DOWN
    for age_ms in (300, 300, 100, 200):
        bench.master.failover_start_ms = NOW_MS - age_ms
        failover.start_if_needed(bench.ctx, bench.master)

    assert [2 * TIMEOUT_MS - delay.wait_ms for delay in bench.ctx.take()] == [300, 100, 200]


@pytest.mark.parametrize("state", State)
def test_tilt_ends_an_old_sentinel_failover_unless_a_replica_was_told_to_take_over(state: State) -> None:
    reason = "not-elected" if state is State.WAIT_START else "slave-timeout"
    for age_ms in (9999, 10_000, 10_001):
        bench = RuleHarness().in_state(state, age_ms=age_ms)

        failover.abort_if_outdated(bench.ctx, bench.master)

        ends = age_ms > 10_000 and State.NONE < state < State.WAIT_PROMOTION
        assert bench.take() == [f"-failover-abort-{reason}"] * ends


@pytest.mark.parametrize(("facts", "start_ms"), [({}, NOW_MS - 20_000), (PLAIN, None)], ids=rows)
def test_aborted_sentinel_failover_leaves_only_the_delay_of_an_election(facts: Facts, start_ms) -> None:
    bench = RuleHarness().in_state(State.SEND_SLAVEOF_NOONE, Flag.S_DOWN | Flag.FORCE_FAILOVER, age_ms=20_000)
    master = bench.master
    given(bench, facts, {"b.flags": Flag.PROMOTED | Flag.S_DOWN})

    failover.abort_if_outdated(bench.ctx, master)

    assert (master.flags, bench.b.flags, master.failover_state) == (Flag.S_DOWN, Flag.S_DOWN, State.NONE)
    assert (master.promoted, master.is_coordinated, master.plain_request_ms) == (None, False, None)
    assert master.failover_start_ms == start_ms


# The election


@pytest.mark.parametrize(
    ("flags", "age_ms", "facts", "state"),
    [
        (0, 10_000, {}, State.WAIT_START),
        (0, 9999, {}, State.WAIT_START),
        (0, 10_001, {}, State.NONE),
        (0, 501, {"master.failover_timeout_ms": 500}, State.NONE),
        (Flag.FORCE_FAILOVER, 10_001, {}, State.SELECT_SLAVE),
    ],
    ids=rows,
)
def test_sentinel_without_votes_gives_up_at_the_election_timeout_unless_an_operator_forces_the_failover(
    flags: int, age_ms: int, facts: Facts, state: State
) -> None:
    bench = RuleHarness(sentinels=2).in_state(State.WAIT_START, flags, age_ms=age_ms)

    effects = step(bench, LIKE_REDIS, facts, {"ctx.state.current_epoch": EPOCH + 2})

    assert (bench.master.failover_state, bench.master.failover_epoch) == (state, EPOCH if flags else EPOCH + 2)
    assert ("-failover-abort-not-elected" in effects) is (state is State.NONE)


@pytest.mark.parametrize("winner", ["a", "x"])
def test_sentinel_does_not_fail_over_if_another_is_elected(winner: str) -> None:
    bench = RuleHarness(sentinels=2).in_state(State.WAIT_START, Flag.S_DOWN)
    given(bench.others[0], {"leader": winner, "leader_epoch": EPOCH})

    assert "+elected-leader" not in step(bench)


def test_elected_sentinel_takes_all_steps_up_to_the_promotion_at_once() -> None:
    effects = step(RuleHarness().in_state(State.WAIT_START, Flag.S_DOWN))

    assert effects[2:] == [
        *("+elected-leader", "+failover-state-select-slave", "+selected-slave", "+failover-state-send-slaveof-noone"),
        *PROMOTION,
    ]


def test_simulate_failure_crashes_a_sentinel_after_its_election_or_the_promotion() -> None:
    bench = RuleHarness().in_state(State.WAIT_START, Flag.S_DOWN)
    assert step(bench, {"ctx.state.crashes_after_election": True})[-2:] == ["+elected-leader", "Crash"]

    bench.ctx.state.crashes_after_promotion = True
    failover.promotion_seen(bench.ctx, bench.master, bench.b)
    assert bench.take()[-2:] == ["+promoted-slave", "Crash"]


@pytest.mark.parametrize("late_ms", [0, 1])
def test_sentinel_asks_for_votes_in_a_new_epoch_a_random_time_after_split_votes(late_ms: int) -> None:
    bench = RuleHarness(sentinels=2).in_state(State.WAIT_START, Flag.S_DOWN)
    master = bench.master
    given(bench, {"ctx.state.current_epoch": 7, "master.leader": "me", "master.leader_epoch": 7})
    assert (step(bench, {"master.next_election_ms": 1}), master.next_election_ms) == ([], None)
    for other in bench.others:
        other.leader, other.leader_epoch = other.name, 7

    assert step(bench) == step(bench, {"ctx.now_ms": NOW_MS + DELAY_MS - 1}) == []
    effects = step(bench, {"ctx.now_ms": NOW_MS + DELAY_MS + late_ms})

    assert effects[-2:] == [f"{port}: SENTINEL is-master-down-by-addr 10.0.0.1 1 8 me" for port in (10, 11)]
    assert (master.leader, master.leader_epoch, master.next_election_ms) == ("me", 8, None)


# The choice of a replica


@pytest.mark.parametrize(
    ("facts", "path", "limit", "beyond"),
    [
        ({}, "b.link.last_available_ms", NOW_MS - 5000, -1),
        ({}, "b.info_refresh_ms", NOW_MS - 30_000, -1),
        (DOWN, "b.info_refresh_ms", NOW_MS - 5000, -1),
        ({}, "b.source_down_ms", 10 * DOWN_AFTER_MS, 1),
        (DOWN, "b.source_down_ms", 10 * DOWN_AFTER_MS + 300, 1),
        ({}, "b.priority", 1, -1),
    ],
    ids=rows,
)
def test_sentinel_promotes_no_replica_beyond_a_limit(facts: Facts, path: str, limit: int, beyond: int) -> None:
    bench = RuleHarness()
    for value, chosen in ((limit, bench.b), (limit + beyond, bench.c)):
        given(bench, facts, {path: value})
        assert failover.select_replica(bench.ctx, bench.master, is_manual=True) is chosen


@pytest.mark.parametrize(
    ("facts", "automatic", "manual"),
    [
        ({}, "b", "b"),
        ({"b.flags": Flag.S_DOWN}, "c", "c"),
        ({"b.link.pubsub": None}, "c", "c"),
        ({"b.source_link_is_up": False}, "b", "b"),
        ({"c.priority": 99, "b.offset": 9}, "c", "c"),
        ({"c.offset": 9, "b.offset": 8, "b.persistence_level": 1}, "c", "c"),
        ({"c.persistence_level": 1}, "c", "c"),
        ({"b.persistence_level": SAVES_NOTHING}, "c", "c"),
        ({"b.run_id": None}, "c", "c"),
        ({"b.run_id": "Z"}, "c", "c"),
        ({"b.has_missed_command": True, "c.priority": 0}, None, None),
        (DOWN | {"b.has_missed_command": True, "c.priority": 0}, "b", "b"),
        (DOWN | {"b.has_missed_command": True, "b.priority": 1}, "c", "c"),
        (DOWN | {"b.is_without_data": True}, "c", "c"),
        (DOWN | {"b.is_without_data": True, "c.flags": Flag.S_DOWN}, None, "b"),
        (EMPTY, None, None),
        (EMPTY | {"master.link.lost_ms": NOW_MS}, None, "b"),
        (EMPTY | GONE, None, "b"),
        (EMPTY | CACHE, None, None),
        (EMPTY | GONE | CACHE, "b", "b"),
        (EMPTY | GONE | CACHE | {"master.s_down_since_ms": 1}, "b", "b"),
        (EMPTY | GONE | CACHE | {"master.s_down_since_ms": NOW_MS - TIMEOUT_MS + 1}, None, "b"),
        (EMPTY | GONE | {"master.reports_master": False}, "b", "b"),
    ],
    ids=rows,
)
def test_sentinel_promotes_the_best_replica_and_an_empty_one_only_if_no_data_can_return(
    facts: Facts, automatic: str | None, manual: str | None
) -> None:
    bench = RuleHarness()
    given(bench, facts)

    chosen = [failover.select_replica(bench.ctx, bench.master, is_manual=is_manual) for is_manual in (False, True)]

    assert chosen == [name and getattr(bench, name) for name in (automatic, manual)]


@pytest.mark.parametrize(("priority", "port"), [(100, 4), (101, 3)])
def test_sentinel_prefers_a_replica_of_equal_priority_that_is_provably_ahead(priority: int, port: int) -> None:
    bench = RuleHarness()
    given(bench, {"b.offset": 900, "b.history": history(("old", 900))})
    given(bench, {"c.offset": 50, "c.history": history(("new", 50), ("old", 900))})
    given(bench.replica(4), {"priority": priority, "history": history(("newer", 0), ("new", 60), ("old", 900))})
    given(bench.replica(5), {"history": bench.c.history})

    assert failover.select_replica(bench.ctx, bench.master, is_manual=True).address.port == port


@pytest.mark.parametrize(
    ("facts", "port", "is_coordinated"),
    [
        ({}, 2, True),
        ({"b.source_link_is_up": False}, 3, True),
        ({"b.online_host": ""}, 3, True),
        ({"b.online_host": "", "b.is_listed": False}, 2, False),
        ({"b.source_link_is_up": False, "master.plain_request_ms": NOW_MS - 1}, 3, True),
        ({"b.source_link_is_up": False, "master.is_loading": True}, 2, True),
        ({"b.source_link_is_up": False, "master.reports_master": False}, 2, False),
        ({"b.source_link_is_up": False, "master.link.last_available_ms": NOW_MS - 1}, 2, True),
        ({"b.source_link_is_up": False, "master.info_refresh_ms": None} | REFUSING, 2, False),
        ({"b.source_link_is_up": False, "master.plain_request_ms": None}, 2, True),
    ],
    ids=rows,
)
def test_manual_sentinel_failover_of_a_serving_master_is_coordinated_with_a_linked_replica(
    facts: Facts, port: int, is_coordinated: bool
) -> None:
    bench = RuleHarness().in_state(State.SELECT_SLAVE, Flag.FORCE_FAILOVER)

    step(bench, LIKE_REDIS, PLAIN, facts)

    promoted = bench.master.promoted
    assert (promoted.address.port, promoted.flags, bench.master.is_coordinated) == (port, Flag.PROMOTED, is_coordinated)


@pytest.mark.parametrize(
    ("facts", "asks", "waits"),
    [
        (PLAIN, False, False),
        (UNANSWERED, True, True),
        (UNANSWERED | {"master.info_is_pending": True}, False, True),
        (UNANSWERED | {"master.link.last_ping_ms": NOW_MS}, False, True),
        (UNANSWERED | {"master.link.last_ping_ms": NOW_MS - 1}, True, True),
        (UNANSWERED | {"ctx.now_ms": NOW_MS + 1999}, True, True),
        (UNANSWERED | {"ctx.now_ms": NOW_MS + 2000}, True, False),
        (UNANSWERED | {"ctx.now_ms": NOW_MS + 2001}, True, False),
        (UNANSWERED | REFUSING, False, False),
        (
            UNANSWERED | DOWN | {"master.flags": Flag.S_DOWN | Flag.FORCE_FAILOVER | Flag.FAILOVER_IN_PROGRESS},
            False,
            False,
        ),
        (PLAIN | {"ctx.now_ms": NOW_MS + 100}, False, False),
        (PLAIN | {"ctx.now_ms": NOW_MS + 101}, True, False),
        ({"b.info_is_pending": True, "ctx.now_ms": NOW_MS + 99}, False, True),
        ({"b.info_is_pending": True, "ctx.now_ms": NOW_MS + 100}, False, False),
        ({"b.info_is_pending": True, "ctx.now_ms": NOW_MS + 101}, False, False),
        ({"b.info_is_pending": True, "b.flags": Flag.S_DOWN}, False, False),
    ],
    ids=rows,
)
def test_choice_of_a_replica_waits_briefly_for_the_answers_of_the_servers(
    facts: Facts, asks: bool, waits: bool
) -> None:
    bench = RuleHarness().in_state(State.SELECT_SLAVE, Flag.FORCE_FAILOVER)

    effects = step(bench, LIKE_REDIS, facts)

    assert [text for text in effects if text.startswith("1:")] == ["1: PING", "1: INFO"] * asks
    assert bench.master.failover_state is (State.SELECT_SLAVE if waits else State.SEND_SLAVEOF_NOONE)


STALE = {"b.info_refresh_ms": 1, "c.priority": 0}
RETRY_MS = -TIMEOUT_MS


@pytest.mark.parametrize(
    ("age_ms", "facts", "state", "start_shift_ms"),
    [
        (200, {"master.flags": Flag.FAILOVER_IN_PROGRESS}, State.NONE, 0),
        (4999, STALE, State.SELECT_SLAVE, 0),
        (5000, STALE, State.NONE, RETRY_MS),
        (5001, STALE, State.NONE, RETRY_MS),
        (TIMEOUT_MS, STALE, State.NONE, 0),
        (200, STALE | {"b.flags": Flag.S_DOWN}, State.NONE, RETRY_MS),
        (200, STALE | LIKE_REDIS, State.NONE, 0),
        (200, STALE | LIKE_REDIS | {"b.info_is_pending": True}, State.SELECT_SLAVE, 0),
        (200, STALE | LIKE_REDIS | {"b.info_is_pending": True, "b.link.commands.has_info": False}, State.NONE, 0),
        (200, STALE | LIKE_REDIS | {"b.info_is_pending": True, "b.flags": Flag.S_DOWN}, State.NONE, 0),
        (200, EMPTY | LIKE_REDIS, State.SELECT_SLAVE, 0),
        (200, {"b.source_link_up_ms": NOW_MS - 199}, State.SELECT_SLAVE, 0),
        (200, {"b.source_link_up_ms": NOW_MS - 200}, State.WAIT_PROMOTION, 0),
        (5000, {"b.source_link_up_ms": NOW_MS}, State.WAIT_PROMOTION, 0),
    ],
    ids=rows,
)
def test_automatic_sentinel_failover_waits_five_seconds_for_a_good_replica_or_a_returning_master(
    age_ms: int, facts: Facts, state: State, start_shift_ms: int
) -> None:
    bench = RuleHarness().in_state(State.SELECT_SLAVE, Flag.S_DOWN, age_ms=age_ms)

    assert ("-failover-abort-no-good-slave" in step(bench, facts)) is (state is State.NONE)
    assert (bench.master.failover_state, bench.master.failover_start_ms) == (state, NOW_MS - age_ms + start_shift_ms)


@pytest.mark.parametrize(
    ("flags", "facts", "warning"),
    [
        (Flag.S_DOWN, {}, None),
        (Flag.S_DOWN, STALE, None),
        (Flag.S_DOWN, EMPTY, "SENTINEL FAILOVER promotes an empty replica"),
        (Flag.S_DOWN, EMPTY | CACHE, None),
        (Flag.FORCE_FAILOVER, EMPTY, None),
        (Flag.S_DOWN | Flag.FORCE_FAILOVER, EMPTY, "Promoting 10.0.0.2:2 without data"),
        (Flag.S_DOWN, {"b.has_missed_command": True, "c.priority": 0}, "10.0.0.2:2 lacks a write"),
    ],
    ids=rows,
)
def test_sentinel_warns_if_a_promotion_loses_data_or_would_do_so(flags: int, facts: Facts, warning: str | None) -> None:
    effects = step(RuleHarness().in_state(State.SELECT_SLAVE, flags, age_ms=5000), facts)

    lines = [text for text in effects if text[0].isalpha()]
    assert [warning in line for line in lines] == ([True] if warning else [])


@pytest.mark.parametrize(
    ("sources", "is_freed"),
    [((2, 1, 1), True), ((2, 3, 1), True), ((2, 3, 2), False), ((9, 1, 1), False), ((2, 0, 1), False)],
)
def test_master_that_follows_its_own_replica_is_made_a_master_again(sources: tuple[int, ...], is_freed: bool) -> None:
    bench = RuleHarness().in_state(State.SELECT_SLAVE, Flag.S_DOWN)
    for server, port in zip((bench.master, bench.b, bench.c), sources, strict=True):
        server.reports_master, server.source_host, server.source_port = not port, f"10.0.0.{port or 1}", port or 1

    assert ("1: SLAVEOF NO ONE" in step(bench, {"b.priority": 0, "c.priority": 0})) is is_freed


@pytest.mark.parametrize(
    ("facts", "promotions"),
    [
        ({}, ["1: SLAVEOF NO ONE"]),
        (CACHE, ["1: SLAVEOF NO ONE"]),
        ({"master.link.last_available_ms": NOW_MS - TIMEOUT_MS}, ["1: SLAVEOF NO ONE"]),
        (CACHE | {"master.link.last_available_ms": NOW_MS - TIMEOUT_MS}, ["2: SLAVEOF NO ONE"]),
        ({"b.reports_master": True}, ["2: SLAVEOF NO ONE"]),
    ],
    ids=rows,
)
def test_master_that_follows_its_own_empty_replica_keeps_its_data(facts: Facts, promotions: list[str]) -> None:
    bench = RuleHarness().in_state(State.SELECT_SLAVE, Flag.S_DOWN, age_ms=5000)
    for server, port in ((bench.master, 2), (bench.b, 1), (bench.c, 1)):
        server.reports_master, server.source_host, server.source_port = False, f"10.0.0.{port}", port

    effects = step(bench, EMPTY, {"master.s_down_since_ms": NOW_MS - TIMEOUT_MS}, facts)

    assert [effect for effect in effects if effect.endswith("SLAVEOF NO ONE")] == promotions


@pytest.mark.parametrize(
    ("facts", "automatic"),
    [
        ({}, None),
        ({"b.history": history(("old", 900))}, "b"),
        ({"b.history": history(("new", 950), ("old", 900))}, "b"),
        ({"b.history": ReplicationHistory()}, "b"),
        ({"master.link.last_available_ms": NOW_MS - TIMEOUT_MS}, "b"),
        ({"master.source_port": 9}, "b"),
    ],
    ids=rows,
)
def test_replica_does_not_replace_a_running_master_that_follows_it_and_is_ahead(
    facts: Facts, automatic: str | None
) -> None:
    bench = RuleHarness()
    for server, port, offset in ((bench.master, 2, 900), (bench.b, 1, 500)):
        server.reports_master, server.source_host, server.source_port = False, f"10.0.0.{port}", port
        server.history = history(("old", offset))
    given(bench, DOWN, facts)

    chosen = [failover.select_replica(bench.ctx, bench.master, is_manual=is_manual) for is_manual in (False, True)]

    assert chosen == [automatic and bench.b, bench.b]


@pytest.mark.parametrize(
    ("facts", "promotions"),
    [
        ({}, []),
        ({"b.history": ReplicationHistory()}, []),
        ({"b.history": history(("old", 900))}, ["1: SLAVEOF NO ONE"]),
        ({"b.is_without_data": True}, ["1: SLAVEOF NO ONE"]),
        ({"b.priority": 0}, ["1: SLAVEOF NO ONE"]),
        ({"c.priority": 100}, []),  # C has even less than the master.
    ],
    ids=rows,
)
def test_master_does_not_resume_if_its_unreachable_source_may_be_ahead(facts: Facts, promotions: list[str]) -> None:
    bench = RuleHarness().in_state(State.SELECT_SLAVE, Flag.S_DOWN, age_ms=5000)
    for server, port, offset in ((bench.master, 2, 900), (bench.b, 1, 950), (bench.c, 1, 500)):
        server.reports_master, server.source_host, server.source_port = False, f"10.0.0.{port}", port
        server.history = history(("old", offset))

    effects = step(bench, {"b.link.last_available_ms": NOW_MS - TIMEOUT_MS, "c.priority": 0}, facts)

    assert [effect for effect in effects if effect.endswith("SLAVEOF NO ONE")] == promotions


@pytest.mark.parametrize(("line", "is_known"), [("", True), ("replica_failed_command:set", False)])
def test_history_of_a_master_that_has_missed_a_command_proves_nothing(line: str, is_known: bool) -> None:
    bench, span = RuleHarness(), f"{'a' * 40}:900:900"

    info.receive(bench.ctx, bench.master, f"role:slave\r\nreplica_history:{span} {span}\r\n{line}\r\n".encode())

    assert (bench.master.history.position is not None) is is_known


@pytest.mark.parametrize(("age_ms", "is_replaced"), [(0, False), (999, False), (1000, True)])
def test_sentinel_does_not_replace_a_master_that_has_just_got_its_role_back(age_ms: int, is_replaced: bool) -> None:
    bench = RuleHarness().in_state(State.SELECT_SLAVE, Flag.S_DOWN, age_ms=5000)

    given(bench.master, {"source_host": "10.0.0.2", "s_down_since_ms": NOW_MS - 5000})

    effects = step(bench, {"master.role_reported_ms": NOW_MS - age_ms})

    assert ("2: SLAVEOF NO ONE" in effects) is is_replaced


# The promotion


def handover(timeout_ms: int = DOWN_AFTER_MS // 2, host: str = "host2") -> list[str]:
    return [f"1: FAILOVER TO {host} 2 TIMEOUT {timeout_ms}", "+failover-state-wait-promotion"]


@pytest.mark.parametrize(
    ("age_ms", "facts", "effects"),
    [
        (0, {}, PROMOTION),
        (0, {"master.link.commands": None}, PROMOTION),
        (0, PLAIN, handover()),
        (0, PLAIN | REFUSING, PROMOTION),
        (0, COORDINATED | REFUSING, handover()),
        (0, PLAIN | {"b.online_host": ""}, handover(host="10.0.0.2")),
        (0, PLAIN | {"master.down_after_ms": 100}, handover(2000)),
        (0, PLAIN | {"master.down_after_ms": 30_000}, handover(10_000)),
        (0, PLAIN | {"master.failover_timeout_ms": 900}, handover(900)),
        (0, PLAIN | {"master.link.commands": None}, []),
        (TIMEOUT_MS, {"b.link.commands": None}, []),
        (TIMEOUT_MS + 1, {"b.link.commands": None}, ["-failover-abort-slave-timeout"]),
    ],
    ids=rows,
)
def test_sentinel_sends_failover_to_a_master_that_can_take_part_and_otherwise_promotes_the_replica(
    age_ms: int, facts: Facts, effects: list[str]
) -> None:
    bench = RuleHarness().in_state(State.SEND_SLAVEOF_NOONE, age_ms=age_ms)

    assert step(bench, LIKE_REDIS, facts) == effects
    assert (bench.master.failover_state is State.WAIT_PROMOTION) is (len(effects) > 1)


@pytest.mark.parametrize(
    ("facts", "reply", "effects"),
    [
        (PLAIN, "OK", []),
        ({}, Exception("NOPERM"), []),
        (PLAIN | {"master.failover_state": State.RECONF_SLAVES}, Exception("NOPERM"), []),
        (PLAIN | {"master.failover_state": State.SELECT_SLAVE}, Exception("NOPERM"), []),
        (PLAIN, Exception("NOPERM"), PROMOTION),
        (PLAIN, Exception("ERR FAILOVER target is not online"), ["-failover-abort-master-refused"]),
        (COORDINATED, Exception("NOPERM"), ["-failover-abort-master-refused"]),
    ],
    ids=rows,
)
def test_refused_handover_ends_a_sentinel_failover_unless_the_master_lacks_the_command(facts, reply, effects) -> None:
    bench = RuleHarness().in_state(State.WAIT_PROMOTION)
    given(bench, facts)

    failover.handover_answered(bench.ctx, bench.master, reply)

    assert bench.take() == (effects and [f"The master refuses to hand over: {reply}", *effects])


@pytest.mark.parametrize(
    ("age_ms", "facts", "effects"),
    [
        (TIMEOUT_MS, {"b.info_refresh_ms": 1}, []),
        (TIMEOUT_MS + 1, {}, ["-failover-abort-slave-timeout"]),
        (5500, PLAIN, []),
        (5501, PLAIN, ["1: FAILOVER ABORT", "-failover-abort-slave-timeout"]),
        (0, PLAIN | REFUSING, PROMOTION),
        (0, PLAIN | REFUSING | {"master.is_coordinated": False}, []),
        (0, COORDINATED | REFUSING, []),
        (0, PLAIN | {"b.info_refresh_ms": NOW_MS - 39}, []),
        (0, PLAIN | {"b.info_refresh_ms": NOW_MS - 40}, ["2: INFO"]),
        (0, PLAIN | {"b.info_refresh_ms": 1}, ["2: INFO"]),
        (0, PLAIN | {"b.info_refresh_ms": 1, "b.info_is_pending": True}, []),
    ],
    ids=rows,
)
def test_sentinel_awaits_the_promotion_until_its_timeout(age_ms: int, facts: Facts, effects: list[str]) -> None:
    assert step(RuleHarness().in_state(State.WAIT_PROMOTION, age_ms=age_ms), facts) == effects


@pytest.mark.parametrize(
    ("facts", "commands"),
    [
        ({}, []),
        ({"master.plain_request_ms": NOW_MS}, ["1: SLAVEOF 10.0.0.2 2"]),
        (COORDINATED, ["2: SLAVEOF NO ONE", "1: SLAVEOF 10.0.0.2 2"]),
    ],
    ids=rows,
)
def test_promotion_is_saved_and_announced_and_a_master_that_answers_is_demoted_at_once(facts: Facts, commands) -> None:
    bench = RuleHarness().in_state(State.WAIT_PROMOTION)
    given(bench, facts)

    failover.promotion_seen(bench.ctx, bench.master, bench.b)

    hellos = ["1: PUBLISH", "2: PUBLISH", "3: PUBLISH"]
    assert bench.take() == ["SaveConfig", "+promoted-slave", "+failover-state-reconf-slaves", *commands, *hellos]
    assert (bench.master.config_epoch, bench.master.failover_state) == (EPOCH, State.RECONF_SLAVES)


# The other replicas


def told(port: int, event: str = "+slave-reconf-sent") -> list[str]:
    return [f"{port}: SLAVEOF 10.0.0.2 2", event]


SENT = {"c.flags": Flag.RECONF_SENT, "c.reconf_sent_ms": NOW_MS - 10_000}
TIMED_OUT = ["+failover-end-for-timeout", "+failover-end"]
LATE = "+slave-reconf-sent-be"


@pytest.mark.parametrize(
    ("age_ms", "facts", "effects"),
    [
        (0, {}, told(3)),
        (0, {"master.parallel_syncs": 2}, told(3) + told(4)),
        (0, SENT, []),
        (0, SENT | {"c.reconf_sent_ms": NOW_MS}, []),
        (0, SENT | {"master.parallel_syncs": 2}, told(4)),
        (0, SENT | {"c.reconf_sent_ms": NOW_MS - 10_001}, ["-slave-reconf-sent-timeout", *told(4)]),
        (0, {"c.flags": Flag.RECONF_INPROG}, []),
        (0, {"c.flags": Flag.RECONF_INPROG, "master.parallel_syncs": 0}, []),
        (0, {"c.flags": Flag.RECONF_DONE}, told(4)),
        (0, {"c.link.pubsub": None}, told(4)),
        (0, {"c.link.commands.has_info": False}, told(4)),
        (0, {"c.run_id": "id2"}, told(4)),
        (0, {"c.run_id": "id1"}, told(3)),
        (0, {"c.run_id": None, "b.run_id": None}, told(3)),
        (0, {"c.flags": Flag.RECONF_DONE, "d.flags": Flag.RECONF_DONE}, ["+failover-end"]),
        (0, {"c.flags": Flag.RECONF_DONE, "d.flags": Flag.S_DOWN, "d.link.commands": None}, ["+failover-end"]),
        (TIMEOUT_MS, SENT, []),
        (TIMEOUT_MS + 1, SENT, TIMED_OUT + told(4, LATE)),
        (TIMEOUT_MS + 1, SENT | {"d.flags": Flag.RECONF_DONE}, TIMED_OUT),
        (TIMEOUT_MS + 1, SENT | {"d.run_id": "id2"}, TIMED_OUT),
        (TIMEOUT_MS + 1, SENT | {"b.flags": Flag.PROMOTED | Flag.S_DOWN}, []),
    ],
    ids=rows,
)
def test_parallel_syncs_replicas_at_a_time_are_told_to_follow_until_all_do_or_the_failover_times_out(
    age_ms: int, facts: Facts, effects: list[str]
) -> None:
    bench = RuleHarness().in_state(State.RECONF_SLAVES, age_ms=age_ms)
    bench.d = bench.replica(4)

    assert step(bench, facts) == effects
    assert (bench.master.failover_state is State.UPDATE_CONFIG) is ("+failover-end" in effects)
    assert step(bench) == []


def test_finished_sentinel_failover_monitors_the_promoted_replica() -> None:
    bench = RuleHarness().in_state(State.UPDATE_CONFIG)

    failover.finish(bench.ctx, bench.master)

    assert "+switch-master" in bench.take() and bench.master.address == bench.b.address
