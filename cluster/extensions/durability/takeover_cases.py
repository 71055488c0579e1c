"""The decision tables for a takeover and its aftermath, as pure functions that takeover.py and lineage.py act on.

Suppose that the shard of A, B and C has lost its majority, and an operator sends CLUSTER FAILOVER TAKEOVER to B. Then B
is the *initiator* of a new shard, which is a *child* of the former one, its *parent*. If C gets the command too while
it cannot reach B, its child is a *sibling* of B's. When these nodes meet again, each must decide whether to stay in its
shard or to join the other. That depends on whether a shard has *served*, which means that it can have acknowledged a
write.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from cluster.extensions.durability.records import MessageKind, Position

# -- the node that has got CLUSTER FAILOVER TAKEOVER ----------------------------------------------------


class Verdict(enum.Enum):
    """The results of an inquiry, in the order of their precedence."""

    ASK_MASTER = enum.auto()
    """A master and a majority answer. An ordinary failover loses nothing."""
    WAIT = enum.auto()
    """A member may still answer, or the end of this node's load changes its position."""
    MEMBER_AHEAD = enum.auto()
    """A member with more data answers. A new shard would lack writes that can still be saved."""
    ELECTION = enum.auto()
    """The members that answer can elect this node, so the shard continues without losing a write."""
    BUSY_MEMBER = enum.auto()
    """An unresponsive member's port accepts connections. That member runs, and may have more data."""
    ALONE = enum.auto()
    """The shard cannot go on in any other way."""


class Inquiry(NamedTuple):
    """The facts that a node has collected since the command."""

    has_master: bool = False
    """True if a majority answers, and one of its members leads."""
    can_be_elected: bool = False
    is_stopped: bool = False
    """True if this node is fenced. It gets no votes and no stream in its shard."""
    is_loading: bool = False
    awaits_member: bool = False
    has_member_ahead: bool = False
    has_busy_member: bool = False


def verdict_of(inquiry: Inquiry) -> Verdict:
    """Return the first verdict that applies."""
    cases = (
        (Verdict.ASK_MASTER, inquiry.has_master and not inquiry.is_stopped),
        (Verdict.WAIT, inquiry.is_loading or inquiry.awaits_member),
        (Verdict.MEMBER_AHEAD, inquiry.has_member_ahead),
        (Verdict.ELECTION, inquiry.can_be_elected and not inquiry.is_stopped),
        (Verdict.BUSY_MEMBER, inquiry.has_busy_member),
    )
    return next((verdict for verdict, applies in cases if applies), Verdict.ALONE)


# -- the node that gets a PreVote --------------------------------------------------------------------------


class Reply(enum.Enum):
    """The replies to a PreVote, apart from those of an election."""

    REMOVED = enum.auto()
    """The requester is forgotten, and its shard goes on here. Without this reply, it would go on claiming the slots."""
    CALL = enum.auto()
    """The requester is in the parent or in a sibling.

    This master's shard configuration lets it decide whether to join.
    """
    ENDED = enum.auto()
    """The shard continues here without durable writes, so no master will send LEADER to the requester."""
    PROVE_MAJORITY = enum.auto()
    """The requester is in a child. A child gives way only to a majority that has lived since the takeover."""
    OWN_STATE = enum.auto()
    """The requester may take over, and would otherwise take this node for a busy member."""
    NONE = enum.auto()


class PreVote(NamedTuple):
    """The facts about a PreVote and its receiver."""

    is_known: bool = True
    """False if the receiver has forgotten the requester, or has never known it."""
    is_removed: bool = False
    """True if the requester is unknown, and the receiver's shard configuration names it as a former member."""
    is_from_parent_or_sibling: bool = False
    is_from_child: bool = False
    is_manual: bool = False
    leads: bool = False
    """True if the receiver is an elected master, and has sent the first log marker of its term."""
    is_shard_config_committed: bool = False
    serves_ended_shard: bool = False
    """True if the receiver has slots, and its shard has turned durable writes off."""


def reply_to(pre_vote: PreVote) -> Reply:
    """Return the first reply that applies."""
    if pre_vote.leads and pre_vote.is_from_parent_or_sibling:
        return Reply.CALL if pre_vote.is_known else Reply.REMOVED
    if pre_vote.leads and pre_vote.is_removed:
        # A successor can undo a removal that is not committed, and then needs the member.
        return Reply.REMOVED if pre_vote.is_shard_config_committed else Reply.NONE
    if pre_vote.serves_ended_shard and (pre_vote.is_from_parent_or_sibling or pre_vote.is_removed):
        return Reply.ENDED if pre_vote.is_known else Reply.REMOVED
    if pre_vote.leads and pre_vote.is_from_child and pre_vote.is_known:
        return Reply.PROVE_MAJORITY
    # A removed node takes the unresponsive receiver for a busy member, and so takes nothing over.
    return Reply.OWN_STATE if pre_vote.is_manual and not pre_vote.is_removed else Reply.NONE


# -- the node that gets a message from a related shard --------------------------------------------------


class Meaning(enum.Enum):
    """The meanings of a message from an ancestor, a child or a sibling."""

    PARENT_CLAIMS = enum.auto()
    """A master of the parent sends LEADER. It may have lost its majority, so this node checks with a PreVote."""
    PARENT_LIVES = enum.auto()
    """A majority of the parent has lived since the takeover. It can acknowledge writes, so the child gives way."""
    CALL = enum.auto()
    """A child or a sibling goes on, with or without durable writes.

    Two shards claim the slots: see :class:`Resolution`.
    """
    NONE = enum.auto()
    """The message shows no master. A candidate or a replica of another shard has no say here."""


def meaning_of(kind: MessageKind, *, is_from_parent: bool, has_ended: bool) -> Meaning:
    """Return the meaning of a message. ``has_ended``: the sender's shard has turned durable writes off."""
    if is_from_parent:
        return {MessageKind.LEADER: Meaning.PARENT_CLAIMS, MessageKind.STILL_LEADER: Meaning.PARENT_LIVES}.get(
            kind, Meaning.NONE
        )
    # The master of an ended shard sends no LEADER. It answers a PreVote with OUTDATED.
    is_call = kind in (MessageKind.LEADER, MessageKind.REMOVED) or (kind is MessageKind.OUTDATED and has_ended)
    return Meaning.CALL if is_call else Meaning.NONE


# -- the node that the master of a child or a sibling calls ---------------------------------------------


class Resolution(enum.Enum):
    """What a node does when it hears the master of a related shard."""

    STAY = enum.auto()
    """This node's shard takes precedence, so the sender must yield."""
    AHEAD = enum.auto()
    """This node has more data, and the sender has acknowledged nothing, so all writes can still be saved."""
    SUPERSEDED = enum.auto()
    """Each side may have writes that the other lacks. This node is fenced, and an operator decides about its data."""
    JOIN = enum.auto()
    """The sender has all data of this node, so a full sync loses nothing."""
    FORGOTTEN = enum.auto()
    """This node could join, but the sender has forgotten it and would not accept it, so it is fenced."""
    LOADING = enum.auto()
    """This node could join, but its position changes when it finishes loading. The sender will retry."""


class Rank(NamedTuple):
    """The precedence of a child among its siblings. The greater rank wins."""

    has_served: bool
    origin: Position
    """The position in the common ancestor with which the child began."""
    shard_id: str


def resolution_in_parent(position: Position, child: Rank, *, has_own_master: bool) -> Resolution:
    """Return the resolution for a node of the parent. ``has_own_master``: a master with a majority leads that node."""
    if has_own_master:
        return Resolution.STAY
    if position <= child.origin:
        return Resolution.JOIN
    return Resolution.SUPERSEDED if child.has_served else Resolution.AHEAD


def resolution_in_sibling(
    mine: Rank, theirs: Rank, *, is_founder: bool, has_keys: bool, is_leaderless: bool
) -> Resolution:
    """Return the resolution for a node of a sibling. ``is_leaderless``: it knows no master with a majority."""
    # B and C each take over, and D joins B's shard. If B dies before that shard serves, D cannot be elected in it.
    # So D gives way to C's shard, even if B's ranks higher.
    if mine > theirs and (mine.has_served or is_founder or not is_leaderless):
        return Resolution.STAY
    # A node that has joined has no position until it has synchronised, but may have all of its initiator's data.
    has_later_origin = (is_founder or has_keys) and mine.origin > theirs.origin
    return Resolution.SUPERSEDED if mine.has_served or has_later_origin else Resolution.JOIN


def resolution_of_joiner(*, is_forgotten: bool, is_loading: bool) -> Resolution:
    """Return the resolution for a node whose data allows it to join the sender."""
    if is_forgotten:
        return Resolution.FORGOTTEN
    return Resolution.LOADING if is_loading else Resolution.JOIN
