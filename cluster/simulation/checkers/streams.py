"""Checks how a server feeds its replicas. Gaps in the stream are found by replica_consistency.py.

- A server that is not in sync with its own master accepts no replica, which would count as up to date however old the
  data is.
- A server whose replication id or data set is replaced disconnects its replicas, because they learn of that only from
  the reply to PSYNC.
- A replica can always parse its stream. A parse error causes a full sync, which would hide a gap.
"""

from __future__ import annotations

from cluster.simulation.checkers.rule import Rule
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
