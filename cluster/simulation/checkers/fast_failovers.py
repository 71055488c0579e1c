"""Checks that a failover before the node timeout is no less safe than waiting, as Redis does.

In Redis, a master that returns within the node timeout keeps its role and the data that it has persisted. A replica
that replaces it earlier must therefore persist data at least as well, and must have been connected up to the crash. It
must have the master's whole stream, unless a silence timeout accepts the loss. A handover and
an early failover need a request, and with ``failover-behavior redis`` so does a step-down.
"""

from __future__ import annotations

from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node
from cluster.store.persistence.aof_adapter import AofState

IN_SYNC_MS: Final = 250
"""A link that ends so long before the replica notices the crash still counts."""
_HANDOVER_AT_SHUTDOWN: Final = "is shutting down and wants me to replace it."
_FULL_SYNC_BEGINS: Final = "Full resync from master"
_ASKED: Final = "and wants me to replace it."
_PARTITIONED: Final = "cannot reach a majority of masters. Replacing it."


class FastFailovers(Rule):
    def _init_state(self) -> None:
        self._unlinked: dict[Node, int] = {}
        """The time since which each server has had no link to a master."""
        self._snapshots_ms: dict[Node, int] = {}
        """The time at which each replica's full sync has begun. Its data is that recent afterwards."""
        self._offsets: dict[Node, int] = {}
        """The offset up to which each server may have acknowledged writes."""
        self._timeouts_ms: dict[Node, int] = {}
        """The time from which on the node timeout may have passed for each ended process."""
        self._ended_without_aof: dict[Node, bool] = {}
        """Whether each process has ended without a complete AOF. ``appendonly`` is set before that file is written."""

    def after_iteration(self, node: Node) -> None:
        if not node.replication.feed.has_news_for_replicas():
            self._offsets[node] = node.replication.state.master_repl_offset
        if node.replication.state.link_up:
            self._unlinked.pop(node, None)
        else:
            self._unlinked.setdefault(node, self.world.now_ms)

    def synced(self, node: Node, is_full: bool) -> None:
        if is_full:  # The link can come up and end within this iteration.
            self._unlinked[node] = self._snapshots_ms.pop(node, 0)

    def ended(self, node: Node) -> None:
        self._unlinked.setdefault(node, self.world.now_ms)
        self._ended_without_aof[node] = node.has_started and node.server.aof.state is not AofState.ON
        self._timeouts_ms[node] = 0
        if node.in_cluster and not self._was_missed(node):
            self._timeouts_ms[node] = self.world.now_ms + node.settings.cluster_node_timeout * 9 // 10

    def _was_missed(self, node: Node) -> bool:
        """Return whether the timeout has begun before the end of the process."""
        records = [other.state.nodes.get(node.node_id) for other in self.world.nodes if other.in_cluster]
        return any(record is not None and (record.ping_sent_ms or record.is_suspected) for record in records)

    def on_log(self, node: Node, text: str) -> None:
        if text.endswith((_ASKED, _PARTITIONED)) and node.fails_over_like_redis and node.master.fails_over_like_redis:
            self.world.fail(f"{node} replaces {node.master} where Redis would not, despite failover-behavior redis")
        if text.startswith(_FULL_SYNC_BEGINS):
            self._snapshots_ms[node] = self.world.now_ms
        elif text.endswith(_HANDOVER_AT_SHUTDOWN) and not node.is_durable:
            self._check_files(node, _persistence_rank(node.master))
            shutdown = node.master.server.stopping.options
            if shutdown and not (shutdown.failover or _owns_roles(node.master)):
                self.world.fail(f"{node.master} hands over to {node} without a request")

    def check_winner(self, node: Node) -> None:
        """Check the winner of an election that nobody has requested, if the node timeout has not passed yet."""
        if self.world.now_ms >= self._timeouts_ms.get(node.master, 0):
            return
        self._check_files(node, _persistence_rank(node.master, lacks_aof=self._ended_without_aof[node.master]))
        early, settings = f"{node} replaces {node.master} before the node timeout", node.settings
        if max(settings.cluster_crash_timeout, settings.cluster_silence_timeout) <= 0 and not _owns_roles(node):
            self.world.fail(f"{early}, without a request")
        lacks_writes = node.replication.state.master_repl_offset < self._offsets.get(node.master, 0)
        if lacks_writes and settings.cluster_silence_timeout <= 0:
            self.world.fail(f"{early}, although it lacks writes")
        if self._unlinked.get(node, self.world.now_ms) < node.master.ended_ms - IN_SYNC_MS:
            self.world.fail(f"{early}, although its link was down")

    def _check_files(self, node: Node, master_rank: int) -> None:
        if _persistence_rank(node) < master_rank:
            self.world.fail(
                f"{node} replaces {node.master} before the node timeout, although it has weaker persistence"
            )


def _owns_roles(node: Node) -> bool:
    """Return whether a node's configuration requests ``failover-behavior hashslot``, or implies it."""
    settings = node.settings
    return settings.failover_behavior == "hashslot" or bool(settings.cluster_members) or settings.durable_writes != "no"


def _persistence_rank(node: Node, *, lacks_aof: bool = False) -> int:
    """Return 2 for a node with an append-only file, 1 for one with save points, and else 0."""
    return 2 if node.settings.appendonly and not lacks_aof else int(bool(node.settings.save))
