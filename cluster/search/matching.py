"""The clauses of a query, bound to an index.

A clause can list its documents, or select among given ones. An intersection lists only its smallest part, and lets the
other parts select. So the wide parts of a query cost nothing by their width.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import chain, takewhile
from typing import TYPE_CHECKING, Final

from cluster.errors import CommandError
from cluster.keyspace import geohash
from cluster.search.schema import Field, Kind
from cluster.search.scorers import Scorer
from cluster.search.structures import Document, Documents, Numbers, in_order
from cluster.search.words import GAP, GAP_WORDS, STEM, Pattern, is_word

if TYPE_CHECKING:
    from cluster.search.index import Index
    from cluster.search.vectors import Vectors

EXPANSIONS_MAX: Final = 100_000
STEPS_MAX: Final = 20_000_000
_ELEMENTS_PER_STEP: Final = 256
_STEPS_PER_CHECK: Final = 1000


class Search:
    """One run of a query."""

    def __init__(self, index: Index, scorer: Scorer, check_time: Callable[[], None]) -> None:
        self.index = index
        self.scorer = scorer
        self.check_time = check_time
        self.texts: list[frozenset[str] | Pattern] = []
        """The words that clauses ask for, outside of negations. The clauses themselves would make a cycle."""
        self.distances: dict[bytes, dict[Document, float]] = {}
        """By the name that the query gives them."""
        self._steps = self._checked_steps = 0

    def spend(self, steps: int) -> None:
        """Count work. A step is about one look at a document or a word."""
        self._steps += steps
        if self._steps > STEPS_MAX:
            raise CommandError(b"The query needs more than %d steps" % STEPS_MAX)
        if self._steps > self._checked_steps + _STEPS_PER_CHECK:
            self._checked_steps = self._steps
            self.check_time()


class Clause:
    """A part of a query. By itself, it matches all documents."""

    expands = False
    """Whether ``size`` may have to search the terms of a field."""
    _parts: Sequence[Clause] = ()

    def __init__(self, search: Search) -> None:
        self.search = search

    def size(self, bound: float) -> int:
        """Estimate the work of ``documents``. Any number from ``bound`` on may stand for a larger one."""
        return len(self.search.index)

    def documents(self) -> Documents:
        """Return all documents that match. The result may be a part of the index."""
        return self.select(self.search.index.documents.values())

    def select(self, documents: Documents) -> Documents:
        """Return those of ``documents`` that match."""
        return documents

    def score(self, document: Document) -> float:
        """Return the relevance of the clause's words for any document: 0 if it does not match."""
        return 0.0

    def positions(self, document: Document) -> list[int]:
        """Return the sorted positions of the matching words in any document."""
        return []

    def lists(self, document: Document) -> list[list[int]]:
        """Return the positions of each part that has words in a matching document."""
        self.search.spend(len(self._parts))
        return [positions for part in self._parts if (positions := part.positions(document))]


Plan = Callable[[Search], Clause]
"""A clause without an index, as the parser returns it."""


class Words(Clause):
    """The documents with one of some terms in one of some fields: a word with its stem, a pattern, or tags."""

    def __init__(self, fields: Sequence[Field], terms: frozenset[str] | Pattern, search: Search) -> None:
        super().__init__(search)
        self._places = [search.index.places[field.name] for field in fields]
        self._is_text = fields[0].kind is Kind.TEXT
        self._terms = terms
        self._postings: list[Documents] | None = None
        self.expands = isinstance(terms, Pattern)
        search.texts += [terms] * self._is_text
        search.spend(10 * len(fields))

    def _found(self) -> list[Documents]:
        """Return the documents of each term that occurs."""
        if self._postings is None:
            postings: list[Documents] = []
            for place in self._places:
                structure, terms = self.search.index.structures[place], self._terms
                if isinstance(terms, Pattern):
                    count, candidates = structure.starting_with(terms.prefix)
                    self.search.spend(count * terms.steps)
                    postings += map(structure.documents_with, filter(terms.accepts, candidates))
                else:
                    postings += filter(None, map(structure.documents_with, terms))
            self._postings = postings
        return self._postings

    def _within(self, entries: Sequence[str]) -> list[str]:
        """Return the entries of a document's field that match."""
        terms = self._terms
        if isinstance(terms, Pattern):
            self.search.spend(1 + len(entries) * terms.steps)
            return list(filter(terms.accepts, filter(is_word, entries) if self._is_text else entries))
        self.search.spend(2 + len(entries) // 8)
        return list(filter(terms.__contains__, entries))

    def _may_have(self, document: Document) -> bool:
        """Rule out most documents without a look at their words."""
        if self.expands:
            return True
        postings = self._found()
        self.search.spend(1 + len(postings))
        for posting in postings:  # noqa: SIM110  (A generator would take twice as long.)
            if document in posting:
                return True
        return False

    def size(self, bound: float) -> int:
        if isinstance(self._terms, Pattern):
            structures = self.search.index.structures
            candidates: int = sum(structures[place].starting_with(self._terms.prefix)[0] for place in self._places)
            if candidates >= bound:
                return candidates
        return sum(map(len, self._found()))

    def documents(self) -> Documents:
        postings = self._found()
        if len(postings) == 1:
            return postings[0]
        if self.expands and len(postings) > EXPANSIONS_MAX:
            raise CommandError(b"A pattern of the query matches more than %d terms" % EXPANSIONS_MAX)
        self.search.spend(sum(map(len, postings)))
        return in_order(chain.from_iterable(postings))

    def select(self, documents: Documents) -> Documents:
        if self.expands or len(self._found()) > 8:
            return [each for each in documents if any(self._within(each.values[place]) for place in self._places)]
        self.search.spend(1 + len(documents) * len(self._found()))
        found = {document for posting in self._found() for document in documents if document in posting}
        return list(filter(found.__contains__, documents))

    def score(self, document: Document) -> float:
        if not self._is_text or not self._may_have(document):
            return 0.0
        index, scorer = self.search.index, self.search.scorer
        frequencies: dict[str, float] = {}
        for place in self._places:
            terms = self._within(document.values[place])
            for term in dict.fromkeys(terms) if b"NOFREQS" in index.definition.hints else terms:
                frequencies[term] = frequencies.get(term, 0.0) + index.definition.fields[place].weight
        scores = [scorer.of_term(index, document, term, count) for term, count in frequencies.items() if count]
        return scorer.of_union(scores) if scores else 0.0

    def positions(self, document: Document) -> list[int]:
        if not self._is_text or not self._may_have(document):
            return []
        # As in Redis, the positions run on from one field to the next.
        found: dict[int, None] = {}
        position = 0
        for place in self.search.index.text_places:
            entries = document.values[place]
            terms = set(self._within(entries)) if place in self._places else ()
            if not terms and place >= max(self._places):
                break
            self.search.spend(1 + len(entries) // 2)
            for entry in entries:
                if entry == GAP:
                    position += GAP_WORDS - 1
                elif entry[:1] != STEM:
                    position += 1
                if entry in terms:
                    found[position] = None
        return list(found)


class Range(Clause):
    """The documents with a number from ``low`` to ``high``."""

    def __init__(self, name: bytes, low: float, high: float, search: Search) -> None:
        super().__init__(search)
        self._place = search.index.places[name]
        self._numbers: Numbers = search.index.structures[self._place]
        self._low, self._high = low, high

    def size(self, bound: float) -> int:
        return self._numbers.count(self._low, self._high)

    def documents(self) -> Documents:
        self.search.spend(2 * self.size(math.inf))
        return in_order(self._numbers.between(self._low, self._high))

    def select(self, documents: Documents) -> Documents:
        self.search.spend(1 + len(documents))
        place, low, high = self._place, self._low, self._high
        return {each: None for each in documents for number in each.values[place] if low <= number <= high}


class Circle(Clause):
    """The documents with a place in a circle."""

    def __init__(self, name: bytes, shape: geohash.Shape, search: Search) -> None:
        super().__init__(search)
        self._place = search.index.places[name]
        self._numbers: Numbers = search.index.structures[self._place]
        self._shape = shape
        self._squares = set(geohash.scores_to_search(shape))

    def size(self, bound: float) -> int:
        return sum(self._numbers.count(*square) for square in self._squares)

    def documents(self) -> Documents:
        return self.select(in_order(chain.from_iterable(self._numbers.between(*square) for square in self._squares)))

    def select(self, documents: Documents) -> Documents:
        self.search.spend(1 + 20 * len(documents))
        return {
            document: None
            for document in documents
            for number in document.values[self._place]
            if self._shape.distance_m(*geohash.place_of(number)) is not None
        }


class Ball(Clause):
    """The documents with a vector within a radius. KNN is a ball without a limit."""

    def __init__(self, name: bytes, blob: bytes, radius: float, yields: bytes | None, search: Search) -> None:
        super().__init__(search)
        self._place = search.index.places[name]
        self._vectors: Vectors = search.index.structures[self._place]
        self._blob = blob
        self._radius = radius
        self._distances = {} if yields is None else search.distances.setdefault(yields, {})

    def nearest(self, among: Documents | None, count: int, admits: Callable[[Document], object]) -> list[Document]:
        """Return the ``count`` nearest documents that are admitted, and note their distances."""
        vectors = self._vectors
        rows = len(vectors) if among is None else len(among)
        self.search.spend(200 + rows + (rows + 8) * vectors.shape.dimensions // _ELEMENTS_PER_STEP)
        pairs = vectors.nearest(vectors.converted(self._blob), self._place, among)
        found: list[Document] = []
        for document, distance in takewhile(lambda pair: len(found) < count and pair[1] <= self._radius, pairs):
            self.search.spend(4)
            if admits(document):
                found.append(document)
                self._distances[document] = distance
        return found

    def size(self, bound: float) -> int:
        return len(self._vectors)

    def documents(self) -> Documents:
        return in_order(self.nearest(None, len(self._vectors), bool))

    def select(self, documents: Documents) -> Documents:
        return in_order(self.nearest(documents, len(documents), bool))


class Listed(Clause):
    """The documents of a collection."""

    def __init__(self, documents: dict[Document, None], search: Search) -> None:
        super().__init__(search)
        self._documents = documents

    def size(self, bound: float) -> int:
        return len(self._documents)

    def documents(self) -> Documents:
        return self._documents

    def select(self, documents: Documents) -> Documents:
        self.search.spend(1 + len(documents))
        return list(filter(self._documents.__contains__, documents))


def nothing(search: Search) -> Clause:
    return Listed({}, search)


def missing(name: bytes, search: Search) -> Clause:
    return Listed(search.index.missing[name], search)


def with_keys(keys: Sequence[bytes], search: Search) -> Clause:
    return Listed(dict.fromkeys(in_order(filter(None, map(search.index.documents.get, keys)))), search)


class Negation(Clause):
    """The documents that a clause does not match."""

    def __init__(self, plan: Plan, search: Search) -> None:
        super().__init__(search)
        count = len(search.texts)
        self._part = plan(search)
        del search.texts[count:]

    def select(self, documents: Documents) -> Documents:
        self.search.spend(1 + len(documents))
        excluded = set(self._part.select(documents))
        return [document for document in documents if document not in excluded]


class Optional(Clause):
    """All documents. Those that a clause matches get its score."""

    def __init__(self, plan: Plan, search: Search) -> None:
        super().__init__(search)
        named = len(search.distances)
        self._part = plan(search)
        self._yields = len(search.distances) > named

    def select(self, documents: Documents) -> Documents:
        if self._yields:
            self._part.select(documents)
        return documents

    def score(self, document: Document) -> float:
        return self._part.score(document)


class Weighted(Clause):
    """A clause whose score is multiplied."""

    def __init__(self, plan: Plan, weight: float, search: Search) -> None:
        super().__init__(search)
        self._part = plan(search)
        self._weight = weight
        self.expands = self._part.expands

    def size(self, bound: float) -> int:
        return self._part.size(bound)

    def documents(self) -> Documents:
        return self._part.documents()

    def select(self, documents: Documents) -> Documents:
        return self._part.select(documents)

    def score(self, document: Document) -> float:
        return self._weight * self._part.score(document)

    def positions(self, document: Document) -> list[int]:
        return self._part.positions(document)

    def lists(self, document: Document) -> list[list[int]]:
        return self._part.lists(document)


class Counted(Weighted):
    """A clause without words that scores 1 where it matches, so that ``$weight`` and ``~`` have an effect on it."""

    def __init__(self, plan: Plan, search: Search) -> None:
        super().__init__(plan, 1.0, search)
        search.texts.append(frozenset())  # The hits need scores, as with words.

    def score(self, document: Document) -> float:
        return float(len(self._part.select((document,))))


class Union(Clause):
    """The documents that match any part."""

    def __init__(self, plans: Sequence[Plan], search: Search) -> None:
        super().__init__(search)
        self._parts = [plan(search) for plan in plans]
        self.expands = any(part.expands for part in self._parts)

    def size(self, bound: float) -> int:
        return sum([part.size(bound) for part in self._parts])

    def documents(self) -> Documents:
        found: set[Document] = set()
        for part in self._parts:
            documents = part.documents()
            self.search.spend(len(documents))
            found.update(documents)
        return in_order(found)

    def select(self, documents: Documents) -> Documents:
        found: set[Document] = set()
        for part in self._parts:  # Each part sees all documents, because it may note their distances.
            self.search.spend(1 + len(documents))
            found.update(part.select(documents))
        return list(filter(found.__contains__, documents))

    def score(self, document: Document) -> float:
        self.search.spend(len(self._parts))
        return self.search.scorer.of_union([part.score(document) for part in self._parts])

    def positions(self, document: Document) -> list[int]:
        return sorted(set(chain.from_iterable(self.lists(document))))


class Intersection(Clause):
    """The documents that match all parts. ``slop`` limits the other words between those of the parts."""

    def __init__(self, plans: Sequence[Plan], search: Search, *, slop: float = math.inf, is_ordered: bool = False):
        super().__init__(search)
        self._parts = [plan(search) for plan in plans]
        self._slop, self._is_ordered = slop, is_ordered
        self._by_size = sorted(self._parts, key=lambda part: part.expands)
        self.expands = self._by_size[-1].expands

    def size(self, bound: float) -> int:
        self.search.spend(10 * len(self._parts))
        sizes = {}
        for part in sorted(self._parts, key=lambda part: part.expands):
            sizes[part] = part.size(bound)
            bound = min(bound, sizes[part])
        self._by_size = sorted(sizes, key=sizes.__getitem__)
        return sizes[self._by_size[0]]

    def documents(self) -> Documents:
        self.size(math.inf)
        return self._selected(self._by_size[0].documents(), self._by_size[1:])

    def select(self, documents: Documents) -> Documents:
        return self._selected(documents, self._by_size)

    def _selected(self, documents: Documents, parts: Sequence[Clause]) -> Documents:
        self.search.spend(len(parts))
        for part in parts:
            documents = part.select(documents)
        if self._is_ordered or self._slop < math.inf:
            return [document for document in documents if self._is_close(self.lists(document))]
        return documents

    def _is_close(self, lists: list[list[int]]) -> bool:
        if len(lists) < 2:
            return True
        starts = lists[0] if self._is_ordered else list(chain.from_iterable(lists))
        self.search.spend(len(starts) * len(lists))
        for start in starts:
            last = start - 1
            for positions in lists:
                place = bisect_left(positions, last + 1 if self._is_ordered else start)
                if place == len(positions):
                    break
                last = max(last, positions[place])
            else:
                if last - start + 1 - len(lists) <= self._slop:
                    return True
        return False

    def score(self, document: Document) -> float:
        return sum([part.score(document) for part in self._parts]) if self.select((document,)) else 0.0

    def positions(self, document: Document) -> list[int]:
        return sorted(set(chain.from_iterable(self.lists(document)))) if self.select((document,)) else []
