"""The globals and constants in which the scripts of the dialects differ. sandbox/api.lua installs them."""

from __future__ import annotations

from typing import Any

from cluster.settings import Settings


def _version_constants(name: bytes, version: str) -> dict[bytes, Any]:
    major, minor, patch = map(int, version.split("."))
    return {name + b"_VERSION": version.encode(), name + b"_VERSION_NUM": major << 16 | minor << 8 | patch}


def environment_of(settings: Settings) -> dict[bytes, Any]:
    """Return the table ``sandbox.dialect``."""
    return {
        b"api_names": ([b"redis", b"server"] if settings.dialect.has_server_api else [b"redis"]),
        b"constants": _version_constants(b"REDIS", settings.dialect.redis_version)
        | (
            {b"SERVER_NAME": b"valkey", **_version_constants(b"VALKEY", settings.dialect.version)}
            if settings.dialect.has_server_api
            else {}
        ),
        b"has_clock": settings.dialect.scripts_have_clock,
        b"has_short_doubles": settings.dialect.has_short_doubles,
    }
