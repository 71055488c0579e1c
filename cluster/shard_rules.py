"""The rules in which a durable shard differs from an ordinary one.

One fact decides all rules: whether the shard is durable. A caller reads the rule that is the reason for its branch. If
the kind of shard is itself the reason, or no rule names it, the caller reads ``is_durable``.
"""

from typing import Final, NamedTuple


class ShardRules(NamedTuple):
    """The rules of one kind of shard. The defaults are those of Redis."""

    is_durable: bool = False
    """The shard has durable writes. Its members are nodes of Hashslot, and a majority of them commits each write."""
    is_elected_by_masters: bool = True
    """The masters of the cluster elect the successor of the shard's master."""
    follows_gossip: bool = True
    """The claims and roles of other nodes can give a node of the shard another master."""
    migrates_replicas: bool = True
    """Nodes leave and join the shard without an order (cluster-allow-replica-migration)."""
    can_lose_data: bool = True
    """A master with less data can replace one with more. The guards for risks, empty masters and backups apply."""
    commits_slots: bool = False
    """The shard's own log has its slots, also the open ones. It gains and loses a slot only by a committed entry."""
    counts_positions: bool = False
    """The stream has marks between its writes. A replica keeps its position in it, because elections compare those."""
    needs_quick_links: bool = False
    """Replies wait for the links between the shard's nodes."""
    follows_failing_disk: bool = False
    """A replica also synchronises with a master whose disk fails. It may need that to elect a successor."""


ORDINARY: Final = ShardRules()
DURABLE: Final = ShardRules(*(not rule for rule in ORDINARY))
