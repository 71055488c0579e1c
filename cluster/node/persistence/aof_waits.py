"""WAITAOF: the clients that wait until their writes are on disks, and the offset that a replica reports for them.

Redis leaves the fsync to ``appendfsync``. Here a waiting client starts it, also on the replicas, because a library that
finds the command may send it after every write: Redisson does so for its locks, and gives up after a second.

A position counts the additions to this node's append-only file. Unlike the replication offset, it also grows in a node
without replicas.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base.errors import CommandError
from cluster.base.resp.encode import error
from cluster.store.replication.replica import ReplicaState
from cluster.store.sessions.session import BlockedState, Session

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
        self.is_awaited = False
        """True while a client or the master may wait for an fsync, so that :meth:`answer` must be called."""
        self._asked_replicas = 0
        self._owed_positions: deque[int] = deque()
        """The positions whose fsync the master waits for."""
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
        self.is_awaited = True
        if has_local < local:
            server.aof.request_sync(client.aof_position)
        if has_replicas < replicas:
            self._ask_replicas()
        return None

    def sync_for_master(self) -> None:
        """Sync the stream that this replica has applied, and acknowledge it as soon as it is on the disk."""
        aof, owed = self._server.aof, self._owed_positions
        if aof.wants_effects:
            aof.request_sync(aof.position)
            if len(owed) == _UNSYNCED_MAX:
                owed.pop()
            owed.append(aof.position)
            self.is_awaited = True

    def answer(self) -> None:
        """Answer the master and the clients whose writes are on enough disks."""
        self._answer_master()
        self._answer_clients()
        self._ask_new_replicas()
        self.is_awaited = bool(self.waiters or self._owed_positions)

    def _answer_master(self) -> None:
        aof, owed, replication = self._server.aof, self._owed_positions, self._server.replication
        count = len(owed)
        while owed and (aof.has_synced(owed[0]) or not aof.wants_effects):
            owed.popleft()
        if len(owed) < count:
            replication.perform(replication.engine.send_ack())

    def _answer_clients(self) -> None:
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

    def _ask_new_replicas(self) -> None:
        """Repeat the request for a replica that has missed it. This also gives the first replica an offset above 0."""
        online = self._count_online()
        self._asked_replicas = min(self._asked_replicas, online)
        if online > self._asked_replicas and any(waiter.replicas for waiter in self.waiters):
            self._ask_replicas()
            self._server.reactor.request_flush()

    def _ask_replicas(self) -> None:
        self._asked_replicas = self._count_online()
        self._server.replication.feed.waits.request_syncs()

    def _count_online(self) -> int:
        return sum(replica.state is ReplicaState.ONLINE for replica in self._server.replication.feed.counted_replicas())

    def _count_files(self, client: Session) -> tuple[int, int]:
        """Return the numbers of local files and of replicas' files that have the client's writes on disk."""
        offset = max(client.write_offset, 1)  # A replica reports 0 until its file is complete.
        replicas = sum(
            replica.state is ReplicaState.ONLINE and replica.synced_offset >= offset
            for replica in self._server.replication.feed.counted_replicas()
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
