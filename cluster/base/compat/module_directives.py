"""The directives of Redis 8's modules. Those without a row in the table have no effect."""

from __future__ import annotations

from typing import Final

PREFIXES: Final = (b"search-", b"bf-", b"cf-", b"ts-")
SEARCH_OPTIONS: Final = {
    b"DEFAULT_DIALECT": b"search-default-dialect",
    b"DEFAULT_SCORER": b"search-default-scorer",
    b"ON_TIMEOUT": b"search-on-timeout",
    b"TIMEOUT": b"search-timeout",
}
"""The directives by their names in FT.CONFIG, and among the arguments of ``loadmodule``."""


def search_arguments(path: bytes, arguments: list[bytes]) -> list[tuple[bytes, bytes]]:
    """Return the directives and values that the arguments of a ``loadmodule`` line stand for."""
    if b"redisearch" not in path.rpartition(b"/")[2]:
        return []
    pairs = zip(map(bytes.upper, arguments), arguments[1:], strict=False)
    return [(SEARCH_OPTIONS[name], value) for name, value in pairs if name in SEARCH_OPTIONS]
