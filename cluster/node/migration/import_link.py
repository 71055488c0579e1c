"""The target's end of a slot migration link, which starts as a client connection from the source.

The reactor keeps the socket, and hands its input to the link. import_stream.py runs the commands. For all other parts,
the connection is a blocked client, so it has no timeout and CLIENT KILL ends it.

A link is not read while it has commands left, or while it must wait: in a pause of writes, a busy script or a load, and
for a healthy replica that is far behind. TCP then slows the source down.

After the reply to its handshake, the source gets only the engine's messages. A closed link runs nothing.

Units: monotonic milliseconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.base import clock
from cluster.node.clients.connection import Client
from cluster.node.clients.input import DIVERTED_READ_BYTES
from cluster.node.execution.checks import disk_error
from cluster.node.migration.import_stream import SLICE_NS, ImportStream
from cluster.node.time_share import CATCH_UP_WEIGHT, TimeShare
from cluster.slots.migration_effects import ABORT, CHUNKS, SNAPSHOT_EOF
from cluster.store.replication.feed_cron import SILENCE_MS
from cluster.store.replication.replica import ReplicaState
from cluster.store.replication.unit_encoding import encode_command
from cluster.store.sessions.session import BlockedState

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.slots.migration_effects import Link
    from cluster.store.sessions.session import Session

LOST: Final = "Connection lost to source"
WAIT_MS: Final = 5
"""The time after which a waiting link retries."""
LINGER_MS: Final = 1000
"""The time for which input is dropped after ABORT. Closing with unread input could reset the connection before the
source has read the cause."""
REPLICA_LAG_BYTES_MAX: Final = 16 << 20


class ImportLinks:
    """The links on which sources send slots to one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._connections: dict[Link, _Connection] = {}

    def adopt(self, session: Session, link: Link) -> None:
        """Make a client's connection the link. Call this in the handler of its handshake command."""
        self._connections[link] = _Connection(self._server, cast(Client, session), link)

    def has(self, link: Link) -> bool:
        return link in self._connections

    def send(self, link: Link, args: tuple[bytes, ...]) -> None:
        """Queue CLUSTER SYNCSLOTS with these arguments."""
        self._connections[link].messages.append(args)

    def close(self, link: Link) -> None:
        """Run no further command of the link. :meth:`flush` closes it, after its last messages."""
        self._connections[link].is_closed = True

    def flush(self) -> None:
        """Hand the queued messages to the reactor, which sends them with the replies of this event-loop iteration."""
        for link, connection in list(self._connections.items()):
            if connection.is_closed:
                del self._connections[link]
            connection.flush()


class _Connection:
    """The connection of one link."""

    def __init__(self, server: Server, client: Client, link: Link) -> None:
        self._server = server
        self._client = client
        self._link = link
        self._stream = ImportStream(server, client, link)
        self.messages: list[tuple[bytes, ...]] = [(CHUNKS,)] if self._stream.takes_chunks() else []
        self.is_closed = False
        self._has_begun = False
        """False until the end of the event-loop iteration that handled the handshake, when the slots become hidden."""
        self._is_behind = False
        """True if the last read may have left data in the socket."""
        self._share = TimeShare(lambda: server.statistics.iterations_ns, SLICE_NS)
        client.no_evict = True
        server.sessions.block(client, BlockedState("import", None, lambda: None, self._on_disconnect))
        server.reactor.divert(client, self._receive)
        self._wake()

    def _wake(self) -> None:
        assert self._server.migrations is not None
        self._server.migrations.wake()

    def _on_disconnect(self) -> None:
        self._link.lost = self._link.lost or LOST
        self._wake()

    def flush(self) -> None:
        server, client = self._server, self._client
        messages, self.messages = self.messages, []
        if client.closed:
            return
        for args in messages:
            client.push(encode_command((b"CLUSTER", b"SYNCSLOTS", *args)))
        if self.is_closed:
            self._read_again()
            if messages and messages[-1][0] == ABORT:
                server.timers.call_at(clock.monotonic_ms() + LINGER_MS, lambda: server.reactor.disconnect(client))
            else:
                server.reactor.output.end_after_output(client)
        elif not self._has_begun:
            self._has_begun = True
            if client.queued or client.parser.pending:
                server.reactor.pause_polling(client)
                server.reactor.call_soon(lambda: self._receive(b""))

    # Input --------------------------------------------------------------------------------------------------

    def _receive(self, data: bytes) -> None:
        client = self._client
        self._link.heard_ms = client.last_active_ms = clock.monotonic_ms()
        if self._has_ended():
            return
        if client.queued or client.parser.pending:
            data = self._after_handshake(data)
        self._take(data)
        self._share.reset()
        self._work()
        # That slice was a part of an event-loop iteration, and must not count as the clients' time.
        self._share.reset()

    def _take(self, data: bytes) -> None:
        self._is_behind = len(data) >= DIVERTED_READ_BYTES // 4
        self._stream.receive(data)

    def _read_more(self) -> bool:
        """Read without waiting for the reactor, which would serve all other clients first. Return True for data."""
        client, statistics = self._client, self._server.statistics
        try:
            data = client.sock.recv(DIVERTED_READ_BYTES)
        except OSError:
            return False  # The reactor finds the end of a broken connection.
        self._link.heard_ms = client.last_active_ms = clock.monotonic_ms()
        client.received_bytes += len(data)
        statistics.net_input_bytes += len(data)
        statistics.reads_processed += 1
        self._take(data)
        return bool(data)

    def _after_handshake(self, data: bytes) -> bytes:
        """Return the commands that began in the same read as the handshake. The client's own parser has them."""
        client = self._client
        requests = [*client.queued, *client.parser.feed(data)]
        client.queued.clear()
        if client.parser.error is not None:
            self._link.failure = "The source has sent data that is not a command"
        return b"".join([encode_command(tuple(argv)) for argv in requests])

    def _has_ended(self) -> bool:
        return self.is_closed or self._client.closed or self._client.close_after_reply

    def _work(self) -> None:
        """Run a slice of the commands, and arrange for the next slice or the next read."""
        server, link = self._server, self._link
        if self._has_ended():
            return
        if server.replication.state.is_replica:
            link.lost = link.lost or "The target has become a replica"
        elif not self._has_begun or self._must_wait():
            link.heard_ms = clock.monotonic_ms()  # The source is responsive.
            server.reactor.pause_polling(self._client)
            server.timers.call_at(link.heard_ms + WAIT_MS, self._work)
            return
        elif self._catch_up():
            server.reactor.pause_polling(self._client)
            server.reactor.begin_busy_task()  # The reactor must not linger meanwhile.
            server.reactor.call_soon(self._continue)
        else:
            self._read_again()
        self._wake()

    def _continue(self) -> None:
        self._server.reactor.end_busy_task()
        self._work()

    def _catch_up(self) -> bool:
        """Run commands and read further ones for one slice of the time share; return whether there may be more.

        The snapshot has a fixed size, so it shares the time equally with clients. The writes behind it keep coming.
        """
        link, client = self._link, self._client
        self._share.begin_slice(CATCH_UP_WEIGHT if SNAPSHOT_EOF in link.messages else 1)
        while True:
            if not self._run_slice():
                may_read = self._is_behind and not (link.failure or client.parser.pending or self._has_ended())
                if not (may_read and self._read_more()):
                    return False
            if not self._share.has_time() or self._must_wait():
                return True

    def _run_slice(self) -> bool:
        link = self._link
        if link.takes_data and (refusal := disk_error(self._server)):
            link.failure = link.failure or f"The target accepts no writes: {refusal.decode()}"
        try:
            return self._stream.run_slice()
        except Exception:
            self._server.report_exception()  # A bug in this program ends the migration, not the node.
            link.failure = "Internal error at the target"
            return False

    def _read_again(self) -> None:
        if self._client.is_polling_paused and not self._client.closed:
            self._server.reactor.resume_polling(self._client)

    def _must_wait(self) -> bool:
        server = self._server
        if server.pauses.holds_writes() or server.scripting.is_busy or server.loader.is_loading:
            return True
        if self._stream.awaits_code():
            return True
        feed, now_ms = server.replication.feed, clock.monotonic_ms()
        limit_bytes = server.settings.client_output_buffer_limit["replica"].hard_bytes // 4 or REPLICA_LAG_BYTES_MAX
        return any(
            replica.state is ReplicaState.ONLINE
            and now_ms - replica.ack_ms < SILENCE_MS
            and feed.stream_bytes_for(replica) > min(limit_bytes, REPLICA_LAG_BYTES_MAX)
            for replica in feed.counted_replicas()
        )
