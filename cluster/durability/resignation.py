"""The resignation of a master that has had no majority for a node timeout.

Invariants  A master that has resigned tells the members to elect another one. It is no candidate itself, and keeps
            its term until they do. If its majority returns first, it goes on like a master that was paused. So it
            needs no votes from members that have lost their data meanwhile.
Units       Monotonic milliseconds.
"""

from __future__ import annotations

from typing import Final

from cluster.durability.commits import Commits
from cluster.durability.shard import Shard
from cluster.gossip import silence
from cluster.replication.replica import ReplicaState

SILENCE_MS_MIN: Final = 1500
"""A replica that gets no marks, or loads a snapshot, gives a sign of life only once a second."""


def review(shard: Shard, commits: Commits) -> bool:
    """Resign, or go on as the master. Return True if that has changed."""
    ctx = shard.ctx
    is_late = ctx.age_ms(max(commits.answered_ms, shard.term_began_ms)) > ctx.node_timeout_ms
    has_resigned = is_late and _count_fed_members(shard) + 1 < shard.charter.quorum
    if has_resigned:
        shard.resigned_ms = ctx.now_ms
    if has_resigned == shard.has_resigned:
        return False
    shard.has_resigned = has_resigned
    shard.log("no majority replicates from me, so I step down." if has_resigned else "a majority is back.")
    return True


def stop_if_cut_off(shard: Shard, commits: Commits) -> None:
    """Stop serving if the machines of a majority are silent.

    This master asks for no successor. The others elect one if they can, and after a stalled switch they need none.
    """
    ctx = shard.ctx
    if silence.is_cut_off(ctx) and silence.is_long(ctx, ctx.age_ms(max(commits.answered_ms, shard.term_began_ms))):
        if commits.cut_off_ms <= commits.answered_ms:
            shard.log("the machines of a majority are silent, so I stop serving.")
        commits.cut_off_ms = ctx.now_ms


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
        for replica in shard.replication.feed.replicas
        if replica.named_id in names
    )
