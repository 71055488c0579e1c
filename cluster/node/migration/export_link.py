"""The source's links in atomic slot migrations: the connections to the targets, and the order of their output.

A link sends its first messages, libraries, the snapshot, and then writes and messages as they arose. Only ACK and ABORT
overtake the snapshot. Writes and messages leave at the end of their event-loop iteration.

The fork of a snapshot and the beginning of the collection of writes are one step, between two commands. The child's
output is read only while the socket takes it. Writes wait in memory, up to the limit of the class replica in
client-output-buffer-limit.

A snapshot does not wait for BGSAVE or for a rewrite of the append-only file, and they do not wait for it. Slots without
keys need no child. A fork costs the same for them, and is the slowest step of their migration.

Units: monotonic milliseconds; bytes.
"""

from __future__ import annotations

import contextlib
import socket
from typing import TYPE_CHECKING, Final

import trio

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.base.resp.replies import INCOMPLETE, LINE_BYTES_MAX, InvalidReply, ReplyReader
from cluster.gossip.transport.connecting import open_connection
from cluster.node.logins import Peer, Purpose, auth_commands
from cluster.node.migration.byte_queue import ByteQueue
from cluster.node.migration.libraries import ask_for_libraries, commands_for, conflict_with
from cluster.node.migration.slot_writes import SlotWrites
from cluster.node.migration.snapshot_child import SlotSnapshot
from cluster.node.migration.target_types import ask_for_lacked_types
from cluster.node.migration.valkey_replicas import wait_for_replicas
from cluster.node.time_share import TimeShare
from cluster.node.tls.context import encrypt_link
from cluster.node.tls.socket import text_of
from cluster.slots.migration_effects import ABORT, ACK, CHUNKS, REQUEST_PAUSE, SNAPSHOT_EOF, Link
from cluster.store.persistence.added_types import AddedType
from cluster.store.persistence.child import ChildProcess
from cluster.store.persistence.slot_snapshot import SlotSnapshotRequest, UnfitValue
from cluster.store.replication.unit_encoding import encode_command

if TYPE_CHECKING:
    from cluster.node.server import Server

SNAPSHOTS_MAX: Final = 2
"""The number of snapshots that are sent at a time, because each child may copy much memory. Further ones wait."""
TOO_MANY_WRITES: Final = "The writes that wait for the target exceed client-output-buffer-limit for replicas"
_RECEIVE_BYTES: Final = 16 * 1024
_CHILD_POLL_S: Final = 0.02
_SYNCSLOTS: Final = (b"CLUSTER", b"SYNCSLOTS")


class ExportLinks:
    """The links of one server to the targets of its migrations. Only :meth:`flush` lets messages and writes leave."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._connections: dict[Link, _Connection] = {}
        self._writes = SlotWrites(server.commands, server.report_exception)

    @property
    def wants_effects(self) -> bool:
        """True while a link needs the effects of every unit."""
        return bool(self._writes)

    @property
    def buffer_bytes(self) -> int:
        """The size of the output that waits."""
        return sum(connection.buffer_bytes for connection in self._connections.values())

    def has(self, link: Link) -> bool:
        """Return whether the link is one of these."""
        return link in self._connections

    def connect(self, link: Link) -> None:
        """Begin to connect to the link's peer."""
        connection = self._connections[link] = _Connection(self._server, link)
        self._server.nursery.start_soon(connection.run)
        self._server.reactor.let_tasks_run()

    def send(self, link: Link, args: tuple[bytes, ...]) -> None:
        """Queue CLUSTER SYNCSLOTS with these arguments."""
        self._connections[link].queue_message(args)
        if args[0] == SNAPSHOT_EOF:  # Valkey's own writes begin in database 0 here, so a target may return to it.
            self._writes.select_again(link)

    def send_snapshot(self, link: Link) -> None:
        """Queue the snapshot of the link's slots, and their later writes."""
        self._connections[link].wants_snapshot = True

    def close(self, link: Link) -> None:
        """Let the next flush close the link."""
        self._connections[link].is_closing = True
        self._writes.remove(link)

    def flush(self) -> None:
        """Send what was queued, close the links that have ended, and begin a snapshot if one is due."""
        if not self._connections:
            return
        for link, connection in list(self._connections.items()):
            if connection.is_closing:
                del self._connections[link]
                connection.close()
            else:
                connection.flush()
        self._begin_snapshot()
        self._ask_for_effects()

    def _ask_for_effects(self) -> None:
        self._server.event_loop.export_writes_to(self._writes.feed if self.wants_effects else None)

    def _begin_snapshot(self) -> None:
        """Fork for at most one link, so that clients are served between two forks."""
        server, connections = self._server, self._connections.values()
        connection = next((one for one in connections if one.wants_snapshot), None)
        if connection is None or sum(one.snapshot is not None for one in connections) >= SNAPSHOTS_MAX:
            return
        if server.scripting.is_busy or server.loader.is_loading or server.keyspace.effects:
            return  # The data set has a part of a unit, whose effects would follow.
        self._writes.add(connection.link, connection.queue_write)  # After the fork, this would copy pages.
        self._ask_for_effects()  # Before the fork, so that no error can leave a snapshot without its writes.
        connection.begin_snapshot()


class _Connection:
    """The connection of one link. Its task connects and waits for the socket and the child. The reactor reads it."""

    def __init__(self, server: Server, link: Link) -> None:
        self._server = server
        self.link = link
        self.wants_snapshot = False
        self.snapshot: SlotSnapshot | None = None
        """The snapshot, while it is being sent."""
        self.is_closing = False
        self._socket: socket.socket | None = None
        self._address = ("", 0)
        self._libraries: dict[bytes, bytes] = {}
        """The target's libraries, if this node has any."""
        self._lacked_types: frozenset[AddedType] = frozenset()
        self._reader = ReplyReader(reply_bytes_max=LINE_BYTES_MAX)
        self._queued = ByteQueue()
        """The output of the current event-loop iteration."""
        self._behind_snapshot = ByteQueue()
        self._overtaking = b""
        """A priority message, which is sent at the next command boundary in the snapshot."""
        self._ready = ByteQueue()
        """The output that waits only for the socket."""
        self._over_soft_limit_ms: int | None = None
        self._share = TimeShare(lambda: server.statistics.iterations_ns, 0)
        self._life = trio.CancelScope()
        self._wait = trio.CancelScope()
        self._wait_for_replicas: trio.CancelScope | None = None
        self._is_idle = False
        """True while the task waits for neither the socket nor the child."""

    @property
    def buffer_bytes(self) -> int:
        return self._queued.size + self._behind_snapshot.size + self._ready.size

    def _wake(self) -> None:
        assert self._server.migrations is not None
        self._server.migrations.wake()

    # The end of an event-loop iteration ---------------------------------------------------------------------

    def queue_message(self, args: tuple[bytes, ...]) -> None:
        message = encode_command((*_SYNCSLOTS, *args))
        if self.snapshot is not None and args[0] in (ACK, ABORT):
            self._overtaking = message
        else:
            self._queued.add(message)

    def queue_write(self, command: bytes) -> None:
        self.link.data_bytes += len(command)
        self._queued.add(command)

    def flush(self) -> None:
        if self._life.cancel_called:
            self._queued.clear()
        elif self.snapshot is not None:
            self._behind_snapshot.take_all(self._queued)
            if self._overtaking and not self._ready.size:
                self._wait.cancel()
        elif self._queued.size:
            added_bytes = self._queued.size
            self._ready.take_all(self._queued)
            self._send_ready(added_bytes)
            if self._ready.size and self._is_idle:
                self._wait.cancel()
                self._server.reactor.let_tasks_run()
        self.link.unsent_bytes = self._behind_snapshot.size + self._ready.size
        if self._exceeds_limit() and not self.link.failure:
            self.link.failure = TOO_MANY_WRITES
            self._wake()

    def _exceeds_limit(self) -> bool:
        limit = self._server.settings.client_output_buffer_limit["replica"]
        size = (self._ready if self.snapshot is None else self._behind_snapshot).size
        if not 0 < limit.soft_bytes <= size:
            self._over_soft_limit_ms = None
        elif self._over_soft_limit_ms is None:
            self._over_soft_limit_ms = clock.monotonic_ms()
        elif clock.monotonic_ms() - self._over_soft_limit_ms > limit.soft_seconds * 1000:
            return True
        return 0 < limit.hard_bytes <= size

    def begin_snapshot(self) -> None:
        """Fork the child, unless the link has ended or its slots have no keys."""
        server, link, settings = self._server, self.link, self._server.settings
        self.wants_snapshot = False
        if self._life.cancel_called:
            return
        self._ready.add(commands_for(server, self._libraries))
        if not server.keyspace.size_of(link.slots).keys:
            link.is_snapshot_sent = True
            self._wake()  # The libraries leave with SNAPSHOT_EOF.
            return
        in_chunks = CHUNKS in link.messages and not settings.rdb_key_save_delay
        request = SlotSnapshotRequest(link.slots, self._lacked_types, settings.rdb_key_save_delay, in_chunks)
        try:
            self.snapshot = SlotSnapshot(server.keyspace, request)
        except OSError as problem:
            self._end(lost=f"Can't start the snapshot: fork: {text_of(problem)}")
            return
        child = self.snapshot.child
        server.reactor.begin_busy_task()
        server.nursery.start_soon(self._collect, child)
        self._wait.cancel()
        server.saving.saver.count_fork(child)
        server.saving.set_up_child(child)

    def close(self) -> None:
        """Send the last output as far as that needs no wait, and end the link."""
        if self.snapshot is None:
            self._ready.take_all(self._queued)
        elif self.snapshot.is_between_commands:
            self._ready.add(self._overtaking)
        if self._socket is not None:
            with contextlib.suppress(OSError):
                self._ready.send(self._socket.send)
        self._release()

    # The task -----------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Connect, then send what a flush could not send, until the link ends."""
        try:
            with self._life:
                await self._connect()
                while True:
                    with trio.CancelScope() as self._wait:
                        await self._step()
        except OSError as problem:
            self._end(lost=f"Unable to connect to target node: {text_of(problem)}")
        except Exception:
            self._server.report_exception()
            self._end(lost="The link has failed with an internal error")
        finally:
            self._release()

    async def _compare_libraries(self, host: str, port: int) -> None:
        """End the link unless the target lists its libraries, and they agree. That cancels the next await."""
        libraries = await ask_for_libraries(self._server, host, port)
        if isinstance(libraries, str):
            self.link.reply = f"-{libraries}".encode()  # The engine knows which refusals are temporary.
            self._end()
        elif conflict := conflict_with(self._server, libraries):
            self._end(failure=conflict)
        else:
            self._libraries = libraries

    async def _connect(self) -> None:
        server, settings = self._server, self._server.settings
        node = None if server.cluster is None else server.cluster.find(self.link.peer_id)
        if node is None:
            raise ConnectionAbortedError("its address is unknown")
        uses_second_port = settings.tls_replication != settings.tls_cluster and node.second_port
        port = node.second_port if uses_second_port else node.port
        if server.scripting.functions.sources() and not self.link.is_resumed:
            await self._compare_libraries(node.ip, port)
        if not self.link.is_hashslot:
            self._lacked_types = await ask_for_lacked_types(server, node.ip, port)
        sock = await open_connection(node.ip, port, settings.bind_source_addr)
        if settings.tls_replication:
            sock = await encrypt_link(server, sock, peer=(node.ip, port))
        self._socket, self._address = sock, (node.ip, port)
        server.reactor.watch(sock.fileno(), self._read)
        self.link.heard_ms = clock.monotonic_ms()
        if login := auth_commands(server, Purpose.REPLICATION, Peer(node.ip, port)):
            self._ready.add(encode_command(login[0]))
        else:
            self.link.is_connected = True
            self._wake()

    async def _step(self) -> None:
        """Send some output, then wait until more can be sent."""
        self._share.begin_slice(weight=1)
        while True:
            self._send_ready()
            has_more = self.snapshot is not None and not self._ready.size and self._read_snapshot(self.snapshot)
            if not has_more or not self._share.has_time():
                break
        self._send_ready()
        if self.snapshot is None and self.link.unsent_bytes:
            self.link.unsent_bytes = self._ready.size
            self._wake()
        self._is_idle = False
        if self._socket is None or (has_more and not self._ready.size):
            await trio.lowlevel.checkpoint()
        elif self._ready.size:
            await MACHINE.loop.wait_writable(self._socket)
        elif self.snapshot is not None:
            await MACHINE.loop.wait_readable(self.snapshot.socket)
        else:
            self._is_idle = True
            await trio.sleep_forever()

    def _read_snapshot(self, snapshot: SlotSnapshot) -> bool:
        """Make the next part of the snapshot ready. Return False if the child has written none."""
        link = self.link
        if snapshot.is_between_commands:
            self._ready.add(self._overtaking)
            self._overtaking = b""
        try:
            data = snapshot.read()
        except BlockingIOError:
            return False
        except UnfitValue as refusal:
            self._end(failure=str(refusal))
        except OSError as problem:
            self._end(lost=f"The snapshot has failed: {text_of(problem)}")
        else:
            self._ready.add(data)
            # The socket has taken all earlier parts, so the target lives even if its ACK is late.
            link.keys, link.heard_ms = snapshot.keys, clock.monotonic_ms()
            link.data_bytes += len(data)
            if snapshot.is_complete:
                self._drop_snapshot()
                self._ready.take_all(self._behind_snapshot)
                link.is_snapshot_sent = True
                self._wake()
        return True

    def _send_ready(self, extra_bytes: int = 0) -> None:
        if self._socket is not None:
            try:
                self._ready.send(self._socket.send, extra_bytes)
            except OSError as problem:
                self._read()  # The target may have sent an error.
                self._lose(problem)

    async def _collect(self, child: ChildProcess) -> None:
        """Log the child's lines, and collect the child when it has ended."""
        while child.exit is None:
            await trio.sleep(_CHILD_POLL_S)
            child.poll()
            for level, text in child.log_lines():
                self._server.log.of_child(child.pid, level, text)

    async def _await_replicas(self, scope: trio.CancelScope) -> None:
        with scope:
            try:
                await wait_for_replicas(self._server, self.link, *self._address)
            except Exception:
                self._server.report_exception()
            self.link.awaits_replicas = False
            self._wake()

    # Input --------------------------------------------------------------------------------------------------

    def _read(self) -> None:
        if self._socket is None:
            return
        try:
            data = self._socket.recv(_RECEIVE_BYTES)
            if not data:
                raise ConnectionResetError("it has closed the connection")
            self.link.heard_ms = clock.monotonic_ms()
            self._reader.feed(data)
            while (received := self._reader.gets()) is not INCOMPLETE:
                self._take(received)
        except BlockingIOError:
            return
        except (OSError, InvalidReply) as problem:
            self._lose(problem)
        self._wake()

    def _take(self, received: object) -> None:
        """Take the reply to AUTH, then the reply to the first message, then messages. Raises InvalidReply."""
        link = self.link
        if isinstance(received, Exception):
            if link.reply:
                raise InvalidReply(f"it answers {str(received)[:300]}")
            link.reply = f"-{received}".encode()
        elif isinstance(received, bytes) and not link.reply:
            if link.is_connected:
                link.reply = b"+" + received
            link.is_connected = True
        elif isinstance(received, list) and link.reply and all(isinstance(word, bytes) for word in received):
            if tuple(word.upper() for word in received[:2]) == _SYNCSLOTS:
                link.hear(received[2:])
            if REQUEST_PAUSE in link.messages and not link.is_hashslot and self._wait_for_replicas is None:
                link.awaits_replicas, self._wait_for_replicas = True, trio.CancelScope()
                self._server.nursery.start_soon(self._await_replicas, self._wait_for_replicas)
                self._server.reactor.let_tasks_run()
        else:
            raise InvalidReply("its data does not follow the slot migration protocol")

    # The end ------------------------------------------------------------------------------------------------

    def _lose(self, problem: Exception) -> None:
        """End a connection that has failed. Valkey closes it silently when it gives up an import."""
        may_have_cause = self.link.reply and not self.link.is_hashslot
        advice = " (CLUSTER GETSLOTMIGRATIONS at the target may tell why)" if may_have_cause else ""
        self._end(lost=f"Connection lost to target: {text_of(problem)}{advice}")

    def _end(self, *, lost: str = "", failure: str = "") -> None:
        """End the connection, and tell the engine the cause."""
        link = self.link
        link.lost, link.failure = link.lost or lost, link.failure or failure
        self._release()
        self._wake()

    def _drop_snapshot(self) -> None:
        snapshot, self.snapshot = self.snapshot, None
        if snapshot is not None:
            self._server.reactor.end_busy_task()
            snapshot.close()

    def _release(self) -> None:
        self._life.cancel()  # This ends the task's wait at once, so that the descriptors may be closed.
        if self._wait_for_replicas is not None:
            self._wait_for_replicas.cancel()
        self._drop_snapshot()
        sock, self._socket = self._socket, None
        if sock is not None:
            self._server.reactor.unwatch(sock.fileno())
            sock.close()
        for queue in (self._queued, self._behind_snapshot, self._ready):
            queue.clear()
