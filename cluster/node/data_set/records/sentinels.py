"""Handles the start of a standalone master that the Sentinels have replaced in its absence.

Suppose that master A returns after the Sentinels have promoted B. They demote A only ten seconds later, and whatever
clients write to A until then is lost. So A refuses writes if its start has found that a replica has become a master. It
still answers PING, because Sentinels demote no server that is down.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

import trio

from cluster.node.peer_commands import PeerConnection

if TYPE_CHECKING:
    from cluster.node.server import Server

POLL_S: Final = 0.25
ANSWER_S: Final = 1
DEMOTION_S: Final = 30
"""The time for which a replaced master waits for its demotion, after which it accepts writes."""


class SentinelFailover:
    def __init__(self, server: Server) -> None:
        self._server = server

    def note_start(self) -> None:
        """Refuse writes if this master was replaced."""
        server = self._server
        if server.cluster is not None:
            return
        if (successor := server.data.refill.successor) is not None and server.data.refill.replicas.was_monitored:
            text = "Refusing writes until the Sentinels make this server its replica."
            server.log.warning(f"{successor[0]}:{successor[1]} has been promoted. {text}")
            server.replication.mark_superseded(True)
            server.nursery.start_soon(self._await_demotion, successor)

    async def _await_demotion(self, successor: tuple[str, int]) -> None:
        state = self._server.replication.state
        with trio.move_on_after(DEMOTION_S):
            while state.is_superseded and not await self._has_stepped_back(successor):
                await trio.sleep(POLL_S)
        self.accept_writes()

    async def _has_stepped_back(self, successor: tuple[str, int]) -> bool:
        """Return whether the successor follows this master, because the Sentinels have not completed the failover."""
        server = self._server
        with trio.move_on_after(ANSWER_S), contextlib.suppress(OSError, ValueError):
            with await PeerConnection.open(server, *successor, uses_tls=server.settings.tls_replication) as link:
                info = await link.fields_of(b"INFO", b"replication")
            return info.get("master_replid") == server.replication.state.replid
        return False

    def accept_writes(self) -> None:
        """End the wait for a demotion, because this server remains a master."""
        server, state = self._server, self._server.replication.state
        if state.is_superseded:
            server.log.warning("This master was not demoted. Accepting writes.")
            server.replication.mark_superseded(False)
