"""Direct tests of each condition in extensions/durability/commits.py."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.commits import DROP, SEND, WAIT, Commits
from cluster.extensions.durability.group_commit import BATCH_MS
from cluster.extensions.durability.records import format_shard_config
from cluster.extensions.durability.shard import LEASE_MS, PROMISE_MS
from tests.extensions.durability.member_harness import (
    EARLIER,
    LATER,
    ME,
    POSITION,
    SHARD_CONFIG,
    TERM,
    A,
    B,
    MemberHarness,
)
from tests.support.engines import START_MS, TIMEOUT_MS, node_id
from tests.support.situations import Situations, arrange

SITUATIONS: Situations = {
    "leader": {"shard.leads": True},
    "follower": {"shard.leads": False},
    "no_data": {"shard.data_set": -1},
    "halted": {"shard.is_halted": True},
    "other_history": {"stream.required_replid": "other"},
    "later_term": {"shard.term": TERM + 1},
    "later_log": {"shard.position": (TERM + 1, 1)},
    "partitioned": {"commits.partitioned_ms": START_MS + 1},
    "unconfirmed": {"shard.is_confirmed_by_master": False},
}


class Member(MemberHarness):
    def __init__(self) -> None:
        super().__init__()
        self.stream = self.shard.replication.state
        self.stream.required_replid, self.stream.master_host = self.stream.replid, self.a.ip
        self.commits = Commits(self.shard)

    def receive(self, term: int = TERM, index: int = 6, committed: int = 5, rest: str = "") -> None:
        self.commits.on_marker(f"{term} {index} {committed} {self.now_ms} {rest}".strip().encode(), self.now_ms)

    def ack_words(self) -> list[str]:
        return self.commits.take_ack(self.now_ms, is_stored=True).decode().rstrip().rpartition("\n")[2].split()


class Master(Member):
    """A master that has stored the first log marker of its term."""

    def __init__(self, members: tuple[str, ...] = (ME, A, B)) -> None:
        super().__init__()
        self.shard.leads, self.stream.master_host = True, None
        self.shard.shard_config = SHARD_CONFIG._replace(members=members)
        self.commits.begin_term()
        self.append()

    def append(self, written: int = 0) -> None:
        self.stream.master_repl_offset += written
        self.commits.append_marker(self.now_ms)
        self.commits.note_stored(self.now_ms)

    def ack(self, sender: str = A, *, term: int = TERM, index: int = 1, awaited: int = 0) -> None:
        self.commits.on_ack(f"{sender} {term} {index} {START_MS} {awaited}".encode(), self.now_ms)
        self.commits.count(self.now_ms)


@pytest.mark.parametrize(
    ("given", "verdict"), [("", SEND), ("follower", DROP), ("no_data", DROP), ("halted", DROP), ("later_log", DROP)]
)
def test_a_committed_reply_needs_the_master_that_issued_it(given: str, verdict: int) -> None:
    node = Master()
    ticket = node.commits.ticket(START_MS)
    node.ack()
    assert arrange(node, SITUATIONS, given).commits.verdict(ticket, START_MS) == verdict


@pytest.mark.parametrize(
    ("given", "after_ms", "verdict"), [("", 0, WAIT), ("", TIMEOUT_MS + 1, DROP), ("partitioned", 0, DROP)]
)
def test_an_uncommitted_reply_waits_while_a_majority_may_answer(given: str, after_ms: int, verdict: int) -> None:
    node = arrange(Master(), SITUATIONS, given)
    node.ack()
    node.append(written=1)
    assert node.commits.verdict(node.commits.ticket(START_MS), START_MS + after_ms) == verdict


def test_a_read_waits_after_the_lease_has_expired() -> None:
    node = Master()
    node.ack()
    node.wait(LEASE_MS)
    assert node.commits.verdict(node.commits.ticket(node.now_ms), node.now_ms) == WAIT
    assert node.commits.has_majority_since(START_MS)
    assert not node.commits.has_majority_since(START_MS + 1)


def test_a_replica_needs_a_commit_but_no_lease() -> None:
    node = arrange(Member(), SITUATIONS, "partitioned")
    ticket = node.commits.ticket(START_MS)
    assert node.commits.verdict(ticket, START_MS) == WAIT
    node.receive(committed=6)
    assert node.commits.verdict(ticket, START_MS) == SEND


@pytest.mark.parametrize(("written", "after_ms", "is_due"), [(0, 0, False), (1, 0, True), (0, LEASE_MS, True)])
def test_a_write_or_an_old_lease_needs_a_marker(written: int, after_ms: int, is_due: bool) -> None:
    node = Master()
    node.stream.master_repl_offset += written
    node.commits.request_commit(START_MS + after_ms)
    assert node.commits.is_marker_due == is_due


def test_a_replica_asks_once_for_the_index_that_its_clients_await() -> None:
    node = Member()
    for expected in (["6"], []):
        node.commits.request_commit(START_MS)
        assert node.ack_words()[4:] == expected
    node.receive()
    assert node.ack_words()[4] == "6"
    node.shard.enter_term(TERM + 1)
    node.receive(TERM + 1)
    assert node.ack_words()[4] == "0"


@pytest.mark.parametrize(
    ("given", "sender", "term"), [("follower", A, TERM), ("", A, TERM - 1), ("", node_id("f"), TERM)]
)
def test_an_acknowledgement_needs_a_master_its_term_and_a_known_sender(given: str, sender: str, term: int) -> None:
    node = arrange(Master(), SITUATIONS, given)
    node.ack(sender, term=term)
    assert not node.commits.progress


def test_a_sole_member_commits_nothing() -> None:
    node = Master((ME,))
    node.ack()
    assert node.commits.committed == 0


def test_the_commit_index_advances_only_on_an_acknowledgement() -> None:
    node = Master()
    node.stream.master_repl_offset += 1
    node.commits.append_marker(START_MS)
    node.ack(index=2)
    node.commits.note_stored(node.now_ms)
    node.commits.count(START_MS)
    assert node.commits.committed == 1


@pytest.mark.parametrize(
    ("members", "acks", "agree"),
    [
        ((ME, A, B), {A: 1, B: 1}, True),
        ((ME, A, B), {A: 1}, False),
        ((ME, A, B), {A: 1, B: 0}, False),
        ((ME, node_id("e")), {}, True),
        ((ME, node_id("e"), node_id("f")), {}, False),
    ],
)
def test_all_known_members_must_store_the_configuration(
    members: tuple[str, ...], acks: dict[str, int], agree: bool
) -> None:
    node = Master(members)
    for sender, index in acks.items():
        node.ack(sender, index=index)
    assert node.commits.do_all_agree() == agree


@pytest.mark.parametrize("round_trip_ms", [0, BATCH_MS + 1])
def test_writes_are_batched_only_on_a_fast_network(round_trip_ms: int) -> None:
    node = Master()
    node.wait(round_trip_ms)
    node.ack()
    assert not node.commits.delays_marker(node.now_ms)
    node.wait(50)
    node.ack(B)  # The slow minority does not count.
    node.append(written=1)
    assert node.commits.delays_marker(node.now_ms) == (round_trip_ms == 0)
    assert not node.commits.delays_marker(node.now_ms + BATCH_MS + 1)


def test_marker_after_a_commit_on_a_slow_disk_waits_for_the_replies_once() -> None:
    node = Master()
    node.ack()
    node.stream.master_repl_offset += 1
    node.commits.append_marker(node.now_ms)
    node.wait(20)
    node.commits.note_stored(node.now_ms)
    node.commits.note_stored(node.now_ms + 1000)  # An iteration without a write has not synced.
    node.ack(index=2)
    assert node.commits.delays_marker(node.now_ms)
    assert node.commits.group.expected_until_ms == node.now_ms + 5
    node.commits.group.note_replies(set())
    node.ack(B, index=2)
    assert not node.commits.delays_marker(node.now_ms)


@pytest.mark.parametrize(("index", "awaited", "is_due"), [(1, 0, False), (1, 1, True), (0, 1, False), (0, 2, True)])
def test_a_waiting_replica_gets_a_marker_if_there_is_news(index: int, awaited: int, is_due: bool) -> None:
    node = Master()
    node.stream.master_repl_offset += 1
    node.ack(index=index, awaited=awaited)
    assert node.commits.is_marker_due == is_due


def test_replicas_learn_of_a_commit_with_the_next_marker() -> None:
    node = Master()
    node.ack()
    assert not node.commits.are_replicas_informed()
    node.append()
    assert node.commits.are_replicas_informed()


def test_a_marker_carries_the_configuration_after_a_change_or_a_greeting(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Master()
    markers: list[bytes] = []
    monkeypatch.setattr(node.shard.replication.feed, "feed_without_database", markers.append)
    node.commits.on_ack(b"1x1", START_MS)
    assert node.commits.is_greeted()
    node.append()
    assert not node.commits.is_greeted()
    node.append()
    node.shard.shard_config = SHARD_CONFIG._replace(position=LATER)
    node.append()
    assert [SHARD_CONFIG.shard_id.encode() in marker for marker in markers] == [True, False, True]
    assert node.shard.position == LATER


@pytest.mark.parametrize("text", [b"a b", b"a" * 41])
def test_a_malformed_greeting_is_refused(text: bytes) -> None:
    with pytest.raises(ValueError, match="unpack"):
        Master().commits.on_ack(text, START_MS)


@pytest.mark.parametrize(("term", "committed"), [(-1, 5), (TERM, 7)])
def test_a_malformed_marker_is_refused(term: int, committed: int) -> None:
    with pytest.raises(ValueError, match="invalid numbers"):
        Member().receive(term, committed=committed)


@pytest.mark.parametrize(
    ("given", "marker"), [("leader", LATER), ("other_history", LATER), ("no_data", LATER), ("", EARLIER)]
)
def test_markers_that_leave_the_position_unchanged(given: str, marker: tuple[int, int]) -> None:
    node = arrange(Member(), SITUATIONS, given)
    node.receive(*marker, committed=0)
    assert node.shard.position == POSITION


@pytest.mark.parametrize(("term", "heard_ms"), [(TERM, START_MS), (TERM - 1, 0)])
def test_only_a_marker_of_the_current_term_is_a_heartbeat(term: int, heard_ms: int) -> None:
    node = Member()
    node.receive(term)
    assert node.shard.heard_ms == heard_ms


def test_a_marker_of_another_shard_ends_the_acknowledgements() -> None:
    node = Member()
    node.receive(rest=format_shard_config(SHARD_CONFIG._replace(shard_id=node_id("2"))))
    node.receive()
    assert not node.ack_words()


@pytest.mark.parametrize("given", ["other_history", "halted", "later_term"])
def test_a_member_that_no_longer_follows_sends_no_acknowledgement(given: str) -> None:
    node = Member()
    node.receive()
    assert not arrange(node, SITUATIONS, given).ack_words()


def test_an_acknowledgement_needs_stored_data_and_suspends_voting() -> None:
    node = Member()
    node.wait(1)
    node.receive()
    assert not node.commits.take_ack(node.now_ms, is_stored=False)
    assert not node.commits.has_acknowledged()
    assert node.ack_words()[:3] == [ME, str(TERM), "6"]
    assert node.shard.promised_until_ms == node.now_ms + PROMISE_MS
    assert node.commits.has_acknowledged()
    node.stream.data_set_number += 1
    assert not node.commits.has_acknowledged()


@pytest.mark.parametrize("given", ["unconfirmed", "no_data"])
def test_a_replica_counts_again_when_the_master_echoes_its_greeting(given: str) -> None:
    node = arrange(Member(), SITUATIONS, given)
    config = format_shard_config(SHARD_CONFIG)
    node.receive(rest=f"{config} x{node.stream.data_set_number}")
    (greeting,) = node.ack_words()
    node.receive(rest=f"{config} {greeting}")
    assert node.ack_words()[0] == ME


def test_a_new_term_forgets_the_progress_the_lease_and_the_partition_of_the_last_one() -> None:
    master = Master()
    commits = master.commits
    master.ack(awaited=1)
    master.append(written=1)
    commits.partitioned_ms = START_MS + 1
    assert commits.has_majority_since(START_MS) and not commits.has_majority_since(START_MS + 1)

    commits.begin_term()

    assert (commits.progress, commits.committed, commits.answered_ms, commits.partitioned_ms) == ({}, 0, 0, 0)
    assert master.shard.position == (TERM, 0) and not commits.has_majority_since(0)
    commits.append_marker(master.now_ms)
    assert not commits.delays_marker(master.now_ms)
    master.ack()
    assert commits.committed == 0 and not commits.is_marker_due


def test_a_marker_of_another_shard_gives_no_position_and_no_sign_of_life() -> None:
    member = Member()

    member.receive(rest=format_shard_config(SHARD_CONFIG._replace(shard_id=node_id("2"), position=LATER)))

    assert (member.shard.position, member.shard.shard_config, member.shard.heard_ms) == (POSITION, SHARD_CONFIG, 0)


def test_a_new_data_set_forgets_what_the_markers_have_committed() -> None:
    member = Member()
    member.receive()
    member.commits.request_commit(member.now_ms)

    member.commits.forget_markers()

    assert (member.commits.committed, member.commits.marked_ms, member.ack_words()[-1]) == (0, 0, "0")
    assert member.commits.needed_index() == 7
