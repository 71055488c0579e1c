"""An index: the documents of one definition, and a structure for each field. It knows nothing of the server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from cluster.errors import CommandError
from cluster.search.hits import Hits
from cluster.search.query import Query
from cluster.search.schema import Definition, Field, Kind
from cluster.search.structures import Document, Numbers, Terms, geohash_of
from cluster.search.words import Stems, entries_of, is_word, tags_of

INDEXED_BYTES_MAX: Final = 4 << 20
_VALUE_BYTES: Final = 32
_INDEX_BYTES: Final = 1000
_DOCUMENT_BYTES: Final = 240
_ENTRY_BYTES: Final = 40


def _structure_for(field: Field) -> Any:
    if field.vector is not None:
        from cluster.search.vectors import Vectors  # noqa: PLC0415  (numpy is large.)

        return Vectors(field.vector)
    return Numbers() if field.kind in (Kind.NUMERIC, Kind.GEO) else Terms(is_text=field.kind is Kind.TEXT)


class Index:
    """The searchable form of the keys that a definition covers."""

    def __init__(self, definition: Definition) -> None:
        self.definition = definition
        fields = definition.fields
        self.documents: dict[bytes, Document] = {}
        """By key, in the order of their numbers."""
        self.places = {field.name: place for place, field in enumerate(fields)}
        self.text_places = [place for place, field in enumerate(fields) if field.kind is Kind.TEXT]
        self.structures = [_structure_for(field) for field in fields]
        """For each field, its ``Terms``, ``Numbers`` or ``Vectors``."""
        self.missing: dict[bytes, dict[Document, None]] = {field.name: {} for field in fields if field.indexes_missing}
        self.term_documents: Counter[str] = Counter()
        """For each word and stem, the number of documents that have it in any text field."""
        self.scores: Counter[float] = Counter()
        """For each score of a document, the number of documents that have it."""
        self.total_length = 0.0
        self.record_count = 0
        self.last_id = 0
        self.memory_bytes = _INDEX_BYTES * len(fields)

    def extend(self, definition: Definition) -> None:
        """Add the new fields of FT.ALTER. They are empty for a key until its next ``put``."""
        added = definition.fields[len(self.structures) :]
        self.structures += [_structure_for(field) for field in added]
        self.definition = definition
        self.places = {field.name: place for place, field in enumerate(definition.fields)}
        self.text_places = [place for place, field in enumerate(definition.fields) if field.kind is Kind.TEXT]
        self.missing |= {field.name: {} for field in added if field.indexes_missing}
        self.memory_bytes += (_INDEX_BYTES + 8 * len(self)) * len(added)
        for document in self.documents.values():
            document.values += ((),) * len(added)

    def __len__(self) -> int:
        return len(self.documents)

    def __contains__(self, key: bytes) -> bool:
        return key in self.documents

    def keys(self) -> Iterable[bytes]:
        return self.documents.keys()

    @property
    def term_count(self) -> int:
        return len(self.term_documents)

    def find(
        self, query: Query, admits: Callable[[bytes], bool] | None = None, check_time: Callable[[], None] = lambda: None
    ) -> Hits:
        """Return the documents that match, as far as ``admits`` accepts their keys. Raises CommandError."""
        return Hits(self, query, admits, check_time)

    def put(
        self, key: bytes, values: Mapping[bytes, Sequence[Any]], score: float = 1.0, language: str | None = None
    ) -> None:
        """Index a key anew. If a value does not fit its field, remove the key and raise CommandError."""
        self.remove(key)
        fields = self.definition.fields
        if sum(_size_of(field, values.get(field.name, ())) for field in fields) > INDEXED_BYTES_MAX:
            raise CommandError(b"The indexed values of a document are limited to %d bytes" % INDEXED_BYTES_MAX)
        stems = Stems(language or self.definition.language)
        prepared = [self._prepared(place, values.get(field.name, ()), stems) for place, field in enumerate(fields)]
        self.last_id += 1
        document = self.documents[key] = Document(key, self.last_id, score)
        for place, structure in enumerate(self.structures):
            if prepared[place]:
                self.memory_bytes -= structure.memory_bytes
                prepared[place] = structure.add(document, prepared[place])
                self.memory_bytes += structure.memory_bytes
        document.values = tuple(value or () for value in prepared)
        for name, documents in self.missing.items():
            if name not in values:
                documents[document] = None
                self.memory_bytes += _ENTRY_BYTES
        for place in self.text_places:
            document.length += fields[place].weight * sum(map(is_word, prepared[place]))
        self._count(document, 1)

    def remove(self, key: bytes) -> bool:
        """Remove a key, and return whether the index had it."""
        document = self.documents.pop(key, None)
        if document is None:
            return False
        for structure, value in zip(self.structures, document.values, strict=True):
            if value:
                self.memory_bytes -= structure.memory_bytes
                structure.remove(document, value)
                self.memory_bytes += structure.memory_bytes
        for documents in self.missing.values():
            if document in documents:
                del documents[document]
                self.memory_bytes -= _ENTRY_BYTES
        self._count(document, -1)
        return True

    def _prepared(self, place: int, values: Sequence[Any], stems: Stems) -> Sequence[Any]:
        """Return the values of a field as its structure takes them."""
        field = self.definition.fields[place]
        if not values or not field.is_indexed:
            return ()
        if field.kind is Kind.TEXT:
            return entries_of(values, field, self.definition.stopwords, stems)
        if field.kind is Kind.TAG:
            return tags_of(values, field)
        if field.kind is Kind.GEO:
            return [geohash_of(*value) for value in values]
        return values if field.kind is Kind.NUMERIC else list(map(self.structures[place].converted, values))

    def _count(self, document: Document, sign: int) -> None:
        """Add a document to the sums, or subtract it."""
        terms = {term for place in self.text_places for term in document.values[place]}
        self.memory_bytes -= _ENTRY_BYTES * (len(self.term_documents) + len(self.scores))
        _change(self.term_documents, terms, sign)
        _change(self.scores, (document.score,), sign)
        self.memory_bytes += _ENTRY_BYTES * (len(self.term_documents) + len(self.scores))
        self.memory_bytes += sign * (_DOCUMENT_BYTES + len(document.key) + 8 * len(document.values))
        self.total_length += sign * document.length
        self.record_count += sign * sum(len(set(value)) for value in document.values)


def _size_of(field: Field, values: Sequence[Any]) -> int:
    """Measure the work of indexing a field in bytes of text. Each tag, number, place or vector adds a fixed amount."""
    if not field.is_indexed:
        return 0
    texts = values if field.kind in (Kind.TEXT, Kind.TAG) else ()
    count = len(values) + (sum(text.count(field.separator) for text in texts) if field.separator else 0)
    return _VALUE_BYTES * count + sum(map(len, texts))


def _change(counts: Counter[Any], names: Iterable[Any], sign: int) -> None:
    for name in names:
        if count := counts.get(name, 0) + sign:
            counts[name] = count
        else:
            counts.pop(name)
