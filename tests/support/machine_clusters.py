"""Durable shards with a machine for each node, and clients whose acknowledged writes can be checked. Units: seconds."""

from __future__ import annotations

import contextlib
import itertools
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple, Self

from tests.support.clusters import Creation, key_slot
from tests.support.durable import DurableCluster
from tests.support.machines import Machine, Network
from tests.support.servers import Server, hashslot_cli
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import RawConnection, ReplyError

KEY: Final = "{set}numbers"
"""The set to which the writers add their numbers."""

Write = Callable[[int], bool]
"""A function that writes a number, and returns whether the server has acknowledged it. It may raise OSError."""
Connect = Callable[[], contextlib.AbstractContextManager[Write]]

_numbers = itertools.count()


class Acknowledgement(NamedTuple):
    """A written number, with the monotonic times of its request and its reply."""

    number: int
    sent: float
    answered: float


class Writer:
    """A client on a machine that writes a new number after each pause. It connects again after an error."""

    def __init__(self, machine: Machine, connect: Connect, pause: float = 0.02) -> None:
        self.acknowledged: list[Acknowledgement] = []
        self._machine, self._connect, self._pause = machine, connect, pause
        self._stop = threading.Event()

    def __enter__(self) -> Self:
        self._thread = self._machine.start_thread(self._run)
        return self

    def __exit__(self, *_error: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stop.wait(self._pause):
            with contextlib.suppress(OSError), self._connect() as write:
                while not self._stop.is_set():
                    number, sent = next(_numbers), time.monotonic()
                    if write(number):
                        self.acknowledged.append(Acknowledgement(number, sent, time.monotonic()))
                    self._stop.wait(self._pause)

    def served_at(self, since: float) -> float | None:
        """Return the time of the first acknowledgement of a write that was sent after `since`."""
        return next((each.answered for each in self.acknowledged if each.sent > since), None)

    def lost(self, kept: set[int]) -> int:
        """Return the count of acknowledged numbers that are not among `kept`."""
        return sum(each.number not in kept for each in self.acknowledged)


def wait_for_write(writers: list[Writer], since: float) -> float:
    """Wait until one of the writers is served after `since`, and return the time of that reply."""
    times = eventually(
        lambda: [served for writer in writers if (served := writer.served_at(since))], message="an acknowledged write"
    )
    return min(times)


def set_client(host: str, port: int, tls: ssl.SSLContext | None = None) -> Connect:
    """Return a client that adds to KEY at one address. It follows no redirection, and waits long for a reply."""

    @contextlib.contextmanager
    def connect() -> Iterator[Write]:
        with RawConnection(port, host, tls=tls) as connection:
            yield lambda number: not isinstance(connection.ask("SADD", KEY, number), ReplyError)

    return connect


def numbers_on(server: Server) -> set[int]:
    """Return the members of KEY."""
    return set(map(int, server.call("SMEMBERS", KEY)))


class ClusterOnMachines(DurableCluster):
    """The durable shards that `redis-cluster-cli create` makes, with the default timeouts."""

    def __init__(self, network: Network, masters: int = 1, replicas: int = 2, **directives: Any) -> None:
        super().__init__(masters, replicas, create="hashslot-cli", **directives)
        self.machine_of = {node: network.add_machine() for node in self.nodes}
        for node, machine in self.machine_of.items():
            node.put_on(machine)
            for name in {"durable_writes", "cluster_node_timeout"}.difference(directives):
                del node.directives[name.replace("_", "-")]

    def form_by_tool(self, tool: Creation, timeout: float = PATIENCE) -> str:
        first = self.nodes[0]
        words = ["create", "--replicas", str(self.replicas), "--yes", *(node.address for node in self.nodes)]
        options = first.tls.options() if first.tls else []
        done = self.machine_of[first].call(lambda: hashslot_cli(*words, *options, timeout=timeout))
        assert done.returncode == 0, f"{tool} create: status {done.returncode}\n{done.stdout}\n{done.stderr}"
        self.wait_in_sync(timeout)
        return done.stdout

    def shard(self) -> list[Server]:
        """Wait until the cluster is whole. Return the nodes that have KEY, with their master first."""
        self.wait_ok()
        self.wait_in_sync()
        master = self.master_of(key_slot(KEY.encode()))
        return [master, *self.replicas_of(master)]

    def client_of(self, node: Server, port: int | None = None) -> Connect:
        """Return a client of a node's client port, or of another port of that node."""
        context = node.tls.client_context() if node.tls else None
        if context:
            context.check_hostname = False  # All machines share one certificate.
        return set_client(self.machine_of[node].ip, port or node.port, context)
