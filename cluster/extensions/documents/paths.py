"""Paths into documents, and the values that they select.

A path of only names and indexes is a chain of lookups. The library evaluates all others, as path_syntax.py writes them.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar
from typing import Any, Final, NamedTuple

import attrs
from jsonpath_rfc9535 import JSONPathEnvironment, JSONPathError, JSONPathNode
from jsonpath_rfc9535.function_extensions import ExpressionType, FilterFunction

from cluster.base.errors import CommandError
from cluster.extensions.documents.path_syntax import refusal, static_keys, tokens_of, translate
from cluster.extensions.documents.patterns import is_found
from cluster.extensions.documents.text import DEPTH_MAX
from cluster.extensions.documents.work import Work

PATH_BYTES_MAX: Final = 16384
CACHED_PATHS_MAX: Final = 1024
_CACHED_BYTES_MAX: Final = 256
_WORK: Final[ContextVar[Work]] = ContextVar("work")
"""The work of the path that the library is evaluating."""
_NUMBERS: Final = (int, float)


class Match(NamedTuple):
    """A location in a JSON tree. The root is wrapped in a list, so it can be replaced like any other value."""

    container: Any
    key: Any
    depth: int
    parent: Match | None

    @property
    def value(self) -> Any:
        """The current value at this location."""
        return self.container[self.key]


class Path:
    """A compiled path."""

    __slots__ = ("_keys", "_query", "is_legacy", "is_root", "is_static", "text")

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
            path = text.decode()
        except UnicodeDecodeError:
            raise CommandError(b"ERR the path is not valid UTF-8") from None
        tokens = tokens_of(path)
        keys = static_keys(tokens)
        self._keys = keys or []
        try:
            self._query = _LIBRARY.compile(translate(path, tokens)) if keys is None else None
        except (JSONPathError, ValueError, OverflowError):
            raise refusal(path, 0, "expected a valid selector or filter") from None
        self.is_root = not tokens
        self.is_static = keys is not None
        """True if the path has only single names and indexes. It then selects at most one value."""

    def find(self, root: Any, work: Work | None = None) -> list[Any]:
        """Return the selected values. Raises CommandError if that is too much work."""
        if self.is_static:
            return [match.value for match in _follow(self._keys, [root], work or Work())]
        return [node.value for node in self._nodes(root, work or Work())]

    def matches(self, holder: list[Any], work: Work) -> list[Match]:
        """Return the selected locations in the tree ``holder[0]``."""
        if self.is_static:
            return _follow(self._keys, holder, work)
        locations = {id(holder[0]): Match(holder, 0, 0, None)}  # Those of the containers, by their identity.

        def location_of(node: JSONPathNode) -> Match:
            assert node.parent is not None
            container: Any = node.parent.value
            parent = locations.get(id(container)) or locations.setdefault(id(container), location_of(node.parent))
            key: Any = node.location[-1]
            return Match(container, key % len(container) if type(key) is int else key, parent.depth + 1, parent)

        return [location_of(node) for node in self._nodes(holder[0], work)]

    def insertion_point(self, holder: list[Any], work: Work) -> Match | None:
        """Return the location of the new member that the path names, or None if it has no parent object."""
        if not self.is_static:
            raise CommandError(b"ERR wrong static path")
        if type(name := self._keys[-1]) is not str:
            raise CommandError(b"ERR index out of bounds")
        for parent in _follow(self._keys[:-1], holder, work):
            if type(parent.value) is dict:
                return Match(parent.value, name, parent.depth + 1, parent)
        return None

    def _nodes(self, root: Any, work: Work) -> Iterator[JSONPathNode]:
        assert self._query is not None
        _WORK.set(work)
        return iter(self._query.finditer(root))


_cached_path: Final = functools.lru_cache(maxsize=CACHED_PATHS_MAX)(Path)


def compile_path(text: bytes) -> Path:
    """Compile a path of either syntax. Raises CommandError."""
    return _cached_path(text) if len(text) <= _CACHED_BYTES_MAX else Path(text)


def _follow(keys: Sequence[Any], holder: list[Any], work: Work) -> list[Match]:
    match = Match(holder, 0, 0, None)
    for key in keys:
        work.spend(1)
        value = match.value
        if type(value) is dict and key in value:
            match = Match(value, key, match.depth + 1, match)
        elif type(value) is list and type(key) is int and -len(value) <= key < len(value):
            match = Match(value, key % len(value), match.depth + 1, match)
        else:
            return []
    return [match]


def _spend(steps: int) -> bool:
    _WORK.get().spend(steps)
    return False


def _compare(left: Any, operator: str, right: Any) -> bool:
    are_texts = type(left) is str and type(right) is str
    if operator == "=~":
        return are_texts and is_found(right, left, _WORK.get())
    if are_equal(left, right, _WORK.get()):
        return operator in ("==", "<=", ">=")
    if operator in ("==", "!="):
        return operator == "!="
    has_order = are_texts or (type(left) in _NUMBERS and type(right) in _NUMBERS)
    return has_order and (left < right) == operator.startswith("<")


@attrs.frozen
class _Function(FilterFunction):
    """A function for the library's filters."""

    _call: Callable[..., Any]
    arg_types: list[ExpressionType]
    return_type: ExpressionType

    def __call__(self, *arguments: Any, **_names: Any) -> Any:
        return self._call(*arguments)


class _Library(JSONPathEnvironment):
    max_recursion_depth = DEPTH_MAX + 1

    def setup_function_extensions(self) -> None:
        self.function_extensions.update(
            spend=_Function(_spend, [ExpressionType.VALUE], ExpressionType.LOGICAL),
            compare=_Function(_compare, [ExpressionType.VALUE] * 3, ExpressionType.LOGICAL),
            integer=_Function(int, [ExpressionType.VALUE], ExpressionType.VALUE),
        )


_LIBRARY: Final = _Library()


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
            waiting += [(one[key], other[key]) for key in one] if kind is dict else zip(one, other, strict=True)
        elif one is not other and one != other:
            return False
    return True
