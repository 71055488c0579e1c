"""Each case of a takeover, and each fact that decides between two cases."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.records import MessageKind, Position
from cluster.extensions.durability.takeover_cases import (
    Inquiry,
    Meaning,
    PreVote,
    Rank,
    Reply,
    Resolution,
    Verdict,
    meaning_of,
    reply_to,
    resolution_in_parent,
    resolution_in_sibling,
    resolution_of_joiner,
    verdict_of,
)


@pytest.mark.parametrize(
    ("local_node", "verdict"),
    [
        ("", Verdict.ALONE),
        ("has_master awaits_member has_member_ahead", Verdict.ASK_MASTER),
        ("has_master is_stopped", Verdict.ALONE),
        ("is_loading has_member_ahead", Verdict.WAIT),
        ("awaits_member has_busy_member", Verdict.WAIT),
        ("has_member_ahead can_be_elected", Verdict.MEMBER_AHEAD),
        ("can_be_elected has_busy_member", Verdict.ELECTION),
        ("can_be_elected is_stopped", Verdict.ALONE),
        ("has_busy_member", Verdict.BUSY_MEMBER),
    ],
)
def test_the_verdict_of_an_inquiry(local_node: str, verdict: Verdict) -> None:
    assert verdict_of(Inquiry(**dict.fromkeys(local_node.split(), True))) is verdict


@pytest.mark.parametrize(
    ("local_node", "reply"),
    [
        ("is_known leads", Reply.NONE),
        ("is_known leads is_from_parent_or_sibling is_manual", Reply.CALL),
        ("leads is_from_parent_or_sibling", Reply.REMOVED),
        ("is_known is_from_parent_or_sibling", Reply.NONE),
        ("leads is_removed is_shard_config_committed", Reply.REMOVED),
        ("leads is_removed is_manual", Reply.NONE),
        ("is_removed is_shard_config_committed is_manual", Reply.NONE),
        ("is_known serves_ended_shard is_from_parent_or_sibling", Reply.ENDED),
        ("serves_ended_shard is_from_parent_or_sibling", Reply.REMOVED),
        ("serves_ended_shard is_removed", Reply.REMOVED),
        ("is_known serves_ended_shard", Reply.NONE),
        ("is_known leads is_from_child is_manual", Reply.PROVE_MAJORITY),
        ("leads is_from_child", Reply.NONE),
        ("is_known is_from_child", Reply.NONE),
        ("is_known is_manual", Reply.OWN_STATE),
    ],
)
def test_the_reply_to_a_pre_vote(local_node: str, reply: Reply) -> None:
    assert reply_to(PreVote(*(name in local_node.split() for name in PreVote._fields))) is reply


UNUSED = Rank(False, (1, 5), "b")
RICHER = Rank(False, (1, 6), "a")
SERVED = Rank(True, (1, 4), "a")


@pytest.mark.parametrize(
    ("position", "child", "has_own_master", "resolution"),
    [
        ((1, 5), UNUSED, True, Resolution.STAY),
        ((1, 5), UNUSED, False, Resolution.JOIN),
        ((1, 4), SERVED, False, Resolution.JOIN),
        ((1, 6), UNUSED, False, Resolution.AHEAD),
        ((2, 0), SERVED, False, Resolution.SUPERSEDED),
    ],
)
def test_the_resolution_of_a_node_of_the_parent(
    position: Position, child: Rank, has_own_master: bool, resolution: Resolution
) -> None:
    assert resolution_in_parent(position, child, has_own_master=has_own_master) is resolution


@pytest.mark.parametrize(
    ("mine", "theirs", "local_node", "resolution"),
    [
        (SERVED, RICHER, "is_leaderless", Resolution.STAY),
        (RICHER, UNUSED, "is_founder is_leaderless", Resolution.STAY),
        (RICHER, UNUSED, "", Resolution.STAY),
        (RICHER, UNUSED, "is_leaderless", Resolution.JOIN),
        (RICHER, UNUSED, "is_leaderless has_keys", Resolution.SUPERSEDED),
        (RICHER, SERVED, "is_founder", Resolution.SUPERSEDED),
        (UNUSED, RICHER, "is_founder has_keys", Resolution.JOIN),
        (UNUSED, UNUSED._replace(shard_id="c"), "is_founder has_keys", Resolution.JOIN),
        (SERVED, SERVED._replace(shard_id="c"), "", Resolution.SUPERSEDED),
    ],
)
def test_the_resolution_of_a_node_of_a_sibling(
    mine: Rank, theirs: Rank, local_node: str, resolution: Resolution
) -> None:
    named = {name: name in local_node.split() for name in ("is_founder", "has_keys", "is_leaderless")}

    assert resolution_in_sibling(mine, theirs, **named) is resolution


@pytest.mark.parametrize(
    ("is_forgotten", "is_loading", "resolution"),
    [
        (False, False, Resolution.JOIN),
        (False, True, Resolution.LOADING),
        (True, False, Resolution.FORGOTTEN),
        (True, True, Resolution.FORGOTTEN),
    ],
)
def test_the_resolution_of_a_node_that_could_join(is_forgotten: bool, is_loading: bool, resolution: Resolution) -> None:
    assert resolution_of_joiner(is_forgotten=is_forgotten, is_loading=is_loading) is resolution


@pytest.mark.parametrize(
    ("is_from_parent", "has_ended", "meanings"),
    [
        (True, False, {MessageKind.LEADER: Meaning.PARENT_CLAIMS, MessageKind.STILL_LEADER: Meaning.PARENT_LIVES}),
        (True, True, {MessageKind.LEADER: Meaning.PARENT_CLAIMS, MessageKind.STILL_LEADER: Meaning.PARENT_LIVES}),
        (False, False, {MessageKind.LEADER: Meaning.CALL, MessageKind.REMOVED: Meaning.CALL}),
        (
            False,
            True,
            {MessageKind.LEADER: Meaning.CALL, MessageKind.REMOVED: Meaning.CALL, MessageKind.OUTDATED: Meaning.CALL},
        ),
    ],
)
def test_the_meaning_of_each_message_from_a_related_shard(
    is_from_parent: bool, has_ended: bool, meanings: dict[MessageKind, Meaning]
) -> None:
    found = {kind: meaning_of(kind, is_from_parent=is_from_parent, has_ended=has_ended) for kind in MessageKind}

    assert found == dict.fromkeys(MessageKind, Meaning.NONE) | meanings
