"""Glob patterns, and what their text tells without a name. native/patterns.py has the rules and the matcher."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from cluster.native.patterns import ESCAPE, GLOB_MATCHES, OPEN, literal_at, read_class

Matcher = Callable[[bytes], bool]


def matches(pattern: bytes, name: bytes, *, ignore_case: bool = False) -> bool:
    """Return True if the whole name matches ``pattern``."""
    return GLOB_MATCHES(pattern, name, ignore_case)


def matcher(pattern: bytes) -> Matcher:
    """Return a function that returns True if the whole name matches ``pattern``."""
    return partial(GLOB_MATCHES, pattern)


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
