"""Decides how long a replica lets a busy stream accumulate in its socket before it reads again.

Applying a batch of commands with cold CPU caches costs as much as dozens of further commands, so a replica applies a
busy stream in larger batches. Its clients never see older data because of that: the reactor ends the delay and reads
the stream before any request runs.

The delay consists of steps of 1 ms. After each step, the replica peeks at the waiting data, which is cheap, and reads
it if the master asks for the offset. A client's WAIT therefore takes at most one step longer. There is no delay while
WAIT is frequent, and only one step if the replica's own clients could notice it, or if TLS hides the data.
"""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final

from cluster.machine import MACHINE
from cluster.node.tls.socket import TlsSocket

if TYPE_CHECKING:
    from cluster.node.server import Server

STEPS_MAX: Final = 8
"""Other trio tasks wait during the delay, so it is not much longer than the reactor's time slice."""
BATCH_BYTES: Final = 48 * 1024
"""The delay ends when this much data is waiting, because a client's request would have to wait for all of it."""
BUSY_READS: Final = 16
"""The stream is busy after this many reads that follow each other within the delay on average."""
ASKED_MS: Final = 1000
"""WAIT is frequent while the master has asked for the offset twice in this time, and for this long afterwards."""
ACTIVE_CLIENT_MS: Final = 100
"""The delay has one step for this long after a client's request, because the next one waits for the whole batch."""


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
        """Count a step of the delay. Return whether another one follows."""
        self._steps_left -= 1
        if self._steps_left <= 0 or self._socket is None:
            return False
        try:
            waiting = MACHINE.network.peek(self._socket, BATCH_BYTES)
        except OSError as problem:
            return isinstance(problem, BlockingIOError)
        return 0 < len(waiting) < BATCH_BYTES and b"GETACK" not in waiting

    def _steps(self, now_ms: int) -> int:
        if now_ms <= self._none_until_ms:
            return 0
        client_bytes = self._server.statistics.net_input_bytes
        if client_bytes != self._client_bytes:
            self._client_bytes, self._short_until_ms = client_bytes, now_ms + ACTIVE_CLIENT_MS
        is_short = now_ms <= self._short_until_ms or isinstance(self._socket, TlsSocket) or self._is_awaited()
        return 1 if is_short else STEPS_MAX

    def _is_awaited(self) -> bool:
        """Return whether a client or a replica waits for the consequences of the stream's commands."""
        server = self._server
        totals = server.sessions.totals
        totals.update()
        return bool(
            totals.subscribed or totals.blocked or totals.replicas or server.tracking.clients or server.monitors
        )
