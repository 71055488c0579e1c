"""Address verifications: with ``cluster-members``, a node asks who answers at an address before it gives that address
to a peer.

Reason      A proxy or NAT hides the caller. The source of a call can then lead to no node, to another, or to this one.
Invariants  An address verification is one PING on a link of its own. Its header names no sender, so the other links
            stay as they are. Redis and Valkey answer it too. A peer has one address verification at a time.
"""

from __future__ import annotations

from typing import Final

import attrs

from cluster.gossip import links, outgoing
from cluster.gossip.effects import OpenLink
from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Node
from cluster.gossip.wire.messages import Gossip, MessageType

ANSWER_MS: Final = 5000
"""The time that an address verification has for its answer."""
PAUSE_MS: Final = 500
"""The least time between two address verifications of one address for a peer."""


def begin(ctx: Context, node: Node, ip: str, bus_port: int, since_ms: int) -> None:
    """Ask who answers at an address, and ping ``node`` at its known one.

    Do nothing soon after the same address verification.

    While ``node`` answers at its known address, one such address verification after ``since_ms`` is enough.
    """
    last = node.verification
    if last is not None and node.tried_address == (ip, bus_port):
        is_enough = node.link is not None and not node.ping_sent_ms and last.created_ms >= since_ms
        if is_enough or ctx.age_ms(last.created_ms) < (ANSWER_MS if last.is_open else PAUSE_MS):
            return
    links.close_link(ctx, last)
    outgoing.ping_unless_pending(ctx, node)
    link = node.verification = links.new_link(ctx, None)
    link.inbound, node.tried_address = False, (ip, bus_port)
    ctx.bus_effects.append(OpenLink(link, ip, bus_port))
    header = attrs.evolve(outgoing.build_header(ctx, MessageType.PING), sender="")
    outgoing.send(ctx, (link,), header, Gossip())
