"""The functions that turn the frequencies of words into the relevance of a document."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cluster.extensions.search.structures import Document
from cluster.extensions.search.words import GAP

if TYPE_CHECKING:
    from cluster.extensions.search.index import Index

_K1: Final = 1.2000000476837158
"""The 1.2 of BM25 in 32 bits, which gives the digits of Redis's scores."""


class Scorer(NamedTuple):
    """A value of the option SCORER."""

    of_term: Callable[[Index, str, Any, Any], Any]
    """Gets a term, its weighted frequency in a document, and the document's length: two numbers, or two arrays."""
    of_document: Callable[[Index, Document, float], float]
    """Gets the sum over the terms."""
    of_union: Callable[[list[float]], float] = sum
    divides_by_spread: bool = False
    divides_by_best: bool = False
    """Whether the best hit has the score 1."""

    @property
    def is_product(self) -> bool:
        """Whether a hit's score is the sum over its terms times the score of its document."""
        return self.of_document is _weighted and not self.divides_by_spread


def spread(lists: list[list[int]]) -> int:
    """Return the distance between the parts of a query in a document, at least 1. Each list has a part's positions."""
    squares = 0
    for one, other in pairwise(lists):
        merged = sorted([(position, 0) for position in one] + [(position, 1) for position in other])
        squares += min(right[0] - left[0] for left, right in pairwise(merged) if left[1] != right[1]) ** 2
    return math.isqrt(squares) or max(1, len(lists) - 1)


def _idf(index: Index, term: str) -> int:
    """Return a weight for a term. A hit may have left the index, so the term may be in no document."""
    return int(math.log2(1 + (len(index) + 1) / (index.vocabulary.count(term) or 1)))


def _tfidf(index: Index, term: str, frequency: Any, length: Any) -> Any:
    return frequency * _idf(index, term)


def _bm25(index: Index, term: str, frequency: Any, length: Any) -> Any:
    return _idf(index, term) * frequency / (frequency + _K1 * (0.5 + 0.5 * index.total_length / (len(index) or 1)))


def _bm25_standard(index: Index, term: str, frequency: Any, length: Any) -> Any:
    count, total = index.vocabulary.count(term), len(index.documents)
    rarity = math.log(1 + (total - count + 0.5) / (count + 0.5))
    relative_length = length * total / index.total_length if index.total_length > 0 else 1.0
    return rarity * frequency * (_K1 + 1) / (frequency + _K1 * (0.25 + 0.75 * relative_length))


def _by_top_frequency(index: Index, document: Document, total: float) -> float:
    frequencies: dict[str, float] = {}
    for field_id in index.text_field_ids:
        for term, count in Counter(document.value(field_id)).items():
            frequencies[term] = frequencies.get(term, 0.0) + count * index.definition.fields[field_id].weight
    frequencies.pop(GAP, None)
    return document.score * total / (max(frequencies.values(), default=0.0) or 1.0)


def _weighted(index: Index, document: Document, total: float) -> float:
    return document.score * total


SCORERS: Final = {
    b"BM25STD": Scorer(_bm25_standard, _weighted),
    b"BM25STD.NORM": Scorer(_bm25_standard, _weighted, divides_by_best=True),
    b"BM25STD.TANH": Scorer(_bm25_standard, lambda _, document, total: math.tanh(document.score * total / 4)),
    b"BM25": Scorer(_bm25, _weighted, divides_by_spread=True),
    b"TFIDF": Scorer(_tfidf, _by_top_frequency, divides_by_spread=True),
    b"TFIDF.DOCNORM": Scorer(
        _tfidf, lambda _, document, total: document.score * total / (document.length or 1.0), divides_by_spread=True
    ),
    b"DISMAX": Scorer(lambda _, __, frequency, ___: frequency, lambda _, __, total: total, of_union=max),
    b"DOCSCORE": Scorer(lambda *_: 0.0, lambda _, document, __: document.score),
}
