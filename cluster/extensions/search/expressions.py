"""The expressions of APPLY and FILTER, in FT.AGGREGATE and FT.CREATE. The parser turns one into nested functions."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Final, TypeAlias

import attrs

from cluster.base.errors import CommandError
from cluster.extensions.search.functions import FUNCTIONS, OPERATORS
from cluster.extensions.search.values import Value

TOKENS_MAX: Final = 1024
DEPTH_MAX: Final = 64
"""The most levels of parentheses, calls and signs. A chain such as ``a + b + c`` is one level."""

Evaluate: TypeAlias = Callable[[Mapping[bytes, Value]], Value]

_TOKEN: Final = re.compile(
    rb"""\s*+(?:(?P<number>(?:\d++\.?\d*+|\.\d++)(?:e[-+]?\d++)?|inf(?:inity)?\b)
    |(?P<string>"(?:[^"\\]++|\\.)*+"|'(?:[^'\\]++|\\.)*+')
    |(?P<property>@(?:[\w\x80-\xff$.]++|\\.)++)|(?P<parameter>\$\w++)|(?P<word>\w++)
    |(?P<sign>[=!<>]=|&&|\|\||[-+*/%^<>!(),])|(?P<end>\Z))""",
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
_ESCAPE: Final = re.compile(rb"\\([^\w\x80-\xff])")
_LEVELS: Final = (b"||", b"&&", b"== !=", b"< <= > >=", b"+ -", b"* / %", b"^")
_PRECEDENCE: Final = {sign: level for level, signs in enumerate(_LEVELS) for sign in signs.split()}
_TEXT_BYTES_MAX: Final = 64 << 10


@attrs.frozen
class Expression:
    """A parsed expression."""

    names: tuple[bytes, ...]
    """The properties that the expression reads, without ``@``."""
    evaluate: Evaluate
    """Returns the value for a row. Raises CommandError, also for a property that the row lacks."""


def compile_expression(text: bytes, params: Mapping[bytes, bytes] = MappingProxyType({})) -> Expression:
    """Parse an expression. Raises CommandError."""
    if len(text) > _TEXT_BYTES_MAX:
        raise CommandError(b"The expression is longer than %d bytes" % _TEXT_BYTES_MAX)
    parser = _Parser(text, params)
    evaluate = parser.operation(0, 0)
    if parser.kind != "end":
        raise parser.syntax_error()
    return Expression(tuple(dict.fromkeys(parser.names)), evaluate)


class _Parser:
    """A precedence-climbing parser with one token of lookahead."""

    def __init__(self, text: bytes, params: Mapping[bytes, bytes]) -> None:
        self._text, self._params = text, params
        self._end = self._count = 0
        self.kind, self._token = "", b""
        self.names: list[bytes] = []
        self._take()

    def syntax_error(self) -> CommandError:
        return CommandError(b"Syntax error at offset %d near '%b'" % (self._end - len(self._token), self._token[:40]))

    def _take(self, expected: bytes | None = None) -> bytes:
        """Return the present token, and read the next."""
        taken, found = self._token, _TOKEN.match(self._text, self._end)
        if found is None or expected not in (None, taken):
            raise self.syntax_error()
        if self._count > TOKENS_MAX:
            raise CommandError(b"The expression has more than %d tokens" % TOKENS_MAX)
        self.kind = found.lastgroup or ""
        self._token, self._end, self._count = found[self.kind], found.end(), self._count + 1
        return taken

    def operation(self, lowest: int, depth: int) -> Evaluate:
        """Parse operands with the operators between them, down to the precedence ``lowest``."""
        first, rest = self._operand(depth), []
        while (level := _PRECEDENCE.get(self._token, -1)) >= lowest:
            sign = self._take()
            rest.append((sign, self.operation(level if sign == b"^" else level + 1, depth + 1)))
        return _chain(first, rest) if rest else first

    def _operand(self, depth: int) -> Evaluate:
        if depth > DEPTH_MAX:
            raise CommandError(b"The expression is nested more than %d levels deep" % DEPTH_MAX)
        if self.kind in ("sign", "end") and self._token not in (b"(", b"!", b"-", b"+"):
            raise self.syntax_error()
        kind, token = self.kind, self._take()
        if token == b"(":
            inner = self.operation(0, depth + 1)
            self._take(b")")
            return inner
        if kind == "sign":
            inner = self._operand(depth + 1)
            if token == b"!":
                return lambda row: float(not inner(row))
            return _chain(lambda _: 0.0, [(token, inner)])
        if kind == "property":
            return _property(self._name(token))
        if kind == "word" and self._token == b"(":
            return self._call(token.lower(), depth + 1)
        value = self._constant(kind, token)
        return lambda _: value

    def _name(self, token: bytes) -> bytes:
        self.names.append(_ESCAPE.sub(rb"\1", token[1:]))
        return self.names[-1]

    def _constant(self, kind: str, token: bytes) -> Value:
        if kind == "number":
            return float(token)
        if kind == "string":
            return _ESCAPE.sub(rb"\1", token[1:-1])
        if kind == "parameter":
            if token[1:] not in self._params:
                raise CommandError(b"No such parameter `%b`" % token[1:])
            return self._params[token[1:]]
        if token.upper() != b"NULL":
            raise CommandError(b"Unknown symbol '%b'" % token)
        return None

    def _call(self, name: bytes, depth: int) -> Evaluate:
        if name not in FUNCTIONS and name not in (b"exists", b"case"):
            raise CommandError(b"Unknown function name '%b'" % name)
        self._take()
        arguments: list[Evaluate] = []
        while self._token != b")":
            if arguments:
                self._take(b",")
            arguments.append(self.operation(0, depth))
        self._take()
        if name == b"exists" and len(arguments) == 1:
            return _exists(arguments[0])
        if name == b"case" and len(arguments) == 3:
            return lambda row: arguments[1 if arguments[0](row) else 2](row)
        if name not in FUNCTIONS or not FUNCTIONS[name][1] <= len(arguments) <= FUNCTIONS[name][2]:
            raise CommandError(b"Invalid number of arguments for function '%b'" % name)
        function = FUNCTIONS[name][0]
        return lambda row: function(*[argument(row) for argument in arguments])


class MissingProperty(CommandError):
    """The error for an expression that reads a property which the row lacks."""


def _property(name: bytes) -> Evaluate:
    def evaluate(row: Mapping[bytes, Value]) -> Value:
        try:
            return row[name]
        except KeyError:
            text = b"Could not find the value for a parameter name, consider using EXISTS if applicable for %b"
            raise MissingProperty(text % name) from None

    return evaluate


def _exists(inner: Evaluate) -> Evaluate:
    def evaluate(row: Mapping[bytes, Value]) -> Value:
        try:
            return float(inner(row) is not None)
        except MissingProperty:
            return 0.0

    return evaluate


def _chain(first: Evaluate, rest: list[tuple[bytes, Evaluate]]) -> Evaluate:
    """Join operands from left to right. ``&&`` and ``||`` skip an operand that cannot change the result."""

    def evaluate(row: Mapping[bytes, Value]) -> Value:
        value = first(row)
        for sign, operand in rest:
            if sign == b"&&":
                value = float(bool(value and operand(row)))
            elif sign == b"||":
                value = float(bool(value or operand(row)))
            else:
                value = OPERATORS[sign](value, operand(row))
        return value

    return evaluate
