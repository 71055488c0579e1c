"""The cluster of one story: its machines, its clients, the operator's tool, and the passing of time."""

from __future__ import annotations

import re
from collections.abc import Callable
from random import Random
from typing import Any, Final, cast

from cluster.gossip.nodes import ClusterHealth
from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.machines.node import BUS_PORT, NODES_CONF
from cluster.simulation.machines.server import DIR, PORT, Configuration
from cluster.simulation.operators.tool import Tool, contact
from cluster.simulation.swarm.client import Client
from cluster.simulation.swarm.judge import Judge
from cluster.simulation.swarm.node import Node, Shard
from cluster.simulation.swarm.setups import Setup, ShardKind
from cluster.simulation.swarm.workloads import Workload
from cluster.simulation.system.loop import seed_trio
from cluster.simulation.system.network import Network
from cluster.simulation.system.scheduler import EPOCH_MS, Scheduler
from cluster.slots.hashing import SLOT_COUNT

TAGS: Final = {b"{b}": 3300, b"{f}": 3168, b"{c}": 7365, b"{g}": 7233, b"{a}": 15495, b"{d}": 11298}
"""The hash tags of all keys, with their slots. Each of three shards begins with two."""
WAIT_MS_MAX: Final = 40_000
EVENTS_MAX: Final = 3_000_000
_COMMON: Final[Configuration] = {
    "dir": DIR,
    "protected_mode": False,
    "loglevel": "warning",
    "cluster_enabled": True,
    "cluster_node_timeout": 1000,
    "cluster_allow_replica_migration": False,
    "repl_diskless_sync_delay": 0,
}


class World:
    """A cluster in virtual time."""

    def __init__(self, seed: int, on_trace: Callable[[str], None] | None = None) -> None:
        seed_trio(seed)
        self.rng = Random(seed)
        self.scheduler = Scheduler()
        self.scheduler.events_max = EVENTS_MAX
        self.network = Network(self.scheduler, Random(self.rng.getrandbits(64)))
        self.judge = Judge(self.scheduler)
        self.tool = Tool(cast(Any, self))  # Tool.start needs only the network and the trace.
        self.shards: list[Shard] = []
        self.nodes: list[Node] = []
        self.clients: list[Client] = []
        self.is_reading = self.is_writing = True
        self.away: list[Node] = []
        """The nodes that are down while the cluster counts as calm."""
        self.cut_off: list[Node] = []
        self.troubles = 0
        """The number of faults that are planned or under way."""
        self._on_trace = on_trace
        self._names: dict[str, str] = {}

    # -- the beginning and the end ----------------------------------------------------------------------

    def start(self, kinds: list[ShardKind], setups: list[Setup], settings: Configuration) -> None:
        """Start nodes whose nodes.conf names them all, and wait until they serve."""
        settings = _COMMON | settings | {name: value for setup in setups for name, value in setup.settings.items()}
        self.network.buffer_bytes = min(setup.buffer_bytes for setup in setups)
        lines: list[str] = []
        for number, kind in enumerate(kinds):
            shard, ids = Shard(kind.durable_writes), [self.rng.randbytes(20).hex() for _ in range(kind.nodes)]
            slots = f" {number * SLOT_COUNT // len(kinds)}-{(number + 1) * SLOT_COUNT // len(kinds) - 1}"
            self.shards.append(shard)
            for node_id in ids:
                node = Node(self, shard, settings)
                node.child_ms = max(setup.child_ms for setup in setups)
                role, own = (f"slave {ids[0]}", "") if shard.nodes else ("master -", slots)
                lines.append(f"{node_id} {node.ip}:{PORT}@{BUS_PORT} {role} 0 0 {number + 1} connected{own}\n")
                shard.nodes.append(node)
                self.nodes.append(node)
        for node, line in zip(self.nodes, lines, strict=True):
            text = "".join(lines).replace(line, line.replace(f"@{BUS_PORT} ", f"@{BUS_PORT} myself,"))
            node.disk.write(NODES_CONF, f"{text}vars currentEpoch {len(kinds)} lastVoteEpoch 0\n".encode())
            node.start()
        self.calm_down()

    def add_clients(self, name: str, workload: Workload) -> None:
        """Start a client of the workload for each slot in use."""
        for tag in TAGS:
            self.clients.append(client := Client(self, workload, tag + name.encode()))
            self.judge.items.append(client.item)
            client.wake()

    def close(self) -> None:
        """End all processes, and so their threads."""
        for host in self.network.hosts.values():
            host.process.on_end = lambda: None
            host.kill()

    # -- time -------------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        return self.scheduler.now_ms

    def run(self, duration_ms: int) -> None:
        """Let time pass."""
        self.scheduler.run_until(self.now_ms + duration_ms)

    def wait(self, obstacle: Callable[[], object], text: str = "") -> None:
        """Let time pass while ``obstacle`` returns something. Fail with it if that takes too long."""
        end_ms = self.now_ms + WAIT_MS_MAX
        while found := obstacle():
            if self.now_ms >= end_ms:
                raise AssertionError(f"after {WAIT_MS_MAX} ms, {text or found}")
            self.run(20)

    def trace(self, who: str, text: str) -> None:
        """Add a line to the trace, with the names of nodes in place of their ids."""
        if self._on_trace is not None:
            self._names |= {node.node_id: node.name for node in self.nodes if node.is_ready}
            text = re.sub(r"\b[0-9a-f]{40}\b", lambda match: self._names.get(match[0], match[0]), text)
            self._on_trace(f"{(self.now_ms - EPOCH_MS) / 1000:9.3f} {who:9} {text}")

    # -- a cluster that serves --------------------------------------------------------------------------

    @property
    def present(self) -> list[Node]:
        return [node for node in self.nodes if node not in self.away]

    def unrest(self) -> str:
        """Return why the cluster is not calm, or nothing."""
        if self.troubles:
            return "a fault goes on"
        for node in self.present:
            if reason := self._unrest_of(node):
                return f"{node} {reason}"
        for shard in self.shards:
            if len(masters := [node for node in shard.nodes if node.is_master]) != 1:
                return f"the shard of {shard.nodes[0]} has the masters {masters}"
        views = [
            {peer.node_id: (peer.is_master, bytes(peer.slots)) for peer in node.state.nodes.values() if peer.slot_count}
            for node in self.present
        ]
        return "" if all(view == views[0] for view in views) else "the nodes disagree about the slots"

    def _unrest_of(self, node: Node) -> str:
        if not node.is_ready or node.server.loader.is_loading or node.server.stopping.in_progress:
            return "does not run"
        state, ids = node.state, [each.node_id for each in self.present if each.is_ready]
        peers = [state.nodes.get(node_id) for node_id in ids]
        reasons = {
            "is down": state.health is not ClusterHealth.OK,
            "has no link to its master": not node.is_master and node.place is None,
            "misses a node": any(peer is None or peer.is_fail or peer.is_pfail for peer in peers),
            "waits for a failover": state.manual.end_ms,
            "has an open move": state.moves.moving,
        }
        return next((reason for reason, applies in reasons.items() if applies), "")

    def calm_down(self) -> None:
        """Wait until the faults have ended, all nodes agree, and the shards are complete."""
        self.wait(lambda: self.unrest() or self._unfinished_work())

    def _unfinished_work(self) -> str:
        for shard in self.shards:
            if not shard.is_ordinary:
                info = self.command(shard.master, "CLUSTER", "INFO")
                silent = re.search(rb"durable_silent_members:(\S*)", info) if isinstance(info, bytes) else None
                if silent is None or b"durable_state:ok" not in info or (silent[1] and not self.away):
                    return f"the durable shard of {shard.master} is not complete: {info!r}"
        return self.unrest()

    def rest(self) -> None:
        """Stop the writes. Wait until every item has been read, and every replica has its master's offset."""
        self.is_reading, self.is_writing, begin_ms = True, False, self.now_ms
        for client in self.clients:
            client.wake()
        self.wait(lambda: any(client.read_ms < begin_ms for client in self.clients), "a client gets no answer")
        self.wait(self._lag)

    def stop_clients(self) -> None:
        """End all reads and writes, until :meth:`rest`."""
        self.is_reading = False
        self.wait(lambda: any(client.is_busy for client in self.clients), "a client gets no answer")

    def _lag(self) -> str:
        behind = (f"{node} lags" for node in self.present if node.place != node.shard.master.place)
        return self.unrest() or next(behind, "")

    def check(self) -> None:
        """Require a cluster that serves every item, and close all windows of loss."""
        self.calm_down()
        self.rest()
        self.judge.close_windows()
        for node in self.nodes:
            node.may_exit = False
        self.is_writing = True

    # -- the operator -----------------------------------------------------------------------------------

    def command(self, node: Node, *words: Word) -> Reply:
        """Send a command, and return its reply. An error is returned too."""
        replies: list[Reply] = []
        connection = Connection(node, PORT)
        connection.send([list(words)], replies.extend)
        self.scheduler.run_until(self.now_ms + WAIT_MS_MAX, lambda: replies)
        connection.close()
        assert replies, f"{node} does not answer {words}"
        return replies[0]

    def try_tool(self, *words: str | int) -> bool:
        """Run the real tool, and return whether it has succeeded."""
        self.tool.start(*words)
        for client in self.clients:
            client.wake(self.rng.randrange(100))
        self.scheduler.run_until(self.now_ms + 5 * WAIT_MS_MAX, lambda: not self.tool.is_running)
        assert not self.tool.is_running, f"{words[0]} does not end: {self.tool.lines[-3:]}"
        return self.tool.status == 0

    def call_tool(self, *words: str | int) -> None:
        """Run the real tool, which must succeed."""
        assert self.try_tool(*words), f"{words[0]} fails without a fault: {self.tool.lines[-3:]}"

    def contact(self) -> str:
        """Return the address of a node that runs."""
        return contact(self.rng.choice([node for node in self.present if node.is_ready]))
