"""The structures that lead from the values of one field to documents.

Each document also keeps its own values. So it leaves a structure without a search, and a query can test it directly.
A structure has `add` and `remove`, and `move`, which hands unchanged values to the next version of a document.
The sizes in bytes are estimates of Python's objects, and each structure keeps their sum.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice
from operator import attrgetter
from typing import Any, Final, TypeVar

from sortedcontainers import SortedList

from cluster.base.errors import CommandError
from cluster.extensions.search import serial_dict
from cluster.extensions.search.pacing import Work, finished
from cluster.extensions.search.serial_dict import SerialDict, shrink
from cluster.extensions.search.words import unpacked_text
from cluster.store.keyspace import geohash
from cluster.store.keyspace.block_dict import BlockDict, GrowingDict, with_room

TUPLE_BYTES: Final = 48
_POSTING_BYTES: Final = 160
ENTRY_BYTES: Final = 40
"""An entry of a dict."""
_NUMBER_BYTES: Final = 112
_SORTED_AT_ONCE: Final = 1000
_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


class Document:
    """One version of an indexed key. It keeps its values when it leaves the index."""

    __slots__ = ("digests", "is_current", "key", "length", "number", "score", "sort_values", "values")

    def __init__(self, key: bytes, number: int, score: float) -> None:
        self.key = key
        self.number = number
        """Grows with the time of indexing."""
        self.score = score
        self.length = 0.0
        """The words of all text fields, each counted with the weight of its field."""
        self.values: tuple[Sequence[Any], ...] = ()
        """For each field of the schema, the result of its structure's ``add``."""
        self.sort_values: tuple[bytes | float | None, ...] = ()
        self.digests = b""
        """For each field, a hash of its values. So a write finds the fields that it has changed."""
        self.is_current = True
        """False once the key is removed or indexed anew."""

    def value(self, field_id: int) -> Sequence[Any]:
        """Return the values of a field. A document that is older than the field has none."""
        value = self.values[field_id] if field_id < len(self.values) else ()
        return unpacked_text(value) if type(value) is str else value


Documents = Collection[Document]
"""Different documents. Unless a function says otherwise, they are in the order of their numbers."""


def in_order(documents: Iterable[Document]) -> list[Document]:
    return sorted(set(documents), key=attrgetter("number"))


class DocumentSet(SerialDict[Document, None]):
    """Documents in the order of their numbers."""

    __slots__ = ()

    def __contains__(self, document: object) -> bool:
        return isinstance(document, Document) and document in self.block_of(document.number)

    def add(self, document: Document) -> None:
        self.append(document.number, document, None)

    def remove(self, document: Document) -> None:
        self.pop(document.number, document)


def contained(documents: Iterable[Document], container: Documents) -> list[Document]:
    if type(container) is not DocumentSet:
        return list(filter(container.__contains__, documents))
    blocks, ends = container.blocks, container.ends
    return [each for each in documents if each in blocks[bisect_right(ends, each.number)]]


def discard(table: GrowingDict[_Key, _Value], key: _Key) -> None:
    """Remove a key if it exists, and free the memory that the table no longer needs."""
    table.pop(key, None)
    shrink(table if isinstance(table, dict) else table.block_of(key))


def add_count(counts: BlockDict[str, int], key: str, change: int) -> None:
    """Change the count of a key. Keys with the count 0 are left out."""
    if count := (counts.get(key) or 0) + change:
        counts[key] = count
    else:
        discard(counts, key)


class _Posting:
    """A term with its documents. Most terms have only one, or few, and smaller collections suffice for those."""

    __slots__ = ("documents", "term")

    def __init__(self, term: str, document: Document) -> None:
        self.term = term
        self.documents: tuple[Document] | dict[Document, None] | DocumentSet = (document,)

    def add(self, document: Document) -> None:
        documents = self.documents
        if isinstance(documents, tuple):
            self.documents = {documents[0]: None, document: None}
        elif isinstance(documents, dict):
            documents[document] = None
            if len(documents) >= serial_dict.BLOCK_ENTRIES:
                self.documents = DocumentSet(documents)
        else:
            documents.add(document)

    def remove(self, document: Document) -> None:
        """Remove one of several documents."""
        documents = self.documents
        assert not isinstance(documents, tuple)
        if isinstance(documents, dict):
            del documents[document]
            shrink(documents)
        else:
            documents.remove(document)
        if len(documents) == 1:
            self.documents = (next(iter(documents)),)


class SortedTerms:
    """The terms of a field that a pattern can find."""

    def __init__(self) -> None:
        self._sorted = SortedList()
        self._unsorted: GrowingDict[str, None] = {}
        """New terms that the next pattern sorts. Most indexes never get a pattern."""
        self.memory_bytes = self.record_count = 0

    def sorting(self) -> Work[None]:
        """Sort the new terms, which ``starting_with`` would else do without a pause."""
        while self._unsorted:
            for term in list(islice(self._unsorted, _SORTED_AT_ONCE)):
                del self._unsorted[term]
                self._sorted.add(term)
            if not self._unsorted:
                self._unsorted.clear()  # That frees its memory.
            yield

    def starting_with(self, prefix: str) -> tuple[int, Iterator[str]]:
        """Return the number of the terms with a prefix, and these terms."""
        if self._unsorted:
            finished(self.sorting())
        start = self._sorted.bisect_left(prefix)
        stem = prefix.rstrip("\U0010ffff")
        stop = self._sorted.bisect_left(stem[:-1] + chr(ord(stem[-1]) + 1)) if stem else len(self._sorted)
        return stop - start, self._sorted.islice(start, stop)


class Tags(SortedTerms):
    """The inverted index of a tag field."""

    def __init__(self) -> None:
        super().__init__()
        self._postings: GrowingDict[str, _Posting] = {}

    def documents_with(self, term: str) -> Documents:
        posting = self._postings.get(term)
        return () if posting is None else posting.documents

    def add(self, document: Document, terms: Sequence[str]) -> Sequence[str]:
        different = set(terms)
        for term in different:
            posting = self._postings.get(term)
            if posting is None:
                self._postings = with_room(self._postings)
                self._postings[term] = _Posting(term, document)
                self.memory_bytes += _POSTING_BYTES + len(term)
                self._sorted.add(term)
            else:
                posting.add(document)
        self.record_count += len(different)
        self.memory_bytes += TUPLE_BYTES + 8 * len(terms) + ENTRY_BYTES * len(different)
        return tuple([self._postings[term].term for term in terms])  # All documents share one string for a term.

    def move(self, old: Document, new: Document, terms: Sequence[str]) -> None:
        for term in terms:
            posting = self._postings[term]
            if isinstance(posting.documents, tuple):
                posting.documents = (new,)
            else:
                posting.add(new)
                posting.remove(old)

    def remove(self, document: Document, terms: Sequence[str]) -> None:
        different = set(terms)
        for term in different:
            posting = self._postings[term]
            if isinstance(posting.documents, tuple):
                discard(self._postings, term)
                self._sorted.discard(term)
                self.memory_bytes -= _POSTING_BYTES + len(term)
            else:
                posting.remove(document)
        self.record_count -= len(different)
        self.memory_bytes -= TUPLE_BYTES + 8 * len(terms) + ENTRY_BYTES * len(different)


class Numbers:
    """The sorted values of a numeric field, or the geohashes of a GEO field."""

    def __init__(self) -> None:
        self._sorted = SortedList()
        self.memory_bytes = 0

    @property
    def record_count(self) -> int:
        return len(self._sorted)

    def _span(self, low: float, high: float) -> tuple[int, int]:
        start = self._sorted.bisect_left((low,))
        return start, max(start, self._sorted.bisect_left((high, float("inf"))))

    def count(self, low: float, high: float) -> int:
        start, stop = self._span(low, high)
        return stop - start

    def between(self, low: float, high: float) -> list[Document]:
        """Return the document of each value from ``low`` to ``high``, in the order of the values."""
        return [entry[2] for entry in self._sorted.islice(*self._span(low, high))]

    def add(self, document: Document, numbers: Sequence[float]) -> Sequence[float]:
        different = tuple(dict.fromkeys(numbers))  # SORTBY takes the first.
        for number in different:
            self._sorted.add((number, document.number, document))
        self.memory_bytes += TUPLE_BYTES + _NUMBER_BYTES * len(different)
        return different

    def move(self, old: Document, new: Document, numbers: Sequence[float]) -> None:
        self.remove(old, numbers)
        self.add(new, numbers)

    def remove(self, document: Document, numbers: Sequence[float]) -> None:
        for number in numbers:
            self._sorted.remove((number, document.number, document))
        self.memory_bytes -= TUPLE_BYTES + _NUMBER_BYTES * len(numbers)


def geohash_of(longitude: float, latitude: float) -> float:
    """Return the geohash of a point. Raises CommandError."""
    if not (abs(longitude) <= geohash.LONGITUDE_MAX and abs(latitude) <= geohash.LATITUDE_MAX):
        raise CommandError(b"Invalid geo coordinates: %f, %f" % (longitude, latitude))
    return float(geohash.score_of(*on_the_map(longitude, latitude)))


def on_the_map(longitude: float, latitude: float) -> tuple[float, float]:
    """Move a point off the eastern and northern edges of the map, which lie in no geohash cell."""
    return min(longitude, geohash.LONGITUDE_MAX - 1e-9), min(latitude, geohash.LATITUDE_MAX - 1e-9)
