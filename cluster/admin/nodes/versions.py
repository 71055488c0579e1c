"""The product and the version of a node, from its INFO. Valkey's ``redis_version`` is always 7.2.4."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

OLDEST_PEER: Final = (0, 9)
"""The oldest release of Hashslot that runs together with this one, because clusters upgrade one release at a time."""


def version_text(info: Mapping[str, str]) -> str:
    """Return a text such as ``8.0.6`` or ``Valkey 9.1.2``. For Hashslot it is that of compatible-with."""
    return f"Valkey {info['valkey_version']}" if "valkey_version" in info else info.get("redis_version", "")


def release(info: Mapping[str, str]) -> tuple[int, ...]:
    """Return the major and the minor version."""
    return _major_and_minor(info.get("valkey_version") or info.get("redis_version", ""))


def _major_and_minor(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split(".")[:2] if part.isdecimal())


def is_hashslot(info: Mapping[str, str]) -> bool:
    return "hashslot_version" in info


def hashslot_release(info: Mapping[str, str]) -> tuple[int, ...]:
    """Return the major and the minor version of Hashslot, or nothing for another server."""
    return _major_and_minor(info.get("hashslot_version", ""))


def is_valkey(info: Mapping[str, str]) -> bool:
    return "valkey_version" in info and not is_hashslot(info)


def is_redis_from(info: Mapping[str, str], version: tuple[int, int]) -> bool:
    """Return whether the node is a redis-server of this version or a later one."""
    return not is_hashslot(info) and not is_valkey(info) and release(info) >= version
