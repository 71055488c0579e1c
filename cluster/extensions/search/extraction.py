"""Takes the values of a schema out of a hash or a JSON document.

A value that does not fit the type of its field keeps the whole document out of the index, as in Redis.

Spec: Redis's documentation, "Indexing JSON documents" and FT.CREATE.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from cluster.base.errors import CommandError
from cluster.extensions.documents.paths import compile_path
from cluster.extensions.search.expressions import MissingProperty, compile_expression
from cluster.extensions.search.reading import MISSING, hash_fields, json_root, matches
from cluster.extensions.search.schema import LANGUAGES, Definition, Field, FieldType, Values
from cluster.extensions.search.values import Value
from cluster.store.keyspace.database import Database
from cluster.store.sessions.arguments import read_double

_SHOWN_BYTES: Final = 100


class Document(NamedTuple):
    """The contents of a key that an index needs."""

    values: Values
    score: float
    language: str


def _number(text: bytes) -> float:
    number = read_double(text)
    if number is None:
        raise CommandError(b"Invalid numeric value: '%b'" % text[:_SHOWN_BYTES])
    return number


def _geo_point(text: bytes) -> tuple[float, float]:
    parts = text.replace(b",", b" ").split(None, 2)
    longitude, latitude = map(read_double, parts) if len(parts) == 2 else (None, None)
    if longitude is None or latitude is None:
        raise CommandError(b"Invalid geo string")
    return longitude, latitude


_FROM_HASH: Final[dict[FieldType, Callable[[bytes], object]]] = {
    FieldType.TEXT: bytes,
    FieldType.TAG: bytes,
    FieldType.NUMERIC: _number,
    FieldType.GEO: _geo_point,
    FieldType.VECTOR: bytes,
}


def _vector(elements: list[Any]) -> list[Any]:
    if not {int, float}.issuperset(map(type, elements)):
        raise CommandError(b"Invalid vector element: it is not a number")
    return elements


_FROM_JSON: Final[dict[tuple[FieldType, type], Callable[[Any], object]]] = {
    (FieldType.TEXT, str): str.encode,
    (FieldType.TAG, str): str.encode,
    (FieldType.TAG, bool): lambda value: b"true" if value else b"false",
    (FieldType.NUMERIC, int): float,
    (FieldType.NUMERIC, float): float,
    (FieldType.GEO, str): lambda text: _geo_point(text.encode()),
    (FieldType.VECTOR, list): _vector,
}
_WRONG_TYPE: Final[dict[type, bytes]] = {
    str: b"String type can represent only TEXT, TAG, GEO or GEOMETRY field",
    int: b"Numeric type can represent only NUMERIC field",
    float: b"Numeric type can represent only NUMERIC field",
    bool: b"Boolean type can be represent only TAG field",
    list: b"Array type cannot represent a single value",
    dict: b"Object type can represent only GEOMETRY field",
}


def _json_values(field: Field, found: list[Any]) -> list[Any]:
    """Convert the matches of a path. One array stands for its elements, and null for nothing."""
    if len(found) == 1 and type(found[0]) is list and field.kind is not FieldType.VECTOR:
        found = found[0]
    values = []
    for item in found:
        if item is not None:
            convert = _FROM_JSON.get((field.kind, type(item)))
            if convert is None:
                raise CommandError(b"Invalid JSON type: " + _WRONG_TYPE[type(item)])
            values.append(convert(item))
    return values


class Extractor:
    """Extracts documents from keys according to one index definition."""

    def __init__(self, definition: Definition) -> None:
        """Raises CommandError if a path or the filter is malformed."""
        self._definition = definition
        self._filter = None if definition.filter is None else compile_expression(definition.filter)
        self._score_field, self._language_field = definition.score_field, definition.language_field
        if not definition.is_json:
            self._score_field = self._score_field or b"__score"
            self._language_field = self._language_field or b"__language"
        paths = (self._score_field, self._language_field, *(field.path for field in definition.fields))
        self._paths = [path for path in paths if path is not None]
        """All that is read of a hash. So a write costs nothing for its other fields."""
        if definition.is_json:
            for path in self._paths:
                compile_path(path)
        elif self._filter is not None:
            self._paths += self._filter.names

    def read(self, database: Database, key: bytes) -> Document | None:
        """Return the document at a key; None if the index is not for it. Raises CommandError for a wrong value."""
        definition = self._definition
        content: Any = json_root(database, key) if definition.is_json else hash_fields(database, key, self._paths)
        if content is (MISSING if definition.is_json else None) or not self._passes_filter(key, content):
            return None
        values: Values = {}
        for field in definition.fields:
            if definition.is_json:
                if found := matches(content, field.path):
                    values[field.name] = _json_values(field, found)
            elif field.path in content:
                values[field.name] = [_FROM_HASH[field.kind](content[field.path])]
        return Document(values, self._score(content), self._language(content))

    def accepts(self, database: Database, key: bytes) -> bool:
        """Return whether the index is for a key, and the values have the types and sizes of their fields."""
        try:
            document = self.read(database, key)
        except CommandError:
            return False
        return document is not None and all(
            len(value) == (field.vector.dimensions if self._definition.is_json else field.vector.size_bytes)
            for field in self._definition.fields
            if field.vector is not None
            for value in document.values.get(field.name, ())
        )

    def filters_by(self, names: set[bytes]) -> bool:
        """Return whether the filter reads one of these names."""
        return self._filter is not None and not names.isdisjoint(self._filter.names)

    def _first(self, content: Any, path: bytes | None) -> Value:
        """Return the first text or number at a path, or None."""
        if path is None:
            return None
        if not self._definition.is_json:
            text: bytes | None = content.get(path)
            return text
        for item in matches(content, path)[:1]:
            if isinstance(item, str):
                return item.encode()
            if isinstance(item, (int, float)):
                return float(item)
        return None

    def _passes_filter(self, key: bytes, content: Any) -> bool:
        if self._filter is None:
            return True
        row: dict[bytes, Value] = {b"__key": key}
        for name in self._filter.names:
            field = self._definition.by_name.get(name)
            value = None if name in row else self._first(content, name if field is None else field.path)
            if value is not None:
                is_number = field is not None and field.kind is FieldType.NUMERIC
                row[name] = _number(value) if is_number and isinstance(value, bytes) else value
        try:
            return bool(self._filter.evaluate(row))
        except MissingProperty:
            return False

    def _score(self, content: Any) -> float:
        value = self._first(content, self._score_field)
        score = read_double(value) if isinstance(value, bytes) else value
        return score if isinstance(score, float) and 0 <= score < float("inf") else self._definition.score

    def _language(self, content: Any) -> str:
        value = self._first(content, self._language_field)
        language = value.lower().decode("latin-1") if isinstance(value, bytes) else ""
        return language if language in LANGUAGES else self._definition.language
