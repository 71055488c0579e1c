"""An operator's orders that change the charter: ``durable-writes``, and the slots of the shard.

Rules       A master without a majority refuses such an order. Otherwise the reply waits like that of a write.
            A weaker ``durable-writes`` lets other replies leave at once, and ``no`` ends all acknowledgements. So that
            order runs only after a majority has acknowledged a mark that is later than the order.
            A shard with one member has no other node that could be elected without the change.
Units       Monotonic milliseconds.
"""

from __future__ import annotations

from cluster.durability.commits import Commits
from cluster.durability.records import MODES
from cluster.durability.shard import Shard
from cluster.gossip.nodes import ClusterHealth
from cluster.replication.replica import ReplicaState


class Orders:
    """The orders that one node gets."""

    def __init__(self, shard: Shard, commits: Commits) -> None:
        self._shard = shard
        self._commits = commits
        self._asked_ms: dict[int, int] = {}
        """The times of the orders that wait for a majority, by client id."""

    def need_majority(self) -> bool:
        """Return whether this node is a master whose shard has other members."""
        shard = self._shard
        return shard.is_active and len(shard.charter.members) > 1 and shard.ctx.state.myself.is_master

    def begin_shard(self) -> bool:
        """Return whether this master has a synchronised replica that is about to become the second member."""
        shard, ctx = self._shard, self._shard.ctx
        if self._shard.wanted_mode == "no" or not ctx.state.myself.is_master or self.need_majority():
            return False
        can_lead = shard.leads if shard.is_active else ctx.state.health is ClusterHealth.OK
        has_replica = any(replica.state is ReplicaState.ONLINE for replica in shard.replication.feed.replicas)
        return can_lead and has_replica and bool(ctx.state.myself.replicas)

    def weakens(self, mode: str) -> bool:
        """Return whether ``mode`` is a value of ``durable-writes`` that promises less than the shard does."""
        return mode in MODES[: MODES.index(self._shard.charter.mode)]

    def is_confirmed(self, client_id: int, now_ms: int) -> bool:
        """Return whether a majority has answered since the client's first call. If not, ask for a mark."""
        oldest_ms = now_ms - self._shard.ctx.node_timeout_ms
        self._asked_ms = {asker: asked_ms for asker, asked_ms in self._asked_ms.items() if asked_ms >= oldest_ms}
        if self._commits.has_majority_since(self._asked_ms.setdefault(client_id, now_ms)):
            del self._asked_ms[client_id]
            return True
        self._commits.is_mark_due = True
        return False

    def are_confirmed(self) -> bool:
        """Return whether a majority has answered since the latest order that waits."""
        return self._commits.has_majority_since(max(self._asked_ms.values(), default=0))
