"""The disk failover: the master of an ordinary shard that refuses writes with MISCONF hands its role to a replica.

Such a master still answers on the bus, so no failure detector replaces it. After a node timeout it asks a replica for a
manual failover, as at a graceful shutdown (graceful_shutdown.py), which loses no write.

Only a replica that reports no disk error takes over. If A and its replica B share a full disk, B may notice that only
after it has replaced A. A still reports its error then, so the role does not move back and forth.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.failover.shutdowns.graceful_shutdown import GracefulShutdown
from cluster.failover.shutdowns.successor_search import SuccessorSearch
from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Node
from cluster.store.replication.replica import Replica

RETRY_MS: Final = 60_000
"""A search asks each replica twice. After this time, a new search begins."""


class DiskFailover:
    """The decision when to ask which replica."""

    def __init__(self, ctx: Context, graceful_shutdown: GracefulShutdown) -> None:
        self._ctx, self._graceful_shutdown = ctx, graceful_shutdown
        self._search: SuccessorSearch | None = None
        self._search_due_ms: int | None = None

    def advance(self, failing_files: list[str], replicas: Sequence[Replica], now_ms: int) -> Node | None:
        """Note which of ``aof``, ``rdb`` and ``nodes.conf`` fail. Return the replica to ask now, or None."""
        state = self._ctx.state
        state.failing_files = ",".join(failing_files)
        refuses_writes = "aof" in failing_files or "rdb" in failing_files
        if not refuses_writes or not state.myself.is_master or state.myself.is_stopping:
            self._search = self._search_due_ms = None
            return None
        if self._search_due_ms is None:
            self._search_due_ms = now_ms + self._ctx.node_timeout_ms
        if now_ms >= self._search_due_ms:
            self._search, self._search_due_ms = SuccessorSearch(self._graceful_shutdown, now_ms), now_ms + RETRY_MS
        if self._search is None or state.manual.end_ms:
            return None
        return self._search.advance(replicas, now_ms)
