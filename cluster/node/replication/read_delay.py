"""Decides how long a replica lets a busy stream accumulate in its socket before it reads again.

Waking up costs as much CPU time as applying dozens of commands, so a replica applies a busy stream in batches. Its
clients never see older data because of that: the reactor ends the delay and reads the stream before any request runs.
The delay is shorter for those who could still notice it, and there is none while the master's clients use WAIT.
A replica cannot see a WAIT without reading, so it has to predict one. A single WAIT, as at the end of an import,
predicts none. After a second one, however much later, the delay stays short for the life of the link.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.node.clients.poller import LINGER_S

if TYPE_CHECKING:
    from cluster.node.server import Server

UNOBSERVED_S: Final = 0.005
"""The delay that nobody notices. Other trio tasks wait meanwhile, for as long as they do behind busy clients."""
BUSY_READS: Final = 16
"""The stream is busy after this many reads that follow each other within the delay on average."""
ASKED_MS: Final = 1000
"""The stream is read at once for this long after a repeated WAIT."""
SHORT_DELAY_MS: Final = 100
"""The delay is short for this long after a client's request, because the next one has to wait for the whole batch. The
same applies after a batch that was too large for one read."""


class ReadDelay:
    """The delay for the stream of one link."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._reads = 0
        """The number of reads since ``_counted_since_ms``; BUSY_READS while the stream is busy."""
        self._counted_since_ms = server.event_loop.now_ms
        self._client_bytes = 0
        self._short_until_ms = 0
        self._asked_ms = 0
        self._is_asked_repeatedly = False

    def note_empty_read(self) -> None:
        """Note that the socket had no data, so the stream is not busy."""
        self._reads, self._counted_since_ms = 0, self._server.event_loop.now_ms

    def note_full_read(self) -> None:
        """Note that the socket had more data than one read takes."""
        self._short_until_ms = self._server.event_loop.now_ms + SHORT_DELAY_MS

    def after_read(self, asked_ms: int) -> float:
        """Count a read that has emptied the socket. Return the seconds until the next one, or 0 for no delay.

        ``asked_ms`` is the last time at which the master asked for the offset, or 0.
        """
        now_ms = self._server.event_loop.now_ms
        if asked_ms != self._asked_ms:
            self._is_asked_repeatedly, self._asked_ms = self._asked_ms != 0, asked_ms
        if self._reads == BUSY_READS:
            return self._longest_delay_s(now_ms)
        self._reads += 1
        if self._reads == BUSY_READS:
            if now_ms - self._counted_since_ms > BUSY_READS * 1000 * self._longest_delay_s(now_ms):
                self.note_empty_read()
        return 0

    def _longest_delay_s(self, now_ms: int) -> float:
        server = self._server
        if self._is_asked_repeatedly and now_ms - self._asked_ms <= ASKED_MS:
            return 0
        if server.statistics.net_input_bytes != self._client_bytes:
            self._client_bytes, self._short_until_ms = server.statistics.net_input_bytes, now_ms + SHORT_DELAY_MS
        if now_ms <= self._short_until_ms or self._is_asked_repeatedly or self._is_awaited():
            return LINGER_S
        return UNOBSERVED_S

    def _is_awaited(self) -> bool:
        """Return whether a client or a replica waits for the consequences of the stream's commands."""
        server = self._server
        totals = server.sessions.totals
        totals.update()
        return bool(
            totals.subscribed or totals.blocked or totals.replicas or server.tracking.clients or server.monitors
        )
