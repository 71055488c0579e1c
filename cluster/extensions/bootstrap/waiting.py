"""The exception by which a rule postpones an empty node's assignment, and the reasons that several rules share."""

from __future__ import annotations

from typing import Final

_TAKEOVER: Final = (
    "If their disks cannot return, send CLUSTER FAILOVER TAKEOVER to the shard's node with the most data, "
    "or run redis-cluster-cli fix if there is none"
)
LOST_MASTERS: Final = f"most masters are unreachable or have lost their disks. {_TAKEOVER}"
LOST_MEMBERS: Final = f"most members of the durable shard are unreachable or have lost their disks. {_TAKEOVER}"
LOST_FILES: Final = (
    "only the files of the node that this one replaces have its shard's keys. Restart it with its volume. If the files "
    "are gone for good, give up the keys with redis-cluster-cli fix --fix-with-unreachable-masters"
)


class MustWait(Exception):
    """Why an empty node cannot join yet. The log and CLUSTER INFO show the text."""
