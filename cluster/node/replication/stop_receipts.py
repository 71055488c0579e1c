"""Delivers stop receipts (replication/last_run.py), whichever of master and replica stops first.

A stopping master sends a notice. A stopping replica asks with ``REPLCONF STOPPING <replication id>``, on a connection
of its own, so that it does not wait behind a lagging stream. Redis and Hashslot 0.3 refuse that. Without a receipt the
replica stops all the same, and then cannot prove that its master's directory was restored.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final, cast

import trio

from cluster import clock
from cluster.errors import CommandError
from cluster.node.execution.threads import start_in_thread
from cluster.node.replication.peer_commands import PeerConnection
from cluster.replication.last_run import stop_notice
from cluster.replication.replica import Replica, ReplicaState
from cluster.resp.encode import bulk, error
from cluster.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server

ANSWER_S: Final = 0.5
"""The longest time for which a master that hangs, or is writing its final snapshot, delays its replica's shutdown."""
_NOT_RECORDED: Final = b"ERR the shutdown of the replica cannot be recorded"


def announce_stop(server: Server) -> list[Replica]:
    """Send the latest writes, and then the notice to the replicas that have the whole stream. Return those replicas.

    Nothing may follow the notice on a link, so the caller disconnects them if the process does not end.
    """
    state = server.replication.state
    if state.is_replica or not state.rules.can_lose_data:
        return []
    server.replication.feed.before_sleep(clock.monotonic_ms())
    server.replication.perform(server.replication.engine.take())
    witnesses = [each for each in server.replication.feed.replicas if _has_whole_stream(each, state.master_repl_offset)]
    if not witnesses or (receipt := server.own_files.record_stop()) is None or not server.own_files.sync():
        return []
    for replica in witnesses:
        replica.leaving = True
        server.reactor.output.send_at_once(cast("Client", replica.session), stop_notice(receipt))
    return witnesses


def _has_whole_stream(replica: Replica, offset: int) -> bool:
    is_online = replica.state is ReplicaState.ONLINE and not replica.start_stream_on_ack and not replica.leaving
    return is_online and replica.cursor == offset + 1


def issue_receipt(server: Server, client: Session, replid: bytes) -> None:
    """Block the client until its receipt is on disk. Raises CommandError."""
    state = server.replication.state
    if state.is_replica or not state.rules.can_lose_data or replid != state.replid.encode():
        raise CommandError(b"ERR this node issues no receipts for that replication id")
    if (receipt := server.own_files.record_stop()) is None:
        raise CommandError(_NOT_RECORDED)
    blocked = BlockedState("receipt", None, lambda: None)

    def answer(is_synced: bool | None) -> None:
        if client.blocked is blocked:
            server.sessions.unblock(client, bulk(str(receipt).encode()) if is_synced else error(_NOT_RECORDED))

    server.sessions.block(client, blocked)
    start_in_thread(server, server.own_files.sync, answer)


class ReceiptRequest:
    """The request of one shutdown. Only a connected replica outside a durable shard sends one."""

    def __init__(self, server: Server) -> None:
        self._server = server
        state = server.replication.state
        self.is_pending = False
        if state.master_host is not None and state.link_up and state.rules.can_lose_data:
            self.is_pending = True
            server.nursery.start_soon(self._ask, state.master_host, state.master_port, state.replid)
            server.reactor.let_tasks_run()

    async def _ask(self, host: str, port: int, replid: str) -> None:
        server, state = self._server, self._server.replication.state
        with trio.move_on_after(ANSWER_S), contextlib.suppress(OSError):
            with await PeerConnection.open(server, host, port, uses_tls=server.settings.tls_replication) as link:
                (reply,) = await link.ask((b"REPLCONF", b"STOPPING", replid.encode()))
            has_same_master = (state.master_host, state.master_port, state.replid) == (host, port, replid)
            if isinstance(reply, bytes) and has_same_master:
                server.erase_guard.history_tracker.note_stop_receipt(reply.decode("latin-1"))
        self.is_pending = False
