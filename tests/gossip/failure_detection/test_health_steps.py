"""Single rules of the quorum check, of the cluster state and of crash detection, with their exact limits."""

from __future__ import annotations

import pytest

from cluster.gossip.effects import CloseLink
from cluster.gossip.failure_detection import health
from cluster.gossip.failure_detection.extensions import crashes, quorum_check
from cluster.gossip.nodes import ClusterHealth, Condition
from cluster.gossip.state import FOREVER_MS, NOTHING_TO_DO, Todo
from cluster.gossip.wire.messages import MessageType, Update
from tests.support.engines import START_MS, logged, node_id, of_kind, receivers
from tests.support.rule_harness import RuleHarness
from tests.support.situations import Facts, given, rows

TIMEOUT_MS, CRASH_MS = 8000, 600
OK, FAIL = ClusterHealth.OK, ClusterHealth.FAIL


class Master(RuleHarness):
    """A master that serves, with the replica ``r``, beside the masters ``a`` and ``x``, which have just answered."""

    def __init__(self) -> None:
        super().__init__(slots=[0])
        given(self.settings, {"cluster_node_timeout": TIMEOUT_MS, "cluster_crash_timeout": CRASH_MS})
        self.settings.cluster_require_full_coverage = False
        self.a, self.x = self.peer("a", slots=[1], epoch=1), self.peer("x", slots=[2], epoch=2)
        self.r, self.clock = self.peer("r", of=self.myself), self.state.health_clock
        self.be_ok()

    def pinged(self) -> str:
        return "".join(sorted(node.node_id[0] for node in receivers(self.take(), MessageType.PING)))


def test_quorum_check_pings_the_next_master_then_all_and_stops_the_master_a_node_timeout_later() -> None:
    bench = Master()
    check, all_due_ms = quorum_check.QuorumCheck(bench.ctx), START_MS + TIMEOUT_MS // 2 - quorum_check.TICKS_MS
    first_due_ms = all_due_ms - TIMEOUT_MS // quorum_check.HEAD_START_SHARE

    def tick_at(now_ms: int, elapsed_ms: int = 100) -> None:
        bench.wait(now_ms - bench.now_ms)
        check.tick(elapsed_ms)

    for now_ms, pinged, next_ms in (
        (first_due_ms - 1, "", first_due_ms),
        (first_due_ms, "x", all_due_ms),
        (all_due_ms - 1, "", all_due_ms),
        (all_due_ms, "a", all_due_ms),
    ):
        tick_at(now_ms)
        assert (bench.pinged(), check.next_tick_ms) == (pinged, next_ms)

    tick_at(all_due_ms + TIMEOUT_MS // 2)
    assert not bench.take()
    tick_at(all_due_ms + TIMEOUT_MS)
    tick_at(all_due_ms + TIMEOUT_MS + 1, quorum_check.LATE_TICK_MS_MIN + 1)
    assert not bench.clock.unanswered_since_ms and len(of_kind(bench.take(), CloseLink)) == 2
    for _ in range(2):
        tick_at(all_due_ms + TIMEOUT_MS + 1, quorum_check.LATE_TICK_MS_MIN)
    assert bench.clock.unanswered_since_ms == all_due_ms + 1 and len(logged(bench.take())) == 1
    assert bench.state.todo & Todo.UPDATE_STATE

    voters = [bench.myself, bench.a, bench.x]
    for answered_ms, has_quorum in ((all_due_ms, False), (all_due_ms + 1, True), (0, True)):
        bench.a.reverse_answered_ms = answered_ms
        assert quorum_check.has_quorum(bench.ctx, voters) is has_quorum

    bench.clock.unanswered_since_ms = bench.now_ms
    assert quorum_check.has_quorum(bench.ctx, [bench.a, bench.x])  # Only a master with slots needs the answers.

    bench.state.assign_slots(bench.myself.slot_bits, bench.a)
    check.tick(100)
    assert check.next_tick_ms == FOREVER_MS


@pytest.mark.parametrize(
    ("facts", "witness"),
    [
        ({"x.link": None}, "a"),
        ({"x.refused_since_ms": 1}, "a"),
        ({"x.ping_sent_ms": START_MS + 3300 - TIMEOUT_MS // 4}, ""),
        ({"x.ping_sent_ms": START_MS + 3299 - TIMEOUT_MS // 4}, "a"),
    ],
    ids=rows,
)
def test_quorum_check_passes_over_a_master_that_seems_to_have_failed(facts: Facts, witness: str) -> None:
    bench = Master()
    given(bench, facts)
    bench.wait(3300)

    quorum_check.QuorumCheck(bench.ctx).tick(100)

    assert bench.pinged() == witness


@pytest.mark.parametrize(
    ("facts", "asked"),
    [
        ({"a.refused_since_ms": 1}, ""),
        ({"a.refused_since_ms": 1, "x.unconfirmed_ms": 1}, "ax"),
        ({"clock.evidence_since_ms": 5}, "ax"),
        ({"clock.evidence_since_ms": 5, "a.answered_link_created_ms": 5}, ""),
    ],
    ids=rows,
)
def test_reverse_pings_leave_early_if_the_majority_is_in_doubt(facts: Facts, asked: str, monkeypatch) -> None:
    bench, letters = Master(), []
    for name in ("send", "send_if_overdue"):
        monkeypatch.setattr(quorum_check.reverse_pings, name, lambda _ctx, node: letters.append(node.node_id[0]))
    given(bench, facts)

    quorum_check.QuorumCheck(bench.ctx).tick(100)

    assert "".join(sorted(letters)) == asked


def test_stop_of_a_refused_master_is_scheduled_from_the_refusal_that_costs_the_majority_and_can_be_cancelled() -> None:
    bench = Master()
    given(bench, {"a.refused_since_ms": START_MS - 50, "x.refused_since_ms": START_MS, "clock.last_alive_ms": START_MS})
    for refused_ms, stop_ms in ((START_MS, START_MS + CRASH_MS), (0, FOREVER_MS), (START_MS, START_MS + CRASH_MS)):
        bench.x.refused_since_ms = refused_ms
        health.stop_if_refused(bench.ctx)
        assert bench.clock.stop_ms == stop_ms
    bench.a.link = bench.x.link = None

    for step_ms, state in ((CRASH_MS - 1, OK), (1, FAIL)):
        bench.wait(step_ms)
        health.keep_alive(bench.ctx)
        assert bench.state.health is state
    assert "has refused connections" in logged(bench.take())[0] and bench.clock.evidence_since_ms == bench.now_ms


def test_unknown_successor_is_logged_at_the_first_report_and_counts_while_it_is_repeated() -> None:
    bench = Master()
    update = Update(config_epoch=9, node_id=node_id("u"), slots=b"\1")
    for sender, lines in ((bench.a, 1), (bench.x, 0)):
        health.note_unknown_owner(bench.ctx, sender, update)
        assert len(logged(bench.take())) == lines and bench.state.todo & Todo.UPDATE_STATE

    for delay_ms, reports in ((health.EVIDENCE_DELAY_MS, 2), (health.EVIDENCE_DELAY_MS + 1, 1)):
        bench.a.answered_ms = START_MS + delay_ms
        health.update_health(bench.ctx)
        assert len(bench.clock.unknown_owners) == reports and bench.state.health is FAIL


@pytest.mark.parametrize(("outbid_age_ms", "delay_ms"), [(4999, 5000), (5000, 500)])
def test_durable_master_rejoins_after_half_a_second_unless_a_rival_has_claimed_its_slots(
    outbid_age_ms, delay_ms
) -> None:
    bench = Master()
    bench.state.durable_members = ("m", "r")
    bench.state.set_health(FAIL)
    health.note_rival_claim(bench.ctx)
    bench.wait(outbid_age_ms)

    for age_ms, state in ((delay_ms - 1, FAIL), (delay_ms, OK)):
        bench.clock.among_minority_ms = bench.now_ms - age_ms
        health.update_health(bench.ctx)
        assert bench.state.health is state
    assert bench.clock.has_been_ok and not bench.clock.may_be_suspected


def test_majority_is_heard_only_with_connections_in_both_directions() -> None:
    bench, found = Master(), []
    for facts in (
        {"a.answered_link_created_ms": 1},
        {"x.inbound_link": bench.x.link},
        {"a.inbound_link": bench.a.link},
    ):
        given(bench, facts)
        found.append(health.has_heard_majority(bench.ctx))

    assert found == [False, False, True]


def test_sign_of_life_ends_the_early_suspicion_and_the_reports_about_a_crash() -> None:
    bench = Master()
    replica = bench.peer("s", of=bench.a)
    replica.condition, bench.a.refused_since_ms = Condition.WAS_IN_SYNC, 1
    crashes.suspect_early(bench.ctx, bench.a, "reason")
    assert bench.a.is_early_suspect and bench.state.pfail_nodes == 1
    bench.state.todo = NOTHING_TO_DO

    crashes.note_sign_of_life(bench.ctx, bench.a)

    assert (bench.a.is_master, bench.a.is_pfail, bench.a.refused_since_ms) == (True, False, 0) and bench.state.todo
    assert Condition.WAS_IN_SYNC not in replica.condition


def test_replica_announces_once_that_it_withdraws_its_report_about_its_own_master() -> None:
    bench = RuleHarness()
    master, other = bench.peer("a"), bench.peer("b")
    bench.replicate(master)
    bench.state.in_sync_ms = 5

    for node, in_sync_ms, todo in ((other, 5, NOTHING_TO_DO), (master, 0, Todo.ANNOUNCE), (master, 0, NOTHING_TO_DO)):
        bench.state.todo = NOTHING_TO_DO
        crashes.withdraw_report(bench.ctx, node)
        assert (bench.state.in_sync_ms, bench.state.todo) == (in_sync_ms, todo)


@pytest.mark.parametrize("needs_refusal", [False, True])
def test_master_whose_address_vanishes_after_a_crash_is_suspected_after_two_unanswered_attempts(
    needs_refusal, monkeypatch
):
    bench = Master()
    monkeypatch.setattr(crashes, "can_be_replaced", lambda _ctx, _node: True)
    given(bench.a, {"has_hung_up": True, "has_dropped_link": True, "link.peer_ip": "", "needs_refusal": needs_refusal})
    crashes.note_end_of_link(bench.ctx, bench.a)
    assert bench.a.crashed_ms == bench.a.refused_since_ms == START_MS

    steps_ms = (CRASH_MS, 500, 100, 100, 99, 1)
    found = [bench.wait(step_ms) or crashes.review_vanished(bench.ctx, step_ms) for step_ms in steps_ms]

    assert found == [False] * 5 + [not needs_refusal] and bench.a.is_pfail is not needs_refusal
