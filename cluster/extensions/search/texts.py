"""The inverted index of a text field, and the counts of the terms in all text fields of an index.

Each text gets a row: a number that is larger than all earlier ones. A term is a word or a stem. Its posting lists the
rows that have it, with their frequencies, 8 bytes for each. A text leaves its postings at once, so nothing waits for a
compaction. No row is used twice, and the 41 bits of a row last for 2 * 10**12 writes.

Adding a text uses `map` where a loop would be plainer, because a line of Python for each word doubles its cost.
"""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, compress, repeat
from operator import attrgetter, is_, itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cluster.extensions.search.serial_dict import SerialDict
from cluster.extensions.search.structures import ENTRY_BYTES, Document, Documents, SortedTerms, add_count, discard
from cluster.extensions.search.words import cached_stem_entry, is_word, packed_text, stem_entry, unpacked_text
from cluster.store.keyspace.block_dict import BlockDict, GrowingDict, with_room

if TYPE_CHECKING:
    _Block = array[int]
else:
    _Block = array  # It takes a parameter only from Python 3.12 on.

FREQUENCY_BITS: Final = 22
"""An entry of a posting is its row, shifted by these bits, plus its frequency, which saturates."""
FREQUENCY_MAX: Final = (1 << FREQUENCY_BITS) - 1
BLOCK_ENTRIES: Final = 1024
"""A removal changes one block, however long the posting is."""
_TEXT_BYTES: Final = 32 + 2 * ENTRY_BYTES
_POSTING_BYTES: Final = 265
_STRING_BYTES: Final = 56
_BLOCK_BYTES: Final = 96
_FIRST: Final = itemgetter(0)
_STEM: Final = attrgetter("stem")


class Text(NamedTuple):
    """The value of a text field, as its structure takes it."""

    words: list[str]
    """With gaps, but without stems."""
    language: str


class _Posting(_Block):
    """The sorted entries of a term. The array has the latest ones, and ``blocks`` has the earlier ones."""

    __slots__ = ("blocks", "in_blocks", "stem")
    stem: str | None
    """The entry that follows the word in the language of the index."""
    blocks: tuple[_Block, ...]
    in_blocks: int
    """The number of entries in ``blocks``."""

    @property
    def size(self) -> int:
        return self.in_blocks + len(self)

    def bytes_with(self, term: str) -> int:
        """Return the memory of the posting and its term, without the entries."""
        return _POSTING_BYTES + len(term) + (_STRING_BYTES + len(self.stem) if self.stem else 0)

    def find(self, row: int) -> tuple[_Block, int] | None:
        """Return the array that contains a row, and the position in that array."""
        low = row << FREQUENCY_BITS
        high = low + FREQUENCY_MAX
        block: _Block = self
        if self.blocks and not (self and self[0] <= high):
            block = self.blocks[bisect_right(self.blocks, high, key=_FIRST) - 1]
        position = bisect_left(block, low)
        return (block, position) if position < len(block) and block[position] <= high else None


class _Owners:
    """The documents of a posting, in the order of their rows."""

    __slots__ = ("_posting", "_texts")

    def __init__(self, texts: Texts, posting: _Posting) -> None:
        self._texts, self._posting = texts, posting

    def __len__(self) -> int:
        return self._posting.size

    def __iter__(self) -> Iterator[Document]:
        owners, ends, posting = self._texts.owners.blocks, self._texts.owners.ends, self._posting
        entries = chain(*posting.blocks, posting)
        return iter([owners[bisect_right(ends, row := entry >> FREQUENCY_BITS)][row] for entry in entries])

    def __contains__(self, document: Any) -> bool:
        rows = self._texts.rows
        return self._posting.find(rows.blocks[bisect_right(rows.ends, document.number)].get(document, 0)) is not None


class Texts(SortedTerms):
    """The structure of a text field. A document keeps its words, stems and gaps as a packed text."""

    def __init__(self, vocabulary: Vocabulary, language: str | None) -> None:
        """``language`` is that of the index, or None for a field without stems."""
        super().__init__()
        self._field_counts = vocabulary.field_counts
        self._language = language
        self._postings: GrowingDict[str, _Posting] = {}
        self.owners: SerialDict[int, Document] = SerialDict({})
        """By row."""
        self.rows: SerialDict[Document, int] = SerialDict({})
        """By document. No text has the row 0."""
        self._last_row = 0
        vocabulary.fields.append(self)

    def count(self, term: str) -> int:
        posting = self._postings.get(term)
        return 0 if posting is None else posting.size

    def documents_with(self, term: str) -> Documents:
        """Return the documents with a term, which are not in the order of their numbers."""
        posting = self._postings.get(term)
        return () if posting is None else _Owners(self, posting)

    def frequency(self, term: str, document: Document) -> int:
        """Return how often a current document has a term."""
        posting = self._postings.get(term)
        found = None if posting is None else posting.find(self.rows.block_of(document.number).get(document, 0))
        return 0 if found is None else found[0][found[1]] & FREQUENCY_MAX

    def rows_of(self, documents: Iterable[Document]) -> list[int]:
        rows, ends = self.rows.blocks, self.rows.ends
        return [rows[bisect_right(ends, document.number)].get(document, 0) for document in documents]

    def packed(self, term: str) -> bytes:
        """Return the entries of a term, as integers of 64 bits."""
        posting = self._postings.get(term)
        return b"" if posting is None else b"".join((*posting.blocks, posting))

    def add(self, document: Document, text: Text) -> str:
        row = self._last_row = self._last_row + 1
        self.owners.append(row, row, document)
        self.rows.append(document.number, document, row)
        terms, frequencies = text.words, Counter(text.words)
        postings = self._postings_of(frequencies)
        if self._language in (None, text.language):
            stems = list(map(_STEM, postings))
        else:
            stems = [cached_stem_entry(word, text.language) for word in frequencies]
        if any(stems):
            stem_of = dict(zip(frequencies, stems, strict=True))
            terms = [term for word in terms for term in (word, stem_of[word]) if term is not None]
            frequencies = Counter(terms)
            postings = self._postings_of(frequencies)
        counts: Iterable[int] = frequencies.values()
        if len(terms) > FREQUENCY_MAX:
            counts = map(min, counts, repeat(FREQUENCY_MAX))
        list(map(array.append, postings, map((row << FREQUENCY_BITS).__add__, counts)))
        if max(map(len, postings)) >= BLOCK_ENTRIES:
            for posting in postings:
                if len(posting) >= BLOCK_ENTRIES:
                    posting.blocks += (posting[:],)
                    posting.in_blocks += len(posting)
                    del posting[:]
                    self.memory_bytes += _BLOCK_BYTES
        packed = packed_text(terms)
        self.record_count += len(postings)
        self.memory_bytes += _TEXT_BYTES + sys.getsizeof(packed) + 8 * len(postings)
        return packed

    def _postings_of(self, terms: Collection[str]) -> list[_Posting]:
        """Return the posting of each of these different terms. Some may be new."""
        postings: list[Any] = list(map(self._postings.get, terms))
        for position, term in compress(enumerate(terms), map(is_, postings, repeat(None))):
            postings[position] = self._new_posting(term)
        return postings

    def _new_posting(self, term: str) -> _Posting:
        self._postings = with_room(self._postings)
        posting = self._postings[term] = _Posting("q")
        posting.stem, posting.blocks, posting.in_blocks = None, (), 0
        if is_word(term):
            self._unsorted = with_room(self._unsorted)
            self._unsorted[term] = None
            if self._language is not None:
                posting.stem = stem_entry(term, self._language)
        add_count(self._field_counts, term, 1)
        self.memory_bytes += posting.bytes_with(term)
        return posting

    def move(self, old: Document, new: Document, packed: str) -> None:
        row = self.rows.pop(old.number, old)
        self.rows.append(new.number, new, row)
        self.owners.block_of(row)[row] = new

    def remove(self, document: Document, packed: str) -> None:
        row = self.rows.pop(document.number, document)
        self.owners.pop(row, row)
        different = set(unpacked_text(packed))
        for term in different:
            self._remove_row(term, row)
        self.record_count -= len(different)
        self.memory_bytes -= _TEXT_BYTES + sys.getsizeof(packed) + 8 * len(different)

    def _remove_row(self, term: str, row: int) -> None:
        posting = self._postings[term]
        found = posting.find(row)
        assert found is not None
        block, position = found
        del block[position]
        if not len(block) % 16:  # An array frees memory only if it loses 16 entries at once.
            rest = block[:]
            del block[:]
            block.extend(rest)
        if block is not posting:
            posting.in_blocks -= 1
            if not block:
                posting.blocks = tuple(filter(None, posting.blocks))
                self.memory_bytes -= _BLOCK_BYTES
        if not posting and not posting.blocks:
            discard(self._postings, term)
            self._sorted.discard(term)
            discard(self._unsorted, term)
            add_count(self._field_counts, term, -1)
            self.memory_bytes -= posting.bytes_with(term)


class Vocabulary:
    """The terms of all text fields."""

    def __init__(self) -> None:
        self.fields: list[Texts] = []
        self.field_counts: BlockDict[str, int] = BlockDict({})
        """For each word and stem, the number of fields that have it."""
        self._repeats: BlockDict[str, int] = BlockDict({})
        """For a term, how often a document has it in a further field."""

    @property
    def memory_bytes(self) -> int:
        return ENTRY_BYTES * (len(self.field_counts) + len(self._repeats))

    def count(self, term: str) -> int:
        """Return the number of documents that have a term in any text field."""
        count = -(self._repeats.get(term) or 0)
        for texts in self.fields:
            count += texts.count(term)
        return count

    def replace(self, old: Sequence[Sequence[str]], new: Sequence[Sequence[str]]) -> None:
        """Count a document with the text fields ``new`` in place of one with ``old``."""
        for term in _repeated(new):
            add_count(self._repeats, term, 1)
        for term in _repeated(old):
            add_count(self._repeats, term, -1)


def _repeated(fields: Sequence[Sequence[str]]) -> list[str]:
    """Return the terms that each field shares with the fields before it."""
    seen: set[str] = set()
    repeated: list[str] = []
    for terms in fields:
        if seen:
            repeated += seen.intersection(terms)
        seen.update(terms)
    return repeated
