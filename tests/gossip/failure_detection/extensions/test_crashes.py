"""Crashes: refused connections make PFAIL without a node timeout, and stop a master that a majority refuses."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from cluster.gossip.effects import Effect, OpenLink
from cluster.gossip.extensions import persistence_levels
from cluster.gossip.nodes import ClusterHealth, Condition, Node, NodeFlags
from cluster.gossip.wire.messages import Fail, Gossip, MessageFlags, MessageType
from tests.support.engines import EngineHarness, logged, of_kind, receivers, sent, third

NODE_TIMEOUT_MS = 15_000
CRASH_TIMEOUT_MS = 500
OK, FAIL = ClusterHealth.OK, ClusterHealth.FAIL
FAILING = NodeFlags.MASTER | NodeFlags.PFAIL


class Cluster:
    """Three masters with a replica each, seen by the first one. All nodes are connected in both directions."""

    def __init__(self, **settings: object) -> None:
        self.bench = EngineHarness(slots=third(0), epoch=1, cluster_node_timeout=NODE_TIMEOUT_MS, **settings)
        self.a = self.bench.peer("a", slots=third(1), epoch=2)
        self.b = self.bench.peer("b", slots=third(2), epoch=3)
        self.replicas = [
            self.bench.peer(letter, of=master)
            for letter, master in zip("rst", (self.bench.myself, self.a, self.b), strict=True)
        ]
        self.dead: list[Node] = []
        for node in self.others:
            self.bench.hear(node, MessageType.PING)
        self.bench.be_ok()

    @property
    def others(self) -> list[Node]:
        return [self.a, self.b, *self.replicas]

    def crash(
        self,
        *nodes: Node,
        hangs_up: bool = True,
        drops_link: bool = True,
        is_in_sync: bool = True,
        in_order: bool = True,
    ) -> list[Effect]:
        """End processes. Their kernels close the connections, and refuse new ones from now on."""
        effects: list[Effect] = []
        self.dead += nodes
        for node in nodes:
            assert node.link is not None and node.inbound_link is not None
            for replica in node.replicas if is_in_sync else ():
                self.bench.hear(replica, MessageType.PONG, condition=Condition.WAS_IN_SYNC)
            if hangs_up:
                effects += self.bench.do(
                    self.bench.engine.link_closed(node.inbound_link, self.bench.now_ms, in_order=in_order)
                )
            if drops_link:
                effects += self.bench.do(self.bench.engine.link_closed(node.link, self.bench.now_ms))
            else:
                self.bench.engine.kill_links(node.node_id, outbound=True, inbound=False)
        return self.refuse(effects)

    def refuse(self, effects: Sequence[Effect]) -> list[Effect]:
        """Refuse the connections to dead nodes."""
        news = list(effects)
        for opened in of_kind(effects, OpenLink):
            if opened.link.node in self.dead:
                engine, now_ms = self.bench.engine, self.bench.now_ms
                news += self.bench.do(engine.link_failed(opened.link, "Connection refused", now_ms, is_refused=True))
        return news

    def run(self, duration_ms: int) -> list[Effect]:
        """Tick every 100 ms. Living nodes answer."""
        living = [node for node in self.others if node not in self.dead]
        effects: list[Effect] = []
        for _ in range(duration_ms // 100):
            effects += self.refuse(self.bench.ticks(100, answering=living))
        return effects

    def until(self, condition: Callable[[], bool], limit_ms: int) -> int:
        """Run until ``condition`` is true. Return the milliseconds."""
        began_ms = self.bench.now_ms
        while not condition():
            assert self.bench.now_ms - began_ms < limit_ms
            self.run(100)
        return self.bench.now_ms - began_ms


# -- suspicion --------------------------------------------------------------------------------------


def test_master_that_refuses_connections_is_reported_as_pfail_after_the_crash_timeout() -> None:
    cluster = Cluster()
    cluster.crash(cluster.a)
    cluster.run(400)
    assert not cluster.a.is_suspected

    effects = cluster.run(100)

    assert cluster.a.is_pfail
    (report,) = sent(effects, MessageType.PONG)
    assert receivers(effects, MessageType.PONG) == {cluster.b}
    assert isinstance(report.body, Gossip)
    (flags,) = [entry.flags for entry in report.body.entries if entry.node_id == cluster.a.node_id]
    assert NodeFlags.PFAIL in flags


def test_crash_timeout_applies_to_a_master_with_an_aof() -> None:
    cluster = Cluster()
    level = persistence_levels.persistence_level_of(True, "always", ())
    cluster.crash(cluster.a)
    cluster.a.persistence_level = cluster.replicas[1].persistence_level = level

    assert cluster.until(lambda: cluster.a.is_suspected, 1000) == CRASH_TIMEOUT_MS


@pytest.mark.parametrize("timeout_ms", [-1, 500])
def test_master_that_keeps_its_role_is_suspected_early_only_under_an_explicit_crash_timeout(timeout_ms: int) -> None:
    cluster = Cluster(cluster_crash_timeout=timeout_ms)
    cluster.bench.hear(cluster.a, MessageType.PING, condition=Condition.KEEPS_ROLE)

    cluster.crash(cluster.a)
    cluster.run(700)

    assert cluster.a.is_suspected is (timeout_ms > 0)


@pytest.mark.parametrize(
    ("behavior", "timeout_ms", "keeps_role"), [("no-handover", -1, True), ("hashslot", 0, True), ("redis", 700, False)]
)
def test_master_announces_when_its_settings_stop_asking_for_an_early_failover(
    behavior: str, timeout_ms: int, keeps_role: bool
) -> None:
    cluster = Cluster()
    settings = cluster.bench.engine.context.settings
    settings.failover_behavior, settings.cluster_crash_timeout = behavior, timeout_ms

    pongs = sent(cluster.run(100), MessageType.PONG)

    assert any(Condition.KEEPS_ROLE in pong.header.condition for pong in pongs) is keeps_role


def test_pfail_of_a_crashed_master_becomes_fail_when_a_majority_reports_it() -> None:
    cluster = Cluster()
    cluster.crash(cluster.a)
    cluster.run(500)

    effects = cluster.bench.report(cluster.b, cluster.a, FAILING)

    assert cluster.a.is_fail
    assert sent(effects, MessageType.FAIL)[0].body == Fail(cluster.a.node_id)


def test_pfail_of_a_crashed_master_takes_the_node_timeout_if_no_replica_was_in_sync() -> None:
    cluster = Cluster()
    cluster.crash(cluster.a, is_in_sync=False)

    assert cluster.until(lambda: cluster.a.is_pfail, 2 * NODE_TIMEOUT_MS) >= NODE_TIMEOUT_MS


@pytest.mark.parametrize("is_last", [True, False])
def test_proof_of_a_replica_counts_only_for_the_last_process_of_its_crashed_master(is_last: bool) -> None:
    cluster = Cluster()
    cluster.crash(cluster.a, is_in_sync=False)
    cluster.a.run_id = 7
    report = {"condition": Condition.WAS_IN_SYNC, "whole_stream_run_id": 7 if is_last else 6}
    cluster.run(400)
    cluster.bench.hear(cluster.replicas[1], MessageType.PONG, **report)

    cluster.run(200)

    assert cluster.a.is_suspected is is_last


def test_fail_before_the_node_timeout_is_not_sent_to_redis_nodes() -> None:
    cluster = Cluster()
    cluster.b.persistence_level = cluster.replicas[1].persistence_level = persistence_levels.UNKNOWN
    cluster.crash(cluster.a, is_in_sync=True)
    cluster.run(500)

    told = receivers(cluster.bench.report(cluster.b, cluster.a, FAILING), MessageType.FAIL)

    assert told == {cluster.replicas[0], cluster.replicas[2]}


@pytest.mark.ci
@pytest.mark.parametrize(
    ("is_cache", "flaw"),
    [(False, flaw) for flaw in ("", "no proof", "earlier process", "saves less", "stop", "keeps role")]
    + [(True, flaw) for flaw in ("", "no proof")],
)
def test_replica_of_a_crashed_master_requests_votes_before_the_node_timeout_only_if_it_was_in_sync(
    is_cache: bool, flaw: str
) -> None:
    """It needs the whole stream, also if the master has no persistence."""
    cluster = Cluster()
    bench, master = cluster.bench, cluster.a
    bench.state.hand_over_slots(bench.myself, cluster.replicas[0])
    bench.replicate(master)  # Its sibling has not reported that it was in sync, so it delays nothing.
    level = persistence_levels.SAVES_NOTHING if is_cache else 1 if flaw == "saves less" else master.persistence_level
    condition = Condition.KEEPS_ROLE if flaw == "keeps role" else Condition(0)
    bench.hear(master, MessageType.PING, repl_offset=100, persistence_level=level)
    cluster.run(300)
    mflags = MessageFlags.STOPPING if flaw == "stop" else MessageFlags(0)
    # The stream can arrive after this message.
    bench.hear(master, MessageType.PING, repl_offset=200, mflags=mflags, persistence_level=level, condition=condition)
    if flaw != "no proof":
        bench.data.whole_stream_of = master.run_id + (flaw == "earlier process")
    bench.data.offset, bench.data.link_lost_ms, bench.data.full_sync_ended_ms = 100, bench.now_ms, bench.now_ms - 300
    bench.data.is_link_up, bench.data.is_synchronised = False, True

    effects = cluster.crash(master, is_in_sync=False) + cluster.run(500)
    reports = [message for message in sent(effects, MessageType.PONG) if message.header.condition]
    bench.hear(cluster.b, MessageType.FAIL, Fail(master.node_id))
    waited_ms = cluster.until(lambda: bench.state.election.is_requested, 2 * NODE_TIMEOUT_MS)

    assert bool(reports) is not bool(flaw)
    assert waited_ms >= NODE_TIMEOUT_MS - CRASH_TIMEOUT_MS if flaw else waited_ms == 0


@pytest.mark.ci
@pytest.mark.parametrize("flaw", ["", "link was down", "link hangs", "loading", "behind", "reset"])
def test_member_of_a_durable_shard_reports_a_crash_without_proof_if_it_has_followed_its_master(flaw: str) -> None:
    cluster = Cluster()
    bench, master = cluster.bench, cluster.a
    bench.state.hand_over_slots(bench.myself, cluster.replicas[0])
    bench.replicate(master)
    bench.hear(master, MessageType.PING, repl_offset=100)
    cluster.run(300)
    bench.hear(master, MessageType.PING, repl_offset=200)  # The stream can arrive after this message.
    master.condition |= Condition.IS_DURABLE
    bench.data.offset = 99 if flaw == "behind" else 100
    bench.data.link_lost_ms = {"link was down": bench.now_ms - 300, "link hangs": 0}.get(flaw, bench.now_ms)
    bench.data.full_sync_ended_ms = bench.now_ms - (0 if flaw == "loading" else 300)
    bench.data.is_link_up, bench.data.is_synchronised = False, True

    effects = cluster.crash(master, is_in_sync=False, in_order=flaw != "reset") + cluster.run(500)

    assert any(message.header.condition for message in sent(effects, MessageType.PONG)) is not bool(flaw)


@pytest.mark.slow
def test_replica_waits_about_a_node_timeout_to_request_votes_if_its_master_shut_down_instead_of_crashing() -> None:
    cluster = Cluster()
    bench, master = cluster.bench, cluster.a
    bench.state.hand_over_slots(bench.myself, cluster.replicas[0])
    bench.replicate(master)
    bench.data.link_lost_ms, bench.data.is_link_up, bench.data.is_synchronised = bench.now_ms, False, True
    bench.data.whole_stream_of = master.run_id
    effects = cluster.crash(master, hangs_up=False, is_in_sync=False) + cluster.run(100)
    assert Condition.WAS_IN_SYNC in sent(effects, MessageType.PONG)[-1].header.condition

    effects = bench.hear(master, MessageType.PONG, mflags=MessageFlags.STOPPING) + cluster.run(500)
    bench.hear(cluster.b, MessageType.FAIL, Fail(master.node_id))
    waited_ms = cluster.until(lambda: bench.state.election.is_requested, 2 * NODE_TIMEOUT_MS)

    assert Condition.WAS_IN_SYNC not in sent(effects, MessageType.PONG)[-1].header.condition
    assert waited_ms >= NODE_TIMEOUT_MS - 2 * CRASH_TIMEOUT_MS


def test_failure_report_from_before_a_crash_does_not_count_towards_fail() -> None:
    cluster = Cluster()
    cluster.bench.report(cluster.b, cluster.a, FAILING)
    cluster.run(2000)

    cluster.crash(cluster.a)
    cluster.run(1000)

    assert cluster.a.is_pfail


@pytest.mark.ci
@pytest.mark.parametrize("timeout_ms", [0, 3000])
def test_cluster_crash_timeout_sets_the_time_to_pfail_and_0_means_the_node_timeout(timeout_ms: int) -> None:
    cluster = Cluster(cluster_crash_timeout=timeout_ms)
    cluster.crash(cluster.a)

    took_ms = cluster.until(lambda: cluster.a.is_pfail, 2 * NODE_TIMEOUT_MS)

    assert (timeout_ms or NODE_TIMEOUT_MS) <= took_ms <= (timeout_ms or NODE_TIMEOUT_MS) + 100


@pytest.mark.ci
@pytest.mark.parametrize("signs", [{"hangs_up": False}, {"drops_link": False}])
def test_refused_connections_cause_no_early_pfail_unless_the_master_has_closed_both_links(
    signs: dict[str, bool],
) -> None:
    """A live master closes an idle connection, but keeps using the other."""
    cluster = Cluster()

    cluster.crash(cluster.a, **signs)
    cluster.run(NODE_TIMEOUT_MS - 1000)

    assert not cluster.a.is_suspected


def test_master_that_refuses_connections_but_still_sends_pings_is_not_suspected() -> None:
    cluster = Cluster()
    cluster.crash(cluster.a)

    for _ in range(10):
        cluster.run(300)
        cluster.bench.hear(cluster.a, MessageType.PING)

    assert not cluster.a.is_suspected


def test_refused_connections_cause_no_early_pfail_for_a_node_that_was_never_connected() -> None:
    """In a cluster that starts, some nodes come later than others."""
    cluster = Cluster()
    cluster.bench.restart()
    cluster.a = cluster.bench.find("a")
    cluster.b = cluster.bench.find("b")
    cluster.replicas = [cluster.bench.find(letter) for letter in "rst"]
    cluster.dead = [cluster.a]

    cluster.run(NODE_TIMEOUT_MS - 1000)

    assert not cluster.a.is_suspected


@pytest.mark.ci
@pytest.mark.parametrize("replica_flags", [NodeFlags.FAIL, NodeFlags.NOFAILOVER])
def test_crashed_master_is_not_suspected_early_if_its_only_replica_is_fail_or_nofailover(
    replica_flags: NodeFlags,
) -> None:
    cluster = Cluster()
    cluster.replicas[1].flags |= replica_flags
    cluster.dead.append(cluster.replicas[1])  # Otherwise its answers would clear the flag.
    cluster.crash(cluster.a)

    cluster.run(NODE_TIMEOUT_MS - 1000)

    assert not cluster.a.is_suspected


def test_crashed_master_is_not_suspected_early_if_its_replica_has_crashed_too() -> None:
    """Both may be containers of a machine that restarts them."""
    cluster = Cluster()
    cluster.crash(cluster.a, cluster.replicas[1])

    cluster.run(NODE_TIMEOUT_MS - 1000)

    assert not cluster.a.is_suspected


def test_crashed_replica_is_not_suspected_before_the_node_timeout() -> None:
    """Otherwise a replica of another shard would migrate to its master before it has restarted."""
    cluster = Cluster()
    cluster.crash(cluster.replicas[1])

    cluster.run(NODE_TIMEOUT_MS - 1000)

    assert not cluster.replicas[1].is_suspected


# -- and back ---------------------------------------------------------------------------------------


def test_pfail_of_a_crashed_master_is_cleared_when_its_port_accepts_connections_again() -> None:
    """The process may load its data first. Silence counts as usual then."""
    cluster = Cluster()
    cluster.crash(cluster.a)
    cluster.run(600)
    assert cluster.a.is_pfail

    cluster.dead.clear()
    while not (opened := of_kind(cluster.bench.tick(), OpenLink)):
        pass
    cluster.bench.do(cluster.bench.engine.link_connected(opened[0].link, "", "", cluster.bench.now_ms))

    assert not cluster.a.is_suspected
    cluster.run(1000)


def test_master_that_restarts_within_the_crash_timeout_is_not_suspected() -> None:
    cluster = Cluster()
    for _ in range(5):
        cluster.crash(cluster.a)
        cluster.run(400)
        cluster.dead.clear()
        cluster.run(300)
        cluster.bench.hear(cluster.a, MessageType.PING)

        assert not cluster.a.is_suspected
        assert cluster.bench.state.health is OK


def test_pfail_set_early_for_refused_connections_becomes_ordinary_pfail_after_the_node_timeout() -> None:
    cluster = Cluster()
    cluster.crash(cluster.a)
    cluster.run(1000)
    assert cluster.a.is_early_suspect

    cluster.run(NODE_TIMEOUT_MS)

    assert cluster.a.is_pfail and not cluster.a.is_early_suspect
    assert cluster.bench.state.pfail_nodes == 1


@pytest.mark.parametrize(("state", "clears"), [(OK, True), (FAIL, False)])
def test_fail_of_a_crashed_master_is_cleared_early_when_it_answers_with_cluster_state_ok(
    state: ClusterHealth, clears: bool
) -> None:
    """Redis keeps it for two node timeouts, and the cluster is down so long."""
    cluster = Cluster()
    cluster.crash(cluster.a)
    cluster.run(500)
    cluster.bench.report(cluster.b, cluster.a, FAILING)
    cluster.run(500)
    assert cluster.bench.state.health is FAIL

    cluster.bench.hear(cluster.a, MessageType.PING, state=state)
    cluster.dead.clear()
    effects = cluster.run(2000) if clears else cluster.bench.ticks(2000, answering=[cluster.b, *cluster.replicas])

    assert cluster.a.is_fail is not clears
    text = f"Clear FAIL state for node {cluster.a.node_id}: master is reachable again and serves its slots."
    assert (text in logged(effects)) is clears
    assert (cluster.bench.state.health is OK) is clears


# -- a master that a majority refuses -----------------------------------------------------------------


def test_master_stops_serving_when_a_majority_has_refused_its_connections_for_the_crash_timeout() -> None:
    cluster = Cluster()
    refused_ms = cluster.bench.now_ms
    cluster.crash(cluster.a, cluster.b, hangs_up=False)
    cluster.run(400)

    cluster.bench.engine.keep_alive(refused_ms + CRASH_TIMEOUT_MS - 1)
    assert cluster.bench.state.health is OK
    effects = cluster.bench.engine.keep_alive(refused_ms + CRASH_TIMEOUT_MS)

    assert cluster.bench.state.health is FAIL
    assert any("A majority of masters has refused connections" in line for line in logged(effects))


def test_master_stopped_by_refused_connections_serves_again_when_a_majority_answers() -> None:
    cluster = Cluster()
    cluster.crash(cluster.a, cluster.b)
    cluster.run(2000)
    assert cluster.bench.state.health is FAIL

    cluster.dead.clear()
    took_ms = cluster.until(lambda: cluster.bench.state.health is OK, 2000)

    assert 500 <= took_ms <= 1100


@pytest.mark.parametrize("has_replica", [True, False])
def test_master_keeps_serving_despite_refused_connections_if_they_are_brief_or_it_has_no_replica(
    has_replica: bool,
) -> None:
    cluster = Cluster()
    if not has_replica:
        cluster.bench.state.remove_replica(cluster.replicas[0])
    cluster.crash(cluster.a, cluster.b)
    cluster.run(300 if has_replica else 5000)
    cluster.dead.clear()

    cluster.run(2000)

    assert cluster.bench.state.health is OK
    assert not any("Cluster state changed" in line for line in logged(cluster.bench.effects))


def test_master_keeps_serving_if_only_a_minority_of_masters_refuses_its_connections() -> None:
    cluster = Cluster(cluster_require_full_coverage=False)
    cluster.crash(cluster.a)

    cluster.run(5000)

    assert cluster.bench.state.health is OK


# -- a master that returns ----------------------------------------------------------------------------


@pytest.mark.parametrize(("new_epochs", "delay_ms"), [(0, 500), (1, 2000)])
def test_restarted_master_shortens_its_writable_delay_if_the_current_epoch_has_not_changed(
    new_epochs: int, delay_ms: int
) -> None:
    cluster = Cluster()
    epoch = cluster.bench.state.current_epoch
    cluster.bench.restart()
    a = cluster.bench.find("a")
    cluster.bench.hear(a, MessageType.PING, current_epoch=epoch + new_epochs)

    took_ms = 0
    while cluster.bench.state.health is FAIL:
        cluster.bench.ticks(100, answering=[a])
        took_ms += 100

    assert delay_ms <= took_ms <= delay_ms + 200


def test_restarted_master_waits_its_full_startup_delay_if_it_had_seen_an_election_begin_but_no_winner() -> None:
    cluster = Cluster()
    cluster.bench.state.current_epoch += 1  # A request for votes has arrived, and no winner.
    cluster.bench.restart()

    cluster.bench.ticks(1900, answering=[cluster.bench.find("a"), cluster.bench.find("b")])

    assert cluster.bench.state.health is FAIL
