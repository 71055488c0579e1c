"""Manual failover: a replica takes over from a running master without losing a write.

The replica asks the master to pause writes and report its offset, processes the stream up to that offset, and then
starts an election. If the failover times out, it is abandoned and the master accepts writes again.

See "CLUSTER manual failover" in Redis 7.0.15's cluster.c: resetManualFailover(), clusterHandleManualFailover(),
manualFailoverCheckTimeout(), and the MFSTART branch of clusterProcessPacket().
"""

from __future__ import annotations

from typing import Final

from cluster.gossip import outgoing
from cluster.gossip.effects import LogLevel, PauseClients, UnpauseClients
from cluster.gossip.engine_context import Context
from cluster.gossip.extensions.causes import Trigger
from cluster.gossip.nodes import Link, Node
from cluster.gossip.state import ManualFailoverState, Todo
from cluster.gossip.wire.messages import EMPTY, Header, Message, MessageFlags, MessageType

PAUSE_FACTOR: Final = 2
"""The master pauses for this many timeouts, so that it does not resume before the replica has given up."""


def start(ctx: Context, trigger: Trigger) -> None:
    """Begin a manual failover on the replica. It replaces one that is in progress."""
    reset(ctx)
    ctx.state.manual.end_ms = ctx.now_ms + ctx.settings.cluster_manual_failover_timeout
    ctx.state.manual.trigger, ctx.state.manual.began_ms = trigger, ctx.now_ms


def ask_master_to_pause(ctx: Context, master: Node) -> None:
    """Ask the master to pause writes and to send its offset. Called on the replica."""
    outgoing.send(ctx, (master.link,), outgoing.build_header(ctx, MessageType.MFSTART), EMPTY)


def reset(ctx: Context) -> None:
    """End a manual failover on either side, and let the master's clients write again."""
    if ctx.state.manual.replica is not None:
        ctx.emit(UnpauseClients())
    ctx.state.manual = ManualFailoverState()


def check_timeout(ctx: Context) -> None:
    """Give up a manual failover that takes too long."""
    if ctx.state.manual.end_ms and ctx.state.manual.end_ms < ctx.now_ms:
        ctx.log(LogLevel.WARNING, "Manual failover timed out.")
        reset(ctx)


def advance(ctx: Context) -> None:
    """Start the election if the stream is processed up to the offset at which the master paused.

    Called on the replica. It starts none if a command of the stream has failed, because that write would be lost.
    """
    manual = ctx.state.manual
    if not manual.end_ms or manual.can_start or manual.master_offset == -1 or ctx.local_node.has_missed_command():
        return
    # Offsets of different replication histories can be equal by chance, and are if both are 0.
    ahead = ctx.local_node.replication_offset() - manual.master_offset  # A durable master sends markers while paused.
    if (ahead == 0 or (ahead > 0 and ctx.state.rules.is_durable)) and ctx.local_node.is_in_sync():
        manual.can_start = True
        ctx.log(LogLevel.WARNING, "All master replication stream processed, manual failover can start.")
        ctx.todo(Todo.HANDLE_FAILOVER)
    else:
        ctx.todo(Todo.HANDLE_MANUAL_FAILOVER)


def on_header(ctx: Context, sender: Node, header: Header) -> None:
    """Take the offset to wait for from the master's first message with the flag PAUSED. Called on the replica."""
    manual, myself = ctx.state.manual, ctx.state.myself
    if not manual.end_ms or manual.master_offset != -1 or not myself.is_replica or myself.master is not sender:
        return
    if MessageFlags.PAUSED in header.mflags:
        manual.master_offset = header.repl_offset
        ctx.todo(Todo.HANDLE_MANUAL_FAILOVER)
        ctx.log(
            LogLevel.WARNING,
            f"Received replication offset for paused master manual failover: {manual.master_offset}",
        )


def on_pause_request(ctx: Context, link: Link, sender: Node | None, message: Message) -> None:
    """Pause clients' writes because a replica of this master asks for it (MFSTART).

    The master that the request names counts too, because it can overtake the news of CLUSTER REPLICATE.
    """
    myself, master_id = ctx.state.myself, message.header.master_id
    if sender is None or not (sender.master is myself or (master_id == myself.node_id and myself.is_master)):
        return
    reset(ctx)
    ctx.state.manual.end_ms = ctx.now_ms + ctx.settings.cluster_manual_failover_timeout
    ctx.state.manual.replica = sender
    ctx.emit(PauseClients(ctx.now_ms + PAUSE_FACTOR * ctx.settings.cluster_manual_failover_timeout))
    ctx.log(LogLevel.WARNING, f"Manual failover requested by replica {ctx.named(sender)}.")
    # The header has the flag PAUSED and the offset now, so the replica need not wait for the next tick.
    outgoing.send_ping(ctx, link, MessageType.PING)


def register(ctx: Context) -> None:
    """MFSTART has a second meaning, so shutdowns/graceful_shutdown.py has its handler."""
    ctx.hooks.on_header.append(lambda sender, header: on_header(ctx, sender, header))
    ctx.hooks.on_new_master.append(lambda: reset(ctx))
