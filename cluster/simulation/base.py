"""The part of a simulation that clusters and Sentinels share: time, network, clients, faults and the trace."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from typing import Any, Final, Generic, TypeVar

from cluster.gossip.messages import MessageType
from cluster.simulation.clients.requests import Clients
from cluster.simulation.judges.checker import Checker
from cluster.simulation.judges.history import History
from cluster.simulation.judges.sharing import SharingJudge
from cluster.simulation.machines.bus import Bus
from cluster.simulation.machines.server import Configuration, SimulatedServer
from cluster.simulation.system.loop import seed_trio
from cluster.simulation.system.network import LOSS_DELAY_MS, Network
from cluster.simulation.system.scheduler import EPOCH_MS, Scheduler

OBSERVE_MS: Final = 50
SNAPSHOT_MS_MIN: Final = 20

ServerT = TypeVar("ServerT", bound=SimulatedServer)


class Simulation(Generic[ServerT]):
    """A simulation of servers, with its clock, network, clients and checker."""

    masters_ask_first = False
    """True if a master that has started serves only after a majority of masters has answered it."""

    announces_masters = False
    """True if a promotion counts only when the simulation calls ``history.take_slots``."""

    def __init__(self, seed: int, settings: Configuration) -> None:
        self.seed = seed
        close_simulation()
        _RUNNING.append(self)
        seed_trio(seed)
        self._load_ms = 0
        self.rng = random.Random(seed)
        self.scheduler = Scheduler()
        self.network = Network(self.scheduler, self.rng)
        self.bus = Bus(self)
        self.clients = Clients(self)
        self.checker = Checker(self)
        self.history = History(self)
        self.shared = SharingJudge(self)
        self.on_trace: Callable[[str], None] | None = None
        """Called with each line of the trace."""
        self.settings: Configuration = {"appendonly": True, "repl_diskless_sync_delay": 0} | settings
        self.network.buffer_bytes = int(self.settings.pop("network_buffer_bytes", self.network.buffer_bytes))
        self.spare_replicas = int(self.settings.pop("spare_replicas", 0))
        self.follower_count = int(self.settings.pop("followers", 0))
        self.own_settings: dict[int, Configuration] = {}
        """The settings that single servers read at each start, by their index."""
        self.nodes: list[ServerT] = []
        self.followers: list[SimulatedServer] = []
        """The servers without cluster mode that replicate a node of a cluster."""
        self._isolated_since_ms: dict[int, int] = {}
        """The time since which each server has been cut off from the majority, by its index."""
        self.sync_ms_max = 0
        """The longest time that a fault has let a sync take. Nodes wait for some syncs."""
        self._slow_until_ms = 0
        self._slow_delay_ms = 0

    @property
    def load_ms(self) -> int:
        """The time that a server takes to read a data file. A child takes a quarter of it to write one."""
        return self._load_ms

    @load_ms.setter
    def load_ms(self, load_ms: int) -> None:
        self._load_ms = load_ms
        for node in self.copies():
            node.disk.load_ms, node.child_ms = load_ms, max(SNAPSHOT_MS_MIN, load_ms // 4)

    def add(self, server: ServerT) -> ServerT:
        """Add a server, and start it."""
        self.nodes.append(server)
        self.load_ms = self._load_ms
        server.start()
        return server

    def copies(self) -> list[SimulatedServer]:
        """Return all servers that hold data: the nodes, and the followers outside a cluster."""
        return [*self.nodes, *self.followers]

    def server_at(self, ip: str | None) -> ServerT | None:
        """Return the server with this address."""
        return next((node for node in self.nodes if node.ip == ip), None)

    # -- to be defined for each kind of simulation ------------------------------------------------------

    def write_limit_ms(self, server: ServerT) -> int:
        """Return the longest time for which a master may accept writes after it was cut off or replaced."""
        raise NotImplementedError

    def check_old_master(self, server: ServerT, successor: SimulatedServer, replaced_ms: int) -> None:
        """Fail if ``server``, which accepts a write, should know that it was replaced at this time."""

    def is_known_as_master(self, _server: ServerT) -> bool:
        """Return whether clients may take ``server`` for a master. In a cluster they ask the server itself."""
        return True

    def data_age_ms_max(self, server: SimulatedServer) -> int:
        """Return the greatest age of the data with which a replica may become master; 0 for no limit."""
        raise NotImplementedError

    def hears_majority(self, server: ServerT) -> bool:
        """Return whether the network lets ``server`` hear those that decide about its role."""
        raise NotImplementedError

    def owner_of(self, slot: int) -> ServerT | None:
        """Return the server that accepts writes to ``slot``, or None if there is none or more than one."""
        serving = [node for node in self.nodes if node.serves(slot)]
        return serving[0] if len(serving) == 1 else None

    def with_names(self, text: str) -> str:
        """Return ``text`` with the names of servers in place of their ids."""
        return text

    # -- time -----------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        return self.scheduler.now_ms

    @property
    def typical_delay_ms(self) -> int:
        """The time within which nearly all data arrives."""
        return self.usual_delay_ms + max(self.bus.late_ms.values(), default=0)

    @property
    def usual_delay_ms(self) -> int:
        """The same for types of messages that are not delayed in particular."""
        lost_ms = LOSS_DELAY_MS * self.network.lost_percent // 10
        return self.network.delay_ms[1] + lost_ms + self.bus.uneven_ms + self.sync_ms_max

    @property
    def slack_ms(self) -> int:
        """The time that ticks and the network add to a limit."""
        return 500 + 6 * max(self.typical_delay_ms, self._slow_delay_ms)

    @property
    def news_ms(self) -> int:
        """The time in which a node hears of a change that is announced."""
        return 500 + 6 * max(self.usual_delay_ms, self._slow_delay_ms)

    def run(self, duration_ms: int) -> None:
        """Advance the time."""
        self.scheduler.run_until(self.now_ms + duration_ms)

    def run_until(self, condition: Callable[[], bool], limit_ms: int) -> int:
        """Advance the time until ``condition`` is true, and return the milliseconds. Fails after ``limit_ms``."""
        start_ms = self.now_ms
        while not condition():
            if self.now_ms - start_ms >= limit_ms:
                self.checker.fail(f"{getattr(condition, '__name__', condition)} still false after {limit_ms} ms")
            self.run(50)
        return self.now_ms - start_ms

    # -- the trace ------------------------------------------------------------------------------------

    def trace(self, who: str, text: str) -> None:
        """Add a line to the trace."""
        if self.on_trace is not None:
            self.on_trace(f"{(self.now_ms - EPOCH_MS) / 1000:9.3f} {who:9} {self.with_names(text)}")

    # -- the network ----------------------------------------------------------------------------------

    def hosts(self) -> list[SimulatedServer]:
        """Return the machines of all processes."""
        return self.copies()

    def partition(self, side: Iterable[SimulatedServer], *, one_way: bool = False) -> None:
        """Cut ``side`` off from all other hosts. With ``one_way`` it can still receive."""
        inside = list(side)
        for one in inside:
            for other in self.hosts():
                if other not in inside:
                    self.network.cut.add((one.ip, other.ip))
                    if not one_way:
                        self.network.cut.add((other.ip, one.ip))

    def reject(self, side: Iterable[SimulatedServer], *, to_side_only: bool, resets: bool) -> None:
        """Let a firewall reject the packets between ``side`` and all other hosts.

        ``to_side_only``: what ``side`` sends passes. ``resets``: connections are reset too.
        """
        inside = list(side)
        for one in inside:
            for other in self.hosts():
                if other not in inside:
                    self.network.rejected[other.ip, one.ip] = resets
                    if not to_side_only:
                        self.network.rejected[one.ip, other.ip] = resets

    def slow_down(self, delay_ms_max: int, lost_percent: int = 0) -> None:
        """Delay all data by up to this time, and lose a share of the packets."""
        self._note_slowness()
        self.network.delay_ms = (0, delay_ms_max)
        self.network.lost_percent = lost_percent

    def delay_messages(self, kind: MessageType, late_ms: int) -> None:
        """Delay all bus messages of one type by ``late_ms`` in addition."""
        self._note_slowness()
        self.bus.late_ms[kind] = late_ms

    def skew_links(self, late_ms_max: int) -> None:
        """Give each direction of each bus link a delay of its own, up to ``late_ms_max``."""
        self._note_slowness()
        self.bus.skew(late_ms_max)

    def mend_network(self) -> None:
        """End all partitions, delays and losses."""
        self._note_slowness()
        self.network.cut.clear()
        self.network.rejected.clear()
        self.network.closed_ports.clear()
        for host in self.hosts():
            host.has_lost_proxy = False
        self.network.delay_ms = (0, 3)
        self.network.lost_percent = self.bus.duplicated_percent = 0
        self.bus.late_ms = {}
        if self.bus.uneven_ms:
            self.bus.skew(0)

    def _note_slowness(self) -> None:
        """Remember the delays that end now, because their effects last longer."""
        delay_ms = self.typical_delay_ms
        if delay_ms >= self._slow_delay_ms or self.now_ms > self._slow_until_ms:
            self._slow_delay_ms, self._slow_until_ms = delay_ms, self.now_ms + 10_000

    # -- the truth --------------------------------------------------------------------------------------

    def isolated_ms(self, server: SimulatedServer) -> int | None:
        """Return for how long ``server`` has been cut off from the majority, or None if it is not."""
        since_ms = self._isolated_since_ms.get(server.index)
        return None if since_ms is None else self.now_ms - since_ms

    def observe(self) -> None:
        """Note which servers are cut off, which matters for the writes of clients. Repeats itself."""
        if self.now_ms > self._slow_until_ms:
            self._slow_delay_ms = 0
        has_barriers = self.network.cut or self.network.rejected
        if not self.history.has_clients or (not has_barriers and all(host.is_awake for host in self.hosts())):
            self._isolated_since_ms.clear()
        else:
            for node in self.nodes:
                if self.hears_majority(node):
                    self._isolated_since_ms.pop(node.index, None)
                else:
                    self._isolated_since_ms.setdefault(node.index, self.now_ms)
        self.scheduler.after(OBSERVE_MS, self.observe)


AnySimulation = Simulation[Any]

_RUNNING: Final[list[AnySimulation]] = []


def close_simulation() -> None:
    """End the processes of the last simulation, and so their threads. A new simulation does that too."""
    while _RUNNING:
        for host in _RUNNING.pop().network.hosts.values():
            host.process.on_end = lambda: None
            host.kill()
