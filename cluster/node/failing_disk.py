"""The adapter of the disk failover (disk_failover.py). Durable shards have their own rules."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base import clock
from cluster.failover.extensions.disk_failover import DiskFailover
from cluster.gossip.extensions import persistence_levels
from cluster.node.durable.disk_monitor import UNWRITTEN_BYTES_MAX
from cluster.node.durable.hooks import ShardHooks
from cluster.node.failover_requests import request_handover
from cluster.store.persistence.aof_adapter import AofState

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.server import Server


class FormerMaster(ShardHooks):
    """The hooks of a node that has asked for a disk failover.

    A replica normally exits when it cannot write a command to disk. This node would have kept running as a master, so
    it keeps running as a replica, and writes a new append-only file when the disk works again.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._aof_error = server.aof.write_error

    def outlives_disk_errors(self) -> bool:
        return self._server.replication.state.is_replica or bool(self.file_error())

    def file_error(self) -> int:
        server = self._server
        return self._aof_error if server.settings.appendonly and server.aof.state is not AofState.ON else 0

    def check_aof(self) -> None:
        """Give up a file that takes no writes, because the replication stream would fill the memory."""
        server = self._server
        self._aof_error = server.aof.write_error or self.file_error()
        if self.outlives_disk_errors() and server.aof.is_beyond_retries(UNWRITTEN_BYTES_MAX):
            server.aof_adapter.start_anew()


class FailingDisk:
    """The cron job that reports disk errors to the cluster, and asks a replica to take over."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._failover: DiskFailover | None = None

    def tick(self) -> None:
        server = self._server
        if server.engine is None or server.bus is None or not server.bus.has_started or server.durable is not None:
            self._failover = None
            return
        if self._failover is None:
            self._failover = DiskFailover(server.engine.context, server.engine.graceful_shutdown)
        if isinstance(server.shard, FormerMaster):
            server.shard.check_aof()
        errors = {
            "aof": server.aof.write_error or server.shard.file_error() or self._is_replica_without_aof(),
            "rdb": server.saving.saver.writes_must_be_refused,
            "nodes.conf": server.bus.cannot_save,
        }
        failing = [name for name, error in errors.items() if error]
        if replica := self._failover.advance(failing, server.replication.feed.counted_replicas(), clock.monotonic_ms()):
            self._ask(replica)

    def _is_replica_without_aof(self) -> bool:
        """Return whether the rewrite that creates this replica's AOF has failed. Without a file, no write can fail.

        A master in that state accepts writes, and so needs no failover.
        """
        server = self._server
        lacks_file = server.settings.appendonly and server.aof.state is not AofState.ON
        return lacks_file and not server.aof.rewrites.last_ok and server.replication.state.is_replica

    def _ask(self, replica: Node) -> None:
        server = self._server
        assert server.engine is not None and server.bus is not None
        server.log.warning(f"Writes are refused because of disk errors. Asking replica {replica.node_id} to take over.")
        if not isinstance(server.shard, FormerMaster):
            server.shard = FormerMaster(server)
        if replica.persistence_level == persistence_levels.UNKNOWN:  # Redis and Valkey take no such request on the bus.
            server.nursery.start_soon(request_handover, server, replica)
        else:
            server.engine.graceful_shutdown.request_handover(replica, clock.monotonic_ms())
            server.bus.before_sleep()
