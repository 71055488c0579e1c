"""Faults in a cluster of several shards: masters fail in four ways, and slots move. Units: seconds."""

from __future__ import annotations

import contextlib
import random
import resource
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from tests.support.clusters import NOT_YET, ClusterFixture
from tests.support.cuttable_links import CuttableLinks
from tests.support.durable import DurableCluster
from tests.support.servers import Server, hashslot_cli
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

Fault = Callable[[Server, CuttableLinks], Callable[[], object]]
"""A function that begins a fault, and returns the function that ends it."""

FAULT_SECONDS: Final = 5.0
"""The duration of each fault. A failover takes less."""
HEAL_SECONDS: Final = 300.0
MOVED_SLOTS: Final = 20
"""Each reshard moves so many slots, from slot 0 on."""
FILE_BYTES_MAX: Final = 20_000
"""The size beyond which no file grows on a full disk. Only nodes.conf is smaller."""


def _kill(master: Server, _links: CuttableLinks) -> Callable[[], object]:
    master.kill9()
    return master.restart


def _stop(master: Server, _links: CuttableLinks) -> Callable[[], object]:
    master.pause()
    return master.resume


def _partition(master: Server, links: CuttableLinks) -> Callable[[], object]:
    links.isolate(master)
    return links.repair


def _fill_disk(master: Server, _links: CuttableLinks) -> Callable[[], object]:
    def limit(size_bytes: int) -> None:
        resource.prlimit(master.pid, resource.RLIMIT_FSIZE, (size_bytes, resource.RLIM_INFINITY))

    limit(FILE_BYTES_MAX)
    return lambda: limit(resource.RLIM_INFINITY) if master.running else master.restart()


FAULTS: Final[Mapping[str, Fault]] = {
    "kill -9": _kill,
    "SIGSTOP": _stop,
    "partition": _partition,
    "full disk": _fill_disk,
}


def has_only_left_other_values(output: str) -> bool:
    """Return whether ``fix`` has failed only because a key has different values on its owner and on another master.

    That happens if the source of MIGRATE dies before its replica has deleted the key, and clients then write to it.
    """
    errors = [line for line in output.splitlines() if line.startswith(("[ERR]", "Traceback"))]
    return bool(errors) and all(line.endswith("has a different value, which clients see") for line in errors)


class ClusterOperator:
    """The source of the faults of one cluster. It harms the masters of ``slots``, the first of which is slot 0."""

    def __init__(self, cluster: ClusterFixture, links: CuttableLinks, slots: Sequence[int], rng: random.Random) -> None:
        self._cluster, self._links, self._slots, self._rng = cluster, links, slots, rng
        self.all_nodes = cluster.nodes
        self.actions: dict[str, Callable[[], None]] = {
            **{name: partial(self._harm_a_master, fault) for name, fault in FAULTS.items()},
            "reshard": self._reshard,
            "kill -9 while a slot moves": self._interrupt_a_move,
        }

    def wait_until_healed(self) -> None:
        self._cluster.wait_ok(HEAL_SECONDS)
        self._wait_for_replicas()

    def _wait_for_replicas(self) -> None:
        def are_linked() -> bool:
            links = [node.info("replication").get("master_link_status") for node in self._cluster.nodes]
            return links.count("up") == len(links) - self._cluster.masters

        eventually(are_linked, HEAL_SECONDS, interval=0.2, ignore=NOT_YET, message="replicas in sync")

    def _harm_a_master(self, fault: Fault, master: Server | None = None) -> None:
        master = master or eventually(lambda: self._cluster.master_of(self._rng.choice(self._slots)), ignore=NOT_YET)
        repair = fault(master, self._links)
        time.sleep(FAULT_SECONDS)
        repair()

    def _ends_of_a_move(self) -> tuple[Server, Server]:
        source = self._cluster.master_of(0)
        masters = map(self._cluster.master_of, self._slots[1:])
        return source, self._rng.choice([master for master in masters if master is not source])

    def _reshard(self) -> None:
        source, target = eventually(self._ends_of_a_move, ignore=NOT_YET)
        ends = ("--from", self._cluster.node_id(source), "--to", self._cluster.node_id(target))
        if hashslot_cli("reshard", source.address, *ends, "--slots", str(MOVED_SLOTS), "--yes").returncode:
            self._fix()  # A busy machine has caused a failover.

    def _interrupt_a_move(self) -> None:
        """Begin to move slot 0, and kill one of the two masters. The CLI finishes a move that goes key by key."""
        source, target = eventually(self._ends_of_a_move, ignore=NOT_YET)
        with contextlib.suppress(OSError, ReplyError):  # A busy machine may cause a failover even earlier.
            if isinstance(self._cluster, DurableCluster):
                source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", self._cluster.node_id(target))
            else:
                self._move_most_keys(source, target)
        self._harm_a_master(FAULTS["kill -9"], self._rng.choice((source, target)))
        self._fix()

    def _move_most_keys(self, source: Server, target: Server) -> None:
        target.call("CLUSTER", "SETSLOT", 0, "IMPORTING", self._cluster.node_id(source))
        source.call("CLUSTER", "SETSLOT", 0, "MIGRATING", self._cluster.node_id(target))
        keys = [key for key in source.call("CLUSTER", "GETKEYSINSLOT", 0, 1000) if self._rng.random() < 0.8]
        source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 20_000, "REPLACE", "KEYS", *keys)

    def _fix(self) -> None:
        """Close all open slots. After a failover of the source, redis-server's target may be down until then."""

        def fix() -> bool:
            self._wait_for_replicas()
            address = self._cluster.nodes[0].address
            done = hashslot_cli("fix", address, "--search-multiple-owners", "--replace", stdin="yes\n")
            output = done.stdout + done.stderr
            is_excused = not isinstance(self._cluster, DurableCluster) and has_only_left_other_values(output)
            assert done.returncode == 0 or (done.returncode == 1 and is_excused), output
            self._cluster.wait_ok(FAULT_SECONDS)
            return True

        eventually(fix, HEAL_SECONDS, ignore=NOT_YET)
