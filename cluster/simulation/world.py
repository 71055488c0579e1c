"""The state of one simulation: its machines, network, clients, invariant checker and virtual time.

``script.py`` runs scenario scripts in a world. A test can also drive it directly::

    world = World(seed=7)
    world.start_cluster(masters=3, replicas_each=1)
    world.add_clients("strings")
    world.nodes[0].kill()
    world.run(3000)
    world.heal()
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import TYPE_CHECKING, Final, NoReturn

from cluster.simulation import convergence
from cluster.simulation.checkers.invariant_checker import InvariantChecker
from cluster.simulation.clients.applications import Applications
from cluster.simulation.machines import topologies
from cluster.simulation.machines.bus import Bus
from cluster.simulation.machines.cli import Cli
from cluster.simulation.machines.node import DIR, NODES_CONF, Configuration, Node
from cluster.simulation.machines.sentinel import Sentinel
from cluster.simulation.system.cores import stay_on_one_core
from cluster.simulation.system.loop import seed_trio
from cluster.simulation.system.network import Network
from cluster.simulation.system.scheduler import EPOCH_MS, Scheduler

if TYPE_CHECKING:
    from cluster.simulation.recording.recorder import Recording
    from cluster.simulation.steps.migrations import MigrationRequest

WAIT_MS_MAX: Final = 60_000
"""The time within which a node answers, or stops."""
POLL_MS: Final = 20
USUAL_DELAY_MS: Final = (0, 3)
DEFAULTS: Final[Configuration] = {
    "dir": DIR,
    "protected_mode": False,
    "enable_debug_command": True,
    "loglevel": "warning",
    "appendonly": True,
    "cluster_node_timeout": 1000,
    "failover_behavior": "hashslot",  # The word ``default`` leaves the directive unset.
    "repl_diskless_sync_delay": 0,
}
_ID: Final = re.compile(r"\b[0-9a-f]{40}\b")
_OPEN: Final[list[tuple[World, Callable[[], None]]]] = []
"""The world whose threads live, and the function that frees its core."""


class World:
    """One simulation. All that happens in it follows from the seed.

    It begins with ``nodes`` running nodes in cluster mode, which do not know each other.
    """

    node_class: type[Node] = Node
    checker_class: type[InvariantChecker] = InvariantChecker
    crash_timeout_ms = 500
    """The usual ``cluster-crash-timeout`` with ``failover-behavior hashslot``."""

    def __init__(self, seed: int, nodes: int = 0, **settings: int | bool | str) -> None:
        close_worlds()
        _OPEN.append((self, stay_on_one_core()))
        seed_trio(seed)
        self.seed, self.rng = seed, Random(seed)
        self.settings: Configuration = DEFAULTS | settings
        """The directives of all nodes. The next start of a node reads changes."""
        self.on_trace: Callable[[str], None] | None = None
        """Called with each line of the trace."""
        self.recording: Recording | None = None
        self.scheduler = Scheduler()
        self.network = Network(self.scheduler, Random(self.rng.getrandbits(64)))
        self.nodes: list[Node] = []
        """The servers that belong to the cluster, or to the master without cluster mode."""
        self.followers: list[Node] = []
        """The servers without cluster mode that replicate a node of the cluster."""
        self.sentinels: list[Sentinel] = []
        self.away: list[Node] = []
        """The nodes that stay down while the others count as converged."""
        self.retired: list[Node] = []
        """The machines that the last ``shrink`` has switched off."""
        self.slots: list[int] = [0, 1]
        """The slots in which the clients have their keys. Each shard begins with two."""
        self.names: dict[str, list[Node]] = {}
        """The names that a script has given to machines."""
        self.last_migration: MigrationRequest | None = None
        """The last slot migration that a script has requested without the CLI."""
        self.load_ms = 0
        """The time that a new machine takes to read a data file."""
        self.child_ms = 20
        """The time for which a forked child runs on a new machine."""
        self.scripts = 0
        """The number of lists of steps that run in the background."""
        self.operator: Callable[[], None] | None = None
        """An operator on call (operator/advice.py), who attends each wait for convergence."""
        self.bus = Bus(self)
        self.clients = Applications(self)
        self.checker = self.checker_class(self)
        self.cli = Cli(self)
        self._waits: dict[Callable[[], None], Callable[[], object]] = {}
        self._names_of_ids: dict[str, str] = {}
        self._indexes = itertools.count()
        for _ in range(nodes):
            self.add_node()

    # -- machines ---------------------------------------------------------------------------------------

    def new_node(self, **directives: int | bool | str) -> Node:
        """Add a machine, whose process does not run yet."""
        node = self.node_class(self, next(self._indexes))
        node.directives |= directives
        node.disk.load_ms, node.child_ms = self.load_ms, self.child_ms
        self.nodes.append(node)
        return node

    def add_node(self, nodes_conf: str = "") -> Node:
        """Start a new node in cluster mode. It knows no other node, or those of ``nodes_conf``."""
        node = self.new_node(cluster_enabled=True)
        if nodes_conf:
            node.disk.write(NODES_CONF, nodes_conf.encode())
        node.start()
        return node

    def start_cluster(self, masters: int, replicas_each: int) -> None:
        """Start equal shards, and wait until they serve. The masters come first, then their replicas in turn."""
        topologies.start_cluster(self, [topologies.Shape(1 + replicas_each)] * masters)

    def start_servers(self, count: int) -> None:
        """Start a master without cluster mode and its replicas, and wait until they are in sync."""
        topologies.start_servers(self, count)

    def add_clients(self, *workloads: str) -> None:
        """Start a client of each workload for each slot in use."""
        self.clients.add(workloads)

    def retire(self, node: Node) -> None:
        """Switch off a machine that has left the cluster for good. No step and no rule finds it afterwards."""
        node.kill()
        for group in (self.nodes, self.away, *self.names.values()):
            if node in group:
                group.remove(node)

    @property
    def servers(self) -> list[Node]:
        """All machines that hold data."""
        return self.nodes + self.followers

    @property
    def machines(self) -> list[Node]:
        """All machines that a fault can hit."""
        return [*self.nodes, *self.followers, *self.sentinels]

    @property
    def present(self) -> list[Node]:
        return [node for node in self.nodes if node not in self.away]

    def node_at(self, ip: str | None) -> Node | None:
        host = self.network.hosts.get(ip or "")
        return host if isinstance(host, Node) else None

    def by_id(self, node_id: str) -> Node:
        """Return the node whose latest process has this id."""
        return next(node for node in self.nodes if node.in_cluster and node.node_id == node_id)

    def owner_of(self, slot: int) -> Node | None:
        """Return the node that accepts writes to a slot, or None if there is none or more than one."""
        serving = [node for node in self.nodes if node.serves(slot)]
        return serving[0] if len(serving) == 1 else None

    def shard_of(self, node: Node) -> list[Node]:
        """Return the nodes that last have replicated the same master as ``node``. Running masters come first."""
        shard = [other for other in self.nodes if self.checker.roles.are_of_one_shard(node, other)]
        return sorted(shard, key=lambda other: not other.is_master)

    # -- time -------------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        return self.scheduler.now_ms

    def run(self, duration_ms: int) -> None:
        """Let time pass."""
        self.scheduler.run_until(self.now_ms + duration_ms)

    @property
    def patience_ms(self) -> int:
        """The usual limit of a wait. It allows for some failed elections, and for some loads."""
        timeout_ms = 3000 if self.sentinels else int(self.settings["cluster_node_timeout"])
        return 12_000 + 5 * timeout_ms + 4 * self.load_ms

    def run_until(self, condition: Callable[[], object], limit_ms: int | None = None) -> int:
        """Let time pass until ``condition`` is true, and return the milliseconds. Fail after ``limit_ms``."""
        return self.run_while(lambda: not condition(), f"{condition.__qualname__} is still false", limit_ms)

    def run_while(self, reason_to_wait: Callable[[], object], text: str = "", limit_ms: int | None = None) -> int:
        """Let time pass while ``reason_to_wait`` returns one. After ``limit_ms``, fail with it or with ``text``."""
        begin_ms, limit_ms = self.now_ms, self.patience_ms if limit_ms is None else limit_ms
        while found := reason_to_wait():
            if self.now_ms - begin_ms >= limit_ms:
                self.fail(f"after {limit_ms} ms, {text or found}")
            self.run(POLL_MS)
        return self.now_ms - begin_ms

    def when(self, condition: Callable[[], object], limit_ms: int, action: Callable[[], None]) -> None:
        """Run ``action`` after the event-loop iteration that makes ``condition`` true, or after ``limit_ms``."""

        def end() -> None:
            if self._waits.pop(end, None) is not None:
                action()

        self._waits[end] = condition
        self.scheduler.after(limit_ms, end)
        self.check_waits()

    def check_waits(self) -> None:
        """Schedule the actions of :meth:`when` whose conditions are true."""
        for end, condition in self._waits.items():
            if condition():
                self.scheduler.after(0, end)

    # -- faults and their end ---------------------------------------------------------------------------

    def partition(self, side: Iterable[Node], *, one_way: bool = False) -> None:
        """Partition ``side`` from all other servers and Sentinels. With ``one_way`` it can still receive."""
        for one, other in self.pairs_across(list(side)):
            self.network.cut |= {(one, other)} if one_way else {(one, other), (other, one)}
        if self.recording is not None:
            self.recording.sample()

    def pairs_across(self, side: Sequence[Node]) -> list[tuple[str, str]]:
        """Return the address of each machine of ``side`` with that of each other machine."""
        return [(one.ip, other.ip) for one in side for other in self.machines if other not in side]

    def repair_network(self) -> None:
        """End all partitions, firewalls, delays and losses."""
        self.checker.poll()
        network = self.network
        for barriers in (network.cut, network.rejected, network.closed_ports):
            barriers.clear()
        network.delay_ms, network.lost_percent, network.lookup_ms = USUAL_DELAY_MS, 0, 0
        self.bus.repair()
        for machine in self.machines:
            machine.has_lost_proxy = False
        if self.recording is not None:
            self.recording.sample()

    def end_faults(self) -> None:
        """Repair the network and the disks, and let every process run that is not away."""
        self._finish_background_steps()
        self.repair_network()
        for machine in self.machines:
            machine.process.calls_until_crash = None
            machine.repair_disk()
            if machine not in self.away:
                if machine.is_stopped:
                    self.scheduler.after(10, machine.start_when_down)  # A SIGTERM may wait for the process.
                machine.resume()
                machine.start_when_down()

    def _finish_background_steps(self) -> None:
        """Wait for these steps. They may need a node whose planned crash is yet to come, so start it again then."""
        running = [node for node in self.present if node.is_running]
        planned = {node: node.process for node in running if node.process.calls_until_crash is not None}

        def are_running() -> int:
            for node, process in planned.items():
                if node.process is process and not node.is_running and node in self.present:
                    node.start()
            return self.scripts

        self.run_while(are_running, "background steps are still running", 2 * WAIT_MS_MAX)

    def is_converged(self) -> bool:
        """Return whether all present machines run, serve, and agree."""
        return not convergence.why_not_converged(self)

    def converge(self, limit_ms: int | None = None) -> int:
        """Wait until the world has converged, and return the milliseconds."""
        begin_ms = self.now_ms
        if self.operator is not None:
            self.operator()
        self.run_while(lambda: convergence.why_not_converged(self), limit_ms=limit_ms)
        return self.now_ms - begin_ms

    def check(self) -> None:
        """Wait for convergence, and let each client read its item. That closes all loss windows."""
        self.converge()
        self.checker.converged()
        with self.clients.without_writes():
            self.run_while(
                lambda: (
                    convergence.why_not_converged(self) or convergence.lag(self) or convergence.pending_deletion(self)
                )
            )
            self.checker.at_rest()

    def heal(self) -> None:
        """End all faults, and :meth:`check` the world."""
        self.end_faults()
        self.check()

    # -- the trace --------------------------------------------------------------------------------------

    def trace(self, who: str, text: str) -> None:
        if self.recording is not None:
            self.recording.note(who, text)
        if self.on_trace is not None:
            self.on_trace(f"{(self.now_ms - EPOCH_MS) / 1000:9.3f} {who:9} {self.with_names(text)}")

    def with_names(self, text: str) -> str:
        """Return ``text`` with ``node3`` in place of the id of that node."""
        return _ID.sub(self._name_of, text)

    def _name_of(self, found: re.Match[str]) -> str:
        if found[0] not in self._names_of_ids:
            self._names_of_ids |= {node.node_id: node.name for node in self.nodes if node.in_cluster}
            self._names_of_ids |= {sentinel.run_id: sentinel.name for sentinel in self.sentinels}
        return self._names_of_ids.get(found[0], found[0])

    def fail(self, text: str) -> NoReturn:
        """Raise AssertionError with the seed and the time."""
        self.trace("world", f"FAILURE {text}")
        raise AssertionError(f"seed {self.seed}, at {(self.now_ms - EPOCH_MS) / 1000:.3f} s: {self.with_names(text)}")


def close_worlds() -> None:
    """End the processes of the last world, and so their threads. A new world does that too."""
    while _OPEN:
        world, free_core = _OPEN.pop()
        free_core()
        if world.recording is not None:
            world.recording.close()
        for host in world.network.hosts.values():
            host.process.on_end = lambda: None
            host.kill()
