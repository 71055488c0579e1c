"""Forces a full sync when a member fails to execute a replicated command, because its data set then lacks a write.

The member keeps its log position and still votes, but it acknowledges nothing, serves no reads and cannot be elected.
It also drops its replication history, so that a partial resync cannot hide the gap. Since the same command may fail
again, repeated full syncs back off exponentially.
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.durability.shard import Shard
from cluster.store.replication.effects import Effect

FIRST_PAUSE_MS: Final = 2000
PAUSE_MS_MAX: Final = 300_000
"""A member that works for this long after a pause starts again without a pause."""
_WITHOUT_DATA: Final = frozenset({b"ping", b"publish", b"spublish", b"replconf"})
"""The commands of the stream that change no data."""


def changes_data(name: bytes) -> bool:
    """Return whether the failure of this command of the stream leaves a gap in the data set."""
    return name.lower() not in _WITHOUT_DATA


class FailedCommands:
    """The failures of one member."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._name = ""
        self._next_pause_ms = 0
        self._forgiven_ms = 0

    @property
    def name(self) -> str:
        """The command because of which this member has no complete data, or nothing."""
        return "" if self._shard.has_data else self._name

    def in_file(self, name: bytes) -> None:
        """Report a failed command of the append-only file. The caller tells files.py of the gap."""
        self._report(name, "my append-only file", 0)

    def in_stream(self, name: bytes, now_ms: int) -> list[Effect]:
        """Give up the data set and the link. The caller runs no further command of the stream."""
        shard = self._shard
        pause_ms = self._next_pause_ms if now_ms < self._forgiven_ms else 0
        self._next_pause_ms = min(max(2 * pause_ms, FIRST_PAUSE_MS), PAUSE_MS_MAX)
        self._forgiven_ms = now_ms + pause_ms + PAUSE_MS_MAX
        self._report(name, "my master", pause_ms)
        shard.distrust_data()
        stream = shard.replication.state
        stream.has_complete_data = False
        stream.change_replication_id()  # A winner becomes a master now, and would later offer the old history.
        stream.clear_replication_id2()
        shard.replication.feed.disconnect_replicas()  # They would seem to be in sync with a history that has ended.
        stream.connects_after_ms = now_ms + pause_ms
        return shard.replication.link_lost(now_ms, desynchronised=True)

    def _report(self, name: bytes, source: str, pause_ms: int) -> None:
        self._name = name[:40].lower().decode("ascii", "replace").encode("unicode_escape").decode()
        self._shard.log(
            f"the command '{self._name}' of {source} has failed here. "
            f"This node's data is incomplete until a full sync, which it will request in {pause_ms // 1000} seconds."
        )
