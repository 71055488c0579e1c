"""Resolves the split after a takeover or a member's removal: each node stays, joins the other shard or is fenced.

A takeover creates a child shard with a new id, and the original shard is its parent. Suppose that C takes over while A
and B are down, and B returns without finding its master. B joins C unless it has later writes. If it has, it remains a
candidate in the parent until the child gains a second member, and is then fenced, because each side may now have writes
that the other lacks.

A child yields to a parent whose master proves that it has a majority, and to a sibling of higher rank. A child that has
never had a second member has acknowledged nothing, so its nodes can safely join the other shard.

A fenced node is a replica that does not synchronise. It keeps its data, claims no slots, redirects clients and does not
vote, until a master of its own shard sends it LEADER or an operator assigns it a master.

takeover_cases.py gives the reason for each case, and checks/models/takeover.pml models the protocol.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.extensions.durability import slots
from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.records import (
    HISTORY_MAX,
    NO_POSITION,
    FenceReason,
    MessageKind,
    Position,
    ShardConfig,
    ShardMessage,
    Slots,
)
from cluster.extensions.durability.shard import Shard
from cluster.extensions.durability.takeover import Takeover
from cluster.extensions.durability.takeover_cases import (
    Meaning,
    PreVote,
    Rank,
    Reply,
    Resolution,
    meaning_of,
    reply_to,
    resolution_in_parent,
    resolution_in_sibling,
    resolution_of_joiner,
)
from cluster.gossip.failure_detection.failure_detector import is_answering
from cluster.gossip.nodes import Link, Node, new_node_id
from cluster.gossip.ownership import my_role
from cluster.gossip.wire.messages import Header
from cluster.slots.ranges import ranges_to_bits

POLL_MS: Final = 500
"""The time between the PreVotes of a fenced node."""
AHEAD_MS: Final = 2000
"""How long a node reports ``ahead`` after the last LEADER of a child that has less data."""
REMEDIES: Final = {
    FenceReason.SUPERSEDED: (
        "a takeover has split my shard, and I may have writes that the other part lacks. I keep them and stay out of "
        "the shard. While my CLUSTER INFO shows durable_stopped and my master is serving, you can discard them: copy "
        "my files, and send me CLUSTER REPLICATE with the id of the master. If you have removed me, send me CLUSTER "
        "RESET instead, and add me with redis-cluster-cli add-node."
    ),
    FenceReason.REMOVED: (
        "I was removed from my shard. While my CLUSTER INFO shows durable_stopped and the shard is serving, stop me, "
        "or send me CLUSTER RESET and add me with redis-cluster-cli add-node."
    ),
}
AHEAD: Final = (
    "node {} has taken over with less data than I have, and serves no client yet. While my CLUSTER INFO shows "
    "durable_stopped:ahead, you can keep my writes: start the other members, or send CLUSTER FAILOVER TAKEOVER to me."
)
UNJOINED_REPLICA: Final = (
    "ERR I have restarted without my data, and a takeover could erase replica {}. Send the command to that replica, "
    "and stop me if it refuses. If it is gone for good, send me CLUSTER FORGET with its id"
)


def new_child(shard: Shard, held: Slots) -> ShardConfig:
    """Return the first configuration of the shard that this node creates. An unused child is not listed as a parent."""
    old = shard.shard_config
    parents = old.parents if is_unused(old) else ((old.shard_id, shard.position), *old.parents[: HISTORY_MAX - 1])
    if not shard.has_data:  # The position names writes that this node has dropped.
        parents = tuple((shard_id, _least_position(shard)) for shard_id, _ in parents)
    # Acknowledgements name no shard. In a new term, those that are under way do not count.
    return ShardConfig(new_node_id(shard.ctx.rng), (shard.term + 1, 0), old.mode, (shard.my_id,), held, parents)


def with_past(shard: Shard, first: ShardConfig) -> ShardConfig:
    """Give a first shard configuration the parents and the removed ids of an ended shard that had some of its slots."""
    old = shard.shard_config
    if not shard.has_ended or not ranges_to_bits(old.slots.owned) & ranges_to_bits(first.slots.owned):
        return first
    # The ended shard went on as an ordinary one, so the new shard begins later than all its positions.
    parents = ((old.shard_id, (shard.term + 1, 0)), *old.parents[: HISTORY_MAX - 1]) if old.parents else ()
    return first._replace(parents=parents, removed=old.removed)


def _least_position(shard: Shard) -> Position:
    """Return the position of a node without a log marker. Keys rank above no keys, and below any marker."""
    return NO_POSITION if shard.ctx.local_node.is_database_empty() or shard.ctx.has_foreign_data() else (0, 1)


def is_unused(shard_config: ShardConfig) -> bool:
    """Return whether a takeover has created this shard, and it cannot have acknowledged a write."""
    return (
        bool(shard_config.parents)
        and len(shard_config.members) == 1
        and not shard_config.removed
        and shard_config.mode != "no"
    )


def _rank(shard_config: ShardConfig, ancestor_id: str) -> Rank:
    """Return whether a shard can have writes of its own since this ancestor, and what it took from there."""
    has_served = not is_unused(shard_config) or shard_config.parents[0][0] != ancestor_id
    return Rank(has_served, dict(shard_config.parents)[ancestor_id], shard_config.shard_id)


def _common_id(mine: ShardConfig, theirs: ShardConfig) -> str:
    """Return the id of the latest shard that both shard configurations name, as their own or as a parent, or
    nothing.
    """
    their_ids = (theirs.shard_id, *dict(theirs.parents))
    return next((one for one in (mine.shard_id, *dict(mine.parents)) if one in their_ids), "")


class Lineage:
    """Handles the shard messages that come from outside this node's shard."""

    def __init__(self, shard: Shard, commits: Commits, takeover: Takeover, misses_master: Callable[[], bool]) -> None:
        self._shard = shard
        self._commits = commits
        self._takeover = takeover
        self._misses_master = misses_master
        self._polled_ms = 0
        self._ahead_ms = 0
        """The last LEADER of a child that has less data than this node, and has not served."""
        self._stopped_ms = 0
        """The last message of another shard that has fenced this node, or would have."""
        self._child = ("", 0)
        """The id of the last child that has sent this master a PreVote, and the time of its first one."""

    def status(self, now_ms: int) -> str:
        """Return why this node waits for an operator, or nothing."""
        if self._shard.fence_reason:
            return self._shard.fence_reason.name.lower()
        return "ahead" if self._ahead_ms and now_ms - self._ahead_ms < AHEAD_MS else ""

    def objection(self, is_takeover: bool) -> str:
        """Return the error for CLUSTER FAILOVER, or nothing.

        A superseded node may take over from an unresponsive shard.
        """
        fence_reason, ctx = self._shard.fence_reason, self._shard.ctx
        if is_takeover and (replicas := self._shard.unjoined_replicas()):
            return UNJOINED_REPLICA.format(replicas[0].node_id)
        if is_takeover and fence_reason is FenceReason.SUPERSEDED:
            master, is_recent = ctx.state.myself.master, ctx.age_ms(self._stopped_ms) <= 2 * POLL_MS
            if master is None or not (is_recent and is_answering(ctx, master)):
                return ""
            return f"ERR No takeover while node {master.node_id} answers: {REMEDIES[fence_reason]}"
        return f"ERR {REMEDIES[fence_reason]}" if fence_reason else ""

    def tick(self) -> None:
        """Let a fenced node ask whether its shard wants it back."""
        shard = self._shard
        if shard.fence_reason and shard.ctx.age_ms(self._polled_ms) >= POLL_MS:
            self._polled_ms = shard.ctx.now_ms
            shard.notify(shard.peers(), MessageKind.PRE_VOTE)

    def intercept(self, link: Link, sender: Node | None, header: Header, message: ShardMessage) -> bool:
        """Process a message, also of an unknown node. Return False if the rules inside of a shard go on with it."""
        shard, mine, theirs = self._shard, self._shard.shard_config, message.shard_config
        common_id = _common_id(mine, theirs)
        if message.kind is MessageKind.PRE_VOTE:
            self._answer(link, sender, header, message, common_id)
        if sender is None or not shard.is_active:
            return sender is None
        claimed = int.from_bytes(header.slots, "little")
        if message.kind is MessageKind.NOT_MEMBER:
            self._takeover.on_outsider(sender)
            self._takeover.slots.on_outsider(sender)
        elif common_id and theirs.shard_id != mine.shard_id:
            return self._on_relative(sender, message, common_id, claimed)
        # From here on, a message with a common id is of this node's own shard.
        if message.kind is MessageKind.REMOVED:
            if self._is_removed_by(theirs, common_id):
                self._stop(FenceReason.REMOVED, sender, claimed)
            return True
        if shard.fence_reason and common_id:
            self._takeover.on_shard_message(sender, message)
            if self._lifts_fence(message):
                shard.log("my shard has a master, so I rejoin it.")
                shard.fence_reason = None
                shard.save()
        return shard.fence_reason is not None

    def _is_removed_by(self, theirs: ShardConfig, common_id: str) -> bool:
        """Return whether the shard configuration in a REMOVED message ends this node's membership."""
        if self._shard.my_id not in theirs.removed:
            return False
        if common_id:
            # A later shard configuration may have added this node again.
            return theirs.position >= self._shard.shard_config.position
        # The shard has begun anew under another id, so positions prove nothing. A master with a majority counts more.
        return self._is_leaderless()

    def _lifts_fence(self, message: ShardMessage) -> bool:
        """Return whether a message of its own shard lets this fenced node go on."""
        if message.kind is MessageKind.LEADER:
            return message.term >= self._shard.term
        # No LEADER comes after durable writes end. A superseded node still has writes to keep, and stays fenced.
        return (
            message.kind is MessageKind.OUTDATED
            and message.shard_config.mode == "no"
            and self._shard.fence_reason is FenceReason.REMOVED
        )

    def _answer(self, link: Link, sender: Node | None, header: Header, message: ShardMessage, common_id: str) -> None:
        """Answer a PreVote that no election of this node's shard will see."""
        shard, mine, asking_id = self._shard, self._shard.shard_config, message.shard_config.shard_id
        pre_vote = PreVote(
            is_known=sender is not None,
            is_removed=sender is None and header.sender in mine.removed and (shard.is_active or shard.has_ended),
            is_from_parent_or_sibling=common_id not in ("", mine.shard_id),
            is_from_child=common_id == mine.shard_id != asking_id,
            is_manual=message.is_manual,
            leads=shard.leads and shard.position[1] > 0,
            is_shard_config_committed=self._commits.committed >= mine.position[1],
            serves_ended_shard=shard.has_ended and shard.ctx.state.myself.slot_count > 0,
        )
        match reply_to(pre_vote):
            case Reply.REMOVED:
                shard.reply(link, ShardMessage(MessageKind.REMOVED, shard.term, mine))
            case Reply.ENDED:
                shard.reply(link, ShardMessage(MessageKind.OUTDATED, shard.term, mine))
            case Reply.CALL:
                assert sender is not None
                shard.notify([sender], MessageKind.LEADER)
            case Reply.PROVE_MAJORITY:
                assert sender is not None
                self._prove_majority(sender, asking_id)
            case Reply.OWN_STATE:
                self._answer_initiator(link, message, common_id)

    def _prove_majority(self, sender: Node, child_id: str) -> None:
        """Tell a child that this master lives, after a majority has followed it since the child's first PreVote."""
        shard, ctx = self._shard, self._shard.ctx
        if self._child[0] != child_id:
            self._child = (child_id, ctx.now_ms)
        if self._commits.has_majority_since(max(self._child[1], ctx.now_ms - ctx.node_timeout_ms)):
            shard.notify([sender], MessageKind.STILL_LEADER)

    def _answer_initiator(self, link: Link, message: ShardMessage, common_id: str) -> None:
        """Tell the initiator of a takeover what data this node has, if it is fenced, or that it is not a member."""
        shard = self._shard
        is_my_shard = message.shard_config.shard_id == shard.shard_config.shard_id
        if shard.fence_reason and is_my_shard:
            shard.reply(
                link,
                ShardMessage(MessageKind.STATUS, shard.term, shard.shard_config, shard.position, flag=shard.has_data),
            )
        elif not (shard.is_active and common_id and (is_my_shard or shard.has_data)):
            shard.reply(link, ShardMessage(MessageKind.NOT_MEMBER, message.term, message.shard_config))

    def _on_relative(self, sender: Node, message: ShardMessage, common_id: str, claimed: int) -> bool:
        """Join the sender's shard, fence this node, or stay.

        Return False if it has joined and must handle the message.
        """
        theirs = message.shard_config
        match meaning_of(message.kind, is_from_parent=common_id == theirs.shard_id, has_ended=theirs.mode == "no"):
            case Meaning.PARENT_CLAIMS:
                self._shard.notify([sender], MessageKind.PRE_VOTE)
            case Meaning.PARENT_LIVES:
                self._give_way_to_parent(sender, message, claimed)
            case Meaning.CALL:
                return self._on_call(sender, message, common_id, claimed)
        return True

    def _on_call(self, sender: Node, message: ShardMessage, common_id: str, claimed: int) -> bool:
        """React to the master of a child or a sibling. Return False if this node has joined a durable shard."""
        shard = self._shard
        resolution = self._resolution(sender, _rank(message.shard_config, common_id), common_id)
        if resolution is Resolution.JOIN:
            resolution = resolution_of_joiner(
                is_forgotten=message.kind is MessageKind.REMOVED, is_loading=shard.is_loading
            )
        if resolution not in (Resolution.STAY, Resolution.AHEAD):
            self._takeover.refuse(f"node {sender.node_id} has taken over already")
        match resolution:
            case Resolution.AHEAD:
                if not self.status(shard.ctx.now_ms):
                    shard.log(AHEAD.format(sender.node_id))
                self._ahead_ms = shard.ctx.now_ms
                self._takeover.on_outsider(sender)
            case Resolution.SUPERSEDED:
                self._stop(FenceReason.SUPERSEDED, sender, claimed)
            case Resolution.FORGOTTEN:
                self._stop(FenceReason.REMOVED, sender, claimed)
            case Resolution.JOIN:
                return not self._join(sender, message, claimed)
        return True

    def _resolution(self, sender: Node, theirs: Rank, common_id: str) -> Resolution:
        """Return what this node must do about the master of a child or a sibling."""
        shard, mine, least = self._shard, self._shard.shard_config, _least_position(self._shard)
        if common_id == mine.shard_id:
            has_own_master = not self._is_leaderless() and sender is not shard.ctx.state.myself.master
            return resolution_in_parent(max(shard.position, least), theirs, has_own_master=has_own_master)
        is_founder = shard.has_data and mine.members[0] == shard.my_id
        my_rank, has_keys = _rank(mine, common_id), least != NO_POSITION
        return resolution_in_sibling(
            my_rank, theirs, is_founder=is_founder, has_keys=has_keys, is_leaderless=self._is_leaderless()
        )

    def _join(self, master: Node, message: ShardMessage, claimed: int) -> bool:
        """Become a replica of a master that has all data of this node. Return whether its shard is durable."""
        shard = self._shard
        shard.log(f"node {master.node_id} has taken over, and has all my data. I join its shard.")
        self._follow(master, claimed)
        if message.kind is MessageKind.OUTDATED:
            shard.want_mode("no")
            shard.leave()
        else:
            shard.join(message.shard_config)
        return shard.is_active

    def _give_way_to_parent(self, master: Node, message: ShardMessage, claimed: int) -> None:
        """Rejoin a parent that has a majority, or fence this node if its shard may have acknowledged writes."""
        shard = self._shard
        if _rank(shard.shard_config, message.shard_config.shard_id).has_served:
            self._stop(FenceReason.SUPERSEDED, master, claimed)
            return
        shard.log(f"the majority around node {master.node_id} is alive, so I undo the takeover and return to it.")
        term = shard.term - 1  # The last term of the initiator in the parent.
        self._follow(master, claimed)
        shard.join(message.shard_config)
        shard.enter_term(term)
        if shard.term == term:
            shard.voted_for = shard.my_id  # This node may have voted in that term.
        shard.save()

    def _is_leaderless(self) -> bool:
        """Return whether this node knows no master of its shard that has a majority."""
        shard = self._shard
        return shard.is_stepping_down if shard.leads else shard.fence_reason is not None or self._misses_master()

    def _stop(self, fence_reason: FenceReason, master: Node, claimed: int) -> None:
        """Keep the data, and redirect clients to ``master``. A repeated message only renews the time."""
        shard = self._shard
        self._takeover.refuse(f"the shard continues at node {master.node_id}")
        self._stopped_ms = shard.ctx.now_ms
        if shard.fence_reason is fence_reason and shard.ctx.state.myself.master is master:
            return
        shard.log(REMEDIES[fence_reason])
        shard.fence_reason, shard.leads, shard.is_confirmed_by_master, shard.heard_ms = fence_reason, False, False, 0
        shard.replication.state.required_replid = ""
        self._follow(master, claimed)

    def _follow(self, master: Node, claimed: int) -> None:
        """Become a replica of a master that is no member of this node's shard."""
        shard = self._shard
        shard.ctx.state.turn_into_master(master)
        slots.assign(shard, master, claimed)
        my_role.reconfigure_as_replica_of(shard.ctx, master, is_successor=True)
        shard.save()  # The new master has taken this node out of its shard.
