"""Tells an atomic slot migration when every possible successor of this master has the stream up to a given point.

In a durable shard, a majority must have committed the stream and a shard configuration with the master's current slots.
In an ordinary shard, every working replica must have acknowledged the offset. A replica does not count if it is PFAIL
or FAIL, has had no link for a node timeout, or is outside the cluster and so cannot be elected.

A replica names its node id in the replication handshake. Redis and Valkey do not, but no migration begins with them.

The caller can limit the wait for a connected replica that lags. The limit runs from that replica's oldest unanswered
request, so consecutive waits do not add up.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.extensions.durability import slots
from cluster.extensions.durability.commits import DROP, SEND
from cluster.extensions.durability.engine import Durability
from cluster.gossip.nodes import Node
from cluster.slots.shard_rules import DURABLE, ORDINARY, ShardRules
from cluster.store.replication.replica import ReplicaState

_NOTHING: Final = -1
"""The offset of a replica that has no stream."""


class ReplicaAcks:
    """The implementation of ``ReplicaProgress`` (cluster.slots.migration_context) for one node."""

    def __init__(self, durability: Durability) -> None:
        self._durability = durability
        self._shard = durability.shard
        self._ctx = self._shard.ctx
        self._replication = self._shard.replication
        self._looked_ms = 0
        self._missing_since_ms: dict[Node, int] = {}
        self._owed: dict[Node, tuple[int, int]] = {}
        """The first offset that each slow replica has not acknowledged, and the time since which it is awaited."""
        self._name_myself()
        self._ctx.hooks.on_new_master.append(self._name_myself)  # CLUSTER RESET HARD changes the id.

    def _name_myself(self) -> None:
        self._replication.state.node_id = self._ctx.state.myself.node_id

    def rules(self) -> ShardRules:
        return DURABLE if self._shard.is_active else ORDINARY

    def leads(self) -> bool:
        is_elected = self._shard.leads or not self._shard.is_active
        return is_elected and not self._replication.state.is_replica

    def refusal(self, now_ms: int) -> bytes:
        return self._durability.refusal(now_ms) if self._durability.is_wanted else b""

    def ask(self, now_ms: int, patience_ms: int | None = None) -> Callable[[int], bool]:
        if self._shard.is_active:
            return _Commit(self._durability, now_ms).is_done
        self._replication.feed.waits.request_acks()
        return partial(self._are_acknowledged, self._replication.state.master_repl_offset, patience_ms)

    def _are_acknowledged(self, offset: int, patience_ms: int | None, now_ms: int) -> bool:
        if now_ms - self._looked_ms > self._ctx.node_timeout_ms:
            self._missing_since_ms.clear()  # The replicas may have been back meanwhile.
            self._owed.clear()
        self._looked_ms = now_ms
        awaited = 0
        for node in self._ctx.state.myself.replicas:
            acknowledged = self._acknowledged_by(node, now_ms)
            if node in self._owed and acknowledged >= self._owed[node][0]:
                del self._owed[node]
            if acknowledged < offset and not (node.is_suspected or node.refused_since_ms):
                _, since_ms = self._owed.setdefault(node, (offset, now_ms))
                awaited += patience_ms is None or now_ms - since_ms <= patience_ms
        return not awaited

    def _acknowledged_by(self, node: Node, now_ms: int) -> int:
        """Return the offset that a replica has. A replica that is away for good counts as one that has all."""
        if own := [link for link in self._replication.feed.replicas if link.announced.node_id == node.node_id]:
            self._missing_since_ms.pop(node, None)
            link = own[-1]  # An older link is of a former process, or of a lost connection.
            return link.acknowledged_offset if link.state is ReplicaState.ONLINE else _NOTHING
        if now_ms - self._missing_since_ms.setdefault(node, now_ms) <= self._ctx.node_timeout_ms:
            return _NOTHING
        return self._replication.state.master_repl_offset


class _Commit:
    """The wait for one commit in a durable shard. It has no time limit."""

    def __init__(self, durability: Durability, now_ms: int) -> None:
        self._shard, self._commits = durability.shard, durability.commits
        self._renew(now_ms)

    def _renew(self, now_ms: int) -> None:
        self._ticket = self._commits.ticket(now_ms)
        self._commits.is_marker_due = True

    def is_done(self, now_ms: int) -> bool:
        shard, commits = self._shard, self._commits
        if not shard.leads:
            return not shard.is_active  # The operator has ended durable writes.
        commits.count(now_ms)
        verdict = commits.verdict(self._ticket, now_ms)
        if verdict == DROP:
            self._renew(now_ms)
        has_slots = slots.is_described(shard)
        return verdict == SEND and has_slots and commits.committed >= max(shard.shard_config.position[1], 1)
