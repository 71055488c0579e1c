"""Tests that stalls outside of commands reach the latency monitor."""

from __future__ import annotations

import gc

import trio

from cluster.node.monitoring.stalls import REACTOR_TASK, StallDetector
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness


def test_each_stall_is_recorded_once_under_its_most_specific_name(bench: ServerHarness, still_time: FakeClock) -> None:
    latency = bench.server.latency
    bench.server.settings.latency_monitor_threshold = 10

    class SlowGarbage(list[object]):
        def __del__(self) -> None:
            still_time.pass_ms(20)

    async def stall() -> None:
        detector = StallDetector(latency)
        detector.set_enabled(True)
        cycle = SlowGarbage()
        cycle.append(cycle)
        del cycle
        gc.collect()
        still_time.pass_ms(130)
        latency.note(b"fork", 100_000)
        await trio.lowlevel.checkpoint()
        trio.lowlevel.current_task().name = REACTOR_TASK
        still_time.pass_ms(500)
        await trio.lowlevel.checkpoint()
        detector.set_enabled(False)

    trio.run(stall)
    recorded = {event: spikes.total_ms for event, spikes in latency.events.items()}
    assert recorded == {b"fork": 100, b"garbage-collection": 20, b"background-task": 30}
