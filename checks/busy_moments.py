"""Busy moments of a durable shard at its default timeouts. None may cause a failover, or lose a write.

    python -m checks.busy_moments
    python -m checks.busy_moments --node-timeout 1000 --rounds 1    # must fail

Each of the three nodes has a network namespace, so this needs root, `ip` and `nft`. At the end the master's machine is
unplugged. A quick failover then shows that the nodes have been watching for silence. Units: seconds.
"""

from __future__ import annotations

import argparse
import itertools
import random
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final, NamedTuple

from tests.support.machine_clusters import ClusterOnMachines, Writer, numbers_on, wait_for_write
from tests.support.machines import Network, machines_missing
from tests.support.real_servers import real_redis_missing
from tests.support.servers import Server
from tests.support.waiting import eventually

BUSY_SECONDS: Final = 2
"""Twice the default of cluster-silence-timeout."""
LOSSY_SECONDS: Final = 5
AFTER_SECONDS: Final = 1.2
"""A verdict that began in a moment has come after this time."""
FAILOVER_SECONDS_MAX: Final = 5.0
WRITE_PAUSE: Final = 0.1
KEYS: Final = 200_000
VALUE_BYTES: Final = 64 * 2**20
SCRIPT: Final = f"""
local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end
local last = now() + {BUSY_SECONDS}
while now() < last do for _ = 1, 100000 do end end
return redis.call('INCR', KEYS[1])
"""


class Shard:
    """The running shard. Each public method is one kind of busy moment, and returns when that is over."""

    def __init__(self, network: Network, cluster: ClusterOnMachines) -> None:
        self._network, self._cluster = network, cluster
        self.outside = network.add_machine()

    def long_command(self, master: Server) -> None:
        master.call("DEBUG", "SLEEP", BUSY_SECONDS)

    def long_script(self, master: Server) -> None:
        master.call("EVAL", SCRIPT, 1, "counter")

    def stopped_master(self, master: Server) -> None:
        _stop_for_a_while([master])

    def stopped_replicas(self, master: Server) -> None:
        _stop_for_a_while([node for node in self._cluster.nodes if node is not master])

    def forks(self, master: Server) -> None:
        self._cluster.each(lambda node: node.call("BGSAVE"))
        eventually(lambda: all(node.info()["rdb_bgsave_in_progress"] == "0" for node in self._cluster.nodes))

    def large_value(self, master: Server) -> None:
        master.call("SET", "large", bytes(VALUE_BYTES))
        master.call("DEL", "large")

    def load(self, master: Server) -> None:
        options = f"-h {self._cluster.machine_of[master].ip} -p {master.port} -c 200 -P 16 -n 25000 -r 1000 -t set,get"
        subprocess.run(self.outside.command(["redis-benchmark", *options.split()]), capture_output=True, check=True)

    def lost_packets(self, master: Server) -> None:
        for match, seconds in (("numgen random mod 100 < 5", LOSSY_SECONDS), ("", 0)):
            for machine in self._cluster.machine_of.values():
                machine.drop(match)
            time.sleep(seconds)

    def stalled_switch(self, master: Server) -> None:
        self._unplug_for_a_while(BUSY_SECONDS, self._cluster.nodes)

    def short_cut(self, master: Server) -> None:
        self._unplug_for_a_while(0.4, [master])

    def _unplug_for_a_while(self, seconds: float, nodes: list[Server]) -> None:
        machines = [self._cluster.machine_of[node] for node in nodes]
        self._network.unplug(*machines)
        time.sleep(seconds)
        self._network.plug(*machines)


def _stop_for_a_while(nodes: list[Server]) -> None:
    for node in nodes:
        node.pause()
    time.sleep(BUSY_SECONDS)
    for node in nodes:
        node.resume()


MOMENTS: Final[dict[str, Callable[[Shard, Server], None]]] = {
    "long-command": Shard.long_command,
    "long-script": Shard.long_script,
    "stopped-master": Shard.stopped_master,
    "stopped-replicas": Shard.stopped_replicas,
    "forks": Shard.forks,
    "large-value": Shard.large_value,
    "load": Shard.load,
    "lost-packets": Shard.lost_packets,
    "stalled-switch": Shard.stalled_switch,
    "short-cut": Shard.short_cut,
}


class Outcome(NamedTuple):
    """The effect of one moment."""

    has_failed_over: bool
    has_new_term: bool
    """True after any election, also if the same master has won it."""
    longest_pause: float


def _term(node: Server) -> str:
    return node.cluster_info()["durable_term"]


def _live_through(moment: Callable[[Server], None], cluster: ClusterOnMachines, writers: list[Writer]) -> Outcome:
    master = cluster.shard()[0]
    term, began = _term(master), wait_for_write(writers, time.monotonic())
    try:
        moment(master)
    except ConnectionError:
        print("the master has closed the connection", file=sys.stderr)
    time.sleep(AFTER_SECONDS + random.uniform(0, 0.2))
    wait_for_write(writers, time.monotonic())
    times = sorted(each.answered for writer in writers for each in writer.acknowledged if each.answered >= began)
    pause = max(later - earlier for earlier, later in itertools.pairwise(times))
    successor = cluster.shard()[0]
    return Outcome(successor is not master, _term(successor) != term, pause)


def run(names: list[str], rounds: int, node_timeout: int | None) -> bool:
    """Print a line for each kind of moment. Return whether the shard has passed."""
    directives = {"cluster_node_timeout": node_timeout} if node_timeout else {}
    outcomes: dict[str, list[Outcome]] = defaultdict(list)
    with Network() as network, ClusterOnMachines(network, 1, 2, **directives) as cluster:
        shard = Shard(network, cluster)
        cluster.each(lambda node: node.call("DEBUG", "POPULATE", KEYS, "key", 100))
        with ExitStack() as stack:
            clients = map(cluster.client_of, cluster.nodes)
            writers = [stack.enter_context(Writer(shard.outside, client, WRITE_PAUSE)) for client in clients]
            for number, name in itertools.product(range(rounds), names):
                outcome = _live_through(partial(MOMENTS[name], shard), cluster, writers)
                outcomes[name].append(outcome)
                print(f"{number + 1}/{rounds} {name}: {outcome}", file=sys.stderr, flush=True)
            machine = cluster.machine_of[cluster.shard()[0]]
            network.unplug(machine)
            unplugged = time.monotonic()
            control = wait_for_write(writers, unplugged) - unplugged
            network.plug(machine)
        kept = numbers_on(cluster.shard()[0])
    for name, found in outcomes.items():
        failovers, terms, pauses = zip(*found, strict=True)
        counts = f"{len(found)} rounds, {sum(failovers)} failovers, {sum(terms)} elections"
        print(f"{name}: {counts}, longest pause of writes {max(pauses):.1f} s")
    lost = sum(writer.lost(kept) for writer in writers)
    print(f"{lost} of {sum(len(writer.acknowledged) for writer in writers):,} acknowledged writes are lost")
    print(f"after the master's machine is unplugged, writes resume in {control:.1f} s")
    has_failed_over = any(outcome.has_failed_over for found in outcomes.values() for outcome in found)
    return not has_failed_over and not lost and control < FAILOVER_SECONDS_MAX


def main(arguments: list[str]) -> int:
    """Return 1 after a failover in a busy moment, a lost write, or a slow failover at the end."""
    parser = argparse.ArgumentParser(
        prog="python -m checks.busy_moments", description="Check that a busy master is not failed over."
    )
    parser.add_argument("--rounds", type=int, default=10, help="rounds for each kind of load (default: 10)")
    parser.add_argument("--only", action="append", choices=MOMENTS, help="a kind of load; repeatable")
    parser.add_argument("--node-timeout", type=int, metavar="MS", help="another cluster-node-timeout, as a control")
    options = parser.parse_args(arguments)
    if reason := machines_missing(loses_packets=True) or real_redis_missing():
        print(f"busy masters are not checked: {reason}", file=sys.stderr)
        return 1
    return int(not run(options.only or list(MOMENTS), options.rounds, options.node_timeout))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
