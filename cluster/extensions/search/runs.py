"""One execution of a query, which counts its work to decide when to pause."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final, TypeVar

from cluster.base.errors import CommandError
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.scorers import Scorer
from cluster.extensions.search.structures import Document, Documents, in_order
from cluster.extensions.search.words import Pattern

if TYPE_CHECKING:
    from cluster.extensions.search.index import Index
    from cluster.extensions.search.matching import Clause, Plan

STEPS_MAX: Final = 20_000_000
_STEPS_PER_CHECK: Final = 1000
BATCH_STEPS: Final = 10_000
"""The work between two pauses."""
_BATCH_MIN: Final = 8
BATCH_MAX: Final = 2048
_Item = TypeVar("_Item")


class Search:
    """One run of a query."""

    def __init__(self, index: Index, scorer: Scorer, check_time: Callable[[], object]) -> None:
        self.index = index
        self.scorer = scorer
        self.check_time = check_time
        self.texts: list[frozenset[str] | Pattern] = []
        """The words that clauses ask for, outside of negations. The clauses themselves would make a cycle."""
        self.distances: dict[bytes, dict[Document, float]] = {}
        """By the name that the query gives them."""
        self.named_distances = 0
        self.last_id = self._version = 0
        """Those of the index when the plan was made."""
        self._steps = self._checked_steps = 0

    def planned(self, plan: Plan) -> Clause:
        """Bind a query to the present state of the index."""
        self.last_id, self._version, self.texts = self.index.last_id, self.index.version, []
        return plan(self)

    @property
    def is_outdated(self) -> bool:
        return self._version != self.index.version

    def unchanged(self, documents: Documents) -> list[Document]:
        """Return those of ``documents`` that the index has had ever since the plan was made."""
        last_id = self.last_id
        return [document for document in documents if document.is_current and document.number <= last_id]

    def chunks(self, items: Iterable[_Item]) -> Iterator[list[_Item]]:
        """Split items into batches of about BATCH_STEPS steps.

        The cost of one batch determines the size of the next.
        """
        listed, start, size = list(items), 0, 2 * _BATCH_MIN
        while start < len(listed):
            before = self._steps
            yield listed[start : start + size]
            start += size
            size = max(_BATCH_MIN, min(4 * size, BATCH_MAX, size * BATCH_STEPS // (self._steps - before + 1)))

    def selected(self, documents: Documents, select: Callable[[Documents], Documents]) -> Work[list[Document]]:
        """Filter documents batch by batch."""
        found: list[Document] = []
        for chunk in self.chunks(documents):
            found += select(chunk)
            yield
        return found

    def ordered(self, documents: set[Document]) -> list[Document]:
        """Sort documents by their numbers. Those that have left the index may be left out."""
        if 4 * len(documents) < len(self.index):
            return in_order(documents)
        return list(filter(documents.__contains__, self.index.by_number))

    def spend(self, steps: int) -> None:
        """Count work. A step is about one look at a document or a word."""
        self._steps += steps
        if self._steps > STEPS_MAX:
            raise CommandError(b"The query needs more than %d steps" % STEPS_MAX)
        if self._steps > self._checked_steps + _STEPS_PER_CHECK:
            self._checked_steps = self._steps
            self.check_time()
