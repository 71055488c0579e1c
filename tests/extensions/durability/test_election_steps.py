"""Direct tests of each condition in extensions/durability/election.py."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.election import (
    COMPLAIN_MS,
    ELECTION_TIMEOUT_MS,
    GO_ON_WITH_THE_REST,
    NOTICE_MS,
    OTHER_SHARD,
    PRECEDENCE_MS,
    REPEAT_MS,
    RETIREMENT_MS,
    TOO_FEW_MEMBERS,
    Election,
)
from cluster.extensions.durability.records import FenceReason, MessageKind
from cluster.gossip.effects import DeleteKeysInSlots, StartReplication, StopReplication
from cluster.gossip.engine_context import SAVE_FSYNC, SAVE_UPDATE_FSYNC
from cluster.gossip.extensions.causes import Cause, Loss
from cluster.gossip.nodes import ClusterHealth, Condition, Node, NodeFlags
from cluster.gossip.state import NOTHING_TO_DO
from cluster.gossip.wire.messages import MessageType
from cluster.store.replication.state import LinkState, MasterClient, Transfer
from tests.extensions.durability.member_harness import (
    EARLIER,
    LATER,
    ME,
    SHARD_CONFIG,
    TERM,
    A,
    B,
    MemberHarness,
    note,
    notes,
)
from tests.support.engines import START_MS, TIMEOUT_MS, logged, node_id, of_kind, receivers
from tests.support.situations import Situations, arrange

SITUATIONS: Situations = {
    "leader": {"shard.leads": True},
    "no_data": {"shard.data_set": -1},
    "halted": {"shard.is_halted": True},
    "fenced": {"shard.fence_reason": FenceReason.REMOVED},
    "loading": {"stream.transfer": Transfer(START_MS, is_received=True)},
    "bad_disk": {"state.failing_files": ("aof",)},
    "heard": {"shard.heard_ms": START_MS},
    "quiet": {"shard.heard_ms": START_MS - TIMEOUT_MS},
    "lost_disk": {"a.has_lost_disk": True},
    "refusing": {"a.refused_since_ms": 1},
    "just_refusing": {"a.refused_since_ms": START_MS},
    "unresponsive": {"a.unresponsive_ms": TIMEOUT_MS},
    "stopping": {"a.is_stopping": True},
    "crashed": {"a.crashed_ms": START_MS},
    "manual": {"state.manual.can_start": True},
    "paused": {"state.manual.master_offset": 0},
    "master": {"myself.flags": NodeFlags.MYSELF | NodeFlags.MASTER | NodeFlags.NOFAILOVER},
    "masterless": {"myself.master": None},
    "nofailover": {"myself.flags": NodeFlags.MYSELF | NodeFlags.SLAVE | NodeFlags.NOFAILOVER},
    "resigned": {"shard.is_stepping_down": True, "shard.step_down_ms": START_MS},
    "resumed": {"shard.step_down_ms": START_MS},
    "long_resigned": {"shard.is_stepping_down": True, "shard.step_down_ms": START_MS - RETIREMENT_MS},
    "listening": {"election.later_owners.is_listening": lambda: True},
    "later_owner": {"election.later_owners.objection": lambda: "slots have moved."},
    "takeover_allowed": {"election.takeover.decide": lambda: True},
    "takeover_refused": {"election.takeover.decide": lambda: False},
    "takeover": {"state.manual.accepts_loss": True},
    "foreign_data": {"state.has_foreign_data": True},
    "sole": {"shard.shard_config": SHARD_CONFIG._replace(members=(ME,))},
    "removed": {"shard.shard_config": SHARD_CONFIG._replace(members=(B,))},
    "last_master": {"shard.shard_config": SHARD_CONFIG._replace(members=(ME, A, B))},
    "five": {"shard.shard_config": SHARD_CONFIG._replace(members=(A, ME, B, node_id("c"), node_id("d")))},
    "on_request": {"shard.shard_config": SHARD_CONFIG._replace(mode="on-request")},
    "later_config": {"shard.shard_config": SHARD_CONFIG._replace(position=LATER)},
    "returned": {"shard.returned_ms": START_MS},
    "promised": {"shard.promised_until_ms": START_MS + COMPLAIN_MS},
    "unconfirmed": {"shard.is_confirmed_by_master": False},
    "later_term": {"shard.term": TERM + 1},
    "later_log": {"shard.position": LATER},
    "earlier_log": {"shard.position": EARLIER},
    "longer_stream": {"data.offset": 1},
    "standby": {"myself.replica_priority": 1},
    "b_standby": {"b.replica_priority": 1},
    "b_dead": {"b.refused_since_ms": 1},
    "b_heard": {"b.data_received_ms": START_MS + 1},
    "b_nofailover": {"b.flags": NodeFlags.SLAVE | NodeFlags.NOFAILOVER},
    "b_bad_disk": {"b.condition": Condition.HAS_BAD_DISK},
    "noticed": {"ctx.now_ms": START_MS + NOTICE_MS},
    "late": {"ctx.now_ms": START_MS + PRECEDENCE_MS},
    "committed": {"commits.committed": 6},
    "voted_a": {"shard.voted_for": A},
    "voted_b": {"shard.voted_for": B},
    "link_up": {"stream.link": LinkState.CONNECTED},
    "same_history": {"stream.replid": "new"},
    "known_history": {"stream.required_replid": "new"},
}


class Member(MemberHarness):
    """A replica that has not heard its master, and is free to vote."""

    def __init__(self, given: str = "") -> None:
        super().__init__()
        self.settings.cluster_crash_timeout = self.settings.cluster_silence_timeout = 500
        self.shard.promised_until_ms = 0
        self.stream = self.shard.replication.state
        self.commits = Commits(self.shard)
        self.election = Election(self.shard, self.commits)
        arrange(self, SITUATIONS, given)

    def sent(self) -> set[MessageKind]:
        return {message.kind for _, message in notes(self.take())}

    def advance(self, after_ms: int = 0) -> set[MessageKind]:
        self.wait(after_ms)
        self.election.advance()
        return self.sent()

    def receive(self, sender: Node, kind: MessageKind, **fields: Any) -> set[MessageKind]:
        handlers = {MessageKind.PRE_VOTE: self.election.on_pre_vote, MessageKind.REQUEST_VOTE: self.election.on_request}
        handlers.get(kind, self.election.on_answer)(sender, note(kind, **fields))
        return self.sent()

    def campaign(self, term: int = TERM) -> bool:
        """Run a PreVote that ``b`` grants, and return whether this node requests votes."""
        self.advance()
        return MessageKind.REQUEST_VOTE in self.receive(self.b, MessageKind.PRE_VOTE_RESPONSE, term=term)


@pytest.mark.parametrize(
    "given",
    [
        "",
        "masterless",
        "heard manual",
        "quiet lost_disk",
        "quiet refusing",
        "quiet unresponsive",
        "sole no_data",
        "takeover_allowed",
        "takeover takeover_refused",
    ],
)
def test_reasons_for_a_pre_vote(given: str) -> None:
    node = Member(given)
    assert node.advance() == (set() if "sole" in given else {MessageKind.PRE_VOTE})
    assert node.shard.term == TERM


@pytest.mark.parametrize(
    "given",
    [
        "quiet",
        "heard lost_disk",
        "heard refusing",
        "heard unresponsive",
        "quiet just_refusing",
        "halted",
        "fenced",
        "leader manual",
    ],
)
def test_no_reason_for_a_pre_vote(given: str) -> None:
    assert not Member(given).advance()


def test_a_sole_member_elects_itself() -> None:
    node = Member("sole")
    node.election.advance()
    assert of_kind(node.take(), StopReplication)
    node.shard.leads = False
    node.election.advance()
    assert node.shard.term == TERM + 2
    assert not of_kind(node.take(), StopReplication)


@pytest.mark.parametrize(
    "given",
    [
        "",
        "resumed",
        "long_resigned",
        "resigned manual",
        "nofailover manual",
        "master returned",
        "returned lost_disk",
        "returned manual paused",
        "heard manual",
        "heard manual paused last_master",
    ],
)
def test_a_granted_pre_vote_starts_an_election(given: str) -> None:
    assert Member(given).campaign()


@pytest.mark.parametrize(
    "given",
    [
        "no_data",
        "loading",
        "bad_disk",
        "resigned",
        "listening",
        "later_owner",
        "nofailover",
        "removed",
        "five",
        "returned",
        "returned masterless",
        "heard",
        "heard manual paused",
        "leader manual",
        "later_term",
    ],
)
def test_a_granted_pre_vote_starts_no_election(given: str) -> None:
    node = Member()
    node.advance()
    assert not arrange(node, SITUATIONS, given).receive(node.b, MessageKind.PRE_VOTE_RESPONSE)


@pytest.mark.parametrize("timeout_ms", [TIMEOUT_MS, 2 * PRECEDENCE_MS])
def test_the_master_has_a_head_start_after_a_cluster_wide_shutdown(timeout_ms: int) -> None:
    node = Member("returned")
    node.settings.cluster_node_timeout = timeout_ms
    assert not node.campaign()
    node.wait(max(timeout_ms, PRECEDENCE_MS) - 1)
    assert not node.campaign()
    node.wait(1)
    assert node.campaign()


def test_requests_are_repeated_until_the_election_times_out() -> None:
    node = Member()
    node.campaign()
    assert [node.advance(ms) for ms in (1, REPEAT_MS, 2 * ELECTION_TIMEOUT_MS)] == [
        set(),
        {MessageKind.REQUEST_VOTE},
        {MessageKind.PRE_VOTE},
    ]
    node.receive(node.b, MessageKind.VOTE, term=TERM + 1)
    assert not node.shard.leads


@pytest.mark.parametrize(("voter", "repeats"), [("a", {MessageKind.REQUEST_VOTE}), ("b", set())])
def test_the_vote_of_the_master_is_passed_on_once(voter: str, repeats: set[MessageKind]) -> None:
    node = Member("five")
    node.advance()
    assert not node.receive(node.a, MessageKind.PRE_VOTE_RESPONSE)
    node.wait(REPEAT_MS)
    assert node.campaign()
    assert [node.receive(node.find(voter), MessageKind.VOTE, term=TERM + 1) for _ in range(2)] == [repeats, set()]


@pytest.mark.parametrize(("given", "flag"), [("", False), ("last_master", True), ("manual", False)])
def test_messages_say_whether_the_failover_is_manual_and_the_master_consents(given: str, flag: bool) -> None:
    node = Member(given)
    node.election.advance()
    assert notes(node.take())[0][1].is_manual == (given == "manual")
    node.election.on_answer(node.b, note(MessageKind.PRE_VOTE_RESPONSE))
    assert notes(node.take())[0][1].has_consent == flag


@pytest.mark.parametrize("voter", ["a", "b"])
def test_a_candidate_respects_the_lease_unless_the_master_votes_for_it(voter: str) -> None:
    node = Member("promised")
    node.campaign()
    node.receive(node.find(voter), MessageKind.VOTE, term=TERM + 1)
    assert node.shard.leads == (voter == "a")


@pytest.mark.parametrize(
    ("given", "cause"),
    [
        ("", Cause.SILENCE),
        ("stopping", Cause.SHUTDOWN),
        ("refusing", Cause.CRASH),
        ("crashed", Cause.CRASH),
        ("unconfirmed", Cause.RESTART),
        ("masterless", Cause.STEPPED_DOWN),
        ("masterless long_resigned", Cause.NO_MAJORITY),
    ],
)
def test_the_recorded_cause(given: str, cause: Cause) -> None:
    node = Member(f"sole {given}")
    node.advance()
    assert node.state.promotions[-1].trigger.cause is cause


@pytest.mark.parametrize(("given", "loss"), [("", Loss.NONE), ("on_request", Loss.NONE_DURABLE)])
def test_the_record_after_the_master_has_stepped_down(given: str, loss: Loss) -> None:
    node = Member(given)
    node.receive(node.a, MessageKind.PRE_VOTE)
    node.campaign()
    node.receive(node.b, MessageKind.VOTE, term=TERM + 1)
    (promotion,) = node.state.promotions
    assert (promotion.trigger.cause, promotion.loss) == (Cause.STEPPED_DOWN, loss)


@pytest.mark.parametrize(
    ("given", "loss", "text"),
    [("", Loss.POSSIBLE, "after position 3-5"), ("no_data", Loss.INCOMPLETE_COPY, "no position")],
)
def test_a_takeover_reports_its_loss(given: str, loss: Loss, text: str) -> None:
    node = Member(f"takeover takeover_allowed {given}")
    node.election.advance()
    assert node.state.promotions[-1].loss is loss
    assert text in "".join(logged(node.take()))


@pytest.mark.parametrize(
    ("given", "deleted"),
    [("sole", set()), ("takeover takeover_allowed", {2}), ("takeover takeover_allowed foreign_data", {2, 3})],
)
def test_a_takeover_deletes_the_keys_of_other_shards(given: str, deleted: set[int]) -> None:
    node = Member(given)
    node.peer("c", slots=[2])
    node.data.slots_with_keys = {1, 2, 3}
    node.election.advance()
    assert {slot for effect in of_kind(node.take(), DeleteKeysInSlots) for slot in effect.slots} == deleted


@pytest.mark.parametrize(("given", "advice"), [("", TOO_FEW_MEMBERS), ("later_owner", GO_ON_WITH_THE_REST)])
def test_a_stuck_election_logs_advice_at_intervals(given: str, advice: str) -> None:
    node = Member(given)

    def log_after(duration_ms: int) -> str:
        node.wait(duration_ms)
        node.election.advance()
        return "".join(logged(node.take()))

    assert not log_after(0)
    assert advice in log_after(COMPLAIN_MS)
    assert not log_after(REPEAT_MS)
    node.election.on_declined_lead(node.a)
    assert OTHER_SHARD.format(A) in log_after(COMPLAIN_MS - 1)
    assert advice in log_after(COMPLAIN_MS)


@pytest.mark.parametrize(
    ("given", "sender"),
    [
        ("", "b"),
        ("heard", "a"),
        ("longer_stream returned", "a"),
        ("longer_stream late", "b"),
        ("longer_stream earlier_log", "b"),
        ("longer_stream no_data", "b"),
    ],
)
def test_a_pre_vote_is_granted(given: str, sender: str) -> None:
    node = Member(given)
    assert node.receive(node.find(sender), MessageKind.PRE_VOTE) == {MessageKind.PRE_VOTE_RESPONSE}


@pytest.mark.parametrize(
    ("given", "sender"),
    [("heard", "b"), ("leader", "b"), ("later_log", "b"), ("longer_stream", "a"), ("longer_stream returned", "b")],
)
def test_a_pre_vote_is_denied(given: str, sender: str) -> None:
    node = Member(given)
    assert not node.receive(node.find(sender), MessageKind.PRE_VOTE)


@pytest.mark.parametrize(
    ("fields", "heard_ms", "returned_ms"),
    [
        ({}, 0, START_MS),
        ({"position": EARLIER}, 0, 0),
        ({"term": TERM - 1}, START_MS, START_MS),
        ({"flag": True}, START_MS, START_MS),
    ],
)
def test_a_pre_vote_of_the_master_shows_that_it_has_stepped_down(
    fields: dict[str, Any], heard_ms: int, returned_ms: int
) -> None:
    node = Member("heard returned")
    node.receive(node.a, MessageKind.PRE_VOTE, **fields)
    assert (node.shard.heard_ms, node.shard.returned_ms) == (heard_ms, returned_ms)


@pytest.mark.parametrize(
    ("given", "replies"),
    [
        ("heard", {MessageKind.STATUS, MessageKind.PRE_VOTE_RESPONSE}),
        ("leader", set()),
        ("leader committed", {MessageKind.PRE_VOTE_RESPONSE}),
    ],
)
def test_a_master_grants_a_manual_pre_vote_after_its_last_commit(given: str, replies: set[MessageKind]) -> None:
    node = Member(given)
    assert node.receive(node.b, MessageKind.PRE_VOTE, flag=True) == replies


@pytest.mark.parametrize(("given", "has_data"), [("", True), ("no_data", False), ("no_data loading", True)])
def test_the_status_says_whether_the_member_has_data(given: str, has_data: bool) -> None:
    node = Member(given)
    node.election.on_pre_vote(node.b, note(MessageKind.PRE_VOTE, flag=True))
    assert notes(node.take())[0][1].has_data == has_data


def test_a_candidate_behind_the_configuration_is_told_the_last_membership_change() -> None:
    node = Member("later_config")
    assert node.receive(node.b, MessageKind.PRE_VOTE) == {MessageKind.MEMBERS}


@pytest.mark.parametrize(("given", "index", "since"), [("", 0, 0), ("", 2, 1), ("later_config", 0, 1)])
def test_an_earlier_membership_change_counts_for_the_same_configuration(given: str, index: int, since: int) -> None:
    node = Member(given)
    node.election.on_members(note(MessageKind.MEMBERS, position=(TERM, index)))
    assert node.shard.members_since == (TERM, since)


@pytest.mark.parametrize("given", ["voted_a", "later_term", "later_log", "later_config", "promised"])
def test_a_vote_is_denied(given: str) -> None:
    node = Member(given)
    assert not node.receive(node.b, MessageKind.REQUEST_VOTE)


@pytest.mark.parametrize(("given", "has_consent"), [("", False), ("voted_b", False), ("promised", True)])
def test_a_vote_is_granted(given: str, has_consent: bool) -> None:
    node = Member(given)
    assert node.receive(node.b, MessageKind.REQUEST_VOTE, flag=has_consent) == {MessageKind.VOTE}
    assert node.shard.voted_for == B


@pytest.mark.parametrize("given", ["", "promised"])
def test_a_voter_awaits_the_outcome_and_repeated_requests_do_not_extend_that(given: str) -> None:
    node = Member(given)
    node.receive(node.b, MessageKind.REQUEST_VOTE)
    assert not node.advance(ELECTION_TIMEOUT_MS - 1)
    assert not node.receive(node.b, MessageKind.PRE_VOTE)
    node.receive(node.b, MessageKind.REQUEST_VOTE)
    assert node.advance(ELECTION_TIMEOUT_MS + 1) == {MessageKind.PRE_VOTE}


@pytest.mark.parametrize(("given", "master"), [("", "b"), ("leader", "a"), ("later_term", "a")])
def test_a_member_follows_the_master_of_its_term(given: str, master: str) -> None:
    node = Member(given)
    node.election.on_lead(node.b, note(MessageKind.LEADER), 1 << 1)
    assert node.myself.master is node.find(master)


@pytest.mark.parametrize(
    ("given", "reconnects"),
    [("link_up", True), ("same_history", True), ("link_up same_history", False), ("known_history", False)],
)
def test_a_replica_reconnects_for_a_new_replication_history(given: str, reconnects: bool) -> None:
    node = Member(given)
    node.election.on_lead(node.a, note(MessageKind.LEADER, replid="new"), 1 << 1)
    assert bool(of_kind(node.take(), StartReplication)) == reconnects


@pytest.mark.parametrize("replid", ["new", "other"])
def test_a_replica_takes_back_the_replication_id_of_its_link(replid: str) -> None:
    node = Member()
    node.stream.master = MasterClient(replid=replid, read_offset=0, applied_offset=0, last_interaction_ms=0)
    node.election.on_lead(node.a, note(MessageKind.LEADER, replid="new"), 1 << 1)
    assert (node.stream.replid == "new") == (replid == "new")


def test_a_halted_sole_member_does_not_elect_itself() -> None:
    node = Member("sole halted")
    node.advance()
    assert not node.shard.leads


@pytest.mark.parametrize(
    ("given", "granting", "stands"),
    [
        ("", "a", True),
        ("standby", "a", False),
        ("standby", "b", True),
        ("standby b_standby", "a", True),
        ("standby b_dead", "a", True),
        ("standby b_nofailover", "a", True),
        ("standby b_bad_disk", "a", True),
        ("standby noticed", "a", True),
        ("standby noticed b_heard", "a", False),
        ("standby late b_heard", "a", True),
        ("standby manual", "a", True),
    ],
)
def test_a_candidate_waits_only_for_a_preferred_replica_that_can_win(given: str, granting: str, stands: bool) -> None:
    member = Member(given)
    member.election.advance()

    member.election.on_answer(member.find(granting), note(MessageKind.PRE_VOTE_RESPONSE))

    assert member.shard.term == TERM + stands


def is_saved(node: Member) -> bool:
    """Return whether nodes.conf gets the present term and vote before the next message, and forget that."""
    todo, node.state.todo = node.state.todo, NOTHING_TO_DO
    _, term, _, voted_for, *_ = node.state.durable_record.split(";")
    return todo & SAVE_FSYNC == SAVE_FSYNC and (int(term), voted_for) == (node.shard.term, node.shard.voted_for)


def test_a_vote_is_saved_before_each_message_that_depends_on_it_and_logged_once() -> None:
    voter, candidate = Member(), Member()
    for lines in ([f"Durable shard: voting for {B} in term {TERM}."], []):
        voter.election.on_request(voter.b, note(MessageKind.REQUEST_VOTE))
        assert is_saved(voter) and voter.shard.voted_for == B and logged(voter.take()) == lines

    candidate.advance()
    candidate.election.on_answer(candidate.b, note(MessageKind.PRE_VOTE_RESPONSE))
    assert is_saved(candidate) and (candidate.shard.term, candidate.shard.voted_for) == (TERM + 1, ME)
    assert "asking for votes" in logged(candidate.take())[0]
    assert candidate.advance(REPEAT_MS) == {MessageKind.REQUEST_VOTE} and is_saved(candidate)


@pytest.mark.parametrize("given", ["", "promised"])
def test_a_member_that_is_asked_for_its_vote_gives_up_its_own_pre_vote(given: str) -> None:
    node = Member(given)
    node.advance()
    node.receive(node.a, MessageKind.REQUEST_VOTE)

    assert not node.receive(node.b, MessageKind.PRE_VOTE_RESPONSE)
    assert not node.advance(ELECTION_TIMEOUT_MS - 1)


def test_the_election_timeout_grows_up_to_the_node_timeout_and_begins_anew_when_a_master_is_heard() -> None:
    node, ranges = Member(), []
    node.rng.randrange = lambda stop: ranges.append(stop) or 7
    for wait_ms in (ELECTION_TIMEOUT_MS, 2 * ELECTION_TIMEOUT_MS, TIMEOUT_MS):
        assert node.campaign(node.shard.term) and ranges.pop() == wait_ms
        assert node.advance(wait_ms + 6) == {MessageKind.REQUEST_VOTE}
        node.wait(REPEAT_MS)
    node.campaign(node.shard.term)

    node.shard.heard_ms = node.now_ms
    node.advance()
    assert not node.receive(node.b, MessageKind.VOTE, term=node.shard.term) and not node.shard.leads
    node.shard.heard_ms = 0
    node.wait(REPEAT_MS)
    assert node.campaign(node.shard.term) and ranges.pop() == ELECTION_TIMEOUT_MS


@pytest.mark.parametrize(
    "given", ["sole manual long_resigned returned unconfirmed committed", "takeover takeover_allowed fenced"]
)
def test_the_winner_begins_its_term_claims_the_slots_under_a_new_epoch_and_tells_all_nodes(given: str) -> None:
    node, promotions = Member(given), []
    shard, epoch = node.shard, node.state.current_epoch
    node.settings.cluster_require_full_coverage = False
    node.ctx.hooks.on_promotion.append(lambda: promotions.append(1))
    node.state.health_clock.evidence_since_ms, shard.yields_to_successors = 1, True

    node.election.advance()

    effects = node.take()
    assert node.state.todo & SAVE_UPDATE_FSYNC == SAVE_UPDATE_FSYNC and is_saved(node)
    assert (shard.term, shard.voted_for, shard.position, node.commits.committed) == (TERM + 1, ME, (TERM + 1, 0), 0)
    assert shard.leads and shard.is_confirmed_by_master and promotions == [1]
    assert not (shard.is_stepping_down or shard.yields_to_successors or shard.returned_ms or shard.fence_reason)
    assert (node.myself.config_epoch, node.myself.slot_count, node.state.health) == (epoch + 1, 1, ClusterHealth.OK)
    assert not (node.state.manual.can_start or node.state.manual.accepts_loss or shard.is_new)
    assert receivers(effects, MessageType.PONG) == {node.a, node.b}
    assert f"Durable shard: I am the master of term {TERM + 1}." in logged(effects)


def test_a_winner_tells_all_nodes_also_if_the_cluster_state_stays_the_same() -> None:
    node = Member("sole")
    node.election.advance()

    assert receivers(node.take(), MessageType.PONG) == {node.a, node.b}


def test_a_member_follows_a_new_master_that_it_has_known_as_a_replica() -> None:
    node = Member("returned")

    node.election.on_lead(node.b, note(MessageKind.LEADER, replid="new", flag=True), 0)

    assert node.b.is_master and node.myself.master is node.b
    assert (node.shard.heard_ms, node.shard.returned_ms, node.stream.required_replid) == (START_MS, 0, "new")
    assert node.stream.resume_points.master_is_restarted
