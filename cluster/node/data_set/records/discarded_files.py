"""Keeps the files that a node has started from, when another node's data replaces theirs.

Files that may be a backup raise an alarm, unless the new data turns out to be the same (safety/files.py). The
files of a master that has crashed become a quiet safety snapshot. A replica's own files need none here: the erase guard
saves their data if the new master lacks any of it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot
from cluster.store.recovery.start_plan import keep_if_replaced
from cluster.store.replication.replica import ReplicaState

if TYPE_CHECKING:
    from cluster.node.server import Server

SETTLED_MS: Final = 60_000
"""The files of a master that has accepted writes have won after this time, even if no replica has synced from it."""


class DiscardedFiles:
    """The loaded files of one server, until they have won or are kept."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._pending: SafetySnapshot | None = None
        self._started_ms = 0
        self._was_followed = False

    def note_start(self) -> None:
        """Decide how the loaded files are kept if they lose."""
        server, cluster, loaded = self._server, self._server.cluster, self._server.data.own_files.loaded
        self._started_ms = clock.monotonic_ms()
        if server.replication.has_keys():
            is_master = not server.loader.is_replica() and (cluster is None or cluster.rules.can_lose_data)
            self._pending = keep_if_replaced(loaded, is_ordinary_master=is_master, is_refill=False)

    def before_following(self) -> None:
        """Forget the own files of a standalone master that an operator or a later failover makes a replica.

        The erase guard has those.
        """
        server, replication = self._server, self._server.replication
        if (
            server.cluster is None
            and not replication.state.is_replica
            and not server.data.own_files.loaded.is_deliberate
        ):
            if self._was_followed or not replication.is_monitored():
                self._pending = None

    def keep(self) -> None:
        """Keep the files, because the data of a master is about to replace them."""
        file, self._pending = self._pending, None
        if file is not None:
            self._server.data.erase_guard.keep_loaded_files(file)

    def process_ends(self) -> None:
        """Keep a backup that is about to lose, because the next start takes it for a replica's own files."""
        if (
            self._pending is not None
            and self._pending.reason is Reason.BACKUP
            and self._server.replication.state.is_replica
        ):
            self.keep()

    def tick(self) -> None:
        """Notice that the files have won."""
        server = self._server
        if self._pending is None or server.replication.state.is_replica:
            return
        replicas = server.replication.feed.counted_replicas()
        self._was_followed |= any(replica.state is ReplicaState.ONLINE for replica in replicas)
        if server.data.history_tracker.is_as_loaded:
            has_won = self._was_followed and not self._can_still_lose()
        else:
            has_won = self._was_followed or clock.monotonic_ms() - self._started_ms > SETTLED_MS
        if has_won:
            self._pending = None

    def _can_still_lose(self) -> bool:
        """Return whether this master may yet learn that it has been replaced."""
        if (cluster := self._server.cluster) is None:
            return self._server.replication.state.is_superseded
        return not cluster.health_clock.has_been_ok
