"""The result of a query: a snapshot of the documents that match. Scores are computed on demand."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Iterable, Iterator
from itertools import islice, pairwise, repeat
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from cluster.extensions.search.matching import Clause, VectorRange
from cluster.extensions.search.numpy_import import ranks_with_numpy
from cluster.extensions.search.pacing import Work, finished
from cluster.extensions.search.query import Knn, Query
from cluster.extensions.search.runs import Search
from cluster.extensions.search.scorers import spread
from cluster.extensions.search.structures import Document, Documents
from cluster.extensions.search.words import STEM, is_word

if TYPE_CHECKING:
    from cluster.extensions.search.index import Index

BATCH_MIN: Final = 32
"""Fewer hits are scored sooner one by one."""
_COPIED_MAX: Final = 256


class Hits:
    """The documents that match a query when ``match`` ends. The methods that need scores may raise CommandError.

    The hits stay usable after the index has changed. They answer for the version of each document that has matched.
    """

    def __init__(
        self, index: Index, query: Query, admits: Callable[[bytes], bool] | None, check_time: Callable[[], object]
    ) -> None:
        self._index = index
        self._query = query
        self._admits = admits
        self._search = Search(index, query.scorer, check_time)
        self._root = self._search.planned(query.plan)
        self._documents: Documents = ()
        self._last_id = self._version = 0
        """Those of the index when matching has ended."""
        self._by_key: dict[bytes, Document] = {}
        self._has_equal_scores = False
        self._scores: dict[Document, float] = {}
        """Before the division by the best score."""
        self._listed_scores: list[float] | None = None
        """The same for all hits, in their order."""
        self._best_score = 0.0

    # Matching -----------------------------------------------------------------------------------------------

    def match(self) -> Work[None]:
        """Find the hits. Documents that are written during a pause are tested afterwards, so no key is missed."""
        index, knn = self._index, self._query.knn
        self._documents = yield from (self._matching() if knn is None else self._nearest(knn))
        self._last_id, self._version = index.last_id, index.version
        self._has_equal_scores = not self._search.texts and len(index.scores) < 2
        if len(self._documents) <= _COPIED_MAX:
            self.copy_documents()
        elif not isinstance(self._documents, list):
            index.sharing_hits.add(self)  # A copy would make `*` with a LIMIT cost by the size of the index.

    def copy_documents(self) -> None:
        """Stop sharing the collection of the documents with the index."""
        self._documents = list(self._documents)

    def _matching(self) -> Work[Documents]:
        search = self._search
        found = yield from self._root.documents()
        if self._admits is not None:
            found = yield from search.selected(found, self._admitted)
        for may_pause in (True, False):  # The last round has only the writes during the round before it.
            if search.is_outdated:
                found = search.unchanged(found)
                newer = self._newer_matches()
                found += (yield from newer) if may_pause else finished(newer)
        return found

    def _admitted(self, documents: Documents) -> Documents:
        admits = self._admits
        return documents if admits is None else [document for document in documents if admits(document.key)]

    def _newer_matches(self) -> Work[list[Document]]:
        """Return the matches among the documents that were written since the plan was made."""
        newer = self._index.newer_than(self._search.last_id)
        root = self._root = self._search.planned(self._query.plan)
        return (yield from self._search.selected(newer, lambda chunk: self._admitted(root.select(chunk))))

    def _nearest(self, knn: Knn) -> Work[Documents]:
        search, admits, last_id = self._search, self._admits, self._search.last_id
        among = None if type(self._root) is Clause else (yield from self._root.documents())
        wanted = None
        if among is not None and 2 * len(among) >= len(self._index):
            wanted, among = set(among), None  # To gather most of the vectors takes longer than to compare all.

        def accepts(document: Document) -> bool:
            is_match = document.number <= last_id and (wanted is None or document in wanted)
            return is_match and (admits is None or admits(document.key))

        vector_range = VectorRange(knn.field, knn.blob, math.inf, knn.name, search)
        pairs = yield from vector_range.pairs(among)
        found = yield from vector_range.taken(pairs, knn.count, accepts)
        if search.is_outdated:
            found = search.unchanged(found)
            found += finished(vector_range.taken(pairs, knn.count - len(found), accepts))
            found += finished(self._newer_matches())
            found = finished(vector_range.nearest(found, knn.count))
        return found

    def still_matches(self, key: bytes) -> bool:
        """Return whether the present version of a key matches the query, apart from its KNN."""
        document = self._index.documents.get(key)
        if document is None:
            return False
        if document.number > self._search.last_id:
            self._root = self._search.planned(self._query.plan)
        return bool(self._admitted(self._root.select([document])))

    # Documents ----------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._documents)

    def documents(self, count: int | None = None) -> list[Document]:
        """Return all hits or the first ones, in the order of indexing. After KNN, the nearest comes first."""
        return list(islice(self._documents, None if count is None else min(count, len(self))))

    def keys(self, count: int | None = None) -> Iterable[bytes]:
        return map(attrgetter("key"), self.documents(count))

    def document(self, key: bytes) -> Document:
        """Return the version of a hit that has matched."""
        document = self._index.documents.get(key)
        if document is not None and document.number <= self._last_id:
            return document
        if not self._by_key:
            self._by_key = {each.key: each for each in self._documents}
        return self._by_key[key]

    def matching_words(self, key: bytes, name: bytes) -> set[str]:
        """Return the words in a text field of a hit that the query asks for, also by their stems."""
        entries = self.document(key).value(self._index.field_ids[name])
        found: set[str] = set()
        for terms in self._search.texts:
            self._search.check_time()
            found.update(terms if isinstance(terms, frozenset) else filter(terms.accepts, filter(is_word, entries)))
        return found | {word for word, after in pairwise(entries) if after[:1] == STEM and after in found}

    def distances(self, key: bytes) -> dict[bytes, float]:
        """Return the distances of a hit, by the names that the query gives them."""
        document = self.document(key)
        return {name: found[document] for name, found in self._search.distances.items() if document in found}

    # Scores -------------------------------------------------------------------------------------------------

    def ranking(self, count: int) -> Work[list[bytes]]:
        """Return the keys with the highest scores. Equal scores keep the order of ``keys``."""
        if not count or (self._has_equal_scores and not self._search.scorer.divides_by_best):
            return list(self.keys(count))
        scores, documents = (yield from self._all_scores()), self.documents()
        if self._is_batch():
            from cluster.extensions.search.batches import highest  # noqa: PLC0415  (numpy is large.)

            best = highest(scores, count)
        else:
            best = heapq.nlargest(count, range(len(scores)), key=scores.__getitem__)
        keys: list[bytes] = []
        for chunk in self._search.chunks(best):
            self._scores.update({documents[position]: scores[position] for position in chunk})
            keys += [documents[position].key for position in chunk]
            yield
        return keys

    def score(self, key: bytes) -> float:
        """Return the relevance of a hit. Without words in the query, that is the score of the document."""
        if self._search.scorer.divides_by_best:
            finished(self._all_scores())
        document = self.document(key)
        if self._listed_scores is not None and document not in self._scores:
            finished(self.scoring())  # A new computation could differ, because the index may have changed.
        score = self._scores[document] if document in self._scores else self._score_of(document)
        return score / (self._best_score or 1.0) if self._search.scorer.divides_by_best else score

    def scoring(self) -> Work[None]:
        """Compute the scores of all hits, which is much quicker than a call of ``score`` for each."""
        scores = yield from self._all_scores()
        self._scores.update(zip(self._documents, scores, strict=True))

    def _all_scores(self) -> Work[list[float]]:
        if self._listed_scores is None:
            self._listed_scores = yield from self._computed_scores(self.documents())
            if self._search.scorer.divides_by_best:
                self._best_score = max(self._listed_scores, default=0.0)
            yield
        return self._listed_scores

    def _computed_scores(self, documents: list[Document]) -> Work[list[float]]:
        search = self._search
        scores: list[float] = []
        totals: Iterator[float | None] = repeat(None)
        if search.texts and self._is_batch():
            from cluster.extensions.search.batches import Batch  # noqa: PLC0415

            yield
            batch = Batch(self._index, search.scorer, documents)
            yield
            sums = yield from self._root.scores(batch, all_match=True)
            if search.scorer.is_product and self._index.version == self._version:
                scores += batch.times_own_scores(sums).tolist()
                return scores
            totals = iter(sums.tolist())
        for chunk in search.chunks(documents):
            search.check_time()
            scores += map(self._score_of, chunk, totals)
            yield
        return scores

    def _is_batch(self) -> bool:
        return self._index.is_large and len(self) >= BATCH_MIN and ranks_with_numpy()

    def _score_of(self, document: Document, total: float | None = None) -> float:
        """Return the score of a hit. ``total`` is the sum over its terms, if a batch has computed it."""
        search = self._search
        if not search.texts:
            return document.score
        if total is None or not document.is_current:
            search.check_time()
            total = self._root.score(document)
        score = search.scorer.of_document(self._index, document, total)
        if not search.scorer.divides_by_spread:
            return score
        search.spend(sum(map(len, document.values)) // 32)
        return score / spread(self._root.lists(document))
