"""A machine that runs the real node, and shows its state to the judge. Nothing here changes the node's objects."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING, Final

import attrs

from cluster.gossip.state import ClusterState
from cluster.keyspace.digest import EMPTY_DIGEST
from cluster.keyspace.values import mix_value
from cluster.node.monitoring.log import NOTICE
from cluster.node.process.start import run_process
from cluster.node.server import Server
from cluster.simulation.machines.server import CONFIG_PATH, DIR, Configuration, address_of, config_text
from cluster.simulation.system.host import Host

if TYPE_CHECKING:
    from cluster.simulation.swarm.world import World

Content = dict[bytes, tuple[bytes, int | None]]
"""The digest and the expiry time of each key."""
EVERYSEC_MS: Final = 2000
"""The age of the writes that a power cut can cost with ``appendfsync everysec``."""


@attrs.frozen(eq=False)
class Shard:
    """A master and its replicas. A machine stays in its shard."""

    durable_writes: str
    nodes: list[Node] = attrs.field(factory=list)

    @property
    def is_ordinary(self) -> bool:
        return self.durable_writes == "no"

    @property
    def master(self) -> Node:
        """The master of a calm shard."""
        return next(node for node in self.nodes if node.is_master and node.state.myself.slot_count)


class Node(Host):
    """A machine with a node."""

    def __init__(self, world: World, shard: Shard, settings: Configuration) -> None:
        super().__init__(world.network, f"node{len(world.nodes)}", address_of(len(world.nodes)))
        self.world, self.shard = world, shard
        self.server: Server
        """The server of the latest process, also after its end."""
        self.is_ready = False
        """True from the end of the start until the end of the process."""
        self.may_exit = False
        """True while a failed system call may end the process, as it ends Redis."""
        self.saved_ms = 0
        """The time before which all writes of this master are in its snapshot."""
        self.promoted_ms = 0
        self._saving_ms = 0
        self._was_master = False
        self.disk.page_bytes = 1 << 30  # So a failed sync damages only the end of a file.
        self.disk.make_folder(DIR)
        self.disk.write(CONFIG_PATH, config_text(settings | {"durable_writes": shard.durable_writes}).encode())

    # -- the process ----------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the process, unless it runs."""
        if not self.is_running:
            self.run(lambda: run_process(["redis-cluster-node", CONFIG_PATH], self._take_server))

    def terminate(self) -> None:
        """Send SIGTERM."""
        if self.is_running:
            self.process.send_signal(signal.SIGTERM)

    def replace_folder(self, files: dict[str, bytes]) -> None:
        """Put other files in the folder of the stopped node."""
        self.disk.replace_files(DIR, files)
        self.saved_ms = 0

    def _take_server(self, server: Server) -> None:
        self.server, process = server, self.process

        def on_line(level: int, text: str) -> None:
            if process.is_alive and level >= NOTICE:
                self.scheduler.guarded(self._note, text)

        server.log.on_line = on_line

    def _note(self, text: str) -> None:
        self.world.trace(self.name, text)
        if text == "Ready to accept connections":
            self.is_ready = True
            self._was_master = self.is_master
            self.world.judge.started(self)
        elif text.startswith("Background saving started"):
            self._saving_ms = self.world.now_ms if self.is_master else 0
        elif text == "Background saving terminated with success":
            self.saved_ms = self._saving_ms

    def process_waits(self) -> None:
        if self.server.statistics.internal_errors:
            raise AssertionError(f"{self} reports an unexpected exception")
        was_master, self._was_master = self._was_master, self.is_master
        if self.is_master and not was_master:
            self.promoted_ms = self.world.now_ms
            self.world.judge.promoted(self)
        if self.is_ready and self.process.loop.is_idle and not self.server.loader.is_loading:
            self.world.judge.look(self)

    def process_ends(self) -> None:
        super().process_ends()
        self.is_ready = False
        if self.process.exit_code not in (0, -signal.SIGKILL) and not self.may_exit:
            output = self.process.console.text.decode(errors="replace")
            raise AssertionError(f"{self} has exited with {self.process.exit_code}: {output[-300:]}")

    # -- what the judge and the operator see ----------------------------------------------------------

    @property
    def state(self) -> ClusterState:
        assert self.server.engine is not None
        return self.server.engine.state

    @property
    def node_id(self) -> str:
        return self.state.myself.node_id

    @property
    def is_master(self) -> bool:
        return self.is_ready and self.state.myself.is_master

    @property
    def place(self) -> tuple[str, int] | None:
        """The replication id and offset, or None while they do not describe the data."""
        stream = self.server.replication.engine
        counts = stream.feed.backlog is not None and (stream.state.link_up or not stream.state.is_replica)
        return (stream.state.replid, stream.state.master_repl_offset) if counts else None

    def content(self, keys: tuple[bytes, ...] | None = None) -> Content:
        """Return what the node has in memory: of these keys, or of all."""
        return {
            key: (mix_value(EMPTY_DIGEST, value, expires=False), expiries.get(key))
            for values, expiries in self.server.keyspace.databases[0].parts()
            for key, value in values.items()
            if keys is None or key in keys
        }
