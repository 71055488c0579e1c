"""``cluster_state``: coverage, majority, the delays of a returning master, and the wait after a stall."""

from __future__ import annotations

import pytest

from cluster.gossip.effects import CloseLink, OpenLink, Send
from cluster.gossip.nodes import ClusterHealth, Node, NodeFlags
from cluster.gossip.wire.messages import MessageType, Update
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import slots_to_bitmap
from tests.support.engines import (
    START_MS,
    TIMEOUT_MS,
    EngineHarness,
    logged,
    node_id,
    of_kind,
    receivers,
    third,
)

OK, FAIL = ClusterHealth.OK, ClusterHealth.FAIL
STALL_MS = 5 * TIMEOUT_MS


def three_masters(**settings: object) -> tuple[EngineHarness, Node, Node]:
    bench = EngineHarness(slots=third(0), epoch=1, **settings)
    return bench, bench.peer("a", slots=third(1), epoch=2), bench.peer("b", slots=third(2), epoch=3)


# -- coverage and majority ------------------------------------------------------------------------


def test_cluster_state_of_a_new_master_becomes_ok_after_the_writable_delay() -> None:
    bench, a, b = three_masters()

    bench.ticks(2000, answering=[a, b])
    assert bench.state.health is FAIL
    effects = bench.ticks(200, answering=[a, b])

    assert bench.state.health is OK
    assert logged(effects) == ["Cluster state changed: ok"]
    assert bench.state.size == 3


def test_cluster_state_is_fail_if_a_slot_is_unassigned() -> None:
    bench, _, _ = three_masters()
    bench.be_ok()

    bench.do(bench.engine.operations.delete_slots([(0, 0)], bench.now_ms))

    assert bench.state.health is FAIL


def test_cluster_state_stays_ok_with_an_unassigned_slot_if_full_coverage_is_not_required() -> None:
    bench, _, _ = three_masters(cluster_require_full_coverage=False)
    bench.be_ok()

    bench.do(bench.engine.operations.delete_slots([(0, 0)], bench.now_ms))

    assert bench.state.health is OK


def test_cluster_state_is_fail_if_a_slot_owner_is_marked_fail() -> None:
    bench, a, b = three_masters()
    bench.be_ok()
    a.flags |= NodeFlags.PFAIL
    bench.report(b, a, NodeFlags.MASTER | NodeFlags.PFAIL)

    assert a.is_fail
    assert bench.state.health is FAIL


def test_cluster_state_stays_ok_if_one_slot_owner_is_only_in_pfail() -> None:
    bench = EngineHarness(slots=range(4096), epoch=1)
    peers = [
        bench.peer(letter, slots=range(4096 * i, 4096 * (i + 1)), epoch=i + 1) for i, letter in enumerate("abc", 1)
    ]
    bench.be_ok()

    bench.ticks(4 * TIMEOUT_MS, answering=peers[1:])

    assert peers[0].is_pfail
    assert bench.state.health is OK


@pytest.mark.parametrize("full_coverage", [True, False])
def test_master_in_a_minority_partition_stops_serving_within_about_two_node_timeouts(full_coverage: bool) -> None:
    """Cluster spec: "Write safety": a master that cannot reach the majority stops accepting writes."""
    bench, a, b = three_masters(cluster_require_full_coverage=full_coverage)
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])

    since_ms = bench.now_ms
    while bench.state.health is OK:
        bench.tick()

    assert bench.now_ms - since_ms <= 2 * TIMEOUT_MS + 200


def test_master_that_leaves_a_minority_partition_serves_only_after_the_rejoin_delay() -> None:
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(4 * TIMEOUT_MS)
    assert bench.state.health is FAIL
    while a.is_suspected and b.is_suspected:
        bench.ticks(100, answering=[a, b])

    took_ms = 0
    while bench.state.health is FAIL:
        bench.ticks(100, answering=[a, b])
        took_ms += 100

    assert TIMEOUT_MS - 300 <= took_ms <= TIMEOUT_MS + 100


@pytest.mark.parametrize(("node_timeout_ms", "delay_ms"), [(100, 500), (2000, 2000), (60_000, 5000)])
def test_rejoin_delay_is_the_node_timeout_clamped_between_500_and_5000_ms(node_timeout_ms: int, delay_ms: int) -> None:
    bench, _, _ = three_masters(cluster_node_timeout=node_timeout_ms)
    bench.be_ok()
    bench.state.set_health(FAIL)
    bench.state.health_clock.among_minority_ms = bench.now_ms

    bench.engine.on_settings_changed(bench.now_ms + delay_ms - 1)
    bench.engine.before_sleep(bench.now_ms + delay_ms - 1)
    assert bench.state.health is FAIL
    bench.engine.on_settings_changed(bench.now_ms + delay_ms)
    bench.engine.before_sleep(bench.now_ms + delay_ms)
    assert bench.state.health is OK


@pytest.mark.parametrize(
    ("reporters", "epoch", "slots", "health"),
    [(2, 9, third(0), FAIL), (1, 9, third(0), OK), (2, 1, third(0), OK), (2, 9, third(0)[1:], OK)],
    ids=["majority", "one-master", "old-epoch", "some-slots"],
)
def test_master_stops_serving_while_a_majority_reports_an_unknown_successor(
    reporters: int, epoch: int, slots: range, health: ClusterHealth
) -> None:
    bench, a, b = three_masters()
    bench.be_ok()
    update = Update(node_id("s"), epoch, slots_to_bitmap(slots))

    for _ in range(8):
        for sender in (a, b)[:reporters]:
            bench.hear(sender, MessageType.UPDATE, update)
        bench.ticks(TIMEOUT_MS // 2, answering=[a, b])
        assert bench.state.health is health

    bench.ticks(3 * TIMEOUT_MS, answering=[a, b])
    assert bench.state.health is OK, "the masters no longer report that node"


def test_the_only_other_master_cannot_stop_a_master_by_reporting_an_unknown_successor() -> None:
    """It may have missed the FORGET of a dead master, and would repeat its report forever."""
    bench = EngineHarness(slots=[*third(0), *third(2)], epoch=1)
    a = bench.peer("a", slots=third(1), epoch=2)
    bench.be_ok()

    bench.hear(a, MessageType.UPDATE, Update(node_id("s"), 9, slots_to_bitmap([*third(0), *third(2)])))
    bench.ticks(100, answering=[a])

    assert bench.state.health is OK


def test_cluster_state_of_a_new_replica_is_ok_without_the_writable_delay() -> None:
    bench = EngineHarness()
    masters = [bench.peer(letter, slots=third(index), epoch=index + 1) for index, letter in enumerate("abc")]
    bench.replicate(masters[0])

    bench.tick()

    assert bench.state.health is OK


# -- restart ----------------------------------------------------------------------------------------


def test_a_restarted_master_does_not_serve_until_the_majority_answered() -> None:
    """A node that restarts must not accept writes for slots that have a new owner."""
    bench, _, _ = three_masters()
    bench.restart()
    a = bench.find("a")

    bench.ticks(10 * TIMEOUT_MS)
    assert bench.state.health is FAIL, "Redis would trust the flags in its file until the node timeout"
    bench.ticks(3000, answering=[a])

    assert bench.state.health is OK, "me and one of two others are a majority"


@pytest.mark.ci
def test_restarted_master_becomes_a_replica_on_an_update_that_gives_its_slots_to_another_node() -> None:
    bench, _, _ = three_masters()
    bench.restart()
    a, b = bench.find("a"), bench.find("b")
    bench.ticks(300, answering=[a])

    # a voted for b's taking over of my slots, and says so when it sees me claim them.
    update = Update(b.node_id, 9, slots_to_bitmap([*third(0), *third(2)]))
    effects = bench.hear(a, MessageType.UPDATE, update, current_epoch=9)

    assert bench.myself.is_replica
    assert bench.myself.master is b
    assert f"Configuration change detected. Reconfiguring myself as a replica of {b.node_id}" in logged(effects)


def test_debug_fault_trust_makes_a_restarted_master_serve_at_once_even_after_a_slow_start() -> None:
    bench, _, _ = three_masters()
    bench.restart()
    bench.now_ms += STALL_MS

    bench.engine.trust_configuration(bench.now_ms)
    bench.engine.keep_alive(bench.now_ms)

    assert bench.state.health is OK


# -- standing still ---------------------------------------------------------------------------------


def test_master_stalled_beyond_the_node_timeout_stops_serving_and_closes_its_links() -> None:
    """After SIGSTOP for longer than the node timeout, another node may serve its slots."""
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])
    old_links = [a.link, b.link]
    bench.now_ms += STALL_MS

    effects = bench.engine.keep_alive(bench.now_ms)

    assert bench.state.health is FAIL
    assert any("Waiting for a majority of masters to answer" in line for line in logged(effects))
    assert [close.link for close in of_kind(bench.do([]), CloseLink)] == old_links


@pytest.mark.ci
def test_stalled_master_does_not_resume_serving_on_pongs_buffered_in_its_old_links() -> None:
    """The kernel's buffers hold old PONGs and PINGs. Only answers over new links are recent."""
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])
    bench.hear(a, MessageType.PING)
    old_links = [link for link in (a.link, b.link) if link is not None]
    bench.now_ms += STALL_MS
    bench.do(bench.engine.keep_alive(bench.now_ms))

    for _ in range(100):
        for peer, link in zip((a, b), old_links, strict=True):
            pong = bench.message(peer, MessageType.PONG)
            bench.do(bench.engine.on_message(link, pong, bench.now_ms))
            bench.hear(peer, MessageType.PING)
        bench.tick()

    assert bench.state.health is FAIL


@pytest.mark.parametrize(("new_epochs", "node_timeout_ms", "delay_ms"), [(0, 15_000, 500), (1, 15_000, 5000)])
def test_stalled_master_serves_again_after_a_majority_answers_and_later_if_the_epoch_has_changed(
    new_epochs: int, node_timeout_ms: int, delay_ms: int
) -> None:
    """An election needs a new epoch. Without one, the master cannot have been replaced by an election."""
    bench, a, b = three_masters(cluster_node_timeout=node_timeout_ms)
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])
    bench.now_ms += 2 * node_timeout_ms
    bench.do(bench.engine.keep_alive(bench.now_ms))
    bench.hear(a, MessageType.PING, current_epoch=bench.state.current_epoch + new_epochs)

    took_ms = 0
    while bench.state.health is FAIL:
        bench.ticks(100, answering=[a])
        took_ms += 100

    assert delay_ms <= took_ms <= delay_ms + 300


def test_stalled_master_waits_500_ms_for_an_update_even_if_the_majority_answers_late() -> None:
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])
    bench.now_ms += STALL_MS
    bench.do(bench.engine.keep_alive(bench.now_ms))
    bench.ticks(10 * TIMEOUT_MS)

    took_ms = 0
    while bench.state.health is FAIL:
        bench.ticks(100, answering=[a, b])
        took_ms += 100

    assert took_ms >= 500


def test_master_stops_serving_when_a_timer_tick_reveals_a_stall_beyond_the_node_timeout() -> None:
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])

    bench.tick(after_ms=STALL_MS)

    assert bench.state.health is FAIL


def test_master_stalled_for_less_than_the_node_timeout_keeps_serving_and_keeps_its_links() -> None:
    """No node is suspected or replaced in less than the node timeout."""
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])
    links = [a.link, b.link]

    for _ in range(5):
        bench.now_ms += TIMEOUT_MS - 1
        assert bench.engine.keep_alive(bench.now_ms) == []
        bench.ticks(500, answering=[a, b])

    assert bench.state.health is OK
    assert [a.link, b.link] == links


def test_late_timer_tick_is_not_a_stall_if_the_master_was_serving_clients_meanwhile() -> None:
    """A tick can be late because clients keep the process busy. That is no stall."""
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])

    for _ in range(20):
        bench.now_ms += 200
        bench.engine.keep_alive(bench.now_ms)
        for peer in (a, b):
            bench.hear(peer, MessageType.PING)
    bench.tick()

    assert bench.state.health is OK


def test_stalled_master_keeps_serving_if_it_is_the_only_master_with_slots() -> None:
    bench = EngineHarness(slots=range(SLOT_COUNT), epoch=1)
    replica = bench.peer("r", of=bench.myself)
    bench.ticks(3000, answering=[replica])
    assert bench.state.health is OK

    bench.now_ms += STALL_MS
    bench.do(bench.engine.keep_alive(bench.now_ms))

    assert bench.state.health is OK


def test_stalled_replica_keeps_cluster_state_ok_and_its_links() -> None:
    bench = EngineHarness()
    masters = [bench.peer(letter, slots=third(index), epoch=index + 1) for index, letter in enumerate("abc")]
    bench.replicate(masters[0])
    bench.tick()

    bench.now_ms += STALL_MS
    effects = bench.do(bench.engine.keep_alive(bench.now_ms))

    assert bench.state.health is OK
    assert effects == []


def test_stalled_master_opens_new_links_and_pings_its_peers() -> None:
    bench, a, b = three_masters()
    bench.be_ok()
    bench.ticks(TIMEOUT_MS, answering=[a, b])
    bench.now_ms += STALL_MS
    bench.do(bench.engine.keep_alive(bench.now_ms))

    opened = of_kind(bench.tick(), OpenLink)
    effects = [
        effect
        for link in opened
        for effect in bench.do(bench.engine.link_connected(link.link, link.host, "10.0.0.9", bench.now_ms))
    ]

    assert receivers(of_kind(effects, Send), MessageType.PING) == {a, b}
    assert all(link.link.created_ms > START_MS + STALL_MS for link in opened)
