"""A client's connection. It needs no process: its callbacks run at the moment at which replies arrive."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, TypeAlias

import hiredis

from cluster.simulation.system.host import Host
from cluster.simulation.system.network import LOOPBACK, Endpoint

Word: TypeAlias = str | bytes | int
Reply: TypeAlias = Any
"""A reply in the types of hiredis. An error is a ReplyError; without a connection it is a ConnectionError."""


class Connection:
    """A connection to a port of a server, from the server's own machine. No fault of the network can hit it."""

    def __init__(self, host: Host, port: int, bytes_per_ms: int = 0) -> None:
        """Connect. With ``bytes_per_ms``, the client reads slowly."""
        self._bytes_per_ms, self._is_pausing = bytes_per_ms, False
        self._scheduler = host.scheduler
        self._end = Endpoint(host)
        self._reader = hiredis.Reader()
        self._waiting: deque[tuple[int, Callable[[list[Reply]], None]]] = deque()
        self._replies: list[Reply] = []
        host.network.connect(self._end, LOOPBACK, port)
        if self._end.is_connecting:  # The machine has no power.
            self._end.close()
        self._end.watchers[self] = lambda: self._scheduler.guarded(self._read)

    @property
    def is_open(self) -> bool:
        return not (self._end.is_broken or self._end.has_input_ended or self._end.is_gone)

    def leads_to(self, descriptor: object) -> bool:
        """Return whether a descriptor of the server is the other end of this connection."""
        return isinstance(descriptor, Endpoint) and descriptor.peer is self._end

    def send(self, requests: list[list[Word]], on_replies: Callable[[list[Reply]], None]) -> None:
        """Send a pipeline. ``on_replies`` gets one reply for each request, and must not let time pass."""
        self._waiting.append((len(requests), on_replies))
        if self.is_open:
            packed = [hiredis.pack_command(tuple(words)) for words in requests]  # type: ignore[arg-type]
            self._end.host.network.send(self._end, b"".join(packed))  # The client has room for all.
        else:
            self._read()

    def close(self) -> None:
        """Close the connection. Requests without a reply get none."""
        self._waiting.clear()
        self._end.close()

    def _read(self) -> None:
        if self._end.received and not self._is_pausing:
            data = self._end.read(len(self._end.received))
            self._reader.feed(data)
            if self._bytes_per_ms:
                self._is_pausing = True
                self._scheduler.after(len(data) // self._bytes_per_ms, self._end_pause)
        while self._waiting:
            reply = self._reader.gets()
            if reply is False and (self.is_open or self._end.received):
                return
            self._replies.append(ConnectionError("the connection is closed") if reply is False else reply)
            if len(self._replies) == self._waiting[0][0]:
                replies, self._replies = self._replies, []
                self._waiting.popleft()[1](replies)

    def _end_pause(self) -> None:
        self._is_pausing = False
        if not self.is_open:
            self._end.received.clear()  # The checker would take a late reply for one of the node's next process.
        self._read()
