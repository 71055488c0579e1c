"""The clauses of a query, bound to an index.

A clause can list its documents, or select among given ones. An intersection lists only its smallest part, and lets the
other parts select. So the wide parts of a query cost nothing by their width.

The methods that return `Work` let the index change at each pause. Their results are right for the documents that stay
unchanged, and hits.py tests the others again.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Final

from cluster.base.errors import CommandError
from cluster.extensions.search.pacing import Work, finished
from cluster.extensions.search.runs import BATCH_MAX, Search
from cluster.extensions.search.schema import Field, FieldType
from cluster.extensions.search.structures import Document, Documents, Numbers, contained, in_order
from cluster.extensions.search.words import GAP, GAP_WORDS, STEM, Pattern, is_word
from cluster.store.keyspace import geohash

if TYPE_CHECKING:
    from cluster.extensions.search.arrays import Array
    from cluster.extensions.search.batches import Batch
    from cluster.extensions.search.vectors import Vectors

EXPANSIONS_MAX: Final = 100_000
_ELEMENTS_PER_STEP: Final = 256
_FEW_MAX: Final = 1000


class Clause:
    """A part of a query. By itself, it matches all documents."""

    expands = False
    """Whether the clause has a pattern, for which ``expand`` searches the terms of a field."""
    _parts: Sequence[Clause] = ()

    def __init__(self, search: Search) -> None:
        self.search = search

    def size(self) -> int:
        """Estimate the work of ``documents``. A pattern that is not expanded counts the terms to search."""
        return len(self.search.index)

    def expand(self, bound: float) -> Work[None]:
        """Find the terms of each pattern that has fewer than ``bound`` terms to search."""
        for part in self._parts:
            if part.expands:
                yield from part.expand(bound)

    def documents(self) -> Work[Documents]:
        """Return all documents that match. The result may be a part of the index."""
        documents = self.search.index.by_number
        return documents if type(self) is Clause else (yield from self.search.selected(documents, self.select))

    def gather(self, found: set[Document]) -> Work[None]:
        """Add all documents that match to a set."""
        documents = yield from self.documents()
        self.search.spend(len(documents))
        found.update(documents)
        yield

    def _gathered(self) -> Work[Documents]:
        found: set[Document] = set()
        yield from self.gather(found)
        return self.search.ordered(found)

    def select(self, documents: Documents) -> Documents:
        """Return those of ``documents`` that match."""
        return documents

    def score(self, document: Document) -> float:
        """Return the relevance of the clause's words for any document: 0 if it does not match."""
        return 0.0

    def scores(self, batch: Batch, *, all_match: bool) -> Work[Array]:
        """Return ``score`` for each document of a batch. ``all_match`` promises that all of them match the clause."""
        yield
        return batch.zeros()

    def _where_it_matches(self, batch: Batch, scores: Array) -> Work[Array]:
        return batch.only(scores, (yield from self.search.selected(batch.documents, self.select)))

    def positions(self, document: Document) -> list[int]:
        """Return the sorted positions of the matching words in any document."""
        return []

    def lists(self, document: Document) -> list[list[int]]:
        """Return the positions of each part that has words in a matching document."""
        self.search.spend(len(self._parts))
        return [positions for part in self._parts if (positions := part.positions(document))]


Plan = Callable[[Search], Clause]
"""A clause without an index, as the parser returns it."""


class Terms(Clause):
    """The documents with one of some terms in one of some fields: a word with its stem, a pattern, or tags."""

    def __init__(self, fields: Sequence[Field], terms: frozenset[str] | Pattern, search: Search) -> None:
        super().__init__(search)
        self._field_ids = [search.index.field_ids[field.name] for field in fields]
        self._is_text = fields[0].kind is FieldType.TEXT
        self._terms = terms
        self._exact = sorted(terms) if self._is_text and isinstance(terms, frozenset) else []
        self._occurring: Iterable[str] | None = None if isinstance(terms, Pattern) else terms
        """The terms to look up. None: the pattern is not expanded yet."""
        self._postings: list[Documents] | None = None
        self.expands = isinstance(terms, Pattern)
        search.texts += [terms] * self._is_text
        search.spend(10 * len(fields))

    def _found(self) -> list[Documents]:
        """Return the documents of each term that occurs."""
        if self._postings is None:
            assert self._occurring is not None
            structures = self.search.index.structures
            found = [
                structures[field_id].documents_with(term) for field_id in self._field_ids for term in self._occurring
            ]
            self._postings = list(filter(None, found))
        return self._postings

    def _candidate_count(self, pattern: Pattern) -> int:
        return sum(
            [self.search.index.structures[field_id].starting_with(pattern.prefix)[0] for field_id in self._field_ids]
        )

    def expand(self, bound: float) -> Work[None]:
        pattern = self._terms
        if self._occurring is not None or not isinstance(pattern, Pattern):
            return
        for field_id in self._field_ids:
            yield from self.search.index.structures[field_id].sorting()
        if self._candidate_count(pattern) >= bound:
            return
        occurring: dict[str, None] = {}
        postings: list[Documents] = []
        for field_id in self._field_ids:
            structure = self.search.index.structures[field_id]
            for chunk in self.search.chunks(structure.starting_with(pattern.prefix)[1]):
                self.search.spend(len(chunk) * pattern.steps)
                accepted = dict.fromkeys(filter(pattern.accepts, chunk))
                occurring |= accepted
                postings += map(structure.documents_with, accepted)
                yield
        self._occurring, self._postings = occurring, postings

    def _within(self, entries: Sequence[str]) -> list[str]:
        """Return the entries of a document's field that match."""
        terms = self._terms
        if isinstance(terms, Pattern):
            self.search.spend(1 + len(entries) * terms.steps)
            return list(filter(terms.accepts, filter(is_word, entries) if self._is_text else entries))
        self.search.spend(2 + len(entries) // 8)
        return list(filter(terms.__contains__, entries))

    def _has(self, document: Document) -> bool:
        return any(self._within(document.value(field_id)) for field_id in self._field_ids)

    def _may_have(self, document: Document) -> bool:
        """Rule out most documents without a look at their words."""
        if self.expands or not document.is_current:
            return True
        postings = self._found()
        self.search.spend(1 + len(postings))
        for posting in postings:  # noqa: SIM110  (A generator would take twice as long.)
            if document in posting:
                return True
        return False

    def size(self) -> int:
        if self._occurring is None and isinstance(self._terms, Pattern):
            return self._candidate_count(self._terms)
        return sum(map(len, self._found()))

    def documents(self) -> Work[Documents]:
        if self.expands:
            yield from self.expand(math.inf)
        if not self._is_text and len(self._found()) == 1:
            return self._found()[0]
        return (yield from self._gathered())

    def gather(self, found: set[Document]) -> Work[None]:
        yield from self.expand(math.inf)
        if self.expands and len(self._found()) > EXPANSIONS_MAX:
            raise CommandError(b"A pattern of the query matches more than %d terms" % EXPANSIONS_MAX)
        for posting in self._found():
            for chunk in self.search.chunks(posting):
                self.search.spend(len(chunk))
                found.update(chunk)
                yield

    def select(self, documents: Documents) -> Documents:
        if self.expands or len(self._found()) > 8:
            return list(filter(self._has, documents))
        self.search.spend(1 + len(documents) * len(self._found()))
        found = {document for posting in self._found() for document in contained(documents, posting)}
        return [each for each in documents if each in found or (not each.is_current and self._has(each))]

    def _frequencies(self, document: Document, field_id: int) -> Iterable[tuple[str, int]]:
        if isinstance(self._terms, Pattern) or not document.is_current:
            return Counter(self._within(document.value(field_id))).items()
        texts = self.search.index.structures[field_id]
        return [(term, count) for term in self._exact if (count := texts.frequency(term, document))]

    @cached_property
    def _few(self) -> set[Document] | None:
        """The documents of a rare word. A set rules out the others sooner than a posting does."""
        return None if self.expands or self.size() > _FEW_MAX else set(chain.from_iterable(self._found()))

    def score(self, document: Document) -> float:
        if not self._is_text or (self._few is not None and document not in self._few and document.is_current):
            return 0.0
        index, scorer = self.search.index, self.search.scorer
        self.search.spend(4 * len(self._field_ids))
        frequencies: dict[str, float] = {}
        for field_id in self._field_ids:
            for term, found in self._frequencies(document, field_id):
                counted = 1 if b"NOFREQS" in index.definition.hints else found
                frequencies[term] = frequencies.get(term, 0.0) + counted * index.definition.fields[field_id].weight
        scores = [scorer.of_term(index, term, count, document.length) for term, count in frequencies.items() if count]
        return scorer.of_union(scores) if scores else 0.0

    def scores(self, batch: Batch, *, all_match: bool) -> Work[Array]:
        if not self._is_text:
            return batch.zeros()
        if self._occurring is None or 2 * len(self._found()) > len(batch.documents):  # The documents cost less.
            one_by_one: list[float] = []
            for chunk in self.search.chunks(batch.documents):
                one_by_one += map(self.score, chunk)
                yield
            return batch.array(one_by_one)
        scores = batch.zeros()
        for term in sorted(self._occurring):
            if count := self.search.index.vocabulary.count(term):
                self.search.spend(50 * len(self._field_ids) + count // 8)
                yield from batch.finding_rows(self._field_ids)
                batch.join_term(scores, term, self._field_ids)
                yield
        return scores

    def positions(self, document: Document) -> list[int]:
        if not self._is_text or not self._may_have(document):
            return []
        # As in Redis, the positions run on from one field to the next.
        found: dict[int, None] = {}
        position = 0
        for field_id in self.search.index.text_field_ids:
            entries = document.value(field_id)
            terms = set(self._within(entries)) if field_id in self._field_ids else ()
            if not terms and field_id >= max(self._field_ids):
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
        self._field_id = search.index.field_ids[name]
        self._numbers: Numbers = search.index.structures[self._field_id]
        self._low, self._high = low, high

    def size(self) -> int:
        return self._numbers.count(self._low, self._high)

    def documents(self) -> Work[Documents]:
        self.search.spend(2 * self.size())
        found = set(self._numbers.between(self._low, self._high))
        yield
        return self.search.ordered(found)

    def select(self, documents: Documents) -> Documents:
        self.search.spend(1 + len(documents))
        field_id, low, high = self._field_id, self._low, self._high
        return {each: None for each in documents for number in each.value(field_id) if low <= number <= high}


class Circle(Clause):
    """The documents with a geo point within a radius."""

    def __init__(self, name: bytes, shape: geohash.Shape, search: Search) -> None:
        super().__init__(search)
        self._field_id = search.index.field_ids[name]
        self._numbers: Numbers = search.index.structures[self._field_id]
        self._shape = shape
        self._squares = set(geohash.scores_to_search(shape))

    def size(self) -> int:
        return sum(self._numbers.count(*square) for square in self._squares)

    def documents(self) -> Work[Documents]:
        near = set(chain.from_iterable(self._numbers.between(*square) for square in self._squares))
        yield
        return (yield from self.search.selected(self.search.ordered(near), self.select))

    def select(self, documents: Documents) -> Documents:
        self.search.spend(1 + 20 * len(documents))
        return {
            document: None
            for document in documents
            for number in document.value(self._field_id)
            if self._shape.distance_m(*geohash.place_of(number)) is not None
        }


class VectorRange(Clause):
    """The documents with a vector within a radius. KNN uses an infinite radius."""

    def __init__(self, name: bytes, blob: bytes, radius: float, yields: bytes | None, search: Search) -> None:
        super().__init__(search)
        self._field_id = search.index.field_ids[name]
        self._vectors: Vectors = search.index.structures[self._field_id]
        self._blob = blob
        self._radius = radius
        self._distances = {} if yields is None else search.distances.setdefault(yields, {})
        search.named_distances += yields is not None

    def pairs(self, among: Documents | None) -> Work[Iterator[tuple[Document, float]]]:
        """Return some or all documents with their distances, the nearest first."""
        vectors = self._vectors
        rows = len(vectors) if among is None else len(among)
        self.search.spend(200 + rows + (rows + 8) * vectors.shape.dimensions // _ELEMENTS_PER_STEP)
        return vectors.nearest(vectors.converted(self._blob), self._field_id, among)

    def taken(
        self, pairs: Iterator[tuple[Document, float]], count: int, accepts: Callable[[Document], object]
    ) -> Work[list[Document]]:
        """Return the next ``count`` documents within the radius that are accepted, and note their distances."""
        found: list[Document] = []
        for seen, (document, distance) in enumerate(pairs if count else (), 1):
            if distance > self._radius:
                break
            self.search.spend(4)
            if document.is_current and accepts(document):
                found.append(document)
                self._distances[document] = distance
                if len(found) == count:
                    break
            if not seen % BATCH_MAX:
                yield
        return found

    def nearest(self, among: Documents | None, count: int) -> Work[list[Document]]:
        return (yield from self.taken((yield from self.pairs(among)), count, bool))

    def size(self) -> int:
        return len(self._vectors)

    def documents(self) -> Work[Documents]:
        return self.search.ordered(set((yield from self.nearest(None, len(self._vectors)))))

    def select(self, documents: Documents) -> Documents:
        return in_order(finished(self.nearest(documents, len(documents))))


class Listed(Clause):
    """The documents of a collection."""

    def __init__(self, documents: Documents, search: Search) -> None:
        super().__init__(search)
        self._documents = documents

    def size(self) -> int:
        return len(self._documents)

    def documents(self) -> Work[Documents]:
        yield
        return self._documents

    def select(self, documents: Documents) -> Documents:
        self.search.spend(1 + len(documents))
        return contained(documents, self._documents)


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
        named = search.named_distances
        self._part = plan(search)
        self._yields = search.named_distances > named

    def select(self, documents: Documents) -> Documents:
        if self._yields:
            self._part.select(documents)
        return documents

    def score(self, document: Document) -> float:
        return self._part.score(document)

    def scores(self, batch: Batch, *, all_match: bool) -> Work[Array]:
        return self._part.scores(batch, all_match=False)


class Weighted(Clause):
    """A clause whose score is multiplied."""

    def __init__(self, plan: Plan, weight: float, search: Search) -> None:
        super().__init__(search)
        self._part = plan(search)
        self._weight = weight
        self.expands = self._part.expands

    def size(self) -> int:
        return self._part.size()

    def expand(self, bound: float) -> Work[None]:
        return self._part.expand(bound)

    def documents(self) -> Work[Documents]:
        return self._part.documents()

    def select(self, documents: Documents) -> Documents:
        return self._part.select(documents)

    def score(self, document: Document) -> float:
        return self._weight * self._part.score(document)

    def scores(self, batch: Batch, *, all_match: bool) -> Work[Array]:
        return batch.scaled((yield from self._part.scores(batch, all_match=all_match)), self._weight)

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

    def scores(self, batch: Batch, *, all_match: bool) -> Work[Array]:
        return batch.ones() if all_match else (yield from self._where_it_matches(batch, batch.ones()))


class Union(Clause):
    """The documents that match any part."""

    def __init__(self, plans: Sequence[Plan], search: Search) -> None:
        super().__init__(search)
        self._parts = [plan(search) for plan in plans]
        self.expands = any(part.expands for part in self._parts)

    def size(self) -> int:
        return sum([part.size() for part in self._parts])

    def documents(self) -> Work[Documents]:
        return self._gathered()

    def gather(self, found: set[Document]) -> Work[None]:
        for part in self._parts:
            yield from part.gather(found)

    def select(self, documents: Documents) -> Documents:
        found: set[Document] = set()
        for part in self._parts:  # Each part sees all documents, because it may note their distances.
            self.search.spend(1 + len(documents))
            found.update(part.select(documents))
        return list(filter(found.__contains__, documents))

    def score(self, document: Document) -> float:
        self.search.spend(len(self._parts))
        return self.search.scorer.of_union([part.score(document) for part in self._parts])

    def scores(self, batch: Batch, *, all_match: bool) -> Work[Array]:
        scores = batch.zeros()
        for part in self._parts:
            self.search.spend(len(batch.documents) // _ELEMENTS_PER_STEP)
            scores = batch.joined(scores, (yield from part.scores(batch, all_match=False)))
            yield
        return scores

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

    def size(self) -> int:
        self.search.spend(10 * len(self._parts))
        sizes = {part: part.size() for part in sorted(self._parts, key=lambda part: part.expands)}
        self._by_size = sorted(sizes, key=sizes.__getitem__)
        return sizes[self._by_size[0]]

    def expand(self, bound: float) -> Work[None]:
        for part in sorted(self._parts, key=lambda part: part.expands):
            if part.expands:
                yield from part.expand(bound)
            bound = min(bound, part.size())

    def documents(self) -> Work[Documents]:
        if self.expands:
            yield from self.expand(math.inf)
        self.size()
        first, *others = self._by_size
        documents = yield from first.documents()
        return (yield from self.search.selected(documents, lambda chunk: self._selected(chunk, others)))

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
                at = bisect_left(positions, last + 1 if self._is_ordered else start)
                if at == len(positions):
                    break
                last = max(last, positions[at])
            else:
                if last - start + 1 - len(lists) <= self._slop:
                    return True
        return False

    def score(self, document: Document) -> float:
        return sum([part.score(document) for part in self._parts]) if self.select((document,)) else 0.0

    def scores(self, batch: Batch, *, all_match: bool) -> Work[Array]:
        scores = batch.zeros()
        for part in self._parts:
            self.search.spend(len(batch.documents) // _ELEMENTS_PER_STEP)
            scores = batch.added(scores, (yield from part.scores(batch, all_match=all_match)))
            yield
        return scores if all_match else (yield from self._where_it_matches(batch, scores))

    def positions(self, document: Document) -> list[int]:
        return sorted(set(chain.from_iterable(self.lists(document)))) if self.select((document,)) else []
