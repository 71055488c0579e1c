"""Keeps an empty node from joining another deployment's cluster.

Two deployments of one manifest have the same ``cluster-members``, and a stale DNS record can lead to a member of the
wrong one, whose node table matches the list entry by entry. One response is therefore never enough. Either most nodes
of the table must respond at the names that this node resolves, or the cluster must have connected to this node while no
response contradicts the table.
"""

from __future__ import annotations

from collections.abc import Collection

from cluster.extensions.bootstrap.discovery_view import DiscoveryView
from cluster.extensions.bootstrap.node_info import NodeInfo
from cluster.extensions.bootstrap.waiting import MustWait


def require_own_cluster(view: DiscoveryView, source: NodeInfo, callers: Collection[str]) -> None:
    """Raise MustWait if ``source`` may be in another deployment. ``callers`` are the ids that have connected here."""
    listed = [row for row in source.rows if row.entry in view.contacts and row.node_id not in view.gone]
    absent = [row for row in listed if row.node_id not in view.node_infos]
    if 2 * len(absent) < len(listed):
        return
    doubt = f"{source.entry} may belong to another cluster with the same member list"
    for row in absent:
        if row.is_heard and row.entry in view.answers:
            raise MustWait(
                f"{doubt}: that cluster is connected to a different node from the one that answers at {row.entry}"
            )
    if not any(map(source.knows, callers)):
        raise MustWait(f"{doubt}: most nodes of that cluster do not answer here, and none has connected to this node")
