"""Real processes that take the steps of a routine: a cluster, or servers with or without Sentinels. Units: seconds."""

from __future__ import annotations

import contextlib
import math
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from checks.routines.clients import LOGIN, Clients, hash_tag
from checks.routines.outcome import MasterStop, Outcome, Start
from checks.routines.steps import CRASH_KINDS, POWER_CUT, STANDALONE_TIMEOUT_MS, STOPS, Routine, Step
from tests.support.clusters import NOT_YET, ClusterFixture
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import Kind, OurNode, Server, parse_info
from tests.support.waiting import Timeout, eventually
from tests.support.wire import Argument, ReplyError

PERSISTENCE: Final = {
    "none": {"save": '""'},
    "rdb": {"save": "3600 1"},
    "aof": {"save": "3600 1", "appendonly": "yes"},
    "synced-aof": {"save": "3600 1", "appendonly": "yes", "appendfsync": "always"},
}
"""The directives for each kind of persistence."""
OPERATOR: Final = ("operator", "secret")
PEER: Final = ("peer", "secret")
"""The named user for replicas and Sentinels, which begin as the default user."""
HEALTHY_SECONDS: Final = 3.0
"""After a task, a set must stay healthy for this long, because a role change can follow the first sync."""
ELECTION_SECONDS: Final = 45.0
"""An operator waits this much longer than the timeout for a promotion, and then continues without it."""
CRASH_SECONDS: Final = 0.3
"""The time for which clients write without pauses before a crash."""
LINK_MEGABYTES: Final = 12
"""More than the socket buffers of a replication link hold."""
MANUAL_FAILOVER_SECONDS: Final = 6.0
REPEAT_SECONDS: Final = 1.0
TORN_BYTES: Final = 7


def perform(kind: Kind, routine: Routine, durations: Sequence[float] = ()) -> Outcome:
    """Perform a routine on a new set. With the ``durations`` of another set, no step takes less time than there."""
    with contextlib.ExitStack() as stack:
        return OperatedSet(stack, kind, routine).perform(durations)


class OperatedSet:
    """The processes of a routine, in this order: masters, replicas, Sentinels. ``stack`` ends them."""

    health_seconds = 120.0
    """The time after which a set that is not healthy has failed to recover."""
    look_seconds = 0.2
    log_lines = 40

    def __init__(self, stack: contextlib.ExitStack, kind: Kind, routine: Routine) -> None:
        scenario, self._routine = routine.scenario, routine
        group: ClusterFixture | SentinelGroup
        if scenario.is_cluster:
            group = self._cluster(kind)
        else:
            group = SentinelGroup(
                sentinels=[kind] * scenario.sentinels,
                nodes=[kind] * routine.shape.nodes,
                quorum=scenario.sentinels // 2 + 1,
                sentinel_lines=[f"down-after-milliseconds {NAME} {scenario.timeout_ms}"],
                sentinel_directives={"failover-behavior": routine.failover_behavior} if kind == "ours" else {},
            )
        self._servers = group.nodes
        self._sentinels = group.sentinels if isinstance(group, SentinelGroup) else []
        self._processes: list[Server] = [*self._servers, *self._sentinels]
        self._numbered = list(self._processes)
        """The processes as the steps number them, by the roles that the operator has last looked up."""
        self._shards = [[self._servers[index] for index in shard] for shard in routine.shape.shards()]
        self._directories = {server: server.directory / "data" for server in self._servers}
        for server, persistence in zip(self._servers, routine.persistence, strict=True):
            self._configure(server, persistence)
        stack.enter_context(group)
        stack.callback(lambda: self._kill([process for process in self._processes if process.running]))
        if scenario.is_cluster:  # With a long timeout, Redis needs long to form a cluster.
            self._send(self._servers, ("CONFIG", "SET", "cluster-node-timeout", scenario.timeout_ms), REWRITE)
        self._peer_password = ""
        self._deleted: set[bytes] = set()
        """The keys that the operator has deleted, and has not restored."""
        self._backed_up: set[bytes] = set()
        self._given_up: set[bytes] = set()
        """The keys written between an accident and the restore, which the operator is prepared to lose."""
        self._synced: dict[Path, bytes] = {}
        """What a power cut leaves of a master's incr files, and of its record of them."""
        self._starts: list[Start] = []
        self._master_stops: list[MasterStop] = []
        self._clients: Clients = self._start_clients()
        stack.callback(self._clients.stop)

    def _cluster(self, kind: Kind) -> ClusterFixture:
        shape = self._routine.shape
        return ClusterFixture(shape.masters, shape.replicas_each, kind, cluster_allow_replica_migration="no")

    def _start_clients(self) -> Clients:
        """Start a client for each shard, and those of ``Routine.waits``."""
        routine = self._routine
        clients = [(shard, "BLPOP") for shard in range(routine.shape.masters)]
        return Clients(routine, self._candidates, clients + [(routine.shard, command) for command in routine.waits])

    def _configure(self, server: Server, persistence: str) -> None:
        self._directories[server].mkdir()
        server.keeps_conf = True
        server.directives |= PERSISTENCE[persistence]
        server.directives |= {
            "dir": str(self._directories[server]),
            "enable-protected-configs": "local",
            "user": [f"{name} on >{password} ~* &* +@all" for name, password in (OPERATOR, PEER, LOGIN)],
        }
        if server.kind == "ours":
            server.directives["failover-behavior"] = self._routine.failover_behavior

    def perform(self, durations: Sequence[float]) -> Outcome:
        """Take all steps, wait until the set is healthy, and read its keys."""
        taken: list[float] = []
        problem, found = "", None
        try:
            for number, step in enumerate(self._routine.steps):
                self._clients.step = number
                taken.append(self._take(step, durations[number] if number < len(durations) else 0))
            self._await_health((), HEALTHY_SECONDS)
            self._clients.stop()
            found = eventually(self._read_keys, self.health_seconds, ignore=NOT_YET)[0]
        except (*NOT_YET, subprocess.TimeoutExpired) as error:
            place = f"step {len(taken)} has failed" if len(taken) < len(self._routine.steps) else "at the end"
            problem = f"{place}: {str(error).splitlines()[0]}"
        kept = (each for each in self._clients.writes if each.key not in self._given_up)
        writes = [each._replace(is_deleted=each.key in self._deleted) for each in kept]
        lost = [] if found is None else [each for each in writes if (each.key in found) == each.is_deleted]
        refusals = self._clients.refusals
        return Outcome(writes, lost, problem, refusals, self._starts, self._master_stops, taken, self._logs())

    def _take(self, step: Step, least_seconds: float) -> float:
        """Take a step, and return its duration. It ends with a write, so that clients have seen the step's effect."""
        began, processes = time.monotonic(), [self._numbered[index] for index in step.nodes]
        is_stop = step.kind in (*STOPS, *CRASH_KINDS, POWER_CUT)
        if is_stop or step.kind == "start":  # Waiting first keeps a server away for as long as in the slower set.
            time.sleep(least_seconds)
        if is_stop:
            self._note_masters(processes)
        if step.kind == "wait":
            time.sleep(step.duration_ms / 1000)
        else:
            STEPS[step.kind](self, processes)
        seconds = time.monotonic() - began
        time.sleep(max(0, least_seconds - seconds))
        self._clients.finish_round()
        return seconds

    # What clients and the operator see --------------------------------------------------------------------------------

    def _call(self, process: Server, *command: Argument) -> Any:
        with process.raw() as connection:
            if process in self._servers:
                connection.call("AUTH", *OPERATOR)
            return connection.call(*command)

    def _info(self, server: Server) -> dict[str, str]:
        return parse_info(self._call(server, "INFO", "replication", "persistence"))

    def _named_masters(self) -> Counter[int]:
        """Count the ports that the running Sentinels name."""
        ports = Counter[int]()
        for sentinel in self._sentinels:
            with contextlib.suppress(OSError, ReplyError):
                ports[sentinel.master_port()] += 1
        return ports

    def _candidates(self, shard: int) -> list[tuple[int, int]]:
        servers = [(self._servers.index(server), server.port) for server in self._shards[shard]]
        if not self._sentinels:
            return servers
        named = [port for port, _ in self._named_masters().most_common(1)]
        return [(index, port) for index, port in servers if port in named]

    def _masters(self) -> list[Server]:
        """Return the master of each shard. Raises AssertionError unless the set is healthy."""
        masters = []
        for shard in self._shards:
            states = [self._info(server).get("master_link_status", "master") for server in shard]
            assert sorted(states) == ["master"] + ["up"] * (len(shard) - 1), f"the links of a shard are {states}"
            masters.append(shard[states.index("master")])
        for sentinel in self._sentinels:
            seen = sentinel.masters()[NAME]
            assert (seen["flags"], int(seen["port"])) == ("master", masters[0].port), f"{sentinel} sees {seen['flags']}"
        for server in self._servers if self._routine.scenario.is_cluster else ():
            assert b"cluster_state:ok" in self._call(server, "CLUSTER", "INFO"), f"{server} is down"
        return masters

    def _note_masters(self, stopping: Sequence[Server]) -> None:
        for number, shard in enumerate(self._shards):
            for server in shard:
                if server in stopping and self._info(server)["role"] == "master":
                    self._master_stops.append(MasterStop(self._clients.step, number, self._servers.index(server)))

    def _look_up_roles(self, _servers: Sequence[Server]) -> None:
        for number, master in enumerate(eventually(self._masters, ignore=NOT_YET)):
            other = self._numbered.index(master)
            self._numbered[number], self._numbered[other] = master, self._numbered[number]

    def _read_keys(self) -> tuple[set[bytes]]:
        return ({key for shard, master in enumerate(self._masters()) for key in self._keys(master, shard)},)

    def _keys(self, server: Server, shard: int) -> set[bytes]:
        """Return a server's keys of one shard. After loading another shard's snapshot, it also has others."""
        return set(self._call(server, "KEYS", b"{%d}*" % hash_tag(self._routine, shard)))

    def _logs(self) -> str:
        return "\n".join(
            "\n".join([f"----- {number}: {process}", *process.log_text().splitlines()[-self.log_lines :]])
            for number, process in enumerate(self._processes)
        )

    # Steps that wait --------------------------------------------------------------------------------------------------

    def _await_health(self, _servers: Sequence[Server], seconds: float = 0) -> None:
        """Wait until each shard has had one master for some time, with all replicas connected."""
        since = math.inf

        def has_stayed_healthy() -> bool:
            nonlocal since
            began, since = min(since, time.monotonic()), math.inf
            self._masters()
            since = began
            return time.monotonic() >= since + seconds

        limit, interval = self.health_seconds, self.look_seconds
        eventually(has_stayed_healthy, limit, interval=interval, ignore=NOT_YET, message="a healthy set")

    def _await_promotion(self, masters: Sequence[Server]) -> None:
        """Wait until another server of the shard is its master, and the Sentinels name it."""
        (old,) = masters
        others = [server for shard in self._shards if old in shard for server in shard if server is not old]

        def is_promoted(server: Server) -> bool:
            return self._info(server)["role"] == "master" and set(self._named_masters()) <= {server.port}

        seconds = self._routine.scenario.timeout_ms / 1000 + ELECTION_SECONDS
        with contextlib.suppress(Timeout):
            eventually(lambda: any(map(is_promoted, others)), seconds, interval=self.look_seconds, ignore=NOT_YET)

    def _make_master(self, servers: Sequence[Server]) -> None:
        """Repeat a manual failover until the server is a master."""
        (server,) = servers

        def is_master() -> bool:
            return self._info(server)["role"] == "master"

        def fail_over() -> bool:
            self._call(server, "CLUSTER", "FAILOVER")
            return eventually(is_master, MANUAL_FAILOVER_SECONDS, interval=self.look_seconds)

        eventually(lambda: is_master() or fail_over(), ELECTION_SECONDS, ignore=(*NOT_YET, Timeout))

    def _await_files(self, servers: Sequence[Server]) -> None:
        def is_done(server: Server) -> bool:
            info = self._info(server)
            return info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"

        eventually(lambda: all(map(is_done, servers)), ignore=NOT_YET, message="the end of the AOF rewrite")

    def _await_propagation(self, processes: Sequence[Server]) -> None:
        """Wait until the writes of these processes' shards have reached the connected replicas and the AOFs."""
        servers = [server for shard in self._shards if set(shard) & set(processes) for server in shard]
        infos = {server.port: self._info(server) for server in servers if server.running}
        offsets = {str(port): int(info["master_repl_offset"]) for port, info in infos.items()}

        def has_all(server: Server) -> bool:
            info = self._info(server)
            is_behind = int(info["master_repl_offset"]) < offsets.get(info.get("master_port", ""), 0)
            return info.get("aof_buffer_length", "0") == "0" and not (is_behind and info["master_link_status"] == "up")

        eventually(lambda: all(has_all(server) for server in servers if server.running), ignore=NOT_YET)

    # Stops and starts -------------------------------------------------------------------------------------------------

    def _start(self, processes: Sequence[Server]) -> None:
        launched = time.monotonic()
        for process in processes:
            process.start(wait=False)
        for process in processes:
            process.wait_ready()
            if process in self._servers:
                eventually(lambda: self._info(process)["loading"] == "0", ignore=NOT_YET)  # noqa: B023
            self._starts.append(Start(self._clients.step, self._processes.index(process), launched, time.monotonic()))

    def _change_program(self, servers: Sequence[Server], *, to_redis: bool) -> None:
        """Choose the program of a stopped server's next start. The set of redis-server keeps its own."""
        (server,) = servers
        if isinstance(server, OurNode):
            server.program = ["redis-server"] if to_redis else OurNode.program
            conf, own = server.write_conf(), f"failover-behavior {self._routine.failover_behavior}\n"
            conf.write_text(conf.read_text().replace(own, "") + ("" if to_redis else own))

    def _kill(self, processes: Sequence[Server]) -> None:
        for process in processes:
            process.signal(signal.SIGKILL)
        for process in processes:
            process.wait_exit()

    def _stop(self, processes: Sequence[Server], options: Sequence[str] | None) -> None:
        """Send SHUTDOWN with these options, or SIGTERM. Repeat it if a server refuses, as during its first AOF."""
        told: dict[Server, float] = {}

        def have_ended() -> bool:
            for process in processes:
                if process.running and time.monotonic() >= told.get(process, 0) + REPEAT_SECONDS:
                    told[process] = time.monotonic()
                    self._tell_to_stop(process, options)
            return not any(process.running for process in processes)

        eventually(have_ended, message=f"{processes} to end")

    def _tell_to_stop(self, process: Server, options: Sequence[str] | None) -> None:
        if options is None:
            process.signal(signal.SIGTERM)
            return
        with contextlib.suppress(OSError), process.raw() as connection:
            connection.ask("AUTH", *OPERATOR)
            connection.send("SHUTDOWN", *options)

    def _stop_abruptly(self, processes: Sequence[Server], options: Sequence[str] | None) -> None:
        """Send SHUTDOWN with these options, or SIGKILL, at a moment when chance cannot lose the last writes."""
        with self._clients.paused():
            self._await_propagation(processes)
            if options:
                self._stop(processes, options)
            else:
                self._kill(processes)

    def _crash(self, servers: Sequence[Server], *, stalls_replicas: bool = False, megabytes: int = 0) -> None:
        """Kill a master amid writes, which follow ``megabytes`` of others. Earlier steps' writes have propagated."""
        (master,), shard = servers, self._routine.shard
        stalled = [server for server in self._shards[shard] if stalls_replicas and server is not master]
        with self._clients.paused():
            self._await_propagation(servers)
            if master.kind == "real":  # Otherwise it ends the clients' short BLPOP only ten times a second.
                self._call(master, "CONFIG", "SET", "hz", 500)
            for replica in stalled:
                replica.pause()
            self._fill_links(servers, megabytes)
        self._clients.are_hurried = True
        self._clients.finish_round()
        time.sleep(CRASH_SECONDS)
        self._kill(servers)
        self._clients.are_hurried = False
        for replica in stalled:
            replica.resume()

    def _fill_links(self, masters: Sequence[Server], megabytes: int = LINK_MEGABYTES) -> None:
        (master,) = masters
        for _ in range(megabytes):
            self._call(master, "SET", b"{%d}filler" % hash_tag(self._routine, self._routine.shard), bytes(1 << 20))

    # Logins and settings ----------------------------------------------------------------------------------------------

    def _send(self, processes: Sequence[Server], *commands: Sequence[Argument]) -> None:
        """Send commands. Repeat one that is refused, for example while the server loads a snapshot."""
        for process in processes:
            for command in commands:
                eventually(lambda: [self._call(process, *command)], ignore=(ReplyError,), message=str(command))  # noqa: B023

    def _use_login(self, processes: Sequence[Server], user: str, password: str) -> None:
        """Give replicas and Sentinels the login for their masters. An empty user is the default user."""
        self._peer_password = password
        servers = [process for process in processes if process in self._servers]
        self._send(servers, ("CONFIG", "SET", "masteruser", user, "masterauth", password), REWRITE)
        sentinels = [process for process in processes if process not in self._servers]
        self._send(sentinels, ("SENTINEL", "SET", NAME, "auth-user", user, "auth-pass", password))

    def _rotate_password(self, processes: Sequence[Server]) -> None:
        user, password = PEER
        self._send(self._servers, ("ACL", "SETUSER", user, ">rotated"))
        self._use_login(processes, user, "rotated")
        self._send(self._servers, ("ACL", "SETUSER", user, f"<{password}"), REWRITE)

    def _repair_links(self, replicas: Sequence[Server]) -> None:
        self._send(replicas, ("CONFIG", "SET", "masterauth", self._peer_password), REWRITE)

    # Files ------------------------------------------------------------------------------------------------------------

    def _move_directory(self, servers: Sequence[Server]) -> None:
        """Let running servers continue in another directory, as on a new disk."""
        for server in servers:
            directory = self._directories[server] = server.directory / "moved"
            directory.mkdir()
            has_aof = self._info(server)["aof_enabled"] == "1"
            self._send([server], *[("CONFIG", "SET", "appendonly", "no")] * has_aof)
            self._send([server], ("CONFIG", "SET", "dir", str(directory)), ("SAVE",))
            if has_aof:
                self._send([server], ("CONFIG", "SET", "appendonly", "yes"))
                self._await_files([server])
            self._send([server], *[("CLUSTER", "SAVECONFIG")] * self._routine.scenario.is_cluster, REWRITE)

    def _save_elsewhere(self, servers: Sequence[Server]) -> None:
        for server in servers:
            if self._info(server)["aof_enabled"] == "1":  # Hashslot refuses to leave its AOF behind.
                continue
            directory = server.directory / "backup"
            directory.mkdir()
            self._send([server], ("CONFIG", "SET", "dir", str(directory)), ("SAVE",))

    def _keys_written(self) -> set[bytes]:
        return {write.key for write in self._clients.writes if write.shard == self._routine.shard}

    def _flush(self, masters: Sequence[Server]) -> None:
        with self._clients.paused():
            self._send(masters, ("FLUSHALL",))
            self._deleted = self._keys_written()

    def _delete(self, masters: Sequence[Server]) -> None:
        """Delete every other key that the shard has acknowledged."""
        with self._clients.paused():
            keys = sorted(self._keys_written())[::2]
            self._send(masters, ("DEL", *keys))
            self._deleted |= set(keys)

    def _note_synced(self, masters: Sequence[Server]) -> None:
        (master,), patterns = masters, ("appendonlydir/*.incr.aof", "*.files")
        with self._clients.paused():
            self._await_propagation(masters)
            paths = [path for pattern in patterns for path in self._directories[master].glob(pattern)]
            self._synced = {path: path.read_bytes() for path in paths}

    def _cut_power(self, masters: Sequence[Server]) -> None:
        """Kill a master, and undo what it has written since ``note-synced``, but for a torn command."""
        self._stop_abruptly(masters, None)
        for path, content in self._synced.items():
            with path.open("r+b") as file:
                file.write(content)
                file.truncate(min(len(content) + TORN_BYTES * (path.suffix == ".aof"), path.stat().st_size))

    def _lose_data_files(self, servers: Sequence[Server]) -> None:
        for server in servers:
            (self._directories[server] / "dump.rdb").unlink(missing_ok=True)
            shutil.rmtree(self._directories[server] / "appendonlydir", ignore_errors=True)

    def _shorten_validity(self, servers: Sequence[Server]) -> None:
        """Let a replica be too stale for an election after twice the timeout and a second."""
        timeout_ms = self._routine.scenario.timeout_ms or STANDALONE_TIMEOUT_MS
        settings = "cluster-node-timeout", timeout_ms, "cluster-replica-validity-factor", 1
        self._send(servers, ("CONFIG", "SET", *settings, "repl-ping-replica-period", 1), REWRITE)

    def _attach(self, servers: Sequence[Server]) -> None:
        replica, master = servers
        self._send([replica], ("REPLICAOF", "127.0.0.1", master.port))

    def _back_up(self, masters: Sequence[Server]) -> None:
        (master,) = masters
        with self._clients.paused():
            self._await_propagation(masters)
            self._send(masters, ("SAVE",))
            shutil.copytree(self._directories[master], _archive_of(master))
            self._backed_up = self._keys_written()

    def _put_directory_back(self, masters: Sequence[Server]) -> None:
        (master,) = masters
        shutil.rmtree(self._directories[master])
        shutil.copytree(_archive_of(master), self._directories[master])
        self._note_restore()

    def _put_snapshot_back(self, masters: Sequence[Server]) -> None:
        """Make the backup the snapshot, and the whole append-only file."""
        (master,) = masters
        snapshot, aof = _archive_of(master) / "dump.rdb", self._directories[master] / "appendonlydir"
        shutil.copy(snapshot, self._directories[master])
        if aof.exists():
            shutil.rmtree(aof)
            aof.mkdir()
            shutil.copy(snapshot, aof / "appendonly.aof.1.base.rdb")
            (aof / "appendonly.aof.manifest").write_text("file appendonly.aof.1.base.rdb seq 1 type b\n")
        self._note_restore()

    def _note_restore(self) -> None:
        self._given_up = self._keys_written() - self._deleted
        self._deleted -= self._backed_up


def _archive_of(server: Server) -> Path:
    return server.directory / "archive"


def _sending(*commands: Sequence[Argument]) -> Action:
    return lambda operated, processes: operated._send(processes, *commands)


Action = Callable[[OperatedSet, Sequence[Server]], None]
REWRITE: Final = ("CONFIG", "REWRITE")
STEPS: Final[Mapping[str, Action]] = {
    "await-health": OperatedSet._await_health,
    "settle": partial(OperatedSet._await_health, seconds=HEALTHY_SECONDS),
    "look-up-roles": OperatedSet._look_up_roles,
    "make-master": OperatedSet._make_master,
    "await-promotion": OperatedSet._await_promotion,
    "await-files": OperatedSet._await_files,
    "start": OperatedSet._start,
    "crash": OperatedSet._crash,
    "crash-with-busy-replicas": partial(OperatedSet._crash, stalls_replicas=True),
    "crash-with-full-links": partial(OperatedSet._crash, stalls_replicas=True, megabytes=LINK_MEGABYTES),
    "use-redis": partial(OperatedSet._change_program, to_redis=True),
    "use-hashslot": partial(OperatedSet._change_program, to_redis=False),
    "kill": partial(OperatedSet._stop_abruptly, options=None),
    "shutdown-now": partial(OperatedSet._stop_abruptly, options=("NOW",)),
    "shutdown-nosave-now": partial(OperatedSet._stop_abruptly, options=("NOSAVE", "NOW")),
    "sigterm": partial(OperatedSet._stop, options=None),
    "shutdown": partial(OperatedSet._stop, options=()),
    "shutdown-save": partial(OperatedSet._stop, options=("SAVE",)),
    "shutdown-nosave": partial(OperatedSet._stop, options=("NOSAVE",)),
    "cluster-failover": _sending(("CLUSTER", "FAILOVER")),
    "link-down": _sending(("CONFIG", "SET", "masterauth", "wrong"), REWRITE, ("CLIENT", "KILL", "TYPE", "master")),
    "link-up": OperatedSet._repair_links,
    "disable-default": _sending(("ACL", "SETUSER", "default", "off"), REWRITE),
    "use-named-user": partial(OperatedSet._use_login, user=PEER[0], password=PEER[1]),
    "rotate-password": OperatedSet._rotate_password,
    "set-password": _sending(("CONFIG", "SET", "requirepass", "required"), REWRITE),
    "use-password": partial(OperatedSet._use_login, user="", password="required"),
    "aof-on": _sending(("CONFIG", "SET", "appendonly", "yes")),
    "aof-off": _sending(("CONFIG", "SET", "appendonly", "no")),
    "snapshots-on": _sending(("CONFIG", "SET", "save", "3600 1")),
    "persistence-off": _sending(("CONFIG", "SET", "appendonly", "no", "save", "")),
    "fsync-always": _sending(("CONFIG", "SET", "appendfsync", "always")),
    "rewrite-config": _sending(REWRITE),
    "move-directory": OperatedSet._move_directory,
    "save-elsewhere": OperatedSet._save_elsewhere,
    "save": _sending(("SAVE",)),
    "flush": OperatedSet._flush,
    "delete": OperatedSet._delete,
    "note-synced": OperatedSet._note_synced,
    POWER_CUT: OperatedSet._cut_power,
    "lose-data-files": OperatedSet._lose_data_files,
    "shorten-validity": OperatedSet._shorten_validity,
    "pause-clients": lambda operated, _processes: operated._clients.pause(),
    "resume-clients": lambda operated, _processes: operated._clients.resume(),
    "detach": _sending(("REPLICAOF", "NO", "ONE")),
    "experiment": _sending(("FLUSHALL",), ("SET", "experiment", 1)),
    "attach": OperatedSet._attach,
    "back-up": OperatedSet._back_up,
    "put-snapshot-back": OperatedSet._put_snapshot_back,
    "swap-snapshot": OperatedSet._put_snapshot_back,  # The same while the server runs.
    "put-directory-back": OperatedSet._put_directory_back,
}
