"""Matches glob patterns as Redis does (stringmatchlen in util.c). The compiled build has this in C (patterns.c).

``*`` matches any bytes, ``?`` one byte, ``[a-c]`` and ``[^a-c]`` one byte of a class. ``\\`` takes the next byte
literally. An unterminated class ends with the pattern. An empty name matches only the empty pattern and ``*``.

After a mismatch, only the last star takes more bytes: the earlier ones have left as much of the name as they can. The
time is therefore at most proportional to the length of the pattern multiplied by that of the name, and a pattern needs
no preparation. One with more than STARS_MAX stars matches nothing, as in Redis since CVE-2024-31228.

The ends of a range are sorted as C's signed characters first and converted to lower case afterwards. So ``[a-é]``
contains the digits, and ``[Z-*]`` contains ``_`` when case is ignored. In a class, an escaped letter keeps its case.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.base.native.choice import chosen

STARS_MAX: Final = 1000
"""Stars in a row count once, and those at the end do not count."""
STAR, ANY, OPEN, CLOSE, NOT, DASH, ESCAPE = b"*?[]^-\\"
_literal_text: Final = re.compile(rb"[^*?\[\\]*").match


def glob_matches(pattern: bytes, name: bytes, ignore_case: bool = False, /) -> bool:
    """Return whether the whole name matches the pattern."""
    if not name:
        return pattern in (b"", b"*")
    text = name.lower() if ignore_case else name
    size, end = len(pattern), len(name)
    at = position = stars = 0  # The first two are positions in the pattern and in the name.
    literal, after_literal, retry = b"", 0, 0  # The text after the last star, and where it was tried last.
    while True:
        if at < size and pattern[at] == STAR:
            while at < size and pattern[at] == STAR:
                at += 1
            stars += 1
            if at == size or stars > STARS_MAX:
                return at == size
            literal = literal_at(pattern, at).lower() if ignore_case else literal_at(pattern, at)
            after_literal, retry = at + len(literal), position
            if after_literal == size:
                return text.endswith(literal, position)
        elif at < size and position < end and (after := _step(pattern, at, name, position, ignore_case)):
            at, position = after
            continue
        elif not stars or position == end:
            return at == size and position == end
        else:
            retry += 1
        retry = text.find(literal, retry)
        if retry < 0:
            return False
        at, position = after_literal, retry + len(literal)


def matches_any(patterns: list[bytes], name: bytes, /) -> bool:
    """Return whether the whole name matches one of the patterns."""
    for pattern in patterns:  # noqa: SIM110 - A generator would slow down each request of a restricted user.
        if glob_matches(pattern, name):
            return True
    return False


def literal_at(pattern: bytes, at: int) -> bytes:
    """Return the text from a position to the next special character."""
    match = _literal_text(pattern, at)
    return match[0] if match else b""


def read_class(pattern: bytes, at: int, byte: int = 0, ignore_case: bool = False) -> tuple[bool, int]:
    """Return whether the class whose bracket is at ``at`` contains a byte, and the position after the class."""
    size = len(pattern)
    is_negated = at + 1 < size and pattern[at + 1] == NOT
    at += 1 + is_negated
    character = _folded(_signed(byte), ignore_case)
    is_found = False
    while at < size and pattern[at] != CLOSE:
        if pattern[at] == ESCAPE and at + 1 < size:
            is_found |= pattern[at + 1] == byte
            at += 2
        elif at + 2 < size and pattern[at + 1] == DASH:
            low, high = sorted((_signed(pattern[at]), _signed(pattern[at + 2])))
            is_found |= _folded(low, ignore_case) <= character <= _folded(high, ignore_case)
            at += 3
        else:
            is_found |= _folded(_signed(pattern[at]), ignore_case) == character
            at += 1
    return is_found != is_negated, min(at + 1, size)


def _step(pattern: bytes, at: int, name: bytes, position: int, ignore_case: bool) -> tuple[int, int] | None:
    """Match one class, one character or the text before the next special character; return the positions after it."""
    special = pattern[at]
    if special == ANY:
        return at + 1, position + 1
    if special == OPEN:
        is_found, at = read_class(pattern, at, name[position], ignore_case)
        return (at, position + 1) if is_found else None
    if special == ESCAPE:
        at += at + 1 < len(pattern)  # A backslash at the end stands for itself.
        literal = pattern[at : at + 1]
    else:
        literal = literal_at(pattern, at)
    found = name[position : position + len(literal)]
    is_equal = found.lower() == literal.lower() if ignore_case else found == literal
    return (at + len(literal), position + len(literal)) if is_equal else None


def _signed(byte: int) -> int:
    return byte - 256 if byte >= 128 else byte


def _folded(character: int, ignore_case: bool) -> int:
    """Convert to lower case like C's tolower, which returns negative characters as unsigned bytes, except -1 (EOF)."""
    if not ignore_case:
        return character
    if character < -1:
        return character + 256
    return character + 32 if 65 <= character <= 90 else character


GLOB_MATCHES: Final = chosen("glob_matches", glob_matches)
MATCHES_ANY: Final = chosen("matches_any", matches_any)
"""The functions in use: C in the compiled build, otherwise Python."""
