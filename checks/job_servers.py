"""The servers of `checks.job_queues`, their balancer and their faults."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from tests.support import processes, real_servers
from tests.support.clusters import NOT_YET, ClusterFixture
from tests.support.ports import lease_port
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

DOWN_AFTER_MS: Final = 5000
RESTART_SECONDS: Final = 1.0
RECOVERY_SECONDS: Final = 120.0
DEFAULT_SAVE: Final = "3600 1 300 100 60 10000"

HAPROXY: Final = """\
defaults
    mode tcp
    retries 3
    timeout queue 1m
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    timeout check 5s
listen queue
    bind 127.0.0.1:{port}
"""
BALANCE_BLINDLY: Final = ["balance roundrobin", "option redispatch 1"]
FIND_THE_MASTER: Final = [
    "balance first",
    "option tcp-check",
    r"tcp-check send info\ replication\r\n",
    "tcp-check expect string role:master",
    r"tcp-check send QUIT\r\n",
]


@attrs.frozen
class Fault:
    """The end of a node, and its restart."""

    is_kill: bool
    hits_master: bool
    awaits_successor: bool
    """True if a master returns only when another node has its role. All other nodes return after `RESTART_SECONDS`."""

    def __str__(self) -> str:
        victim = "master" if self.hits_master else "replica"
        return f"{'kill -9' if self.is_kill else 'SIGTERM'} {victim}{', replaced' if self.awaits_successor else ''}"


FAULTS: Final = [
    Fault(is_kill, hits_master, awaits_successor=hits_master and is_slow)
    for is_slow in (False, True)
    for is_kill in (True, False)
    for hits_master in (True, False)
]


@attrs.frozen
class Deployment:
    """Three running servers, and the lines that tell HAProxy how to use them."""

    nodes: list[Server]
    """In the order of their starts."""
    balancer_lines: Sequence[str]
    sentinel_ports: Sequence[int]

    def masters(self) -> list[Server]:
        """Return the running nodes that report the role master."""
        return [node for node in self.nodes if node.running and node.call("ROLE")[0] == b"master"]

    def is_whole(self) -> bool:
        """Return whether there is one master, and both replicas follow it."""
        online = [sum("state=online" in line for line in node.info("replication").values()) for node in self.masters()]
        return online == [len(self.nodes) - 1]

    def save_logs(self, directory: Path) -> None:
        """Copy the logs of the nodes into a directory."""
        for node in self.nodes:
            (directory / f"node-{node.port}.log").write_text(node.log_text())

    def inflict(self, fault: Fault) -> None:
        """End a node, start it again, and wait until all nodes have their roles and the same data.

        Of the replicas, the one that has run longer is hit. The other one may have no clients yet.
        """
        master = self.masters()[0]
        victim = master if fault.hits_master else next(node for node in self.nodes if node is not master)
        self.nodes.sort(key=lambda node: node is victim)
        if fault.is_kill:
            victim.kill9()
        else:
            victim.stop()
        time.sleep(RESTART_SECONDS)
        if fault.awaits_successor:
            eventually(self.masters, RECOVERY_SECONDS, ignore=NOT_YET, message="a new master")
        victim.start()
        eventually(self.is_whole, RECOVERY_SECONDS, ignore=NOT_YET, message="one master with two replicas")
        offset = min(map(_offset_of, self.masters()))
        eventually(lambda: min(map(_offset_of, self.nodes)) >= offset, RECOVERY_SECONDS, message="replicas to catch up")


def _offset_of(node: Server) -> int:
    return int(node.info("replication")["master_repl_offset"])


@contextlib.contextmanager
def durable_shard() -> Iterator[Deployment]:
    """Run three of our nodes with plain ports."""
    with contextlib.ExitStack() as stack:
        shard = ClusterFixture(1, 2, create="hashslot-cli", appendonly="yes", cluster_node_timeout=DOWN_AFTER_MS)
        ports = []
        for node in shard.nodes:
            lease = lease_port()
            stack.callback(lease.release)
            node.directives["cluster-plain-port"] = lease.port
            ports.append(lease.port)
        with shard:
            servers = [f"server node-{port} 127.0.0.1:{port}" for port in ports]
            yield Deployment(list(shard.nodes), [*BALANCE_BLINDLY, *servers], ports)


@contextlib.contextmanager
def redis_with_sentinels(**directives: object) -> Iterator[Deployment]:
    """Run three redis-server and three redis-sentinel."""
    group = SentinelGroup(
        sentinels=["real"] * 3,
        nodes=["real"] * 3,
        node_directives={"save": DEFAULT_SAVE, **directives},
        sentinel_lines=[f"down-after-milliseconds {NAME} {DOWN_AFTER_MS}"],
    )
    for node in group.nodes:
        node.keeps_conf = True
    with group:
        servers = [f"server redis-{node.port} {node.address} check inter 1s" for node in group.nodes]
        yield Deployment(list(group.nodes), [*FIND_THE_MASTER, *servers], [each.port for each in group.sentinels])


DEPLOYMENTS: Final[dict[str, Callable[[], contextlib.AbstractContextManager[Deployment]]]] = {
    "hashslot": durable_shard,
    "redis": redis_with_sentinels,
    "redis-careful": partial(redis_with_sentinels, appendonly="yes", min_replicas_to_write=1),
}


@contextlib.contextmanager
def balancer(lines: Sequence[str], directory: Path) -> Iterator[int]:
    """Run HAProxy. Yield its port as soon as a write passes."""
    real_servers.require(real_servers.HAPROXY)
    lease, conf = lease_port(), directory / "haproxy.cfg"
    conf.write_text(HAPROXY.format(port=lease.port) + "".join(f"    {line}\n" for line in lines))
    process = processes.spawn(["haproxy", "-db", "-f", str(conf)], cwd=directory, log=directory / "haproxy.log")

    def write() -> object:
        with RawConnection(lease.port) as connection:
            return connection.call("SET", "ready", "")

    try:
        eventually(write, ignore=NOT_YET, message="a write through HAProxy")
        yield lease.port
    finally:
        processes.kill(process)
        lease.release()
