"""Makes a master step down when it has had no majority for a node timeout (Raft's CheckQuorum), or its disk fails.

The master asks the members to elect a successor, but keeps its term until they do. If its majority returns first, it
resumes as if it had been paused, and so needs no votes from members that have lost their data meanwhile.

A master with a failing disk steps down only if the members with working disks are a majority without it. No role
changes when all disks are full.
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.shard import Shard
from cluster.gossip.failure_detection.extensions import unresponsive_hosts
from cluster.gossip.failure_detection.failure_detector import is_answering
from cluster.gossip.nodes import Condition
from cluster.store.replication.replica import ReplicaState

SILENCE_MS_MIN: Final = 1500
"""A replica that gets no markers, or loads a snapshot, gives a sign of life only once a second."""
SUCCESSORS_MS: Final = 150
"""Disks that fill together, or are repaired together, report that within this time."""


def review(shard: Shard, commits: Commits) -> bool:
    """Step down, or resume as the master. Return True if that has changed."""
    ctx = shard.ctx
    is_late = ctx.age_ms(max(commits.answered_ms, shard.term_began_ms)) > ctx.node_timeout_ms
    is_stepping_down = is_late and _count_fed_members(shard) + 1 < shard.shard_config.quorum
    is_replaceable = bool(ctx.state.failing_files) and not is_stepping_down and _has_successors(shard, commits)
    shard.successors_since_ms = (shard.successors_since_ms or ctx.now_ms) if is_replaceable else 0
    shard.yields_to_successors = is_replaceable and ctx.age_ms(shard.successors_since_ms) >= SUCCESSORS_MS
    is_stepping_down |= shard.yields_to_successors
    if is_stepping_down:
        shard.step_down_ms = ctx.now_ms
    if is_stepping_down == shard.is_stepping_down:
        return False
    shard.is_stepping_down = is_stepping_down
    reason = "my disk is failing" if shard.yields_to_successors else "no majority replicates from me"
    shard.log(f"{reason}, so I step down." if is_stepping_down else "I remain the master.")
    return True


def stop_if_partitioned(shard: Shard, commits: Commits) -> None:
    """Stop serving if the machines of a majority are unresponsive.

    This master asks for no successor. The others elect one if they can, and after a stalled switch they need none.
    """
    ctx = shard.ctx
    if unresponsive_hosts.is_partitioned(ctx) and unresponsive_hosts.is_long(
        ctx, ctx.age_ms(max(commits.answered_ms, shard.term_began_ms))
    ):
        if commits.partitioned_ms <= commits.answered_ms:
            shard.log("the hosts of a majority are unresponsive, so I stop serving.")
        commits.partitioned_ms = ctx.now_ms


def _has_successors(shard: Shard, commits: Commits) -> bool:
    """Return whether the other members can elect a master and commit."""
    sound = [
        node
        for node in shard.peers()
        if node.node_id in commits.progress and is_answering(shard.ctx, node)
        if Condition.HAS_BAD_DISK not in node.condition
    ]
    return len(sound) >= shard.shard_config.quorum and not all(node.is_nofailover for node in sound)


def _count_fed_members(shard: Shard) -> int:
    """Count the members that take the stream or a snapshot. A slow synchronisation is no reason for an election.

    A link names its node only after the synchronisation. Until then, the link counts as that of a member.
    """
    ctx = shard.ctx
    limit_ms = max(ctx.node_timeout_ms, SILENCE_MS_MIN)
    names = {"", *[node.node_id for node in shard.peers()]}
    return sum(
        replica.state is not ReplicaState.ONLINE
        or ctx.age_ms(max(replica.ack_ms, replica.session.last_active_ms)) <= limit_ms
        for replica in shard.replication.feed.counted_replicas()
        if replica.named_id in names
    )
