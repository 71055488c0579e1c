"""The breakdown of memory usage that INFO and MEMORY STATS report."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base.machine import MACHINE
from cluster.store.keyspace.database import ENTRY_BYTES, EXPIRY_BYTES

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.keyspace.database import Database


class AllocatorView:
    """The memory of the process, including the program itself.

    Both terms of each ratio include the interpreter and its modules. Redis divides the resident set size by
    ``used_memory`` instead. Here this ratio would be 60 on an empty node, because ``used_memory`` leaves out the
    interpreter.
    """

    def __init__(self, allocated: int, resident: int, process: int) -> None:
        self.allocated = allocated
        """The used memory and that of the program."""
        self.active = resident
        """Bytes that the allocators hold, free parts included. Only the resident ones are known."""
        self.resident = resident
        """Resident bytes that belong to no file."""
        self.process = process
        """All resident bytes, including the pages of executables and libraries."""
        self.fragmentation_ratio = resident / allocated
        """Below 1, memory is swapped out."""
        self.fragmentation_bytes = resident - allocated
        self.overhead_ratio = process / resident
        self.overhead_bytes = process - resident


class DatabaseOverhead:
    """The memory of one database's tables, without keys and values."""

    def __init__(self, database: Database) -> None:
        self.index = database.index
        self.keys = len(database)
        self.main_bytes = ENTRY_BYTES * self.keys
        self.expires_bytes: int = EXPIRY_BYTES * database.table.expiring


class MemoryOverview:
    """The memory of one server by purpose, for INFO and MEMORY STATS (getMemoryOverheadData in object.c)."""

    def __init__(self, server: Server) -> None:
        meter, sessions, in_use = server.memory, server.sessions.by_id, server.keyspace.used
        used = meter.used_bytes()
        self.used = used
        self.peak = meter.peak_bytes
        process, anonymous = MACHINE.process.resident_bytes()
        self.allocator = AllocatorView(used + meter.program_bytes, anonymous or used, process or used)
        self.startup = min(meter.startup_bytes, used)
        self.clients = meter.clients_bytes()
        self.replica_count = server.sessions.totals.replicas
        self.client_count = len(sessions) - self.replica_count
        shared = server.replication.feed.buffer_bytes
        # The backlog and all replicas share one buffer. The part beyond the backlog's size is kept for slow replicas.
        self.replicas = max(shared - server.settings.repl_backlog_size, 0) if self.replica_count else 0
        self.backlog = shared - self.replicas
        self.cluster_links = meter.links_bytes()
        self.indexes = meter.indexes_bytes()
        shows_all = server.settings.compat_mode.shows_emptied_databases
        databases = [DatabaseOverhead(in_use[index]) for index in sorted(in_use)]
        self.databases = [database for database in databases if database.keys or shows_all]
        tables = sum(database.main_bytes + database.expires_bytes for database in self.databases)
        self.overhead = min(self.startup + shared + self.clients + self.cluster_links + self.indexes + tables, used)
        """The memory that is not data, at most all used memory."""
        self.keys: int = sum(database.keys for database in self.databases)
        self.dataset: int = used - self.overhead
        """The memory of keys and values."""
        self.net_usage: int = max(used - self.startup, 1)
        """The growth since the start, at least 1, because it is used as a divisor."""
        self.dataset_percentage = 100 * self.dataset / self.net_usage
        self.peak_percentage = 100 * used / self.peak if self.peak else 100.0
