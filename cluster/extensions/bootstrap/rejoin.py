"""Decides whether a removed node rejoins, when a cluster scales out again on its old disks.

A removed node stays out while all member lists still name it. If it starts and finds that a list has dropped its entry,
it begins again as an empty node. This is checked only at startup, so a removed node that keeps running while the lists
are shortened stays out.
"""

from __future__ import annotations

from cluster.extensions.bootstrap.discovery_view import PATIENCE_MS, DiscoveryView


def is_dropped(view: DiscoveryView, entry: str) -> bool:
    """Return whether the list of this node, or that of a member, lacks the entry of this node."""
    return bool(entry) and (entry not in view.contacts or any(node_info.lacks_asker for node_info in view.members()))


def is_undecided(view: DiscoveryView, waited_ms: int) -> bool:
    """Return whether a further answer can still show that. Names can be outdated for PATIENCE_MS after the start."""
    return bool(view.gaps()) and waited_ms < PATIENCE_MS
