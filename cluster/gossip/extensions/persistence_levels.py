"""Ranks a node's persistence settings by how much data a restart can lose. A lower level is safer.

The append-only file ranks first, by fsync policy. It is followed by save points, by their shortest interval, then by a
snapshot at shutdown only, and last by no persistence.

Every bus message carries its sender's level. A replica may replace its master sooner than in Redis only if its own
level is at least as safe (cluster/base/role_gate.py).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.base.settings import Settings

UNKNOWN: Final = 0
"""The persistence level of a node whose messages name none, such as Redis.

That node follows none of the rules about restarts.
"""
_BY_FSYNC: Final = {"always": 1, "everysec": 2, "no": 3}
_SAVE_POINTS: Final = 4
SAVES_AT_STOP: Final = 0xFFFE
SAVES_NOTHING: Final = 0xFFFF


def persistence_level_of(appendonly: bool, appendfsync: str, save_seconds: Iterable[int]) -> int:
    """Return the persistence level of a server with these directives."""
    if appendonly:
        return _BY_FSYNC.get(appendfsync, _BY_FSYNC["no"])
    return min((min(_SAVE_POINTS + seconds, SAVES_AT_STOP) for seconds in save_seconds), default=SAVES_NOTHING)


def my_persistence_level(settings: Settings) -> int:
    persistence_level = persistence_level_of(
        settings.appendonly, settings.appendfsync, (point.seconds for point in settings.save)
    )
    if "save" in settings.shutdown_on_sigterm:
        return min(persistence_level, SAVES_AT_STOP)
    if "nosave" in settings.shutdown_on_sigterm and not settings.appendonly:
        return max(persistence_level, SAVES_AT_STOP)
    return persistence_level


def persists_as_well(replica_level: int, master_level: int) -> bool:
    """Return whether a replica keeps data at least as well as its master. An unknown master demands nothing."""
    return master_level == UNKNOWN or replica_level <= master_level
