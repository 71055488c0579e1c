"""The inverted index of a text field, and the words that all text fields of an index share.

Each text gets a row: a number that is larger than all earlier ones. A posting lists the rows of a term with their
frequencies, 8 bytes for each. A text leaves its postings at once, so nothing waits for a compaction.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat
from operator import itemgetter
from typing import Final

from cluster.search.structures import ENTRY_BYTES, TUPLE_BYTES, Document, Documents, SortedTerms, shrink
from cluster.search.words import Stems, is_word

FREQUENCY_BITS: Final = 22
"""An entry of a posting is its row, shifted by these bits, plus its frequency. No document has more words."""
FREQUENCY_MAX: Final = (1 << FREQUENCY_BITS) - 1
BLOCK_ENTRIES: Final = 1024
"""A removal copies one block, however long the posting is."""
_TEXT_BYTES: Final = TUPLE_BYTES + 32 + 2 * ENTRY_BYTES
_POSTING_BYTES: Final = 190
_BLOCK_BYTES: Final = 112
_FIRST: Final = itemgetter(0)


class _Posting(list["array[int]"]):
    """The sorted entries of a term, in blocks. No block is empty."""

    __slots__ = ("term",)
    term: str

    def find(self, row: int) -> tuple[int, int] | None:
        """Return the block that has a row, and the place in that block."""
        low = row << FREQUENCY_BITS
        block = bisect_right(self, low + FREQUENCY_MAX, key=_FIRST) - 1
        if block < 0:
            return None
        place = bisect_left(self[block], low)
        return (block, place) if place < len(self[block]) and self[block][place] <= low + FREQUENCY_MAX else None


class _Owners:
    """The documents of a posting, in the order of their rows."""

    __slots__ = ("_posting", "_texts")

    def __init__(self, texts: Texts, posting: _Posting) -> None:
        self._texts, self._posting = texts, posting

    def __len__(self) -> int:
        return sum(map(len, self._posting))

    def __iter__(self) -> Iterator[Document]:
        owners = self._texts.owners
        return iter([owners[entry >> FREQUENCY_BITS] for block in self._posting for entry in block])

    def __contains__(self, document: object) -> bool:
        return self._posting.find(self._texts.rows.get(document, 0)) is not None


class Texts(SortedTerms):
    """The structure of a text field. A document's values are its words, stems and gaps."""

    def __init__(self) -> None:
        super().__init__()
        self._postings: dict[str, _Posting] = {}
        self.owners: dict[int, Document] = {}
        """By row."""
        self.rows: dict[object, int] = {}
        """By document. No text has the row 0."""
        self._last_row = 0

    def documents_with(self, term: str) -> Documents:
        """Return the documents with a term, which are not in the order of their numbers."""
        posting = self._postings.get(term)
        return () if posting is None else _Owners(self, posting)

    def rows_of(self, documents: Iterable[Document]) -> Iterator[int]:
        return map(self.rows.get, documents, repeat(0))

    def packed(self, term: str) -> bytes:
        """Return the entries of a term, as integers of 64 bits."""
        return b"".join(self._postings.get(term, ()))

    def add(self, document: Document, terms: Sequence[str]) -> Sequence[str]:
        row = self._last_row = self._last_row + 1
        self.owners[row], self.rows[document] = document, row
        postings, low = self._postings, row << FREQUENCY_BITS
        frequencies = Counter(terms)
        for term, frequency in frequencies.items():
            posting = postings.get(term)
            if posting is None:
                posting = postings[term] = _Posting((array("q"),))
                posting.term = term
                self.memory_bytes += _POSTING_BYTES + len(term) + _BLOCK_BYTES
                if is_word(term):
                    self._sorted.add(term)
            elif len(posting[-1]) == BLOCK_ENTRIES:
                posting.append(array("q"))
                self.memory_bytes += _BLOCK_BYTES
            posting[-1].append(low + frequency)
        self.memory_bytes += _TEXT_BYTES + 8 * (len(terms) + len(frequencies))
        return tuple([postings[term].term for term in terms])  # All documents share one string for a term.

    def move(self, old: Document, new: Document, terms: Sequence[str]) -> None:
        row = self.rows[new] = self.rows.pop(old)
        self.owners[row] = new

    def remove(self, document: Document, terms: Sequence[str]) -> None:
        row = self.rows.pop(document)
        del self.owners[row]
        shrink(self.rows)
        shrink(self.owners)
        different = set(terms)
        for term in different:
            posting = self._postings[term]
            found = posting.find(row)
            assert found is not None
            block, place = found
            entries = posting[block]
            if len(entries) > 1:
                posting[block] = entries[:place] + entries[place + 1 :]  # `del` would never free an array's memory.
                continue
            del posting[block]
            self.memory_bytes -= _BLOCK_BYTES
            if not posting:
                del self._postings[term]
                shrink(self._postings)
                self._sorted.discard(term)
                self.memory_bytes -= _POSTING_BYTES + len(term)
        self.memory_bytes -= _TEXT_BYTES + 8 * (len(terms) + len(different))


class Vocabulary:
    """The terms of all text fields. It keeps the stem of a word as long as a document has that word."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        """For each word and stem, the number of documents that have it in any text field."""
        self._stems: dict[str, Stems] = {}

    @property
    def memory_bytes(self) -> int:
        return ENTRY_BYTES * len(self.counts) + sum([stems.memory_bytes for stems in self._stems.values()])

    def stems(self, language: str) -> Stems:
        if language not in self._stems:
            self._stems[language] = Stems(language)
        return self._stems[language]

    def replace(self, old: set[str], new: set[str]) -> None:
        """Count a document with the terms ``new`` in place of one with the terms ``old``."""
        counts = self.counts
        counts.update(new - old if old else new)
        for term in old - new:
            if count := counts[term] - 1:
                counts[term] = count
                continue
            counts.pop(term)
            shrink(counts)
            for stems in self._stems.values():
                stems.forget(term)
                shrink(stems)
