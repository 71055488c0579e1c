"""The parser of queries, in dialects 1 to 4. docs/reference/search-queries.md describes the language.

Dialects 2 to 4 have one grammar. In dialect 1, adjacent words form one operand, and ``|`` binds tighter than a blank.
A part that consists of stop words has no plan: the methods return None for it.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import attrs

from cluster.base.errors import CommandError
from cluster.base.settings import encode_text
from cluster.extensions.search import matching, words
from cluster.extensions.search.matching import Intersection, Plan, Terms, Union, nothing
from cluster.extensions.search.schema import LANGUAGES, Definition, Field, FieldType, error_about
from cluster.extensions.search.scorers import SCORERS, Scorer
from cluster.extensions.search.structures import on_the_map
from cluster.extensions.search.words import LETTER, WORD, Pattern, folded, unescaped
from cluster.store.keyspace.geohash import LATITUDE_MAX, LONGITUDE_MAX, UNITS_M, Shape

QUERY_BYTES_MAX: Final = 1 << 20
TOKENS_MAX: Final = 32_768
NESTING_MAX: Final = 64
PATTERN_BYTES_MAX: Final = 256

# Before Python 3.11.5, a possessive group such as (?:e\d+)?+ keeps what it has read when it fails. Atomic ones work.
_DIGITS: Final = rb"(?>(?:\d++\.?\d*+|\.\d++)(?:[eE][-+]?\d++)?)"
_NUMBER: Final = re.compile(rb"[-+]?(?:%b|inf(?:inity)?)" % _DIGITS, re.IGNORECASE)
_COMMON_TOKENS: Final = rb"""
    | (?i:ismissing)\s*+\(\s*+@(?P<missing>WORD)\s*+\)
    | @(?P<fields>WORD(?>(?:\s*+\|\s*+WORD)*))\s*+:
    | @(?P<comparison>(?P<compared>WORD)\s*+(?P<operator>[=!<>]=|[<>])\s*+(?P<operand>[-+]?\$?[\w.]++(?:[-+]\d++)?))
    | =>\s*+(?:\{(?P<attributes>[^}]*+)\}|\[(?P<knn>[^\]]*+)\])
    | \[(?P<range>[^\]]*+)\]
    | (?P<word>\*?(?:\$WORD|(?>-?\d++(?:\.\d++)?(?:[eE][-+]?\d++)?)(?!LETTER|\\)|WORD)\*?)
    | (?P<sign>=>|@(?=LETTER)|[-(){}\[\]|~%*":;])
    """.replace(b"WORD", WORD).replace(b"LETTER", LETTER)
_TOKEN: Final = re.compile(
    rb"""w'(?P<wildcard>(?:[^'\\]|\\.)*+)' | (?P<quoted>"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+')""" + _COMMON_TOKENS,
    re.VERBOSE | re.DOTALL,
)
"""A token. All other characters only separate tokens."""
_OLD_TOKEN: Final = re.compile(
    rb"""w'(?P<wildcard>[^'\s*?]*+[*?][^'\s]*+)' | (?P<quoted>"(?:[^"\\]|\\.)*+")""" + _COMMON_TOKENS,
    re.VERBOSE | re.DOTALL,
)
"""The same in dialect 1, where a single quote only separates. A clear wildcard is a token, so that it is refused."""
_ARGUMENT: Final = re.compile(rb"(?:\(\s*+)?(?:[^\s,(\\]|\\.)++|\(", re.DOTALL)
_ATTRIBUTE: Final = re.compile(rb"\s*+\$(\w++)\s*+:\s*+(\S++)\s*+")
_COMPARISONS: Final[dict[bytes, tuple[bytes, bytes]]] = {
    b"==": (b"%b", b"%b"),
    b"!=": (b"%b", b"%b"),
    b">": (b"(%b", b"inf"),
    b">=": (b"%b", b"inf"),
    b"<": (b"-inf", b"(%b"),
    b"<=": (b"-inf", b"%b"),
}
_TUNING: Final = {
    b"ef_runtime": rb"0*[1-9]\d*",
    b"batch_size": rb"0*[1-9]\d*",
    b"search_window_size": rb"0*[1-9]\d*",
    b"search_buffer_capacity": rb"0*[1-9]\d*",
    b"epsilon": _DIGITS,
    b"shard_k_ratio": _DIGITS,
    b"hybrid_policy": rb"batches|adhoc_bf",
    b"use_search_history": rb"on|off|auto",
}
"""The attributes that tune an approximate search, with their values. The exact search satisfies each of them."""
_YIELD: Final = b"yield_distance_as"
_SHAPE_OPERATORS: Final = (b"WITHIN", b"CONTAINS", b"INTERSECTS", b"DISJOINT")


@attrs.frozen(kw_only=True)
class Options:
    """The options of a request that change its query."""

    verbatim: bool = False
    keeps_stop_words: bool = False
    in_fields: tuple[bytes, ...] | None = None
    in_keys: tuple[bytes, ...] | None = None
    slop: int | None = None
    in_order: bool = False
    language: bytes | None = None
    scorer: bytes | None = None
    filters: tuple[bytes, ...] = ()
    """Further queries that must match."""


@attrs.frozen
class Knn:
    """The request for the nearest documents."""

    count: int
    name: bytes
    """The name of the distance in replies."""
    field: bytes
    blob: bytes


class Query(NamedTuple):
    """A parsed query."""

    plan: Plan
    scorer: Scorer
    knn: Knn | None
    distance_names: tuple[bytes, ...]
    fields: frozenset[bytes]
    """The names of the fields that it searches."""


def parse_query(
    text: bytes, definition: Definition, params: Mapping[bytes, bytes], dialect: int, options: Options | None = None
) -> Query:
    """Return the query for a text. Raises CommandError."""
    options = options or Options()
    scorer = SCORERS.get((options.scorer or b"BM25STD").upper())
    if scorer is None:
        is_known = (options.scorer or b"").upper() == b"HAMMING"
        raise error_about(b"SCORER %b is not supported" if is_known else b"No such scorer %b", options.scorer or b"")
    parser = _Parser(definition, params, dialect, options)
    plan, knn = parser.query(text)
    if parser.boosts_conditions:
        parser = _Parser(definition, params, dialect, options)
        plan, knn = parser.query(text, counts_conditions=True)
    plans = [plan, *(parser.query(each)[0] for each in options.filters)]
    if options.in_keys is not None:
        plans.append(partial(matching.with_keys, options.in_keys))
    if len(plans) > 1:
        plan = partial(Intersection, plans)
    return Query(plan, scorer, knn, tuple(parser.distance_names), frozenset(parser.fields))


def _joined(plans: Sequence[Plan | None], join: Callable[[list[Plan]], Plan]) -> Plan | None:
    present = [plan for plan in plans if plan is not None]
    return join(present) if len(present) > 1 else next(iter(present), None)


def _union(plans: Sequence[Plan | None]) -> Plan | None:
    parts: list[Plan | None] = []
    for plan in plans:
        parts += plan.args[0] if isinstance(plan, partial) and plan.func is Union else [plan]
    return _joined(parts, lambda present: partial(Union, present))


Scope = tuple[Field, ...] | None
"""The text fields that a modifier has chosen, or None outside of a modifier."""


class _Parser:
    """A recursive descent with one token of lookahead."""

    def __init__(self, definition: Definition, params: Mapping[bytes, bytes], dialect: int, options: Options) -> None:
        self._definition = definition
        self._params = params
        self._is_dialect_1 = dialect == 1
        self._options = options
        self._stop_words = frozenset() if options.keeps_stop_words else definition.stopwords
        self._language = folded(options.language) if options.language else definition.language
        if self._language not in LANGUAGES:
            raise CommandError(
                b"LANGUAGE chinese is not supported" if self._language == "chinese" else b"No such language"
            )
        if options.slop is not None or options.in_order:
            self._refuse_with(b"NOOFFSETS", b"SLOP or INORDER")
        if options.in_fields:
            self._refuse_with(b"NOFIELDS", b"INFIELDS")
        chosen = set(options.in_fields or definition.by_name)
        self._text_fields = tuple(
            field for field in definition.fields if field.kind is FieldType.TEXT and field.name in chosen
        )
        self.distance_names: dict[bytes, None] = {}
        self.fields: set[bytes] = set()
        self.boosts_conditions = False
        """Whether ``$weight`` or ``~`` applies to a condition: a clause without words, such as a tag or a range."""
        self._counts_conditions = False
        self._size_bytes = self._token_count = self._depth = self._condition_count = 0
        self._tokens = _TOKEN.finditer(b"")
        self._kind = "end"
        self._token: re.Match[bytes] | None = None
        self._offset = 0
        self._near = b""

    # Tokens

    def _count(self, size_bytes: int, tokens: int) -> None:
        self._size_bytes += size_bytes
        self._token_count += tokens
        if self._size_bytes > QUERY_BYTES_MAX:
            raise CommandError(b"A query is limited to %d bytes" % QUERY_BYTES_MAX)
        if self._token_count > TOKENS_MAX:
            raise CommandError(b"A query is limited to %d tokens" % TOKENS_MAX)

    def _take(self) -> bytes:
        """Go to the next token, and return the text of the present one."""
        token = self._token
        text = b"" if token is None else token[token.lastgroup or 0]
        self._kind = "end"
        self._token = token = next(self._tokens, None)
        if token is not None:
            self._count(0, 1)
            self._kind = token[0].decode() if token.lastgroup == "sign" else token.lastgroup or ""
            self._offset = token.start()
            if token.lastgroup != "sign":
                self._near = token[token.lastgroup or 0]
        return text

    def _skip(self, kind: str) -> bool:
        if self._kind != kind:
            return False
        self._take()
        return True

    def _expect(self, kind: str) -> bytes:
        if self._kind != kind:
            raise self._refusal()
        return self._take()

    def _refusal(self, reason: bytes = b"Syntax error") -> CommandError:
        return error_about(b"%b at offset %b near %b", reason, b"%d" % self._offset, self._near)

    def _need_dialect_2(self) -> None:
        if self._is_dialect_1:
            raise self._refusal()

    def _refuse_with(self, hint: bytes, feature: bytes) -> None:
        if hint in self._definition.hints:
            raise CommandError(b"%b is not supported for an index with %b" % (feature, hint))

    def _parameter(self, word: bytes) -> bytes:
        self._need_dialect_2()
        if (value := self._params.get(word[1:])) is None:
            raise error_about(b"No such parameter `%b`", word[1:])
        return value

    def _value(self, word: bytes, *, is_tag: bool = False) -> bytes:
        """Return the parameter that a word names, or else the word."""
        if not word.startswith(b"$"):
            return unescaped(word, is_tag=is_tag)
        value = self._parameter(word)
        self._count(len(value), 0)
        return value

    def _number(self, word: bytes) -> float:
        sign = word[:1] if word.startswith((b"-$", b"+$")) else b""
        text = self._value(word[len(sign) :])
        if not _NUMBER.fullmatch(text):
            if b"$" in word:
                raise error_about(b"Invalid numeric value (%b) for parameter `%b`", text, word.partition(b"$")[2])
            raise self._refusal()
        return -float(text) if sign == b"-" else float(text)

    def _field(self, name: bytes, kind: FieldType | None) -> Field | None:
        """Return a field of the schema. In dialect 1, a wrong name is no error, and matches nothing."""
        field = self._definition.by_name.get(unescaped(name))
        if field is not None and kind in (None, field.kind):
            self.fields.add(field.name)
            return field
        if self._is_dialect_1:
            return None
        self._near = name
        raise self._refusal(b"Unknown field" if field is None or kind is None else b"Expected a %b field" % kind.value)

    # Operators

    def query(self, text: bytes, *, counts_conditions: bool = False) -> tuple[Plan, Knn | None]:
        self._counts_conditions = counts_conditions
        self._count(len(text), 0)
        self._tokens = (_OLD_TOKEN if self._is_dialect_1 else _TOKEN).finditer(text)
        self._take()
        plan = None if self._kind == "end" else self._expression(None)
        knn = self._knn() if self._kind == "knn" else None
        self._expect("end")
        return plan or nothing, knn

    def _condition(self, plan: Plan | None) -> Plan | None:
        """Note a clause without words. All of them score, or none: a weight below 1 must rank below no weight."""
        self._condition_count += 1
        return partial(matching.Counted, plan) if plan and self._counts_conditions else plan

    def _intersection(self, plans: Sequence[Plan | None]) -> Plan | None:
        slop, is_ordered = self._options.slop, self._options.in_order
        limit = math.inf if slop is None or slop < 0 else slop
        return _joined(plans, lambda present: partial(Intersection, present, slop=limit, is_ordered=is_ordered))

    def _expression(self, scope: Scope) -> Plan | None:
        if self._kind == "*" and scope is None and not (self._is_dialect_1 and self._depth):
            self._take()
            return matching.Clause
        rows = [[self._operand(scope)]]
        while self._kind not in ("end", ")", "knn"):
            if self._skip("|") != self._is_dialect_1:
                rows.append([])
            rows[-1].append(self._operand(scope))
        if self._is_dialect_1:
            return self._intersection([_union(row) for row in rows])
        return _union([self._intersection(row) for row in rows])

    def _operand(self, scope: Scope) -> Plan | None:
        self._depth += 1
        if self._depth > NESTING_MAX + 1:
            raise CommandError(b"A query is limited to %d levels of nesting" % NESTING_MAX)
        plan: Plan | None
        conditions_before = self._condition_count
        if self._skip("-"):
            plan = self._operand(scope)
            plan = self._condition(plan and partial(matching.Negation, plan))
        elif self._skip("~"):
            plan = self._operand(scope)
            plan = plan and partial(matching.Optional, plan)
            self.boosts_conditions |= self._condition_count > conditions_before
        elif self._skip("("):
            plan = self._expression(scope)
            self._expect(")")
        elif self._kind in ("fields", "comparison", "missing"):
            if scope is not None and not self._is_dialect_1:
                raise self._refusal()
            plan = self._modified(scope) if self._kind == "fields" else self._condition(self._predicate())
        elif self._is_dialect_1 and self._kind == "word":
            run = [self._text(scope)]
            while self._kind == "word":
                run.append(self._text(scope))
            plan = self._intersection(run)
        else:
            plan = self._text(scope)
        self._depth -= 1
        attributes = self._attributes()
        self.boosts_conditions |= b"weight" in attributes and self._condition_count > conditions_before
        return self._with_attributes(plan, attributes) if attributes else plan

    def _modified(self, scope: Scope) -> Plan | None:
        """Parse a list of fields, and the operand after its colon."""
        offset = self._offset
        names = re.findall(WORD, self._take(), re.DOTALL)
        self._count(0, len(names) - 1)
        self._offset = offset  # An unknown field is reported there.
        if self._kind in ("{", "range"):
            if len(names) > 1:
                raise self._refusal()
            if self._kind == "range":
                return self._range(names[0])
            return self._condition(self._tags(self._field(names[0], FieldType.TAG)))
        self._refuse_with(b"NOFIELDS", b"The choice of a text field")
        chosen = {field.name for name in names if (field := self._field(name, FieldType.TEXT))}
        scope = tuple(field for field in (self._text_fields if scope is None else scope) if field.name in chosen)
        return self._operand(scope)

    def _attributes(self) -> dict[bytes, bytes]:
        if self._kind != "attributes":
            return {}
        attributes = {}
        for text in filter(bytes.strip, self._take().split(b";")):
            self._count(0, 1)
            if (match := _ATTRIBUTE.fullmatch(text)) is None:
                raise self._refusal()
            attributes[match[1].lower()] = self._value(match[2])
        return attributes

    def _with_attributes(self, plan: Plan | None, attributes: dict[bytes, bytes]) -> Plan | None:
        weight = 1.0
        closeness: dict[str, object] = {}
        for name, value in attributes.items():
            number = float(value) if _NUMBER.fullmatch(value) else math.nan
            if name == b"weight" and 0 <= number < math.inf:
                weight = number
            elif name == b"slop" and number >= -1 and number.is_integer():
                closeness["slop"] = math.inf if number < 0 else number
            elif name == b"inorder" and value.lower() in (b"true", b"false", b"1", b"0"):
                closeness["is_ordered"] = value.lower() in (b"true", b"1")
            elif name in (b"weight", b"slop", b"inorder"):
                raise error_about(b"Invalid value (%b) for `%b`", value, name)
            elif name != b"phonetic":
                raise error_about(b"Invalid attribute %b", name)
            elif value.lower() not in (b"false", b"0"):
                raise CommandError(b"$phonetic is not supported")
        if closeness:
            self._refuse_with(b"NOOFFSETS", b"$slop or $inorder")
        if isinstance(plan, partial) and plan.func is Intersection:
            plan = partial(plan, **closeness)
        return plan if plan is None or weight == 1 else partial(matching.Weighted, plan, weight)

    # Words and tags

    def _text(self, scope: Scope) -> Plan | None:
        fields = self._text_fields if scope is None else scope
        self.fields.update(field.name for field in fields)
        if self._kind == "quoted":
            return self._phrase(fields)
        if self._kind == "%":
            distance = 0
            while distance < 3 and self._skip("%"):
                distance += 1
            word = folded(self._short(self._value(self._expect("word"))))
            for _ in range(distance):
                self._expect("%")
            return _words(fields, words.fuzzy(word, distance))
        term = self._term(None)
        if isinstance(term, Pattern):
            return _words(fields, term)
        if not term:
            return self._empty(fields)
        if encode_text(term) in self._stop_words:
            return None
        stemmed = [field for field in fields if field.is_stemmed and not self._options.verbatim]
        if not stemmed:
            return _words(fields, frozenset((term,)))
        stem = words.stem_of(term, self._language)
        plan = _words(stemmed, frozenset((term, stem, words.STEM + stem)))
        others = [field for field in fields if not field.is_stemmed]
        return _union([plan, _words(others, frozenset((term,)))]) if others else plan

    def _phrase(self, fields: Sequence[Field]) -> Plan | None:
        text = self._take()[1:-1]
        if not text:
            return self._empty(fields)
        found = words.words_of(text, self._stop_words)
        self._count(0, len(found))
        if len(found) > 1:
            self._refuse_with(b"NOOFFSETS", b"A phrase")
        plans = [_words(fields, frozenset((word,))) for word in found]
        return _joined(plans, lambda present: partial(Intersection, present, slop=0, is_ordered=True))

    def _empty(self, fields: Sequence[Field]) -> Plan:
        self._need_dialect_2()
        if fields and not any(field.indexes_empty for field in fields):
            raise CommandError(b"Use `INDEXEMPTY` in field creation in order to index and query for empty strings")
        return _words(fields, frozenset(("",)))

    def _short(self, pattern: bytes) -> bytes:
        if len(pattern) > PATTERN_BYTES_MAX:
            raise CommandError(b"A wildcard or fuzzy pattern is limited to %d bytes" % PATTERN_BYTES_MAX)
        self._count(0, len(pattern) // 4)
        return pattern

    def _term(self, tag_field: Field | None) -> str | Pattern:
        """Parse a word or a pattern. In a tag, several words stand for their text with single blanks."""
        is_tag = tag_field is not None
        if self._kind == "wildcard":
            self._need_dialect_2()
            text = self._take()
            return words.wildcard(folded(self._short(self._value(text) if text[:1] == b"$" else text), tag_field))
        if is_tag and self._kind in ("quoted", "*"):
            is_open_before = self._skip("*")
            term = folded(unescaped(self._expect("quoted")[1:-1], is_tag=True), tag_field)
            return words.affix(term, is_open_before=is_open_before, is_open_after=self._skip("*"))
        parts = [self._expect("word")]
        while is_tag and self._kind == "word":
            parts.append(self._take())
        is_open_before, is_open_after = parts[0].startswith(b"*"), _ends_with_star(parts[-1])
        parts[0] = parts[0][is_open_before:]
        parts[-1] = parts[-1][: len(parts[-1]) - is_open_after]
        if any(part.startswith(b"*") or _ends_with_star(part) for part in parts):
            raise self._refusal()
        term = folded(b" ".join([self._value(part, is_tag=is_tag) for part in parts]), tag_field)
        return words.affix(term, is_open_before=is_open_before, is_open_after=is_open_after)

    def _tags(self, field: Field | None) -> Plan | None:
        fields = [] if field is None else [field]
        terms: list[str | Pattern] = []
        while not terms or self._kind == "|":
            self._take()
            terms.append(self._term(field or Field(b"", b"", FieldType.TAG)))
        self._expect("}")
        if "" in terms:
            self._empty(fields)
        plans = [_words(fields, term) for term in terms if isinstance(term, Pattern)]
        if tags := frozenset(term for term in terms if isinstance(term, str)):
            plans.append(_words(fields, tags))
        return _union(plans)

    # Numbers, geo points and vectors

    def _predicate(self) -> Plan:
        """Parse a comparison or ``ismissing``."""
        self._need_dialect_2()
        token = self._token
        assert token is not None
        plan: Plan
        if self._kind == "missing":
            field = self._field(token["missing"], None)
            assert field is not None
            if not field.indexes_missing:
                raise error_about(b"'ismissing' requires field '%b' to be defined with 'INDEXMISSING'", field.name)
            plan = partial(matching.missing, field.name)
        else:
            low, high = (form.replace(b"%b", token["operand"]) for form in _COMPARISONS[token["operator"]])
            plan = self._between(token["compared"], low, high)
            if token["operator"] == b"!=":
                plan = partial(matching.Negation, plan)
        self._take()
        return plan

    def _arguments(self) -> list[bytes]:
        """Return the words in the brackets of the present token."""
        assert self._token is not None
        arguments: list[bytes] = _ARGUMENT.findall(self._token[self._kind])
        self._count(0, len(arguments))
        return arguments

    def _range(self, name: bytes) -> Plan | None:
        arguments = self._arguments()
        operator = arguments[0].upper() if arguments else b""
        if operator in _SHAPE_OPERATORS:
            raise error_about(b"%b is not supported: it needs GEOSHAPE", operator)
        if operator == b"VECTOR_RANGE" and len(arguments) == 3:
            return self._vector_range(name, *arguments[1:])
        if len(arguments) == 4:
            plan = self._circle(name, arguments)
        elif len(arguments) == 2 or (len(arguments) == 1 and not self._is_dialect_1 and operator[:1] != b"("):
            plan = self._between(name, arguments[0], arguments[-1])
        else:
            raise self._refusal()
        self._take()
        return self._condition(plan)

    def _between(self, name: bytes, low: bytes, high: bytes) -> Plan:
        bounds = []
        for word, inward in ((low, math.inf), (high, -math.inf)):
            number = self._number(word.removeprefix(b"(").lstrip())
            bounds.append(math.nextafter(number, inward) if word.startswith(b"(") else number)
        field = self._field(name, FieldType.NUMERIC)
        return nothing if field is None else partial(matching.Range, field.name, bounds[0], bounds[1])

    def _circle(self, name: bytes, arguments: list[bytes]) -> Plan:
        longitude, latitude, radius = map(self._number, arguments[:3])
        unit_m = UNITS_M.get(self._value(arguments[3]).lower())
        if unit_m is None:
            raise CommandError(b"Invalid GeoFilter unit")
        if abs(longitude) > LONGITUDE_MAX or abs(latitude) > LATITUDE_MAX:
            raise CommandError(b"Invalid GeoFilter lat/lon")
        if radius <= 0:
            raise CommandError(b"Invalid GeoFilter radius")
        field = self._field(name, FieldType.GEO)
        # This radius covers the whole earth.
        shape = Shape(*on_the_map(longitude, latitude), 1.0, min(radius * unit_m, 1e8))
        return nothing if field is None else partial(matching.Circle, field.name, shape)

    def _vector(self, name: bytes, word: bytes) -> tuple[bytes, bytes]:
        """Return the name of a vector field, and the blob to compare with it."""
        if not word.startswith(b"$"):
            raise self._refusal()
        blob = self._parameter(word)
        field = self._field(name, FieldType.VECTOR)
        assert field is not None and field.vector is not None
        if len(blob) != field.vector.size_bytes:
            raise CommandError(
                b"Error parsing vector similarity query: query vector blob size (%d) does not match index's expected"
                b" size (%d)." % (len(blob), field.vector.size_bytes)
            )
        return field.name, blob

    def _distance_name(self, attributes: dict[bytes, bytes], default: bytes | None) -> bytes | None:
        """Take the attributes of a vector search out of ``attributes``."""
        for option, expression in _TUNING.items():
            if option in attributes and not re.fullmatch(expression, attributes.pop(option).lower()):
                raise CommandError(b"Error parsing vector similarity parameters: Invalid value was given")
        name = attributes.pop(_YIELD, default)
        if name is not None:
            if name in self._definition.by_name:
                raise error_about(b"Property `%b` already exists in schema", name)
            if name in self.distance_names:
                raise error_about(b"Property `%b` specified more than once", name)
            self.distance_names[name] = None
        return name

    def _vector_range(self, name: bytes, radius_word: bytes, blob_word: bytes) -> Plan | None:
        name, blob = self._vector(name, blob_word)
        radius = self._number(radius_word)
        if radius < 0:
            text = b"Error parsing vector similarity query: negative radius (%g) given in a range query"
            raise CommandError(text % radius)
        self._take()
        attributes = self._attributes()
        plan = partial(matching.VectorRange, name, blob, radius, self._distance_name(attributes, None))
        self.boosts_conditions |= b"weight" in attributes
        return self._with_attributes(self._condition(plan), attributes)

    def _knn(self) -> Knn:
        self._need_dialect_2()
        arguments = self._arguments()
        if len(arguments) < 4 or len(arguments) % 2 or arguments[0].upper() != b"KNN" or arguments[2][:1] != b"@":
            raise self._refusal()
        count = self._number(arguments[1])
        if count < 0 or not count.is_integer():
            raise self._refusal()
        field, blob = self._vector(arguments[2][1:], arguments[3])
        self._take()
        attributes = self._attributes()
        for option, word in zip(map(bytes.lower, arguments[4::2]), arguments[5::2], strict=True):
            option = _YIELD if option == b"as" else option
            if option in attributes:
                raise CommandError(b"Error parsing vector similarity parameters: Parameter was specified twice")
            attributes[option] = self._value(word)
        name = self._distance_name(attributes, b"__%b_score" % field)
        if attributes:
            raise error_about(b"Error parsing vector similarity parameters: Invalid option %b", next(iter(attributes)))
        return Knn(int(min(count, 2**62)), name or b"", field, blob)


def _ends_with_star(word: bytes) -> bool:
    """Return whether a word ends with a star that no backslash escapes."""
    return word.endswith(b"*") and (len(word) - 1 - len(word[:-1].rstrip(b"\\"))) % 2 == 0


def _words(fields: Sequence[Field], terms: frozenset[str] | Pattern) -> Plan:
    return partial(Terms, fields, terms) if fields else nothing
