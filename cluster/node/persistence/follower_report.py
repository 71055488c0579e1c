"""What ``backup --follow`` reports each second with ``REPLCONF BACKUP-POINT``, for INFO, doctor and the metrics.

The argument is the age of the last restore point in milliseconds, so the clocks need not agree. It is negative before
the first point, and ``off`` lets the node forget a follower that was stopped for good. A restart does that too.
"""

from __future__ import annotations

from cluster.base import clock
from cluster.store.sessions.session import Session


class FollowerReport:
    def __init__(self) -> None:
        self.point_unix_s = 0
        """0: no follower has reported a restore point."""
        self._client: Session | None = None

    def note(self, client: Session, age_ms: int | None) -> None:
        self._client = None if age_ms is None else client
        if age_ms is None:
            self.point_unix_s = 0
        elif age_ms >= 0:  # A follower that restarts without reaching a point must not hide the age of the last one.
            self.point_unix_s = max(clock.system_unix_ms() - age_ms, 0) // 1000

    def info(self) -> str:
        if self._client is None:
            return ""
        age_s = max(clock.system_unix_ms() // 1000 - self.point_unix_s, 0) if self.point_unix_s else -1
        is_connected = self._client.id in self._client.server.sessions.by_id
        return f"hashslot_follower_connected:{int(is_connected)}\r\nhashslot_restore_point_age:{age_s}\r\n"
