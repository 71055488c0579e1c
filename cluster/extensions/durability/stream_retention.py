"""Retains the replication backlog beyond ``repl-backlog-size`` for members that lag.

Any member can become the master and need the slowest member for its first commit, in which case a full sync would block
the shard's writes. The offsets come from the headers of bus messages.
"""

from __future__ import annotations

from cluster.extensions.durability.shard import Shard
from cluster.gossip import outgoing


def review(shard: Shard) -> None:
    """Keep the stream for the members that can continue it, and ask those that cost memory for their offset."""
    feed = shard.replication.feed
    needed: list[int] = []
    if shard.is_active and (backlog := feed.backlog) is not None:
        for node in shard.peers():
            if node.repl_offset + 1 >= backlog.first_byte_offset:
                needed.append(node.repl_offset + 1)
            if backlog.next_offset - node.repl_offset > backlog.size_bytes:
                outgoing.ping_unless_pending(shard.ctx, node)
    feed.reserve_from(min(needed, default=None))
