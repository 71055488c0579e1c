"""Translates Redis's spelling of JSONPath into that of RFC 9535, with calls that count the work.

Redis differs: a name after a dot may have almost any character, a dot may stand before a bracket, ``=~`` compares with
a regular expression, and filters have no functions. The functions in a translation are those of paths.py.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from cluster.base.errors import CommandError
from cluster.extensions.documents.text import dump, load

# The library recurses for each filter, segment and operator.
FILTERS_MAX: Final = 16
PARTS_MAX: Final = 200

_COMPARISONS: Final = ("==", "!=", "<=", ">=", "=~", "<", ">")
_PARTS: Final = (*_COMPARISONS, "&&", "||", "!", "(", "[", ",")
_DELIMITERS: Final = ("&&", "||", "!", "(", ")", "?", ",", "]")
"""The tokens before and behind a test in a filter."""
_TOKEN: Final = (
    r"(?P<dots>\.\.?)(?:(?=\[)|(?P<wild>\*)|(?P<name>[^.\[\]()\s%s]+))"
    r"""|(?P<string>"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+')"""
    r"|(?P<number>-?[0-9]++(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?)"
    r"|(?P<symbol>[=!<>]=|=~|&&|\|\||[<>!()\[\]$@?*,:]|true|false|null)|\s+"
)
_OUTSIDE_BRACKETS: Final = re.compile(_TOKEN % "")
_INSIDE_BRACKETS: Final = re.compile(_TOKEN % "=!<>&|,")
_QUOTES: Final = re.compile(r'\\.|"')
_SINGLE: Final = re.compile(r'".*|0|-?[1-9][0-9]{0,14}', re.DOTALL)
_LONG_INTEGER: Final = re.compile(r"-?[0-9]{16,20}")


class Token(NamedTuple):
    """A token in the RFC's spelling, and its position in the path. Each selector stands in brackets."""

    text: str
    position: int


def tokens_of(path: str) -> list[Token]:
    """Tokenize the part of a path after its ``$``. Raises CommandError."""
    tokens: list[Token] = []
    position, depth = 1, 0
    while position < len(path):
        found = (_INSIDE_BRACKETS if depth else _OUTSIDE_BRACKETS).match(path, position)
        if found is None:
            raise refusal(path, position, "expected a name, a bracket or an operator")
        try:
            tokens += [Token(text, position) for text in _spelling(found)]
        except ValueError:
            raise refusal(path, position, "invalid escape") from None
        depth += (found[0] == "[") - (found[0] == "]")
        position = found.end()
    return tokens


def _spelling(found: re.Match[str]) -> Iterator[str]:
    if found["dots"] == "..":
        yield ".."
    if found["wild"] or found["name"]:
        yield from ("[", found["wild"] or dump(found["name"]).decode(), "]")
    elif found["string"]:
        inner = _QUOTES.sub(lambda part: {"\\'": "'", '"': '\\"'}.get(part[0], part[0]), found[0][1:-1])
        yield dump(load(f'"{inner}"')).decode()
    elif found["number"] or found["symbol"]:
        yield found[0]


def static_keys(tokens: list[Token]) -> list[str | int] | None:
    """Return the names and indexes of a path that has nothing else, or None."""
    starts = range(0, len(tokens), 3)
    if not all(_is_single(tokens, start) for start in starts):
        return None
    return [load(text) if text[0] == '"' else int(text) for text, _ in tokens[1::3]]


def _is_single(tokens: list[Token], start: int) -> bool:
    texts = [token.text for token in tokens[start : start + 3]]
    return texts[::2] == ["[", "]"] and _SINGLE.fullmatch(texts[1]) is not None


def translate(path: str, tokens: list[Token]) -> str:
    """Translate a path for the JSONPath library, with instrumentation that counts work.

    Each segment that can select several values begins with a filter that selects nothing, and charges for each child as
    if every part of the path visited it. Comparisons become function calls, which are counted too and distinguish true
    from 1. Raises CommandError.
    """
    texts = ["$", *(token.text for token in tokens), ""]
    parts = sum(map(texts.count, _PARTS))
    if texts.count("?") > FILTERS_MAX or parts > PARTS_MAX:
        raise CommandError(b"ERR a path can have at most %d filters and %d other parts" % (FILTERS_MAX, PARTS_MAX))
    result = ["$"]
    starts: list[int] = []  # For each open bracket: the place in the result at which the present test begins.
    comparing: set[int] = set()  # The depths with an open call.
    for before, (at, (text, position)), after in zip(texts, enumerate(tokens), texts[2:], strict=False):
        depth = len(starts)
        if not depth and text not in ("[", ".."):
            raise refusal(path, position, "expected a dot or a bracket")
        if text == "$" and depth > 1:  # The library would take the wrong value for the root.
            raise refusal(path, position, "$ cannot stand in a filter within a filter")
        if text in _DELIMITERS and depth in comparing:
            comparing.remove(depth)
            result.append(")")
        if text == "[":
            is_counted = before == ".." or not _is_single(tokens, at)
            result.append(f"[?spend({2 + parts})," if is_counted else "[")
            starts.append(len(result))
        elif text in _COMPARISONS:
            result.insert(starts[-1], "compare(")
            result.append(f',"{text}",')
            comparing.add(depth)
        elif text == "@" and before in _DELIMITERS and after in _DELIMITERS:
            result.append('compare(0,"==",0)')  # The library would take 0 and false for missing values.
        elif _LONG_INTEGER.fullmatch(text) and (before in _COMPARISONS or after in _COMPARISONS):
            result.append(f'integer("{text}")')  # The library would round it to a double.
        else:
            result.append(text if text in ("..", "]") or before == "[" else f" {text}")
        if text == "]":
            starts.pop()
        elif text in _DELIMITERS:
            starts[-1] = len(result)
    return "".join(result)


def refusal(path: str, position: int, reason: str) -> CommandError:
    """Create the error for an invalid path, in Redis's form."""
    text = f'Error occurred on position {position + 1}, "{path[:position]} ---->>>> {path[position:]}", {reason}.'
    return CommandError(text.encode(errors="replace"))
