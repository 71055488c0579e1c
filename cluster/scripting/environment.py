"""The globals and constants in which the scripts of the dialects differ. sandbox/api.lua installs them."""

from __future__ import annotations

from typing import Any, Final

from cluster.dialects.table import IN_NEWER, REPORTED_REDIS_VERSION, SERVER_VERSION, VALKEY_9_1, changed_in_valkey
from cluster.settings import Settings


def _version_constants(name: bytes, version: str) -> dict[bytes, Any]:
    major, minor, patch = map(int, version.split("."))
    return {name + b"_VERSION": version.encode(), name + b"_VERSION_NUM": major << 16 | minor << 8 | patch}


HAS_SHORT_DOUBLES: Final = IN_NEWER
_HAS_CLOCK: Final = IN_NEWER
_API_NAMES: Final = changed_in_valkey([b"redis"], [b"redis", b"server"])
_OWN_CONSTANTS: Final = changed_in_valkey(
    {}, {b"SERVER_NAME": b"valkey", **_version_constants(b"VALKEY", SERVER_VERSION[VALKEY_9_1])}
)


def environment_of(settings: Settings) -> dict[bytes, Any]:
    """Return the table ``sandbox.dialect``."""
    return {
        b"api_names": _API_NAMES.of(settings),
        b"constants": _version_constants(b"REDIS", REPORTED_REDIS_VERSION.of(settings)) | _OWN_CONSTANTS.of(settings),
        b"has_clock": _HAS_CLOCK.of(settings),
        b"has_short_doubles": HAS_SHORT_DOUBLES.of(settings),
    }
