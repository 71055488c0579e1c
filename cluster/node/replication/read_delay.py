"""Collects a busy stream for a few milliseconds before the replica applies it.

Applying a batch of commands with cold CPU caches costs as much as dozens of further commands, so a replica applies a
busy stream in larger batches. Its clients never see older data because of that: the reactor ends the delay and applies
the stream before any request runs.

The delay consists of steps of 1 ms. After each step, the replica reads what has arrived, which is cheap, and ends the
delay if the master asks for the offset. A client's WAIT therefore takes at most one step longer. There is no delay
while WAIT is frequent, and only one step if the replica's own clients could notice it.

Peeking would not be enough. Linux postpones the acknowledgement of small segments that are still unread, so the
master's congestion window fills up, and its newest writes stay on its own machine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import socket

    from cluster.node.server import Server

STEPS_MAX: Final = 8
"""Other trio tasks wait during the delay, so it is not much longer than the reactor's time slice."""
BATCH_BYTES: Final = 48 * 1024
"""The delay ends when this much data has arrived, because a client's request would have to wait for all of it."""
BUSY_READS: Final = 16
"""The stream is busy after this many reads that follow each other within the delay on average."""
ASKED_MS: Final = 1000
"""WAIT is frequent while the master has asked for the offset twice in this time, and for this long afterwards."""
ACTIVE_CLIENT_MS: Final = 100
"""The delay has one step for this long after a client's request, because the next one waits for the whole batch."""
_ASKS: Final = b"GETACK"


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
        self._none_until_ms = 0
        self._steps_left = 0
        self._socket: socket.socket | None = None
        self._collected = b""
        self.has_ended = False
        """True if a step has found the end of the connection, or an error."""

    def note_empty_read(self) -> None:
        """Note that the socket had no data, so the stream is not busy."""
        self._reads, self._counted_since_ms = 0, self._server.event_loop.now_ms

    def begins(self, sock: socket.socket, asked_ms: int) -> bool:
        """Count a read that has emptied the socket. Return whether to delay the next one.

        ``asked_ms`` is the last time at which the master asked for the offset, or 0.
        """
        now_ms = self._server.event_loop.now_ms
        if asked_ms != self._asked_ms:
            if self._asked_ms and asked_ms - self._asked_ms <= ASKED_MS:
                self._none_until_ms = asked_ms + ASKED_MS
            self._asked_ms = asked_ms
        self._socket = sock
        if self._reads == BUSY_READS:
            self._steps_left = self._steps(now_ms)
            return self._steps_left > 0
        self._reads += 1
        if self._reads == BUSY_READS and now_ms - self._counted_since_ms > BUSY_READS * self._steps(now_ms):
            self.note_empty_read()
        return False

    def continues(self) -> bool:
        """Count a step of the delay, and collect its data. Return whether another step follows.

        The reactor lets the link :meth:`take` that data before anything else runs.
        """
        self._steps_left -= 1
        if self._steps_left <= 0 or self._socket is None or self._server.loader.is_loading:
            return False
        try:
            data = self._socket.recv(BATCH_BYTES)
        except BlockingIOError:
            return True
        except OSError:
            data = b""
        self.has_ended = not data
        searched = max(len(self._collected) - len(_ASKS), 0)
        self._collected += data
        return not self.has_ended and len(self._collected) < BATCH_BYTES and self._collected.find(_ASKS, searched) < 0

    def take(self) -> bytes:
        """Return the collected data, and forget it."""
        data, self._collected = self._collected, b""
        return data

    def _steps(self, now_ms: int) -> int:
        if now_ms <= self._none_until_ms:
            return 0
        client_bytes = self._server.statistics.net_input_bytes
        if client_bytes != self._client_bytes:
            self._client_bytes, self._short_until_ms = client_bytes, now_ms + ACTIVE_CLIENT_MS
        return 1 if now_ms <= self._short_until_ms or self._is_awaited() else STEPS_MAX

    def _is_awaited(self) -> bool:
        """Return whether a client or a replica waits for the consequences of the stream's commands."""
        server = self._server
        totals = server.sessions.totals
        totals.update()
        return bool(
            totals.subscribed or totals.blocked or totals.replicas or server.tracking.clients or server.monitors
        )
