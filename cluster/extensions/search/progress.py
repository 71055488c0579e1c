"""Reports the progress of index builds in errors, the log, INFO and /ready. Times are monotonic milliseconds.

Only a build that begins before the node is ready, as after a restart or a full sync, delays /ready. FT.CREATE and
FT.ALTER reach all nodes at once, so their builds would otherwise take every node out of a load balancer.

A ``Follower`` holds one index and keeps it up to date with the keyspace.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.extensions.search.follower import Follower

if TYPE_CHECKING:
    from cluster.node.server import Server

UNREADY_MS: Final = 600_000
"""The longest time for which a build keeps a node from being ready."""
FIRST_LINE_MS: Final = 1000
LINE_EVERY_MS: Final = 30_000


def refusal_for(follower: Follower, location: bytes = b"") -> bytes:
    """Return the error for a request that needs a build. ``location`` names the node if it is remote."""
    name = follower.definition.name[:128]
    subject = b"The index %b is" if follower.lacks_keys else b"The new fields of the index %b are"
    return b"LOADING %b being built%b: %d%% done" % (subject % name, location, 100 * follower.progress)


class Progress:
    def __init__(self, server: Server, building: Mapping[bytes, Follower]) -> None:
        self._server = server
        self._building = building
        self._unready_until_ms: dict[Follower, int] = {}
        self._began_ms = self._next_line_ms = 0
        """0 while no index is being built."""
        self._has_logged = False

    @property
    def count(self) -> int:
        """The number of indexes that are being built."""
        return len(self._building)

    @property
    def share(self) -> float:
        """The scanned share of the build that is furthest behind, or 1."""
        return min((follower.progress for follower in self._building.values()), default=1.0)

    @property
    def lacks_keys(self) -> bool:
        """True while an index answers no query at all."""
        return any(follower.lacks_keys for follower in self._building.values())

    def began(self, follower: Follower) -> None:
        """Note that a scan has begun."""
        now_ms = clock.monotonic_ms()
        if follower.lacks_keys and not follower.earlier and not self._server.conditions.is_ready():
            self._unready_until_ms[follower] = now_ms + UNREADY_MS
        if not self._began_ms:
            self._began_ms, self._next_line_ms = now_ms, now_ms + FIRST_LINE_MS

    def follows_load(self, follower: Follower) -> bool:
        """Return whether a build has begun before the node was ready."""
        return follower in self._unready_until_ms

    def ended(self, follower: Follower) -> None:
        """Note that an index is complete or dropped."""
        self._unready_until_ms.pop(follower, None)
        if not self._building:
            if self._has_logged:
                seconds = (clock.monotonic_ms() - self._began_ms) // 1000
                self._server.log.notice(f"Finished building search indexes after {seconds} s.")
            self._began_ms, self._has_logged = 0, False

    def log(self) -> None:
        """Log the progress of long builds from time to time."""
        if self._building and (now_ms := clock.monotonic_ms()) >= self._next_line_ms:
            self._next_line_ms, self._has_logged = now_ms + LINE_EVERY_MS, True
            self._server.log.notice(f"Building search indexes: {self.count} left, {int(100 * self.share)}% done.")

    def reason_to_wait(self) -> str | None:
        """Return why /ready waits, or None."""
        now_ms = clock.monotonic_ms()
        shares = [follower.progress for follower, until_ms in self._unready_until_ms.items() if now_ms < until_ms]
        return f"the node is building its search indexes: {int(100 * min(shares))}% done" if shares else None
