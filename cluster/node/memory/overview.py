"""The memory of the server and its purposes, as INFO and MEMORY STATS report them."""

from __future__ import annotations

import os
from functools import cache
from typing import TYPE_CHECKING

import attrs

from cluster.keyspace.database import ENTRY_BYTES, EXPIRY_BYTES
from cluster.system import resident_bytes

if TYPE_CHECKING:
    from cluster.keyspace.database import Database
    from cluster.node.server import Server


@cache
def total_system_bytes() -> int:
    """Return the physical memory of the machine, or 0 if it is unknown."""
    try:
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE")
    except (ValueError, OSError):
        return 0


@attrs.frozen
class AllocatorView:
    """The memory of the process, including the program itself.

    Both terms of each ratio include the interpreter and its modules. Redis divides the resident set size by
    ``used_memory`` instead. Here this ratio would be 60 on an empty node, because ``used_memory`` leaves out the
    interpreter.
    """

    allocated: int
    """The used memory and that of the program."""
    active: int
    """Bytes that the allocators hold, free parts included. Only the resident ones are known."""
    resident: int
    """Resident bytes that belong to no file."""
    process: int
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


@attrs.frozen
class DatabaseOverhead:
    """The memory of one database's tables, without keys and values."""

    index: int
    keys: int
    main_bytes: int
    expires_bytes: int


@attrs.frozen
class MemoryOverview:
    """The memory of one server by purpose, for INFO and MEMORY STATS (getMemoryOverheadData in object.c)."""

    used: int
    peak: int
    allocator: AllocatorView
    startup: int
    backlog: int
    replicas: int
    clients: int
    client_count: int
    replica_count: int
    cluster_links: int
    databases: list[DatabaseOverhead]

    @property
    def keys(self) -> int:
        """The number of keys in all databases."""
        return sum(database.keys for database in self.databases)

    @property
    def overhead(self) -> int:
        """The memory that is not data, at most all used memory."""
        tables = sum(database.main_bytes + database.expires_bytes for database in self.databases)
        return min(self.startup + self.backlog + self.replicas + self.clients + self.cluster_links + tables, self.used)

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
    used = server.memory.used_bytes()
    sessions = server.sessions.by_id.values()
    replicas = [client for client in sessions if client.replica is not None]
    shared = server.replication.feed.buffer_bytes
    # The backlog and all replicas share one buffer. The part beyond the backlog's size is kept for slow replicas.
    excess = max(shared - server.settings.repl_backlog_size, 0) if replicas else 0
    process, anonymous = (size or used for size in resident_bytes())
    return MemoryOverview(
        used=used,
        peak=server.memory.peak_bytes,
        allocator=AllocatorView(used + server.memory.program_bytes, anonymous, anonymous, process),
        startup=min(server.memory.startup_bytes, used),
        backlog=shared - excess,
        replicas=excess,
        clients=server.memory.clients_bytes(),
        client_count=len(sessions) - len(replicas),
        replica_count=len(replicas),
        cluster_links=server.memory.links_bytes(),
        databases=[_tables(database) for database in server.keyspace.databases if _has_tables(server, database)],
    )


def _has_tables(server: Server, database: Database) -> bool:
    return bool(len(database)) or (
        database.index in server.keyspace.used and server.settings.dialect.shows_emptied_databases
    )


def _tables(database: Database) -> DatabaseOverhead:
    keys = len(database)
    return DatabaseOverhead(
        index=database.index,
        keys=keys,
        main_bytes=ENTRY_BYTES * keys,
        expires_bytes=EXPIRY_BYTES * database.table.expiring,
    )
