"""The share of one shard in a reply, and the time and memory that a request may use."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from cluster import clock
from cluster.errors import CommandError
from cluster.search.values import Row, size_of

TIMEOUT_MS_MAX: Final = 5000
"""The time limit of a query. TIMEOUT can only shorten it, because the node serves no other client meanwhile."""
RESULT_BYTES_MAX: Final = 256 << 20
ROW_BYTES: Final = 200
"""The memory of a row without its properties."""


class Entry(msgspec.Struct, array_like=True):
    """A document, or a shard's share of a group."""

    row: dict[bytes, Any]
    key: bytes = b""
    score: float = 0.0
    distance: float = 0.0
    """The distance by which KNN chooses, or 0."""
    sort_value: Any = None
    """The value for the SORTBY of FT.SEARCH."""


class Part(msgspec.Struct, array_like=True):
    """The result of a request on one shard."""

    total: int
    """The number of results before LIMIT."""
    entries: list[Entry]


def merge(parts: list[Part], nearest: int | None) -> tuple[int, list[Entry]]:
    """Return the total and the entries of all parts. For KNN, only the ``nearest`` remain.

    The first key of a part is the same for every page and on every node. So it orders the parts, and thereby the ties.
    """
    filled = sorted((part.entries for part in parts if part.entries), key=lambda entries: entries[0].key)
    entries, total = [entry for entries in filled for entry in entries], sum(part.total for part in parts)
    if nearest is None:
        return total, entries
    entries.sort(key=lambda entry: entry.distance)
    return min(total, nearest), entries[:nearest]


def row_bytes(row: Row) -> int:
    """Return about the memory of a row."""
    return ROW_BYTES + sum(map(len, row)) + sum(map(size_of, row.values()))


class Budget:
    """The time and the memory that are left to a request."""

    def __init__(self, timeout_ms: int) -> None:
        self._deadline_ms = clock.monotonic_ms() + timeout_ms
        self._left_bytes = RESULT_BYTES_MAX

    def spend(self, size_bytes: int = 0) -> None:
        """Count memory for results. Raises CommandError if the memory or the time is used up."""
        self._left_bytes -= size_bytes
        if self._left_bytes < 0:
            raise CommandError(b"The results of the query need more than %d bytes" % RESULT_BYTES_MAX)
        if clock.monotonic_ms() > self._deadline_ms:
            raise CommandError(b"Timeout limit was reached")
