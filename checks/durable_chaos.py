"""Acknowledged increments under faults: durable shards beside redis-server, without and with WAIT 1.

    python -m checks.durable_chaos --increments 10000000

Masters are killed, stopped and cut off, their disks fill up, and slots move. One move in each round loses a master
halfway. After a request without an answer, a client takes a new counter. So no increment that was never acknowledged
can hide a lost one. Units: seconds.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import random
import resource
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from checks.chaos import FAULT_SECONDS, FAULTS, HEAL_SECONDS, MASTERS, NODE_TIMEOUT_MS
from tests.support.clusters import NOT_YET, ClusterFixture, key_slot, slot_ranges
from tests.support.cuttable_links import CuttableLinks
from tests.support.durable import DurableCluster
from tests.support.real_servers import real_redis_missing
from tests.support.servers import Server, hashslot_cli
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError, encode
from tests.support.writers import RETRY_PAUSE, RedirectingClient

Fault = Callable[[Server, CuttableLinks], Callable[[], object]]
"""A function that begins a fault, and returns the function that ends it."""

KINDS: Final = ("durable", "redis", "redis-wait")
PIPELINE: Final = 100
REPLY_SECONDS: Final = 2.0
WAIT_MS: Final = 1000
MOVED_SLOTS: Final = 20
"""Each reshard moves so many slots, from slot 0 on."""
FILE_BYTES_MAX: Final = 20_000
"""The size beyond which no file grows on a full disk. Only nodes.conf is smaller."""


def _port_in(redirection: Exception) -> int:
    return int(str(redirection).rpartition(":")[2])


class SlotClients:
    """A client that increments counters of one slot, and another one that reads them."""

    def __init__(self, ports: Sequence[int], slot: int, *, waits: bool) -> None:
        self.acknowledged = self.lost = self.reads = self.reads_back = 0
        self._ports, self._slot, self._waits = ports, slot, waits
        tag = next(number for number in itertools.count() if key_slot(b"%d" % number) == slot)
        self._names = (f"{{{tag}}}{number}" for number in itertools.count())
        self._key = next(self._names)
        self._is_in_doubt = False
        """True while increments of the present counter have no answer."""
        self._written: Counter[str] = Counter()
        self._read: Counter[str] = Counter()
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=work, daemon=True) for work in (self._write, self._keep_reading)]
        for thread in self._threads:
            thread.start()

    def _write(self) -> None:
        port = self._ports[0]
        while not self._stop.is_set():
            try:
                with RawConnection(port, timeout=REPLY_SECONDS) as connection:
                    while not self._stop.is_set():
                        self._increment_anywhere(connection)
            except (OSError, ReplyError) as error:
                port = _port_in(error) if str(error).startswith("MOVED") else random.choice(self._ports)
                if isinstance(error, OSError) and self._is_in_doubt:
                    self._key, self._is_in_doubt = next(self._names), False
                time.sleep(RETRY_PAUSE)

    def _increment_anywhere(self, connection: RawConnection) -> None:
        try:
            self._increment(connection, b"")
        except ReplyError as error:
            if not str(error).startswith("ASK"):
                raise
            with RawConnection(_port_in(error), timeout=REPLY_SECONDS) as target:
                self._increment(target, encode("ASKING"))

    def _increment(self, connection: RawConnection, prefix: bytes) -> None:
        """Send a pipeline of increments. Raises ReplyError if one is refused, and OSError if one has no answer."""
        self._is_in_doubt = True
        connection.sendall((prefix + encode("INCR", self._key)) * PIPELINE)
        replies = [connection.reply() for _ in range(PIPELINE * (2 if prefix else 1))]
        values = [reply for reply in replies if isinstance(reply, int)]
        if values and self._waits and connection.ask("WAIT", 1, WAIT_MS) not in (1, 2):
            raise TimeoutError("no replica has the increments")
        self._is_in_doubt = False
        for value in values:
            self.lost += max(0, self._written[self._key] + 1 - value)
            self._written[self._key] = value
        self.acknowledged += len(values)
        if len(values) < PIPELINE:
            raise next(reply for reply in replies if isinstance(reply, ReplyError))

    def _keep_reading(self) -> None:
        client = RedirectingClient(self._ports, timeout=REPLY_SECONDS)
        while not self._stop.wait(RETRY_PAUSE):
            try:
                self._get(client, self._key)
            except (OSError, ReplyError):
                client.try_another_seed()
        client.close()

    def _get(self, client: RedirectingClient, key: str) -> int:
        known = max(self._read[key], self._written[key])
        value = self._read[key] = int(client.call(key, "GET", key, slot=self._slot) or 0)
        self.reads += 1
        self.reads_back += value < known
        return value

    def wait_for_service(self) -> None:
        before = self.acknowledged
        eventually(lambda: self.acknowledged > before, HEAL_SECONDS, message=f"an increment in slot {self._slot}")

    def finish(self) -> None:
        """Stop, and compare each counter with what clients were told."""
        self._stop.set()
        for thread in self._threads:
            thread.join()
        client = RedirectingClient(self._ports)
        keys = list(self._written | self._read)

        def compare_the_rest() -> bool:
            while keys:
                self.lost += max(0, self._written[keys[-1]] - self._get(client, keys[-1]))
                keys.pop()
            return True

        eventually(compare_the_rest, HEAL_SECONDS, ignore=NOT_YET)
        client.close()


def _fill_disk(master: Server, _links: CuttableLinks) -> Callable[[], object]:
    def limit(size_bytes: int) -> None:
        resource.prlimit(master.pid, resource.RLIMIT_FSIZE, (size_bytes, resource.RLIM_INFINITY))

    limit(FILE_BYTES_MAX)
    return lambda: limit(resource.RLIM_INFINITY) if master.running else master.restart()


class Operator:
    """The source of the faults of one cluster."""

    def __init__(self, cluster: ClusterFixture, links: CuttableLinks, slots: Sequence[int]) -> None:
        self._cluster, self._links, self._slots = cluster, links, slots
        self._rng = random.Random(1)
        faults = {**FAULTS, "full disk": _fill_disk}
        self.steps: dict[str, Callable[[], None]] = {
            **{name: partial(self._harm_a_master, fault) for name, fault in faults.items()},
            "reshard": self._reshard,
            "kill -9 while a slot moves": self._interrupt_a_move,
        }

    def wait_until_healed(self) -> None:
        self._cluster.wait_ok(HEAL_SECONDS)
        self._wait_for_replicas()

    def _wait_for_replicas(self) -> None:
        def are_linked() -> bool:
            links = [node.info("replication").get("master_link_status") for node in self._cluster.nodes]
            return links.count("up") == len(links) - MASTERS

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
            assert done.returncode == 0, done.stdout + done.stderr
            self._cluster.wait_ok(FAULT_SECONDS)
            return True

        eventually(fix, HEAL_SECONDS, ignore=NOT_YET)


def run(kind: str, increments: int, progress: Callable[[str], None]) -> Counter[str]:
    """Inject rounds of all faults until so many increments are acknowledged. Return the totals."""
    directives: dict[str, Any] = {"cluster_node_timeout": NODE_TIMEOUT_MS, "appendonly": "yes"}
    cluster = (
        DurableCluster(MASTERS, 2, **directives)
        if kind == "durable"
        else ClusterFixture(MASTERS, 2, "real", repl_diskless_sync_delay=0, **directives)
    )
    totals = Counter[str]()
    with CuttableLinks(cluster.nodes) as links, cluster:
        slots = [0, *(last for _, last in slot_ranges(MASTERS))]
        ports = [node.port for node in cluster.nodes]
        clients = [SlotClients(ports, slot, waits=kind == "redis-wait") for slot in slots]
        operator = Operator(cluster, links, slots)
        while totals["acknowledged"] < increments:
            for name, step in operator.steps.items():
                step()
                operator.wait_until_healed()
                for client in clients:
                    client.wait_for_service()
                totals["faults"] += 1
                totals["acknowledged"] = sum(client.acknowledged for client in clients)
                progress(f"{kind}: {name}, {totals['acknowledged']:,} increments so far")
        for client in clients:
            client.finish()
            totals.update({"lost": client.lost, "reads": client.reads, "reads that went back": client.reads_back})
        totals["acknowledged"] = sum(client.acknowledged for client in clients)
    return totals


def main(arguments: list[str]) -> int:
    """Print a line for each kind of cluster. Return 1 if durable shards have broken their promise."""
    parser = argparse.ArgumentParser(prog="python -m checks.durable_chaos", description="Writes under faults.")
    parser.add_argument("--increments", type=int, default=10_000_000, help="for each kind (default: 10,000,000)")
    parser.add_argument("--only", action="append", choices=KINDS, help="a kind of cluster; may be given several times")
    options = parser.parse_args(arguments)
    if reason := real_redis_missing():
        print(f"chaos compares with redis-server: {reason}", file=sys.stderr)
        return 1
    has_failed = False
    for kind in options.only or KINDS:
        totals = run(kind, options.increments, lambda text: print(text, file=sys.stderr, flush=True))
        print(f"{kind}: " + ", ".join(f"{count:,} {name}" for name, count in totals.items()), flush=True)
        has_failed |= kind == "durable" and totals["lost"] + totals["reads that went back"] > 0
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
