"""Simulated servers for the tests of safety snapshots, and a client that keeps deleting keys."""

from __future__ import annotations

import io
import re
from collections.abc import Callable

from cluster.simulation.machines.node import DIR, Configuration, Node
from cluster.simulation.world import World
from cluster.store.persistence.rdb_entries import EntryParser
from cluster.store.recovery.safety_snapshots import SafetySnapshot, State, listed_in

LIMIT_MS = 30_000
SLOT = 3300
"""The slot of the keys with the tag {b}. The first master has it."""
FILES: dict[str, Configuration] = {"snapshot": {"appendonly": False, "save": "3600 1"}, "aof": {"save": ""}}
FULL_SYNC = "MASTER <-> REPLICA sync: Finished with success"


class Scene:
    """A simulation whose first shard has keys. ``shard`` begins with its first master."""

    def __init__(self, world: World, shard: list[Node]) -> None:
        self.world, self.shard = world, shard
        self.jobs = 0
        self.has_queue = False
        self.fill("old", 20)

    @classmethod
    def of_cluster(cls, files: str = "aof", masters: int = 3, replicas: int = 1, **settings: int | bool | str) -> Scene:
        world = World(1, **FILES[files] | settings)
        world.start_cluster(masters, replicas)
        return cls(world, list(world.nodes[::masters]))

    @classmethod
    def of_replication(cls, files: str = "aof", servers: int = 2, **settings: int | bool | str) -> Scene:
        world = World(1, **FILES[files] | settings)
        world.start_servers(servers)
        return cls(world, list(world.nodes))

    @property
    def master(self) -> Node:
        (master,) = (server for server in self.shard if server.serves(SLOT))
        return master

    def fill(self, name: str, count: int, server: Node | None = None) -> None:
        pairs = (word for number in range(count) for word in (f"{{b}}{name}{number}", name))
        assert (server or self.master).command("MSET", *pairs, wait_ms=1000) == b"OK"
        self.world.run(300)

    def start_queue(self) -> None:
        """Let a client add a job and delete an earlier one, every 40 ms. Each stale copy then has deleted keys."""
        self.has_queue = True
        self._work()

    def _work(self) -> None:
        masters = [server for server in self.shard if server.serves(SLOT)]
        if len(masters) == 1:
            self.jobs += 1
            requests = [["SET", f"{{b}}job{self.jobs}", "x"], ["DEL", f"{{b}}job{self.jobs - 3}"]]
            masters[0].request(requests, lambda _replies: None)
        if self.has_queue:
            self.world.scheduler.after(40, self._work)

    def until(self, condition: Callable[[], object]) -> None:
        self.world.run_until(condition, LIMIT_MS)

    def stop(self, *servers: Node) -> None:
        for server in servers:
            server.shut_down()
        self.until(lambda: not any(server.is_running for server in servers))

    def start_without_refill(self, master: Node) -> None:
        """Start a master that cannot reach its replicas before it serves."""
        pairs = {(master.ip, server.ip): True for server in self.shard if server is not master}
        self.world.network.rejected |= pairs
        master.start()
        self.until(lambda: master.is_ready)
        for pair in pairs:
            del self.world.network.rejected[pair]

    def is_in_sync(self) -> bool:
        running = [server for server in self.shard if server.is_running]
        replicas = [server for server in running if not server.serves(SLOT)]
        return len(running) - len(replicas) == 1 and all(each.replication.state.link_up for each in replicas)

    def settle(self) -> None:
        """Wait until the shard is in sync, and each of its safety snapshots has a verdict."""
        self.world.run(300)
        self.until(self.is_in_sync)
        self.world.run(1200)
        self.until(lambda: all(file.state is not State.UNCHECKED for file in self.kept()))

    def kept(self) -> list[SafetySnapshot]:
        return [file for server in self.world.nodes if server.is_running for file in kept_by(server)]

    def states(self) -> list[State]:
        return [file.state for file in self.kept()]


def kept_by(server: Node) -> list[SafetySnapshot]:
    return listed_in(server.command("INFO", "persistence", wait_ms=1000).decode())


def keys_in(server: Node, file: SafetySnapshot) -> set[str]:
    content = server.disk.read(f"{DIR}/{file.name}", is_synced=True)
    assert content is not None
    portions = EntryParser(len(content)).portions(io.BytesIO(content))
    return {entry.key.decode() for entries in portions for entry in entries}


def names(name: str, count: int) -> set[str]:
    return {f"{{b}}{name}{number}" for number in range(count)}


def logged(server: Node, text: str) -> int:
    return sum(text in line for line in server.log)


def remove_marks(server: Node) -> None:
    """Make the AOF of a stopped server look like one that Redis has written."""
    for path, content in server.disk.files(DIR).items():
        if path.endswith(".incr.aof"):
            server.disk.write(path, re.sub(rb"\*2\r\n\$4\r\nPING\r\n[^\n]*\n[^\n]*\n", b"", content))
        elif path.endswith(".base.rdb"):  # A checksum of zero is not checked.
            server.disk.write(path, content.replace(b"hashslot-origin", b"hashslot-absent")[:-8] + bytes(8))
