"""Real processes that take the steps of a routine: a cluster, or servers with Sentinels. Units: seconds."""

from __future__ import annotations

import contextlib
import functools
import math
import shutil
import signal
import time
from collections.abc import Callable, Sequence
from typing import Final, Self

from checks.chaos import keys_in
from checks.routine_steps import Routine, Step
from cluster.replication.empty_master_guard import YOUNG_MS
from tests.support.clusters import NOT_YET, ClusterFixture, slot_ranges
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import Kind, Server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

DIRECTIVES: Final = {
    "none": {"save": '""'},
    "rdb": {"save": "3600 1"},
    "aof": {"save": "3600 1", "appendonly": "yes"},
}
"""The directives for each kind of persistence."""
REPLY_SECONDS: Final = 0.5
"""The longest wait of a client for an answer."""
STOP_SECONDS: Final = 60.0
REPEAT_SECONDS: Final = 1.0
CALL_SECONDS: Final = 1.5
"""A replica calls its master within this time after all processes run and all links work."""
BACKUP: Final = "backup"


class OperatedSet:
    """The servers of one kind for a routine, in this order: masters, replicas, Sentinels."""

    def __init__(self, kind: Kind, routine: Routine) -> None:
        shape, self._timeout_ms = routine.shape, routine.scenario.timeout_ms
        self._group: ClusterFixture | SentinelGroup
        if routine.scenario.sentinels:
            self._group = SentinelGroup(
                sentinels=[kind] * routine.scenario.sentinels,
                nodes=[kind] * shape.nodes,
                sentinel_lines=[f"down-after-milliseconds {NAME} {self._timeout_ms}"],
            )
            self._processes: list[Server] = [*self._group.nodes, *self._group.sentinels]
        else:
            self._group = ClusterFixture(shape.masters, shape.replicas_each, kind, cluster_allow_replica_migration="no")
            self._processes = list(self._group.nodes)
        for server, persistence in zip(self._group.nodes, routine.persistence, strict=True):
            server.directives |= DIRECTIVES[persistence]
            server.keeps_conf = True
        self._shards = [self._group.nodes[index :: shape.masters] for index in range(shape.masters)]
        self._tags = [keys_in(first, last)[0] for first, last in slot_ranges(shape.masters)]
        self._ended: dict[Server, float] = {}
        self._written: dict[bytes, float] = {}
        """The time of each acknowledged key."""
        self._empty_since = math.inf
        """The time at which the first master under Sentinels came back empty."""
        self._repaired = 0.0
        """The last time at which a process was started, or a link was repaired."""
        self.absences: list[float] = []
        """The times for which the first masters were away."""

    def __enter__(self) -> Self:
        self._group.__enter__()
        if isinstance(self._group, ClusterFixture):  # With a long timeout, Redis needs long to form a cluster.
            _send(f"CONFIG SET cluster-node-timeout {self._timeout_ms}", "CONFIG REWRITE")(self._processes)
        return self

    def __exit__(self, *_exception: object) -> None:
        for process in self._processes:
            if process.running:
                process.kill9()
        self._group.__exit__(None, None, None)

    def write(self, number: int) -> None:
        """Write a key to each shard, as through a proxy: to the first server that takes itself for a master."""
        for tag, shard in zip(self._tags, self._shards, strict=True):
            key = f"{{{tag}}}{number}".encode()
            for server in shard:
                with contextlib.suppress(OSError, ReplyError), server.raw(timeout=REPLY_SECONDS) as connection:
                    connection.call("SET", key, "")
                    self._written[key] = time.monotonic()
                    break

    def perform(self, step: Step) -> None:
        """Take a step, and return when it is done."""
        processes, began = [self._processes[index] for index in step.nodes], time.monotonic()
        STEPS[step.kind](processes)
        if step.kind in ("start", "link-up"):
            self._repaired = time.monotonic()
        for process in processes:
            if not process.running:
                self._ended.setdefault(process, time.monotonic())
            elif process in self._ended and any(process is shard[0] for shard in self._shards):
                self.absences.append(time.monotonic() - self._ended.pop(process))
                if isinstance(self._group, SentinelGroup) and "db0" not in process.info("keyspace"):
                    self._empty_since = began

    def acknowledged(self) -> set[bytes]:
        """Return the acknowledged keys, except those that an empty master has accepted before a replica called it."""
        until = min(self._repaired + CALL_SECONDS, self._empty_since + YOUNG_MS / 1000)
        return {key for key, written in self._written.items() if not self._empty_since <= written <= until}

    def settle(self, seconds: float) -> bool:
        """Wait until each shard has one master that serves, with all replicas connected. Return False if it has not."""
        try:
            eventually(self._is_settled, seconds, ignore=NOT_YET)
        except AssertionError:
            return False
        return True

    def _is_settled(self) -> bool:
        for shard in self._shards:
            states = sorted(server.info("replication").get("master_link_status", "master") for server in shard)
            if states != ["master"] + ["up"] * (len(shard) - 1):
                return False
        group = self._group
        if isinstance(group, SentinelGroup):
            is_healthy = all(sentinel.masters()[NAME]["flags"] == "master" for sentinel in group.sentinels)
            return is_healthy and group.role(group.current_master()) == "master"
        return all(server.cluster_info()["cluster_state"] == "ok" for server in group.nodes)

    def keys(self) -> set[bytes]:
        """Return the keys of all masters."""
        found: set[bytes] = set()
        for server in self._group.nodes:
            with contextlib.suppress(OSError, ReplyError):
                if server.call("ROLE")[0] == b"master":
                    found.update(server.call("KEYS", "*"))
        return found

    def logs(self, lines: int = 25) -> str:
        """Return the end of each log."""
        return "\n".join(
            "\n".join([f"----- {number}: {process}", *process.log_text().splitlines()[-lines:]])
            for number, process in enumerate(self._processes)
        )


# Steps ---------------------------------------------------------------------------------------------------------------


def _start(processes: Sequence[Server]) -> None:
    for process in processes:
        process.start(wait=False)
    for process in processes:
        process.wait_ready()


def _kill(processes: Sequence[Server]) -> None:
    for process in processes:
        process.signal(signal.SIGKILL)
    for process in processes:
        process.wait_exit()


def _stop(options: Sequence[str] | None, processes: Sequence[Server]) -> None:
    """Send SHUTDOWN with these options, or SIGTERM. Repeat it for a server that refuses, as during its first AOF."""

    told: dict[Server, float] = {}

    def have_ended() -> bool:
        running = [process for process in processes if process.running]
        for process in running:
            if time.monotonic() < told.get(process, 0) + REPEAT_SECONDS:
                continue
            told[process] = time.monotonic()
            if options is None:
                process.signal(signal.SIGTERM)
            else:
                with contextlib.suppress(OSError), process.raw() as connection:
                    connection.send("SHUTDOWN", *options)
        return not running

    eventually(have_ended, STOP_SECONDS, message=f"{processes} to end")


def _send(*commands: str) -> Callable[[Sequence[Server]], None]:
    def send(servers: Sequence[Server]) -> None:
        for server in servers:
            for command in commands:
                eventually(functools.partial(_accepts, server, command), ignore=(ReplyError,))

    return send


def _accepts(server: Server, command: str) -> bool:
    """Send a command. Raises ReplyError, for example while the server loads a snapshot."""
    server.call(*command.split(" "))
    return True


def _copy_data(servers: Sequence[Server]) -> None:
    _send("SAVE")(servers)
    for server in servers:
        shutil.copy(server.directory / "dump.rdb", server.directory / BACKUP)


def _put_data_back(servers: Sequence[Server]) -> None:
    """Make the backup the snapshot, and the whole append-only file."""
    for server in servers:
        shutil.copy(server.directory / BACKUP, server.directory / "dump.rdb")
        directory = server.directory / "appendonlydir"
        if directory.exists():
            shutil.rmtree(directory)
            directory.mkdir()
            shutil.copy(server.directory / BACKUP, directory / "appendonly.aof.1.base.rdb")
            (directory / "appendonly.aof.manifest").write_text("file appendonly.aof.1.base.rdb seq 1 type b\n")


STEPS: Final[dict[str, Callable[[Sequence[Server]], None]]] = {
    "start": _start,
    "kill-all": _kill,
    "sigterm": functools.partial(_stop, None),
    "shutdown": functools.partial(_stop, ()),
    "shutdown-save": functools.partial(_stop, ("SAVE",)),
    "shutdown-nosave": functools.partial(_stop, ("NOSAVE",)),
    "shutdown-now": functools.partial(_stop, ("NOW",)),
    "save": _send("SAVE"),
    "flush": _send("FLUSHALL"),
    "copy-data": _copy_data,
    "put-data-back": _put_data_back,
    "link-down": _send("CONFIG SET masterauth wrong", "CONFIG REWRITE", "CLIENT KILL TYPE master"),
    "link-up": _send("CONFIG SET masterauth ", "CONFIG REWRITE"),
}
