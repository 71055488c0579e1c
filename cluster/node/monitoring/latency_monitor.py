"""The latency monitor: the slow events that LATENCY reports (latency.c).

An event is recorded if it took at least latency-monitor-threshold. Only the worst sample of a second is kept, and the
last 160 samples of an event.

Units: Unix seconds and milliseconds.
"""

from __future__ import annotations

from collections import deque
from typing import Final

import attrs

from cluster.base import clock
from cluster.base.settings import Settings
from cluster.store.sessions.statistics import Statistics

SAMPLES_MAX: Final = 160  # LATENCY_TS_LEN
_AOF_EVENTS: Final = frozenset({b"aof-write", b"aof-fsync-always"})


@attrs.define
class Spikes:
    """The samples of one event, oldest first: [Unix second, ms]."""

    samples: deque[list[int]] = attrs.field(factory=lambda: deque(maxlen=SAMPLES_MAX))
    worst_ms: int = 0
    total_ms: int = 0
    count: int = 0


class LatencyMonitor:
    """The slow events of one server."""

    def __init__(self, settings: Settings, statistics: Statistics) -> None:
        self._settings = settings
        self._statistics = statistics
        self.events: dict[bytes, Spikes] = {}
        self._recorded_us = 0

    def note(self, event: bytes, duration_us: int) -> None:
        """Record an event's duration if it reaches the threshold. Events of the AOF also count for INFO debug."""
        if event in _AOF_EVENTS:
            self._statistics.aof_us += duration_us
        threshold_ms = self._settings.latency_monitor_threshold
        duration_ms = duration_us // 1000
        if not threshold_ms or duration_ms < threshold_ms:
            return
        self._recorded_us += duration_us
        spikes = self.events.setdefault(event, Spikes())
        spikes.worst_ms = max(spikes.worst_ms, duration_ms)
        spikes.total_ms += duration_ms
        spikes.count += 1
        second = clock.system_unix_ms() // 1000
        if spikes.samples and spikes.samples[-1][0] == second:
            spikes.samples[-1][1] = max(spikes.samples[-1][1], duration_ms)
        else:
            spikes.samples.append([second, duration_ms])

    def note_remainder(self, event: bytes, duration_us: int) -> None:
        """Record the part of a stall that the events since the last call do not explain.

        For example, an event-loop iteration of 130 ms with a recorded command of 100 ms counts as 30 ms.
        """
        self.note(event, duration_us - self._recorded_us)
        self._recorded_us = 0

    def reset(self, event: bytes | None = None) -> int:
        """Remove one event, in upper or lower case, or all events; return how many were removed."""
        gone = [name for name in self.events if event is None or name.lower() == event.lower()]
        for name in gone:
            del self.events[name]
        return len(gone)
