"""Tests of the counters behind INFO."""

from __future__ import annotations

from cluster.store.sessions.statistics import RateMeter


def test_instantaneous_rate_falls_to_zero_within_two_samples_of_an_idle_server() -> None:
    meter = RateMeter()
    for tick in range(1, 21):
        meter.sample(50 * tick, 100 * tick)
    assert meter.per_second() == 500

    meter.sample(1000, 3000)
    meter.sample(1000, 4000)

    assert meter.per_second() == 0
