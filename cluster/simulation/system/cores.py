"""One processor core for a simulation. Only Linux lets a process choose; elsewhere nothing changes.

Only one thread of a simulation runs at a time. The kernel would wake each one on an idle core, whose caches are cold.
"""

from __future__ import annotations

import os
import select
import sys
from collections.abc import Callable
from pathlib import Path

_CORE_FIELD = 36
"""The place of ``processor`` in /proc/PID/stat, behind the program's name; see proc(5)."""


def stay_on_one_core() -> Callable[[], None]:
    """Keep this thread, and the threads that it starts, on one core. Return the function that frees this thread."""
    if sys.platform == "linux":
        allowed = os.sched_getaffinity(0)
        select.select([], [], [], 0.001)  # The kernel wakes the thread on the core that has the least to do.
        try:
            core = int(Path("/proc/thread-self/stat").read_bytes().rpartition(b")")[2].split()[_CORE_FIELD])
            os.sched_setaffinity(0, {core})
        except OSError:
            return lambda: None
        return lambda: os.sched_setaffinity(0, allowed)
    return lambda: None
