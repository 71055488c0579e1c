"""Saves a replica's data before a master that has restarted without it erases it, outside cluster mode.

Normally master A refills from its replica B before it serves (refill.py). If B was absent then, A has
started empty. B says in its handshake that it has keys, and A refuses a replica whose keys did not come from this
process. B asks again, and now knows that the full sync drops writes, so it writes a safety snapshot even without
persistence. After REPLICAOF it is not refused, because that master was chosen deliberately.

A master whose clients have deleted all keys has lost nothing (DataFiles.were_emptied_after).
"""

from __future__ import annotations

from typing import Final

from cluster.base.errors import RESTARTED_EMPTY
from cluster.base.settings import Settings
from cluster.store.replication.data_files import NO_FILES, DataFiles, Provenance
from cluster.store.replication.effects import Effect, Log
from cluster.store.replication.history import ReplicationHistory
from cluster.store.replication.replica import HAS_DATA, HISTORY_PREFIX, Announcement
from cluster.store.replication.server_view import ServerView
from cluster.store.replication.state import ReplicationState

PROTECTION_MS: Final = 3_600_000
"""After this uptime, a master that has keys serves every replica."""
SENTINELS_MS: Final = 3000
"""A replica that has just started keeps its data for this long, so that Sentinels can connect to it first."""


class EmptyMasterGuard:
    """Both sides of the protection, for one server."""

    def __init__(
        self, state: ReplicationState, settings: Settings, server_view: ServerView, effects: list[Effect]
    ) -> None:
        self._state = state
        self._settings = settings
        self._server_view = server_view
        self._effects = effects
        self._started_ms = 0
        self._files = NO_FILES
        self._loaded = ReplicationHistory()
        self._served: set[str] = set()
        """The names of the replicas that this master has served. After a restart, they may not know their history."""

    # --- the master --------------------------------------------------------------------------------------------------

    def data_loaded(self, files: DataFiles, now_ms: int) -> None:
        """Note that loading at startup has finished."""
        state, view = self._state, self._server_view
        is_meant = view.has_keys() or files.provenance is Provenance.ROLLED_BACK
        state.started_empty = not (state.is_replica or self._settings.cluster_enabled or is_meant)
        self._files, self._loaded, self._started_ms = files, view.history(), now_ms

    def examine(self, announced: Announcement, name: str, replid: str, offset: int, now_ms: int) -> None:
        """Decide whether a replica's PSYNC would replace data that this master has lost."""
        state = self._state
        announced.refusal = b""
        if now_ms - self._started_ms >= PROTECTION_MS and self._server_view.has_keys():
            state.started_empty = False
        if not state.started_empty:
            return
        is_known = replid == state.replid or (replid == state.replid2 and offset <= state.second_repl_offset)
        is_stale = self._files.were_emptied_after(self._loaded, announced.history)
        if announced.has_data and not is_known and not is_stale and name not in self._served:
            announced.refusal = RESTARTED_EMPTY
        elif announced.listening_port:
            self._served.add(name)

    # --- the replica -------------------------------------------------------------------------------------------------

    def capabilities(self) -> tuple[bytes, ...]:
        """Return the values of REPLCONF capa by which this replica asks for the protection."""
        state, settings, view = self._state, self._settings, self._server_view
        if state.accepts_empty_master or settings.cluster_enabled or not view.has_keys():
            return ()
        if not (settings.replica_priority and view.is_monitored()):
            return (HAS_DATA,)
        return HAS_DATA, HISTORY_PREFIX + str(view.history()).encode()

    def refused(self, error: bytes, now_ms: int) -> bool:
        """Handle the master's error reply to PSYNC. Return True if this replica gives up its data, and asks again."""
        state = self._state
        state.master_is_empty = error == RESTARTED_EMPTY
        if not state.master_is_empty or state.accepts_empty_master or now_ms - self._started_ms < SENTINELS_MS:
            return False
        state.accepts_empty_master = True
        text = "The master has restarted without data. This replica's data will be replaced."
        self._effects.append(Log("warning", text))
        return True
