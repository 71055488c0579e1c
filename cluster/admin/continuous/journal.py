"""The follower's messages. A condition that lasts is printed once, and stored as a note that explains the gap."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.admin.cli_context import Context
from cluster.admin.continuous.archive import PointLog
from cluster.admin.continuous.points import Note, Record
from cluster.admin.errors import AdminError
from cluster.base.clock import unix_ms

PATIENCE_MS: Final = 2000
"""Conditions that end sooner, such as a disagreement during a slot migration, cause no gap."""
_CHANGE_MS: Final = 30_000
"""A condition whose text keeps changing is reported this often."""
_POINTS: Final = "points"


class Journal:
    """Each condition has a key. One that is ``failing`` needs the operator, and makes the exit status 1."""

    def __init__(self, context: Context, log: PointLog) -> None:
        self._context, self._console, self._log = context, context.console, log
        self._due_ms: dict[str, int] = {}
        self._reported: dict[str, str] = {}
        self._failures: dict[str, str] = {}

    @property
    def failures(self) -> list[str]:
        return list(self._failures.values())

    def append(self, record: Record) -> bool:
        """Store a record, and return whether that has worked."""
        try:
            self._log.append(record)
        except (OSError, AdminError) as error:
            if _POINTS not in self._failures:
                reason = error.strerror if isinstance(error, OSError) else str(error).removeprefix("[ERR] ")
                self._failures[_POINTS] = f"Cannot write restore points to {self._log.directory}: {reason}."
                self._console.error(f"[ERR] {self._failures[_POINTS]}")
            return False
        if failure := self._failures.pop(_POINTS, ""):
            self.say("Restore points are written again.")
            self.note(failure)
        return True

    def note(self, text: str, *, is_warning: bool = False) -> None:
        self.append(Note(unix_ms(), text, is_warning))

    def say(self, text: str) -> None:
        self._console.line(text)
        self._console.flush()

    def warn(self, text: str) -> None:
        self._console.warn(f"*** WARNING: {text}")

    def lasting(self, key: str, text: str, after_ms: int = PATIENCE_MS) -> None:
        """Warn of a condition once it has lasted for some time."""
        now_ms = self._context.now_ms()
        if now_ms >= self._due_ms.setdefault(key, now_ms + after_ms) and self._reported.get(key) != text:
            self._reported[key], self._due_ms[key] = text, now_ms + _CHANGE_MS
            self.warn(text)
            self.note(text)

    def failing(self, key: str, text: str, *, is_warning: bool = False) -> None:
        if key not in self._failures:
            self._console.error(f"[ERR] {text}")
            self.note(text, is_warning=is_warning)
        self._failures[key] = self._reported[key] = text

    def standing(self, key: str, texts: Sequence[str]) -> None:
        """Report the first of the failures that there are now, or their end."""
        if texts:
            self.failing(key, texts[0])
        else:
            self.resolved(key, "")

    def resolved(self, key: str, text: str) -> None:
        """End a condition, and print the text if the condition was reported."""
        self._due_ms.pop(key, None)
        self._failures.pop(key, None)
        if self._reported.pop(key, None) and text:
            self.say(text)
