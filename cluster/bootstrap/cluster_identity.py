"""The evidence that a cluster is an empty node's own, and not that of a neighbour.

Danger      Two deployments of one manifest have the same list, and their names lead to different machines. An outdated
            name can lead to a member of the other one. Its table then fits this node's list, entry by entry.
Invariants  One answer never suffices. Either most nodes of the table answer at this node's names, or the cluster's
            names lead to this node, and no answer contradicts the table.
"""

from __future__ import annotations

from collections.abc import Collection

from cluster.bootstrap.discovery_view import DiscoveryView
from cluster.bootstrap.node_info import NodeInfo
from cluster.bootstrap.waiting import MustWait


def require_own_cluster(view: DiscoveryView, source: NodeInfo, callers: Collection[str]) -> None:
    """Raise MustWait if ``source`` may be in a neighbour's cluster. ``callers`` are the ids that have called here."""
    listed = [row for row in source.rows if row.entry in view.contacts and row.node_id not in view.gone]
    absent = [row for row in listed if row.node_id not in view.node_infos]
    if 2 * len(absent) < len(listed):
        return
    doubt = f"{source.entry} may lead into another cluster with the same list"
    for row in absent:
        if row.is_heard and row.entry in view.answers:
            raise MustWait(f"{doubt}: that cluster hears another node than the one that answers at {row.entry}")
    if not any(map(source.knows, callers)):
        raise MustWait(f"{doubt}: most nodes of that cluster do not answer here, and none has called this node")
