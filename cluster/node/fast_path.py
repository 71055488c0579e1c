"""The conditions under which requests may skip the checks, and other flags that are computed when state changes.

Invariant: ``is_open`` is False whenever a request could need a check that the fast path lacks. Code that changes state
which the checks read calls :meth:`FastPath.refresh`.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Final

from cluster.keyspace.expiry_policy import ExpiryPolicy
from cluster.node.execution.checks import disk_error

if TYPE_CHECKING:
    from cluster.node.server import Server

_NEVER_US: Final = 1 << 62


class FastPath:
    """The flags of one server. Each client has a flag of its own too (``Session.may_use_fast_path``)."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._obeys_master = False
        self.is_open = False
        """True when the server's state allows the fast path."""
        self.has_faults = False
        """True while DEBUG FAULT must see each request."""
        self.accepts_writes = False
        """True when the fast path may run commands that write."""
        self.refuses_data = False
        """True while a durable shard cannot serve: commands that use data must pass the checks (node/durable/)."""
        self.limits_memory = False
        """True while maxmemory is set: writes need ``MemoryLimit.credit_bytes`` or ``MemoryLimit.make_room``."""
        self.slow_us = 0
        """The shortest duration of a command, in microseconds, that LATENCY or the slow log records."""
        self.large_bytes = -1
        """The smallest request or reply that COMMANDLOG records; -1: none."""
        self.tracks_latency = False
        """The setting latency-tracking."""
        self.counts_slot_usage = False
        """The setting cluster-slot-stats-enabled, in cluster mode."""
        self.unlimited_output_bytes = sys.maxsize
        """The smaller hard limit of the classes normal and pubsub. Output below it needs no further check."""

    def refresh(self) -> None:
        """Compute the flags, and those of the keyspace, from the settings and the state that they depend on."""
        server = self._server
        settings = server.settings
        replication = server.replication
        # A pause of writes closes the fast path for reads too: PUBLISH is no write, but it reaches replicas.
        is_blocked = server.pauses.holds_writes() or disk_error(server) is not None  # PING reports a disk error.
        self.has_faults = server.faults.is_active
        self.counts_slot_usage = settings.cluster_slot_stats_enabled and settings.cluster_enabled
        self.is_open = (
            not is_blocked
            and not server.saving.is_loading
            and not server.scripting.is_busy
            and not server.monitors
            and not self.has_faults
            and not self.counts_slot_usage
            and not 0 <= settings.slowlog_log_slower_than < 2000
            and not server.client_limit.limit_bytes
            and (replication.state.serves_fresh_data or settings.replica_serve_stale_data)
        )
        self.accepts_writes = (
            not is_blocked
            and not (replication.state.is_replica and settings.replica_read_only)
            and not (settings.min_replicas_to_write and settings.min_replicas_max_lag)
            and not server.pauses.holds_slots
        )
        self.limits_memory = server.settings.maxmemory > 0
        slow_log_us, spike_ms = settings.slowlog_log_slower_than, settings.latency_monitor_threshold
        self.slow_us = min(slow_log_us if slow_log_us >= 0 else _NEVER_US, spike_ms * 1000 if spike_ms else _NEVER_US)
        sizes = (settings.commandlog_request_larger_than, settings.commandlog_reply_larger_than)
        self.large_bytes = (
            min([size for size in sizes if size >= 0], default=-1) if settings.dialect.has_command_log else -1
        )
        self.tracks_latency = settings.latency_tracking
        limits = settings.client_output_buffer_limit
        self.unlimited_output_bytes = min(limits[name].hard_bytes or sys.maxsize for name in ("normal", "pubsub"))
        keyspace = server.keyspace
        keyspace.deletion_word = b"UNLINK" if settings.lazyfree_lazy_expire else b"DEL"
        keyspace.expiry_policy = self._expiry_policy()
        keyspace.collects_effects = (
            replication.feed.active or server.aof.wants_effects or server.passes.export_writes is not None
        ) and not server.saving.is_loading

    def _expiry_policy(self) -> ExpiryPolicy:
        server = self._server
        is_replica = server.replication.state.is_replica
        if server.saving.is_loading or self._obeys_master:
            return ExpiryPolicy.SHOW
        if (is_replica and server.settings.replica_read_only) or server.pauses.holds_writes():
            return ExpiryPolicy.HIDE
        return ExpiryPolicy.DELETE_ON_WRITE if is_replica or server.settings.import_mode else ExpiryPolicy.DELETE

    def obey_master(self, obeys: bool) -> None:
        """Take note that commands from the master or from the source of an import run now, or that they have ended."""
        self._obeys_master = obeys
        self._server.keyspace.expiry_policy = self._expiry_policy()
