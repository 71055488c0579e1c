"""The limit for the work of one command.

Work is counted, never timed. So a master, its replicas and the append-only file agree on every refusal.
"""

from __future__ import annotations

from typing import Final

from cluster.errors import CommandError

STEPS_MAX: Final = 2_000_000
BYTES_PER_STEP: Final = 128


class Work:
    """The steps that a command has left. A step is one visited value, or 128 bytes of text."""

    __slots__ = ("_steps", "patterns")

    def __init__(self) -> None:
        self._steps = STEPS_MAX
        self.patterns: set[str] = set()
        """The regular expressions whose compilation is counted already."""

    def spend(self, steps: int) -> None:
        """Count steps. Raises CommandError beyond the limit."""
        self._steps -= steps
        if self._steps < 0:
            raise CommandError(b"ERR the JSON command needs more than %d steps" % STEPS_MAX)

    def spend_bytes(self, count: int) -> None:
        """Count the steps for one text."""
        self.spend(1 + count // BYTES_PER_STEP)
