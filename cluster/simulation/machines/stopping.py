"""The planned stop of a simulated server: SHUTDOWN or SIGTERM, in the order of cluster.node.process.shutdown.

Steps       A cluster node announces its stop, and a master lets a replica take over. Without a successor, a master
            pauses writes and waits for lagging replicas. Then the server saves, and its process ends.
"""

from __future__ import annotations

from typing import Final

from cluster.failover.successor_search import SuccessorSearch
from cluster.gossip.nodes import Node
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import SimulatedServer

STEP_MS: Final = 10
"""The time between two looks at what the shutdown waits for."""


class Shutdown:
    """The shutdown of one server. With ``save`` None, it saves if there are save points. ``now``: it does not wait."""

    def __init__(self, server: SimulatedServer, *, save: bool | None = None, now: bool = False) -> None:
        self._server = server
        self._save = save
        self._deadline_ms = server.now_ms + (0 if now else server.settings.shutdown_timeout * 1000)
        self._search: SuccessorSearch | None = None
        self._waits_for_replicas = False

    def begin(self) -> None:
        """Begin the shutdown, which goes on by itself until the process has ended."""
        server = self._server
        server.note("User requested shutdown...")
        if server.is_starting:
            server.kill()
            return
        if isinstance(server, SimulatedNode):
            server.engine.planned_stop.announce(server.now_ms, is_stopping=True, saves=bool(self._save))
            server.sleep()
            self._search = SuccessorSearch(server.engine.planned_stop, server.now_ms)
        self._step()

    def _step(self) -> None:
        server = self._server
        if server.now_ms < self._deadline_ms and self._must_wait():
            server.after(STEP_MS, self._step)
        else:
            server.save_and_exit(self._save)

    def _must_wait(self) -> bool:
        """Return whether the shutdown has to wait for a new master, or for lagging replicas."""
        server, search, replication = self._server, self._search, self._server.replication
        if search is not None:
            if search.tried and replication.state.is_replica:
                return False
            if (chosen := search.advance(replication.feed.replicas, server.now_ms)) is not None:
                self._order(chosen)
            if search.has_candidate:
                return True
        offset = replication.state.master_repl_offset
        if all(replica.acknowledged_offset == offset for replica in replication.feed.replicas):
            return False
        if not self._waits_for_replicas:
            self._waits_for_replicas = server.replication_adapter.is_paused = True
            replication.feed.waits.request_acks()
            server.sleep()
        return True

    def _order(self, replica: Node) -> None:
        node = self._server
        assert isinstance(node, SimulatedNode)
        node.note(f"Perform auto failover to replica {replica.node_id} on shutdown.")
        node.engine.planned_stop.order(replica, node.now_ms)
        node.sleep()
