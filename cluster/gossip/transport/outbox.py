"""Writes the packets that are queued for the links of the bus, in time slices.

Consecutive messages to the same links share one buffer. When 300 of 1,000 nodes fail, for example, the FAIL messages
to the other 700 take one buffer of 700 kB, and one step for each link.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable
from typing import Final, final

import trio

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.gossip.nodes import Link
from cluster.gossip.transport.connection import Connection
from cluster.gossip.transport.message_auth import Digests
from cluster.gossip.transport.time_slice import TimeSlice


@final
class Outbox:
    """The writing side of one node's bus. ``connections`` is the bus's table of connections by link id."""

    def __init__(self, connections: dict[int, Connection], log_error: Callable[[str, OSError], None]) -> None:
        self._connections: Final = connections
        self._log_error: Final = log_error
        self.nursery: trio.Nursery | None = None
        self._packets: list[bytes] = []
        """The latest packets, which are all for ``_links`` and not yet in the queues of their connections."""
        self._links: tuple[Link, ...] = ()
        self._to_write: dict[int, Connection] = {}
        """The connections that wait for a time slice, oldest first."""
        self._is_draining = False

    def add(self, links: tuple[Link, ...], packets: bytes) -> None:
        """Queue packets for the next ``flush``."""
        if self._packets and links != self._links:
            self._distribute()
        self._links = links
        self._packets.append(packets)

    def schedule(self, connection: Connection) -> None:
        """Let the next ``flush`` write what a connection has queued."""
        self._to_write[connection.link.link_id] = connection

    def flush(self, *, completely: bool = False) -> None:
        """Write for one time slice and leave the other links to a task, or write to all links now."""
        if self._packets:
            self._distribute()
        while self._to_write:
            self._write_slice()
            if self._to_write and self.nursery is not None and not completely:
                self.nursery.start_soon(self._drain)
                return

    def note_buffers(self) -> None:
        """Update the buffer sizes of the links that wait for a time slice. Those of the others are up to date."""
        for connection in self._to_write.values():
            connection.note_buffer()

    def _distribute(self) -> None:
        packets = b"".join(self._packets)
        self._packets.clear()
        for link in self._links:
            connection = self._connections.get(link.link_id)
            if connection is not None:
                connection.queue(packets)
                self._to_write[link.link_id] = connection

    async def _drain(self) -> None:
        """Write for one time slice in each round of trio's scheduler, unless another task does so already."""
        if self._is_draining:
            return
        self._is_draining = True
        while self._to_write:
            self._write_slice()
            await trio.lowlevel.checkpoint()
        self._is_draining = False

    def _write_slice(self) -> None:
        time_slice = TimeSlice()
        digests: Digests = {}
        for link_id in list(self._to_write):
            connection = self._to_write.pop(link_id)
            if connection.sock is not None:  # Also while a task waits for space: busy clients delay that task.
                self._write(connection, digests)
            connection.note_buffer()
            if self._to_write and not time_slice.has_time():
                return

    def _write(self, connection: Connection, digests: Digests) -> None:
        """Write all queued bytes. If the kernel does not take all, a task waits until the socket is writable."""
        assert connection.sock is not None
        try:
            while connection.unsent or connection.refill(digests):
                sent = connection.sock.send(connection.unsent)
                connection.note_sent(sent)
                if connection.waits_for_room and connection.has_drained(sent):
                    # Not the current time: the peer may have made this space just before a partition, seconds ago.
                    connection.link.drained_ms = connection.full_ms
        except BlockingIOError:
            connection.full_ms = clock.monotonic_ms()
        except OSError as error:
            connection.drop_queue()
            self._log_error("writing to", error)
            # This makes the reader notice the broken socket too, and report it to the engine.
            with contextlib.suppress(OSError):
                connection.sock.shutdown(socket.SHUT_RDWR)
            return
        if connection.unsent and not connection.waits_for_room and self.nursery is not None:
            connection.waits_for_room, connection.taken_bytes = True, 0
            self.nursery.start_soon(self._write_when_possible, connection)

    async def _write_when_possible(self, connection: Connection) -> None:
        sock = connection.sock
        with contextlib.suppress(trio.ClosedResourceError):
            if sock is not None:
                await MACHINE.loop.wait_writable(sock)
        connection.waits_for_room = False
        if connection.sock is not None:
            connection.link.drained_ms = clock.monotonic_ms()
            self.schedule(connection)
            await self._drain()
