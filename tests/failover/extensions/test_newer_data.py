"""Replicas rank each other by their histories, and by their offsets only without proof."""

from __future__ import annotations

import pytest

from cluster.failover import election_delay
from cluster.gossip.nodes import NO_CONDITION, Condition, Node
from cluster.gossip.wire.messages import Gossip, MessageType
from tests.support.engines import EngineHarness, sent
from tests.support.histories import history


def unlinked_replica() -> EngineHarness:
    harness = EngineHarness()
    harness.replicate(harness.peer("a", slots=[1]))
    harness.data.is_link_up, harness.data.offset, harness.data.history = False, 50, str(history("b:50 a:900"))
    return harness


@pytest.mark.parametrize(
    ("text", "offset", "later_offset", "rank"),
    [("a:900", 900, 900, 0), ("c:5 b:50", 5, 5, 1), ("d:900", 900, 900, 1), ("", 5, 5, 0), ("b:40", 40, 60, 1)],
)
def test_replica_rank_compares_replication_ids_with_their_offsets_and_falls_back_to_offsets_alone(
    text: str, offset: int, later_offset: int, rank: int
) -> None:
    harness = unlinked_replica()
    sibling = harness.peer("s", of=harness.find("a"))

    harness.hear(sibling, MessageType.PONG, Gossip(history=str(history(text))), repl_offset=offset)
    harness.hear(sibling, MessageType.PONG, repl_offset=later_offset)

    assert election_delay.my_rank(harness.engine.context) == rank


@pytest.mark.parametrize(
    ("text", "waits_to_stop", "has_stopped", "is_candidate"),
    [("b:60", True, True, False), ("b:50", True, True, True), ("b:60", False, True, True), ("b:60", True, False, True)],
)
def test_lagging_replica_that_delays_its_exit_after_sigterm_starts_no_election_if_its_master_has_shut_down(
    text: str, waits_to_stop: bool, has_stopped: bool, is_candidate: bool
) -> None:
    harness = unlinked_replica()
    master = harness.find("a")
    master.history, master.is_stopping, harness.myself.waits_to_stop = str(history(text)), has_stopped, waits_to_stop
    harness.engine.declare_failed([master.node_id], harness.now_ms)

    harness.tick()

    assert bool(harness.state.election.start_ms) is is_candidate


@pytest.mark.parametrize(
    ("has_missed", "condition", "offset", "rank"),
    [
        (True, NO_CONDITION, 40, 1),
        (True, NO_CONDITION, 0, 0),
        (False, Condition.LACKS_WRITE, 60, 0),
        (True, Condition.LACKS_WRITE, 40, 0),
        (True, Condition.LACKS_WRITE, 60, 1),
    ],
)
def test_replica_that_missed_a_command_ranks_behind_any_complete_one(
    has_missed: bool, condition: Condition, offset: int, rank: int
) -> None:
    harness = unlinked_replica()
    harness.data.missed_command = has_missed
    sibling = harness.peer("s", of=harness.find("a"))

    harness.hear(sibling, MessageType.PONG, repl_offset=offset, condition=condition)

    assert election_delay.my_rank(harness.engine.context) == rank


def test_pong_carries_the_replication_history_only_to_a_node_of_the_same_shard_that_asks_for_it() -> None:
    harness = EngineHarness(slots=[1])
    replica = harness.peer("r", of=harness.myself)
    harness.data.history = mine = str(history("a:40"))

    def answer_to(peer: Node, condition: Condition) -> str | None:
        body = sent(harness.hear(peer, MessageType.PING, condition=condition), MessageType.PONG)[0].body
        assert isinstance(body, Gossip)
        return body.history

    assert answer_to(replica, Condition.ASKS_HISTORY) == mine
    assert answer_to(replica, Condition.HAS_KEYS) is None
    assert answer_to(harness.peer("x"), Condition.ASKS_HISTORY) is None
