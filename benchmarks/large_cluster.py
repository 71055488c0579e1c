"""The cost of one master, and of the CLI, in a cluster of 1,000 nodes whose other members are played.

One script speaks for all played nodes, so this does not show that so many real nodes converge. A stall is the CPU time
that the master spends while a client's PING waits.
`python -m benchmarks.large_cluster` takes another size, prints the figures, and writes nothing. Its part `password`
compares a master that has a password with one that has none.
"""

from __future__ import annotations

import argparse
import multiprocessing
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from typing import Final, TypeAlias

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.played_nodes import LIMIT_S, NODE_TIMEOUT_S, PlayedNodes, cluster_of
from benchmarks.support.played_ports import PlayedPorts, peak_mb
from benchmarks.support.report import table
from benchmarks.support.turns import cpu_ns
from cluster.base.settings import Settings
from cluster.gossip.nodes import Node
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.gossip.wire.messages import EMPTY, Fail, MessageType
from tests.support.servers import REPOSITORY, Kind, OurNode, Server, make_server
from tests.support.waiting import eventually

SIZE: Final = 1000
KINDS: Final[tuple[Kind, ...]] = ("ours", "valkey-9.1")
WINDOW_S: Final = 13
"""The length of a measurement of steady load: two rounds of the quorum check."""
COMMANDS: Final = 50

Figures: TypeAlias = dict[tuple[str, str], float]
"""The figures of one server, by name and unit."""
Runs: TypeAlias = Sequence[Sequence[Callable[["_Trial"], None]]]
"""The steps for each start of a server."""


def measure(size: int, progress: Progress) -> Section:
    """Measure a master of each server at rest and in failures."""
    progress(f"{size} nodes; this takes two minutes")
    rows = _side_by_side(size, [[_Trial.rest, _Trial.set_slots, _Trial.lose_third], [_Trial.lose_majority]])
    return Section(command=f"one real master among {size - 1:,} played nodes, one run", unit="", rows=rows)


def measure_password(size: int, progress: Progress) -> Section:
    """Measure what the authentication of the bus adds, at rest and in failures."""
    progress(f"{size} nodes with and without a password; this takes two minutes")
    runs = [[_Trial.rest, _Trial.lose_third], [_Trial.lose_majority]]
    rows = _side_by_side(size, runs, ("ours", "ours"), ("secret", ""))
    return Section(command=f"one real master among {size - 1:,} played nodes, one run", unit="", rows=rows)


def minority_rows(size: int) -> list[Row]:
    """Measure only the loss of the majority."""
    return _side_by_side(size, [[_Trial.lose_majority]])


def measure_tools(size: int, progress: Progress) -> Section:
    """Measure the commands that read the tables of all nodes, each beside `check` of redis-cli."""
    _allow_many_files()
    rows = []
    with OurNode(cluster=True) as real, closing(PlayedPorts(real, size)) as ports:
        real.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: real.cluster_info()["cluster_state"] == "ok")
        address = f"{ports.first.ip}:{ports.first.port}"
        peer = ports.run(["redis-cli", "--cluster", "check", address])
        assert peer.status == 0, peer.output[-500:]
        plan = ["--simulate", "--weight", f"{ports.first.node_id}=2"]
        for name, options, status in (("check", [], 0), ("doctor", [], 1), ("rebalance", plan, 0)):
            run = ports.run([sys.executable, "tools/redis_cluster_cli.py", name, address, *options])
            # doctor finds problems, because the played replicas repeat the INFO of a master.
            assert run.status == status and "Traceback" not in run.output, (run.status, run.output[-500:])
            progress(f"{name}: {run.cpu_s:.1f} s")
            rows.append(Row(f"{name}, CPU time", [run.cpu_s], [peer.cpu_s], unit="s"))
            rows.append(Row(f"{name}, memory", [run.peak_mb], [peer.peak_mb], unit="MB"))
    return Section(command=f"the client ports of {size:,} played nodes, one run", unit="", rows=rows)


def _allow_many_files() -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def _side_by_side(
    size: int, runs: Runs, kinds: Sequence[Kind] = KINDS, passwords: Sequence[str] = ("", "")
) -> list[Row]:
    """Measure both servers at the same time, because they mostly wait."""
    _allow_many_files()
    with ProcessPoolExecutor(len(kinds), multiprocessing.get_context("spawn")) as pool:
        ours, peers = pool.map(partial(_measure_master, size, runs), kinds, passwords)
    return [Row(name, [value], [peers[name, unit]], unit=unit) for (name, unit), value in ours.items()]


def _measure_master(size: int, runs: Runs, kind: Kind, password: str) -> Figures:
    figures: Figures = {}
    for steps in runs:
        server = make_server(
            kind, cluster=True, password=password, cluster_node_timeout=NODE_TIMEOUT_S * 1000, tcp_backlog=4096
        )
        state = cluster_of(size, server.port, server.bus_port)
        settings = None if kind == "ours" else Settings(compatible_with=kind)  # Valkey would invent shard ids.
        (server.directory / "nodes.conf").write_text(format_nodes_conf(state, settings))
        with closing(PlayedNodes(state, password)) as played, server:
            trial = _Trial(server, played, figures)
            trial.connect()
            for step in steps:
                step(trial)
            server.kill9()
    return figures


class _Trial:
    """The steps for one server, which add to ``figures``."""

    def __init__(self, server: Server, played: PlayedNodes, figures: Figures) -> None:
        self._server, self._played, self._figures = server, played, figures
        self._masters = [node for node in played.nodes if node.is_master]

    def connect(self) -> None:
        self._played.run_until(lambda: len(self._played.links) == len(self._played.nodes))
        self._await_info("cluster_state", "ok")

    def rest(self) -> None:
        self._played.run_for(NODE_TIMEOUT_S)  # The rate of PINGs settles.
        with self._cpu_time("at rest", WINDOW_S, "ms/s"):
            self._played.run_for(WINDOW_S)

    def set_slots(self) -> None:
        with self._server.raw(timeout=LIMIT_S) as client, self._cpu_time("SETSLOT", COMMANDS):
            for _ in range(COMMANDS // 2):
                client.call("CLUSTER", "SETSLOT", 0, "MIGRATING", self._masters[0].node_id)
                client.call("CLUSTER", "SETSLOT", 0, "STABLE")

    def lose_third(self) -> None:
        """Kill a third of the masters and the replicas of another third, report them, and elect the successors."""
        failed = self._masters[::3]
        lost = [*failed, *(master.replicas[0] for master in self._masters[1::3])]
        with self._longest_stall("a third fails, stall"):
            self._kill(lost)
            self._report(lost)
            with self._cpu_time("election", len(failed)):
                for master in failed:
                    self._elect(master.replicas[0], master)
            self._await_info("cluster_state", "ok")
        self._figures["a third fails, memory", "MB"] = peak_mb(self._server.pid)

    def lose_majority(self) -> None:
        """Kill two thirds of the shards. The other nodes keep reporting them, and cannot agree on FAIL."""
        failed = self._masters[len(self._masters) // 3 :]
        lost = [node for master in failed for node in (master, *master.replicas)]
        self._kill(lost)
        self._played.report(lost)
        self._played.run_for(NODE_TIMEOUT_S / 2)
        with self._longest_stall("minority, stall"), self._cpu_time("minority, CPU time", WINDOW_S, "ms/s"):
            self._played.run_for(WINDOW_S)

    def _kill(self, nodes: list[Node]) -> None:
        self._played.kill(nodes)
        self._played.run_for(NODE_TIMEOUT_S)
        self._await_info("cluster_slots_pfail", str(sum(node.slot_count for node in nodes)))

    def _report(self, lost: list[Node]) -> None:
        """Let all masters report the lost nodes within a second. Then three of them send FAIL messages too."""
        played = self._played
        voters = [master for master in self._masters if master in played.links]
        played.report(lost)
        for voter in voters:
            played.send(voter, MessageType.PONG)
            played.run_for(1 / len(voters))
        played.report([])
        self._await_info("cluster_slots_pfail", "0")
        for voter in voters[:3]:
            for node in lost:
                played.send(voter, MessageType.FAIL, Fail(node.node_id))
        broadcasts = -1
        while broadcasts != played.received[MessageType.FAIL]:  # The elections must not be charged for them.
            broadcasts = played.received[MessageType.FAIL]
            played.run_for(1)

    def _elect(self, replica: Node, master: Node) -> None:
        played, state = self._played, self._played.state
        votes = played.received[MessageType.FAILOVER_AUTH_ACK]
        state.current_epoch += 1
        played.send(replica, MessageType.FAILOVER_AUTH_REQUEST, EMPTY)
        played.run_until(lambda: played.received[MessageType.FAILOVER_AUTH_ACK] > votes)
        state.turn_into_master(replica)
        state.hand_over_slots(master, replica)
        replica.config_epoch = state.current_epoch
        played.send(replica, MessageType.PONG)

    def _await_info(self, field: str, value: str) -> None:
        deadline = time.monotonic() + LIMIT_S
        while (info := self._server.cluster_info())[field] != value:
            assert time.monotonic() < deadline, f"{self._server} does not show {field}:{value}: {info}"
            self._played.run_for(0.25)

    @contextmanager
    def _cpu_time(self, name: str, count: int, unit: str = "ms") -> Iterator[None]:
        before_ns = cpu_ns(self._server)
        yield
        self._figures[name, unit] = (cpu_ns(self._server) - before_ns) / 1e6 / count

    @contextmanager
    def _longest_stall(self, name: str) -> Iterator[None]:
        command = [
            sys.executable,
            "-m",
            "benchmarks.support.stall_probe",
            str(self._server.pid),
            str(self._server.port),
            self._server.password,
        ]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=REPOSITORY) as probe:
            assert probe.stdout is not None
            probe.stdout.readline()
            yield
            self._figures[name, "ms"] = float(probe.communicate()[0])


def main() -> None:
    parts = {"node": measure, "cli": measure_tools, "password": measure_password}
    parser = argparse.ArgumentParser(prog="python -m benchmarks.large_cluster", description=__doc__)
    parser.add_argument("--nodes", type=int, default=SIZE, help="at least 20")
    parser.add_argument("--parts", nargs="+", choices=parts, default=["node", "cli"])
    options = parser.parse_args()
    for name in options.parts:
        print(*table(parts[name](options.nodes, partial(print, file=sys.stderr)), "peer"), sep="\n", flush=True)


if __name__ == "__main__":
    main()
