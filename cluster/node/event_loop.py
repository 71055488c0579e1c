"""The beginning and the end of each event-loop iteration, and the replication of what ran in it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, final

from cluster.base import clock
from cluster.base.native import kernel
from cluster.store.keyspace.effects import FileOnly
from cluster.store.keyspace.reclaim import RECLAIMER

if TYPE_CHECKING:
    from cluster.node.server import Server

KEEP_ALIVE_MS: Final = 10
"""The minimum time between two calls of ``ClusterBus.keep_alive``, by which the cluster engine detects stalls of half a
second and more."""
_encode_writes: Final = kernel.encode_writes


@final
class EventLoop:
    """The steps that one server takes before and after the requests of an event-loop iteration."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._keyspace = server.keyspace
        self._aof = server.aof
        self._aof_waits = server.aof_waits
        self.feed: Final = server.replication.feed
        self._replication: Final = server.replication.engine
        self.now_ms: int = server.started_ms
        """The monotonic time at which the event-loop iteration began."""
        self.has_changes = True
        """True when the cluster bus or replication has work to do before the event loop sleeps."""
        self.has_publications = False
        """True while messages of PUBLISH or SPUBLISH wait to be sent on the bus."""
        self.has_migrations = False
        """True while the engine for atomic slot migrations must see the end of each event-loop iteration."""
        self.export_writes: Callable[[list[tuple[int, list[bytes]]]], None] | None = None
        """The function that receives all propagated commands while slots are migrating to another node."""
        self.is_idle = False
        """True while the server is idle and its cron runs once a second. See ``Cron.leave_idle_mode``."""
        self._kept_alive_ms = 0

    def begin(self) -> None:
        """Read the clocks for this iteration's commands, and let the cluster engine detect a process stall."""
        server = self._server
        server.statistics.iterations += 1
        self._keyspace.now_ms = clock.unix_ms()
        server.handlers.spent_ns = 0
        now_ms = clock.monotonic_ms()
        if now_ms != self.now_ms:
            self.now_ms = now_ms
            data_bytes = self._keyspace.table_bytes()  # Counts changed values while they are few.
            if RECLAIMER:
                RECLAIMER.keep_pace(data_bytes)
        if server.bus is not None and self.now_ms - self._kept_alive_ms >= KEEP_ALIVE_MS:
            self._kept_alive_ms = self.now_ms
            server.bus.keep_alive(self.now_ms)
            if server.sharing is not None:
                server.sharing.keep_alive(self.now_ms)

    def begin_cron(self, now_ms: int) -> None:
        """Set the clocks for the cron's jobs, which run between two iterations."""
        self._keyspace.renew_time()
        self.now_ms = now_ms

    def before_sleep(self) -> None:
        """Finish an event-loop iteration before its replies are sent (Redis's beforeSleep).

        Cluster state and the AOF are saved first, then the replicas are fed. ``migrations.flush`` follows, so that no
        migration message leaves before its state is saved.
        """
        server = self._server
        if not server.scripting.is_busy:  # A busy script is in the middle of its unit: no other may begin.
            if server.blocking.ready:
                server.blocking.serve()
            server.sessions.resume_unblocked()
            if server.tracking.prefixes:
                server.tracking.broadcast()
            if server.client_limit.limit_bytes:
                server.client_limit.enforce()
        migrations = server.migrations
        try:
            if migrations is not None and (self.has_migrations or (self.has_changes and migrations.engine.is_busy)):
                migrations.advance()
                self._save_and_replicate(concerns_bus=True)
                migrations.flush()
            elif self.has_changes or server.durable is not None:
                self._save_and_replicate(concerns_bus=True)
            elif self.has_publications or self._keyspace.collects_effects:
                self._save_and_replicate(concerns_bus=self.has_publications)
            elif self._aof.wants_effects:
                self._aof.flush()
        except Exception:
            server.fail_stop()
        if self._aof_waits.is_awaited:
            self._aof_waits.answer()
        if server.sharing is not None:
            server.sharing.hold_if_overdue()

    def _save_and_replicate(self, *, concerns_bus: bool) -> None:
        server = self._server
        self.has_changes = self.has_publications = False
        if server.durable is not None:
            server.durable.append_marker()
        if server.bus is not None and concerns_bus:
            server.bus.before_sleep()
        if server.sentinel is not None:
            server.sentinel.before_sleep()
        if server.durable is not None:
            if not server.durable.store_and_acknowledge():
                return
        elif self._aof.wants_effects:
            self._aof.flush()
        effects = self._replication.before_sleep(clock.monotonic_ms())
        if effects:
            server.replication.perform(effects)

    def export_writes_to(self, receiver: Callable[[list[tuple[int, list[bytes]]]], None] | None) -> None:
        """Begin to hand all propagated commands to the slot migrations, or end that with None."""
        if (receiver is None) != (self.export_writes is None):
            self.export_writes = receiver
            self._server.conditions.refresh()

    def replicate(self, effects: list[tuple[int, list[bytes]]]) -> None:
        """Hand the effects of one unit of execution to the AOF, to the replicas, and to migration targets."""
        try:
            if self.export_writes is not None:
                self.export_writes(effects)
            encoded = _encode_writes(effects, True)
            if self._aof.wants_effects:
                self._aof.feed(effects, encoded)
            if self.feed.active:
                if encoded is None and self._keyspace.has_file_only_effects:
                    effects = [effect for effect in effects if type(effect[1]) is not FileOnly]
                self.feed.feed(effects, encoded)
        except Exception:
            self._server.fail_stop()

    def replicate_requests(self, requests: list[tuple[int, list[bytes]]], encoded: bytes | None = None) -> None:
        """Hand over commands that are each a unit of execution.

        ``encoded`` is the client's input if it contains exactly these requests, in their canonical RESP form.
        """
        try:
            if self.export_writes is not None:
                self.export_writes(requests)
            if encoded is None:
                encoded = _encode_writes(requests, False)
            if self._aof.wants_effects:
                self._aof.feed_requests(requests, encoded)
            if self.feed.active:
                self.feed.feed_requests(requests, encoded)
        except Exception:
            self._server.fail_stop()
