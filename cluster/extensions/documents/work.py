"""The limit for the work of one command.

A replica and the append-only file have no limit: they must do what the master has done, which may be Redis.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.base.errors import CommandError

STEPS_MAX: Final = 2_000_000
BYTES_PER_STEP: Final = 128
MATCHING_MS_MAX: Final = 1000


class Work:
    """The steps that a command has left. A step is one visited value, or 128 bytes of text."""

    __slots__ = ("_steps", "begin_write", "is_limited", "matching_ms", "patterns")

    def __init__(self, *, is_limited: bool = True, begin_write: Callable[[], None] = lambda: None) -> None:
        self.begin_write = begin_write
        """Called before a stored document changes (``Keyspace.begin_write``)."""
        self.is_limited = is_limited
        self.matching_ms = 0
        """The time that regular expressions have taken."""
        self._steps = STEPS_MAX
        self.patterns: set[str] = set()
        """The regular expressions whose compilation is counted already."""

    def spend(self, steps: int) -> None:
        """Count steps. Raises CommandError beyond the limit."""
        self._steps -= steps
        if self._steps < 0 and self.is_limited:
            raise CommandError(b"ERR the JSON command needs more than %d steps" % STEPS_MAX)

    def spend_bytes(self, count: int) -> None:
        """Count the steps for one text."""
        self.spend(1 + count // BYTES_PER_STEP)
