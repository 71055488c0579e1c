"""Redis's spelling of JSONPath, as tokens for the parser of jsonpath-rfc9535.

Redis differs from RFC 9535: a name after a dot may have almost any character, a dot may stand before a bracket, ``=~``
compares with a regular expression, and filters have no functions.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from jsonpath_rfc9535 import JSONPathEnvironment, JSONPathError
from jsonpath_rfc9535.filter_expressions import Expression, IntegerLiteral
from jsonpath_rfc9535.parse import Parser
from jsonpath_rfc9535.segments import JSONPathSegment
from jsonpath_rfc9535.tokens import Token, TokenStream, TokenType

from cluster.errors import CommandError

# The parser and the evaluation recurse for each filter and operator.
FILTERS_MAX: Final = 16
OPERATORS_MAX: Final = 200

_OPERATORS: Final = {
    "==": TokenType.EQ,
    "!=": TokenType.NE,
    "<=": TokenType.LE,
    ">=": TokenType.GE,
    "=~": TokenType.OP,
    "&&": TokenType.AND,
    "||": TokenType.OR,
    "<": TokenType.LT,
    ">": TokenType.GT,
    "!": TokenType.NOT,
    "(": TokenType.LPAREN,
}
_SYMBOLS: Final = {
    **_OPERATORS,
    ")": TokenType.RPAREN,
    "[": TokenType.LBRACKET,
    "]": TokenType.RBRACKET,
    "$": TokenType.ROOT,
    "@": TokenType.CURRENT,
    "?": TokenType.FILTER,
    "*": TokenType.WILD,
    ",": TokenType.COMMA,
    ":": TokenType.COLON,
    "true": TokenType.TRUE,
    "false": TokenType.FALSE,
    "null": TokenType.NULL,
}
_TOKEN: Final = (
    r"(?P<dots>\.\.?)(?:(?=[\[*])|(?P<PROPERTY>[^.\[\]()\s%s]+))"
    r"""|"(?P<DOUBLE_QUOTE_STRING>(?:[^"\\]|\\.)*+)"|'(?P<SINGLE_QUOTE_STRING>(?:[^'\\]|\\.)*+)'"""
    r"|(?P<FLOAT>-?[0-9]++(?=[.eE])(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?)|(?P<INT>-?[0-9]{1,20}(?![0-9]))"
    rf"|(?P<symbol>{'|'.join(map(re.escape, _SYMBOLS))})|\s+"
)
_OUTSIDE_BRACKETS: Final = re.compile(_TOKEN % "")
_INSIDE_BRACKETS: Final = re.compile(_TOKEN % "=!<>&|,")


class _Parser(Parser):
    PRECEDENCES = Parser.PRECEDENCES | {TokenType.OP: Parser.PRECEDENCE_RELATIONAL}
    BINARY_OPERATORS = Parser.BINARY_OPERATORS | {TokenType.OP: "=~"}
    COMPARISON_OPERATORS = Parser.COMPARISON_OPERATORS | {"=~"}

    def parse_integer_literal(self, stream: TokenStream) -> Expression:
        """Keep all digits: the library rounds to a double."""
        return IntegerLiteral(stream.current, int(stream.current.value))


_PARSER: Final = _Parser(env=JSONPathEnvironment())


def parse_segments(path: str) -> tuple[JSONPathSegment, ...]:
    """Parse a path that begins with ``$``. Raises CommandError."""
    tokens = list(_tokens(path))
    kinds = [token.type_ for token in tokens]
    if kinds.count(TokenType.FILTER) > FILTERS_MAX or sum(map(kinds.count, _OPERATORS.values())) > OPERATORS_MAX:
        raise CommandError(b"ERR a path can have at most %d filters and %d operators" % (FILTERS_MAX, OPERATORS_MAX))
    try:
        return tuple(_PARSER.parse(TokenStream(tokens)))
    except JSONPathError as failure:
        raise _refusal(path, failure.token.index if failure.token else 0, failure.args[0]) from None
    except (ValueError, IndexError):
        raise _refusal(path, 0, "invalid escape") from None


def _tokens(path: str) -> Iterator[Token]:
    position = 0
    is_filter: list[bool] = []  # One entry for each open bracket.
    while position < len(path):
        found = (_INSIDE_BRACKETS if is_filter else _OUTSIDE_BRACKETS).match(path, position)
        if found is None:
            raise _refusal(path, position, "expected a name, a bracket or an operator")
        if found["dots"] == "..":
            yield Token(TokenType.DOUBLE_DOT, "..", position, path)
        if (group := found.lastgroup) not in (None, "dots"):
            kind = _SYMBOLS[found[0]] if group == "symbol" else TokenType[str(group)]
            if kind is TokenType.LBRACKET:
                is_filter.append(False)
            elif kind is TokenType.RBRACKET:
                del is_filter[-1:]
            elif kind in (TokenType.FILTER, TokenType.COMMA):
                is_filter[-1:] = [kind is TokenType.FILTER]
            elif kind is TokenType.INT and is_filter[-1:] == [False]:
                kind = TokenType.INDEX
            yield Token(kind, found[str(group)], position, path)
        position = found.end()
    yield Token(TokenType.EOF, "", position, path)


def _refusal(path: str, position: int, reason: str) -> CommandError:
    position = max(position, 0)
    text = f'Error occurred on position {position + 1}, "{path[:position]} ---->>>> {path[position:]}", {reason}.'
    return CommandError(text.encode(errors="replace"))
