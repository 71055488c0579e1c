"""A master that shuts down and a replica that it asks to take over."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cluster.failover.operations import FailoverMode
from cluster.failover.shutdowns.shutdown_delay import ShutdownDelay
from cluster.failover.shutdowns.successor_search import ATTEMPT_MS, ATTEMPTS_MAX, CATCH_UP_MS, GRACE_MS, SuccessorSearch
from cluster.gossip.effects import PauseClients, Send
from cluster.gossip.extensions import persistence_levels
from cluster.gossip.links import close_link
from cluster.gossip.nodes import Condition, Node, NodeFlags
from cluster.gossip.wire.messages import EMPTY, MessageFlags, MessageType
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from tests.support.costs import counted_calls
from tests.support.engines import EngineHarness, of_kind, receivers, sent, third


def given_master() -> tuple[EngineHarness, Node]:
    """Return a master of three, and its replica ``r``."""
    bench = EngineHarness(slots=third(0), epoch=1)
    bench.peer("b", slots=third(1), epoch=2)
    bench.peer("z", slots=third(2), epoch=3)
    bench.data.offset = 100
    bench.be_ok()
    return bench, bench.peer("r", of=bench.myself)


def given_replica() -> EngineHarness:
    """Return a replica of ``a``, in sync at the offset 100."""
    bench = EngineHarness()
    master = bench.peer("a", slots=third(0), epoch=1)
    bench.peer("b", slots=third(1), epoch=2)
    bench.peer("c", slots=third(2), epoch=3)
    bench.replicate(master)
    bench.data.offset = 100
    bench.be_ok()
    return bench


def stop(bench: EngineHarness, *, is_stopping: bool = True) -> list[object]:
    bench.engine.graceful_shutdown.announce(bench.now_ms, is_stopping=is_stopping)
    return bench.do([])  # type: ignore[return-value]


# -- the master ---------------------------------------------------------------------------------------------------


def test_shutdown_and_its_abort_are_announced_by_the_stopping_flag_in_a_pong_to_all_nodes() -> None:
    bench, replica = given_master()

    effects = stop(bench)
    assert receivers(effects, MessageType.PONG) == {replica, bench.find("b"), bench.find("z")}
    assert all(MessageFlags.STOPPING in message.header.mflags for message in sent(effects, MessageType.PONG))

    effects = stop(bench, is_stopping=False)
    assert not any(MessageFlags.STOPPING in message.header.mflags for message in sent(effects, MessageType.PONG))


@pytest.mark.parametrize(
    ("appendonly", "saves", "replica_level", "is_successor"),
    [
        (False, False, persistence_levels.SAVES_NOTHING, True),
        (False, True, persistence_levels.SAVES_NOTHING, False),
        (False, True, persistence_levels.persistence_level_of(False, "", [900]), True),
        (True, False, persistence_levels.persistence_level_of(False, "", [1]), False),
        (True, False, persistence_levels.persistence_level_of(True, "no", []), False),
        (True, False, persistence_levels.persistence_level_of(True, "everysec", []), True),
    ],
)
def test_failover_on_shutdown_considers_only_replicas_with_persistence_as_safe_as_the_masters(
    appendonly: bool, saves: bool, replica_level: int, is_successor: bool
) -> None:
    bench, replica = given_master()
    bench.settings.appendonly, bench.settings.save = appendonly, []
    bench.hear(replica, MessageType.PING, persistence_level=replica_level)

    bench.engine.graceful_shutdown.announce(bench.now_ms, is_stopping=True, saves=saves)

    assert bool(bench.engine.graceful_shutdown.successors()) is is_successor


def test_replica_whose_persistence_was_turned_off_announces_that_and_ignores_its_masters_request_to_take_over() -> None:
    bench = given_replica()
    bench.settings.save = []
    effects = bench.tick()

    assert not sent(bench.hear(bench.find("a"), MessageType.MFSTART), MessageType.MFSTART)
    assert {message.header.persistence_level for message in sent(effects, MessageType.PONG)} == {
        persistence_levels.SAVES_NOTHING
    }


def test_failover_on_shutdown_pauses_the_masters_writes_only_when_the_replica_answers_with_mfstart() -> None:
    """The replica may not react to it."""
    bench, replica = given_master()

    bench.engine.graceful_shutdown.request_handover(replica, bench.now_ms)
    effects = bench.do([])
    assert receivers(effects, MessageType.MFSTART) == {replica}
    assert not of_kind(effects, PauseClients)

    assert of_kind(bench.hear(replica, MessageType.MFSTART, EMPTY), PauseClients)


@pytest.mark.parametrize("reason", ["stops too", "nofailover", "suspected", "no link"])
def test_failover_on_shutdown_skips_a_stopping_nofailover_pfail_or_disconnected_replica(reason: str) -> None:
    bench, replica = given_master()
    assert bench.engine.graceful_shutdown.successors() == [replica]

    if reason == "stops too":
        bench.hear(replica, MessageType.PONG, mflags=MessageFlags.STOPPING)
    elif reason == "nofailover":
        replica.flags |= NodeFlags.NOFAILOVER
    elif reason == "suspected":
        replica.flags |= NodeFlags.PFAIL
    else:
        replica.link = None

    assert bench.engine.graceful_shutdown.successors() == []


def test_failover_on_shutdown_considers_a_replica_again_once_its_stopping_flag_is_cleared() -> None:
    bench, replica = given_master()
    bench.hear(replica, MessageType.PONG, mflags=MessageFlags.STOPPING)
    bench.hear(replica, MessageType.PONG)
    assert bench.engine.graceful_shutdown.successors() == [replica]


def test_failover_on_shutdown_has_no_candidate_without_links_to_a_majority_of_masters() -> None:
    bench, _ = given_master()
    bench.find("b").link = None
    assert bench.engine.graceful_shutdown.successors()
    bench.find("z").link = None
    assert not bench.engine.graceful_shutdown.successors()


def test_failover_on_shutdown_waits_for_an_elected_replica_that_has_not_yet_claimed_the_slots() -> None:
    """In a durable shard, these are two messages."""
    bench, replica = given_master()
    link = Replica(Mock(address="10.0.0.7:50000"), Announcement(), ReplicaState.ONLINE, since_ms=0, ack_ms=0)
    search = SuccessorSearch(bench.engine.graceful_shutdown, bench.now_ms - GRACE_MS)
    assert search.advance([link], bench.now_ms) is replica

    bench.state.turn_into_master(replica)

    assert search.advance([], bench.now_ms + ATTEMPT_MS - 1) is None and search.has_candidate
    assert search.advance([], bench.now_ms + ATTEMPT_MS) is None and not search.has_candidate


@pytest.mark.parametrize(
    ("silent_ms", "required_offset", "chosen", "delay_ms"),
    [(1000, 100, "p", GRACE_MS), (2000, 100, "q", CATCH_UP_MS), (0, 101, "q", CATCH_UP_MS), (0, 300, "q", CATCH_UP_MS)],
)
def test_failover_on_shutdown_picks_the_replica_with_the_best_priority_unless_it_is_unresponsive_or_lags(
    silent_ms: int, required_offset: int, chosen: str, delay_ms: int
) -> None:
    bench, _ = given_master()
    links = []
    for letter, priority, offset, age_ms in (("p", 0, 100, silent_ms), ("q", 2, 200, 0)):
        node = bench.peer(letter, of=bench.myself)
        session, announced = Mock(address=f"{node.ip}:50000"), Announcement(listening_port=node.port)
        links.append(Replica(session, announced, ReplicaState.ONLINE, since_ms=0, ack_ms=bench.now_ms - age_ms))
        node.replica_priority, links[-1].acknowledged_offset = priority, offset
    search = SuccessorSearch(bench.engine.graceful_shutdown, bench.now_ms - delay_ms, required_offset)

    assert search.advance(links, bench.now_ms - 1) is None and search.has_candidate
    assert search.advance(links, bench.now_ms) is bench.find(chosen)


def test_failover_on_shutdown_passes_over_an_unresponsive_replica_with_a_greater_offset_at_equal_priority() -> None:
    bench, _ = given_master()
    links = []
    for letter, offset, age_ms in (("p", 200, 2000), ("q", 100, 0)):
        node = bench.peer(letter, of=bench.myself)
        session, announced = Mock(address=f"{node.ip}:50000"), Announcement(listening_port=node.port)
        links.append(Replica(session, announced, ReplicaState.ONLINE, since_ms=0, ack_ms=bench.now_ms - age_ms))
        links[-1].acknowledged_offset = offset
    search = SuccessorSearch(bench.engine.graceful_shutdown, bench.now_ms - GRACE_MS)

    assert search.advance(links, bench.now_ms) is bench.find("q")


def test_masters_that_shut_down_together_fail_over_to_their_replicas_in_the_order_of_their_node_ids() -> None:
    """``b`` comes before this node (``m``), and ``z`` after it. Nodes without slots need no turn."""
    bench, _ = given_master()
    bench.peer("c")
    bench.peer("d", of=bench.find("b"))
    assert bench.engine.graceful_shutdown.wait_for_turn_ms() == 0
    for letter in "bcdz":
        bench.hear(bench.find(letter), MessageType.PONG, mflags=MessageFlags.STOPPING)
    assert bench.engine.graceful_shutdown.wait_for_turn_ms() == 2000

    close_link(bench.engine.context, bench.find("b").link)
    assert bench.engine.graceful_shutdown.wait_for_turn_ms() == 0


@pytest.mark.parametrize(
    ("own_files", "bad_disks", "has_votes"),
    [("aof", "b", True), ("aof", "bz", False), ("nodes.conf", "", True), ("nodes.conf", "b", False)],
)
def test_step_down_needs_a_majority_of_masters_that_can_save_their_votes(
    own_files: str, bad_disks: str, has_votes
) -> None:
    bench, replica = given_master()
    bench.state.failing_files = own_files
    for letter in bad_disks:
        bench.find(letter).condition = Condition.HAS_BAD_DISK

    assert bench.engine.graceful_shutdown.question_about(replica)[1].can_complete is has_votes
    stop(bench)
    assert bench.engine.graceful_shutdown.question_about(replica)[1].can_complete


def test_failover_on_shutdown_asks_each_replica_twice_in_turn_and_none_that_is_ruled_out() -> None:
    bench, first = given_master()
    nodes = [first, *(bench.peer(letter, of=bench.myself) for letter in "st")]
    for offset, node in enumerate(reversed(nodes)):
        node.repl_offset = offset
    links = [Replica(Mock(address="nat:1"), Announcement(), ReplicaState.ONLINE, 0, 0)]
    search = SuccessorSearch(bench.engine.graceful_shutdown, 0)
    assert search.advance([], bench.now_ms) is None and not search.has_candidate

    assert search.advance(links, bench.now_ms) is first and search.advance(links, bench.now_ms + ATTEMPT_MS - 1) is None
    search.rule_out(first)
    asked = [search.advance(links, bench.now_ms + turn * ATTEMPT_MS) for turn in range(2 * ATTEMPTS_MAX + 1)]

    assert asked == [*nodes[1:] * ATTEMPTS_MAX, None] and not search.has_candidate


# -- the replica --------------------------------------------------------------------------------------------------


def test_mfstart_from_its_master_makes_a_replica_start_a_manual_failover_and_request_votes_once_caught_up() -> None:
    bench = given_replica()
    master = bench.find("a")

    assert receivers(bench.hear(master, MessageType.MFSTART, EMPTY), MessageType.MFSTART) == {master}
    bench.hear(master, MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=150)
    assert not bench.state.manual.can_start
    bench.data.offset = 150
    (request, *_) = sent(bench.do([]), MessageType.FAILOVER_AUTH_REQUEST)

    assert MessageFlags.FORCEACK in request.header.mflags


def test_second_mfstart_from_its_master_makes_a_replica_request_votes_again() -> None:
    """The votes of the first one may have gone to another replica."""
    bench = given_replica()
    for _ in range(2):
        bench.hear(bench.find("a"), MessageType.MFSTART, EMPTY)
        effects = bench.hear(bench.find("a"), MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=100)
        assert sent(effects, MessageType.FAILOVER_AUTH_REQUEST)


def test_mfstart_is_ignored_by_a_replica_that_is_shutting_down_or_does_not_replicate_the_sender() -> None:
    bench = given_replica()
    bench.hear(bench.find("b"), MessageType.MFSTART, EMPTY)
    assert not bench.state.manual.end_ms

    stop(bench)
    bench.hear(bench.find("a"), MessageType.MFSTART, EMPTY)
    assert not bench.state.manual.end_ms


def test_mfstart_from_its_master_is_ignored_by_a_replica_that_failed_to_apply_a_replicated_command() -> None:
    bench = given_replica()
    bench.data.missed_command = True

    assert not sent(bench.hear(bench.find("a"), MessageType.MFSTART, EMPTY), MessageType.MFSTART)
    assert not bench.state.manual.end_ms


def test_replica_no_failover_is_announced_at_once_and_makes_the_replica_ignore_mfstart_from_its_master() -> None:
    bench = given_replica()
    master = bench.find("a")

    bench.settings.cluster_replica_no_failover = True
    effects = bench.do(bench.engine.on_settings_changed(bench.now_ms))
    assert master in receivers(effects, MessageType.PONG)
    assert all(NodeFlags.NOFAILOVER in message.header.flags for message in sent(effects, MessageType.PONG))

    assert not sent(bench.hear(master, MessageType.MFSTART, EMPTY), MessageType.MFSTART)
    assert not bench.state.manual.end_ms


# -- how long clients wait ----------------------------------------------------------------------------------------


@pytest.mark.isolated
def test_failover_transfers_all_slots_with_at_most_two_function_calls_per_slot() -> None:
    """Writes are paused while the old and the new master change 5461 slots."""
    bench, replica = given_master()
    claim = {"slots": third(0), "config_epoch": 4, "current_epoch": 4, "flags": NodeFlags.MASTER, "master_id": None}
    message = bench.message(replica, MessageType.PONG, **claim)
    assert replica.link is not None
    with counted_calls(at_most=2 * len(third(0))):
        effects = bench.engine.on_message(replica.link, message, bench.now_ms)
    bench.do(effects)
    assert replica.slot_count == len(third(0)) and not bench.myself.slot_count

    bench = given_replica()
    order = bench.engine.operations.failover(FailoverMode.FORCE, bench.now_ms)
    bench.do(order)
    bench.hear(bench.find("b"), MessageType.FAILOVER_AUTH_ACK, EMPTY)
    message = bench.message(bench.find("c"), MessageType.FAILOVER_AUTH_ACK, EMPTY)
    link = bench.engine.link_accepted("10.0.0.99", "10.0.0.9", bench.now_ms)
    with counted_calls(at_most=2 * len(third(0))):
        effects = [*bench.engine.on_message(link, message, bench.now_ms), *bench.engine.before_sleep(bench.now_ms)]
    assert bench.myself.slot_count == len(third(0)) and not bench.find("a").slot_count


def test_shutdown_of_the_whole_cluster_is_announced_on_inbound_and_outbound_links_and_not_by_a_ping() -> None:
    bench, replica = given_master()
    for node in (replica, bench.find("b"), bench.find("z")):
        bench.answer(node)
        bench.hear(node, MessageType.PING, mflags=MessageFlags.WAITS_TO_STOP)

    assert not ShutdownDelay(bench.engine.context, bench.now_ms).advance(bench.now_ms, 60)
    effects = stop(bench)

    assert not sent(effects, MessageType.PING)
    assert {replica.link, replica.inbound_link} <= {link for send in of_kind(effects, Send) for link in send.links}
