"""The queue of notification and reconfiguration scripts.

At most 16 scripts run at the same time. If there are more than 256, the oldest waiting script is dropped.

A script that exits with status 1 or is killed by a signal runs again, 10 times in all. The delay doubles each time. Any
other status is final.

See the section "script execution" of sentinel.c.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Final

import attrs

QUEUE_MAX: Final = 256
RUNNING_MAX: Final = 16
TRIES_MAX: Final = 10
RETRY_STATUS: Final = 1


@attrs.define(eq=False)
class Job:
    """One script with its arguments."""

    job_id: int
    argv: tuple[str, ...]
    tries: int = 0
    is_running: bool = False
    pid: int = 0
    start_ms: int = 0
    """For a running script, the time of its start. For a waiting one, the earliest time for its next start."""


@attrs.define(eq=False)
class ScriptQueue:
    """The scripts of one Sentinel, oldest first."""

    jobs: list[Job] = attrs.field(factory=list)
    _ids: Iterator[int] = attrs.field(factory=lambda: itertools.count(1))

    @property
    def running(self) -> int:
        return sum(job.is_running for job in self.jobs)

    def schedule(self, *argv: str) -> None:
        """Queue a script. If the queue is full, drop the oldest waiting script."""
        self.jobs.append(Job(next(self._ids), argv))
        if len(self.jobs) > QUEUE_MAX:
            self.jobs.remove(next(job for job in self.jobs if not job.is_running))

    def take_due(self, now_ms: int) -> list[Job]:
        """Mark the scripts that may start now as running, and return them."""
        free = RUNNING_MAX - self.running
        due = [job for job in self.jobs if not job.is_running and job.start_ms <= now_ms][: max(free, 0)]
        for job in due:
            job.is_running = True
            job.start_ms = now_ms
            job.tries += 1
        return due

    def find(self, job_id: int) -> Job | None:
        return next((job for job in self.jobs if job.job_id == job_id), None)

    def end(self, job: Job, *, status: int, signal: int, now_ms: int, retry_delay_ms: int) -> bool:
        """Note the end of a script. Return False if it failed and will not run again."""
        job.is_running = False
        job.pid = 0
        if (signal or status == RETRY_STATUS) and job.tries != TRIES_MAX:
            job.start_ms = now_ms + retry_delay_ms * 2 ** (job.tries - 1)
            return True
        self.jobs.remove(job)
        return not (signal or status)

    def overdue(self, now_ms: int, runtime_max_ms: int) -> list[Job]:
        """Return the scripts that have run for more than ``runtime_max_ms``."""
        return [job for job in self.jobs if job.is_running and job.pid and now_ms - job.start_ms > runtime_max_ms]
