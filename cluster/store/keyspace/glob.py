"""Glob patterns, and what their text tells without a name. base/native/patterns.py has the rules and the matcher."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Final

from cluster.base.native.patterns import ESCAPE, GLOB_MATCHES, OPEN, STAR, glob_matches, literal_at, read_class

Matcher = Callable[[bytes], bool]
_TRANSLATED_BYTES_MAX: Final = 512
"""A longer pattern would take too long to translate into a regular expression."""


def matches(pattern: bytes, name: bytes, *, ignore_case: bool = False) -> bool:
    """Return True if the whole name matches ``pattern``."""
    return GLOB_MATCHES(pattern, name, ignore_case)


def matcher(pattern: bytes) -> Matcher:
    """Return a function that returns True if the whole name matches ``pattern``, for use on many names.

    The matcher of the Python build tries ``?``, classes and escapes byte by byte, which makes KEYS with ``*[0-9]``
    dozens of times slower than a regular expression does.
    """
    is_slow = GLOB_MATCHES is glob_matches and pattern.translate(None, b"?[\\") != pattern
    return _translated(pattern) if is_slow and len(pattern) <= _TRANSLATED_BYTES_MAX else partial(GLOB_MATCHES, pattern)


def text_within(pattern: bytes) -> bytes:
    """Return the longest literal text in ``pattern``. Every name that matches in the same case contains it."""
    longest = b""
    at = 0
    while at < len(pattern):
        literal = literal_at(pattern, at)
        longest = literal if len(literal) > len(longest) else longest
        at = at + len(literal) if literal else _after_element(pattern, at)
    return longest


def may_begin_with(pattern: bytes, start: bytes) -> bool:
    """Return False if the literal beginning of ``pattern`` rules out every name that begins with ``start``."""
    return start.startswith(literal_at(pattern[: len(start)], 0))


def ends_with_star(pattern: bytes) -> bool:
    """Return True if ``pattern`` ends with a star that is neither escaped nor in a class."""
    at = 0
    while at < len(pattern) - 1:
        at = _after_element(pattern, at)
    return pattern[at:] == b"*"


def is_pattern(name: bytes) -> bool:
    """Return True if CONFIG GET treats ``name`` as a pattern, not as the name of a directive."""
    return b"*" in name or b"?" in name or b"[" in name


def _after_element(pattern: bytes, at: int) -> int:
    """Return the position after the class, the escaped character or the single character at ``at``."""
    if pattern[at] == OPEN:
        return read_class(pattern, at)[1]
    return at + (2 if pattern[at] == ESCAPE else 1)


@lru_cache(maxsize=64)
def _translated(pattern: bytes) -> Matcher:
    """Return a matcher that uses a regular expression. Only the last star backtracks, because the others are atomic."""
    parts, at = [b""], 0
    while at < len(pattern):
        after = _after_element(pattern, at)
        if pattern[at] == STAR:
            parts.append(b"")
        else:
            parts[-1] += _translated_element(pattern[at:after])
        at = after
    middle = b"".join([b"(?>.*?%b)" % part for part in parts[1:-1]])
    match = re.compile(parts[0] + middle + (b".*" + parts[-1] if parts[1:] else b""), re.DOTALL).fullmatch
    return lambda name: match(name) is not None


@lru_cache(maxsize=256)
def _translated_element(element: bytes) -> bytes:
    if element[0] != OPEN:
        return b"." if element == b"?" else re.escape(element[-1:])
    members = bytes([byte for byte in range(256) if read_class(element, 0, byte)[0]])
    return b"[%b]" % re.escape(members) if members else b"(?!)"
