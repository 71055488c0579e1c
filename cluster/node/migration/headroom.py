"""Estimates how much data a migration's target can accept within maxmemory, counting keys that it can evict."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.slots.ranges import ALL_SLOT_BITS

if TYPE_CHECKING:
    from cluster.node.server import Server

RESERVE_BYTES: Final = 512 * 1024
"""The memory headroom that an import leaves below maxmemory, for its own stream and for new clients."""


def room_bytes(server: Server) -> int | None:
    """Return an estimate of the data that this node can import, or None without a limit.

    The target refuses a larger migration at once, because the migration would evict all that it can and then fail.
    """
    limit = server.memory_limit
    if not server.settings.maxmemory:
        return None
    free_bytes = server.settings.maxmemory - server.memory.used_bytes() + limit.not_counted_bytes()
    return free_bytes + max(_evictable_bytes(server) - 2 * RESERVE_BYTES, 0) if limit.evicts else free_bytes


def _evictable_bytes(server: Server) -> int:
    keyspace = server.keyspace
    size = keyspace.size_of(ALL_SLOT_BITS & ~keyspace.hidden.bits)
    if server.memory_limit.policy.takes_all_keys or not size.keys:
        return size.memory_bytes
    expiring = sum(keyspace.hidden.count_visible_expiring(database.table) for database in keyspace.used.values())
    return size.memory_bytes * expiring // size.keys
