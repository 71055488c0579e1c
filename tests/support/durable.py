"""Clusters of durable shards."""

from __future__ import annotations

from typing import Any

from tests.support.clusters import NOT_YET, ClusterFixture
from tests.support.servers import Server
from tests.support.waiting import eventually

SETTLE_SECONDS = 90.0


class DurableCluster(ClusterFixture):
    """A cluster with `durable-writes yes`. Its node timeout is long, so a busy machine causes no election."""

    def __init__(self, masters: int = 1, replicas: int = 2, **directives: Any) -> None:
        defaults = {"durable_writes": "yes", "cluster_node_timeout": 20_000, "repl_diskless_sync_delay": 0}
        directives = {**defaults, **directives}
        super().__init__(masters, replicas, **directives)

    def wait_in_sync(self, timeout: float = SETTLE_SECONDS) -> None:
        """Wait until all running nodes serve, each shard has all its members, and their files are complete."""

        def is_ready(node: Server) -> bool:
            info = node.cluster_info()
            usual = node.info()
            is_linked = usual.get("master_link_status", "up") == "up"
            is_stored = usual["aof_rewrite_in_progress"] == usual["aof_rewrite_scheduled"] == "0"
            is_complete = info.get("durable_members", "").count(",") == self.replicas
            return is_linked and is_stored and is_complete and info["cluster_state"] == info["durable_state"] == "ok"

        eventually(lambda: all(map(is_ready, self.running)), timeout, ignore=NOT_YET, message=self.describe)

    def elected(self, among: list[Server] | None = None) -> Server:
        """Wait for a master that serves, and return it."""

        def serves(node: Server) -> bool:
            info = node.cluster_info() if node in self.running and self.is_master(node) else {}
            return info.get("durable_state") == info.get("cluster_state") == "ok"

        found = eventually(
            lambda: list(filter(serves, among or self.nodes)), SETTLE_SECONDS, ignore=NOT_YET, message=self.describe
        )
        return found[0]
