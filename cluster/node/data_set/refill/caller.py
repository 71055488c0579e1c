"""``server.data.caller``: a replica outside a cluster keeps calling its master while its link gets no answer.

A starting master may need such a call before it refills (store/replication/refill.py), and waits two seconds for it.
Suppose that the machine of master A loses power. Nothing ends the link of replica B: if B waits for a reply, it sends
no byte that could cause a reset, and if it has sent one, TCP repeats that at intervals which grow to minutes. So B also
greets A's address on a new connection. The link itself stays, because it goes on after a mere network partition.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

import trio

from cluster.base import clock
from cluster.base.settings import encode_text
from cluster.node.peer_commands import PeerConnection
from cluster.store.replication.effects import SendToMaster
from cluster.store.replication.master_connection import announced_port
from cluster.store.replication.refill import ANSWER_MS
from cluster.store.replication.state import LinkState

if TYPE_CHECKING:
    from cluster.node.server import Server

CALL_MS: Final = 1000
UNANSWERED_MS: Final = 1200
"""A master that prepares a snapshot sends a newline every second."""


class Caller:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._next_call_ms = 0

    @property
    def awaits_master(self) -> bool:
        """True from the dialling of a link until its stream begins, and while its bytes do not arrive."""
        server, state = self._server, self._server.replication.state
        if server.cluster is not None or state.link in (LinkState.NONE, LinkState.CONNECT):
            return False
        return not state.link_up or server.replication.is_link_retransmitting()

    def tick(self) -> None:
        server, state, now_ms = self._server, self._server.replication.state, clock.monotonic_ms()
        is_due = now_ms >= max(self._next_call_ms, state.link_last_io_ms + UNANSWERED_MS)
        if is_due and self.awaits_master and state.master_host is not None and server.data.may_refill_master():
            self._next_call_ms = now_ms + CALL_MS
            if not state.link_up:  # A master ignores an empty line, but a rebooted machine resets the connection.
                server.replication.perform([SendToMaster(b"\n")])
            server.nursery.start_soon(self._call, state.master_host, state.master_port)

    async def _call(self, host: str, port: int) -> None:
        server, settings = self._server, self._server.settings
        greeting = [b"REPLCONF", b"listening-port", b"%d" % announced_port(settings)]
        if settings.replica_announce_ip:
            greeting += [b"ip-address", encode_text(settings.replica_announce_ip)]
        greeting += [b"capa", b"eof", b"capa", b"psync2"]  # A master does not refill from a tool that lacks these.
        with trio.move_on_after(ANSWER_MS / 1000), contextlib.suppress(OSError):
            connection = await PeerConnection.open(server, host, port, uses_tls=settings.tls_replication)
            with connection:
                await connection.ask(greeting)
