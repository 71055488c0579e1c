"""Spares: nodes outside a cluster that is whole without them.

Role        A spare counts as ready. A rolling update goes on only past ready nodes, and a spare may wait for the list
            that this update brings to other nodes. So the list and the number of nodes can change in any order.
Invariants  A node that may be a replacement node is no spare. Its shard lacks a copy, so the update must wait for it.
"""

from __future__ import annotations

from typing import Final

from cluster.bootstrap.discovery_view import DiscoveryView
from cluster.bootstrap.node_info import NodeInfo

SPARE_MS: Final = 5000
"""The time for which an empty node waits beside a whole cluster before it is a spare. A newcomer joins sooner."""


def is_whole_without(view: DiscoveryView, source: NodeInfo, me: NodeInfo) -> bool:
    """Return whether the cluster of ``source`` has no place that this empty node may have to fill."""
    if source.is_void or source.knows(me.node_id):
        return False  # The bootstrap needs all members.
    rows = [row for row in source.rows if row.node_id not in view.node_infos]
    if any(not row.entry and not row.is_heard for row in rows):
        return False  # That node has never run with a list, so it may be this node's former self.
    # The link of a former self may outlive its machine, and a name may be outdated.
    return not view.missing(rows) and not any(row.entry in view.entries_of(me.node_id) for row in rows)
