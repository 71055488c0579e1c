"""The return of a removed node, when a cluster grows again on its old disks.

Role        A removed node stays out while the lists still name it. It begins anew as an empty node if it starts and
            finds that a list has dropped its entry. A member that starts after that is a new one.
Invariants  Only a start brings a node back. So a removed node that runs on while the lists get shorter stays out.
Units       Monotonic milliseconds.
"""

from __future__ import annotations

from cluster.bootstrap.discovery_view import PATIENCE_MS, DiscoveryView


def is_dropped(view: DiscoveryView, entry: str) -> bool:
    """Return whether the list of this node, or that of a member, lacks the entry of this node."""
    return bool(entry) and (entry not in view.contacts or any(node_info.lacks_asker for node_info in view.members()))


def is_undecided(view: DiscoveryView, waited_ms: int) -> bool:
    """Return whether a further answer can still show that. Names can be outdated for PATIENCE_MS after the start."""
    return bool(view.gaps()) and waited_ms < PATIENCE_MS
