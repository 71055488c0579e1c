"""The role gate: decides whether a node may change a role where Redis would not. If not, it does what Redis does.

Each such mechanism notices its own occasion, such as a shutdown or a crash of the master, and carries the change
out. In between it asks :func:`objection`, in a cluster and under Sentinel alike, so that a condition which protects one
mechanism cannot be missing from another. Whoever takes over then begins a snapshot (node/replication/adapter.py).

Suppose that master A has save points, and its replica B has none. A handover at A's shutdown would save an outage.
But B would lose everything at its next restart, where Redis loses nothing. So the gate objects, and A stays the master.
"""

from __future__ import annotations

import enum
from typing import Final, NamedTuple


class Change(enum.Enum):
    """The role changes that Redis lacks."""

    HANDOVER = enum.auto()
    """A master that shuts down lets a replica take over."""
    STEP_DOWN = enum.auto()
    """A master that runs does so, because it cannot write to its disk or reach a majority."""
    EARLY_FAILOVER = enum.auto()
    """A replica replaces a crashed master before the timeout."""
    LATE_FAILOVER = enum.auto()
    """After a cluster-wide shutdown, a restarted replica replaces a master that does not return.

    The shard has no other copy left, so this change asks only :func:`is_enabled`.
    """


class Facts(NamedTuple):
    """What the asking node knows. A fact that it does not name counts as false, so forgetting one allows nothing."""

    behavior: str
    """The ``failover-behavior`` in effect."""
    is_requested: bool = False
    """An operator has asked for this change: by a command or an explicit timeout. For a replica, its master's request
    counts too, because that has passed the master's gate."""
    can_complete: bool = False
    """The votes that the change needs are not known to be missing."""
    is_candidate: bool = False
    """The successor may be promoted, is not shutting down, and has run every command of its master."""
    persists_as_well: bool = False
    has_memory: bool = False
    """The successor would not have to evict keys."""


DISABLED: Final = "failover-behavior does not allow it"


def is_enabled(change: Change, behavior: str) -> bool:
    """Return whether a ``failover-behavior`` allows the change. By default, only a master that cannot serve leaves."""
    return behavior == "hashslot" or (behavior != "redis" and change is Change.STEP_DOWN)


def objection(change: Change, facts: Facts) -> str:
    """Return why the change must not happen, or nothing if it may. DISABLED goes before all other objections."""
    requirements = (
        (facts.is_requested or is_enabled(change, facts.behavior), DISABLED),
        (facts.is_candidate, "it may not be promoted now"),
        (facts.persists_as_well, "it may have weaker persistence"),
        (facts.has_memory, "the data exceeds its maxmemory"),
        (facts.can_complete, "no election can succeed in time"),
    )
    return next((words for holds, words in requirements if not holds), "")
