"""The simulator's side of replication: it performs in virtual time what cluster.replication decides.

Role        :class:`ReplicationAdapter` performs the effects of the engine, as the node's adapter does, and stands for
            the processes that write snapshots.
            :class:`MasterLink` is the connection to the master, :class:`ReplicaConnection` that of a replica.
            All bytes are those of real servers; only the content of snapshots is simpler.
Invariants  Snapshots take time: to write, to send, and to load. A load can be interrupted, and then leaves either the
            old data set or an empty one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, assert_never

from cluster.errors import YIELDING_MASTER, CommandError
from cluster.replication import requests
from cluster.replication.effects import (
    AnswerWait,
    AttachReplica,
    CloseReplica,
    CollectEffects,
    ConnectToMaster,
    DelaySmallPackets,
    DropMasterLink,
    Effect,
    KillSnapshotChild,
    Log,
    PauseWrites,
    RemoveSnapshotFile,
    ResumeWrites,
    RoleChanged,
    SaveReplacedData,
    SendSnapshotFile,
    SendStream,
    SendStreamSoon,
    SendToMaster,
    SendToReplica,
    StartSnapshot,
    UnblockClients,
)
from cluster.replication.link import (
    Action,
    ContinueStream,
    ExpectSnapshot,
    GiveUp,
    Send,
    SnapshotData,
    SnapshotEnd,
    SnapshotHeader,
    StreamData,
)
from cluster.replication.master_connection import MasterConnection
from cluster.replication.replica import Capability, Replica
from cluster.replication.server_facts import ReplicaSession
from cluster.replication.stream import StreamParser
from cluster.simulation.judges.streams import StreamPosition, check_admission, check_stream
from cluster.simulation.machines.data_set import DataSet, bookmark_of, decode
from cluster.simulation.machines.network import Socket
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.machines.server import SimulatedServer

KEEP_ALIVE_MS: Final = 1000
LOAD_SLICE_MS: Final = 50
"""The time between two signs of life of a load."""
_CAPABILITIES: Final = {b"eof": Capability.EOF, b"psync2": Capability.PSYNC2}


class ReplicaConnection:
    """A connection to this server: of a replica, or of a Sentinel (see ReplicaSession)."""

    unsent: Sequence[bytes | memoryview] = ()
    """Always empty: the kernel accepts everything."""

    def __init__(self, server: SimulatedServer, socket: Socket, session_id: int, peer_ip: str) -> None:
        self.server = server
        self.socket = socket
        self.id = session_id
        self.address = f"{peer_ip}:{30000 + session_id}"
        self.last_active_ms = server.now_ms
        self.replica: Replica | None = None
        self.position = StreamPosition()
        self._peer = server.world.server_at(peer_ip)
        self._requested_offset = 0
        self._parser = StreamParser()

    def push(self, data: bytes) -> None:
        if data.startswith(b"+"):
            self.position.note_reply(data, self._requested_offset)
        self.server.world.network.send(self.socket, data)

    def output_bytes(self) -> int:
        return 0

    def received(self, data: bytes) -> None:
        """Run the requests in ``data``."""
        self.last_active_ms = self.server.now_ms
        self._parser.feed(data)
        while self.socket.is_open and (argv := self._parser.take()) is not None:
            try:
                self._run(argv)
            except CommandError as refusal:
                self.push(b"-%b\r\n" % refusal.message)
        self._parser.release()

    def _run(self, argv: list[bytes]) -> None:
        server, replication = self.server, self.server.replication
        perform = server.replication_adapter.perform
        name = argv[0].upper()
        if server.is_loading and name != b"REPLCONF":
            raise CommandError(b"LOADING Redis is loading the dataset in memory")
        if self._peer is not None and self._peer.has_wrong_password:
            raise CommandError(b"WRONGPASS invalid username-password pair or user is disabled.")
        match [name, *argv[1:]]:
            case [b"PING"] if replication.state.is_yielding:
                raise CommandError(YIELDING_MASTER)
            case [b"PING"]:
                self.push(b"+PONG\r\n")
            case [b"REPLCONF", b"ACK", value, b"DURABLE", text] if self.replica is not None:
                replication.feed.acknowledge(self.replica, int(value), server.now_ms)
                server.on_durable_ack(self.replica, text)
            case [b"REPLCONF", option, value] if option.lower() == b"ack":
                if self.replica is not None:
                    replication.feed.acknowledge(self.replica, int(value), server.now_ms)
            case [b"REPLCONF", *options]:
                announced = replication.feed.announcement(self.id)
                for option, value in zip(options[::2], options[1::2], strict=True):
                    if option == b"listening-port":
                        announced.listening_port = int(value)
                    elif option == b"capa":
                        announced.capabilities |= _CAPABILITIES.get(value, Capability.NONE)
                        announced.note_own_capability(value)
                self.push(b"+OK\r\n")
            case [b"PSYNC", replid, offset, *words]:
                if words:
                    perform(requests.take_over(replication, self, replid.decode(), server.now_ms))
                    server.world.history.take_slots(server, range(SLOT_COUNT))
                perform(requests.examine(replication, self, replid.decode(), int(offset), server.now_ms))
                requests.admit(replication, self)
                check_admission(server)
                self._requested_offset = int(offset)
                perform(requests.synchronise(replication, self, replid.decode(), int(offset), server.now_ms))
            case _:
                raise CommandError(b"ERR unknown command '%b'" % argv[0])


class MasterLink:
    """The connection to the master, as cluster.node.replication.master_link has it."""

    def __init__(self, server: SimulatedServer, host: str, port: int) -> None:
        self.server = server
        self.socket = Socket(port, user=self)
        self.connection = MasterConnection(server.replication)
        self._perform_effects = server.replication_adapter.perform
        self._actions: deque[Action] = deque()
        """The actions that wait for the end of a load."""
        self._unread: list[bytes] = []
        self._snapshot = b""
        self._parser = StreamParser()
        self._has_stream = False
        self._loads_directly = False
        self._swaps = False
        self._is_loading = False
        """True while the snapshot is being loaded. The link reads nothing then."""
        self._has_cleared = False
        """True while the old data is gone and the new data is not complete."""
        server.world.network.connect(server, self.socket, host, port)

    # -- the socket -----------------------------------------------------------------------------------

    def connected(self) -> None:
        mode = self.server.settings.repl_diskless_load
        self._loads_directly = mode == "swapdb" or (mode == "on-empty-db" and not self.server.data.writes)
        self._swaps = mode == "swapdb" or (self._loads_directly and self.server.replication.state.is_durable)
        self._perform(self.connection.opened(loads_directly=self._loads_directly))

    def failed(self) -> None:
        self._perform_effects(self.connection.failed("Error condition on socket for SYNC: Connection refused"))

    def lost(self) -> None:
        """Handle the end of the connection. A link that loads a received file notices it afterwards."""
        if self._is_loading:
            self._unread.append(b"")
        else:
            self._perform_effects(self.connection.lost("connection lost", self.server.now_ms))

    def close(self) -> None:
        """End the link for good. A load is given up."""
        if self.connection.is_closed:
            return
        self.connection.close()
        self._actions.clear()
        self.socket.is_open = False
        self.server.world.network.close(self.socket)
        if self._has_cleared:
            self._has_cleared = False
            self.server.replace_data(DataSet(), is_complete=False)
        self.server.is_loading = False

    def send(self, data: bytes) -> None:
        self.server.world.network.send(self.socket, data)

    def received(self, data: bytes) -> None:
        if self._is_loading:
            self._unread.append(data)
        elif self._has_stream:
            self._run(data)
        else:
            self._perform(self.connection.receive(data, self.server.now_ms))

    # -- actions --------------------------------------------------------------------------------------

    def _perform(self, actions: Sequence[Action]) -> None:
        self._actions.extend(actions)
        while self._actions and not self._is_loading and not self.connection.is_closed:
            self._perform_one(self._actions.popleft())
        self.connection.show_progress()

    def _perform_one(self, action: Action) -> None:
        server, perform = self.server, self._perform_effects
        match action:
            case Send(data):
                self.send(data)
            case Log():
                perform((action,))
            case GiveUp(retry_at_once):
                perform(self.connection.give_up(retry_at_once, server.now_ms))
            case ContinueStream(replid):
                perform(self.connection.continue_stream(replid, server.now_ms))
                self._has_stream = server.has_complete_data = True
                server.data_is_settled()
            case ExpectSnapshot(replid, offset):
                perform(self.connection.expect_snapshot(replid, offset, server.now_ms))
                self._snapshot = b""
            case SnapshotHeader():
                if self._loads_directly:
                    server.stop_saving()
                    server.replication.begin_load(is_received=False)
                    if not self._swaps:
                        self._clear()
            case SnapshotData(data):
                self._snapshot += data
            case SnapshotEnd(streamed):
                self._begin_load(streamed)
            case StreamData(data):
                self._run(data)
            case _:
                assert_never(action)

    # -- the snapshot ---------------------------------------------------------------------------------

    def _clear(self) -> None:
        self._perform_effects(self.server.replication.attach_to_new_history())
        self._has_cleared = self.server.is_loading = True
        self.server.replace_data(DataSet(), is_complete=False)

    def _begin_load(self, streamed: bool) -> None:
        """Load the complete snapshot. A received file is loaded even if the master is lost meanwhile."""
        server = self.server
        if not self._loads_directly:
            if server.disk.is_failing:
                server.note("MASTER <-> REPLICA sync: the disk does not store the snapshot")
                self._perform_effects(server.replication.retry_link(server.now_ms))
                return
            server.replication.begin_load(is_received=True)
            server.stop_saving()
            self._clear()
        self._is_loading = True
        server.after(server.world.load_ms, lambda: self._end_load(streamed))
        self._keep_alive()

    def _keep_alive(self, slices: int = 0) -> None:
        """Note that the load makes progress, and send the master a newline once a second."""
        if self._is_loading and not self.connection.is_closed:
            self.connection.note_life(self.server.now_ms)
            if slices * LOAD_SLICE_MS % KEEP_ALIVE_MS == 0:
                self.send(b"\n")
            self.server.after(LOAD_SLICE_MS, lambda: self._keep_alive(slices + 1))

    def _end_load(self, streamed: bool) -> None:
        if self.connection.is_closed:
            return
        server = self.server
        if server.next_snapshot_is_damaged:
            server.next_snapshot_is_damaged = False
            server.note("MASTER <-> REPLICA sync: the snapshot is damaged")
            self._perform_effects(server.replication.retry_link(server.now_ms))
            return
        if self._swaps:
            self._perform_effects(server.replication.attach_to_new_history())
        self._is_loading = self._has_cleared = server.is_loading = False
        server.replace_data(decode(self._snapshot), is_complete=True)
        self._perform_effects(self.connection.snapshot_loaded(0, server.now_ms))
        server.snapshot_received(bookmark_of(self._snapshot))
        self._snapshot = b""
        if server.world.keeps_received_snapshots and not self._loads_directly:
            server.save()
        server.data_is_settled()
        if not self.connection.is_closed:  # Closed if the master was changed during the load.
            self._has_stream = True
            if streamed:
                self._perform_effects(server.replication.send_ack())
            self._perform(())
            unread, self._unread = self._unread, []
            for data in unread:
                if data and not self.connection.is_closed:
                    self.received(data)
                elif not data:
                    self.lost()
        server.sleep()

    # -- the stream -----------------------------------------------------------------------------------

    def _run(self, data: bytes) -> None:
        server, replication, parser = self.server, self.server.replication, self._parser
        replication.received(len(data), server.now_ms)
        parser.feed(data)
        while not self.connection.is_closed and (argv := parser.take()) is not None:
            if argv[0] == b"REPLCONF":
                # The request for an ACK counts as applied after its answer.
                replication.applied(parser.release_before_last())
                server.on_mark(argv[2])
            else:
                server.run_from_master(tuple(argv))
        if not self.connection.is_closed:
            replication.applied(parser.release())


class ReplicationAdapter:
    """The adapter of one simulated server's replication engine."""

    def __init__(self, server: SimulatedServer) -> None:
        self._server = server
        self.link: MasterLink | None = None
        self.is_paused = False
        """True while FAILOVER pauses writes."""
        self._child = ""
        """The kind of the child process: ``disk``, ``stream``, or empty."""
        self._children = 0
        self._file = b""

    # -- effects --------------------------------------------------------------------------------------

    def perform(self, effects: Iterable[Effect]) -> None:
        """Perform effects in the order given."""
        server = self._server
        for effect in effects:
            match effect:
                case Log(level, text):
                    if level != "debug":
                        server.note(text)
                case SendStream(parts):
                    while parts:
                        for replica, data in parts:
                            self._send_stream(replica, data)
                        parts = server.replication.feed.next_parts()
                case SendStreamSoon():
                    server.after(1, server.sleep)
                case SendToReplica(replica, data):
                    _connection_of(replica).push(data)
                case AttachReplica(replica):
                    _connection_of(replica).replica = replica
                case CloseReplica(replica, when_sent):
                    close = partial(server.close_connection, _connection_of(replica))
                    if when_sent:
                        server.after(0, close)
                    else:
                        close()
                case StartSnapshot():
                    self._start_snapshot(effect)
                case SendSnapshotFile(replica):
                    self._send_snapshot_file(replica)
                case KillSnapshotChild():
                    self.kill_snapshot_child()
                case ConnectToMaster(host, port):
                    self._drop_link()
                    self.link = MasterLink(server, host, port)
                case DropMasterLink():
                    self._drop_link()
                case SendToMaster(data):
                    if self.link is not None:
                        self.link.send(data)
                case RoleChanged():
                    server.role_changed()
                case PauseWrites():
                    self.is_paused = True
                case ResumeWrites():
                    self.is_paused = False
                case AnswerWait() | UnblockClients():
                    pass  # No client blocks here.
                case CollectEffects() | DelaySmallPackets() | RemoveSnapshotFile() | SaveReplacedData():
                    pass  # The feed ignores effects itself, packets are not delayed, and no start reads these files.
                case _:
                    assert_never(effect)

    def _send_stream(self, replica: Replica, data: bytes) -> None:
        connection = _connection_of(replica)
        check_stream(self._server, connection, replica, data)
        self._server.world.network.send(connection.socket, data)

    def _drop_link(self) -> None:
        link, self.link = self.link, None
        if link is not None:
            link.close()

    # -- snapshots ------------------------------------------------------------------------------------

    def _start_snapshot(self, order: StartSnapshot) -> None:
        server = self._server
        data = server.data.encode(server.snapshot_bookmark())
        if order.is_streamed:
            self._stream(data, order.replicas)
        else:
            self._fork("disk", partial(self._store, data))
        self.perform(server.replication.snapshot_started(order, success=True))

    def _store(self, data: bytes) -> None:
        self._file = data

    def _stream(self, data: bytes, replicas: tuple[Replica, ...]) -> None:
        """Send the first half of a snapshot at once, and the second half with the EOF mark at the child's end."""
        mark = b"%040x" % self._server.rng.getrandbits(160)
        half = len(data) // 2

        def send(part: bytes) -> None:
            for replica in replicas:
                if replica in self._server.replication.feed.replicas:
                    _connection_of(replica).push(part)

        self._fork("stream", lambda: send(data[half:] + mark))
        self._server.after(0, lambda: send(b"$EOF:%b\r\n%b" % (mark, data[:half])))  # After the reply to PSYNC.

    def _fork(self, kind: str, finish: Callable[[], None]) -> None:
        """Start a child process, which finishes its work after some time. It fails if the disk fails then."""
        self._child = kind
        self._children += 1
        number = self._children

        def ended() -> None:
            if self._child and self._children == number:
                success = kind == "stream" or not self._server.disk.is_failing
                if success:
                    finish()
                self._child_ended(success)
                self._server.sleep()

        self._server.after(self._server.world.snapshot_ms, ended)

    def _child_ended(self, success: bool) -> None:
        kind, self._child = self._child, ""
        self.perform(self._server.replication.snapshot_done(success, kind == "stream", self._server.now_ms))

    def kill_snapshot_child(self) -> None:
        if self._child:
            self._child_ended(False)

    def _send_snapshot_file(self, replica: Replica) -> None:
        server, data = self._server, self._file

        def send() -> None:
            if replica in server.replication.feed.replicas:
                _connection_of(replica).push(b"$%d\r\n%b" % (len(data), data))
                self.perform(server.replication.file_sent(replica, server.now_ms))
                server.sleep()

        server.after(0, send)

    # -- facts (cluster.replication.server_facts.ServerFacts) -------------------------------------------------

    def synced_offset(self, applied_offset: int) -> int | None:
        return None

    def has_keys(self) -> bool:
        return bool(self._server.data.slots_with_keys)

    def is_monitored(self) -> bool:
        return self._server.is_monitored()

    def writes_paused(self) -> bool:
        return self.is_paused or self._server.now_ms < self._server.paused_until_ms

    def is_master_unconfirmed(self) -> bool:
        return self._server.is_master_unconfirmed()

    def manual_failover_in_progress(self) -> bool:
        return self._server.has_manual_failover()

    def child_is_active(self) -> bool:
        return bool(self._child)

    def disk_snapshot_is_running(self) -> bool:
        return self._child == "disk"

    def stream_snapshot_is_running(self) -> bool:
        return self._child == "stream"

    def describe_session(self, session: ReplicaSession) -> str:
        return f"id={session.id} addr={session.address}"


def _connection_of(replica: Replica) -> ReplicaConnection:
    connection = replica.session
    assert isinstance(connection, ReplicaConnection)
    return connection
