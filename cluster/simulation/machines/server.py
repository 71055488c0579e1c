"""A simulated server: a process with a data set, its persistence, and the real replication code.

Role        Loads its data at the start, executes clients' writes, and keeps them on its disk. :class:`SimulatedNode`
            adds the cluster engine, :class:`WatchedServer` what Sentinels need.
Invariants  As in a real server, an input is followed by :meth:`SimulatedServer.sleep`: cluster state, append-only file,
            stream to the replicas, and only then the replies.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.replication.manager import Replication
from cluster.replication.replica import Replica
from cluster.settings import Settings
from cluster.simulation.judges.streams import check_replacement, check_replicas
from cluster.simulation.machines.data_set import Command, DataSet, Disk, SavedSnapshot
from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.network import Data, End, Socket
from cluster.simulation.machines.replication import MasterLink, ReplicaConnection, ReplicationAdapter

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation

CRON_MS: Final = 1000


def address_of(index: int) -> str:
    """Return the address of the server with this index."""
    return f"10.0.{index // 250}.{index % 250 + 1}"


class SimulatedServer(Machine):
    """A server process with its machine."""

    def __init__(self, world: AnySimulation, index: int, settings: Settings) -> None:
        super().__init__(world, index, f"node{index}", address_of(index))
        self.settings = settings
        self.disk = Disk()
        self.backup: Disk | None = None
        self.data_backup: SavedSnapshot | None = None
        self.was_flushed = False
        self.has_wrong_password = False
        """True while every master refuses this server as a replica."""
        self._exit_option: bool | None = False
        """The option SAVE or NOSAVE with which the process ends, or None. A kill is like NOSAVE."""
        self.disk_failed_ms = 0
        """The last time at which the disk began to fail, in the world's time."""
        self.is_loading = False
        """True while clients get LOADING."""
        self.next_snapshot_is_damaged = False
        """True makes the next load of a master's snapshot fail at its end."""
        self.paused_until_ms = 0
        """The time until which a manual failover holds back writes."""
        self.ordered_failover_ms = self.forced_failover_ms = 0
        """The last time at which an operator ordered this server to replace its master, in the usual way and by force.
        In the world's time; 0: never."""
        self.data = DataSet()
        self.former_data = DataSet()
        """The complete data set that the latest load of a snapshot has dropped."""
        self.has_complete_data = True
        """The truth about the data set, with which the checker compares the engines' opinion."""
        self.replication_adapter = ReplicationAdapter(self)
        self.replication = self._new_replication()
        self._connections: dict[Socket, ReplicaConnection] = {}
        self._unwritten: list[Command] = []
        """The commands that the next :meth:`sleep` adds to the append-only file."""
        self._saves_log = True
        """False while a snapshot replaces the data set."""

    def _new_replication(self) -> Replication:
        return Replication(self.settings, self.replication_adapter, self.rng)

    # -- process ------------------------------------------------------------------------------------

    def prepare_start(self) -> int:
        for name, value in self.world.own_settings.get(self.index, {}).items():
            setattr(self.settings, name, value)
        self.paused_until_ms, self._exit_option, self.was_flushed = 0, False, False
        self.data, self.has_complete_data = DataSet(), False
        self._unwritten, self._saves_log = [], True
        self.replication_adapter = ReplicationAdapter(self)
        self.replication = self._new_replication()
        self.is_loading = True
        self.read_configuration()
        return self.world.load_ms if self.disk.log or self.disk.snapshot else 0

    def read_configuration(self) -> None:
        """Read the files that say what this server is."""

    def begin_to_work(self) -> None:
        """Do what follows the load of the data."""

    def finish_start(self) -> None:
        disk = self.disk
        self.data = self.saved_data()
        if disk.log or self.settings.appendonly:
            self.has_complete_data = disk.is_complete
        elif disk.snapshot is not None:
            self.has_complete_data = True
            replid, offset, as_replica = disk.snapshot.replid, disk.snapshot.offset, self.starts_as_replica()
            if replid:
                effects = self.replication.restore_history(replid, offset, 0, self.now_ms, as_replica=as_replica)
                self.replication_adapter.perform(effects)
        self.data_loaded(disk.log)
        self.is_loading = False
        self.replication.data_loaded(self.now_ms, has_log=bool(disk.log))
        self.world.history.restarted(self)
        self.begin_to_work()
        self.after(self.rng.randint(0, CRON_MS), self._cron)
        self.sleep()

    def data_loaded(self, log: list[Command]) -> None:
        """React to a new data set. ``log``: the append-only file from which it comes."""

    def starts_as_replica(self) -> bool:
        return self.replication.state.is_replica

    @property
    def saves_nothing(self) -> bool:
        """True for a cache: neither an append-only file nor snapshots are configured."""
        return not self.settings.appendonly and not self.settings.save

    def saves_at_exit(self, save: bool | None) -> bool:
        """Return whether SHUTDOWN saves a snapshot. ``save``: its option SAVE or NOSAVE, or None."""
        return bool(self.settings.save) if save is None else save

    def saved_data(self) -> DataSet:
        """Return the data set that a start would load."""
        data = DataSet()
        if self.disk.log or self.settings.appendonly:
            for command in self.disk.log:
                data.run(command)
        elif self.disk.snapshot is not None:
            data = self.disk.snapshot.data_set()
        return data

    def save(self) -> None:
        """Save a snapshot, if the disk works."""
        if not self.disk.is_failing:
            info = self.replication.full_sync.save_info()
            replid, offset = ("", 0) if info is None else (info.replid, info.offset)
            self.disk.snapshot = SavedSnapshot(self.data.encode(self.snapshot_bookmark()), replid, offset)

    def shut_down(self) -> None:
        """End the process in order, without a word to other nodes. stopping.py has the whole planned stop."""
        if self.is_awake and not self.is_loading:
            self.save_and_exit(None)

    def save_and_exit(self, save: bool | None) -> None:
        """Do the last steps of a shutdown. A server that loads a data set saves no snapshot."""
        self.sleep()
        if self.saves_at_exit(save) and not self.is_loading:
            self.save()
        self.disk.sync_log()
        self.note_exit(has_saved=self.saves_at_exit(save) and not self.is_loading)
        self._exit_option = save
        self.kill()

    def note_exit(self, *, has_saved: bool) -> None:
        """Record the data files for the next start."""

    def lose_unsynced_data(self) -> None:
        self.world.history.lost_power(self)
        self.disk.lose_power()

    def end(self) -> None:
        super().end()
        self._connections.clear()
        self.world.history.ended(self, self._exit_option)

    def _cron(self) -> None:
        """Do the work of each second."""
        self.disk.sync_log()
        self.replication_adapter.perform(self.replication.cron(self.now_ms))
        self.sleep()
        self.after(CRON_MS, self._cron)

    # -- the end of an input ----------------------------------------------------------------------------

    def save_cluster_state(self) -> bool:
        """Save the cluster's state, and send the messages that wait for that. Return whether there was any news."""
        return False

    def sleep(self) -> None:
        """Do what precedes the replies of a pass."""
        if self.is_running:
            self.save_cluster_state()
            self.save_and_send_data()

    def save_and_send_data(self) -> None:
        """Write the append-only file, then send the stream to the replicas."""
        if self._unwritten and self.goes_on():
            self._write_log()
        if self.goes_on():
            self.replication_adapter.perform(self.replication.before_sleep(self.now_ms))
            if self.replication.feed.replicas:
                check_replicas(self)

    def _write_log(self) -> None:
        """Append to the append-only file. Without space the commands wait, and further writes are refused."""
        if self._saves_log and self.settings.appendonly and not self.disk.is_failing:
            self.disk.log += self._unwritten
            self._unwritten = []
            self.disk.is_complete |= not self.replication.state.is_replica
            if self.settings.appendfsync == "always":
                self.disk.sync_log()
        elif not self._saves_log or not self.settings.appendonly:
            self._unwritten = []

    # -- data ---------------------------------------------------------------------------------------------

    def serves(self, _slot: int) -> bool:
        """Return whether this server is a master that accepts clients."""
        return self.is_awake and not self.is_loading and not self.replication.state.is_replica

    def refuses_writes(self) -> bytes:
        """Return the error that a client gets for a write, or nothing."""
        if self.is_loading:
            return b"LOADING"
        if self.replication.state.is_replica or self.replication.state.is_yielding:
            return b"READONLY"
        if self.replication_adapter.writes_paused():
            return b"paused"
        if self._unwritten or (self.disk.is_failing and self.settings.appendonly):
            return b"MISCONF"
        return b"" if self.replication.feed.enough_good_replicas() else b"NOREPLICAS"

    def execute(self, *commands: Command) -> bool:
        """Run a client's commands as one unit. Return whether the client gets a reply."""
        self.has_complete_data = True  # A master's data set is what it has.
        for command in commands:
            self._run(command)
        self.replication.feed.feed([(0, list(command)) for command in commands])
        self.sleep()
        return self.is_running

    def run_from_master(self, command: Command) -> None:
        """Run a command of the master's stream."""
        if command[0] not in (b"SELECT", b"PING", b"MULTI", b"EXEC"):
            self._run(command)

    def on_mark(self, text: bytes) -> None:
        """Process REPLCONF GETACK of the master's stream."""
        self.replication_adapter.perform(self.replication.send_ack())

    def on_durable_ack(self, replica: Replica, text: bytes) -> None:
        """Process the acknowledgement of a mark, in a durable shard."""

    def snapshot_bookmark(self) -> str:
        """Return the position of the data set in a durable shard, or nothing."""
        return ""

    def snapshot_received(self, bookmark: str) -> None:
        """Take the position of the master's snapshot, in a durable shard."""

    def _run(self, command: Command) -> None:
        self.data.run(command)
        self.was_flushed |= command[0] == b"FLUSHALL"
        self._unwritten.append(command)
        if command[0] in (b"ADD", b"PUT"):
            self.world.history.applied(self, map(int, command[2].split(b",")))

    def write(self, command: Command) -> None:
        """Run a command that no client has sent, here and on the replicas."""
        self._run(command)
        self.replication.feed.feed([(0, list(command))])

    def propagate(self, command: Command) -> None:
        """Append a command to the append-only file and the stream, and do not run it."""
        self._unwritten.append(command)
        self.replication.feed.feed([(0, list(command))])

    def delete_slots(self, slots: tuple[int, ...]) -> None:
        """Delete the keys of these slots, here and on the replicas."""
        commands = [(b"DEL", b"%d" % slot) for slot in slots if slot in self.data.writes]
        if commands:
            for command in commands:
                self._run(command)
            self.replication.feed.feed([(0, list(command)) for command in commands])

    def replace_data(self, data: DataSet, *, is_complete: bool) -> None:
        """Replace the data set by one of the master, or drop it."""
        check_replacement(self)
        if self.has_complete_data:
            self.former_data = self.data
        self.data, self.has_complete_data = data, is_complete
        self.data_loaded([])
        if is_complete:
            self.world.history.replaced(self)

    def stop_saving(self) -> None:
        """Stop writing the append-only file and a snapshot of the old data, which is about to be dropped."""
        self.replication_adapter.kill_snapshot_child()
        self._saves_log = False

    def data_is_settled(self) -> None:
        """Begin a new append-only file after a full synchronisation, or after this server became a master."""
        if not self._saves_log and self.settings.appendonly:
            if self.disk.rewrite_log(self.data):
                self._saves_log = True
                self._unwritten = []
            else:
                self.after(CRON_MS, self.data_is_settled)

    def set_disk_failing(self, is_failing: bool) -> None:
        if is_failing and not self.disk.is_failing:
            self.disk_failed_ms = self.world.now_ms
        self.disk.is_failing = is_failing

    def back_up(self) -> None:
        self.backup = self.disk.copy()

    def restore(self) -> None:
        if self.backup is not None:
            self.disk = self.backup.copy()
            self.world.history.restored(self)

    def disconnect_replicas(self) -> None:
        """Disconnect all replicas."""
        for connection in self.replica_connections():
            if connection.replica is not None:
                self.close_connection(connection)

    def follow(self, host: str, port: int) -> None:
        """Become a replica of the master at this address, or change the master."""
        self.replication_adapter.perform(self.replication.set_master(host, port, self.now_ms))

    def become_master(self) -> None:
        self.replication_adapter.perform(self.replication.unset_master(self.now_ms))

    def role_changed(self) -> None:
        """React to a change of the role, or of the state of the link to the master."""
        if not self.replication.state.is_replica:
            self.data_is_settled()

    def is_master_unconfirmed(self) -> bool:
        return False

    def is_monitored(self) -> bool:
        """Return whether a Sentinel has subscribed to its channel here."""
        return False

    def has_manual_failover(self) -> bool:
        return False

    # -- the network (see network.Host) --------------------------------------------------------------------

    def accepted(self, peer_ip: str, port: int) -> End | None:
        if not self.is_running:
            return None
        socket = Socket(port)
        connection = ReplicaConnection(self, socket, self.world.next_session_id(), peer_ip)
        socket.user = connection
        self._connections[socket] = connection
        return socket

    def on_connected(self, end: End, peer_ip: str) -> None:
        self._on_socket(end, lambda link: link.connected())

    def on_connect_failed(self, end: End) -> None:
        self._on_socket(end, lambda link: link.failed())

    def on_closed(self, end: End) -> None:
        assert isinstance(end, Socket)
        end.is_open = False
        connection = self._connections.pop(end, None)
        if connection is not None:
            self._forget(connection)
            self.sleep()
        else:
            self._on_socket(end, lambda link: link.lost())

    def on_message(self, end: End, message: Data) -> None:
        assert isinstance(end, Socket) and isinstance(message, bytes)
        connection = self._connections.get(end)
        if connection is not None:
            connection.received(message)
            self.sleep()
        else:
            self._on_socket(end, lambda link: link.received(message))

    def replica_connections(self) -> list[ReplicaConnection]:
        """Return the connections that were made to this server's client port."""
        return list(self._connections.values())

    def close_connection(self, connection: ReplicaConnection) -> None:
        """Disconnect a replica."""
        if self._connections.pop(connection.socket, None) is not None:
            connection.socket.is_open = False
            self.world.network.close(connection.socket)
            self._forget(connection)

    def close_socket(self, socket: Socket) -> None:
        """Close a connection from this server, or one to its client port."""
        if socket in self._connections:
            self.close_connection(self._connections[socket])
        else:
            socket.is_open = False
            self.world.network.close(socket)

    def _forget(self, connection: ReplicaConnection) -> None:
        effects = self.replication.session_closed(connection.id, connection.replica, self.now_ms)
        self.replication_adapter.perform(effects)

    def _on_socket(self, end: End, action: Callable[[MasterLink], None]) -> None:
        """Let the link to the master react, unless it was closed."""
        assert isinstance(end, Socket)
        link = end.user
        if isinstance(link, MasterLink) and not link.connection.is_closed:
            action(link)
            self.sleep()
