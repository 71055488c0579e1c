"""Protects replicas from a master that has restarted without its data, outside cluster mode.

In Redis, if master A restarts empty, its replica A1 resyncs and erases the last copy of the data. Here A1 says in its
handshake that it has keys, and offers to take over if Sentinels monitor it and may promote it. A master that started
empty refuses a replica whose keys did not come from this process. If A1 has offered to take over, A *yields*: it
refuses writes, PING and all replicas, so that the Sentinels replace it. Otherwise A1 saves its data to a file and
retries without the protection. After REPLICAOF there is no protection, because that master was chosen deliberately.

A master whose files show that its keys were deleted has lost nothing (cluster/persistence/write_marker.py). It still
refuses a replica with a greater offset, which has later writes, and after loading a snapshot also one that sends no
offset. A master that has lost its append-only file and loaded an earlier snapshot counts as having started empty.

Every wait is bounded, because a master that no Sentinel replaces must serve again. A master that has served clients for
a while does not yield, because its data may be worth more than the replica's.
"""

from __future__ import annotations

from typing import Final

from cluster.errors import RESTARTED_EMPTY, YIELDING_MASTER
from cluster.replication.effects import Effect, Log, RoleChanged, SaveReplacedData
from cluster.replication.replica import HAS_DATA, TAKES_OVER, Announcement
from cluster.replication.server_view import ServerView
from cluster.replication.state import ReplicationState
from cluster.settings import Settings

YOUNG_MS: Final = 30_000
"""For this long after its start, a master yields even if clients have written keys."""
PROTECTION_MS: Final = 3_600_000
"""After this uptime, a master that has keys serves every replica."""
YIELD_MS: Final = 90_000
"""The longest time for which a master yields. redis-sentinel needs down-after-milliseconds, by default 30 seconds."""
OFFER_MS: Final = 4000
"""The time for which a replica's offer to take over counts. The replica repeats it each second."""
SENTINELS_MS: Final = 3000
"""The time that Sentinels get to connect to a replica that has just started."""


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
        self._first_offer_ms: int | None = None
        self._last_offer_ms = 0
        self._emptied_offset: int | None = None
        """The offset of the loaded files, if they prove that the data set had been emptied by deletion or expiry."""
        self._has_log = False
        self._served: set[str] = set()
        """The names of the replicas that this master has served. After a restart, they may not know their history."""

    def data_loaded(self, now_ms: int, *, has_log: bool, was_emptied: bool, has_lost_log: bool = False) -> None:
        """Note that loading at startup has finished.

        ``has_log``: an append-only file with writes was loaded.
        ``was_emptied``: the keys of the loaded files were deleted or have expired. A replica can have later ones.
        ``has_lost_log``: the loaded snapshot is the node's own, and its later writes were in a file that is gone.
        """
        state = self._state
        self._emptied_offset = state.master_repl_offset if was_emptied else None
        self._started_ms, self._has_log = now_ms, has_log
        is_master = not state.is_replica and not self._settings.cluster_enabled
        is_empty = (was_emptied or not has_log) and not self._server_view.has_keys()
        state.started_empty = is_master and (is_empty or has_lost_log)

    # --- the master --------------------------------------------------------------------------------------------------

    def examine(self, announced: Announcement, name: str, replid: str, offset: int, now_ms: int) -> None:
        """Decide whether a replica's PSYNC would replace data that this master has lost, and whether to yield."""
        state = self._state
        announced.would_lose_data = False
        if not state.started_empty:
            return
        is_known = replid == state.replid or (replid == state.replid2 and offset <= state.second_repl_offset)
        # PSYNC names the offset of the next byte, or -1 after a restart from an append-only file.
        is_comparable = offset > 0 or self._has_log
        is_stale = self._emptied_offset is not None and is_comparable and offset - 1 <= self._emptied_offset
        if announced.has_data and not is_known and not is_stale and name not in self._served:
            announced.would_lose_data = True
            if announced.takes_over and self._may_yield(now_ms):
                self._yield_to(name, now_ms)
        elif not state.is_yielding and announced.listening_port:
            self._served.add(name)

    def _may_yield(self, now_ms: int) -> bool:
        if self._first_offer_ms is not None and now_ms - self._first_offer_ms >= YIELD_MS:
            return False
        return self._state.is_yielding or now_ms - self._started_ms < YOUNG_MS or not self._server_view.has_keys()

    def _yield_to(self, name: str, now_ms: int) -> None:
        self._last_offer_ms = now_ms
        if self._first_offer_ms is None:
            self._first_offer_ms = now_ms
        if not self._state.is_yielding:
            self._state.is_yielding = True
            text = (
                f"This master started without data, but replica {name} has data. Refusing writes until the Sentinels "
                "promote a replica."
            )
            self._effects += [Log("warning", text), RoleChanged()]

    def leave_role(self) -> None:
        """Save the keys that this master has accepted since its start, if it has yielded and becomes a replica."""
        if self._state.started_empty and self._first_offer_ms is not None and self._server_view.has_keys():
            text = "This master has accepted writes since it started without data. The new master does not have them."
            self._effects += [Log("warning", text), SaveReplacedData()]

    def cron(self, now_ms: int) -> None:
        """Serve again when no replica offers to take over, and end the protection when its time is over."""
        state = self._state
        if state.is_yielding and now_ms - self._last_offer_ms > OFFER_MS:
            state.is_yielding = False
            self._effects += [Log("warning", "No replica waits to take over. Accepting writes again."), RoleChanged()]
        if state.started_empty and now_ms - self._started_ms >= PROTECTION_MS and self._server_view.has_keys():
            state.started_empty = False
            self._served.clear()

    # --- the replica -------------------------------------------------------------------------------------------------

    def capabilities(self) -> tuple[bytes, ...]:
        """Return the values of REPLCONF capa by which this replica asks for the protection."""
        if self._state.accepts_empty_master or self._settings.cluster_enabled or not self._server_view.has_keys():
            return ()
        can_take_over = self._settings.replica_priority != 0 and self._server_view.is_monitored()
        return (HAS_DATA, TAKES_OVER) if can_take_over else (HAS_DATA,)

    def refused(self, error: bytes, now_ms: int) -> bool:
        """Handle the master's error reply to PSYNC. Return True if this replica gives up its data, and asks again."""
        state = self._state
        state.master_is_empty = error in (RESTARTED_EMPTY, YIELDING_MASTER)
        if error != RESTARTED_EMPTY or state.accepts_empty_master or now_ms - self._started_ms < SENTINELS_MS:
            return False
        state.accepts_empty_master = True
        text = "The master has restarted without data, and this replica does not take over. Its data will be replaced."
        self._effects += [Log("warning", text), SaveReplacedData()]
        return True
