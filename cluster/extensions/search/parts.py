"""One shard's partial result, and the time and memory budget of a request."""

from __future__ import annotations

import math
from typing import Any, Final

import msgspec

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.extensions.search.values import Row, size_of

TIMEOUT_MS_MAX: Final = 5000
"""The time limit of a query, without its pauses. TIMEOUT can only shorten it."""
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
    if len(parts) == 1 and nearest is None:
        return parts[0].total, parts[0].entries
    filled = sorted((part.entries for part in parts if part.entries), key=lambda entries: entries[0].key)
    entries, total = [entry for entries in filled for entry in entries], sum(part.total for part in parts)
    if nearest is None:
        return total, entries
    entries.sort(key=lambda entry: entry.distance)
    return min(total, nearest), entries[:nearest]


def row_bytes(row: Row) -> int:
    """Estimate the memory of a row."""
    return ROW_BYTES + sum(map(len, row)) + sum(map(size_of, row.values()))


class Budget:
    """The time and the memory that are left to a request."""

    def __init__(self, *, slice_ms: float = math.inf) -> None:
        self.timeout_ms = TIMEOUT_MS_MAX
        self.used_bytes = 0
        self.used_ms = 0
        """The time of all time slices up to the last pause."""
        self.has_paused = False
        self.lists: list[list[Any]] = []
        """The lists that the node empties in time slices after a long query."""
        self._origin_ms = clock.monotonic_ms()
        """The time at which the request would have begun without its pauses."""
        self._slice_ms = slice_ms
        self._pause_ms = self._origin_ms + slice_ms

    def spend(self, size_bytes: int = 0) -> bool:
        """Count memory for results, and return whether a pause is due. Raises CommandError at a limit."""
        self.used_bytes += size_bytes
        if self.used_bytes > RESULT_BYTES_MAX:
            raise CommandError(b"The results of the query need more than %d bytes" % RESULT_BYTES_MAX)
        now_ms = clock.monotonic_ms()
        if now_ms - self._origin_ms > self.timeout_ms:
            raise CommandError(b"Timeout limit was reached")
        return now_ms >= self._pause_ms

    def new_list(self) -> list[Any]:
        """Return an empty list that nothing uses after the request."""
        self.lists.append([])
        return self.lists[-1]

    def renew_time(self) -> None:
        """Let the time limit count from now."""
        self._origin_ms = clock.monotonic_ms()

    def pause(self) -> None:
        """Stop counting time."""
        self.has_paused = True
        self.used_ms = clock.monotonic_ms() - self._origin_ms

    def resume(self) -> None:
        """Begin the next time slice."""
        now_ms = clock.monotonic_ms()
        self._origin_ms, self._pause_ms = now_ms - self.used_ms, now_ms + self._slice_ms
