"""Clusters of 10, 30 and 100 real nodes on one machine: Hashslot, redis-server and Valkey, each with its own tool.

Each step has a time limit. A step that reaches it or fails is shown as such, and never as a figure.
`python -m benchmarks.many_nodes` runs a choice of sizes, servers and parts, prints the table, and writes nothing.
"""

from __future__ import annotations

import argparse
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final, TypeAlias

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.turns import cpu_ns
from tests.support.real_servers import newer_program
from tests.support.servers import REPOSITORY, Kind, OurNode, Server, make_server, parse_info
from tests.support.wire import ReplyError

SIZES: Final = (10, 30, 100)
KINDS: Final[tuple[Kind, ...]] = ("ours", "real", "valkey-9.1")
PARTS: Final = ("idle", "tool", "failover")
"""The parts that can follow `create`."""
NODE_TIMEOUT_MS: Final = 15_000
"""The default of all servers."""
FAILOVER_TIMEOUT_MS: Final = 5000
"""The node timeout while masters are killed. With the default, one repeated election of redis-server takes a minute."""
SETTLE_S: Final = 3.5
IDLE_S: Final = {NODE_TIMEOUT_MS: 7.5, FAILOVER_TIMEOUT_MS: 5.0}
"""The length of a measurement at each node timeout: whole rounds, in which a node must hear of each other one."""
LIMIT_S: Final = 120
FAILOVER_LIMIT_S: Final = 50
"""Enough for two repeated elections of redis-server."""
SMALL: Final = 30
"""Clusters up to this size run side by side, because their idle nodes leave the processors nearly free."""
REPLY_S: Final = 10.0
POLL_S: Final = 0.05
MANY: Final = 10
RUNS: Final = 5
"""The number of times that MANY masters are killed. Redis 7.0 needs half a minute for them, and runs only once."""

FORM: Final = "`create`, until all nodes serve, s"
IDLE: Final = "CPU time of an idle node, node timeout {} s, ms/s"
BUS: Final = "sent on the bus by an idle node, node timeout {} s, kB/s"
CHECK: Final = "`check`, s"
REBALANCE: Final = "`rebalance` after a master gets the weight 1.25, no keys, s"
FAILOVER: Final = "a master is killed, until all nodes serve with its successor, s"
MANY_FAILOVERS: Final = "the same for ten masters at once, run {}, s"
STEPS: Final = (
    FORM,
    *(step.format(timeout_ms // 1000) for step in (IDLE, BUS) for timeout_ms in IDLE_S),
    CHECK,
    REBALANCE,
    FAILOVER,
    *(MANY_FAILOVERS.format(run + 1) for run in range(RUNS)),
)
CELL: Final = "Hashslot / Redis 7.0 / Valkey 9.1"
_IDLE_CAVEAT: Final = "Forked nodes also share CPU caches, so the table understates the idle cost of separate ones."

Outcome: TypeAlias = float | str
"""A figure, or the words that stand in its place."""
_NOT_RUN: Final = "–"
_FAILED: Final = "failed"


class _TooLate(Exception):
    """A step that has reached its limit."""

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout


class _ForkedNode(OurNode):
    is_forked = True


def measure(
    sizes: Sequence[int],
    progress: Progress,
    kinds: Collection[Kind] = KINDS,
    parts: Collection[str] = PARTS,
    runs: int = RUNS,
) -> Section:
    """Take one cluster of each size and kind through the steps of these parts."""
    trials = {(size, kind): _Trial(kind, size, progress) for size in sizes for kind in kinds}
    _run([trial for trial in trials.values() if trial.size <= SMALL], parts, runs)
    for trial in trials.values():
        if trial.size > SMALL:
            _run([trial], parts, runs)
    rows = []
    for size in sizes:
        found = [trials[size, kind].found if kind in kinds else {} for kind in KINDS]
        for step in STEPS:
            outcomes = [each.get(step, _NOT_RUN) for each in found]
            ours, real, _ = ([each] if isinstance(each, float) else [] for each in outcomes)
            rows.append(Row(f"{size} nodes: {step}", ours, real, {CELL: " / ".join(map(_text, outcomes))}))
    return Section(
        command="one cluster of each size and server, all on one machine",
        unit="",
        rows=rows,
        remark=(
            "Half of the nodes are masters. Each server has its own tool, and `valkey-cli` moves slots atomically. "
            "Hashslot's nodes are forked from one process, share its memory, and have `failover-behavior hashslot`. "
            f"`cluster-node-timeout` is {NODE_TIMEOUT_MS // 1000} s for the tools, "
            f"and {FAILOVER_TIMEOUT_MS // 1000} s while masters are killed. "
            "Ten lost masters leave a majority only in the largest cluster. "
            "Before each run, the killed nodes return as replicas. "
            f"The clusters of up to {SMALL} nodes run side by side, but only one tool works at a time."
        ),
    )


def page(section: Section) -> str:
    """Return a Markdown table with a row for each step, and a column for each size."""
    cells = {row.name: row.notes[CELL] for row in section.rows}
    sizes = list(dict.fromkeys(name.partition(": ")[0] for name in cells))
    steps = dict.fromkeys(name.partition(": ")[2] for name in cells)
    runs = [MANY_FAILOVERS.format(run + 1) for run in range(RUNS)]
    lines = [[CELL, *sizes], ["---"] * (1 + len(sizes))]
    lines += [[step, *(cells[f"{size}: {step}"] for size in sizes)] for step in steps if step not in runs]
    ranges = (_ranges([cells[f"{size}: {run}"] for run in runs]) for size in sizes)
    lines.append([f"the same for ten masters at once, range of up to {RUNS} runs, s", *ranges])
    table = "".join(f"| {' | '.join(line)} |\n" for line in lines).replace(" / ".join([_NOT_RUN] * 3), _NOT_RUN)
    remark = section.remark.replace(". ", ".\n")
    return f"\n## Many nodes\n\n{table}\nEach figure is of {section.command}.\n{remark}\n{_IDLE_CAVEAT}\n"


def _ranges(cells: Sequence[str]) -> str:
    """Merge the cells of several runs into each server's lowest and highest figure, followed by its failures."""
    merged = []
    for outcomes in zip(*(cell.split(" / ") for cell in cells), strict=True):
        figures = sorted({each for each in outcomes if each.replace(".", "").isdigit()}, key=float)
        failures = [each for each in outcomes if each not in (*figures, _NOT_RUN)]
        span = [f"{figures[0]}–{figures[-1]}"] if len(figures) > 1 else figures
        merged.append(", ".join(span + failures) or _NOT_RUN)
    return " / ".join(merged)


def _text(outcome: Outcome) -> str:
    if isinstance(outcome, str):
        return outcome
    return f"{outcome:.{0 if outcome >= 100 else 1 if outcome >= 10 else 2}f}"


class _Trial:
    """One cluster, and the outcomes of its steps."""

    def __init__(self, kind: Kind, size: int, progress: Progress) -> None:
        self.kind, self.size, self._progress = kind, size, progress
        self.nodes: list[Server] = []
        self.found: dict[str, Outcome] = {}
        self._timeout_ms = NODE_TIMEOUT_MS

    def note(self, step: str, action: Callable[[], float]) -> bool:
        """Take a step, and return whether it has a figure. No error of one cluster costs the figures of the others."""
        name = f"{self.kind}, {self.size} nodes"
        try:
            self.found[step] = round(action(), 3)
        except (_TooLate, subprocess.TimeoutExpired) as error:
            self.found[step] = f"over {error.timeout:.0f}"
        except Exception as error:
            self.found[step] = _FAILED
            self._progress(f"{name}: {error!r}")
        self._progress(f"{name}: {step}: {_text(self.found[step])}")
        return isinstance(self.found[step], float)

    def form(self, stack: ExitStack) -> bool:
        """Start the nodes and make a cluster of them. Return whether that worked; if not, they are gone."""

        def start_and_form() -> float:
            self.nodes = stack.enter_context(_nodes(self.kind, self.size))
            return _form(self.nodes)

        if self.note(FORM, start_and_form):
            return True
        _kill(self.nodes)
        return False

    def rest(self) -> None:
        time.sleep(SETTLE_S)
        traffic: list[float] = []
        self.note(IDLE.format(self._timeout_ms // 1000), lambda: _idle(self.nodes, IDLE_S[self._timeout_ms], traffic))
        if traffic:
            self.note(BUS.format(self._timeout_ms // 1000), lambda: traffic[0])

    def use_tool(self) -> None:
        self.note(CHECK, lambda: _tool(self.nodes, "check", self.nodes[0].address))
        self.note(REBALANCE, lambda: _rebalance(self.nodes))

    def shorten_timeout(self) -> bool:
        """Set the node timeout for the failovers, also for later starts. Return whether all nodes have it."""
        self._timeout_ms = FAILOVER_TIMEOUT_MS
        try:
            for node in self.nodes:
                node.directives["cluster-node-timeout"] = FAILOVER_TIMEOUT_MS
                _ask(node, "CONFIG", "SET", "cluster-node-timeout", str(FAILOVER_TIMEOUT_MS))
        except (OSError, ReplyError) as error:
            self._progress(f"{self.kind}, {self.size} nodes: {error!r}")
            return False
        return True

    def lose_masters(self, runs: int) -> None:
        counts = {FAILOVER: 1}
        if self.size // 2 > 2 * MANY:
            runs = min(runs, 1) if self.kind == "real" else runs
            counts |= {MANY_FAILOVERS.format(run + 1): MANY for run in range(runs)}
        killed: set[Server] = set()
        for step, count in counts.items():
            self.note(step, partial(_failover, self.nodes, count, killed))
            if self.found[step] == _FAILED:
                return


def _run(trials: Sequence[_Trial], parts: Collection[str], runs: int) -> None:
    """Take some clusters through the steps: together where they mostly wait, and in turn where a tool works."""
    with ExitStack() as stack, ThreadPoolExecutor(len(trials) or 1) as threads:
        formed = [trial for trial in trials if trial.form(stack)]
        if "idle" in parts:
            list(threads.map(_Trial.rest, formed))
        if "tool" in parts:
            for trial in formed:
                trial.use_tool()
        formed = [trial for trial in formed if trial.shorten_timeout()]
        if "idle" in parts:
            list(threads.map(_Trial.rest, formed))
        if "failover" in parts:
            list(threads.map(partial(_Trial.lose_masters, runs=runs), formed))


@contextmanager
def _nodes(kind: Kind, size: int) -> Iterator[list[Server]]:
    """Start empty nodes, and kill them at the end. An orderly stop of each would cause further failovers."""
    options: dict[str, Any] = {"cluster": True, "cluster_node_timeout": NODE_TIMEOUT_MS}
    with ExitStack() as stack:
        ours: dict[str, Any] = options | {"failover_behavior": "hashslot"}
        nodes = [_ForkedNode(**ours) if kind == "ours" else make_server(kind, **options) for _ in range(size)]
        for node in nodes:
            stack.callback(node.close)
        stack.callback(_kill, nodes)
        for node in nodes:
            node.start()
        yield nodes


def _kill(nodes: Iterable[Server]) -> None:
    for node in nodes:
        if node.running:
            node.signal(signal.SIGKILL)


# -- the steps ----------------------------------------------------------------------------------------------------


def _form(nodes: Sequence[Server]) -> float:
    began = time.monotonic()
    _tool(nodes, "create", *(node.address for node in nodes), "--replicas", "1", "--yes")
    _wait_for_each(nodes, _serves, began, LIMIT_S)
    return time.monotonic() - began


def _idle(nodes: Sequence[Server], idle_s: float, traffic: list[float]) -> float:
    """Return a node's CPU time in ms/s. Add its kB/s on the bus to ``traffic``, if the system tells them."""
    sent_before, sent_began = _bus_bytes(nodes), time.monotonic()
    spent_ns, began = sum(map(cpu_ns, nodes)), time.monotonic()
    time.sleep(idle_s)
    spent_ns, seconds = sum(map(cpu_ns, nodes)) - spent_ns, time.monotonic() - began
    if sent := sum(count - sent_before.get(ends, 0) for ends, count in _bus_bytes(nodes).items()):
        traffic.append(sent / 1000 / (time.monotonic() - sent_began) / len(nodes))
    return spent_ns / 1e6 / seconds / len(nodes)


def _bus_bytes(nodes: Sequence[Server]) -> Mapping[tuple[str, str], int]:
    """Return the bytes that each socket of the bus has sent. Redis 7.0 does not count them, so `ss` asks the kernel."""
    ports = {str(node.bus_port) for node in nodes}
    try:
        text = subprocess.run(["ss", "-tinOH"], capture_output=True, text=True, timeout=LIMIT_S, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return {}
    sockets = re.findall(r"^\S+ +\d+ +\d+ +\S+:(\d+) +\S+:(\d+) .*? bytes_sent:(\d+)", text, re.MULTILINE)
    return {(own, peer): int(count) for own, peer, count in sockets if own in ports or peer in ports}


def _rebalance(nodes: Sequence[Server]) -> float:
    taker = next(iter(_owners(nodes[0])))
    atomic = ["--use-atomic-slot-migration"] if nodes[0].kind == "valkey-9.1" else []
    return _tool(nodes, "rebalance", nodes[0].address, "--weight", f"{taker}=1.25", *atomic)


def _failover(nodes: Sequence[Server], count: int, killed: set[Server]) -> float:
    """Kill masters that have a replica, and add them to ``killed``. Return the time until all nodes serve again."""
    try:
        by_id, shards = _calm_shards(nodes)
    except _TooLate:
        raise AssertionError("the cluster is not ready, so no master was killed") from None
    # Masters pause between their votes for one shard, so the shards of earlier runs come last.
    shards = sorted(shards, key=lambda shard: by_id[shard[0]] in killed)[:count]
    assert len(shards) == count, "too few masters have a replica"
    successors = [by_id[replica_id] for replica_id, _ in shards]
    victims = [by_id[master_id] for _, master_id in shards]
    killed.update(victims)
    time.sleep(FAILOVER_TIMEOUT_MS / 4000)  # The questions have kept the nodes busy.
    began = time.monotonic()
    _kill(victims)
    _wait_for_each(successors, lambda node: "role:master" in _ask(node, "INFO", "replication"), began)
    successor_ids = {replica_id for replica_id, _ in shards}
    living = [node for node in nodes if node not in victims]
    _wait_for_each(living, lambda node: _serves(node) and successor_ids.issubset(_owners(node)), began)
    return time.monotonic() - began


def _calm_shards(nodes: Sequence[Server]) -> tuple[dict[str, Server], list[tuple[str, str]]]:
    """Start the killed nodes, and wait until each replica is in sync and all nodes know that. Raises _TooLate.

    Return the nodes by their ids, and the id of each replica with that of its master.
    """
    for node in nodes:
        if not node.running:
            node.start()
    began = time.monotonic()
    _wait_for_each(nodes, _is_healthy, began)  # A former master serves only after it has found its successor.
    own_rows = {node: next(row for row in _table(node) if "myself" in row[2]) for node in nodes}
    by_id = {row[0]: node for node, row in own_rows.items()}
    shards = [(row[0], row[3]) for row in own_rows.values() if row[3] in by_id]
    replicas = [by_id[replica_id] for replica_id, _ in shards]
    _wait_for_each(replicas, lambda node: "master_link_status:up" in _ask(node, "INFO", "replication"), began)
    # A master of Redis 7.0 can hear of a replica's role long after `create`, and gives it no vote until then.
    _wait_for_each(nodes, lambda node: _replicas(node).issuperset(shards), began)
    return by_id, shards


# -- tools and questions ------------------------------------------------------------------------------------------


def _tool(nodes: Sequence[Server], *words: str) -> float:
    """Run a command, as our tool spells it, with the tool of the nodes' server. Return its time with the start."""
    if nodes[0].kind == "ours":
        command = [sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py"), *words]
    else:
        program = "redis-cli" if nodes[0].kind == "real" else newer_program("valkey-cli")
        command = [program, "--cluster", *(re.sub("^--", "--cluster-", word) for word in words)]
    began = time.monotonic()
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LIMIT_S, check=False, cwd=REPOSITORY
    )
    assert done.returncode == 0, done.stdout[-500:] + done.stderr[-500:]
    return time.monotonic() - began


def _wait_for_each(
    nodes: Iterable[Server], condition: Callable[[Server], bool], began: float, limit_s: float = FAILOVER_LIMIT_S
) -> None:
    """Wait for one node after the other, so that the questions cost little. Raises _TooLate."""
    for node in nodes:
        while True:
            if time.monotonic() > began + limit_s:
                raise _TooLate(limit_s)
            try:
                if condition(node):
                    break
            except (TimeoutError, ReplyError):
                pass  # The node is busy, or loads its master's snapshot.
            time.sleep(POLL_S)


def _ask(node: Server, *words: str) -> str:
    with node.raw(timeout=REPLY_S) as connection:
        return str(connection.call(*words).decode())


def _serves(node: Server) -> bool:
    return parse_info(_ask(node, "CLUSTER", "INFO"))["cluster_state"] == "ok"


def _is_healthy(node: Server) -> bool:
    """Return whether a node serves, is connected to all others, and suspects none."""
    return _serves(node) and all("fail" not in row[2] and row[7] == "connected" for row in _table(node))


def _table(node: Server) -> list[list[str]]:
    return [line.split() for line in _ask(node, "CLUSTER", "NODES").splitlines()]


def _owners(node: Server) -> list[str]:
    """Return the ids of the masters with slots, as a node sees them."""
    return [row[0] for row in _table(node) if row[8:]]


def _replicas(node: Server) -> set[tuple[str, str]]:
    """Return the id of each replica with that of its master, as a node sees them."""
    return {(row[0], row[3]) for row in _table(node) if row[3] != "-"}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.many_nodes", description=__doc__)
    parser.add_argument("--sizes", nargs="+", type=int, default=SIZES, metavar="NODES")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--parts", nargs="*", choices=PARTS, default=PARTS, help="the parts after create")
    parser.add_argument("--runs", type=int, choices=range(RUNS + 1), default=RUNS, help="with ten killed masters")
    options = parser.parse_args()
    progress = partial(print, file=sys.stderr, flush=True)
    print(page(measure(options.sizes, progress, options.kinds, options.parts, options.runs)))


if __name__ == "__main__":
    main()
