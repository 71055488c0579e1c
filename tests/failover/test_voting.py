"""Votes of masters. Cluster spec, "Masters reply to replica vote request"."""

from __future__ import annotations

import pytest

from cluster.gossip.effects import Effect, SaveConfig, Send
from cluster.gossip.nodes import ClusterHealth, NodeFlags
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.gossip.wire.messages import EMPTY, Fail, MessageFlags, MessageType
from cluster.slots.ranges import slots_to_bitmap
from tests.support.engines import TIMEOUT_MS, EngineHarness, logged, receivers, stranger, third


class Voter(EngineHarness):
    """One of three masters. ``failed`` is down, and ``candidate`` requests votes to replace it."""

    def __init__(self, slots: range | list[int] | None = None) -> None:
        super().__init__(slots=third(0) if slots is None else slots, epoch=1)
        self.failed = self.peer("a", slots=third(1), epoch=2)
        self.other = self.peer("b", slots=third(2), epoch=3)
        self.candidate = self.peer("r", of=self.failed)
        self.failed.flags |= NodeFlags.FAIL
        self.now_ms += 10 * TIMEOUT_MS

    def request(self, **changes: object) -> list[Effect]:
        changes.setdefault("current_epoch", self.state.current_epoch + 1)
        sender = changes.pop("from_", self.candidate)
        return self.hear(sender, MessageType.FAILOVER_AUTH_REQUEST, EMPTY, **changes)  # type: ignore[arg-type]


def denial(effects: list[Effect]) -> str:
    assert receivers(effects, MessageType.FAILOVER_AUTH_ACK) == set()
    (line,) = [line for line in logged(effects) if line.startswith("Failover auth denied")]
    return line.partition(": ")[2]


def test_vote_for_a_replica_of_a_failed_master_is_fsynced_before_it_is_sent() -> None:
    bench = Voter()

    effects = bench.request(current_epoch=7)

    assert receivers(effects, MessageType.FAILOVER_AUTH_ACK) == {bench.candidate}
    (send,) = [effect for effect in effects if isinstance(effect, Send)]
    assert send.message.header.current_epoch == 7
    assert effects.index(SaveConfig(fsync=True)) < effects.index(send)
    assert "vars currentEpoch 7 lastVoteEpoch 7" in format_nodes_conf(bench.state)
    assert logged(effects) == [f"Failover auth granted to {bench.candidate.node_id} for epoch 7"]


def test_vote_is_denied_if_the_master_is_marked_fail_but_answers_with_cluster_state_ok() -> None:
    """It stays FAIL for a while after its return."""
    bench = Voter()
    bench.failed.fail_since_ms = bench.now_ms - 10
    bench.answer(bench.failed, state=ClusterHealth.OK)

    assert bench.failed.is_fail
    assert denial(bench.request()) == "its master is up"


def test_second_vote_in_the_same_epoch_is_denied() -> None:
    bench = Voter()
    second = bench.peer("s", of=bench.other)
    bench.other.flags |= NodeFlags.FAIL
    bench.request(current_epoch=7)

    assert denial(bench.request(from_=second, current_epoch=7)) == "already voted for epoch 7"


def test_vote_is_denied_if_the_current_epoch_of_the_request_is_old() -> None:
    bench = Voter()

    assert denial(bench.request(current_epoch=2)) == "reqEpoch (2) < curEpoch(3)"


def test_vote_is_denied_to_a_master() -> None:
    bench = Voter()

    assert denial(bench.request(from_=bench.other)) == "it is a master node"


@pytest.mark.parametrize("is_current", [True, False])
def test_vote_request_tells_the_master_of_a_new_replica_unless_it_is_from_an_old_epoch(is_current: bool) -> None:
    """CLUSTER FAILOVER directly after CLUSTER REPLICATE. The node had a greater config epoch than its master has."""
    bench = Voter()
    new = bench.peer("n", epoch=4)
    bench.state.current_epoch = 4
    claims = {"master_id": bench.other.node_id, "slots": third(2), "config_epoch": 3}

    effects = bench.request(from_=new, mflags=MessageFlags.FORCEACK, current_epoch=4 + is_current, **claims)

    assert receivers(effects, MessageType.FAILOVER_AUTH_ACK) == ({new} if is_current else set())
    assert (new.master is bench.other) is is_current


def test_vote_is_denied_to_a_replica_whose_master_is_unknown() -> None:
    bench = Voter()
    bench.state.remove_replica(bench.candidate)

    assert denial(bench.request(slots=[], config_epoch=0)) == "I don't know its master"


def test_vote_is_denied_if_the_replicas_master_is_not_marked_fail() -> None:
    bench = Voter()
    bench.failed.flags &= ~NodeFlags.FAIL

    assert denial(bench.request()) == "its master is up"


def test_vote_request_with_forceack_is_granted_while_the_master_is_up() -> None:
    bench = Voter()
    bench.failed.flags &= ~NodeFlags.FAIL

    effects = bench.request(mflags=MessageFlags.FORCEACK)

    assert receivers(effects, MessageType.FAILOVER_AUTH_ACK) == {bench.candidate}


def test_vote_is_denied_after_a_stale_fail_message_about_a_master_that_has_just_answered() -> None:
    """A replica that was stopped repeats it. This master has had an answer of the other one since."""
    bench = Voter()
    bench.failed.flags &= ~NodeFlags.FAIL
    bench.answer(bench.failed)

    bench.hear(bench.candidate, MessageType.FAIL, Fail(bench.failed.node_id))

    assert bench.failed.is_fail
    assert denial(bench.request()) == "its master is up"


@pytest.mark.parametrize(("after_ms", "votes"), [(2 * TIMEOUT_MS - 1, False), (2 * TIMEOUT_MS, True)])
def test_vote_for_another_replica_of_the_same_master_is_denied_for_two_node_timeouts(
    after_ms: int, votes: bool
) -> None:
    bench = Voter()
    bench.request()
    bench.now_ms += after_ms
    rival = bench.peer("s", of=bench.failed)

    effects = bench.request(from_=rival)

    assert (receivers(effects, MessageType.FAILOVER_AUTH_ACK) == {rival}) is votes
    if not votes:
        assert denial(effects) == "can't vote about this master before 1 milliseconds"


@pytest.mark.parametrize("has_lost_disk", [False, True])
def test_a_forced_rival_gets_a_vote_at_once_unless_the_master_has_lost_its_disk(has_lost_disk: bool) -> None:
    bench = Voter()
    bench.failed.has_lost_disk = has_lost_disk
    bench.request(mflags=MessageFlags.FORCEACK)
    rival = bench.peer("s", of=bench.failed)

    effects = bench.request(from_=rival, mflags=MessageFlags.FORCEACK)

    assert receivers(effects, MessageType.FAILOVER_AUTH_ACK) == (set() if has_lost_disk else {rival})


def test_vote_to_replace_a_master_is_granted_again_at_once_if_it_has_been_a_replica_since() -> None:
    """It was replaced, has returned, and is master again. Its next crash may come soon."""
    bench = Voter()
    bench.request()
    bench.state.turn_into_replica(bench.failed)
    bench.state.turn_into_master(bench.failed)

    effects = bench.request()

    assert receivers(effects, MessageType.FAILOVER_AUTH_ACK) == {bench.candidate}


def test_vote_is_denied_if_a_claimed_slot_has_an_owner_with_a_greater_config_epoch() -> None:
    """Cluster spec: the config epoch of the claimed slots must not be smaller than the one this master knows."""
    bench = Voter()

    effects = bench.request(config_epoch=2, slots=slots_to_bitmap([*third(1), third(2)[5]]))

    assert denial(effects) == f"slot {third(2)[5]} epoch (3) > reqEpoch (2)"


def test_vote_request_from_an_unknown_node_is_ignored() -> None:
    bench = Voter()

    assert bench.request(from_=stranger("x")) == []
    assert bench.state.last_vote_epoch == 0


def test_granting_a_vote_clears_the_fail_flag_of_the_candidate() -> None:
    """Otherwise the winner would be a failed master, and its replica would replace it at once."""
    bench = Voter()
    bench.candidate.flags |= NodeFlags.FAIL

    assert receivers(bench.request(), MessageType.FAILOVER_AUTH_ACK) == {bench.candidate}
    assert not bench.candidate.is_fail
