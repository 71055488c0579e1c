"""Injects an error, a short write or a delay into a single system call.

Eligible calls are file writes, fsyncs, renames, and sends to other machines that find buffer space. They are counted
per machine, so a planned failure survives a restart. Pipes and loopback connections never fail.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Final, Literal, TypeAlias

from cluster.simulation.system.descriptors import os_error
from cluster.simulation.system.scheduler import Scheduler

Call: TypeAlias = Literal["write", "sync", "rename", "send"]
Outcome: TypeAlias = Literal["error", "short", "late"]

OUTCOMES: Final[dict[Call, tuple[Outcome, ...]]] = {
    "write": ("error", "short", "late"),
    "sync": ("error", "late"),
    "rename": ("error", "late"),
    "send": ("error", "short", "late"),
}
"""The possible outcomes of each call.

error   The call raises its code in ``ERRORS``, and changes nothing. A connection stays open. A sync loses pages.
short   The call takes a first part of the bytes. The plan waits for a call with at least two bytes.
late    The call blocks its thread, and then succeeds. A send returns at once, and its connection stalls.
"""
ERRORS: Final[dict[Call, int]] = {"write": errno.EIO, "sync": errno.EIO, "rename": errno.EIO, "send": errno.ENOBUFS}
LATE_MS: Final = 3000
"""The usual delay of a late call. It exceeds the two seconds for which ``appendfsync everysec`` postpones a write."""


@dataclass(eq=False)
class Failure:
    """The plan for one call."""

    call: Call
    outcome: Outcome
    after: int
    """The number of calls of this kind that have yet to pass."""
    late_ms: int
    happened_ms: int | None = None
    """The time of the call, in the world's time; None until then."""


class FailingCalls:
    """The planned failures of one machine."""

    def __init__(self, scheduler: Scheduler, rng: Random) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self.planned: list[Failure] = []
        """The failures whose calls have not come. Removing one cancels it."""
        self.last_ms = 0
        """The end of the last call with a failure, in the world's time; 0: none has come."""

    def plan(self, failure: Failure) -> None:
        """Schedule a failure. Raises ValueError for one that a real kernel cannot produce."""
        if failure.outcome not in OUTCOMES.get(failure.call, ()):
            raise ValueError(f"the call {failure.call!r} cannot have the outcome {failure.outcome!r}")
        if failure.after < 0 or failure.late_ms <= 0:
            raise ValueError("after must be at least 0, and late_ms at least 1")
        self.planned.append(failure)

    def apply(self, call: Call, data: bytes, delay: Callable[[int], None]) -> bytes:
        """Give a call its planned outcome, and return the bytes that it takes. A late call runs ``delay(late_ms)``."""
        if (failure := self._count(call, len(data))) is None:
            return data
        if failure.outcome == "error":
            raise os_error(ERRORS[call])
        if failure.outcome == "short":
            return data[: self._rng.randrange(1, len(data))]
        delay(failure.late_ms)
        return data

    def _count(self, call: Call, size_bytes: int) -> Failure | None:
        """Count a call, and return its failure if it has one. A second failure that is due waits for the next call."""
        due = None
        for failure in self.planned:
            if failure.call != call:
                continue
            if failure.after:
                failure.after -= 1
            elif due is None and (failure.outcome != "short" or size_bytes > 1):
                due = failure
        if due is not None:
            self.planned.remove(due)
            due.happened_ms = self._scheduler.now_ms
            self.last_ms = due.happened_ms + due.late_ms * (due.outcome == "late")
        return due
