"""Repairs a CLUSTER MEET that only one of the two nodes has completed.

A MEET takes two handshakes, one in each direction, and either can time out. Suppose that A meets B while a firewall
closes A's bus port: A adds B and keeps pinging it, but B cannot connect back and gives up. To A, this looks the same as
if B had run CLUSTER FORGET or CLUSTER RESET, so repeating the MEET whenever B does not connect would undo those
commands.

Only B can tell the cases apart, so B does the repair. Each node saves an *invitation* for a MEET that it has sent or
received, and starts its handshake again when the invited node pings it. The invitation ends when that node is added or
forgotten, and at a reset. It does not replace a password: a node that could not send a MEET cannot resume one.

Redis and Valkey keep no invitations. To them the MEET is repeated, but only while there is no sign that
they have ever added this node or have been reset. That state is not saved, because this node may be forgotten while it
is down.
"""

from __future__ import annotations

from typing import Final

from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import SAVE, Context
from cluster.gossip.nodes import Link, Node, UnconfirmedMeet
from cluster.gossip.outgoing import send_ping
from cluster.gossip.wire.messages import Gossip, Header, MessageFlags, MessageType

INVITATIONS_MAX: Final = 1000
HANDSHAKE_TIMEOUT_MS_MIN: Final = 1000


def handshake_timeout_ms(ctx: Context) -> int:
    """Return the time after which an unanswered handshake is abandoned."""
    return max(ctx.node_timeout_ms, HANDSHAKE_TIMEOUT_MS_MIN)


def bus_address(ip: str, bus_port: int) -> str:
    """Return the name under which the receiver of a MEET is invited, since its id is still unknown."""
    return f"{ip}@{bus_port}"


def add(ctx: Context, name: str) -> None:
    """Invite a node by its id or its bus address. Beyond the limit, the oldest invitation is dropped."""
    if name not in ctx.state.invited:
        ctx.state.invited = (*ctx.state.invited, name)[-INVITATIONS_MAX:]
        ctx.todo(SAVE)


def remove(ctx: Context, *names: str) -> None:
    """End the invitations with these names, if there are any."""
    rest = tuple(name for name in ctx.state.invited if name not in names)
    if rest != ctx.state.invited:
        ctx.state.invited = rest
        ctx.todo(SAVE)


def remove_for(ctx: Context, node: Node) -> None:
    remove(ctx, node.node_id, node.expected_id, bus_address(node.ip, node.bus_port))


def replace_failed_introducer(ctx: Context, node: Node, link: Link, header: Header) -> None:
    """Send a MEET to ``node``, which has just answered, if the node that got the last MEET has failed.

    Suppose that A meets B, learns of C from the answer, and B fails before it can connect to A. Then C never hears of
    A. The caller checks that A was never pinged: no node has added it, so none can have forgotten it.
    """
    introducer = ctx.state.find(ctx.state.introducer_id)
    if introducer is None or introducer is node or not introducer.is_suspected:
        return
    if any(header.slots):  # Otherwise it may have been reset. A replica sends the slots of its master.
        ctx.log(LogLevel.NOTICE, f"Sending MEET to node {ctx.named(node)}: node {ctx.named(introducer)} is unreachable")
        ctx.state.introducer_id = node.node_id
        node.unconfirmed_meet = UnconfirmedMeet(ctx.now_ms)
        send_ping(ctx, link, MessageType.MEET)


# -- peers that keep no invitations ---------------------------------------------------------------


def await_confirmation(node: Node, link: Link, header: Header) -> None:
    """Start waiting for a connection from ``node``, which has just answered the MEET that opened ``link``."""
    if MessageFlags.MEET_SAVED not in header.mflags and node.inbound_link is None:
        node.unconfirmed_meet = UnconfirmedMeet(link.created_ms)


def follow_up(ctx: Context, node: Node, link: Link, header: Header, gossip: Gossip) -> None:
    """Use a gossip message of ``node`` to confirm, abandon or repeat the MEET that it was sent.

    A MEET is repeated only in response to a PONG, so it never reaches another node that has taken over the address.
    """
    meet = node.unconfirmed_meet
    assert meet is not None
    role = _role_in_cluster(header, gossip)
    may_be_reset = node.is_suspected or meet.role not in (None, role)
    meet.role = role
    is_reverse_ping = not link.inbound and header.type is MessageType.PING  # Only known nodes get one.
    is_saved = MessageFlags.MEET_SAVED in header.mflags
    if is_saved or may_be_reset or is_reverse_ping or _has_added_me(ctx, meet, link, gossip):
        node.unconfirmed_meet = None
    elif link.inbound:
        meet.late_link = link
    elif node.inbound_link is None and ctx.age_ms(meet.sent_ms) > handshake_timeout_ms(ctx):
        ctx.log(LogLevel.NOTICE, f"Repeating MEET to node {ctx.named(node)}, which has not connected to my bus port")
        meet.sent_ms = ctx.now_ms
        send_ping(ctx, link, MessageType.MEET)


def _role_in_cluster(header: Header, gossip: Gossip) -> tuple[str | None, bytes] | None:
    """Return the sender's master and slots, or None if it looks like a new or reset node."""
    return (header.master_id, header.slots) if header.master_id or gossip.entries or any(header.slots) else None


def _has_added_me(ctx: Context, meet: UnconfirmedMeet, link: Link, gossip: Gossip) -> bool:
    """Return whether a message shows that its sender completes the handshake.

    The answer to a late PING may arrive after the handshake has timed out. A second message on the same link settles
    that, because a handshake sends only one.
    """
    if link.inbound and (link is meet.late_link or ctx.age_ms(meet.sent_ms) < handshake_timeout_ms(ctx) // 2):
        return True
    return any(entry.node_id == ctx.state.myself.node_id for entry in gossip.entries)
