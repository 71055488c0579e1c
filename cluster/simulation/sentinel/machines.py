"""The machines of a set with Sentinels: servers without cluster mode, and Sentinels. Both run the real node."""

from __future__ import annotations

import re
import signal
from typing import TYPE_CHECKING, Final

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.node.monitoring.log import NOTICE
from cluster.node.sentinel.adapter import SentinelAdapter
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import Master
from cluster.simulation.machines.server import CONFIG_PATH, PORT, SimulatedServer, address_of, config_text
from cluster.simulation.system.host import Host

if TYPE_CHECKING:
    from cluster.simulation.sentinel.world import SentinelWorld

MASTER: Final = "mymaster"
SENTINEL_PORT: Final = 26379
_REPLICAOF: Final = re.compile(rb"^replicaof .*\n", re.MULTILINE)


class WatchedServer(SimulatedServer):
    """A server that Sentinels watch and reconfigure. The first one begins as the master of the others."""

    _meant = _source = ""

    def config_text(self) -> str:
        """Return the operator's file. When he writes a new one, he keeps the master that the Sentinels have named."""
        if (text := super().config_text()) != self._meant:
            first = f"replicaof {address_of(0)} {PORT}\n" if self.index else ""
            present = self.disk.read(CONFIG_PATH)
            self._meant, self._source = text, b"".join(_REPLICAOF.findall(present)).decode() if present else first
        return text + self._source

    def replicate(self, master: SimulatedServer) -> None:
        """Send REPLICAOF to this replica. ``master`` may be a replica too, but not one of this server."""
        above = [master]
        while (source := self.world.server_at(above[-1].replication.state.master_host)) and source not in above:
            above.append(source)
        if self in above or not self.replication.state.is_replica:
            raise CommandError(b"ERR a master would lose its data")
        super().replicate(master)


class SimulatedSentinel(SimulatedServer):
    """A machine with a Sentinel. It has no data, so only the judge of the elections hears of it."""

    arguments = ("--sentinel",)
    world: SentinelWorld

    def __init__(self, world: SentinelWorld, index: int, number: int) -> None:
        super().__init__(world, index, f"sentinel{number}", f"10.1.0.{number + 1}")
        self.run_id = self.rng.randbytes(20).hex()
        self.lines: list[str] = []
        """Further ``sentinel`` lines of the operator, without that word."""
        self.events: list[tuple[int, str, str]] = []
        """The events of all processes, each with the world's time, its name and its text."""

    @property
    def engine(self) -> SentinelEngine:
        adapter = self.server.sentinel
        assert isinstance(adapter, SentinelAdapter)
        return adapter.engine

    @property
    def master(self) -> Master:
        return self.engine.state.masters[MASTER]

    def saved_lines(self, *, is_synced: bool = True) -> list[str]:
        """Return the ``sentinel`` lines of the file, without that word. ``is_synced``: as after a power cut."""
        lines = (self.disk.read(CONFIG_PATH, is_synced=is_synced) or b"").decode().split("\n")
        return [line.removeprefix("sentinel ") for line in lines if line.startswith("sentinel ")]

    def config_text(self) -> str:
        lines = [f"myid {self.run_id}", *self.world.monitor_lines(), *self.lines]
        common = config_text({"port": SENTINEL_PORT, "protected_mode": False, "loglevel": "warning"})
        return common + "".join(f"sentinel {line}\n" for line in lines)

    def start(self) -> None:
        super().start()
        self.is_starting = False
        self.world.elections.started(self)
        self.send_timings()

    def send_timings(self) -> None:
        """Send the periods of the simulation with SENTINEL DEBUG. No file keeps them."""
        words = [word for name, value in self.world.timings.items() for word in (name.replace("_", "-"), str(value))]
        if words and self.is_running:
            self.request([["SENTINEL", "DEBUG", *words]], lambda _replies: None)

    def fail_over(self, mode: FailoverMode) -> None:
        """Order a failover: a coordinated one, or one that does not ask the master. Raises CommandError."""
        is_coordinated = mode is FailoverMode.NORMAL
        self.command("SENTINEL", "FAILOVER", MASTER, *(["COORDINATED"] if is_coordinated else []))

    def _note(self, level: int, text: str) -> None:
        if level >= NOTICE:
            self.log.append(f"{self.world.now_ms} {text}")
            self.world.trace(self.name, text)
        if text.startswith(("+", "-")):
            name, _, rest = text.partition(" ")
            self.events.append((self.world.now_ms, name, rest))
        self.world.elections.on_log(self, text)

    def process_waits(self) -> None:
        if self.server.statistics.internal_errors:
            self.world.checker.fail(f"{self} reports an unexpected exception: {self.log[-1]}")

    def process_ends(self) -> None:
        Host.process_ends(self)
        if self.process.exit_code not in (0, -signal.SIGKILL):
            self.world.checker.fail(f"{self} has exited with {self.process.exit_code}: {self.log[-1:]}")

    def cut_power(self) -> None:
        Host.cut_power(self)
