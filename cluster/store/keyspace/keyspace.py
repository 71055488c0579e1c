"""The keyspace: all databases of a server, and the state that they share.

It holds the clock, the counters and the observers of the databases (database.py), and collects the effects to
replicate.

``Keyspace.expiry_policy`` says whether commands see or delete expired keys. ``Keyspace.used`` holds every database that
has keys.

Effects are collected only while a replica, a backlog or an append-only file receives them. A master without these
spends no time on replication.

Units: ``*_ms``: Unix milliseconds. The caller renews ``now_ms`` before each batch of commands.

A slot is hidden from clients while an atomic slot migration imports it, or while its keys await deletion.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import final

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.base.native.table import KEY_CLOCK, KeyClock
from cluster.base.settings import Settings
from cluster.base.unexpected_exceptions import ReportException, reraise
from cluster.slots.migration_context import Size
from cluster.slots.ranges import bits_to_slots
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.digest import EMPTY_DIGEST, mix, xor
from cluster.store.keyspace.effects import FileOnly
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.hidden_slots import HiddenSlots
from cluster.store.keyspace.packed import pack
from cluster.store.keyspace.slot_sizes import measure
from cluster.store.keyspace.values import mix_value

Observer = Callable[[Database, bytes], None]
"""A function that is called as ``observer(database, key)`` after a key changed: for WATCH and client-side caching."""

Notifier = Callable[[str, bytes, bytes, int], None]
"""A function that is called as ``notifier(event_class, event, key, database_index)`` for keyspace notifications."""


@final
class Keyspace:
    """All databases of a server, and the state that they share."""

    def __init__(
        self,
        database_count: int = 16,
        *,
        has_slots: bool = False,
        clock: KeyClock | None = None,
        settings: Settings | None = None,
    ) -> None:
        self.settings = settings or Settings()
        """The node's settings, which have the limits of the compact encodings."""
        rng = MACHINE.process.new_random()
        self.clock = clock or KEY_CLOCK(rng.getrandbits(63))
        """Another keyspace can swap contents with this one if they share the clock."""
        self.counts_uses = False
        """A copy of the clock's flag, because every command reads it and this access is faster."""
        self.notes_uses = True
        """False while a child process shares the memory; see :meth:`share_with_child`."""
        self.has_slots = has_slots
        """True in cluster mode: database 0 indexes its keys by slot."""
        self.hidden = HiddenSlots(rng)
        self.hides_slots = False
        """True while a slot is hidden; see :meth:`hide`."""
        self.dirty = 0
        """Changes since the last successful save (rdb_changes_since_last_save)."""
        self.expiry_policy = ExpiryPolicy.DELETE
        self.deletion_command = b"DEL"
        """The command that replicas get for an expired key: UNLINK with lazyfree-lazy-expire."""
        self.is_housekeeping = False
        """True while the server itself removes a key, because the key expired or memory is short."""
        self.own_expiries: list[tuple[int, int, bytes]] = []
        """Expiry times that clients of a writable replica have set: a heap of (time, database index, key). The master
        does not know them."""
        self.collects_effects = False
        """True while a replica, the backlog or the append-only file needs effects."""
        self.effects: list[tuple[int, list[bytes]]] = []
        """Commands to replicate for the unit of execution that runs now, in order: (database index, command)."""
        self.has_file_only_effects = False
        """True when ``effects`` contains a :class:`FileOnly`, which is rare."""
        self.observers: list[Observer] = []
        self.observed = False
        """True while ``observers`` is not empty; :meth:`observe` and :meth:`unobserve` update it."""
        self.keeps_value = False
        """True while the observers are called for a key of which only the expiry time has changed."""
        self.notifier: Notifier | None = None
        self.silent_events: dict[bytes, int] = {}
        """Events that are known to reach no subscriber, each with the index of its database. They skip ``notifier``."""
        self.hits = 0
        self.misses = 0
        self.expired_keys = 0
        self.expired_fields = 0
        self.evicted_keys = 0
        self.report_exception: ReportException = reraise
        """The handler of an exception that has changed no data."""
        self.fail_stop: Callable[[bytes], None] = lambda _key: reraise()
        """The handler of an exception that may have interrupted a write to this key. It does not return."""
        self.has_begun_write = False
        """True once the running command may have changed data, so that an unexpected exception must end the node.

        The methods of Database that change a key, or open its value for changes, set it. Code that changes data in
        another way calls :meth:`begin_write` first.
        """
        self.unpacked: list[tuple[Database, bytes]] = []
        """The keys whose small collections the running command has unpacked or created; see :meth:`pack`."""
        self.used: dict[int, Database] = {}
        """The databases that have keys, by index, and some that had some."""
        self.databases = [Database(self, index) for index in range(database_count)]

    @property
    def now_ms(self) -> int:
        """The time that every command of the current batch sees, in Unix ms."""
        return self.clock.now_ms

    @now_ms.setter
    def now_ms(self, now_ms: int) -> None:
        self.clock.now_ms = now_ms

    def renew_time(self) -> None:
        """Read the clock. Keys expire by this reading until the next one."""
        self.clock.now_ms = clock.unix_ms()

    def begin_write(self) -> None:
        """Declare that the running command is about to change data; see ``has_begun_write``."""
        self.has_begun_write = True

    def count_changes(self, count: int) -> None:
        """Count changes that concern no single key."""
        self.dirty += count

    def reset_statistics(self) -> None:
        """Set the counters of INFO to zero."""
        self.hits = self.misses = self.expired_keys = self.expired_fields = self.evicted_keys = 0

    def apply_lfu_settings(self, settings: Settings) -> None:
        self.clock.log_factor, self.clock.decay_minutes = settings.lfu_log_factor, settings.lfu_decay_time

    def share_with_child(self, is_shared: bool) -> None:
        """Stop updating LRU and LFU data while a child saves, to avoid copy-on-write (lookupKey in db.c)."""
        self.notes_uses = self.clock.notes_uses = not is_shared

    def observe(self, observer: Observer) -> None:
        """Call ``observer`` after each change of a key."""
        if observer not in self.observers:
            self.observers.append(observer)
        self.observed = True

    def unobserve(self, observer: Observer) -> None:
        """Stop calling ``observer``."""
        if observer in self.observers:
            self.observers.remove(observer)
        self.observed = bool(self.observers)

    def propagate(self, database_index: int, argv: list[bytes]) -> None:
        """Add a command to the effects of the unit that runs now."""
        if self.collects_effects:
            self.effects.append((database_index, argv))
            if type(argv) is FileOnly:
                self.has_file_only_effects = True

    def hide(self, slots: int) -> None:
        """Hide exactly these slots in all databases: commands that name no key, expiry and eviction skip their keys."""
        if slots != self.hidden.bits:
            self.hidden.replace(slots)
            self.hides_slots = slots != 0
            for database in self.databases:
                database.table.count_by_slot(self.hides_slots)

    def size_of(self, slots: int) -> Size:
        """Return the size of the data in these slots, hidden or not. Call it between commands."""
        keys = size_bytes = databases = 0
        numbers = bits_to_slots(slots)
        for database in self.used.values():
            database.memory_bytes()
            count, memory = measure(database.table, numbers)
            if count:
                keys, size_bytes, databases = keys + count, size_bytes + memory, max(databases, database.index + 1)
        return Size(keys, size_bytes, databases)

    def table_bytes(self) -> int:
        """Return the memory of all keys and values. Call it between commands: it counts what they have changed."""
        size = self.databases[0].memory_bytes()
        if len(self.used) > 1 or self.databases[0].has_write_hooks:  # Otherwise no other database has keys.
            for database in self.used.values():
                if database.index:
                    size += database.memory_bytes()
        return size

    def pack(self) -> None:
        """Pack the small collections in ``unpacked``. Call this after a command that has left some there."""
        unpacked, self.unpacked = self.unpacked, []
        for database, key in unpacked:
            try:
                packed = pack(database.table.peek(key))
                if packed is not None:
                    database.table.replace(key, packed)
            except MemoryError:
                self.report_exception()  # The collection stays unpacked.

    def digest(self) -> bytes:
        """Return the digest of the whole data set, 20 bytes. It is all zeros if there are no keys."""
        total = EMPTY_DIGEST
        for database in self.databases:
            if len(database):
                total = mix(total, database.index.to_bytes(4, "big"))
            for values, expiries in database.parts():
                for key, value in values.items():
                    total = xor(total, mix_value(mix(EMPTY_DIGEST, key), value, expires=key in expiries))
        return total
