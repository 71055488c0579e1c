"""Real processes that take the steps of deployments.py, and a record of the keys that they erase. Units: seconds."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from checks.routines.clients import COPY_HOST, Clients, hash_tag
from checks.routines.deployments import STOP_TIMEOUT_MS, stops_race
from checks.routines.discards import Discards, keys_in, report_of_info, reported_keys
from checks.routines.operated_set import STEPS, OperatedSet
from checks.routines.outcome import Outcome
from checks.routines.steps import Routine, Shape, Step
from tests.support.clusters import NOT_YET, ClusterFixture, slot_ranges
from tests.support.processes import BUILD_VARIABLE
from tests.support.sentinels import NAME
from tests.support.servers import REPOSITORY, Kind, Server, make_server
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import RawConnection, ReplyError

PAUSE_SECONDS: Final = 0.25
DURABLE_PAUSE_SECONDS: Final = 0.05
"""The pauses between two writes, which cause much of a routine's CPU time."""
BALLAST_KEYS: Final = 300
"""A slow snapshot has this many more keys, so that the clients' further writes add little to its duration."""
_ENDS_WITH_EFFECT: Final = ("start", "kill", "stop-with-timeout")
"""The steps that take effect at their end. To take as long as in another set, they wait first."""


def deploy(kind: Kind, routine: Routine, durations: Sequence[float] = ()) -> Outcome:
    """Perform a routine on a new set. With the ``durations`` of another set, it keeps that set's timetable."""
    with contextlib.ExitStack() as stack:
        return DeployedSet(stack, kind, routine).perform(durations)


class _FirstShardCluster(ClusterFixture):
    """A cluster whose replicas all follow the first master."""

    def __init__(self, shape: Shape, kind: Kind) -> None:
        super().__init__(shape.nodes, 0, kind, cluster_migration_barrier=shape.nodes)  # No replica leaves its shard.
        self.masters = shape.masters

    def form(self, timeout: float = PATIENCE) -> None:
        for index, (first, last) in enumerate(slot_ranges(self.masters)):
            self.nodes[index].call("CLUSTER", "ADDSLOTSRANGE", first, last)
        for index, node in enumerate(self.nodes):
            node.call("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
        for node, other in itertools.combinations(self.nodes, 2):
            node.call("CLUSTER", "MEET", "127.0.0.1", other.port)
        self.wait_all_known(timeout)
        for node in self.nodes[self.masters :]:
            node.call("CLUSTER", "REPLICATE", self.node_id(self.nodes[0]))
        self.wait_ok(timeout)
        self.wait_in_sync(timeout)


class DeployedSet(OperatedSet):
    """A set with a supervisor that kills slow servers, and a spare machine for a copy of a directory."""

    health_seconds = 75.0
    look_seconds = 0.5
    log_lines = 400

    def __init__(self, stack: contextlib.ExitStack, kind: Kind, routine: Routine) -> None:
        self._stack = stack
        self._stop_timers: dict[Server, threading.Timer] = {}
        self._copy: Server | None = None
        self._saved: dict[Server, set[bytes]] = {}
        """For each watched server that is stopping, the keys in its files before SIGTERM."""
        self._signals = contextlib.ExitStack()
        """The pause of the clients during stops that follow each other without a gap."""
        super().__init__(stack, kind, routine)
        stack.callback(self._cancel_stop_timers)
        self._discards = Discards(self._clients.writes)
        self._watch(self._servers)
        self._last_step_ended = time.monotonic()

    def _cluster(self, kind: Kind) -> ClusterFixture:
        return _FirstShardCluster(self._routine.shape, kind)

    def _configure(self, server: Server, persistence: str) -> None:
        super()._configure(server, persistence)
        server.keeps_conf = not self._routine.has_fixed_replicaof
        server.directives["protected-mode"] = "no"  # It would refuse COPY_HOST.
        if self._routine.shares_directory:
            self._directories[server] = self._directories[self._servers[0]]
            server.directives["dir"] = str(self._directories[server])
            if server.cluster:
                server.directives["cluster-config-file"] = f"nodes-{server.port}.conf"
                server.directives["dbfilename"] = f"dump-{server.port}.rdb"  # Hashslot refuses to share it.

    def _start_clients(self) -> Clients:
        routine = self._routine
        if routine.is_durable and self._servers[0].kind == "ours":
            self._send(self._servers[:1], ("CONFIG", "SET", "durable-writes", "yes"))
            eventually(lambda: all(node.cluster_info().get("durable_state") == "ok" for node in self._servers))
        shards = range(routine.shape.masters if routine.shares_directory else 1)
        pause_seconds = DURABLE_PAUSE_SECONDS if routine.is_durable else PAUSE_SECONDS
        return Clients(routine, self._candidates, [(shard, "") for shard in shards], pause_seconds)

    def perform(self, durations: Sequence[float]) -> Outcome:
        """Take all steps, and find out what has become of the lost writes."""
        outcome = super().perform(durations)
        self._clients.stop()
        if outcome.problem and all(server.running for server in self._servers):
            with contextlib.suppress(*NOT_YET):  # Without a master, a write counts as lost only if no server has it.
                found = {key for server in self._servers for key in self._call(server, "KEYS", "*")}
                outcome = attrs.evolve(outcome, lost=[write for write in outcome.writes if write.key not in found])
        if not outcome.lost or self._servers[0].kind != "ours":
            return outcome
        self._note_keys()
        lost = frozenset(write.key for write in outcome.lost)
        reported = reported_keys(lost, self._directories.values(), self._report)
        return attrs.evolve(outcome, discarded=lost & self._discards.keys, reported=reported)

    def _take(self, step: Step, least_seconds: float) -> float:
        """Take a step, and return the time since the end of the previous one, so that the durations omit no delay.

        While servers are stopping, the next step does not wait for a client's write, which such a server can block.
        """
        processes = [self._numbered[index] for index in step.nodes]
        earliest_end = self._last_step_ended + least_seconds
        is_race = stops_race(self._routine, self._clients.step)
        if is_race and not self._stop_timers:
            self._signals.enter_context(self._clients.paused())
        if step.kind in _ENDS_WITH_EFFECT:
            _sleep_until(earliest_end)
            (self._watch if step.kind == "start" else partial(self._note_stop, step.kind))(processes)
        if step.kind == "wait":
            time.sleep(step.duration_ms / 1000)
        elif step.kind == "slow-down-saves":
            self._slow_down_saves(processes, step.duration_ms)
        else:
            DEPLOYMENT_STEPS[step.kind](self, processes)
        _sleep_until(earliest_end)
        began, self._last_step_ended = self._last_step_ended, time.monotonic()
        if not is_race:
            self._signals.close()
        if not self._stop_timers:
            self._clients.finish_round()
        return self._last_step_ended - began

    # The supervisor ---------------------------------------------------------------------------------------------------

    def _stop_with_timeout(self, processes: Sequence[Server]) -> None:
        """Send SIGTERM now, and SIGKILL after the stop timeout."""
        for process in processes:
            process.signal(signal.SIGTERM)
            self._stop_timers[process] = threading.Timer(STOP_TIMEOUT_MS / 1000, process.signal, [signal.SIGKILL])
            self._stop_timers[process].start()

    def _await_exit(self, _processes: Sequence[Server]) -> None:
        eventually(lambda: not any(process.running for process in self._stop_timers), message="the servers to exit")
        self._cancel_stop_timers()
        while self._saved:
            server, before = self._saved.popitem()
            index, after = self._servers.index(server), self._keys_in_files(server)
            self._discards.look_after_exit(index, before, after, is_orderly=server.returncode == 0)

    def _cancel_stop_timers(self) -> None:
        while self._stop_timers:
            self._stop_timers.popitem()[1].cancel()

    def _slow_down_saves(self, servers: Sequence[Server], duration_ms: int) -> None:
        """Let a snapshot take this long, as that of a large data set does."""
        master, tag = eventually(self._masters, ignore=NOT_YET)[0], hash_tag(self._routine, 0)
        self._send([master], ("MSET", *(word for key in range(BALLAST_KEYS) for word in (f"{{{tag}}}b{key}", ""))))
        delay_us = duration_ms * 1000 // self._call(master, "DBSIZE")
        self._send(servers, ("CONFIG", "SET", "rdb-key-save-delay", delay_us))

    def _fail_over(self, sentinels: Sequence[Server]) -> None:
        self._send(sentinels, ("SENTINEL", "FAILOVER", NAME))

    # Runbooks ---------------------------------------------------------------------------------------------------------

    def _launch(self, servers: Sequence[Server]) -> None:
        for server in servers:
            server.start(wait=False)

    def _kill_at_once(self, servers: Sequence[Server]) -> None:
        """Kill servers without asking any server first, because some may be starting or suspended."""
        for server in servers:
            self._discards.forget(self._servers.index(server))
        self._kill(servers)

    def _send_signal(self, servers: Sequence[Server], number: signal.Signals) -> None:
        for server in servers:
            server.signal(number)

    def _try_to_flush(self, servers: Sequence[Server]) -> None:
        """Send FLUSHALL to servers that should be replicas, which refuse it. Otherwise the keys count as lost."""
        for server in servers:
            self._discards.forget(self._servers.index(server))
            with contextlib.suppress(ReplyError):
                self._call(server, "FLUSHALL")

    # Copies of a directory --------------------------------------------------------------------------------------------

    def _copy_directory(self, servers: Sequence[Server]) -> None:
        (server,) = servers
        self._await_propagation(servers)
        shutil.rmtree(_copy_of(server), ignore_errors=True)
        with contextlib.suppress(shutil.Error):  # A temporary file has vanished, and all others were copied.
            shutil.copytree(self._directories[server], _copy_of(server))

    def _declare_restore(self, servers: Sequence[Server]) -> None:
        """Write what ``restore --offline`` writes. redis-server ignores the file."""
        (_copy_of(servers[0]) / "nodes.conf.files").write_text("restore\n")

    def _use_copy(self, servers: Sequence[Server]) -> None:
        (server,) = servers
        shutil.rmtree(self._directories[server])
        _copy_of(server).rename(self._directories[server])

    def _start_copy(self, servers: Sequence[Server]) -> None:
        """Start a server on the copy, at COPY_HOST. It may refuse to run."""
        (server,) = servers
        copy = self._copy = make_server(server.kind)
        self._stack.callback(copy.close)
        self._processes.append(copy)
        copy.directives = server.directives | {
            "port": server.port,
            "bind": COPY_HOST,
            "bind-source-addr": COPY_HOST,
            "dir": str(_copy_of(server)),
            "cluster-node-timeout": self._routine.scenario.timeout_ms,
        }
        copy.start(wait=False)

        def answers() -> bool:
            with RawConnection(server.port, COPY_HOST) as connection:
                return bool(connection.ask("PING"))

        eventually(lambda: not copy.running or answers(), message="the server on the copy")

    def _kill_copy(self, _servers: Sequence[Server]) -> None:
        assert self._copy is not None
        self._kill([self._copy])

    # What becomes of lost writes --------------------------------------------------------------------------------------

    def _keys_in_files(self, server: Server) -> set[bytes]:
        is_snapshot = self._routine.persistence[self._servers.index(server)] == "rdb"
        return keys_in([self._directories[server] / ("dump.rdb" if is_snapshot else "appendonlydir")])

    def _watch(self, starting: Sequence[Server]) -> None:
        """Watch those of these servers that belong to the first shard and have persistence."""
        for index, (server, persistence) in enumerate(zip(self._servers, self._routine.persistence, strict=True)):
            if server in starting and server in self._shards[0] and persistence != "none" and server.kind == "ours":
                self._discards.watch(index, self._keys_in_files(server))

    def _note_keys(self) -> None:
        """Look at the keys of the watched servers. One that is stopping may not answer, and is judged by its files."""
        for index in self._discards.watched:
            if (server := self._servers[index]) not in self._saved:
                with contextlib.suppress(*NOT_YET):  # It is loading, and is asked again later.
                    self._discards.look(index, partial(self._keys, server, 0))

    def _note_stop(self, kind: str, stopping: Sequence[Server]) -> None:
        """Look at the keys before a stop. In a shared directory, the files do not show what one server has kept."""
        self._note_keys()
        for index in self._discards.watched:
            if (server := self._servers[index]) in stopping:
                if kind == "kill" or self._routine.shares_directory:
                    self._discards.forget(index)
                else:
                    self._saved[server] = self._keys_in_files(server)

    def _report(self) -> str:
        """Return the output of ``doctor``. It needs a cluster, so elsewhere return the alarms and warnings of INFO."""
        running = [server for server in self._servers if server.running]
        if self._routine.scenario.is_cluster:
            cli = Path(os.environ.get(BUILD_VARIABLE, REPOSITORY)) / "tools" / "redis_cluster_cli.py"
            command = [sys.executable, str(cli), "doctor", running[0].address]
            return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False).stdout
        return " ".join(report_of_info(self._call(server, "INFO", "persistence").decode()) for server in running)


def _copy_of(server: Server) -> Path:
    return server.directory / "copy"


def _sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


DEPLOYMENT_STEPS: Final[Mapping[str, Callable[[DeployedSet, Sequence[Server]], None]]] = {
    **STEPS,
    "stop-with-timeout": DeployedSet._stop_with_timeout,
    "await-exit": DeployedSet._await_exit,
    "sentinel-failover": DeployedSet._fail_over,
    "copy-directory": DeployedSet._copy_directory,
    "declare-restore": DeployedSet._declare_restore,
    "use-copy": DeployedSet._use_copy,
    "start-copy": DeployedSet._start_copy,
    "kill-copy": DeployedSet._kill_copy,
    "launch": DeployedSet._launch,
    "kill-at-once": DeployedSet._kill_at_once,
    "suspend": partial(DeployedSet._send_signal, number=signal.SIGSTOP),
    "resume": partial(DeployedSet._send_signal, number=signal.SIGCONT),
    "fill-links": DeployedSet._fill_links,
    "try-to-flush": DeployedSet._try_to_flush,
}
