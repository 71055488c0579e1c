"""Chooses a durable shard's next membership change, and refuses commands that would cost the shard its majority.

A change begins only if the responsive nodes can commit it. The one exception leaves the master as the sole member,
which can then add a replica without a commit.

A new replica does not raise the quorum while a member is unresponsive. If C of A, B and C is down, adding D would raise
it from two to three. D therefore waits, and replaces C after a node timeout. C joins again when it returns.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.shard import Shard
from cluster.gossip.failure_detection.failure_detector import is_answering
from cluster.gossip.nodes import Node

ANSWER_MS_MAX: Final = 1500
"""A replica answers if its last acknowledgement is younger than this, and than a node timeout."""

LAST_PAIR: Final = (
    "ERR Node {} is one of the last two members of a durable shard, which would refuse all queries without it. Add a "
    "replica first, or send CONFIG SET durable-writes no to the master"
)
NEEDED_MEMBER: Final = (
    "ERR Without node {}, too few members of its durable shard answer: {} of the {} that are needed. First start or "
    "forget the members in durable_silent_members of CLUSTER INFO"
)
NO_MAJORITY: Final = (
    "ERR The durable shard cannot remove node {}, because only {} of its {} members answer. Start the others, "
    "unless another master serves the slots. If they are gone for good, send CLUSTER FAILOVER TAKEOVER to the member "
    "with the greatest durable_position"
)


def majority_of(count: int) -> int:
    """Return the number of nodes that commit among ``count`` members. A master alone commits nothing."""
    return max(count // 2 + 1, 2)


class Members:
    """One node's view of the members of its shard."""

    def __init__(self, shard: Shard, commits: Commits) -> None:
        self._shard = shard
        self._commits = commits
        self.departed: set[str] = set()
        """The members that have reported to be in another shard, or in none."""
        self._reported: list[str] = []

    def answers(self, node_id: str) -> bool:
        """Return whether a node works in this shard. A master judges by acknowledgements, other nodes by the bus."""
        shard, ctx = self._shard, self._shard.ctx
        node = ctx.state.find(node_id)
        if node is None or node.is_myself:
            return node is not None
        if not shard.leads:
            is_in_shard = node.shard_master is ctx.state.myself.shard_master or not self._has_master()
            return is_in_shard and is_answering(ctx, node)
        is_recent = self._unresponsive_ms(node_id) < min(ANSWER_MS_MAX, ctx.node_timeout_ms)
        return node_id in self._commits.progress and is_recent and not node.refused_since_ms

    def unresponsive(self) -> list[str]:
        """Return the members that do not answer."""
        return [node_id for node_id in self._shard.shard_config.members if not self.answers(node_id)]

    def _unresponsive_ms(self, node_id: str) -> int:
        progress = self._commits.progress.get(node_id)
        return self._shard.ctx.age_ms(self._shard.term_began_ms if progress is None else progress.received_ms)

    def _lost(self) -> list[str]:
        """Return the members that have not answered this master for a node timeout."""
        return [
            node_id
            for node_id in self.unresponsive()
            if self._unresponsive_ms(node_id) > self._shard.ctx.node_timeout_ms
        ]

    def _has_master(self) -> bool:
        shard, ctx = self._shard, self._shard.ctx
        return shard.leads or (shard.heard_ms > 0 and ctx.age_ms(shard.heard_ms) <= ctx.node_timeout_ms)

    # -- the master -----------------------------------------------------------------------------------

    def after_next_change(self) -> tuple[str, ...]:
        """Return the members after the first wanted change that the answering nodes can commit, if there is one."""
        for members in self._wanted_changes():
            if len(members) == 1 or sum(map(self.answers, members)) >= majority_of(len(members)):
                self.departed.intersection_update(members)
                return members
        return self._shard.shard_config.members

    def _wanted_changes(self) -> Iterator[tuple[str, ...]]:
        members, known = self._shard.shard_config.members, self._shard.ctx.state.nodes
        leaving = [node_id for node_id in members[1:] if node_id in self.departed or node_id not in known]
        joining = [node_id for node_id in self._commits.progress if node_id not in members and self.answers(node_id)]
        if joining:
            if len(members) % 2 == 0 or not self.unresponsive():
                yield (*members, joining[0])
            else:
                leaving += sorted(self._lost(), key=self._unresponsive_ms, reverse=True)
        for node_id in leaving:
            yield tuple(other for other in members if other != node_id)

    def warn(self) -> None:
        """Log the remedy when a further member has been unresponsive for a node timeout."""
        lost, count = self._lost(), len(self._shard.shard_config.members)
        spare = count - len(self.unresponsive()) - majority_of(count)
        if spare >= 0 and not set(lost) <= set(self._reported):
            self._shard.log(
                f"no answer from {', '.join(lost)}. The shard survives the failure of {spare} more of its {count} "
                "members. Restart each unresponsive member, or add a new replica and remove the old one with "
                "redis-cluster-cli del-node or CLUSTER FORGET."
            )
        self._reported = lost

    # -- operator commands ----------------------------------------------------------------------------

    def objection(self, node: Node) -> str:
        """Return the error for a command that takes ``node`` out of the shard, or nothing if the command may run."""
        shard, shard_config, node_id = self._shard, self._shard.shard_config, node.node_id
        count, has_slots = len(shard_config.members), bool(shard_config.slots.owned or shard_config.slots.importing)
        if shard.fence_reason or not (shard.is_active and has_slots and node_id in shard_config.members and count > 1):
            return ""
        answering = [other for other in shard_config.members if self.answers(other)]
        others = len(answering) - (node_id in answering)
        # An election and an unfinished change need a majority of the present members.
        is_settled = not shard.leads or self._commits.committed >= shard_config.position[1]
        is_direct = is_settled and self._has_master() and node_id != shard_config.members[0]
        needed = majority_of(count - is_direct)
        if others >= needed:
            return ""
        if len(answering) >= majority_of(count):
            return LAST_PAIR.format(node_id) if count == 2 else NEEDED_MEMBER.format(node_id, others, needed)
        # The shard has stopped. A node can still be taken for another use, and a master can drop its only replica.
        if node.is_myself or (count == 2 and shard.leads):
            return ""
        return NO_MAJORITY.format(node_id, len(answering), count)
