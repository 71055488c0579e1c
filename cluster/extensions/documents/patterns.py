"""The regular expressions of ``=~``. Their library backtracks, so it gets a limit for its time."""

from __future__ import annotations

import functools
import math
import re
from typing import Any, Final

import regex

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.extensions.documents.work import MATCHING_MS_MAX, Work

PATTERN_LENGTH_MAX: Final = 512
GROUPS_MAX: Final = 32
UNROLLED_LENGTH_MAX: Final = 50_000
_STEPS_TO_COMPILE: Final = 200
"""The work for each character of an expression."""
_REPETITION: Final = re.compile(r"(\)?)(?:\{([0-9]+)|\+)")
_EXTENSION: Final = re.compile(r"(?<!\\)(?:\\\\)*(?:\(\?(?![imsu-]*[:)]|P?<\w)|\\[1-9g])")
_END: Final = re.compile(r"(\\.|\[(?:\\.|[^\\\]])*\])|\$")
_MULTILINE: Final = re.compile(r"\(\?[isu]*m")


def is_found(pattern: str, text: str, work: Work) -> bool:
    """Return True if a part of the text matches. Raises CommandError."""
    if pattern not in work.patterns:
        size = _checked_size(pattern) if work.is_limited else 0
        work.spend(_STEPS_TO_COMPILE * len(pattern) + size)
        work.patterns.add(pattern)
    compiled, began_ms = _compiled(pattern), clock.monotonic_ms()
    seconds = max(MATCHING_MS_MAX - work.matching_ms, 0) / 1000 if work.is_limited else None
    try:
        return compiled.search(text, timeout=seconds) is not None
    except (TimeoutError, MemoryError):
        raise CommandError(b"ERR the regular expressions need more than %d ms" % MATCHING_MS_MAX) from None
    finally:
        work.matching_ms += clock.monotonic_ms() - began_ms


def _checked_size(pattern: str) -> int:
    """Return an upper bound on the length of a regex with its repetitions expanded. Raises CommandError."""
    if len(pattern) <= PATTERN_LENGTH_MAX and pattern.count("(") <= GROUPS_MAX:
        if _EXTENSION.search(pattern):
            raise CommandError(b"ERR unsupported regular expression: it has a backreference, lookaround or extension")
        counts = [(group, int(fewest or 1) + 1) for group, fewest in _REPETITION.findall(pattern)]
        size = len(pattern) + sum(count for group, count in counts if not group)
        if (size := size * math.prod(count for group, count in counts if group)) <= UNROLLED_LENGTH_MAX:
            return size
    message = b"ERR a regular expression can have at most %d characters, %d with its repetitions, and %d groups"
    raise CommandError(message % (PATTERN_LENGTH_MAX, UNROLLED_LENGTH_MAX, GROUPS_MAX))


@functools.lru_cache(maxsize=16)
def _compiled(pattern: str) -> Any:
    if not _MULTILINE.search(pattern):  # The library's $ also matches before a final newline.
        pattern = _END.sub(lambda found: found[1] or r"\Z", pattern)
    try:
        return regex.compile(pattern, cache_pattern=False)
    except (regex.error, OverflowError, ValueError, RecursionError) as failure:
        raise CommandError(b"ERR unsupported regular expression: " + str(failure).encode(errors="replace")) from None
