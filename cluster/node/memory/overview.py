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

    @property
    def fragmentation_ratio(self) -> float:
        """``mem_fragmentation_ratio``: resident bytes per allocated byte. Below 1, memory is swapped out."""
        return self.resident / self.allocated

    @property
    def fragmentation_bytes(self) -> int:
        """``mem_fragmentation_bytes``."""
        return self.resident - self.allocated

    @property
    def overhead_ratio(self) -> float:
        """``rss_overhead_ratio``: all resident bytes, divided by those that belong to no file."""
        return self.process / self.resident

    @property
    def overhead_bytes(self) -> int:
        """``rss_overhead_bytes``."""
        return self.process - self.resident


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

    @property
    def keys(self) -> int:
        """The number of keys in all databases."""
        return sum(database.keys for database in self.databases)

    @property
    def dataset(self) -> int:
        """The memory of keys and values."""
        return self.used - self.overhead

    @property
    def net_usage(self) -> int:
        """The growth since the start, at least 1, because it is used as a divisor."""
        return max(self.used - self.startup, 1)

    @property
    def dataset_percentage(self) -> float:
        """The memory of keys and values as a percentage of the growth since the start."""
        return 100 * self.dataset / self.net_usage

    @property
    def peak_percentage(self) -> float:
        """The used memory as a percentage of its peak."""
        return 100 * self.used / self.peak if self.peak else 100.0


def overview(server: Server) -> MemoryOverview:
    """Return the memory of a server by purpose."""
    return MemoryOverview(server)
