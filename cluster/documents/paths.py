"""Paths into documents, and the values that they select.

The library parses a path (path_syntax.py). The evaluation is ours, because the library's has no limit for its work.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from jsonpath_rfc9535 import filter_expressions as expressions
from jsonpath_rfc9535.segments import JSONPathRecursiveDescentSegment, JSONPathSegment
from jsonpath_rfc9535.selectors import FilterSelector, IndexSelector, JSONPathSelector, NameSelector, SliceSelector

from cluster.documents.path_syntax import parse_segments
from cluster.documents.patterns import is_found
from cluster.documents.work import Work
from cluster.errors import CommandError

PATH_BYTES_MAX: Final = 16384
CACHED_PATHS_MAX: Final = 1024
_CACHED_BYTES_MAX: Final = 256
_NOTHING: Final = object()
"""The value of a path in a filter that selects nothing."""
_NUMBERS: Final = (int, float)


class Match(NamedTuple):
    """A place in a tree. The root stands in a list of its own, so it can be replaced like any other value."""

    container: Any
    key: Any
    depth: int
    parent: Match | None

    @property
    def value(self) -> Any:
        """The present value at this place."""
        return self.container[self.key]


class Path:
    """A compiled path."""

    __slots__ = ("_segments", "is_legacy", "is_root", "is_static", "text")

    def __init__(self, text: bytes) -> None:
        if len(text) > PATH_BYTES_MAX:
            raise CommandError(b"ERR a path cannot have more than %d bytes" % PATH_BYTES_MAX)
        self.is_legacy = text[:2] not in (b"$", b"$.", b"$[")
        """True for the syntax without ``$``. Commands then reply with one value instead of a list."""
        if self.is_legacy:
            text = b"$" if text == b"." else (b"$" if text.startswith(b".") else b"$.") + text
        self.text = text
        """The path with ``$``."""
        try:
            self._segments = parse_segments(text.decode())
        except UnicodeDecodeError:
            raise CommandError(b"ERR the path is not valid UTF-8") from None
        self.is_root = not self._segments
        self.is_static = all(map(_is_static, self._segments))
        """True if the path has only single names and indexes. It then selects at most one value."""

    def find(self, root: Any, work: Work | None = None) -> list[Any]:
        """Return the selected values. Raises CommandError if that is too much work."""
        return [match.value for match in self.matches([root], work or Work())]

    def matches(self, holder: list[Any], work: Work) -> list[Match]:
        """Return the selected places of the tree ``holder[0]``."""
        return _Search(holder, work).follow(self._segments)

    def vacancy(self, holder: list[Any], work: Work) -> Match | None:
        """Return the place of the new member that the path names, or None if there is no object for it."""
        if not self.is_static:
            raise CommandError(b"ERR wrong static path")
        last = self._segments[-1].selectors[0]
        if not isinstance(last, NameSelector):
            raise CommandError(b"ERR index out of bounds")
        for parent in _Search(holder, work).follow(self._segments[:-1]):
            if type(parent.value) is dict:
                return Match(parent.value, last.name, parent.depth + 1, parent)
        return None


_cached_path: Final = functools.lru_cache(maxsize=CACHED_PATHS_MAX)(Path)


def compile_path(text: bytes) -> Path:
    """Compile a path of either syntax. Raises CommandError."""
    return _cached_path(text) if len(text) <= _CACHED_BYTES_MAX else Path(text)


def _is_static(segment: JSONPathSegment) -> bool:
    first, *others = segment.selectors
    is_single = not others and isinstance(first, (NameSelector, IndexSelector))
    return is_single and not isinstance(segment, JSONPathRecursiveDescentSegment)


class _Search:
    """The evaluation of one path in one tree."""

    def __init__(self, holder: list[Any], work: Work) -> None:
        self._root = Match(holder, 0, 0, None)
        self._work = work

    def follow(self, segments: Sequence[JSONPathSegment], start: Match | None = None) -> list[Match]:
        matches = [start or self._root]
        for segment in segments:
            parents = self._containers(matches) if isinstance(segment, JSONPathRecursiveDescentSegment) else matches
            matches = []
            for parent in parents:
                for selector in segment.selectors:
                    matches += self._select(selector, parent)
            if not matches:
                break
        return matches

    def _containers(self, matches: list[Match]) -> Iterator[Match]:
        """Yield the matches and all containers in them, each before its children."""
        waiting = matches[::-1]
        while waiting:
            yield (parent := waiting.pop())
            value = parent.value
            keys = _keys(value)
            self._work.spend(len(keys))
            inner = [key for key in keys if type(value[key]) in (dict, list)]
            waiting += [Match(value, key, parent.depth + 1, parent) for key in reversed(inner)]

    def _select(self, selector: JSONPathSelector, parent: Match) -> Iterable[Match]:
        value = parent.value
        keys: Sequence[Any] = ()
        if type(selector) is NameSelector:
            if type(value) is dict and selector.name in value:
                keys = (selector.name,)
        elif type(selector) is IndexSelector:
            if type(value) is list and -len(value) <= selector.index < len(value):
                keys = (selector.index % len(value),)
        elif type(selector) is SliceSelector:
            if type(value) is list and selector.slice.step != 0:
                keys = range(len(value))[selector.slice]
        else:
            keys = _keys(value)
        self._work.spend(len(keys) or 1)
        children = [Match(value, key, parent.depth + 1, parent) for key in keys]
        if type(selector) is FilterSelector:
            return [child for child in children if self._holds(selector.expression.expression, child)]
        return children

    def _holds(self, test: Any, current: Match) -> bool:
        self._work.spend(1)
        if type(test) is expressions.ComparisonExpression:
            return self._compare(self._operand(test.left, current), test.operator, self._operand(test.right, current))
        if type(test) is expressions.LogicalExpression:
            if test.operator == "&&":
                return self._holds(test.left, current) and self._holds(test.right, current)
            return self._holds(test.left, current) or self._holds(test.right, current)
        if type(test) is expressions.PrefixExpression:
            return not self._holds(test.right, current)
        return self._operand(test, current) is not _NOTHING

    def _operand(self, term: Any, current: Match) -> Any:
        if type(term) in (expressions.RelativeFilterQuery, expressions.RootFilterQuery):
            found = self.follow(term.query.segments, current if type(term) is expressions.RelativeFilterQuery else None)
            return found[0].value if found else _NOTHING
        return term.value if isinstance(term, expressions.FilterExpressionLiteral) else self._holds(term, current)

    def _compare(self, left: Any, operator: str, right: Any) -> bool:
        are_texts = type(left) is str and type(right) is str
        if operator == "=~":
            return are_texts and is_found(right, left, self._work)
        if are_equal(left, right, self._work):
            return operator in ("==", "<=", ">=")
        if operator in ("==", "!="):
            return operator == "!="
        has_order = are_texts or (type(left) in _NUMBERS and type(right) in _NUMBERS)
        return has_order and (left < right) == operator.startswith("<")


def _keys(value: Any) -> Sequence[Any]:
    return list(value) if type(value) is dict else range(len(value)) if type(value) is list else ()


def are_equal(one: Any, other: Any, work: Work, *, mixes_numbers: bool = True) -> bool:
    """Compare two trees. True never equals 1, and 1.0 equals 1 only with ``mixes_numbers``."""
    waiting = [(one, other)]
    while waiting:
        one, other = waiting.pop()
        kind = type(one)
        work.spend_bytes(len(one) if kind is str else 0)
        if kind is not type(other) and not (mixes_numbers and kind in _NUMBERS and type(other) in _NUMBERS):
            return False
        if kind is dict or kind is list:
            if len(one) != len(other):
                return False
            work.spend(len(one))
            if kind is dict and one.keys() != other.keys():
                return False
            waiting += [(one[key], other[key]) for key in _keys(one)]
        elif one != other:
            return False
    return True
