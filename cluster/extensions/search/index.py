"""An index: the documents of one definition, and a structure for each field. It knows nothing of the server.

A field id is the field's position in the schema.
"""

from __future__ import annotations

import marshal
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import takewhile, zip_longest
from operator import attrgetter
from typing import Any, Final
from weakref import WeakSet

from xxhash import xxh3_128_digest

from cluster.base.errors import CommandError
from cluster.base.settings import decode_text, encode_text
from cluster.extensions.search.hits import Hits
from cluster.extensions.search.numpy_import import ranks_with_numpy
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.query import Query
from cluster.extensions.search.schema import Definition, Field, FieldType
from cluster.extensions.search.structures import (
    ENTRY_BYTES,
    TUPLE_BYTES,
    Document,
    DocumentSet,
    Numbers,
    Tags,
    add_count,
    discard,
    geohash_of,
)
from cluster.extensions.search.texts import Text, Texts, Vocabulary
from cluster.extensions.search.words import entries_of, tags_of, word_count
from cluster.store.keyspace.block_dict import BlockDict, GrowingDict, with_room

LARGE_DOCUMENTS: Final = 1000
"""From this size on, an index ranks with numpy. A smaller one saves the import."""
_VALUE_BYTES: Final = 32
_INDEX_BYTES: Final = 1000
_DOCUMENT_BYTES: Final = 350
_DIGEST_BYTES: Final = 16
_NO_DIGEST: Final = bytes(_DIGEST_BYTES)
_NO_DOCUMENT: Final = Document(b"", 0, 0.0)
"""It has no values. It stands for the state before a key's first ``put``, and after its removal."""


def _structure_for(field: Field, vocabulary: Vocabulary, language: str) -> Any:
    if field.vector is not None:
        from cluster.extensions.search.vectors import Vectors  # noqa: PLC0415  (numpy is large.)

        return Vectors(field.vector)
    if field.kind is FieldType.TEXT:
        return Texts(vocabulary, language if field.is_stemmed else None)
    return Tags() if field.kind is FieldType.TAG else Numbers()


class Index:
    """The searchable form of the keys that a definition covers."""

    def __init__(self, definition: Definition) -> None:
        self.documents: GrowingDict[bytes, Document] = {}
        """By key."""
        self.by_number = DocumentSet({})
        self.field_ids: dict[bytes, int] = {}
        self.text_field_ids: list[int] = []
        self.structures: list[Any] = []
        """For each field, its ``Texts``, ``Tags``, ``Numbers`` or ``Vectors``."""
        self.missing: dict[bytes, DocumentSet] = {}
        self.vocabulary = Vocabulary()
        self.scores: BlockDict[str, int] = BlockDict({})
        """For each score, the number of documents that have it. Its key is text, whose hash is random."""
        self.total_length = 0.0
        self.last_id = 0
        self.version = 0
        """Grows with each change of a document."""
        self.sharing_hits: WeakSet[Hits] = WeakSet()
        """The hits whose documents are a part of the index. They copy that part before the next change."""
        self._sort_positions: dict[int, int] = {}
        """For the id of a SORTABLE field, its position in ``Document.sort_values``."""
        self._own_bytes = 0
        self.extend(definition)

    def extend(self, definition: Definition) -> None:
        """Add the fields that a longer definition has at its end. The next ``put`` of a key fills them."""
        self.definition = definition
        for field in definition.fields[len(self.structures) :]:
            field_id = self.field_ids[field.name] = len(self.structures)
            self.structures.append(_structure_for(field, self.vocabulary, definition.language))
            self._own_bytes += _INDEX_BYTES
            if field.kind is FieldType.TEXT:
                self.text_field_ids.append(field_id)
            if field.indexes_missing:
                self.missing[field.name] = DocumentSet({})
            if field.is_sortable and field.kind is not FieldType.GEO:
                self._sort_positions[field_id] = len(self._sort_positions)

    def __len__(self) -> int:
        return len(self.documents)

    def __contains__(self, key: bytes) -> bool:
        return key in self.documents

    def keys(self) -> Iterable[bytes]:
        return map(attrgetter("key"), self.by_number)

    @property
    def record_count(self) -> int:
        return sum(structure.record_count for structure in self.structures)

    @property
    def memory_bytes(self) -> int:
        return self._own_bytes + ENTRY_BYTES * len(self.scores) + self.vocabulary.memory_bytes

    @property
    def is_large(self) -> bool:
        return len(self.documents) >= LARGE_DOCUMENTS

    # Reading ------------------------------------------------------------------------------------------------

    def search(
        self,
        query: Query,
        admits: Callable[[bytes], bool] | None = None,
        check_time: Callable[[], object] = lambda: None,
    ) -> Work[Hits]:
        """Return the documents that match, as far as ``admits`` accepts their keys. Raises CommandError."""
        hits = Hits(self, query, admits, check_time)
        yield from hits.match()
        return hits

    def newer_than(self, number: int) -> list[Document]:
        return list(takewhile(lambda document: document.number > number, reversed(self.by_number)))[::-1]

    def sort_value(self, document: Document, field_id: int) -> bytes | float | None:
        """Return the first value of a SORTABLE text, tag or number, or else None."""
        position = self._sort_positions.get(field_id)
        return document.sort_values[position] if position is not None and position < len(document.sort_values) else None

    # Writing ------------------------------------------------------------------------------------------------

    def put(
        self, key: bytes, values: Mapping[bytes, Sequence[Any]], score: float = 1.0, language: str | None = None
    ) -> None:
        """Index the fields of a key that have changed. If a value does not fit, remove the key and raise CommandError.

        After any change, the key has a new document, which is the last one in the order of indexing.
        """
        fields, language = self.definition.fields, language or self.definition.language
        old = self.documents.get(key) or _NO_DOCUMENT
        digests = [_digest(field, values.get(field.name), language) for field in fields]
        known = old.digests.ljust(_DIGEST_BYTES * len(fields), b"\0")
        changed = [
            field_id
            for field_id, digest in enumerate(digests)
            if not known.startswith(digest, _DIGEST_BYTES * field_id)
        ]
        if not changed and score == old.score and old is not _NO_DOCUMENT:
            return
        try:
            prepared = self._prepared(changed, values, language)
        except CommandError:
            self.remove(key)
            raise
        self.last_id += 1
        new = Document(key if old is _NO_DOCUMENT else old.key, self.last_id, score)
        new.digests = b"".join(digests)
        for field_id in self._sort_positions:
            new.sort_values += (
                self._sortable(fields[field_id], values) if field_id in prepared else self.sort_value(old, field_id),
            )
        self._replace(old, new, prepared)
        for name, documents in self.missing.items():
            if name not in values:
                documents.add(new)
                self._own_bytes += ENTRY_BYTES
        if self.text_field_ids and len(self.documents) == LARGE_DOCUMENTS:
            ranks_with_numpy()  # Begin its import before a query needs it.

    def remove(self, key: bytes) -> None:
        if (old := self.documents.get(key)) is not None:
            self._replace(old, _NO_DOCUMENT, dict.fromkeys(range(len(self.structures)), ()))
            discard(self.documents, key)

    def _prepared(
        self, field_ids: list[int], values: Mapping[bytes, Sequence[Any]], language: str
    ) -> dict[int, Sequence[Any]]:
        """Return the values of some fields as their structures take them. Raises CommandError."""
        fields = self.definition.fields
        prepared: dict[int, Sequence[Any]] = {}
        for field_id in field_ids:
            field = fields[field_id]
            if not (found := values.get(field.name)) or not field.is_indexed:
                prepared[field_id] = ()
            elif field.kind is FieldType.TEXT:
                words = entries_of(found, field, self.definition.stopwords)
                prepared[field_id] = Text(words, language) if words else ()
            elif field.kind is FieldType.TAG:
                prepared[field_id] = tags_of(found, field)
            elif field.kind is FieldType.GEO:
                prepared[field_id] = [geohash_of(*value) for value in found]
            else:
                prepared[field_id] = list(map(self.structures[field_id].converted, found)) if field.vector else found
        return prepared

    def _sortable(self, field: Field, values: Mapping[bytes, Sequence[Any]]) -> bytes | float | None:
        """Return the value by which a field sorts. Redis keeps the text of a hash in lower case."""
        value: bytes | float | None = next(iter(values.get(field.name, ())), None)
        keeps_case = self.definition.is_json or field.is_unnormalized or field.is_case_sensitive
        return encode_text(decode_text(value).lower()) if isinstance(value, bytes) and not keeps_case else value

    def _replace(self, old: Document, new: Document, prepared: Mapping[int, Sequence[Any]]) -> None:
        """Put one document in the place of another. The new one inherits the fields that are not prepared."""
        while self.sharing_hits:
            self.sharing_hits.pop().copy_documents()
        self.version += 1
        values = []
        structure: Any
        value: Any
        for field_id, (structure, value) in enumerate(zip_longest(self.structures, old.values, fillvalue=())):
            self._own_bytes -= structure.memory_bytes
            if field_id in prepared:
                if value:
                    structure.remove(old, value)
                value = structure.add(new, prepared[field_id]) if prepared[field_id] else ()
            elif value:
                structure.move(old, new, value)
            self._own_bytes += structure.memory_bytes
            values.append(value)
        if new is not _NO_DOCUMENT:
            new.values, new.length = tuple(values), old.length
        if not prepared.keys().isdisjoint(self.text_field_ids):
            self._count_texts(old, new)
        if old is not _NO_DOCUMENT:
            self._leave(old)
        if new is not _NO_DOCUMENT:
            self.documents = with_room(self.documents)
            self.documents[new.key] = new
            self.by_number.add(new)
            self._count(new, 1)

    def _count_texts(self, old: Document, new: Document) -> None:
        field_ids = self.text_field_ids
        if len(field_ids) > 1:
            self.vocabulary.replace(
                [old.value(field_id) for field_id in field_ids], [new.value(field_id) for field_id in field_ids]
            )
        new.length = 0.0
        for field_id in field_ids if new.values else ():
            if isinstance(text := new.values[field_id], str):
                new.length += self.definition.fields[field_id].weight * word_count(text)

    def _leave(self, document: Document) -> None:
        document.is_current = False
        self.by_number.remove(document)
        for documents in self.missing.values():
            if document in documents:
                documents.remove(document)
                self._own_bytes -= ENTRY_BYTES
        self._count(document, -1)

    def _count(self, document: Document, sign: int) -> None:
        """Add a document to the sums, or subtract it."""
        add_count(self.scores, document.score.hex(), sign)
        size_bytes = _DOCUMENT_BYTES + len(document.key) + 8 * len(document.values) + len(document.digests)
        if document.sort_values:
            size_bytes += TUPLE_BYTES + 8 * len(document.sort_values)
            size_bytes += sum([_VALUE_BYTES + len(each) for each in document.sort_values if isinstance(each, bytes)])
        self._own_bytes += sign * size_bytes
        self.total_length += sign * document.length


def _digest(field: Field, values: Sequence[Any] | None, language: str) -> bytes:
    """Return a digest of everything that an index takes from a field."""
    if not (field.is_indexed or field.is_sortable) or (values is None and not field.indexes_missing):
        return _NO_DIGEST
    content: Any = values, field.kind is FieldType.TEXT and field.is_stemmed and language
    # Version 2 writes equal values alike. Later ones also note which objects are shared.
    return xxh3_128_digest(marshal.dumps(content, 2))
