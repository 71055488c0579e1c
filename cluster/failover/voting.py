"""Decides whether a master votes for a replica that wants to replace its own master.

A master votes at most once per epoch, and saves that epoch before it sends the vote, so that two candidates cannot both
win it. For two node timeouts it does not vote for a different replica of the same failed master.

See the Redis Cluster specification, "Masters reply to replica vote request", and Redis 7.0.15's
clusterSendFailoverAuthIfNeeded().
"""

from __future__ import annotations

from typing import Final

from cluster.failover.extensions import vote_denials
from cluster.gossip import outgoing
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import SAVE_FSYNC, Context
from cluster.gossip.failure_detection.failure_detector import clear_suspicion, is_down
from cluster.gossip.nodes import Node
from cluster.gossip.ownership import peer_roles
from cluster.gossip.ownership.slot_config import newer_owner
from cluster.gossip.wire.messages import EMPTY, Header, Message, MessageFlags, MessageType

DENIED: Final = "Failover auth denied"
VOTE_INTERVAL_FACTOR: Final = 2
"""The node timeouts between two votes for replicas of one failed master.

Earlier votes for another replica could split them. The time begins anew for a master that was a replica since.
"""


def on_vote_request(ctx: Context, candidate: Node | None, message: Message) -> None:
    """Vote for ``candidate``, or log the reason for not doing so."""
    state, header = ctx.state, message.header
    if candidate is None or candidate.is_myself or not state.myself.is_master or not state.myself.slot_count:
        return
    _learn_master(ctx, candidate, header)
    refusal = vote_refusal(ctx, candidate, header)
    if refusal is not None:
        ctx.log(LogLevel.WARNING, f"{DENIED} to {ctx.named(candidate)}: {refusal}")
        vote_denials.inform_candidate(ctx, candidate, header)
        return
    assert candidate.master is not None
    if candidate.is_fail:
        # A master that returns with a backup can win before its first PONG arrives. As a master it would stay FAIL, and
        # its replica would be elected at once.
        clear_suspicion(ctx, candidate)
    state.last_vote_epoch = state.current_epoch
    candidate.master.voted_ms = ctx.now_ms
    candidate.master.voted_for = candidate.node_id
    ctx.todo(SAVE_FSYNC)
    outgoing.send(ctx, (candidate.link,), outgoing.build_header(ctx, MessageType.FAILOVER_AUTH_ACK), EMPTY)
    ctx.log(LogLevel.WARNING, f"Failover auth granted to {ctx.named(candidate)} for epoch {state.current_epoch}")


def _learn_master(ctx: Context, candidate: Node, header: Header) -> None:
    """Extension: take the candidate's master from its request, which can overtake the news of CLUSTER REPLICATE.

    The request is no delayed message if its epoch is the latest, and the candidate has not won that epoch.
    """
    is_current = candidate.config_epoch < header.current_epoch == ctx.state.current_epoch
    if is_current and not candidate.slot_count and peer_roles.names_new_master(ctx, candidate, header):
        peer_roles.learn_role(ctx, candidate, header)


def vote_refusal(ctx: Context, candidate: Node, header: Header) -> str | None:
    """Return why this master denies its vote to ``candidate``, or None if it grants it. The order is Redis's.

    Only masters with slots vote. The request has already raised this node's current epoch, if its own was greater.
    FORCEACK marks the request of a manual failover.
    """
    state, master = ctx.state, candidate.master
    if header.current_epoch < state.current_epoch:
        return f"reqEpoch ({header.current_epoch}) < curEpoch({state.current_epoch})"
    if state.last_vote_epoch == state.current_epoch:
        return f"already voted for epoch {state.current_epoch}"
    if candidate.is_master:
        return "it is a master node"
    if master is None:
        return "I don't know its master"
    if master.rules.is_durable:
        return "its shard is durable, and elects its master by itself"  # Extension.
    if not is_down(ctx, master) and MessageFlags.FORCEACK not in header.mflags:
        return "its master is up"  # It is not FAIL or, as an extension, it serves again.
    interval_ms = VOTE_INTERVAL_FACTOR * ctx.node_timeout_ms  # Two node timeouts between votes about one master.
    since_vote_ms = ctx.age_ms(master.voted_ms)
    if since_vote_ms < interval_ms and not _may_vote_again(ctx, master, candidate, header):
        return f"can't vote about this master before {interval_ms - since_vote_ms} milliseconds"
    newer = newer_owner(ctx, header.config_epoch, header.slots)
    if newer is not None:  # One of the slots that it claims has an owner with a greater config epoch.
        slot, owner = newer
        return f"slot {slot} epoch ({owner.config_epoch}) > reqEpoch ({header.config_epoch})"
    return None


def _may_vote_again(ctx: Context, master: Node, candidate: Node, header: Header) -> bool:
    """Extension: a manual failover need not wait, and by default neither does the replica that got the last vote.

    Neither can split the votes among several replicas. The election after a lost disk looks like a manual one, but no
    operator has chosen the candidate: without the wait, two replacement nodes would win one after the other.
    """
    is_repeated = master.voted_for == candidate.node_id and not ctx.settings.fails_over_like_redis
    return is_repeated or (MessageFlags.FORCEACK in header.mflags and not master.has_lost_disk)


def register(ctx: Context) -> None:
    ctx.handlers[MessageType.FAILOVER_AUTH_REQUEST] = lambda _link, node, message: on_vote_request(ctx, node, message)
    ctx.hooks.on_config.append(lambda sender, header: vote_denials.inform_replica(ctx, sender, header))
