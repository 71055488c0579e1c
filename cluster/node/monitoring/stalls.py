"""Reports stalls outside of commands to the latency monitor, by timing trio's task steps and garbage collections."""

from __future__ import annotations

import gc
from typing import Final

import trio

from cluster.base import clock
from cluster.node.monitoring.latency_monitor import LatencyMonitor

REACTOR_TASK: Final = "reactor"
"""The name of the task that times its own iterations, because one of its steps runs many and also waits for input."""


class StallDetector(trio.abc.Instrument):
    """The hooks into trio and the garbage collector. They cost nothing while they are disabled."""

    def __init__(self, latency: LatencyMonitor) -> None:
        self._latency = latency
        self._is_enabled = False
        self._step_began_us = 0
        self._collection_began_us = 0
        self._collection_us = 0

    def set_enabled(self, is_enabled: bool) -> None:
        """Install or remove the hooks. Call it from a trio task."""
        if is_enabled == self._is_enabled:
            return
        self._is_enabled = is_enabled
        if is_enabled:
            self._step_began_us = clock.monotonic_us()
            trio.lowlevel.add_instrument(self)
            gc.callbacks.append(self._time_collection)
        else:
            trio.lowlevel.remove_instrument(self)
            gc.callbacks.remove(self._time_collection)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._step_began_us = clock.monotonic_us()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if self._collection_us:
            self._latency.note(b"garbage-collection", self._collection_us)
            self._collection_us = 0
        elapsed_us = 0 if task.name == REACTOR_TASK else clock.monotonic_us() - self._step_began_us
        self._latency.note_remainder(b"background-task", elapsed_us)

    def _time_collection(self, phase: str, _details: dict[str, int]) -> None:
        """Keep the duration for later, because a collection can interrupt code that iterates over the events."""
        if phase == "start":
            self._collection_began_us = clock.monotonic_us()
        else:
            self._collection_us = max(self._collection_us, clock.monotonic_us() - self._collection_began_us)
