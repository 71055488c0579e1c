"""The memory that keys need at a target, and the memory that its masters have for them.

Limits      The need is an estimate. The callers therefore also watch for evictions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from cluster.admin.address import Address
from cluster.admin.errors import Refused
from cluster.admin.loading.key_loader import KeyLoader
from cluster.admin.loading.payloads import Entry
from cluster.admin.nodes.databases import total_keys

_KEY_BYTES: Final = 56
_EXPIRY_BYTES: Final = 24
_MEMBER_BYTES: Final = 32
_MB: Final = 1 << 20


def memory_of(entry: Entry) -> int:
    """Estimate the memory for a key."""
    overhead = _KEY_BYTES + _MEMBER_BYTES * entry.members + (0 if entry.expire_ms is None else _EXPIRY_BYTES)
    return len(entry.key) + entry.size + overhead


def free_bytes(info: Mapping[str, str], *, without_keys: bool = False) -> int | None:
    """Return the memory that a node has left, now or after a flush. None: it has no maxmemory."""
    limit = int(info.get("maxmemory", 0))
    used = int(info.get("used_memory", 0)) - int(info.get("mem_not_counted_for_evict", 0))
    if without_keys and total_keys(info):
        used = min(used, int(info.get("used_memory_startup", 0)) + int(info.get("mem_replication_backlog", 0)))
    return max(limit - used, 0) if limit else None


def require_room(loader: KeyLoader, bytes_by_slot: Sequence[int]) -> None:
    """Raise Refused if a master cannot hold its share in place of its present keys."""
    needs: Counter[Address | None] = Counter()
    for slot, size in enumerate(bytes_by_slot):
        needs[loader.router.owner(slot)] += size
    for address, info in loader.infos.items():
        free = free_bytes(info, without_keys=True)
        if free is not None and needs[address] > free:
            raise no_room(address, info, needs[address], free)


def no_room(address: Address, info: Mapping[str, str], needed: int, free: int) -> Refused:
    """Return the error for a master whose maxmemory is too low."""
    policy = info.get("maxmemory_policy", "noeviction")
    effect = "" if policy == "noeviction" else f" With {policy}, it would evict keys."
    return Refused(
        f"[ERR] {address} has no room: the keys need about {needed / _MB:.1f} MB, "
        f"and maxmemory leaves {free / _MB:.1f} MB.{effect}",
        hint="Raise maxmemory, or add shards.",
    )
