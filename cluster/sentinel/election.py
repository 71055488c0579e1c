"""Elections of the leader: the Sentinel that performs a failover.

A Sentinel votes at most once per epoch and master. Its vote is on disk before any Sentinel counts it, the voter
included. A failover has the epoch in which its votes were given.

A vote that cannot be saved counts too, or no master would be replaced while the disk is full. The process remembers it.
A Sentinel that cannot save at its start may have forgotten such a vote. It first listens to the others for five
seconds, and then votes only in epochs that are new to all of them.

See sentinelVoteLeader() and sentinelGetLeader() in sentinel.c. In Redis, votes of a later epoch can decide an earlier
failover. Two Sentinels can then win with the same config epoch.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from cluster.sentinel.context import Context
from cluster.sentinel.effects import Level
from cluster.sentinel.state import Master

DESYNC_MS: Final = 1000
"""The range of the random delay. Because of it, Sentinels hardly ever ask for votes at the same time."""

LISTENING_MS: Final = 5000
"""The time after the start in which every Sentinel that is up has sent its epoch. They do so every two seconds."""


def vote(ctx: Context, master: Master, epoch: int, candidate: str) -> None:
    """Vote for a candidate, unless this Sentinel knows a later epoch, or has or may have voted in that one."""
    state = ctx.state
    ctx.enter_epoch(epoch, master)
    has_forgotten = state.forgotten_epoch is None or epoch <= state.forgotten_epoch
    if master.leader_epoch < epoch == state.current_epoch and not has_forgotten:
        master.leader = candidate
        master.leader_epoch = epoch
        ctx.needs_save = True
        ctx.event(Level.WARNING, "+vote-for-leader", f"{candidate} {epoch}", master)
        if candidate != state.my_id:
            # Delay this Sentinel's own attempt, so that the candidate has time to finish the failover.
            master.failover_start_ms = ctx.now_ms + ctx.rng.randrange(DESYNC_MS)


def end_listening(ctx: Context, started_ms: int) -> None:
    """Allow votes again, in later epochs than those that the other Sentinels have sent since the start."""
    if ctx.state.forgotten_epoch is None and ctx.age_ms(started_ms) >= LISTENING_MS:
        ctx.state.forgotten_epoch = ctx.state.current_epoch


def _needed(master: Master) -> int:
    """Return the number of votes that win: a majority of the known Sentinels, and at least the quorum."""
    return max((len(master.sentinels) + 1) // 2 + 1, master.quorum)


def is_split(ctx: Context, master: Master, epoch: int) -> bool:
    """Return whether no candidate can win the election of an epoch, however the remaining live Sentinels vote.

    False also while too few Sentinels are up to elect a leader.
    """
    votes = cast_votes(ctx, master, epoch=epoch)
    to_come = sum(
        not sentinel.is_down and (sentinel.leader is None or sentinel.leader_epoch != epoch)
        for sentinel in master.sentinels.values()
    )
    enough_live = 1 + sum(not sentinel.is_down for sentinel in master.sentinels.values()) >= _needed(master)
    return enough_live and max(votes.values(), default=0) + to_come < _needed(master)


def cast_votes(ctx: Context, master: Master, *, epoch: int) -> Counter[str]:
    """Return the number of votes for each candidate in an epoch. This Sentinel votes first, if it has not yet."""
    others = master.sentinels.values()
    votes = Counter(each.leader for each in others if each.leader is not None and each.leader_epoch == epoch)
    favourite = votes.most_common(1)[0][0] if votes else ctx.state.my_id
    vote(ctx, master, epoch, favourite)
    if master.leader is not None and master.leader_epoch == epoch:
        votes[master.leader] += 1
    return votes


def elected(ctx: Context, master: Master, epoch: int) -> str | None:
    """Return the id of the Sentinel that won the election of an epoch, or None."""
    votes = cast_votes(ctx, master, epoch=epoch)
    return next((candidate for candidate, count in votes.items() if count >= _needed(master)), None)
