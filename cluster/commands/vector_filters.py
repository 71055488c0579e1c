"""The expressions of ``VSIM … FILTER``, such as ``.year >= 1980 and .genre in ["drama", "crime"]``.

An expression is translated to postfix order once, and evaluated with a stack for each element. Neither step recurses.
Values are floats, texts, lists and JSON's null. True is 1, and false is 0.
"""

from __future__ import annotations

import json
import math
import operator
import re
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from cluster.base.errors import CommandError, quoted
from cluster.store.sessions.arguments import strtod

EXPRESSION_BYTES_MAX: Final = 65536


class _Field(NamedTuple):
    name: str


class _Operator(NamedTuple):
    rank: int  # A higher rank binds more tightly.
    apply: Callable[..., Any]
    operand_count: int = 2


def _number(value: Any) -> float:
    if isinstance(value, str):
        return strtod(value.encode(errors="replace").lstrip()) or 0.0
    return float(value) if isinstance(value, (float, bool)) else 0.0


def _is_true(value: Any) -> bool:
    return isinstance(value, list) or bool(value)


def _are_equal(one: Any, other: Any) -> bool:
    if one is None or other is None or (isinstance(one, str) and isinstance(other, str)):
        return bool(one == other)
    return _number(one) == _number(other)


def _on_numbers(rank: int, function: Callable[[float, float], Any]) -> _Operator:
    def apply(one: Any, other: Any) -> Any:
        try:
            return function(_number(one), _number(other))
        except (ZeroDivisionError, OverflowError):
            return _number(one) * math.inf
        except ValueError:
            return math.nan

    return _Operator(rank, apply)


_OPERATORS: Final = {
    **dict.fromkeys((b"or", b"||"), _Operator(0, lambda one, other: _is_true(one) or _is_true(other))),
    **dict.fromkeys((b"and", b"&&"), _Operator(1, lambda one, other: _is_true(one) and _is_true(other))),
    b"==": _Operator(2, _are_equal),
    b"!=": _Operator(2, lambda one, other: not _are_equal(one, other)),
    b"in": _Operator(2, lambda one, many: isinstance(many, list) and any(_are_equal(one, each) for each in many)),
    b"<": _on_numbers(2, operator.lt),
    b"<=": _on_numbers(2, operator.le),
    b">": _on_numbers(2, operator.gt),
    b">=": _on_numbers(2, operator.ge),
    b"+": _on_numbers(3, operator.add),
    b"-": _on_numbers(3, operator.sub),
    b"*": _on_numbers(4, operator.mul),
    b"/": _on_numbers(4, operator.truediv),
    b"%": _on_numbers(4, math.fmod),
    b"**": _on_numbers(5, math.pow),
    **dict.fromkeys((b"not", b"!"), _Operator(6, lambda one: not _is_true(one), 1)),
}
_SYMBOL: Final = re.compile(b"|".join(map(re.escape, sorted((*_OPERATORS, b"(", b")"), key=len, reverse=True))))
_FIELD: Final = re.compile(rb"\.([\w-]*)")
_NUMBER: Final = re.compile(rb"-?[\d.eE]*")
_TEXT: Final = re.compile(rb""""((?:[^"\\]|\\.)*+)"|'((?:[^'\\]|\\.)*+)'""", re.DOTALL)
_ESCAPE: Final = re.compile(rb"""\\(["'\\])""")
_UNKNOWN: Final = re.compile(rb"[A-Za-z=&|]*")
_SPACE: Final = re.compile(rb"\s*")
_JSON: Final = json.JSONDecoder(parse_int=float, strict=False, object_pairs_hook=lambda pairs: dict(reversed(pairs)))
"""Of two fields with the same name, the first one counts."""


class _Scanner:
    """A tokenizer. Operators and parentheses are returned as bytes, which distinguishes them from values."""

    def __init__(self, source: bytes) -> None:
        self._source = source
        self._position = 0

    def tokens(self) -> Iterator[Any]:
        follows_value = False
        while first := self._peek():
            token: Any
            if first in b"0123456789\"'" or (first == b"-" and not follows_value):
                token = self._literal()
            elif first == b"[":
                token = self._list()
            elif match := self._take(_FIELD):
                token = _Field(match[1].decode())
            elif match := self._take(_SYMBOL):
                token = match[0]
            else:
                self._take(_UNKNOWN)
                raise self._error()
            follows_value = not isinstance(token, bytes) or token == b")"
            yield token

    def _literal(self) -> str | float:
        if match := self._take(_TEXT):
            return _ESCAPE.sub(rb"\1", match[0][1:-1]).decode(errors="surrogateescape")
        if self._peek() in b"-0123456789" and (match := self._take(_NUMBER)):
            try:
                return float(match[0])
            except ValueError:
                if match[0] in (b"-", b"-."):  # No number begins here: an operand is missing.
                    self._position = 0
        raise self._error()

    def _list(self) -> list[str | float]:
        items = []
        self._position += 1
        while self._peek() != b"]":
            items.append(self._literal())
            if self._peek() == b",":
                self._position += 1
            elif self._peek() != b"]":
                raise self._error()
        self._position += 1
        return items

    def _peek(self) -> bytes:
        self._take(_SPACE)
        return self._source[self._position : self._position + 1]

    def _take(self, pattern: re.Pattern[bytes]) -> re.Match[bytes] | None:
        if match := pattern.match(self._source, self._position):
            self._position = match.end()
        return match

    def _error(self) -> CommandError:
        return _syntax_error(self._source[self._position :] or self._source)


def _syntax_error(near: bytes) -> CommandError:
    return CommandError(b"ERR syntax error in FILTER expression near: " + quoted(near))


def _in_postfix_order(source: bytes) -> Iterator[Any]:
    waiting: list[list[_Operator]] = [[]]  # A list for each open parenthesis.
    for token in _Scanner(source).tokens():
        if not isinstance(token, bytes):
            yield token
        elif token == b"(":
            waiting.append([])
        elif token == b")":
            yield from reversed(waiting.pop())
            if not waiting:
                break
        else:
            rank = _OPERATORS[token].rank + (token == b"**")  # Powers are evaluated from the right.
            while waiting[-1] and waiting[-1][-1].rank >= rank:
                yield waiting[-1].pop()
            waiting[-1].append(_OPERATORS[token])
    if len(waiting) != 1:
        raise _syntax_error(source)
    yield from reversed(waiting[0])


class Filter:
    """An expression. The constructor raises CommandError for an invalid one."""

    def __init__(self, source: bytes) -> None:
        if len(source) > EXPRESSION_BYTES_MAX:
            raise CommandError(b"ERR FILTER expression is too long")
        self._steps = list(_in_postfix_order(source))
        depth = 0
        for step in self._steps:
            depth += 1 - step.operand_count if isinstance(step, _Operator) else 1
            if depth < 1:
                break
        if depth != 1:
            raise _syntax_error(source)

    def accepts(self, attributes: bytes) -> bool:
        """Return whether the attributes are a JSON object that has all named fields and makes the expression true."""
        try:
            fields = _JSON.decode(attributes.decode(errors="surrogateescape"))
        except (ValueError, RecursionError):
            return False
        if not isinstance(fields, dict):
            return False
        stack: list[Any] = []
        for step in self._steps:
            if isinstance(step, _Operator):
                stack[-step.operand_count :] = [step.apply(*stack[-step.operand_count :])]
            elif not isinstance(step, _Field):
                stack.append(step)
            elif step.name in fields and not isinstance(fields[step.name], dict):
                stack.append(fields[step.name])
            else:
                return False
        return _is_true(stack[0])
