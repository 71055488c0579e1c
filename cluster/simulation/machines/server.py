"""A simulated server: a machine that runs the real node, from its command line to its exit.

Role        Writes the node's configuration, sends it commands, and shows its state and its log to the judges.
Invariants  No step of the node stands here. Judges may read the node's objects at any time, and change none.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.keyspace.digest import EMPTY_DIGEST
from cluster.keyspace.values import mix_value
from cluster.node.monitoring.log import NOTICE
from cluster.node.process.start import run_process
from cluster.node.server import Server
from cluster.replication.manager import Replication
from cluster.settings import Settings
from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS, log_key, numbers_in
from cluster.simulation.system.host import Host

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation

Configuration: TypeAlias = dict[str, int | bool | str]
"""Directives, with ``_`` for ``-`` in their names."""

PORT: Final = 6379
PLAIN_PORT: Final = 6380
DIR: Final = "/data"
CONFIG_PATH: Final = "/etc/redis.conf"
_COMMON: Final[Configuration] = {
    "dir": DIR,
    "protected_mode": False,
    "enable_debug_command": True,
    "loglevel": "warning",
}
_RETRY_MS: Final = 1500
"""A node tries again to save nodes.conf within this time."""
_DROPPED: Final = "MASTER <-> REPLICA sync: Flushing old data"
_COMPLETE: Final = (
    "MASTER <-> REPLICA sync: Finished with success",
    "Successful partial resynchronization with master",
)
_FORCED: Final = ("Forced failover user request accepted", "Taking over the master (user request)")
_ORDERED: Final = "All master replication stream processed"
_Result = TypeVar("_Result")


def address_of(index: int) -> str:
    """Return the address of the server with this index."""
    return f"10.0.{index // 250}.{index % 250 + 1}"


def config_text(configuration: Configuration) -> str:
    """Return the lines of a redis.conf."""
    words = {True: "yes", False: "no", "": '""'}
    return "".join(
        f"{name.replace('_', '-')} {value if type(value) is int else words.get(value, value)}\n"
        for name, value in configuration.items()
    )


class SimulatedServer(Host):
    """A machine with a server."""

    arguments: tuple[str, ...] = ()
    """The words of the command line behind the configuration file."""

    def __init__(self, world: AnySimulation, index: int, name: str = "", ip: str = "") -> None:
        super().__init__(world.network, name or f"node{index}", ip or address_of(index))
        self.world = world
        self.index = index
        self.server: Server
        """The server of the latest process, also after its end."""
        self.log: list[str] = []
        self.is_starting = False
        """True while the process loads its own data."""
        self.has_started = False
        """True if the latest process has loaded its own data, also after its end."""
        self.has_complete_data = True
        """The truth about the data set, with which the judges compare the node's opinion. False for a replica that has
        started without keys or has dropped them, until its next synchronisation."""
        self.bad_disk_ms = 0
        """The last time at which the disk was seen with little room or failing; 0: never."""
        self._slowest_sync_ms = 0
        self._owes_shutdown = False
        """True after a SIGTERM that waits for the end of the start."""
        self.expected_errors = 0
        """The number of internal errors that faults have caused in the latest process on purpose."""
        self.backup: dict[str, bytes] | None = None
        self.has_lost_proxy = False
        """True while a proxy that all connections pass has ended."""
        self.ordered_failover_ms = self.forced_failover_ms = 0
        """The last time at which an operator ordered this server to replace its master, in the usual way and by force.
        In the world's time; 0: never."""
        self._config_text = ""
        self._idle: dict[int, list[Connection]] = {}
        self.disk.make_folder(DIR)

    # -- the process ----------------------------------------------------------------------------------

    def config_text(self) -> str:
        """Return the configuration file as the operator means it."""
        return config_text(_COMMON | self.world.settings | self.world.own_settings.get(self.index, {}))

    def start(self) -> None:
        """Start the process. It reads the file that it may have rewritten, unless the operator has a new one."""
        if (text := self.config_text()) != self._config_text:
            self._config_text = text
            self.disk.write(CONFIG_PATH, text.encode())
        self.is_starting, self.has_started = True, False
        self.run(lambda: run_process(["redis-cluster-node", CONFIG_PATH, *self.arguments], self._take_server))

    def _take_server(self, server: Server) -> None:
        self.server, self.expected_errors, process = server, 0, self.process

        def on_line(level: int, text: str) -> None:
            if process.is_alive:
                self.scheduler.guarded(self._note, level, text)

        server.log.on_line = on_line

    def _note(self, level: int, text: str) -> None:
        if level >= NOTICE:
            self.log.append(f"{self.world.now_ms} {text}")
            self.world.trace(self.name, text)
        if text == "Ready to accept connections":
            self.is_starting, self.has_started = False, True
        self._note_data(text)
        self.world.checker.on_log(self, text)

    def _note_data(self, text: str) -> None:
        history = self.world.history
        if text == "Ready to accept connections":
            state = self.server.cluster
            is_replica = self.replication.state.is_replica if state is None else state.myself.is_replica
            self.has_complete_data = not is_replica or any(map(len, self.server.keyspace.databases))
            history.restarted(self)
        elif text == _DROPPED:
            self.has_complete_data = False
        elif text.startswith(_COMPLETE):
            self.has_complete_data = True
            if text == _COMPLETE[0]:
                history.replaced(self)
        elif text.startswith(_FORCED):
            self.forced_failover_ms = self.world.now_ms
        elif text.startswith(_ORDERED):
            self.ordered_failover_ms = self.world.now_ms
        history.on_log(self, text)

    def process_waits(self) -> None:
        if self.server.statistics.internal_errors > self.expected_errors:
            self.world.checker.fail(f"{self} reports an unexpected exception: {self.log[-1]}")
        self.world.checker.after_input(self)
        self.world.history.look(self)

    def process_ends(self) -> None:
        super().process_ends()
        self.is_starting = self._owes_shutdown = False
        if self.process.exit_code not in (0, -signal.SIGKILL):
            self.world.checker.on_exit(self, self.process.console.text.decode(errors="replace"))
        self.world.history.ended(self)

    def start_when_down(self) -> None:
        """Start the process if it is down, or as soon as the shutdown that it has begun is over."""
        if not self.is_running:
            self.start()
        elif self.server.stopping.is_requested or self.server.stopping.in_progress or self._owes_shutdown:
            self.scheduler.after(10, self.start_when_down)

    def shut_down(self) -> None:
        """Send SIGTERM. The process ends some time later, or refuses."""
        if self.is_running:
            self._owes_shutdown = self.is_starting or self.is_loading
            self.process.send_signal(signal.SIGTERM)
            self.process.run_now()

    def cut_power(self) -> None:
        self.world.history.lost_power(self)
        super().cut_power()

    # -- commands -------------------------------------------------------------------------------------

    def request(self, requests: list[list[Word]], on_replies: Callable[[list[Reply]], None], port: int = 0) -> None:
        """Send a pipeline from the server's own machine, on a connection that has nothing else to do.

        ``on_replies`` runs at the moment at which the node sends the last reply, or closes the connection.
        ``port`` is the plain port, or 0 for the usual one.
        """
        port = port or self.settings.port
        idle = self._idle[port] = [connection for connection in self._idle.get(port, ()) if connection.is_open]
        connection = idle.pop() if idle else Connection(self, port)

        def answered(replies: list[Reply]) -> None:
            self._idle[port].append(connection)
            on_replies(replies)

        connection.send(requests, answered)

    def command(self, *words: Word, wait_ms: int = 0) -> Any:
        """Run a command now. Return its reply, or None if that takes longer than ``wait_ms``. Raises CommandError."""
        replies: list[Reply] = []
        self.request([list(words)], replies.extend)
        self.process.run_now()
        end_ms = self.world.now_ms + wait_ms
        self.scheduler.raise_failure()
        while not replies and self.world.now_ms < end_ms:
            self.world.run(1)
        if replies and isinstance(replies[0], Exception):
            raise CommandError(str(replies[0]).encode())
        return replies[0] if replies else None

    def order(self, *words: Word) -> bool:
        """Run an operator's command if the process listens. Return False if it refuses, which the trace shows."""
        if not self.is_awake or self.is_starting:
            return False
        try:
            self.command(*words)
        except CommandError as refusal:
            self.world.trace(self.name, f"refused: {refusal.message.decode()}")
            return False
        return True

    def inside(self, call: Callable[[], _Result]) -> _Result:
        """Call a function in the event loop of the process, which must be awake. For tests of single rules."""
        results: list[_Result] = []

        def run() -> None:
            self.scheduler.guarded(lambda: results.append(call()))
            self.server.reactor.request_flush()

        self.process.loop.call_soon(run)
        self.process.run_now()
        self.scheduler.raise_failure()
        return results[0]

    def fail_over(self, mode: FailoverMode) -> None:
        """Order a failover here. Raises CommandError if it is refused."""
        raise CommandError(b"ERR this process takes no such order")

    def replicate(self, master: SimulatedServer) -> None:
        """Make this server a replica of another one. Raises CommandError if that is refused."""
        self.command("REPLICAOF", master.ip, PORT)

    # -- the disk -------------------------------------------------------------------------------------

    def set_disk_failing(self, is_failing: bool) -> None:
        """Make every change of the disk fail, or repair it."""
        self.disk.is_failing = is_failing

    def repair_disk(self) -> None:
        """End a failure of the disk, its lack of room and its slowness."""
        self.bad_disk_ms = self.world.now_ms if self.has_had_bad_disk else self.bad_disk_ms
        self.disk.is_failing, self.disk.free_bytes, self.disk.sync_ms = False, None, 0
        if self.bad_disk_ms:
            self._save_again()

    def _save_again(self) -> None:
        """Order BGSAVE soon if the last one has failed. As in Redis, MISCONF lasts until a snapshot succeeds."""

        def look() -> None:
            is_sound = not self.disk.is_failing and self.disk.free_bytes is None
            if is_sound and self.is_running and not self.server.saving.saver.last_bgsave_ok:
                self.request([["BGSAVE"]], lambda _replies: self._save_again())

        self.scheduler.after(self.child_ms + 100, look)

    def back_up(self) -> None:
        """Copy the server's files."""
        self.backup = self.disk.files(DIR)

    def restore(self) -> None:
        """Replace the server's files by the last copy."""
        if self.backup is not None:
            self.disk.replace_files(DIR, self.backup)
            self.world.history.restored(self)

    # -- what judges see ------------------------------------------------------------------------------

    @property
    def settings(self) -> Settings:
        return self.server.settings

    @property
    def replication(self) -> Replication:
        return self.server.replication.engine

    @property
    def is_loading(self) -> bool:
        """True while clients get LOADING, or no answer yet."""
        return self.is_starting or self.server.loader.is_loading

    @property
    def slowest_sync_ms(self) -> int:
        """The longest time that a sync of the disk has been set to take."""
        self._slowest_sync_ms = max(self._slowest_sync_ms, self.disk.sync_ms)
        return self._slowest_sync_ms

    @property
    def has_had_bad_disk(self) -> bool:
        """True if the disk has little room or fails, or has done so a moment ago."""
        if self.disk.is_failing or self.disk.free_bytes is not None:
            self.bad_disk_ms = self.world.now_ms
        return self.world.now_ms - self.bad_disk_ms <= _RETRY_MS

    @property
    def saves_nothing(self) -> bool:
        """True for a cache: neither an append-only file nor snapshots are configured."""
        return not self.settings.appendonly and not self.settings.save

    def serves(self, _slot: int) -> bool:
        """Return whether this server takes itself for the master of a slot, and is ready for clients."""
        return self.is_awake and not self.is_loading and not self.replication.state.is_replica

    def numbers(self, slot: int) -> list[int]:
        """Return the numbers of the clients' writes that this server has in a slot, in the order of their execution."""
        return numbers_in(self.server.keyspace.databases[0].peek(log_key(slot)))

    def writes(self) -> dict[int, list[int]]:
        """Return :meth:`numbers` for each slot that has any."""
        return {slot: numbers for slot in SLOTS_WITH_KEYS if (numbers := self.numbers(slot))}

    def contents(self) -> dict[tuple[int, bytes], tuple[bytes, int | None]]:
        """Return the digest and the expiry time of each key, by database and name. Database -1 has the functions."""
        keys = {
            (database.index, key): (mix_value(EMPTY_DIGEST, value, expires=False), expiries.get(key))
            for database in self.server.keyspace.databases
            for values, expiries in database.parts()
            for key, value in values.items()
        }
        return keys | {(-1, source): (b"", None) for source in self.server.scripting.functions.sources()}
