"""Delays the reply to a migration command until the healthy replicas have recorded the migration.

The record (slots/ledger.py) is replicated asynchronously, so a failover just after an immediate OK could lose it.
This applies to non-durable shards. After WAIT_MS the reply is OK regardless, because the master executes the command in
any case.

Units: monotonic ms.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.resp.encode import OK
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.slots.migration_context import ReplicaProgress

WAIT_MS: Final = 1000


class HeldReplies:
    """The clients that wait for the reply to a migration command."""

    def __init__(self, server: Server, replica_acks: ReplicaProgress) -> None:
        self._server = server
        self._replica_acks = replica_acks
        self.waiting: dict[Session, Callable[[int], bool] | None] = {}
        """Each client with its test for the acknowledgements; None until the entries are in the stream."""

    def hold(self, client: Session) -> None:
        """Block a client whose command the engine has accepted."""
        self.waiting[client] = None
        deadline_ms = clock.monotonic_ms() + WAIT_MS
        blocked = BlockedState("wait", deadline_ms, lambda: OK, lambda: self._forget(client))
        self._server.sessions.block(client, blocked)

    def _forget(self, client: Session) -> None:
        self.waiting.pop(client, None)

    def answer(self) -> None:
        """Send the replies that are due. Call this when the engine's effects are performed."""
        now_ms = clock.monotonic_ms()
        for client, asked in list(self.waiting.items()):
            is_copied = self.waiting[client] = asked or self._replica_acks.ask(now_ms)
            if is_copied(now_ms):
                del self.waiting[client]
                self._server.sessions.unblock(client, OK)
