"""The time of each step in a cluster's life, with redis-cluster-cli and beside Valkey with valkey-cli."""

from __future__ import annotations

import contextlib
import resource
import shutil
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.key_memory import store
from benchmarks.support import mixed_keys
from benchmarks.support.cli_runs import OUR_CLI, run_cli
from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.turns import cpu_seconds, is_idle, paired_row
from tests.support.clusters import NOT_YET, ClusterFixture, key_slot, nodes_seen_by
from tests.support.real_servers import newer_program
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import eventually

_KINDS: Final[tuple[Kind, Kind]] = ("ours", "valkey-9.1")
_DIRECTIVES: Final[dict[str, Any]] = {"cluster_node_timeout": 15_000, "cluster_allow_replica_migration": "no"}
"""The default timeout. Replica migration would give the added master a replica while another one is replaced."""
_TIMEOUT_SECONDS: Final = 300.0


class _Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    """The CPU time of the CLI and of all nodes."""
    peak_mb: float
    """The memory of the CLI."""


class _Life:
    """A cluster of one kind and its two spare nodes. Each step prepares itself, and returns its cost."""

    def __init__(self, kind: Kind, stack: contextlib.ExitStack, requests: list[tuple[int, bytes]], keys: int) -> None:
        self._is_ours, self._requests, self._keys = kind == "ours", requests, keys
        self._cluster = stack.enter_context(ClusterFixture(3, 1, kind, create="none", **_DIRECTIVES))
        self._spares = [stack.enter_context(make_server(kind, cluster=True, **_DIRECTIVES)) for _ in range(2)]
        self._backup = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._contact = self._cluster.nodes[0].address
        self._peak_mb = 0.0

    def create(self) -> _Cost:
        addresses = [node.address for node in self._cluster.nodes]
        cost = self._timed(lambda: self._cli("create", *addresses, "--cluster-replicas", "1", "--cluster-yes"))
        for master in self._masters():
            slots = next(view.slots for view in nodes_seen_by(master).values() if view.is_myself)
            store(master, (request for slot, request in self._requests if slot in slots))
        self._settle()
        return cost

    def add_node(self) -> _Cost:
        new = self._enlist_spare()
        return self._timed(lambda: self._cli("add-node", new.address, self._contact))

    def rebalance(self) -> _Cost:
        options = ["--cluster-use-empty-masters", "--cluster-yes"]
        if not self._is_ours:
            options.append("--cluster-use-atomic-slot-migration")
        cost = self._timed(lambda: self._cli("rebalance", self._contact, *options))
        assert all(master.call("DBSIZE") for master in self._masters())
        return cost

    def back_up(self) -> _Cost:
        return self._timed(lambda: self._cli("backup", self._contact, str(self._backup)))

    def restore(self) -> _Cost:
        """valkey-cli cannot restore, so Valkey's masters start from the files, which needs the same shards."""
        masters = {node: node.call("CLUSTER", "MYID").decode() for node in self._masters()}
        for master in masters:
            master.call("FLUSHALL")
        self._settle()

        def restart() -> None:
            for master, node_id in masters.items():
                shutil.copy(next(self._backup.glob(f"*{node_id}.rdb")), master.directory / "dump.rdb")
                master.start(wait=False)
            eventually(lambda: self._count_keys() == self._keys, _TIMEOUT_SECONDS, ignore=NOT_YET)

        if self._is_ours:
            return self._timed(lambda: self._cli("restore", self._contact, str(self._backup)))
        for master in masters:
            master.kill9()
        return self._timed(restart)

    def replace_replica(self) -> _Cost:
        views = nodes_seen_by(self._cluster.nodes[0]).values()
        old = next(view for view in views if view.master_id and not view.is_myself)
        new, master_id = self._enlist_spare(), str(old.master_id)

        def replace() -> None:
            self._cli("add-node", new.address, self._contact, "--cluster-slave", "--cluster-master-id", master_id)
            self._settle()
            self._cli("del-node", self._contact, old.node_id)
            self._cluster.nodes = [node for node in self._cluster.nodes if node.port != old.port]

        return self._timed(replace)

    def check_keys(self) -> None:
        assert self._count_keys() == self._keys

    def _count_keys(self) -> int:
        return sum(master.call("DBSIZE") for master in self._masters())

    def _masters(self) -> list[Server]:
        return list(filter(self._cluster.is_master, self._cluster.nodes))

    def _enlist_spare(self) -> Server:
        self._cluster.nodes.append(self._spares.pop())
        return self._cluster.nodes[-1]

    def _cli(self, *words: str) -> None:
        program = OUR_CLI if self._is_ours else (str(newer_program("valkey-cli")), "--cluster")
        self._peak_mb = max(self._peak_mb, run_cli(*program, *words).peak_mb)

    def _settle(self) -> None:
        self._cluster.wait_all_known(_TIMEOUT_SECONDS)
        self._cluster.wait_ok(_TIMEOUT_SECONDS)
        self._cluster.wait_in_sync(_TIMEOUT_SECONDS)

    def _timed(self, work: Callable[[], None]) -> _Cost:
        """Return the cost until the nodes agree and the replicas are in sync. CPU time includes later cleaning up."""
        nodes = list(self._cluster.nodes)

        def used_seconds() -> float:
            running, tools = [node for node in nodes if node.running], resource.getrusage(resource.RUSAGE_CHILDREN)
            eventually(lambda: all(map(is_idle, running)), _TIMEOUT_SECONDS, ignore=NOT_YET)
            return tools.ru_utime + tools.ru_stime + sum(map(cpu_seconds, running))

        self._peak_mb, before = 0.0, used_seconds()
        began = time.perf_counter()
        work()
        self._settle()
        return _Cost(time.perf_counter() - began, used_seconds() - before, self._peak_mb)


_STEPS: Final[dict[str, Callable[[_Life], _Cost]]] = {
    "create": _Life.create,
    "add a node": _Life.add_node,
    "rebalance": _Life.rebalance,
    "back up": _Life.back_up,
    "restore": _Life.restore,
    "replace a replica": _Life.replace_replica,
}


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Take a new cluster of each kind through all steps, several times. The two take turns at each step."""
    keys = int(mixed_keys.KEYS * scale)
    requests = [(key_slot(request.split(b"\r\n", 5)[4]), request) for request in mixed_keys.requests(keys)]
    costs: dict[tuple[str, Kind], list[_Cost]] = defaultdict(list)
    for repetition in range(repetitions):
        with contextlib.ExitStack() as stack:
            lives = {kind: _Life(kind, stack, requests, keys) for kind in _KINDS}
            for name, step in _STEPS.items():
                for kind in _KINDS[:: -1 if repetition % 2 else 1]:
                    cost = step(lives[kind])
                    lives[kind].check_keys()
                    costs[name, kind].append(cost)
                    progress(f"{name}, {kind}: {cost.seconds:.2f} s, CPU time {cost.cpu_seconds:.2f} s")
    return Section(
        command=(
            "alternating turns, each from the start of the CLI until the nodes agree and the replicas are in sync; "
            "CPU time is that of the CLI and all nodes; both migrate slots atomically"
        ),
        unit="s",
        rows=[_row(name, *(costs[name, kind] for kind in _KINDS)) for name in _STEPS],
        remark=(
            f"Three masters with a replica each, and {keys:,} of the mixed keys of `persistence`. The added master "
            "has no replica. `repl-diskless-sync-delay` is 0. CPU time includes answering the benchmark's polling."
        ),
    )


def _row(name: str, ours: list[_Cost], peers: list[_Cost]) -> Row:
    cpu = (f"{statistics.median(cost.cpu_seconds for cost in costs):.2f}" for costs in (ours, peers))
    notes = {"CPU s": " / ".join(cpu), "peak MB": f"{max(cost.peak_mb for cost in ours):.0f}"}
    return paired_row(name, [cost.seconds for cost in ours], [cost.seconds for cost in peers], **notes)
