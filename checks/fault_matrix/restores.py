"""Restores: an operator stops master ``a``, changes its files, and starts it. Which data does the shard serve then?

One key has the value ``old`` in an older backup, ``saved`` in the last snapshots of ``a`` and its replica ``b``, and
``new`` in their memory and append-only files. In the backup of another server, it is ``foreign``. The outcome is the
value that the shard serves in the end, ``empty``, or ``DOWN``. It has the suffix ``+kept`` if the data that has lost is
in a file that no node overwrites, and ``+alarm`` if the files of ``a`` have lost and its log speaks of a backup
or warns of a refill, in a cluster ``doctor`` too.

:meth:`Case.accepts` states the rules of docs/how-it-works/master-restart.md. It uses nothing of their implementation.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Any, Final, NamedTuple, Protocol

from checks.fault_matrix.world import BareWorld
from cluster.simulation import convergence
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines import topologies
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.script import perform

Files = dict[str, bytes]
"""The content of a node's directory, by relative path."""

KEY: Final = tag_of(0)
PREFIX: Final = "value:"
"""It makes a value easy to find in a file."""
UNDO: Final = "To go back to what it had"
"""The words with which the warning of a refill names the command that applies the old files. The notice of a quiet
safety snapshot begins alike, but is no alarm."""
PAUSE_MS: Final = 1500
"""The time that the operator takes. Only ``failover-behavior hashslot`` replaces a master sooner."""
RECORD_MS: Final = 200
"""The time between the last write and the stop. A master records the length of its AOF ten times a second, and takes a
more recent backup for what a crash has left."""
TIMEOUT_MS: Final = {"in time": 6000, "late": 1000}
"""The node timeout, or ``down-after-milliseconds``, for each kind of start. A late one follows the failover."""

MODES: Final = ("cluster", "sentinel")
PERSISTENCE: Final[dict[str, dict[str, Any]]] = {
    "snapshots": {"save": "3600 1", "appendonly": "no"},
    "aof": {"save": "3600 1", "appendonly": "yes", "appendfsync": "always"},
    "none": {"save": "", "appendonly": "no"},
}
STOPS: Final = {
    "kill": ("a", "kill"),
    "SIGTERM": ("a", "SIGTERM"),
    "NOSAVE": ("a", "NOSAVE"),
    "NOW": ("a", "NOW"),
    "NOSAVE NOW": ("a", "NOSAVE NOW"),
    "SIGTERM loop": ("a others b", "SIGTERM"),
    "NOSAVE loop": ("a others b", "NOSAVE"),
    "replicas first": ("b a others", "SIGTERM"),
}
"""The nodes in the order in which they stop, and the signal or the options of SHUTDOWN."""


class Change(NamedTuple):
    """What the operator does to the files of the stopped nodes."""

    puts_in_place: str = ""
    """The value in the backup that replaces the data files of ``a``."""
    is_whole_directory: bool = False
    removes: tuple[str, ...] = ()
    is_declared: bool = False
    turns_aof_off: bool = False
    clears_replica: bool = False


_AOF: Final = "appendonlydir"
_SNAPSHOT: Final = "dump.rdb"
_DATA: Final = (_AOF, _SNAPSHOT)
CHANGES: Final = {
    "none": Change(),
    "older backup": Change("old"),
    "older backup, declared": Change("old", is_declared=True),
    "same bytes": Change("saved"),  # A copy of the data files from just before the stop.
    "same bytes, declared": Change("saved", is_declared=True),
    "foreign backup": Change("foreign"),
    "whole directory": Change("old", is_whole_directory=True),
    "whole directory, declared": Change("old", is_whole_directory=True, is_declared=True),
    "AOF removed": Change(removes=(_AOF,)),
    "AOF removed and off": Change(removes=(_AOF,), turns_aof_off=True),
    "all data removed": Change(removes=_DATA),
    "replica cleared": Change(clears_replica=True),
    "older backup, replica cleared": Change("old", clears_replica=True),
}


class Deployment(Protocol):
    """Simulated or real servers. ``others`` names the other masters of a cluster."""

    def call(self, name: str, *words: str | bytes) -> None:
        """Send a command to ``a`` or ``b``."""

    def stop(self, name: str, how: str) -> None:
        """End the processes, as a value of STOPS says."""

    def start(self, *, turns_aof_off: bool) -> None:
        """Start all servers that are down."""

    def read(self, name: str) -> Files: ...

    def write(self, name: str, files: Files) -> None:
        """Replace the whole directory of a stopped node. Files that keep their content are not touched."""

    def foreign_backup(self) -> Files:
        """Return the directory of an unrelated server with the same persistence, which has saved ``foreign``."""

    def wait(self, duration_ms: int) -> None: ...

    def await_failover(self) -> None: ...

    def settle(self) -> bytes | None:
        """Wait until ``a`` and ``b`` are in sync, and return the value of the key. Raises AssertionError."""

    def reports(self) -> list[str]:
        """Return the log of ``a`` since its last start, and in a cluster the output of ``doctor``."""


class Case(NamedTuple):
    """One row of the matrix."""

    mode: str
    persistence: str
    stop: str
    change: str
    start: str
    behavior: str = "default"

    def __str__(self) -> str:
        return " | ".join(self[:5]) + {"default": "", "redis": " | as redis", "hashslot": " | hashslot"}[self.behavior]

    @property
    def on_redis(self) -> Case:
        """The case that stands in for this one on Redis, which has neither the directive nor declared restores."""
        return self._replace(change=self.change.removesuffix(", declared"), behavior="default")

    # -- the procedure --------------------------------------------------------------------------------

    def run(self, on_trace: Callable[[str], None] | None = None) -> str:
        """Return the outcome in the simulator."""
        return self.run_on(_Simulated(self, on_trace))

    def run_on(self, servers: Deployment) -> str:
        """Return the outcome on servers that have just been set up."""
        change, (order, how) = CHANGES[self.change], STOPS[self.stop]
        backups = self._write_and_back_up(servers)
        servers.wait(RECORD_MS)
        for name in order.split():
            servers.stop(name, how)
        if self.start == "late":
            servers.await_failover()
        else:
            servers.wait(PAUSE_MS)
        self._change_files(servers, backups.get(change.puts_in_place, {}))
        servers.start(turns_aof_off=change.turns_aof_off)
        try:
            served = (servers.settle() or b"empty").decode().removeprefix(PREFIX)
        except AssertionError:
            return "DOWN"
        if not (loser := self.loser(served)):
            return served
        servers.wait(1200)  # A node takes up to a second to keep its files after a partial resync.
        spare = [data for name in "ab" for data in _without(servers.read(name), _DATA).values()]
        is_kept = any(f"{PREFIX}{loser}".encode() in data for data in spare)
        has_alarm = loser == self.loaded and all("backup" in text or UNDO in text for text in servers.reports())
        return served + "+kept" * is_kept + "+alarm" * has_alarm

    def _write_and_back_up(self, servers: Deployment) -> dict[str, Files]:
        backups = {"foreign": servers.foreign_backup()} if self.change == "foreign backup" else {}
        for value in ("old", "saved", "new"):
            servers.call("a", "SET", KEY, PREFIX + value)
            servers.settle()
            if value == "old" and self.persistence == "none":  # The backup job leaves no file behind.
                servers.call("b", "SAVE")
                backups["old"] = servers.read("b")
                servers.write("b", _without(backups["old"], _DATA))
            elif value != "new" and self.persistence != "none":
                servers.call("a", "SAVE")
                servers.call("b", "SAVE")
                backups[value] = servers.read("a")
        return backups | {"saved": servers.read("a")}

    def _change_files(self, servers: Deployment, backup: Files) -> None:
        change = CHANGES[self.change]
        files = _without(servers.read("a"), _DATA if change.puts_in_place else change.removes)
        servers.write("a", files)
        files |= {path: data for path, data in backup.items() if path not in _without(backup, _DATA)}
        files = dict(backup) if change.is_whole_directory else files
        if change.is_declared:
            files["nodes.conf.files" if self.mode == "cluster" else "dump.rdb.files"] = b"restore\n"
        servers.write("a", files)
        if change.clears_replica:
            servers.write("b", _without(servers.read("b"), _DATA))

    # -- the rules ------------------------------------------------------------------------------------

    @property
    def left(self) -> str:
        """The value in the files that a stopped node has left."""
        if self.persistence == "none":
            return "empty"
        saves = STOPS[self.stop][1] in ("SIGTERM", "NOW")
        return "new" if saves or self.persistence == "aof" else "saved"

    @property
    def loaded(self) -> str:
        """The value with which ``a`` starts. Without its AOF it loads its snapshot, whereas Redis starts empty."""
        change = CHANGES[self.change]
        if change.removes:
            return "empty" if _SNAPSHOT in change.removes else self._replace(persistence="snapshots").left
        if change.puts_in_place == "saved" and self.persistence == "aof":
            return "new"
        return change.puts_in_place or self.left

    @property
    def of_replica(self) -> str:
        """The value that ``b`` has when ``a`` starts."""
        if "b" not in STOPS[self.stop][0].split():
            return "new"
        return "empty" if CHANGES[self.change].clears_replica else self.left

    @property
    def winner(self) -> str:
        """The value that the rules choose."""
        is_declared = CHANGES[self.change].is_declared
        is_deliberate = is_declared or self.loaded != self.left or "NOSAVE" in self.stop
        if self.loaded == "empty":
            return self.of_replica
        is_replaced = self.start == "late" or self.behavior == "hashslot"
        regains_role = is_declared and self.mode == "cluster"  # Sentinels do not give it back.
        if regains_role or (is_deliberate and not is_replaced):
            return self.loaded
        return "new" if self.of_replica == "new" else self.loaded

    def loser(self, served: str) -> str:
        """Return the value that ``a`` or else ``b`` has given up for ``served``, or nothing."""
        return next((value for value in (self.loaded, self.of_replica) if value not in (served, "empty")), "")

    def accepts(self, outcome: str, on_redis: str) -> bool:
        """Return whether an outcome follows the rules. With ``failover-behavior redis``, Redis's outcome will do."""
        served, *suffixes = outcome.split("+")
        is_kept, has_alarm = "kept" in suffixes, "alarm" in suffixes
        if self.behavior == "redis":
            return served in (on_redis, self.winner) and (is_kept or not self._erases_replica(served))
        if self.loser(served) != self.loaded:
            return served == self.winner and (is_kept or not self._erases_replica(served))
        change = CHANGES[self.change]
        # A whole directory is what a crash at the time of the backup would have left, so it may need a declaration.
        is_allowed = served == self.winner or (change.is_whole_directory and not change.is_declared and served == "new")
        if change.puts_in_place:
            return is_allowed and is_kept and has_alarm
        is_crash_in_cluster = (self.mode, self.stop, self.change) == ("cluster", "kill", "none")
        return is_allowed and is_kept and not (has_alarm and is_crash_in_cluster)

    def _erases_replica(self, served: str) -> bool:
        """Return whether ``b`` has given up data."""
        return self.loser(served) == self.of_replica != self.loaded


def _without(files: Files, names: tuple[str, ...]) -> Files:
    """Return the files, except those that have one of these names or are in a directory that has."""
    return {path: data for path, data in files.items() if path.partition("/")[0] not in names}


class _Simulated:
    def __init__(self, case: Case, on_trace: Callable[[str], None] | None) -> None:
        timeout_ms = TIMEOUT_MS[case.start]
        self._world = world = BareWorld(
            1, cluster_node_timeout=timeout_ms, rdbcompression=False, **PERSISTENCE[case.persistence]
        )
        world.settings["failover_behavior"] = case.behavior
        if case.mode == "cluster":
            perform(world, "cluster 2 1 1")
        else:
            world.start_servers(2)
            topologies.start_sentinels(world, 1, {"down-after-milliseconds": timeout_ms}, topologies.SHORT_PERIODS)
        a, *others, b = world.nodes
        self._nodes = {"a": a, "b": b}
        world.names |= {"a": [a], "b": [b], "others": others}
        world.on_trace = on_trace

    def call(self, name: str, *words: str | bytes) -> None:
        self._nodes[name].command(*words)

    def stop(self, name: str, how: str) -> None:
        for node in self._world.names[name]:
            self._world.names["x"] = [node]
            perform(self._world, "kill x" if how == "kill" else "stop x" if how == "SIGTERM" else f"stop x {how}")

    def start(self, *, turns_aof_off: bool) -> None:
        self._nodes["a"].log.clear()
        self._nodes["a"].directives |= {"appendonly": False} if turns_aof_off else {}
        for node in self._world.nodes:
            node.start_when_down()

    def read(self, name: str) -> Files:
        return _files_of(self._nodes[name])

    def write(self, name: str, files: Files) -> None:
        disk, present = self._nodes[name].disk, self.read(name)
        for path in present | files:
            if present.get(path) != files.get(path):
                disk.write(f"{DIR}/{path}", files.get(path))
        if not any(path.startswith(_AOF) for path in files):
            disk.write(f"{DIR}/{_AOF}", None)

    def foreign_backup(self) -> Files:
        world = self._world
        node = world.new_node(cluster_enabled=False)
        node.start()
        world.run_until(lambda: node.is_ready)
        node.command("SET", KEY, PREFIX + "foreign")
        node.command("SAVE")
        world.retire(node)
        return _files_of(node)

    def wait(self, duration_ms: int) -> None:
        self._world.run(duration_ms)

    def await_failover(self) -> None:
        """Also wait until Redis would have replaced ``a``, because a handover comes much sooner."""
        self._world.run(3 * TIMEOUT_MS["late"])
        self._world.run_until(lambda: self._nodes["b"].is_master)

    def settle(self) -> bytes | None:
        world = self._world
        world.run_while(lambda: convergence.why_not_converged(world) or convergence.lag(world), limit_ms=60_000)
        master = world.owner_of(0)
        assert master is not None
        value: bytes | None = master.command("GET", KEY)
        return value

    def reports(self) -> list[str]:
        world, a = self._world, self._nodes["a"]
        if not a.in_cluster:
            return ["\n".join(a.log)]
        world.cli.call("doctor", contact(a))
        return ["\n".join(a.log), "\n".join(world.cli.lines)]


def _files_of(node: Node) -> Files:
    return {path.removeprefix(f"{DIR}/"): data for path, data in node.disk.files(DIR).items()}


_ALONE: Final = ("kill", "SIGTERM", "NOSAVE")
_ALL_NODES: Final = ("SIGTERM loop", "replicas first")
_USUAL: Final = (*_ALONE, "NOW", *_ALL_NODES)
_WITH_FILES: Final = ("snapshots", "aof")
_GROUPS: Final = (
    (_WITH_FILES, _USUAL, ("none", "older backup", "foreign backup", "whole directory"), "in time"),
    (("snapshots",), _USUAL, ("same bytes",), "in time"),
    (("aof",), _USUAL, ("AOF removed and off",), "in time"),
    (("aof",), _ALONE, ("AOF removed",), "in time"),
    (_WITH_FILES, _ALL_NODES, ("replica cleared", "older backup, replica cleared"), "in time"),
    (_WITH_FILES, ("NOSAVE NOW", "NOSAVE loop"), ("none",), "in time"),
    (("snapshots",), ("kill", "SIGTERM", "SIGTERM loop"), ("all data removed",), "in time"),
    (("none",), ("kill", "SIGTERM", "SIGTERM loop"), ("none", "older backup"), "in time"),
    (("snapshots",), _ALONE, ("none", "older backup"), "late"),
    (("snapshots",), ("kill",), ("same bytes, declared",), "in time"),
    (_WITH_FILES, ("kill", "SIGTERM"), ("older backup, declared", "whole directory, declared"), "in time"),
    (_WITH_FILES, ("kill", "SIGTERM"), ("older backup, declared",), "late"),
)
"""Kinds of persistence, stops and changes, of which each combination runs with this start, in both modes."""
_DEFAULT_CASES: Final = [
    Case(mode, persistence, stop, change, start)
    for mode in MODES
    for persistences, stops, changes, start in _GROUPS
    for persistence, stop, change in itertools.product(persistences, stops, changes)
]
CASES: Final = [
    *_DEFAULT_CASES,
    *(case._replace(behavior="redis") for case in _DEFAULT_CASES if case == case.on_redis),
    *(
        case._replace(behavior="hashslot")
        for case in _DEFAULT_CASES
        if (case.mode, case.start) == ("cluster", "in time") and case.stop in ("kill", "SIGTERM")
    ),
]
