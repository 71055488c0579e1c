"""Client pauses, for CLIENT PAUSE, manual failover, shutdown, backups, MIGRATE and atomic slot migration.

A client whose request must wait is blocked as "postponed", and the request is checked again when a pause may have
ended. While writes are paused, keys neither expire nor are evicted.

Source: networking.c (pauseClients, checkClientPauseTimeoutAndReturnIfPaused). Units: monotonic ms.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base import clock
from cluster.base.unexpected_exceptions import attempt

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.registry import Command


class ClientPauses:
    """The pauses of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._all_until_ms = 0
        self._writes_until_ms = 0
        self._failover_until_ms = 0
        self._backups_until_ms: dict[int, int] = {}
        """The end of the pause of each backup, by the id of its client."""
        self._before_shutdown = False
        self._until_exit = False
        self._held_slots: list[set[int]] = []
        """The slots from which a MIGRATE is moving keys. Writes to them wait."""
        self.paused_slots = 0
        """A bit for each slot whose writes wait for the ownership transfer of an atomic slot migration."""
        self.closed_slots = 0
        """A bit for each slot whose requests wait until the target of an atomic slot migration has claimed it."""

    def pause(self, until_ms: int, *, writes_only: bool) -> None:
        """Pause requests until ``until_ms`` (CLIENT PAUSE).

        A new pause never shortens a running one, nor reduces a pause of all requests to one of writes.
        """
        running = max(self._all_until_ms, self._writes_until_ms)
        until_ms = max(until_ms, running)
        if writes_only and self._all_until_ms <= clock.monotonic_ms():
            self._writes_until_ms = until_ms
        else:
            self._all_until_ms = self._writes_until_ms = until_ms
        self._server.conditions.refresh()
        self._server.timers.call_at(until_ms, self.retry_postponed)

    def end(self) -> None:
        """End the pause of CLIENT PAUSE (CLIENT UNPAUSE)."""
        self._all_until_ms = self._writes_until_ms = 0
        self.retry_postponed()

    def pause_for_failover(self, until_ms: int | None) -> None:
        """Pause writes while a replica takes over. None ends this pause; one of CLIENT PAUSE continues."""
        self._failover_until_ms = until_ms or 0
        if until_ms is not None:
            self._server.timers.call_at(until_ms, self.retry_postponed)
        self.retry_postponed()

    def pause_for_backup(self, client_id: int, until_ms: int | None) -> None:
        """Pause writes for the backup of one client. None ends this pause, and no other."""
        if until_ms is not None:
            self._backups_until_ms[client_id] = until_ms
            self._server.timers.call_at(until_ms, self.retry_postponed)
            self._server.conditions.refresh()
        elif self._backups_until_ms.pop(client_id, None) is not None:
            self.retry_postponed()

    def pause_for_shutdown(self, *, paused: bool) -> None:
        """Pause writes while replicas catch up before a shutdown, or end that pause."""
        self._before_shutdown = paused
        self.retry_postponed()

    def pause_until_exit(self) -> None:
        """Pause all requests for good, because the data has been saved for the last time."""
        self._before_shutdown = self._until_exit = True
        self._server.conditions.refresh()

    def holds(self, *, may_replicate: bool) -> bool:
        """Return whether a request must wait. ``may_replicate`` is True if it could send something to replicas."""
        if self._before_shutdown:
            return may_replicate or self._until_exit
        if may_replicate and self.holds_for_backup():
            return True
        if not (self._all_until_ms or self._writes_until_ms or self._failover_until_ms):
            return False
        now_ms = clock.monotonic_ms()
        if now_ms < self._all_until_ms:
            return True
        return may_replicate and now_ms < max(self._writes_until_ms, self._failover_until_ms)

    def holds_for_backup(self) -> bool:
        return bool(self._backups_until_ms) and clock.monotonic_ms() < max(self._backups_until_ms.values())

    def describe(self) -> tuple[str, str, int]:
        """Return the reason of the pause, the requests that it holds, and the remaining milliseconds, for INFO."""
        now_ms = clock.monotonic_ms()
        if now_ms < self._all_until_ms:
            return "client_pause", "all", self._all_until_ms - now_ms
        if self._before_shutdown:
            return "shutdown_in_progress", "write", self._server.stopping.remaining_ms()
        if max(now_ms, self._writes_until_ms) < self._failover_until_ms:
            return "failover_in_progress", "write", self._failover_until_ms - now_ms
        if now_ms < self._writes_until_ms:
            return "client_pause", "write", self._writes_until_ms - now_ms
        if self.paused_slots or self.closed_slots:
            return "slot_migration_in_progress", "write", 0
        return "none", "none", 0

    def holds_writes(self) -> bool:
        """Return whether writes are paused. Expiry and eviction must then wait too."""
        return self.holds(may_replicate=True)

    def holds_stream(self) -> bool:
        """Return whether a failover or a shutdown waits for the replicas to reach the end of the stream."""
        return self._before_shutdown or (self._failover_until_ms > 0 and clock.monotonic_ms() < self._failover_until_ms)

    def hold_slots(self, slots: set[int]) -> set[int]:
        """Let writes to these slots wait. Return the object to pass to :meth:`release_slots`."""
        self._held_slots.append(slots)
        self._server.conditions.refresh()
        return slots

    def release_slots(self, slots: set[int]) -> None:
        """End the wait for one call of :meth:`hold_slots`."""
        self._held_slots = [held for held in self._held_slots if held is not slots]
        self.retry_postponed()

    @property
    def holds_slots(self) -> bool:
        """True while writes to some slots wait."""
        return bool(self._held_slots)

    def slots_under_way(self) -> int:
        """Return a bit for each slot from which a MIGRATE is moving keys."""
        return sum(1 << slot for slot in set[int]().union(*self._held_slots))

    def holds_write_to(self, slots: set[int]) -> bool:
        """Return whether a write to these slots must wait. A write without keys can reach all slots."""
        return any(not slots or held & slots for held in self._held_slots)

    def pause_slots(self, paused: int, closed: int) -> None:
        is_relaxed = self.paused_slots & ~paused or self.closed_slots & ~closed
        self.paused_slots, self.closed_slots = paused, closed
        if is_relaxed:
            self.retry_postponed()
        elif paused or closed:
            self._server.conditions.refresh()

    def holds_keyless(self, cmd: Command) -> bool:
        """Return whether a command is a write without keys that can change the paused slots or the functions.

        CLUSTER FLUSHSLOT refuses the slots of a migration by itself.
        """
        return self.paused_slots != 0 and cmd.is_write and not cmd.has_keys and cmd.name != b"cluster|flushslot"

    def retry_postponed(self) -> None:
        """Let the postponed requests pass the checks again, because the reason for their wait may have ended."""
        server = self._server
        if server.sharing is not None:
            server.sharing.hold_if_overdue()
        server.conditions.refresh()
        for client in list(server.sessions.by_id.values()):
            if client.blocked is not None and client.blocked.kind == "postponed":
                attempt(server.report_exception, server.sessions.unblock, client, None)
