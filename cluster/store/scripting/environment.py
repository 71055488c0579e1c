"""The globals and constants in which the scripts of the compatibility modes differ. sandbox/api.lua installs them."""

from __future__ import annotations

from typing import Any

from cluster.base.settings import Settings


def _version_constants(name: bytes, version: str) -> dict[bytes, Any]:
    major, minor, patch = map(int, version.split("."))
    return {name + b"_VERSION": version.encode(), name + b"_VERSION_NUM": major << 16 | minor << 8 | patch}


def environment_of(settings: Settings) -> dict[bytes, Any]:
    """Return the table ``sandbox.compat_mode``."""
    compat_mode = settings.compat_mode
    constants = _version_constants(b"REDIS", compat_mode.redis_version)
    if compat_mode.has_server_api:
        constants |= {b"SERVER_NAME": b"valkey", **_version_constants(b"VALKEY", compat_mode.version)}
    return {
        b"api_names": [b"redis", b"server"] if compat_mode.has_server_api else [b"redis"],
        b"constants": constants,
        b"has_clock": compat_mode.scripts_have_clock,
        b"has_short_doubles": compat_mode.has_short_doubles,
    }
