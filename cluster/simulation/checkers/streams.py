"""Checks how a server feeds its replicas. Gaps in the stream are found by replica_consistency.py.

- A server that is not in sync with its own master accepts no replica, which would count as up to date however old the
  data is.
- A server whose replication id or data set is replaced disconnects its replicas, because they learn of that only from
  the reply to PSYNC.
- A master that shuts down gracefully first gives all its writes to each linked replica that no fault hinders.
- A replica can always parse its stream. A parse error causes a full sync, which would hide a gap.
"""

from __future__ import annotations

from cluster.simulation.checkers.promises import REACH_MS
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.items import Expiring
from cluster.simulation.machines.node import Node
from cluster.store.replication.replica import Replica, ReplicaState


class Streams(Rule):
    def _init_state(self) -> None:
        self._announced: dict[Node, dict[Replica, tuple[str, int] | None]] = {}
        """The history that each server has named to each of its replicas; None before its answer."""
        self._was_in_sync: dict[Node, bool] = {}

    def started(self, node: Node) -> None:
        self._announced[node], self._was_in_sync[node] = {}, node.replication.state.serves_fresh_data

    def on_log(self, node: Node, text: str) -> None:
        if text.startswith("Protocol error") and " flags=M" in text:
            self.world.fail(f"{node} has continued its master's stream in the middle of a command")

    def ended(self, node: Node) -> None:
        if not node.has_started or node.process.exit_code or node.replication.state.is_replica or node.is_durable:
            return
        if (shutdown := node.server.stopping.options) is None or shutdown.now or not node.settings.shutdown_timeout:
            return
        world = self.world
        for link in self._announced[node]:  # The server has closed its links by now.
            replica = world.node_at(link.name.partition(":")[0])
            if replica in world.nodes and replica.is_ready and replica.replication.state.link_up:
                if world.checker.health.has_reached(replica, node, world.now_ms - REACH_MS):
                    self._require_values(node, replica)

    def _require_values(self, master: Node, replica: Node) -> None:
        for item, value in self.world.checker.files[master].values.items():
            if type(value) is not Expiring and item.value_on(replica) != value:
                self.world.fail(f"{master} has shut down before {replica} had its last write of {item}")

    def after_iteration(self, node: Node) -> None:
        if not node.has_started or not node.process.loop.is_idle:
            return
        state, known = node.replication.state, self._announced[node]
        history, announced = (state.replid, state.data_set_number), {}
        for replica in node.replication.feed.replicas:
            if replica.leaving:
                continue
            if replica not in known and not self._was_in_sync[node] and not state.serves_fresh_data:
                self.world.fail(f"{node} accepts a replica while it is not in sync with its own master")
            if known.get(replica) not in (None, history):
                self.world.fail(f"{node} has a different history or data set, but has not told its replica")
            announced[replica] = None if replica.state is ReplicaState.WAIT_BGSAVE_START else history
        self._announced[node], self._was_in_sync[node] = announced, state.serves_fresh_data
