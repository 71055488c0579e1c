"""Takes the properties that RETURN, LOAD and SORTBY name out of a hash or a JSON document.

The index has the values of SORTABLE fields, so sorting and grouping by those read no key.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final, cast

import attrs

from cluster.extensions.documents.text import dump
from cluster.extensions.documents.value import JsonValue
from cluster.extensions.search.parts import ROW_BYTES, Budget
from cluster.extensions.search.reading import MISSING, hash_fields, json_root, matches
from cluster.extensions.search.schema import Definition, FieldType
from cluster.extensions.search.values import VALUE_BYTES, Row, Value, number_or_none, size_of

if TYPE_CHECKING:
    from cluster.extensions.search.index import Index
    from cluster.store.keyspace.database import Database

KEY: Final = b"__key"
SHOWN: Final = b"\0"
"""From dialect 3 on, steps compute with the first match of a path, and the reply shows all matches.
A row has that text under the property's name with this prefix."""


@attrs.frozen
class Source:
    """The origin of a property."""

    name: bytes
    path: bytes
    """The field of a hash, a JSONPath, or KEY."""
    is_number: bool = False
    field_id: int | None = None
    """The position of the field in the schema, if the value comes from the index."""


def source_of(definition: Definition, word: bytes, name: bytes | None = None, *, as_sorted: bool = False) -> Source:
    """Return the source for a field of the schema, or else for a path."""
    field = definition.by_name.get(word)
    if field is None:
        return Source(name or word, word)
    is_stored = as_sorted and field.is_sortable and field.kind in (FieldType.TEXT, FieldType.TAG, FieldType.NUMERIC)
    field_id = list(definition.by_name).index(word) if is_stored else None
    return Source(name or word, field.path, field.kind is FieldType.NUMERIC, field_id)


@attrs.define
class Loader:
    """The reader of documents for one request."""

    index: Index
    database: Database
    is_json: bool
    shows_all_matches: bool
    budget: Budget

    def everything(self, key: bytes) -> Row:
        """Return all fields of a hash, or a JSON document as the property ``$``."""
        texts: dict[bytes, bytes] = {}
        if not self.is_json:
            texts = hash_fields(self.database, key) or texts
        elif isinstance(value := self.database.peek(key), JsonValue):
            texts[b"$"] = b"[%b]" % value.text if self.shows_all_matches else value.text
        self.budget.used_bytes += ROW_BYTES + sum([VALUE_BYTES + len(name) + len(text) for name, text in texts.items()])
        return cast(Row, texts)  # The visit of this key checks the budget.

    def stored(self, key: bytes, field_id: int) -> Value:
        """Return the value of a SORTABLE field from the index, or None."""
        value: Value = self.index.sort_value(self.index.documents[key], field_id)
        return value

    def load(self, key: bytes, sources: Iterable[Source], *, as_text: bool = False) -> Row:
        """Return the properties that the document has. ``as_text`` gives numbers as they are stored."""
        row: Row = {}
        document: Any = None
        for source in sources:
            if source.path == KEY:
                row[source.name] = key
            elif source.field_id is not None and not as_text:
                if (value := self.stored(key, source.field_id)) is not None:
                    row[source.name] = value
            elif not self.is_json:
                document = hash_fields(self.database, key) or {} if document is None else document
                if (text := document.get(source.path)) is not None:
                    row[source.name] = text if as_text else _of_hash(text, source)
            elif source.path.startswith(b"$"):
                document = json_root(self.database, key) if document is None else document
                if document is not MISSING and (found := matches(document, source.path)):
                    row[source.name] = _of_json(found[0], as_text)
                    if self.shows_all_matches:
                        row[source.name if as_text else SHOWN + source.name] = dump(found)
            self.budget.spend(size_of(row.get(SHOWN + source.name) or row.get(source.name)) + len(source.name))
        return row


def _of_hash(text: bytes, source: Source) -> Value:
    return number if source.is_number and (number := number_or_none(text)) is not None else text


def _of_json(value: object, as_text: bool) -> Value:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, int | float):  # Booleans become 1 and 0.
        text = b"%d" % value if isinstance(value, int) else dump(value).removesuffix(b".0")
        return text if as_text else float(text)
    return None if value is None else dump(value)
