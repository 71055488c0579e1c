"""The risk of a node: one number for what its persistence can lose when its process ends.

Order       A smaller risk is better. The append-only file comes first, by its fsync policy. Save points follow, by the
            shortest one. Then comes a snapshot at the shutdown only, and last no persistence.
Use         Every message names the risk of its sender. A master is replaced sooner than Redis would replace it only by
            a replica whose risk is not greater (failure_detection/crashes.py, cluster/failover/graceful_shutdown.py).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.settings import Settings

UNKNOWN: Final = 0
"""The risk of a node whose messages name none, such as Redis. That node follows none of the rules about restarts."""
_BY_FSYNC: Final = {"always": 1, "everysec": 2, "no": 3}
_SAVE_POINTS: Final = 4
SAVES_AT_STOP: Final = 0xFFFE
SAVES_NOTHING: Final = 0xFFFF


def risk_of(appendonly: bool, appendfsync: str, save_seconds: Iterable[int]) -> int:
    """Return the risk of a server with these directives."""
    if appendonly:
        return _BY_FSYNC.get(appendfsync, _BY_FSYNC["no"])
    return min((min(_SAVE_POINTS + seconds, SAVES_AT_STOP) for seconds in save_seconds), default=SAVES_NOTHING)


def my_risk(settings: Settings) -> int:
    """Return the risk of this node."""
    risk = risk_of(settings.appendonly, settings.appendfsync, (point.seconds for point in settings.save))
    if "save" in settings.shutdown_on_sigterm:
        return min(risk, SAVES_AT_STOP)
    if "nosave" in settings.shutdown_on_sigterm and not settings.appendonly:
        return max(risk, SAVES_AT_STOP)
    return risk


def keeps_as_well(replica_risk: int, master_risk: int) -> bool:
    """Return whether a replica keeps data at least as well as its master. An unknown master demands nothing."""
    return master_risk == UNKNOWN or replica_risk <= master_risk
