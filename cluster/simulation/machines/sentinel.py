"""A machine that runs the real Sentinel."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.node.sentinel.adapter import SentinelAdapter
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import Master
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import CONFIG_PATH, Node, config_text
from cluster.simulation.system.host import Host

if TYPE_CHECKING:
    from cluster.simulation.world import World

MASTER: Final = "mymaster"
SENTINEL_PORT: Final = 26379


class Sentinel(Node):
    """A machine with a Sentinel. It has no data, so the world's checker hears only of its starts and its log."""

    arguments = ("--sentinel",)

    def __init__(self, world: World, number: int) -> None:
        super().__init__(world, 1000 + number, f"sentinel{number}", f"10.1.0.{number + 1}")
        self.checker = Rule(world)
        self.run_id = self.rng.randbytes(20).hex()
        self.lines = [f"myid {self.run_id}"]
        """The ``sentinel`` lines of the file at the first start, without that word."""
        self.periods: dict[str, int] = {}
        """The periods that SENTINEL DEBUG sets after each start."""

    @property
    def sentinel_engine(self) -> SentinelEngine:
        adapter = self.server.sentinel
        assert isinstance(adapter, SentinelAdapter)
        return adapter.engine

    @property
    def watched(self) -> Master:
        """The Sentinel's record of the master."""
        return self.sentinel_engine.state.masters[MASTER]

    @property
    def master(self) -> Node:
        """The server to which this Sentinel sends clients."""
        return self.world.node_at(self.watched.current_address().ip) or self

    def saved_lines(self, *, is_synced: bool = True) -> list[str]:
        """Return the ``sentinel`` lines of the file, without that word. ``is_synced``: as after a power cut."""
        lines = (self.disk.read(CONFIG_PATH, is_synced=is_synced) or b"").decode().splitlines()
        return [line.removeprefix("sentinel ") for line in lines if line.startswith("sentinel ")]

    def saved_epoch(self, directive: str, *, is_synced: bool = True) -> int:
        """Return the ``leader-epoch`` or the ``config-epoch`` in the file, or 0."""
        lines = self.saved_lines(is_synced=is_synced)
        return max((int(line.split()[-1]) for line in lines if line.startswith(f"{directive} ")), default=0)

    def start(self) -> None:
        if self.disk.read(CONFIG_PATH) is None:
            common = config_text({"port": SENTINEL_PORT, "protected_mode": False, "loglevel": "warning"})
            if (behavior := self.world.settings.get("failover_behavior", "default")) != "default":
                common += f"failover-behavior {behavior}\n"
            self.disk.write(CONFIG_PATH, (common + "".join(f"sentinel {line}\n" for line in self.lines)).encode())
        self.world.checker.before_start(self)
        super().start()
        self.is_starting, self.has_started = False, True
        self.send_periods()

    def send_periods(self) -> None:
        """Send ``periods`` to the process. No file keeps them."""
        if self.periods and self.is_running:
            words = [word for pair in self.periods.items() for word in pair]
            self.request([["SENTINEL", "DEBUG", *words]], lambda _replies: None)

    def _write_configuration(self) -> None:
        """Leave the file alone: the world's directives are those of the servers."""

    def _note(self, level: int, text: str) -> None:
        super()._note(level, text)
        self.world.checker.on_sentinel_log(self, text)

    def process_ends(self) -> None:
        Host.process_ends(self)
        if self.process.exit_code > 0:
            self.world.fail(f"{self} has exited with {self.process.exit_code}: {self.log[-1:]}")
