"""Caches the server state that request checks depend on, so that it is not recomputed for every request.

Invariant: ``is_ordinary`` is False whenever the state of the server could refuse or delay a request, except as
``is_replica`` and ``min_replicas`` say. Code that changes such state calls :meth:`Conditions.refresh`.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Final

from cluster.node.execution.checks import disk_error
from cluster.node.monitoring.readiness import unmet_condition
from cluster.store.keyspace.expiry_policy import ExpiryPolicy

if TYPE_CHECKING:
    from cluster.node.server import Server

_NEVER_US: Final = 1 << 50
_SHARED_TIME_US: Final = 2000
"""From this threshold of the slow log on, quick commands may be timed together."""


class Conditions:
    """The conditions of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.obeys_master = False
        self.is_ordinary = False
        """True without a pause, a disk error, loading, refused reads, a busy script, faults and slot statistics."""
        self.applies_writes = False
        """True if the master's writes need no checks. Unlike ``is_ordinary``, it ignores ``refuses_reads``."""
        self.refuses_reads = False
        """True for a read-only replica on which a command of its master has failed, other than an index definition.

        Later writes can build values that no client wrote: after a skipped APPEND, SETRANGE pads with zero bytes.
        A member of a durable shard has its own rule (extensions/durability/failed_commands.py).
        """
        self.has_faults = False
        """True while DEBUG FAULT must see each request."""
        self.is_replica = False
        self.min_replicas = 0
        """The number of good replicas that a write needs."""
        self.has_monitors = False
        self.tracks_hot_keys = False
        self.times_each_call = False
        """True while MONITOR, HOTKEYS or a low threshold of the slow log needs each command by itself."""
        self.refuses_data = False
        """True while a durable shard cannot serve: commands that use data must pass the checks (node/durable/)."""
        self.limits_memory = False
        """True while maxmemory is set."""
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
        pauses = server.pauses
        self.has_faults = server.faults.is_active
        self.counts_slot_usage = settings.cluster_slot_stats_enabled and settings.cluster_enabled
        self.refuses_reads = (
            replication.state.lacks_key_write()
            and settings.replica_read_only
            and server.loader.is_replica()
            and not replication.state.rules.is_durable
        )
        self.applies_writes = (
            not (pauses.holds_writes() or pauses.holds_slots or pauses.paused_slots or pauses.closed_slots)
            and disk_error(server) is None
            and not server.loader.is_loading
            and server.loader.progress is None
            and not server.scripting.is_busy
            and not self.has_faults
            and not (server.sharing is not None and server.sharing.is_behind)
            and not self.counts_slot_usage
            and (replication.state.serves_fresh_data or settings.replica_serve_stale_data)
        )
        self.is_ordinary = self.applies_writes and not self.refuses_reads
        self.is_replica = replication.state.is_replica
        self.min_replicas = settings.min_replicas_to_write if settings.min_replicas_max_lag else 0
        self.has_monitors = bool(server.monitors)
        self.tracks_hot_keys = server.hot_keys.is_active
        self.times_each_call = (
            self.has_monitors or self.tracks_hot_keys or 0 <= settings.slowlog_log_slower_than < _SHARED_TIME_US
        )
        self.limits_memory = server.settings.maxmemory > 0
        slow_log_us, spike_ms = settings.slowlog_log_slower_than, settings.latency_monitor_threshold
        self.slow_us = min(slow_log_us if slow_log_us >= 0 else _NEVER_US, spike_ms * 1000 if spike_ms else _NEVER_US)
        sizes = (settings.commandlog_request_larger_than, settings.commandlog_reply_larger_than)
        self.large_bytes = (
            min([size for size in sizes if size >= 0], default=-1) if settings.compat_mode.has_command_log else -1
        )
        self.tracks_latency = settings.latency_tracking
        limits = settings.client_output_buffer_limit
        self.unlimited_output_bytes = min(limits[name].hard_bytes or sys.maxsize for name in ("normal", "pubsub"))
        keyspace = server.keyspace
        keyspace.deletion_command = b"UNLINK" if settings.lazyfree_lazy_expire else b"DEL"
        keyspace.expiry_policy = self._expiry_policy()
        self.refresh_effect_collection(for_replicas=replication.feed.active)

    def refresh_effect_collection(self, *, for_replicas: bool) -> None:
        """Let the keyspace collect the effects of commands only if something receives them."""
        server = self._server
        server.keyspace.collects_effects = (
            for_replicas or server.aof.wants_effects or server.event_loop.export_writes is not None
        ) and not server.loader.is_loading

    def is_ready(self) -> bool:
        """Return whether /ready would answer 200, apart from builds of search indexes."""
        return unmet_condition(self._server) is None

    def _expiry_policy(self) -> ExpiryPolicy:
        server = self._server
        is_replica = server.replication.state.is_replica
        if server.loader.is_loading or self.obeys_master:
            return ExpiryPolicy.SHOW
        if (is_replica and server.settings.replica_read_only) or server.pauses.holds_writes():
            return ExpiryPolicy.HIDE
        return ExpiryPolicy.DELETE_ON_WRITE if is_replica or server.settings.import_mode else ExpiryPolicy.DELETE

    def obey_master(self, obeys: bool) -> None:
        """Record whether the running commands come from the master or from a migration's source."""
        self.obeys_master = obeys
        self._server.keyspace.expiry_policy = self._expiry_policy()
