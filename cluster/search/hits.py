"""The result of a query. Scores are computed on demand, so it is valid only until its index changes."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Iterable, Sequence
from itertools import islice, pairwise
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from cluster.search.matching import Ball, Clause, Search
from cluster.search.query import Knn, Query
from cluster.search.scorers import spread
from cluster.search.structures import Document, Documents
from cluster.search.words import STEM, is_word

if TYPE_CHECKING:
    from cluster.search.index import Index


class Hits:
    """The documents that match a query. The methods that need scores may raise CommandError."""

    def __init__(
        self, index: Index, query: Query, admits: Callable[[bytes], bool] | None, check_time: Callable[[], None]
    ) -> None:
        self._index = index
        self._search = Search(index, query.scorer, check_time)
        self._root = query.plan(self._search)
        self._scores: dict[bytes, float] = {}
        self._best_score: float | None = None
        self._documents: Documents
        if query.knn is not None:
            self._documents = self._nearest(query.knn, lambda document: admits is None or admits(document.key))
        elif admits is None:
            self._documents = self._root.documents()
        else:
            self._documents = [document for document in self._root.documents() if admits(document.key)]

    def _nearest(self, knn: Knn, admits: Callable[[Document], bool]) -> Documents:
        among = None if type(self._root) is Clause else self._root.documents()
        ball = Ball(knn.field, knn.blob, math.inf, knn.name, self._search)
        if among is None or 2 * len(among) < len(self._index):
            return ball.nearest(among, knn.count, admits)
        wanted = set(among)  # To gather most of the vectors takes longer than to compare all.
        return ball.nearest(None, knn.count, lambda document: document in wanted and admits(document))

    def __len__(self) -> int:
        return len(self._documents)

    def keys(self) -> Iterable[bytes]:
        """Return the keys in the order of indexing. After KNN, the nearest comes first."""
        return map(attrgetter("key"), self._documents)

    def best(self, count: int) -> list[bytes]:
        """Return the keys with the highest scores. Equal scores keep the order of ``keys``."""
        count = min(count, len(self))
        if not self._search.texts and len(self._index.scores) < 2:
            return list(islice(self.keys(), count))
        return heapq.nlargest(count, self.keys(), key=self.score)

    def score(self, key: bytes) -> float:
        """Return the relevance of a hit. Without words in the query, that is the score of the document."""
        if not self._search.scorer.divides_by_best:
            return self._plain_score(key)
        if self._best_score is None:
            self._best_score = max(map(self._plain_score, self.keys()))
        return self._plain_score(key) / (self._best_score or 1.0)

    def _plain_score(self, key: bytes) -> float:
        document, scorer = self._index.documents[key], self._search.scorer
        if not self._search.texts:
            return document.score
        if key not in self._scores:
            self._search.check_time()
            score = scorer.of_document(self._index, document, self._root.score(document))
            self._scores[key] = score / spread(self._root.lists(document)) if scorer.divides_by_spread else score
        return self._scores[key]

    def values(self, key: bytes, name: bytes) -> Sequence[Any]:
        """Return what the index has for a field of a hit."""
        return self._index.documents[key].values[self._index.places[name]]

    def matching_words(self, key: bytes, name: bytes) -> set[str]:
        """Return the words in a text field of a hit that the query asks for, also by their stems."""
        entries = self.values(key, name)
        found: set[str] = set()
        for terms in self._search.texts:
            self._search.check_time()
            found.update(terms if isinstance(terms, frozenset) else filter(terms.accepts, filter(is_word, entries)))
        return found | {word for word, after in pairwise(entries) if after[:1] == STEM and after in found}

    def distances(self, key: bytes) -> dict[bytes, float]:
        """Return the distances of a hit, by the names that the query gives them."""
        document = self._index.documents[key]
        return {name: found[document] for name, found in self._search.distances.items() if document in found}
