"""Group commit: how long a master delays a log marker, so that more writes share its round of syncs.

If a round trip to the replicas takes at most about as long as a sync, or BATCH_MS, only one marker is in flight. On a
slower network markers are pipelined, so that no write waits for two round trips.

A sync blocks the event loop, so on a slow disk the master also waits after each commit. It first sends the replies,
which would otherwise wait for the next sync too. It then gives their clients a fraction of a sync's time for their next
requests. Without that, clients that each wait for their reply split into two groups, each of which arrives just after
the other one's sync has begun.

No safety rule depends on this module. Times are monotonic milliseconds.
"""

from __future__ import annotations

from typing import Final

BATCH_MS: Final = 3
SLOW_SYNC_MS: Final = 2
"""From this duration on, a sync costs the replies more than another event-loop iteration costs the master."""
DELAY_MS_MAX: Final = 10
ACK_WAIT_MS_MAX: Final = 100
"""Heartbeats wait too. After one stalled sync, a lost acknowledgement must not stop them for as long again."""
_DELAYS_PER_SYNC: Final = 4
_NEVER_MS: Final = 1 << 40


class GroupCommit:
    """The timing of one master's log markers in one term."""

    def __init__(self) -> None:
        self._sync_ms = 0
        self._synced_ms = 0
        self._answer_ms = _NEVER_MS
        """How long after the master's sync a majority has last answered."""
        self.is_replying = False
        """True from a commit on a slow disk until its replies have been released."""
        self.expected: set[int] = set()
        """The ids of the clients that got those replies, and have sent nothing since."""
        self.expected_until_ms = 0

    def _delay_ms(self) -> int:
        return min(self._sync_ms // _DELAYS_PER_SYNC, DELAY_MS_MAX)

    def _patience_ms(self) -> int:
        """Return how long after the master's sync near replicas may answer.

        That includes a whole sync, because the master reads no answer while it syncs a pipelined marker. With less, it
        would never leave that state.
        """
        return BATCH_MS + self._sync_ms + self._delay_ms()

    def note_sync(self, marked_ms: int, now_ms: int) -> None:
        """Record that the master has just stored its marker of ``marked_ms``."""
        self._sync_ms, self._synced_ms = now_ms - marked_ms, now_ms

    def note_answer(self, marked_ms: int, now_ms: int) -> None:
        """Record that a majority has just acknowledged the marker of ``marked_ms``."""
        self._answer_ms = now_ms - marked_ms - self._sync_ms

    def note_commit(self, now_ms: int) -> None:
        self.is_replying = self._sync_ms >= SLOW_SYNC_MS
        self.expected_until_ms = now_ms + self._delay_ms()

    def note_replies(self, client_ids: set[int]) -> None:
        self.is_replying, self.expected = False, client_ids

    def expects_ack(self, marked_ms: int, now_ms: int) -> bool:
        """Return whether the uncommitted marker of ``marked_ms`` will probably be committed in a moment."""
        waited_ms = now_ms - max(marked_ms, self._synced_ms)
        return waited_ms <= ACK_WAIT_MS_MAX and max(self._answer_ms, waited_ms) <= self._patience_ms()

    def expects_clients(self, now_ms: int) -> bool:
        """Return whether clients of the last commit will probably send their next requests in a moment."""
        return self.is_replying or (now_ms < self.expected_until_ms and bool(self.expected))
