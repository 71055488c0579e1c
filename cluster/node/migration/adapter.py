"""Connects the slot migration engine (cluster/slots/migration_engine.py) to the event loop, sockets and keyspace.

:meth:`MigrationAdapter.advance` runs at the end of an event-loop iteration, before nodes.conf, the append-only file and
the stream are written. :meth:`MigrationAdapter.flush` runs after them, and only then do bytes leave on a link.

While no migration is in progress, no timer runs, and the bus calls nothing here.

The engine restricts slots in three ways. Keys of *hidden* slots are invisible to SCAN and other keyless commands, and
to expiry and eviction. Writes to *paused* slots wait. All requests for *closed* slots wait, without a redirection.

Units: monotonic milliseconds. Sets of slots are integer bitmaps.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, assert_never

import cluster.node.migration.import_stream  # noqa: F401 - Compiled, so it cannot wait for import_link.py.
from cluster.base import clock
from cluster.base.unexpected_exceptions import attempt
from cluster.extensions.durability.replica_acks import ReplicaAcks
from cluster.failover.extensions.slot_owners import SlotOwners
from cluster.gossip.state import Todo
from cluster.node.migration import ledger_records
from cluster.node.migration.cached_keys import invalidate_slots
from cluster.node.migration.headroom import room_bytes
from cluster.node.migration.held_replies import HeldReplies
from cluster.node.migration.trimming import Trimming
from cluster.slots.migration_effects import (
    AppendToLedger,
    Close,
    Connect,
    Effect,
    Link,
    Log,
    Restrict,
    Send,
    SendSnapshot,
)
from cluster.slots.migration_engine import TICK_MS, MigrationEngine
from cluster.slots.ranges import bits_to_slots
from cluster.store.persistence.aof_adapter import AofState

if TYPE_CHECKING:
    from cluster.extensions.durability.engine import Durability
    from cluster.gossip.engine_context import Context
    from cluster.node.migration.export_link import ExportLinks
    from cluster.node.migration.import_link import ImportLinks
    from cluster.node.server import Server
    from cluster.node.timers import Timer
    from cluster.slots.migration_context import Size


class ServerData:
    """The implementation of ``DataView`` for one server."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def is_loading(self) -> bool:
        bus = self._server.bus
        return self._server.loader.is_loading or bus is None or not bus.has_started

    def may_write(self) -> bool:
        return not self._server.pauses.holds_writes() and not self._server.scripting.is_busy

    def size_of(self, slots: int) -> Size:
        return self._server.keyspace.size_of(slots)

    def databases(self) -> int:
        return len(self._server.keyspace.databases)

    def free_bytes(self) -> int | None:
        return room_bytes(self._server)

    def ask_for_sync(self) -> Callable[[], bool]:
        aof = self._server.aof
        position = aof.position

        def is_synced() -> bool:
            if aof.state is AofState.OFF or aof.has_synced(position):
                return True
            aof.request_sync(position)  # The source's writers may be waiting.
            return False

        if not is_synced() and self._server.migrations is not None:
            self._server.migrations.wake()
        return is_synced

    def has_saved_owners(self) -> bool:
        server = self._server
        assert server.cluster is not None and server.bus is not None
        if Todo.SAVE_CONFIG not in server.cluster.todo:
            return not server.bus.cannot_save
        if server.migrations is not None:
            server.migrations.wake()  # The save follows in this event-loop iteration.
        return False

    def ask_for_save(self) -> Callable[[], bool]:
        server, saver = self._server, self._server.saving.saver
        wanted = saver.files_begun + 1

        def is_saved() -> bool:
            # A replica is no substitute: a master that restarts in time overwrites it with the old snapshot.
            if server.aof.state is AofState.ON or not server.settings.save or saver.file_on_disk >= wanted:
                return True
            if saver.files_begun < wanted or saver.child is None:
                saver.schedule_save()
            return False

        return is_saved

    def unix_s(self) -> int:
        return clock.system_unix_ms() // 1000


class MigrationAdapter:
    """The adapter of one node in cluster mode."""

    def __init__(self, server: Server, ctx: Context, durability: Durability) -> None:
        self._server = server
        self._owners = SlotOwners(ctx)
        replica_acks = ReplicaAcks(durability)
        self.engine: MigrationEngine = MigrationEngine(
            server.settings, self._owners, replica_acks, ServerData(server), server.rng, server.report_exception
        )
        self.trimming: Trimming = Trimming(server)
        self.held_replies: HeldReplies = HeldReplies(server, replica_acks)
        self._tick: Timer | None = None
        self._has_acted = False
        self._has_new_role = False
        self._unread_slots = 0
        """The hidden slots that no client can read."""
        self.refused_slots = 0
        """The closed slots whose requests get an error, and do not wait."""
        self._slots_with_subscribers = 0
        """The closed slots that the shard has given away. Their subscribers stay until the new owner serves."""

    @cached_property
    def exports(self) -> ExportLinks:
        from cluster.node.migration.export_link import ExportLinks  # noqa: PLC0415 - See startup/launch.py.

        return ExportLinks(self._server)

    @cached_property
    def imports(self) -> ImportLinks:
        from cluster.node.migration.import_link import ImportLinks  # noqa: PLC0415 - See startup/launch.py.

        return ImportLinks(self._server)

    @property
    def buffer_bytes(self) -> int:
        """The memory of the output that waits for targets."""
        return self.exports.buffer_bytes if "exports" in vars(self) else 0

    def wake(self) -> None:
        """Let an event-loop iteration end soon, so that the engine takes its next steps. Any task may call this."""
        self._server.event_loop.has_migrations = True
        self._server.reactor.request_flush()

    def role_changes(self, *, is_master: bool) -> None:
        """On promotion, hold requests for hidden slots until the engine has run. A replica holds none."""
        if self.engine.is_busy:
            self._server.pauses.pause_slots(0, self.engine.restriction.hidden if is_master else 0)
            self._has_new_role = True
            self.wake()

    # The end of an event-loop iteration ---------------------------------------------------------------------

    def advance(self) -> None:
        """Take the engine's steps, and perform their effects."""
        server = self._server
        if server.scripting.is_busy:
            return
        while effects := attempt(server.report_exception, self.engine.advance, clock.monotonic_ms()):
            self._has_acted = True
            for effect in effects:
                attempt(server.report_exception, self._perform, effect)
        if server.plain is not None and self._has_acted:
            server.plain.on_slots_change()  # Copying a migration's keys changes no slot map.
        if self._has_new_role:
            self._has_new_role = False
            self._restrict(self.engine.restriction)
        if self.held_replies.waiting:
            attempt(server.report_exception, self.held_replies.answer)

    def flush(self) -> None:
        """Send the queued bytes of the links, and arrange for the next event-loop iteration.

        No migration message leaves before its state is saved: :meth:`advance` only queues messages, and
        ``EventLoop.before_sleep`` calls this method after writing nodes.conf and the AOF. Otherwise source A could
        grant its slots to target B, crash, and restart as their owner with no record of the grant. If a step also needs
        an fsync or the replicas' acknowledgements, the engine waits for them before it queues the message.
        """
        server = self._server
        if "exports" in vars(self):  # Every full sync leads here, and must not import the links.
            attempt(server.report_exception, self.exports.flush)
        if "imports" in vars(self):
            attempt(server.report_exception, self.imports.flush)
        is_busy = server.event_loop.has_migrations = self.engine.is_busy or bool(self.held_replies.waiting)
        assert server.bus is not None
        server.bus.on_input = self.wake if is_busy else None
        if is_busy and (self._tick is None or not self._tick.is_pending):
            self._tick = server.timers.call_at(clock.monotonic_ms() + TICK_MS, self.wake)
        if self._has_acted:  # The writes of this event-loop iteration can be all that the next step waits for.
            self._has_acted = False
            self.wake()

    def _perform(self, effect: Effect) -> None:
        match effect:
            case AppendToLedger(entry):
                ledger_records.record(self._server, entry)
            case Connect(link):
                self.exports.connect(link)
            case SendSnapshot(link):
                self.exports.send_snapshot(link)
            case Send(link, args):
                if (links := self._holder_of(link)) is not None:
                    links.send(link, args)
            case Close(link):
                if (links := self._holder_of(link)) is not None:
                    links.close(link)
            case Restrict():
                self._restrict(effect)
            case Log(level, text):
                self._server.log.at_level(level, text)
            case _:
                assert_never(effect)

    def _holder_of(self, link: Link) -> ExportLinks | ImportLinks | None:
        if self.exports.has(link):
            return self.exports
        return self.imports if self.imports.has(link) else None

    # Clients ------------------------------------------------------------------------------------------------

    def _restrict(self, restriction: Restrict) -> None:
        server = self._server
        server.keyspace.hide(restriction.hidden)
        server.pauses.pause_slots(restriction.paused, restriction.closed)
        newly_refused, self.refused_slots = restriction.refused & ~self.refused_slots, restriction.refused
        if newly_refused:
            server.pauses.retry_postponed()
        server.dispatcher.slots.restrict(restriction.hidden | restriction.paused | restriction.closed)
        self.trimming.schedule(restriction.obsolete, restriction.unconfirmed)
        server.blocking.redirect(at_once=True)
        former, self._unread_slots = self._unread_slots, restriction.hidden & ~restriction.paused
        invalidate_slots(server, self._unread_slots & ~former)
        gone = self._slots_with_subscribers & ~restriction.closed & ~self._owners.mine()
        self._slots_with_subscribers &= restriction.closed
        if gone:
            server.channels.close_slots(bits_to_slots(gone))

    def slots_to_unsubscribe(self, slots: tuple[int, ...]) -> tuple[int, ...]:
        """Return those of the shard's former slots whose subscribers must leave now. The others follow later."""
        closed = self._server.pauses.closed_slots
        if not closed:
            return slots
        self._slots_with_subscribers |= closed
        return tuple(sorted(set(slots).difference(bits_to_slots(closed))))
