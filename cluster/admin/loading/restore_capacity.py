"""The memory that keys need at a target, and the memory that its masters and replicas have for them.

The need is an estimate for the default limits of the compact encodings. The callers therefore also watch for evictions.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

import attrs

from cluster.admin.address import Address
from cluster.admin.errors import Refused
from cluster.admin.loading.key_loader import BATCH_BYTES, KeyLoader
from cluster.admin.loading.payloads import Entry, Shape, has_exact_size, shape_of
from cluster.admin.nodes.databases import total_keys
from cluster.admin.nodes.memory import used_bytes
from cluster.admin.nodes.versions import is_hashslot
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.admin.backups.manifest import ShardFile

_MB: Final = 1 << 20
_HIGHEST_ESTIMATE_PERCENT: Final = 160
_CACHE_EXCESS_PERCENT: Final = 10
"""A full cache is a little above its maxmemory between two evictions."""
_FIRST_SAMPLES: Final = 16
_SAMPLE_STEP: Final = 128
_SAMPLED_BYTES: Final = 1024
_ALL_KEYS_EXPIRE: Final = re.compile(r"keys=(\d+),expires=\1\b")


@attrs.frozen(eq=False)
class Costs:
    """The bytes that one kind of server needs besides the texts, from the growth of its ``used_memory``."""

    expiry: int
    text_percent: int  # An allocator rounds the size of a text up.
    stream_word: int
    column: int  # In _KINDS.


_KINDS: Final = {
    # Shape.kind: the bytes for a key and for each element in Redis and Valkey, the compiled build, the Python build
    "string": ((105, 0), (70, 0), (292, 0)),
    "small list": ((210, 3), (105, 3), (520, 52)),
    "list": ((210, 3), (2000, 49), (2000, 52)),
    "packed list": ((210, 3), (11000, 5), (11000, 5)),
    "small hash": ((115, 6), (100, 5), (500, 130)),
    "hash": ((220, 62), (120, 49), (500, 135)),
    "integers": ((115, 0), (95, 0), (450, 0)),
    "small set": ((200, 50), (95, 2), (460, 100)),
    "set": ((200, 56), (120, 41), (460, 117)),
    "small zset": ((110, 10), (90, 9), (610, 115)),
    "zset": ((750, 107), (200, 75), (610, 125)),
    "stream": ((750, 1), (650, 2), (1250, 180)),
    "other": ((105, 32), (70, 32), (292, 32)),
}
_OF_REDIS: Final = Costs(expiry=45, text_percent=112, stream_word=0, column=0)
_OF_COMPILED_BUILD: Final = Costs(expiry=20, text_percent=103, stream_word=0, column=1)
_OF_PYTHON_BUILD: Final = Costs(expiry=170, text_percent=100, stream_word=54, column=2)
_FIELD_EXPIRY_BYTES: Final = 120


def costs_of(info: Mapping[str, str]) -> Costs:
    if not is_hashslot(info):
        return _OF_REDIS
    # The C extension stores the keys, and the mixed build has it too.
    return _OF_COMPILED_BUILD if info.get("hashslot_build") in ("compiled", "mixed") else _OF_PYTHON_BUILD


def memory_of(entry: Entry, shape: Shape, costs: Costs) -> int:
    for_key, for_element = _KINDS[shape.kind][costs.column]
    size = len(entry.key) + for_key + shape.text_bytes * costs.text_percent // 100 + for_element * shape.elements
    size += costs.stream_word * shape.words + _FIELD_EXPIRY_BYTES * shape.expiring_fields
    return size + (0 if entry.expire_ms is None else costs.expiry)


class SampledShapes:
    """The shapes of many values, from few decodings. Small values of one type and size have similar shapes."""

    def __init__(self) -> None:
        self._groups: dict[tuple[int, int], tuple[int, Shape]] = {}

    def of(self, entry: Entry) -> Shape:
        """Return the shape of a value, or that of the last sample of its group. Raises CannotHold."""
        if entry.size > _SAMPLED_BYTES or not has_exact_size(entry):
            return shape_of(entry)
        group = entry.body[0], entry.size
        count, sample = self._groups.get(group, (0, None))
        if sample is None or count < _FIRST_SAMPLES or count % _SAMPLE_STEP == 0:
            sample = shape_of(entry)
        self._groups[group] = count + 1, sample
        return sample


@attrs.define
class Needs:
    """The memory for the keys of each slot, on each kind of server that the target has."""

    by_slot: dict[Costs, list[int]]
    has_limit: bool  # A node of the target has maxmemory.

    @classmethod
    def at(cls, loader: KeyLoader | None) -> Needs:
        infos = [{}] if loader is None else loader.all_infos.values()
        return cls({costs_of(info): [0] * SLOT_COUNT for info in infos}, any(map(_limit, infos)))

    def add(self, slot: int, entry: Entry, shape: Shape) -> None:
        for costs, sizes in self.by_slot.items():
            sizes[slot] += memory_of(entry, shape, costs)

    def add_roughly(self, portion: Sequence[tuple[int, Entry]]) -> None:
        """Count keys without their shapes. The estimate is too rough for a decision."""
        for costs, sizes in self.by_slot.items():
            for_key, for_element = _KINDS["other"][costs.column]
            for slot, entry in portion:
                for_member = for_key if entry.is_chunk else for_element
                sizes[slot] += len(entry.key) + for_key + entry.size + for_member * entry.members

    @property
    def total_bytes(self) -> int:
        return max(map(sum, self.by_slot.values()))

    @property
    def slots(self) -> list[int]:
        """The slots that get keys."""
        return [slot for slot, size in enumerate(next(iter(self.by_slot.values()))) if size]


def _limit(info: Mapping[str, str]) -> int:
    return int(info.get("maxmemory", 0))


def free_bytes(info: Mapping[str, str], *, without_keys: bool = False) -> int | None:
    """Return the memory that a node has left, now or after a flush. It can be negative. None: no maxmemory."""
    used = used_bytes(info)
    if without_keys and total_keys(info):
        kept = ("used_memory_startup", "mem_replication_backlog", "mem_clients_normal", "mem_cluster_links")
        used = min(used, sum(int(info.get(name, 0)) for name in kept))
    return _limit(info) - used if _limit(info) else None


def is_cache(info: Mapping[str, str]) -> bool:
    """Return whether a node may evict each of its keys to make room."""
    policy = info.get("maxmemory_policy", "") if _limit(info) else ""
    all_expire = all(_ALL_KEYS_EXPIRE.match(text) for name, text in info.items() if name.startswith("db"))
    return policy.startswith("allkeys-") or (policy.startswith("volatile-") and all_expire)


def require_capacity(
    loader: KeyLoader, needs: Needs, freed: Counter[Address] | None, shards: Sequence[ShardFile]
) -> None:
    """Raise Refused if a master or a replica cannot hold the share of its shard.

    ``freed`` is the memory of the keys that each master deletes first. None: the share takes the place of all keys.
    A cache makes room by itself. ``shards`` are those of the backup's manifest.
    """
    masters = {address: address for address in loader.infos}
    masters |= {replica.address: replica.master for replica in loader.replicas if replica.info and replica.master}
    for address, master in masters.items():
        info = loader.all_infos[address]
        evicts = is_cache(loader.infos.get(master, {}))
        if (free := free_bytes(info, without_keys=freed is None or evicts)) is None:
            continue
        sizes = needs.by_slot[costs_of(info)]
        needed = sum(size for slot, size in enumerate(sizes) if size and loader.router.owners[slot] == master)
        extra = min(needed // 4, BATCH_BYTES) + min(needed, _backlog_growth(info))  # Requests need memory too.
        free += 0 if freed is None or evicts else freed[master]
        if not needed or needed + extra <= free:
            continue
        # The estimate is too high on purpose. The shard that has made the backup has measured the need.
        measured = _measured_bytes(loader, master, shards) if freed is None else None
        highest = _limit(info) * (100 + _CACHE_EXCESS_PERCENT) // 100 if evicts else _limit(info) - extra
        if measured is None or measured > highest or needed * 100 > free * _HIGHEST_ESTIMATE_PERCENT:
            raise capacity_error(address, info, needed + extra, free)


def _measured_bytes(loader: KeyLoader, master: Address, shards: Sequence[ShardFile]) -> int | None:
    """Return ``used_memory`` at the time of the backup, if the master's shard has made it, with the same slots."""
    router = loader.router
    addresses = [master, *(replica.address for replica in loader.replicas if replica.master == master)]
    slots = {slot for slot in range(SLOT_COUNT) if router.owners[slot] == master}
    for shard in shards:
        if shard.address in map(str, addresses) and shard.owned_slots == slots and not shard.migrating:
            return shard.used_memory or None
    return None


def _backlog_growth(info: Mapping[str, str]) -> int:
    if info.get("repl_backlog_active") != "1":
        return 0
    return max(int(info.get("repl_backlog_size", 0)) - int(info.get("mem_replication_backlog", 0)), 0)


def capacity_error(address: Address, info: Mapping[str, str], needed: int, free: int) -> Refused:
    """Return the error for a node whose maxmemory is too low."""
    policy = info.get("maxmemory_policy", "noeviction")
    effect = "" if policy == "noeviction" else f" With {policy}, it would evict keys."
    return Refused(
        f"[ERR] {'The replica ' if info.get('role') == 'slave' else ''}{address} has too little memory: "
        f"the keys need about {needed / _MB:.1f} MB, and maxmemory leaves {max(free, 0) / _MB:.1f} MB.{effect}",
        hint="Raise maxmemory, or add shards.",
    )
