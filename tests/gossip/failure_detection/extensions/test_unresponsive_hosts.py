"""cluster-silence-timeout: whom a node probes, and what it concludes from the results."""

from __future__ import annotations

import pytest

from cluster.gossip.failure_detection.extensions import unresponsive_hosts
from cluster.gossip.nodes import ClusterHealth, Node, NodeFlags
from cluster.gossip.state import Todo
from cluster.slots.shard_rules import DURABLE
from tests.support.engines import TIMEOUT_MS, logged
from tests.support.rule_harness import RuleHarness
from tests.support.situations import Facts, given, rows


@pytest.mark.parametrize(("elapsed_ms", "replicas", "asks"), [(100, "rs", False), (600, "rs", True), (600, "", True)])
def test_master_broadcasts_a_pong_after_it_was_stalled_for_cluster_silence_timeout(
    elapsed_ms: int, replicas: str, asks: bool
) -> None:
    bench = RuleHarness(slots=[0])
    bench.settings.cluster_silence_timeout = 600
    bench.peer("a", slots=[1], epoch=1)
    bench.peer("b", slots=[2], epoch=2)
    for letter in replicas:
        bench.peer(letter, of=bench.myself)

    unresponsive_hosts.review(bench.ctx, elapsed_ms)

    assert bool(bench.state.todo & Todo.ANNOUNCE) is asks


class Prober(RuleHarness):
    """One of three masters, or a replica of ``a``. It has chosen the nodes to probe, and their kernels answer."""

    def __init__(self, timeout_ms: int = 600, *, is_replica: bool = False) -> None:
        super().__init__(slots=[] if is_replica else [0])
        self.settings.cluster_silence_timeout = timeout_ms
        self.a, self.b = self.peer("a", slots=[1], epoch=1), self.peer("b", slots=[2], epoch=2)
        self.r = self.peer("r", of=self.a)
        if is_replica:
            self.replicate(self.a)
        self.be_ok()
        self.a.kernel_answers = self.b.kernel_answers = self.r.kernel_answers = True
        self.review(TIMEOUT_MS // 4)

    def review(self, *steps_ms: int, silent: tuple[Node, ...] = ()) -> list[bool]:
        for node in silent:
            node.kernel_answers = False
        return [self.wait(step_ms) or unresponsive_hosts.review(self.ctx, step_ms) for step_ms in steps_ms]


@pytest.fixture
def reports(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Provide the calls of the rules for crashes, each with the letter of its node. Every master can be replaced."""
    calls: list[str] = []
    for name in ("report_if_in_sync", "withdraw_report", "note_sign_of_life", "suspect_early"):
        record = lambda _ctx, node, *_reason, name=name: calls.append(f"{name} {node.node_id[0]}")  # noqa: E731
        monkeypatch.setattr(unresponsive_hosts.crashes, name, record)
    monkeypatch.setattr(unresponsive_hosts.crashes, "can_be_replaced", lambda _ctx, _node: True)
    return calls


@pytest.mark.parametrize(
    ("setting", "ordinary_ms", "durable_ms"), [(-1, 0, 1000), (0, 0, 0), (1, 500, 500), (501, 501, 501)]
)
def test_silence_timeout_is_on_by_default_only_in_a_durable_shard(
    setting: int, ordinary_ms: int, durable_ms: int
) -> None:
    bench = Prober(setting)
    assert bench.state.probed == ((bench.a, bench.b) if ordinary_ms else ())
    for members, timeout_ms in (((), ordinary_ms), (("x",), durable_ms)):
        bench.state.durable_members = members
        found = [unresponsive_hosts.is_long(bench.ctx, timeout_ms - early_ms) for early_ms in (51, 50, 0)]
        assert (unresponsive_hosts.timeout_ms(bench.ctx), found) == (
            timeout_ms,
            [False, timeout_ms > 0, timeout_ms > 0],
        )


def test_silent_master_is_suspected_after_the_timeout_in_which_stalls_of_this_node_do_not_count(reports) -> None:
    bench = Prober()

    assert bench.review(100, 400, 199, 1, silent=(bench.a,)) == [False, False, False, True]
    assert reports == ["report_if_in_sync a", "suspect_early a"] and bench.a.crashed_ms == bench.now_ms - 550
    assert bench.state.health is ClusterHealth.OK and unresponsive_hosts.is_lost(bench.ctx, bench.a)

    bench.a.flags |= NodeFlags.PFAIL
    assert bench.review(100) == [False]
    bench.a.data_received_ms = bench.now_ms
    bench.review(100)
    assert reports[2:] == ["note_sign_of_life a", "withdraw_report a"]
    assert (bench.a.unconfirmed_ms, bench.a.unresponsive_ms, bench.a.is_unreachable) == (0, 0, False)


@pytest.mark.parametrize(
    ("facts", "calls"),
    [
        ({"b.kernel_answers": None}, ["report_if_in_sync a"]),
        ({"a.refused_since_ms": 1}, ["suspect_early a"]),
        ({"a.rules": DURABLE}, ["report_if_in_sync a"]),
    ],
    ids=rows,
)
def test_silent_master_is_not_suspected_without_a_majority_or_in_a_durable_shard(reports, facts: Facts, calls) -> None:
    bench = Prober()
    given(bench, facts)

    bench.review(200, 200, 200, silent=(bench.a,))

    assert reports == calls and bench.a.is_unreachable


def test_master_that_reaches_no_majority_stops_serving_once_and_loses_no_peer(reports: list[str]) -> None:
    bench = Prober()

    bench.review(249, silent=(bench.a, bench.b))
    assert bench.a.unresponsive_ms == 249
    bench.review(1, 250)
    assert bench.a.unresponsive_ms == 0 and bench.state.health is ClusterHealth.OK
    bench.review(50, 50)

    assert bench.state.health is ClusterHealth.FAIL and not any("suspect" in call for call in reports)
    assert sum("unresponsive for cluster-silence-timeout (600 ms)" in line for line in logged(bench.take())) == 1


@pytest.mark.parametrize("is_fail", [False, True])
def test_replica_withdraws_its_report_a_second_after_the_timeout_unless_its_master_is_fail(reports, is_fail) -> None:
    bench = Prober(is_replica=True)
    bench.a.flags |= NodeFlags.FAIL * is_fail

    bench.review(*[200] * 8, silent=(bench.a,))
    assert (bench.state.probed, reports) == ((bench.a,), ["report_if_in_sync a"])
    bench.review(1)
    assert reports[1:] == ["withdraw_report a"] * (not is_fail)


def test_unreachable_node_is_probed_for_a_node_timeout_after_it_has_lost_its_slots(reports: list[str]) -> None:
    bench = Prober()
    bench.review(200, 200, 200, silent=(bench.a,))
    bench.state.assign_slots(bench.a.slot_bits, bench.b)

    bench.review(200, 199, 1)
    assert bench.state.probed == (bench.b, bench.a)
    bench.review(1)
    assert bench.state.probed == (bench.b,) and not bench.a.is_unreachable


def test_members_of_a_durable_shard_probe_each_other_and_leave_the_conclusions_to_their_election(reports) -> None:
    bench = Prober(-1)
    bench.state.durable_members = ("x",)
    assert not unresponsive_hosts.is_partitioned(bench.ctx)
    members = [bench.myself, bench.r, bench.b]
    bench.ctx.hooks.electors = lambda: members

    bench.review(100, *[250] * 4, silent=(bench.r,))

    assert bench.state.probed == (bench.r, bench.b) and bench.r.unresponsive_ms == 1000 and not reports
    assert not unresponsive_hosts.is_partitioned(bench.ctx)
    members.pop()
    assert unresponsive_hosts.is_partitioned(bench.ctx)
    bench.review(100)
    assert not unresponsive_hosts.is_lost(bench.ctx, bench.r)


def test_masters_of_a_cluster_with_only_durable_shards_do_not_probe_each_other() -> None:
    bench = Prober()
    given(bench, {"a.rules": DURABLE, "b.rules": DURABLE})
    bench.review(100)
    assert bench.state.probed

    bench.state.durable_members = ("x",)
    bench.review(100)
    assert not bench.state.probed
