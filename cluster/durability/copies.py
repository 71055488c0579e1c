"""The copies of a master's stream: the test whether every possible successor has it up to some point.

Durable     A majority has committed the stream, and a charter with the master's present slots.
Plain       Every working replica has acknowledged the stream. A replica works unless the bus suspects it, or it has had
            no connection to this master for a node timeout.
Units       Monotonic milliseconds.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from cluster.durability.commits import DROP, SEND
from cluster.durability.engine import Durability
from cluster.gossip.engine_context import Context
from cluster.replication.manager import Replication
from cluster.slots.ranges import ranges_to_bits


class StreamCopies:
    """The implementation of ``Copies`` (cluster.slots.move_context) for one node."""

    def __init__(self, ctx: Context, replication: Replication, durability: Durability | None) -> None:
        self._ctx = ctx
        self._replication = replication
        self._durability = durability
        self._missing_since_ms = self._looked_ms = 0

    def is_durable(self) -> bool:
        return self._durability is not None and self._durability.shard.is_active

    def leads(self) -> bool:
        is_elected = self._durability is None or not self._durability.shard.is_active or self._durability.shard.leads
        return is_elected and not self._replication.state.is_replica

    def refusal(self, now_ms: int) -> bytes:
        return self._durability.refusal(now_ms) if self._durability and self._durability.is_wanted else b""

    def ask(self, now_ms: int) -> Callable[[int], bool]:
        if self._durability is not None and self._durability.shard.is_active:
            return _Commit(self._durability, now_ms).is_done
        self._replication.feed.request_acks()
        return partial(self._are_acknowledged, self._replication.state.master_repl_offset)

    def _are_acknowledged(self, offset: int, now_ms: int) -> bool:
        feed = self._replication.feed
        working = sum(not (node.is_suspected or node.refused_since_ms) for node in self._ctx.state.myself.replicas)
        if now_ms - self._looked_ms > self._ctx.node_timeout_ms:
            self._missing_since_ms = 0  # The replica may have been back meanwhile.
        self._looked_ms = now_ms
        if len(feed.replicas) >= working:
            self._missing_since_ms = 0
        elif not self._missing_since_ms:
            self._missing_since_ms = now_ms
        elif now_ms - self._missing_since_ms > self._ctx.node_timeout_ms:
            working = len(feed.replicas)
        return feed.replicas_acked(offset) >= working


class _Commit:
    """The wait for one commit in a durable shard. It has no time limit."""

    def __init__(self, durability: Durability, now_ms: int) -> None:
        self._shard, self._commits = durability.shard, durability.commits
        self._renew(now_ms)

    def _renew(self, now_ms: int) -> None:
        self._ticket = self._commits.ticket(now_ms)
        self._commits.is_mark_due = True

    def is_done(self, now_ms: int) -> bool:
        shard, commits = self._shard, self._commits
        if not shard.leads:
            return not shard.is_active  # The operator has ended durable writes.
        commits.count(now_ms)
        verdict = commits.verdict(self._ticket, now_ms)
        if verdict == DROP:
            self._renew(now_ms)
        has_slots = ranges_to_bits(shard.charter.slots.owned) == shard.ctx.state.myself.slot_bits
        return verdict == SEND and has_slots and commits.committed >= max(shard.charter.position[1], 1)
