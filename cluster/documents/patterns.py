"""The regular expressions of ``=~``, matched without backtracking.

Python's matcher can take exponential time, and a timeout would let a master and its replica disagree. So Python only
parses the expression, and matches single characters. Each part of the expression maps a set of positions in the text
to the set of positions after it, and counts that work. Like Redis, this has no backreferences and no lookaround.
"""

from __future__ import annotations

import functools
import re
import warnings
from collections.abc import Callable, Set
from re import _compiler, _parser  # type: ignore[attr-defined]
from typing import Any, Final

from cluster.documents.work import Work
from cluster.errors import CommandError

PATTERN_LENGTH_MAX: Final = 512
GROUPS_MAX: Final = 32
_STEPS_TO_COMPILE: Final = 200
"""The work for each character of an expression."""
_ATOMS: Final = ("LITERAL", "NOT_LITERAL", "ANY", "IN", "AT")

_Part = Callable[[str, Set[int], Work], Set[int]]


def is_found(pattern: str, text: str, work: Work) -> bool:
    """Return True if a part of the text matches. Raises CommandError."""
    if pattern not in work.patterns:
        if len(pattern) > PATTERN_LENGTH_MAX or pattern.count("(") > GROUPS_MAX:
            message = b"ERR a regular expression can have at most %d characters and %d groups"
            raise CommandError(message % (PATTERN_LENGTH_MAX, GROUPS_MAX))
        work.spend(_STEPS_TO_COMPILE * len(pattern))
        work.patterns.add(pattern)
    work.spend(len(text) // 4)
    return bool(_compiled(pattern)(text, set(range(len(text) + 1)), work))


@functools.lru_cache(maxsize=256)
def _compiled(pattern: str) -> _Part:
    try:
        with warnings.catch_warnings(action="error"):  # Python only warns of [[:alpha:]], and reads it otherwise.
            parsed = _parser.parse(pattern)
        return _sequence(parsed, parsed.state.flags)
    except (re.error, Warning, OverflowError, ValueError) as failure:
        raise CommandError(b"ERR unsupported regular expression: " + str(failure).encode(errors="replace")) from None


def _sequence(nodes: Any, flags: int) -> _Part:
    parts = [_part(kind, argument, flags) for kind, argument in nodes]

    def follow(text: str, positions: Set[int], work: Work) -> Set[int]:
        work.spend(1 + len(positions) // 4)
        for part in parts:
            if not (positions := part(text, positions, work)):
                break
        return positions

    return follow


def _part(kind: Any, argument: Any, flags: int) -> _Part:
    if kind.name in _ATOMS:
        if argument is _parser.AT_END and not flags & re.MULTILINE:
            argument = _parser.AT_END_STRING  # Python's $ also matches before a final newline.
        return _atom(_compiler.compile(_parser.SubPattern(_parser.State(), [(kind, argument)]), flags))
    if kind.name == "SUBPATTERN":
        _group, added, removed, nodes = argument
        return _sequence(nodes, (flags | added) & ~removed)
    if kind.name == "BRANCH":
        branches = [_sequence(nodes, flags) for nodes in argument[1]]
        return lambda text, positions, work: {end for branch in branches for end in branch(text, positions, work)}
    if kind.name in ("MAX_REPEAT", "MIN_REPEAT"):
        return _repetition(argument[0], argument[1], _sequence(argument[2], flags))
    raise re.error("backreferences, lookaround and atomic groups are not available")


def _atom(atom: re.Pattern[str]) -> _Part:
    def follow(text: str, positions: Set[int], work: Work) -> Set[int]:
        work.spend(1 + len(positions) // 4)
        return {found.end() for position in positions if (found := atom.match(text, position))}

    return follow


def _repetition(fewest: int, most: int, part: _Part) -> _Part:
    def follow(text: str, positions: Set[int], work: Work) -> Set[int]:
        for _ in range(fewest):
            if not (positions := part(text, positions, work)):
                return positions
        work.spend(len(positions) // 4)
        reached = set(positions)
        for _ in range(most - fewest):
            if not (positions := part(text, positions, work) - reached):
                break
            reached |= positions
        return reached

    return follow
