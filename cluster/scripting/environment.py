"""The globals and constants in which the scripts of the dialects differ. sandbox/api.lua installs them."""

from __future__ import annotations

from typing import Any

from cluster.settings import Settings


def _version_constants(name: bytes, version: str) -> dict[bytes, Any]:
    major, minor, patch = map(int, version.split("."))
    return {name + b"_VERSION": version.encode(), name + b"_VERSION_NUM": major << 16 | minor << 8 | patch}


def environment_of(settings: Settings) -> dict[bytes, Any]:
    """Return the table ``sandbox.dialect``."""
    dialect = settings.dialect
    constants = _version_constants(b"REDIS", dialect.redis_version)
    if dialect.has_server_api:
        constants |= {b"SERVER_NAME": b"valkey", **_version_constants(b"VALKEY", dialect.version)}
    return {
        b"api_names": [b"redis", b"server"] if dialect.has_server_api else [b"redis"],
        b"constants": constants,
        b"has_clock": dialect.scripts_have_clock,
        b"has_short_doubles": dialect.has_short_doubles,
    }
