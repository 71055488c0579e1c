"""One CPU core for a simulation. Only Linux lets a process choose; elsewhere nothing changes.

Only one thread of a simulation runs at a time. The kernel would wake each one on an idle core, whose caches are cold.
On one core, it would let the woken thread preempt the other, which still holds the interpreter's lock.
"""

from __future__ import annotations

import select
from collections.abc import Callable

from cluster.base import system


def stay_on_one_core() -> Callable[[], None]:
    """Keep this thread, and the threads that it starts, on one core. Return the function that frees this thread."""
    allowed = system.allowed_cpus()
    select.select([], [], [], 0.001)  # The kernel wakes the thread on the core that has the least to do.
    if (core := system.present_cpu()) is not None:
        system.set_cpus(0, {core})
    system.set_batch_scheduling(True)

    def free() -> None:
        system.set_cpus(0, allowed)
        system.set_batch_scheduling(False)

    return free
