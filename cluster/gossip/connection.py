"""The adapter's side of one link of the cluster bus (bus.py)."""

from __future__ import annotations

import socket

import trio

from cluster.gossip.nodes import Link
from cluster.gossip.wire import FrameDecoder


class Connection:
    """The socket of one link, with the bytes that are still to be sent."""

    __slots__ = ("chunks", "decoder", "link", "scope", "sock", "unsent", "waits_for_room")

    def __init__(self, link: Link, sock: socket.socket | None = None) -> None:
        self.link = link
        self.sock = sock
        """None while connecting, and after closing."""
        self.scope = trio.CancelScope()
        """The scope of the task that connects and then reads."""
        self.decoder = FrameDecoder()
        self.chunks: list[bytes] = []
        """Packets queued since the last write."""
        self.unsent = memoryview(b"")
        """Bytes that the kernel did not take. They are sent before ``chunks``."""
        self.waits_for_room = False

    def note_buffer(self) -> None:
        """Update the size of the send buffer, for CLUSTER LINKS and cluster-link-sendbuf-limit."""
        link = self.link
        link.send_buffer_bytes = len(self.unsent) + sum(map(len, self.chunks))
        link.send_buffer_allocated_bytes = link.send_buffer_bytes
        link.has_write_handler = self.waits_for_room or bool(self.chunks)
