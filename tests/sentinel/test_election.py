"""The votes of Sentinels, and their count."""

from __future__ import annotations

import pytest

from cluster.sentinel import election
from cluster.sentinel.state import Flag
from tests.sentinel.rule_harness import DELAY_MS, EPOCH, NOW_MS, RuleHarness
from tests.support.situations import Facts, given, rows


def voted(votes: str, quorum: int = 1) -> RuleHarness:
    """Each word is the vote of another Sentinel: ``-`` is none, ``old`` and ``new`` are of other epochs."""
    bench = RuleHarness(sentinels=len(votes.split()))
    bench.master.quorum = quorum
    for other, word in zip(bench.others, votes.split(), strict=True):
        other.flags = Flag.S_DOWN if word == "down" else 0
        other.leader = None if word in ("-", "down") else word
        other.leader_epoch = EPOCH + {"old": -1, "new": 1}.get(word, 0)
    return bench


@pytest.mark.parametrize(
    ("facts", "epoch", "votes"),
    [
        ({}, EPOCH - 1, False),
        ({}, EPOCH, True),
        ({}, EPOCH + 1, True),
        ({"master.leader_epoch": EPOCH - 1}, EPOCH, True),
        ({"master.leader_epoch": EPOCH}, EPOCH, False),
        ({"master.leader_epoch": EPOCH + 1}, EPOCH, False),
        ({"ctx.state.forgotten_epoch": None}, EPOCH + 1, False),
        ({"ctx.state.forgotten_epoch": EPOCH + 1}, EPOCH, False),
        ({"ctx.state.forgotten_epoch": EPOCH}, EPOCH, False),
        ({"ctx.state.forgotten_epoch": EPOCH - 1}, EPOCH, True),
    ],
    ids=rows,
)
def test_sentinel_votes_only_in_the_latest_epoch_and_only_if_it_cannot_have_voted_in_it(
    facts: Facts, epoch: int, votes: bool
) -> None:
    bench = RuleHarness()
    given(bench, facts)

    election.vote(bench.ctx, bench.master, epoch, "x")

    assert ((bench.master.leader, bench.master.leader_epoch) == ("x", epoch)) is votes
    assert bench.ctx.state.current_epoch == max(epoch, EPOCH)


@pytest.mark.parametrize(("candidate", "start_ms"), [("a", NOW_MS + DELAY_MS), ("me", None), ("x", NOW_MS + DELAY_MS)])
def test_sentinel_vote_is_saved_first_and_delays_an_own_failover_if_it_is_for_another(candidate: str, start_ms) -> None:
    bench = RuleHarness()

    election.vote(bench.ctx, bench.master, EPOCH, candidate.encode().decode())

    assert (bench.take(), bench.master.failover_start_ms) == (["SaveConfig", "+vote-for-leader"], start_ms)


@pytest.mark.parametrize(
    ("before", "age_ms", "after"), [(None, 4999, None), (None, 5000, EPOCH), (None, 5001, EPOCH), (2, 5000, 2)]
)
def test_sentinel_that_may_have_forgotten_a_vote_listens_for_five_seconds(before, age_ms: int, after) -> None:
    ctx = RuleHarness().ctx
    ctx.state.forgotten_epoch = before

    election.end_listening(ctx, NOW_MS - age_ms)

    assert ctx.state.forgotten_epoch == after


@pytest.mark.parametrize(
    ("votes", "quorum", "leader"),
    [
        ("", 1, "me"),
        ("", 2, None),
        ("-", 1, None),
        ("me", 1, "me"),
        ("- -", 1, None),
        ("x -", 1, "x"),
        ("x x", 1, "x"),
        ("x -", 3, None),
        ("old old", 1, None),
        ("new new", 1, None),
        ("x - -", 1, None),
        ("y x x", 1, "x"),
        ("x x - -", 1, "x"),
        ("x x - - -", 1, None),
        ("x x x - - -", 1, "x"),
    ],
)
def test_sentinel_leader_needs_a_majority_and_the_quorum_in_one_epoch(votes: str, quorum: int, leader) -> None:
    bench = voted(votes, quorum)

    assert election.elected(bench.ctx, bench.master, EPOCH) == leader


@pytest.mark.parametrize("own_epoch", [EPOCH - 1, EPOCH + 1])
def test_own_sentinel_vote_of_another_epoch_does_not_count(own_epoch: int) -> None:
    bench = voted("x -")
    given(bench, {"master.leader": "x", "master.leader_epoch": own_epoch, "ctx.state.current_epoch": EPOCH + 1})

    assert election.cast_votes(bench.ctx, bench.master, epoch=EPOCH) == {"x": 1}


@pytest.mark.parametrize(
    ("votes", "is_split"),
    [
        ("x y", True),
        ("x x", False),
        ("x -", False),
        ("- -", False),
        ("x old", False),
        ("x new", False),
        ("x down", True),
        ("down down", False),
        ("x y z -", True),
        ("x y down down", True),
        ("x down down down", False),
        ("x y z w - -", True),
    ],
)
def test_sentinel_election_is_split_if_enough_are_up_and_no_candidate_can_win(votes: str, is_split: bool) -> None:
    bench = voted(votes)
    given(bench.master, {"leader": "me", "leader_epoch": EPOCH})

    assert election.is_split(bench.ctx, bench.master, EPOCH) is is_split
