"""The scores of many hits at once, in numpy. An array has one score for each document of the batch.

A field id is the field's position in the schema.

A row is the id that a document has in the posting lists of one text field (texts.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING

from cluster.extensions.search.arrays import Array, np
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.scorers import Scorer
from cluster.extensions.search.structures import Document
from cluster.extensions.search.texts import FREQUENCY_BITS, FREQUENCY_MAX, Texts

if TYPE_CHECKING:
    from cluster.extensions.search.index import Index


class Batch:
    """Documents that a query scores together. The score of a document that leaves the index meanwhile is wrong."""

    def __init__(self, index: Index, scorer: Scorer, documents: list[Document]) -> None:
        self.documents = documents
        self._index = index
        self._scorer = scorer
        self._join = np.maximum if scorer.of_union is max else np.add
        self._lengths = self.array(map(attrgetter("length"), documents))
        self._rows: dict[Texts, tuple[Array, Array]] = {}
        """For a field, the sorted rows of the documents, and the position of each row's document."""

    def array(self, scores: Iterable[float]) -> Array:
        return np.fromiter(scores, np.float64, len(self.documents))

    def zeros(self) -> Array:
        return np.zeros(len(self.documents))

    def ones(self) -> Array:
        return np.ones(len(self.documents))

    @np.errstate(all="ignore")
    def added(self, one: Array, other: Array) -> Array:
        total: Array = one + other
        return total

    @np.errstate(all="ignore")
    def joined(self, one: Array, other: Array) -> Array:
        """Combine scores as a union does."""
        total: Array = self._join(one, other)
        return total

    @np.errstate(all="ignore")
    def scaled(self, scores: Array, factor: float) -> Array:
        return factor * scores

    @np.errstate(all="ignore")
    def times_own_scores(self, totals: Array) -> Array:
        """Multiply by the scores that the documents have by themselves."""
        product: Array = self.array(map(attrgetter("score"), self.documents)) * totals
        return product

    def only(self, scores: Array, documents: Iterable[Document]) -> Array:
        """Return the scores of some documents, and 0 for the others."""
        return np.where(self.array(map(set(documents).__contains__, self.documents)), scores, 0.0)

    def finding_rows(self, field_ids: Sequence[int]) -> Work[None]:
        """Look up the rows of the documents in some text fields, which ``join_term`` needs."""
        for field_id in field_ids:
            texts = self._index.structures[field_id]
            if texts not in self._rows:
                unsorted = np.fromiter(texts.rows_of(self.documents), np.int64, len(self.documents))
                order = np.argsort(unsorted, kind="stable")
                self._rows[texts] = unsorted[order], order
                yield

    @np.errstate(all="ignore")
    def join_term(self, scores: Array, term: str, field_ids: Sequence[int]) -> None:
        """Join the scores of a term in some text fields to ``scores``, as a union does."""
        index = self._index
        weights = {field_id: weight for field_id in field_ids if (weight := index.definition.fields[field_id].weight)}
        found = [self._frequencies(index.structures[field_id], term, weight) for field_id, weight in weights.items()]
        if not found:
            return
        positions, frequencies = found[0]
        if len(found) > 1:
            positions, groups = np.unique(np.concatenate([each for each, _ in found]), return_inverse=True)
            frequencies = np.bincount(groups, np.concatenate([each for _, each in found]))
        of_term = self._scorer.of_term(index, term, frequencies, self._lengths[positions])
        scores[positions] = self._join(scores[positions], of_term)

    def _frequencies(self, texts: Texts, term: str, weight: float) -> tuple[Array, Array]:
        """Return the positions of the documents that have a term in a field, and its weighted frequencies there."""
        rows, positions = self._rows[texts]
        entries = np.frombuffer(texts.packed(term), np.int64)
        wanted = entries >> FREQUENCY_BITS
        found = np.minimum(rows.searchsorted(wanted), len(rows) - 1)
        is_hit = rows[found] == wanted
        counts = entries[is_hit] & FREQUENCY_MAX
        if b"NOFREQS" in self._index.definition.hints:
            counts = np.ones_like(counts)
        return positions[found[is_hit]], counts * weight


def highest(scores: list[float], count: int) -> list[int]:
    """Return the positions of the highest scores. Equal scores keep their order."""
    positions: list[int] = np.argsort(-np.fromiter(scores, np.float64, len(scores)), kind="stable")[:count].tolist()
    return positions
