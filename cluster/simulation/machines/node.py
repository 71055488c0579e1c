"""A simulated machine that runs the real node, from its command line to its exit.

It writes the node's configuration, sends it commands, and exposes its state and log to the checker, which only reads
them. None of the node's logic is reimplemented here.
"""

from __future__ import annotations

import functools
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar, cast

from cluster.base.errors import CommandError
from cluster.base.settings import Settings
from cluster.extensions.durability.engine import Durability
from cluster.extensions.durability.shard import Shard
from cluster.failover.engine import ClusterEngine
from cluster.gossip.nodes import BUS_PORT_INCREMENT, ClusterHealth
from cluster.gossip.state import ClusterState
from cluster.node.cluster_mode import ClusterAdapter
from cluster.node.migration.adapter import MigrationAdapter
from cluster.node.monitoring.log import NOTICE
from cluster.node.server import Server
from cluster.node.startup.launch import import_everything, run_process
from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.system.host import Host
from cluster.store.replication.manager import Replication

if TYPE_CHECKING:
    from cluster.simulation.checkers.rule import Rule
    from cluster.simulation.world import World

import_everything()  # An import within a run would read the simulated machine.

Configuration: TypeAlias = dict[str, int | bool | str]
"""Directives, with ``_`` for ``-`` in their names."""

PORT: Final = 6379
PLAIN_PORT: Final = 6380
BUS_PORT: Final = PORT + BUS_PORT_INCREMENT
DIR: Final = "/data"
NODES_CONF: Final = f"{DIR}/nodes.conf"
CONFIG_PATH: Final = "/etc/redis.conf"
READY: Final = "Ready to accept connections"
ADMINISTRATOR: Final = "local:admin"
"""The user whose password protects the bus, if the world has its line."""
_RETRY_MS: Final = 1500
"""A node repeats a failed write to its disk within this time."""
_Result = TypeVar("_Result")


def address_of(index: int) -> str:
    return f"10.0.{index // 250}.{index % 250 + 1}"


def config_text(configuration: Configuration) -> str:
    """Return the lines of a redis.conf."""
    words = {True: "yes", False: "no", "": '""'}
    return "".join(
        f"{name.replace('_', '-')} {value if type(value) is int else words.get(value, value)}\n"
        for name, value in configuration.items()
    )


class Node(Host):
    """A machine with a server, in cluster mode or without it."""

    arguments: tuple[str, ...] = ()
    """The words of the command line behind the configuration file."""

    def __init__(self, world: World, index: int, name: str = "", ip: str = "") -> None:
        super().__init__(world.network, name or f"node{index}", ip or address_of(index))
        self.world, self.index = world, index
        self.directives: Configuration = {}
        """The directives in which this machine differs from ``world.settings``. The next start reads changes."""
        self.server: Server
        """The server of the latest process, also after its end."""
        self.log: list[str] = []
        """The lines of all processes, each behind the world's time."""
        self.is_starting = False
        """True while the process loads its own data."""
        self.has_started = False
        """True if the latest process has loaded its own data, also after its end."""
        self.bad_disk_ms = 0
        """The last time at which the disk was seen full or failing; 0: never."""
        self.expected_errors = 0
        """The number of internal errors that faults have caused in the latest process on purpose."""
        self.has_lost_proxy = False
        """True while a proxy that all connections pass has ended."""
        self.config_path = CONFIG_PATH
        self.disk_users = [self]
        """The servers that run on this machine's disk, and so in one directory."""
        self._slowest_sync_ms = 0
        self._was_terminated_in_load = False
        self._written: Configuration = {}
        self._idle: dict[int, list[Connection]] = {}
        self.disk.make_directory(DIR)

    @functools.cached_property
    def checker(self) -> Rule:
        """The checker that receives this machine's events. A plain Rule in its place ignores them."""
        return self.world.checker

    def share_disk_of(self, other: Node) -> None:
        """Run on the disk and the power supply of another machine, as a second server of one computer does."""
        self.disk, self.failing_calls, self.pids = other.disk, other.failing_calls, other.pids
        self.config_path, self.disk_users = f"/etc/{self.name}.conf", other.disk_users
        self.disk_users.append(self)

    # -- the process ----------------------------------------------------------------------------------

    def start(self) -> None:
        self._write_configuration()
        self.is_starting, self.has_started = True, False
        self.checker.before_start(self)
        self.run(lambda: run_process(["redis-cluster-node", self.config_path, *self.arguments], self._take_server))

    def unread_directives(self) -> Configuration:
        """Return the directives that have changed since the last start."""
        return {name: value for name, value in self._wanted_directives().items() if self._written.get(name) != value}

    def _wanted_directives(self) -> Configuration:
        wanted = self.world.settings | self.directives
        if wanted["failover_behavior"] == "default":
            del wanted["failover_behavior"]
        elif wanted.get("cluster_enabled") and wanted["failover_behavior"] == "hashslot":
            wanted.setdefault("cluster_crash_timeout", self.world.crash_timeout_ms)
        return wanted

    def _write_configuration(self) -> None:
        """Append the operator's changes to the file, which the node may have rewritten. The last line counts."""
        if changed := self.unread_directives():
            text = config_text({"save": ""}) * ("save" in changed) + config_text(changed)  # Save points add up.
            lines = (self.disk.read(self.config_path) or b"").splitlines(keepends=True)
            users = tuple(f"{name} ".encode() for name in changed if name.startswith("user "))  # Each has one line.
            kept = b"".join(line for line in lines if not line.startswith(users))
            self.disk.write(self.config_path, kept + text.encode())
            self._written = self._wanted_directives()

    def start_when_down(self) -> None:
        """Start the process if it is down, or as soon as the shutdown that it has begun is over."""
        if not self.is_running:
            self.start()
        elif self.is_stopping:
            self.scheduler.after(10, self.start_when_down)

    def shut_down(self) -> None:
        """Send SIGTERM. The process ends some time later, or refuses."""
        if self.is_running:
            self._was_terminated_in_load = self.is_loading
            self.process.send_signal(signal.SIGTERM)
            self.process.run_now()

    def show_state(self) -> None:
        """Let the world's recording, if it has one, look at this machine."""
        if self.world.recording is not None:
            self.world.recording.sample_node(self)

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
        if text == READY:
            self.is_starting, self.has_started = False, True
            if f"user {ADMINISTRATOR}" in self._written and (admins := self.server.administrators) is not None:
                # The simulated clients do not log in, and their user would open the bus.
                admins.need_no_password = lambda: False  # type: ignore[method-assign]
            self.checker.started(self)
            self.process.on_call = functools.partial(self.scheduler.guarded, self.checker.before_call, self)
        self.checker.on_log(self, text)

    def process_waits(self) -> None:
        self.show_state()
        if self.server.statistics.internal_errors > self.expected_errors:
            self.world.fail(f"{self} reports an unexpected exception: {self.log[-1]}")
        if not self.is_starting:
            self.checker.after_iteration(self)
        self.world.check_waits()

    def process_ends(self) -> None:
        super().process_ends()
        self.is_starting = self._was_terminated_in_load = False
        self.show_state()
        self.checker.ended(self)

    def cut_power(self) -> None:
        for node in self.disk_users:
            Host.cut_power(node)
            node.checker.lost_power(node)

    # -- commands -------------------------------------------------------------------------------------

    def request(self, requests: list[list[Word]], on_replies: Callable[[list[Reply]], None], port: int = 0) -> None:
        """Send a pipeline from the node's own machine, on a connection that has nothing else to do.

        ``on_replies`` runs at the moment at which the node sends the last reply, or closes the connection.
        ``port`` is the plain port, or 0 for the usual one.
        """
        port = port or self.settings.port
        idle = self._idle[port] = [connection for connection in self._idle.get(port, ()) if connection.is_open]
        connection = idle.pop() if idle else Connection(self, port)
        commands = [" ".join(word for word in words if isinstance(word, str)) for words in requests]

        def answered(replies: list[Reply]) -> None:
            self._idle[port].append(connection)
            for command, reply in zip(commands, replies, strict=True):
                if isinstance(reply, Exception) and not isinstance(reply, ConnectionError):
                    self.world.checker.request_refused(self, command)
            on_replies(replies)

        for command in commands:
            self.world.checker.requested(self, command)
        connection.send(requests, answered)

    def command(self, *words: Word, wait_ms: int = 0) -> Any:
        """Run a command now. Return its reply, or None if that takes longer than ``wait_ms``. Raises CommandError."""
        replies: list[Reply] = []
        self.request([list(words)], replies.extend)
        self.process.run_now()
        self.scheduler.raise_failure()
        if wait_ms and not replies:
            self.scheduler.run_until(self.world.now_ms + wait_ms, lambda: replies)
        if replies and isinstance(replies[0], Exception):
            raise CommandError(str(replies[0]).encode())
        return replies[0] if replies else None

    def try_command(self, *words: Word) -> bool:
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

    # -- the disk -------------------------------------------------------------------------------------

    def repair_disk(self) -> None:
        """Clear all disk faults: errors, lack of space and latency."""
        if self.has_bad_disk:
            self._save_again()
        self.disk.is_failing, self.disk.free_bytes, self.disk.sync_ms = False, None, 0
        self.failing_calls.planned.clear()

    def _save_again(self) -> None:
        """Send BGSAVE soon if the last one has failed. As in Redis, MISCONF lasts until a snapshot succeeds."""

        def retry() -> None:
            is_sound = not self.disk.is_failing and self.disk.free_bytes is None
            if is_sound and self.is_ready and not self.server.saving.saver.last_bgsave_ok:
                self.request([["BGSAVE"]], lambda _replies: self._save_again())

        self.scheduler.after(self.child_ms + 100, retry)

    @property
    def has_bad_disk(self) -> bool:
        """True if the disk is full, fails or is about to fail, or has been so a moment ago."""
        if self.disk.is_failing or self.disk.free_bytes is not None or self.failing_calls.planned:
            self.bad_disk_ms = self.world.now_ms
        self.bad_disk_ms = max(self.bad_disk_ms, self.failing_calls.last_ms)
        return self.world.now_ms - self.bad_disk_ms <= _RETRY_MS

    @property
    def slowest_sync_ms(self) -> int:
        """The longest time that a sync of the disk has been set to take."""
        self._slowest_sync_ms = max(self._slowest_sync_ms, self.disk.sync_ms)
        return self._slowest_sync_ms

    def synced_nodes_conf(self) -> str:
        """Return the content of nodes.conf that surely outlasts a power cut."""
        path = f"{self.directives.get('dir', DIR)}/nodes.conf"
        return (self.disk.read(path, is_synced=True) or b"").decode()

    # -- the state of any server ----------------------------------------------------------------------

    @property
    def settings(self) -> Settings:
        return self.server.settings

    @property
    def replication(self) -> Replication:
        return self.server.replication.engine

    @property
    def is_ready(self) -> bool:
        """True from the end of the start until the end of the process."""
        return self.has_started and self.is_running

    @property
    def is_loading(self) -> bool:
        """True while clients get LOADING, or no answer yet."""
        return self.is_starting or self.server.loader.is_loading

    @property
    def is_stopping(self) -> bool:
        is_unnoticed = self._was_terminated_in_load and signal.SIGTERM in self.process.pending_signals
        return is_unnoticed or self.server.stopping.is_requested or self.server.stopping.in_progress

    @property
    def in_cluster(self) -> bool:
        """True if the latest process has started in cluster mode."""
        return self.has_started and self.server.engine is not None

    @property
    def is_master(self) -> bool:
        if not self.is_ready or self.replication.state.is_replica:
            return False
        return not self.in_cluster or self.state.myself.is_master

    @property
    def master(self) -> Node:
        """The node that this one replicates, or last has replicated. A master is its own."""
        return (self.world.node_at(self.replication.state.master_host) if self.has_started else None) or self

    @property
    def saves_nothing(self) -> bool:
        """True for a cache: neither an append-only file nor snapshots are configured."""
        return not self.settings.appendonly and not self.settings.save

    @property
    def record_path(self) -> str:
        """The file in which an operator declares a restore."""
        return f"{NODES_CONF}.files" if self._wanted_directives().get("cluster_enabled") else f"{DIR}/dump.rdb.files"

    @property
    def fails_over_like_redis(self) -> bool:
        return self.settings.failover_behavior == "redis"

    @property
    def key_count(self) -> int:
        return sum(map(len, self.server.keyspace.databases))

    def claims(self, slot: int) -> bool:
        """Return whether this node considers itself the master of a slot."""
        return self.is_master and (not self.in_cluster or self.state.owners[slot] is self.state.myself)

    def serves(self, slot: int) -> bool:
        """Return whether it also accepts requests for that slot."""
        is_up = not self.in_cluster or self.state.health is ClusterHealth.OK
        return self.claims(slot) and self.is_awake and not self.is_loading and is_up

    def accepts(self, slot: int) -> bool:
        """Return whether it serves that slot, in a durable shard as its elected master."""
        return self.serves(slot) and (not self.is_durable or (self.leads and self.admits_clients()))

    def has_logged(self, text: str, since_ms: int = 0) -> bool:
        return any(text in line and int(line.split(maxsplit=1)[0]) >= since_ms for line in self.log)

    # -- the state of a node of a cluster -------------------------------------------------------------

    @property
    def engine(self) -> ClusterEngine:
        assert self.server.engine is not None
        return self.server.engine

    @property
    def state(self) -> ClusterState:
        return self.engine.state

    @property
    def node_id(self) -> str:
        return self.state.myself.node_id

    @property
    def migrations(self) -> MigrationAdapter:
        assert self.server.migrations is not None
        return self.server.migrations

    @property
    def durability(self) -> Durability:
        """The engine for durable writes, also while they are off."""
        adapter = cast(ClusterAdapter, self.engine.context.local_node).durable
        assert adapter is not None
        return adapter.engine

    @property
    def shard(self) -> Shard:
        return self.durability.shard

    @property
    def is_durable(self) -> bool:
        """True if the latest process considers its shard durable."""
        return self.in_cluster and self.shard.is_active

    @property
    def leads(self) -> bool:
        """True while the process runs, and is the elected master of its durable shard."""
        return self.is_running and self.in_cluster and self.shard.leads

    def admits_clients(self) -> bool:
        """Return whether a durable shard lets a command use data on this node now."""
        return self.is_awake and not self.is_loading and not self.durability.refusal(self.now_ms)
