"""The part of the stream that a member keeps for slower members, beyond ``repl-backlog-size``.

Reason      Any member can become the master, and may need the slowest member for its first commit. A full copy would
            stop the shard's writes.
Source      Each message on the bus names its sender's offset, also that of a member of 0.1.
"""

from __future__ import annotations

from cluster.durability.shard import Shard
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
