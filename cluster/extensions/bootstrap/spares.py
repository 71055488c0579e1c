"""Decides whether a node outside the cluster is a spare, which reports itself as ready.

A rolling update proceeds only past ready nodes, while a spare may be waiting for the member list that this update
brings to the others. Reporting ready avoids that deadlock, so the list and the number of nodes can change in either
order. A possible replacement node is never a spare: its shard lacks a node, so the update must wait for it.
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.bootstrap.discovery_view import DiscoveryView
from cluster.extensions.bootstrap.node_info import NodeInfo

SPARE_MS: Final = 5000
"""How long an empty node waits beside a complete cluster before it is a spare. A new node joins sooner."""


def is_whole_without(view: DiscoveryView, source: NodeInfo, me: NodeInfo) -> bool:
    """Return whether the cluster of ``source`` has no vacancy that this empty node may have to fill."""
    if source.is_void or source.knows(me.node_id):
        return False  # The bootstrap needs all members.
    rows = [row for row in source.rows if row.node_id not in view.node_infos]
    if any(not row.entry and not row.is_heard for row in rows):
        return False  # That node has never run with a list, so it may be this node's predecessor.
    # The link of a predecessor may outlive its machine, and a name may be outdated.
    return not view.missing(rows) and not any(row.entry in view.entries_of(me.node_id) for row in rows)
