"""The parts of ClusterState that describe atomic slot migrations and stale keys. Each has one module that writes it.

Times are monotonic milliseconds, and sets of slots are integer bitmasks.
"""

from __future__ import annotations

import attrs

from cluster.slots.ranges import ALL_SLOT_BITS


@attrs.define(eq=False)
class LedgerSummary:
    """The migration ledger as the rules of the cluster bus need it. Written by failover/extensions/slot_owners.py.

    The state of a migrating slot is the phase of its migration, and slots/ledger.py has the phases and their
    transitions. The first three fields are derived from the phases, and each is a subset of the one before it.
    """

    moving: int = 0
    """The slots in any open phase, and those whose grant or release the data files lack (slots/stale_files.py)."""
    leaving: int = 0
    """The slots in the phases GRANTED and RELEASED. A promoted replica must not claim them."""
    granted: int = 0
    """The slots in the phase GRANTED. They can still return, so the configuration of a durable shard keeps them."""
    departed: int = 0
    """The slots whose last migration has released them. nodes.conf saves this, to reveal older data files."""
    grants: str = ""
    """The grants and imports that the data files may lack, serialised for nodes.conf for the same purpose."""


@attrs.define(eq=False)
class StaleKeys:
    """The slots that have left this shard, and in which this node may still have keys. Written by stale_keys.py.

    A takeover in a durable shard also adds to ``outdated`` (extensions/durability/takeover_slots.py).
    """

    outdated: int = 0
    """On a master: the slots that it has lost while it had keys in them. It is saved."""
    undeleted: int = 0
    """The outdated slots whose keys it still has."""
    undeleted_since_ms: int = 0
    unconfirmed: int = ALL_SLOT_BITS
    """On a replica: the slots that can have left the shard at a point of the stream that it has not reached."""
    master_report: tuple[int, int] | None = None
    """On a replica: an offset of its master, and the slots that the master has claimed at that offset or later."""
    has_foreign_master: bool = False
    """On a replica: True if its master, like Redis, does not announce its imports. It is saved."""
