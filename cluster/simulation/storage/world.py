"""The simulation of one shard, or of a chain of servers without cluster mode, whose files are judged.

Always      diary.py checks each start. A log has no write twice, and none in another place than its reply has named.
Healed      No server stays in a load. All copies have the same keys, values, expiry times and functions.
"""

from __future__ import annotations

import functools
from collections import Counter
from typing import cast

from cluster.simulation.clients.connection import Word
from cluster.simulation.clients.keys import ENTRY_BYTES, entry
from cluster.simulation.judges.history import WRITE_MS, History, Write
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import PORT, SimulatedServer, address_of
from cluster.simulation.storage.diary import OTHER_DATABASE, OTHER_LOG, SLOTS, Diary, state_of
from cluster.simulation.world import World

_LIBRARY = "#!lua name=library\nredis.register_function('number', function() return %d end)"


class StorageHistory(History):
    """The clients of a simulation with diaries."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.diary = functools.cache(Diary)
        self.acknowledged_logs = dict.fromkeys(SLOTS, b"")
        """The latest log of each slot that a reply has confirmed since the last FLUSHALL."""

    def run_clients(self) -> None:
        """Send a request to a server that takes itself for a master."""
        world, rng = self.world, self.world.rng
        slot, chance = rng.choice(SLOTS), rng.randrange(32)
        servers = [node for node in world.nodes if node.is_awake and not node.is_starting]
        masters = [node for node in servers if not node.replication.state.is_replica]
        if masters and self.is_writing:
            master = rng.choice(masters)
            if world.now_ms % 500 < 150 and len(master.server.keyspace.databases) > OTHER_DATABASE:
                world.clients.issued += 1
                append: list[Word] = ["APPEND", OTHER_LOG, entry(world.clients.issued)]
                master.request([["SELECT", OTHER_DATABASE], append, ["SELECT", 0]], lambda _replies: None)
            else:
                self.write(master, slot)
            if chance < 4:
                self.read(rng.choice(servers), slot)
            elif chance == 8:
                master.request([["FUNCTION", "LOAD", "REPLACE", _LIBRARY % world.now_ms]], lambda _replies: None)
        world.scheduler.after(WRITE_MS, self.run_clients)

    def write(self, server: SimulatedServer, slot: int) -> None:
        def answered(number: int, length: int) -> None:
            now_ms, place = self.world.now_ms, SLOTS.index(slot)
            self.writes.setdefault(slot, []).append(Write(number, slot, server, now_ms, None, server, now_ms))
            self._places[number] = length
            log = state_of(server)[place][: length * ENTRY_BYTES]
            if log.endswith(entry(number)) and server.is_running and not server.is_loading:
                self.acknowledged_logs[slot] = log
                self.diary(server).acknowledged(place, log)

        self.world.clients.write(server, slot, answered)

    def flushed(self, server: SimulatedServer) -> None:
        self.acknowledged_logs = dict.fromkeys(SLOTS, b"")

    def look(self, server: SimulatedServer) -> None:
        self.diary(server).look()

    def on_log(self, server: SimulatedServer, text: str) -> None:
        self.diary(server).on_log(text)

    def ended(self, server: SimulatedServer) -> None:
        self.diary(server).ended()

    def lost_power(self, server: SimulatedServer) -> None:
        if not server.is_running:
            self.diary(server).lost_power()

    def restarted(self, server: SimulatedServer) -> None:
        if not server.expected_errors:  # A wrong setting has made commands of its file fail.
            self.diary(server).restarted()

    def check_end(self) -> None:
        master, *replicas = self.world.nodes
        for numbers in master.writes().values():
            self.check_numbers(master, numbers)
        contents = master.contents().items()
        for other in replicas:
            if keys := sorted({key for key, _ in contents ^ other.contents().items()}):
                self.world.checker.fail(f"{master} and {other} are in step, and differ in {keys[:3]}")

    def losses(self) -> dict[str, int]:
        kept = {number for numbers in self.world.nodes[0].writes().values() for number in numbers}
        return Counter("storage" for writes in self.writes.values() for write in writes if write.number not in kept)


class StorageWorld(World):
    """The simulation of one ordinary shard."""

    history_class = StorageHistory

    def __init__(self, seed: int, **settings: int | bool | str) -> None:
        super().__init__(seed, 0, **settings)
        self.history = self.history_class(self)
        self._ranking: list[SimulatedServer] = []

    def hosts(self) -> list[SimulatedServer]:
        """Return the list whose indexes faults use. After each healing, the master is first."""
        self._ranking += self.nodes[len(self._ranking) :]
        return self._ranking

    def observe(self) -> None:
        """Observe nothing: it does not matter for the checks which nodes are cut off."""

    def check_healed(self, limit_ms: int = 60_000) -> int:
        def copies_are_in_step() -> bool:
            self.heal()  # Again and again, because a shutdown can end late.
            if any(node.is_loading or not node.process.loop.is_idle for node in self.nodes):
                return False
            self.history.is_writing = not self.is_healed()
            is_stopping = any(node.server.stopping.options for node in self.nodes)
            return self.is_healed() and not is_stopping and self.history.copies_are_equal()

        took_ms = self.run_until(copies_are_in_step, min(limit_ms, 15_000))
        self.history.check_end()
        self.hosts().sort(key=lambda node: node.replication.state.is_replica)
        self.history.is_writing = True
        return took_ms


class ChainWorld(StorageWorld):
    """The simulation of servers without cluster mode. Each replicates the one before it."""

    node_class = cast(type[SimulatedNode], SimulatedServer)

    def start_cluster(self, masters: int, replicas_each: int) -> None:
        self.settings = {name: value for name, value in self.settings.items() if not name.startswith("cluster")}
        for index in range(masters + replicas_each):
            self.own_settings[index] = {"replicaof": f"{address_of(index - 1)} {PORT}"} if index else {}
            self.add_node()
        self.check_healed()

    def with_names(self, text: str) -> str:
        return text

    def is_healed(self) -> bool:
        """Make a promoted server a replica again. A server that stays in a load keeps this from being called."""
        for master, node in zip(self.nodes, self.nodes[1:], strict=False):
            if not node.replication.state.is_replica:
                node.order("REPLICAOF", master.ip, PORT)
        return True
