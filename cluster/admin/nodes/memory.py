"""What INFO memory says about a node's room below ``maxmemory``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

_FULL_PERCENT: Final = 95
_MUCH_PERCENT: Final = 10
_MUCH_BYTES_MIN: Final = 4 << 20


def used_bytes(info: Mapping[str, str]) -> int:
    """Return the memory that counts towards ``maxmemory``."""
    return int(info.get("used_memory", 0)) - int(info.get("mem_not_counted_for_evict", 0))


def is_full(info: Mapping[str, str]) -> bool:
    return 0 < int(info.get("maxmemory", 0)) * _FULL_PERCENT <= used_bytes(info) * 100


def is_much_memory(size: int, info: Mapping[str, str]) -> bool:
    """Return whether so many bytes are a notable part of a node's memory."""
    return size >= max(_MUCH_BYTES_MIN, int(info.get("used_memory", 0)) * _MUCH_PERCENT // 100)


def evicts(info: Mapping[str, str]) -> bool:
    return int(info.get("maxmemory", 0)) > 0 and info.get("maxmemory_policy", "noeviction") != "noeviction"


def may_evict_for(target: Mapping[str, str], source: Mapping[str, str]) -> bool:
    """Return whether slots move between caches that evict anyway."""
    is_as_large = int(target.get("maxmemory", 0)) >= int(source.get("maxmemory", 0))
    return evicts(target) and evicts(source) and (is_full(target) or (is_full(source) and is_as_large))


def memory_shortage(old_info: Mapping[str, str], new_info: Mapping[str, str]) -> str:
    """Return the end of a sentence about a node whose ``maxmemory`` is too low to replace another, or nothing.

    The new node's own usage counts too, because another server can need more for the same keys. A full cache, which
    evicts anyway, may be replaced by a node with the same limit.
    """
    old_limit, new_limit = (int(info.get("maxmemory", 0)) for info in (old_info, new_info))
    need = max(used_bytes(old_info), used_bytes(new_info))
    if not 0 < new_limit < need or (is_full(old_info) and new_limit >= old_limit):
        return ""
    return f"would need about {need} bytes, and its maxmemory is {new_limit}"
