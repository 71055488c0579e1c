"""The definition of an index, and the parser of FT.CREATE and FT.ALTER.

A definition keeps its FT.CREATE arguments (``words``). Files and other nodes get these, so there is one parser.
"""

from __future__ import annotations

import enum
import math
import sys
from collections.abc import Callable
from functools import cached_property
from typing import Any, Final

import attrs

from cluster.base.errors import CommandError
from cluster.extensions.search.letters import caseless_bytes

MAX_FIELDS: Final = 1024
MAX_DIMENSIONS: Final = 32768
MAX_DEFINITION_BYTES: Final = 1024 * 1024

DEFAULT_STOPWORDS: Final = frozenset(
    b"a is the an and are as at be but by for if in into it no not of on or such that their then there these they this"
    b" to was will with".split()
)
LANGUAGES: Final = frozenset(
    """arabic armenian basque catalan danish dutch english finnish french german greek hindi hungarian indonesian irish
    italian lithuanian nepali norwegian portuguese romanian russian serbian spanish swedish tamil turkish
    yiddish""".split()  # noqa: SIM905
)
"""Redis's languages without Chinese, which needs a dictionary."""
ELEMENT_BYTES: Final = {"FLOAT64": 8, "FLOAT32": 4, "FLOAT16": 2, "BFLOAT16": 2, "INT8": 1, "UINT8": 1}
HINTS: Final = (b"NOFREQS", b"NOFIELDS", b"NOOFFSETS", b"NOHL", b"MAXTEXTFIELDS")
"""The options by which Redis sizes its structures. All but the last take a feature from queries."""


class FieldType(enum.Enum):
    TEXT = b"TEXT"
    TAG = b"TAG"
    NUMERIC = b"NUMERIC"
    GEO = b"GEO"
    VECTOR = b"VECTOR"


Values = dict[bytes, list[Any]]
"""The values of a document by the names of its fields. A missing field has no entry. The lists hold:

TEXT     ``bytes``, as stored
TAG      ``bytes``, as stored: the index splits them at the separator
NUMERIC  ``float``, never NaN
GEO      ``(longitude, latitude)``
VECTOR   ``bytes`` from a hash, or a list of numbers from JSON: the index checks the size
"""


@attrs.frozen
class Vector:
    """The parameters of a vector field."""

    algorithm: str
    element_type: str
    """A key of ``ELEMENT_BYTES``."""
    dimensions: int
    metric: str
    """L2, IP or COSINE."""
    tuning: tuple[tuple[bytes, bytes], ...] = ()
    """The parameters of the approximate algorithms. FT.INFO shows them, and the search is exact."""

    @property
    def size_bytes(self) -> int:
        return self.dimensions * ELEMENT_BYTES[self.element_type]


@attrs.frozen
class Field:
    name: bytes
    """The name in queries and replies: the word after AS, or else the path."""
    path: bytes
    """The field of the hash, or a JSONPath."""
    kind: FieldType
    is_sortable: bool = False
    is_unnormalized: bool = False
    is_indexed: bool = True
    is_stemmed: bool = True
    is_case_sensitive: bool = False
    indexes_empty: bool = False
    indexes_missing: bool = False
    has_suffix_trie: bool = False
    weight: float = 1.0
    separator: bytes = b""
    """The byte between tags. Empty: a text is one tag, which is the default for JSON."""
    vector: Vector | None = None


@attrs.frozen
class Definition:
    """An index definition, from FT.CREATE and FT.ALTER."""

    name: bytes
    fields: tuple[Field, ...]
    words: tuple[bytes, ...] = ()
    """The arguments of FT.CREATE, from the name on, that make this definition."""
    is_json: bool = False
    prefixes: tuple[bytes, ...] = (b"",)
    filter: bytes | None = None
    language: str = "english"
    language_field: bytes | None = None
    score: float = 1.0
    score_field: bytes | None = None
    stopwords: frozenset[bytes] = DEFAULT_STOPWORDS
    """In lower case."""
    hints: frozenset[bytes] = frozenset()
    skips_initial_scan: bool = False

    @cached_property
    def by_name(self) -> dict[bytes, Field]:
        """The fields by their names in queries."""
        return {field.name: field for field in self.fields}


def error_about(text: bytes, *args: bytes) -> CommandError:
    """Return an error that quotes words of the request, shortened and on one line."""
    return CommandError(text % tuple(word[:128].replace(b"\r", b" ").replace(b"\n", b" ") for word in args))


class ArgumentReader:
    """The arguments that remain to be parsed."""

    def __init__(self, args: list[bytes]) -> None:
        self._rest = args[::-1]

    def __bool__(self) -> bool:
        return bool(self._rest)

    def peek(self) -> bytes:
        return self._rest[-1].upper() if self._rest else b""

    def take(self, option: bytes = b"") -> bytes:
        if not self._rest:
            raise error_about(b"Bad arguments for %b: Expected an argument, but none provided", option)
        return self._rest.pop()

    def accept(self, word: bytes) -> bool:
        """Take the next word if it is this one, in any case."""
        return self.peek() == word and bool(self._rest.pop())

    def integer(self, option: bytes) -> int:
        """Read a count. It saturates at the largest index, above which functions such as ``islice`` raise."""
        return min(int(_number(self.take(option), option, is_whole=True)), sys.maxsize)

    def counted(self, option: bytes) -> list[bytes]:
        return [self.take(option) for _ in range(self.integer(option))]


def _number(word: bytes, option: bytes, *, is_whole: bool = False) -> float:
    try:
        number = float(word)
    except ValueError:
        number = math.nan
    if not 0 <= number < math.inf or b"_" in word or (is_whole and not (word.isdigit() and len(word) <= 20)):
        raise error_about(b"Bad arguments for %b: Could not convert argument to expected type", option)
    return number


def _is_json(args: ArgumentReader) -> bool:
    kind = args.take(b"ON").upper()
    if kind not in (b"HASH", b"JSON"):
        raise CommandError(b"Invalid rule type")
    return kind == b"JSON"


def _language(args: ArgumentReader) -> str:
    word = args.take(b"LANGUAGE").lower()
    if word == b"chinese":
        raise CommandError(b"LANGUAGE chinese is not supported")
    if word.decode("latin-1") not in LANGUAGES:
        raise CommandError(b"Invalid language")
    return word.decode()


def _score(args: ArgumentReader) -> float:
    score = _number(args.take(b"SCORE"), b"SCORE")
    if score > 1:
        raise CommandError(b"Invalid score")
    return score


def _separator(args: ArgumentReader) -> bytes:
    word = args.take(b"SEPARATOR")
    if len(word) != 1:
        raise error_about(b"Tag separator must be a single character. Got `%b`", word)
    return word


_Option = tuple[str, Callable[[ArgumentReader], object]]
"""The attribute that an option sets, and the function that reads its value."""
_INDEX_OPTIONS: Final[dict[bytes, _Option]] = {
    b"ON": ("is_json", _is_json),
    b"PREFIX": ("prefixes", lambda args: tuple(args.counted(b"PREFIX")) or (b"",)),
    b"FILTER": ("filter", lambda args: args.take(b"FILTER")),
    b"LANGUAGE": ("language", _language),
    b"LANGUAGE_FIELD": ("language_field", lambda args: args.take(b"LANGUAGE_FIELD")),
    b"SCORE": ("score", _score),
    b"SCORE_FIELD": ("score_field", lambda args: args.take(b"SCORE_FIELD")),
    b"STOPWORDS": ("stopwords", lambda args: frozenset(map(caseless_bytes, args.counted(b"STOPWORDS")))),
    b"SKIPINITIALSCAN": ("skips_initial_scan", lambda _: True),
}
_ANY_FIELD: Final[dict[bytes, _Option]] = {
    b"SORTABLE": ("is_sortable", lambda _: True),
    b"UNF": ("is_unnormalized", lambda _: True),
    b"NOINDEX": ("is_indexed", lambda _: False),
    b"INDEXMISSING": ("indexes_missing", lambda _: True),
}
_WORD_FIELD: Final[dict[bytes, _Option]] = {
    **_ANY_FIELD,
    b"INDEXEMPTY": ("indexes_empty", lambda _: True),
    b"WITHSUFFIXTRIE": ("has_suffix_trie", lambda _: True),
}
_FIELD_OPTIONS: Final[dict[FieldType, dict[bytes, _Option]]] = {
    FieldType.TEXT: {
        **_WORD_FIELD,
        b"NOSTEM": ("is_stemmed", lambda _: False),
        b"WEIGHT": ("weight", lambda args: _number(args.take(b"weight"), b"weight")),
    },
    FieldType.TAG: {
        **_WORD_FIELD,
        b"SEPARATOR": ("separator", _separator),
        b"CASESENSITIVE": ("is_case_sensitive", lambda _: True),
    },
    FieldType.NUMERIC: _ANY_FIELD,
    FieldType.GEO: _ANY_FIELD,
    FieldType.VECTOR: {b"INDEXMISSING": _ANY_FIELD[b"INDEXMISSING"]},
}
_UNSUPPORTED: Final = (b"TEMPORARY", b"PAYLOAD_FIELD", b"ASYNC", b"INDEXALL")
_TUNING: Final = {
    b"FLAT": b"INITIAL_CAP BLOCK_SIZE".split(),
    b"HNSW": b"INITIAL_CAP BLOCK_SIZE M EF_CONSTRUCTION EF_RUNTIME EPSILON".split(),
    b"SVS-VAMANA": b"COMPRESSION GRAPH_MAX_DEGREE CONSTRUCTION_WINDOW_SIZE SEARCH_WINDOW_SIZE EPSILON"
    b" TRAINING_THRESHOLD REDUCE".split(),
}
_CHOICES: Final = {
    b"TYPE": [name.encode() for name in ELEMENT_BYTES],
    b"DISTANCE_METRIC": [b"L2", b"IP", b"COSINE"],
    b"COMPRESSION": b"LVQ8 LVQ4 LVQ4X4 LVQ4X8 LEANVEC4X8 LEANVEC8X8".split(),
}
_MANDATORY: Final = (b"TYPE", b"DIM", b"DISTANCE_METRIC")


def _vector(args: ArgumentReader) -> Vector:
    algorithm = args.take(b"vector similarity algorithm").upper()
    if algorithm not in _TUNING:
        raise CommandError(b"Bad arguments for vector similarity algorithm: Unknown argument")
    pairs = args.counted(b"vector similarity number of parameters")
    if len(pairs) % 2:
        raise CommandError(
            b"Bad number of arguments for vector similarity index: got %d but expected even number as algorithm"
            b" parameters should be submitted as named arguments" % len(pairs)
        )
    given = dict(zip(map(bytes.upper, pairs[::2]), pairs[1::2], strict=True))
    for name, word in given.items():
        subject = b"vector similarity %b index %b" % (algorithm, name)
        if name not in _MANDATORY and name not in _TUNING[algorithm]:
            raise error_about(b"Bad arguments for algorithm %b: %b", algorithm, name)
        if name not in _CHOICES:
            _number(word, subject, is_whole=name != b"EPSILON")
        elif word.upper() not in _CHOICES[name]:
            raise error_about(b"Bad arguments for %b: Unknown argument", subject)
    for name in _MANDATORY:
        if name not in given:
            text = b"Missing mandatory parameter: cannot create %b index without specifying %b argument"
            raise error_about(text, algorithm, name)
    element_type, dimensions, metric = (given.pop(name).upper().decode() for name in _MANDATORY)
    if not 1 <= int(dimensions) <= MAX_DIMENSIONS:
        raise CommandError(b"Bad arguments for vector similarity index DIM: it must be from 1 to %d" % MAX_DIMENSIONS)
    return Vector(algorithm.decode(), element_type, int(dimensions), metric, tuple(given.items()))


def _field(args: ArgumentReader, is_json: bool) -> Field:
    path = args.take()
    name = args.take(b"AS") if args.accept(b"AS") else path
    if not args:
        raise error_about(b"Field `%b` does not have a type", name)
    if args.peek() == b"GEOSHAPE":
        raise CommandError(b"GEOSHAPE is not supported")
    try:
        kind = FieldType(args.take().upper())
    except ValueError:
        raise error_about(b"Invalid field type for field `%b`", name) from None
    given: dict[str, Any] = {"separator": b"," if kind is FieldType.TAG and not is_json else b""}
    if kind is FieldType.VECTOR:
        given["vector"] = _vector(args)
    while args.peek() in _FIELD_OPTIONS[kind]:
        attribute, read = _FIELD_OPTIONS[kind][args.take().upper()]
        given[attribute] = read(args)
    if kind is FieldType.TEXT and args.peek() == b"PHONETIC":
        raise CommandError(b"PHONETIC is not supported")
    field = Field(name, path, kind, **given)
    if field.indexes_missing and not field.is_indexed:
        raise error_about(b"Field `%b` cannot be defined with both `NOINDEX` and `INDEXMISSING`", name)
    return field


def _fields(args: ArgumentReader, is_json: bool) -> tuple[Field, ...]:
    fields: dict[bytes, Field] = {}
    if not args:
        raise CommandError(b"Fields arguments are missing")
    while args:
        field = _field(args, is_json)
        if fields.setdefault(field.name, field) is not field:
            raise error_about(b"Duplicate field in schema - %b", field.name)
        if len(fields) > MAX_FIELDS:
            raise CommandError(b"Schema is limited to %d fields" % MAX_FIELDS)
    return tuple(fields.values())


def parse_definition(arguments: list[bytes]) -> Definition:
    """Return the definition for the arguments of FT.CREATE, from the name on. Raises CommandError."""
    if sum(len(word) + 1 for word in arguments) > MAX_DEFINITION_BYTES:
        raise CommandError(b"The definition of an index is limited to %d bytes" % MAX_DEFINITION_BYTES)
    args = ArgumentReader(arguments[1:])
    given: dict[str, Any] = {}
    hints = set()
    while (option := args.peek()) != b"SCHEMA":
        if not args:
            raise CommandError(b"No schema found")
        word = args.take()
        if option in HINTS:
            hints.add(option)
        elif option in _INDEX_OPTIONS:
            attribute, read = _INDEX_OPTIONS[option]
            given[attribute] = read(args)
        else:
            raise error_about(b"%b is not supported" if option in _UNSUPPORTED else b"Unknown argument `%b`", word)
    args.take()
    fields = _fields(args, given.get("is_json", False))
    return Definition(arguments[0], fields, tuple(arguments), hints=frozenset(hints), **given)


def with_fields(definition: Definition, arguments: list[bytes]) -> Definition:
    """Return the definition with the fields that follow ``SCHEMA ADD`` in FT.ALTER. Raises CommandError."""
    if not arguments:
        raise CommandError(b"No fields provided")
    if arguments[0].upper() in _FIELD_OPTIONS[definition.fields[-1].kind]:
        raise error_about(b"The field `%b` has the name of an option", arguments[0])
    return parse_definition([*definition.words, *arguments])
