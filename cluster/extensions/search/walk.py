"""Iterates over a query's hits while other clients write, returning each key at most once and only if it matches.

The set of keys, their scores and their distances are fixed when the hits are computed. A key that changes during a
pause is tested again when it is visited, and skipped only if it no longer matches. An edit that keeps a document
matching therefore does not lower a count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import filterfalse
from typing import TYPE_CHECKING

from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import ROW_BYTES, Budget

if TYPE_CHECKING:
    from cluster.extensions.search.hits import Hits


class HitIterator:
    def __init__(self, hits: Hits, budget: Budget) -> None:
        self.hits = hits
        self._budget = budget
        self._left_out: set[bytes] = set()

    def __len__(self) -> int:
        return len(self.hits) - len(self._left_out)

    def keys(self) -> Iterator[bytes]:
        """Return the keys that the result counts, in the order of the hits."""
        return filterfalse(self._left_out.__contains__, self.hits.keys())

    def visit(self, keys: Iterable[bytes], take: Callable[[bytes], None]) -> Work[int]:
        """Hand each of these keys to ``take``, or leave it out. Return the number of visits."""
        hits, budget, count = self.hits, self._budget, 0
        for key in keys:
            if not budget.has_paused or hits.document(key).is_current or hits.still_matches(key):
                take(key)
                count += 1
            else:
                self._left_out.add(key)
            if budget.spend(ROW_BYTES):
                yield
        return count

    def visit_page(
        self, first: Callable[[int], Work[list[bytes]]], start: int, end: int, take: Callable[[bytes], None]
    ) -> Work[None]:
        """Visit a page of an order. ``first`` returns that many keys. Later keys replace those that are left out."""
        missing, spare = end - start, 0
        while missing > 0 and start < len(self.hits):
            keys = yield from first(end)
            while missing > 0 and (page := keys[start : start + missing]):
                start += len(page)
                missing -= yield from self.visit(page, take)
            if len(keys) < end:
                return
            spare = 4 * spare + 4  # Each call of ``first`` can cost as much as the whole order.
            end += missing + spare
