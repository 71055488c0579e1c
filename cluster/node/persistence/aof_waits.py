"""WAITAOF: the clients that wait until their writes are on disks, and the offset that a replica reports for them.

A position counts the additions to this node's append-only file. Unlike the replication offset, it also grows in a node
without replicas.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import attrs

from cluster.errors import CommandError
from cluster.replication.replica import ReplicaState
from cluster.resp.encode import error
from cluster.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.server import Server

_NO_FILE: Final = b"ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."
_REPLY: Final = b"*2\r\n:%d\r\n:%d\r\n"
_UNSYNCED_MAX: Final = 1024


@attrs.frozen(eq=False)
class AofWaiter:
    """A client in WAITAOF, with the numbers of files that must have its writes."""

    client: Session
    local: int
    replicas: int


class AofWaits:
    """The part of one server in WAITAOF, as a master and as a replica."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.waiters: dict[AofWaiter, None] = {}
        self._unsynced: deque[tuple[int, int]] = deque()
        """Positions that are not on the disk yet, each with the offset in the master's stream that it includes."""
        self._synced_offset = 0
        self._replid = ""
        """The history to which these offsets belong."""

    def wait(self, client: Session, local: int, replicas: int, deadline_ms: int | None) -> bytes | None:
        """Return the reply, or block the client and return None. Raises CommandError."""
        server = self._server
        if local and not server.settings.appendonly:
            raise CommandError(_NO_FILE)
        has_local, has_replicas = self._count_files(client)
        if client.in_exec or (has_local >= local and has_replicas >= replicas):
            return _REPLY % (has_local, has_replicas)
        waiter = AofWaiter(client, local, replicas)
        self.waiters[waiter] = None
        blocked = BlockedState("wait", deadline_ms, lambda: self._reply(client), lambda: self.waiters.pop(waiter, None))
        server.sessions.block(client, blocked)
        server.replication.feed.waits.request_acks()
        return None

    def answer(self) -> None:
        """Unblock the clients whose writes are on enough disks."""
        server = self._server
        for waiter in tuple(self.waiters):
            has_local, has_replicas = self._count_files(waiter.client)
            if waiter.local and not server.settings.appendonly:
                server.statistics.count_error(_NO_FILE)
                reply = error(_NO_FILE)
            elif has_local >= waiter.local and has_replicas >= waiter.replicas:
                reply = _REPLY % (has_local, has_replicas)
            else:
                continue
            del self.waiters[waiter]
            server.sessions.unblock(waiter.client, reply)
        if not server.replication.state.master_repl_offset:
            server.replication.feed.waits.request_acks()  # The request gives the first replica an offset above 0.

    def _count_files(self, client: Session) -> tuple[int, int]:
        """Return the numbers of local files and of replicas' files that have the client's writes on disk."""
        offset = max(client.write_offset, 1)  # A replica reports 0 until its file is complete.
        replicas = sum(
            replica.state is ReplicaState.ONLINE and replica.synced_offset >= offset
            for replica in self._server.replication.feed.replicas
        )
        return int(self._server.aof.has_synced(client.aof_position)), replicas

    def _reply(self, client: Session) -> bytes:
        return _REPLY % self._count_files(client)

    def synced_offset(self, applied_offset: int) -> int | None:
        """Return the offset up to which the master's stream is on this node's disk; None without a file."""
        aof, unsynced = self._server.aof, self._unsynced
        if not aof.wants_effects:
            return None
        replid = self._server.replication.state.replid
        if replid != self._replid:
            self._replid, self._synced_offset = replid, 0
            unsynced.clear()
        if len(unsynced) == _UNSYNCED_MAX:
            unsynced.pop()
        unsynced.append((aof.position, applied_offset))
        while unsynced and aof.has_synced(unsynced[0][0]):
            self._synced_offset = unsynced.popleft()[1]
        return self._synced_offset
