"""The servers that a node can answer like (``compatible-with``), and the row that says how they differ in one point.

A module keeps its rows at its top, and its handlers ask them:

    _NO_SCRIPT: Final = ByDialect(redis_7_0=b"NOSCRIPT …", redis_8_0=b"NOSCRIPT …", valkey_9_1=b"NOSCRIPT …")
    raise CommandError(_NO_SCRIPT.of(client.server.settings))
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Generic, TypeVar

if TYPE_CHECKING:
    from cluster.settings import Settings

REDIS_7_0: Final = "redis-7.0"
REDIS_8_0: Final = "redis-8.0"
VALKEY_9_1: Final = "valkey-9.1"
DIALECTS: Final = (REDIS_7_0, REDIS_8_0, VALKEY_9_1)

T = TypeVar("T")


class ByDialect(Generic[T]):
    """One value for each dialect: a text, a set of options, a function."""

    def __init__(self, *, redis_7_0: T, redis_8_0: T, valkey_9_1: T) -> None:
        self._values = {REDIS_7_0: redis_7_0, REDIS_8_0: redis_8_0, VALKEY_9_1: valkey_9_1}

    def of(self, settings: Settings) -> T:
        """Return the value for a node with these settings."""
        return self._values[settings.compatible_with]

    def __getitem__(self, dialect: str) -> T:
        return self._values[dialect]


def changed_after_7_0(old: T, new: T) -> ByDialect[T]:
    """Return the row of a change that both newer servers have."""
    return ByDialect(redis_7_0=old, redis_8_0=new, valkey_9_1=new)


def changed_in_valkey(redis: T, valkey: T) -> ByDialect[T]:
    """Return the row of a change that only Valkey has."""
    return ByDialect(redis_7_0=redis, redis_8_0=redis, valkey_9_1=valkey)


def refuses(exists: ByDialect[bool], settings: Settings) -> bool:
    """Return whether ``strict-compatibility`` takes an option away, which otherwise exists in every dialect."""
    return settings.strict_compatibility and not exists.of(settings)


IN_ALL: Final = changed_after_7_0(True, True)
IN_NEWER: Final = changed_after_7_0(False, True)
IN_REDIS: Final = changed_in_valkey(True, False)
IN_REDIS_7: Final = changed_after_7_0(True, False)
IN_REDIS_8: Final = ByDialect(redis_7_0=False, redis_8_0=True, valkey_9_1=False)
IN_VALKEY: Final = changed_in_valkey(False, True)
"""Rows that say where something exists."""

SERVER_NAME: Final = changed_in_valkey("redis", "valkey")
SERVER_VERSION: Final = ByDialect(redis_7_0="7.0.15", redis_8_0="8.0.6", valkey_9_1="9.1.2")
REPORTED_REDIS_VERSION: Final = ByDialect(redis_7_0="7.0.15", redis_8_0="8.0.6", valkey_9_1="7.2.4")
"""Valkey reports the version of Redis that it was forked from."""
