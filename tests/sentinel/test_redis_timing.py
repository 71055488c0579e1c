"""Tests of the times at which a Sentinel acts, by default and with ``failover-behavior redis``."""

from __future__ import annotations

import pytest

from cluster.simulation.world import World
from tests.sentinel.scenarios import LIMIT_MS, events, has_new_master, started

pytestmark = [pytest.mark.ci, pytest.mark.parametrize("behavior", ["hashslot", "redis"])]

SHORTEST_TICK_MS = 50


def time_of(world: World, event: str) -> int:
    """Wait for an event, and return the time of its first occurrence."""
    world.run_until(lambda: event in events(world), LIMIT_MS)
    return min(int(line.split()[0]) for each in world.sentinels for line in each.log if line.split()[1] == event)


def test_a_closed_connection_shortens_down_after_milliseconds_only_with_hashslot(behavior: str) -> None:
    world = started(nodes=1, sentinels=1, down_after_milliseconds=3000, failover_behavior=behavior)
    sentinel = world.sentinels[0]
    world.run(1000)  # A Sentinel connects at most once a second.
    world.run_until(lambda: sentinel.now_ms - sentinel.watched.link.last_available_ms > 700, 2000)
    killed_ms = world.now_ms

    world.nodes[0].kill()

    low_ms, high_ms = (3000, 3200) if behavior == "redis" else (2700, 2850)
    assert low_ms <= time_of(world, "+sdown") - killed_ms <= high_ms


def test_each_step_of_a_failover_waits_for_a_tick_only_with_failover_behavior_redis(behavior: str) -> None:
    world = started(nodes=2, sentinels=1, failover_behavior=behavior)

    world.nodes[0].kill()

    steps = ("+elected-leader", "+selected-slave", "+failover-state-wait-promotion", "+promoted-slave")
    elected_ms, selected_ms, told_ms, promoted_ms = (time_of(world, event) for event in steps)
    if behavior == "redis":
        assert min(selected_ms - elected_ms, told_ms - selected_ms) >= SHORTEST_TICK_MS
    else:
        assert told_ms - elected_ms < SHORTEST_TICK_MS
    assert promoted_ms - told_ms < SHORTEST_TICK_MS  # Until then, clients would write to a master that returns.


@pytest.mark.parametrize("lead_ms", [2000, -500], ids=["down", "not yet down"])
def test_a_replica_that_missed_the_failover_waits_for_two_failover_timeouts_only_with_failover_behavior_redis(
    behavior: str, lead_ms: int
) -> None:
    world = started(nodes=2, sentinels=1, failover_timeout=3000, failover_behavior=behavior)
    master, replica = world.nodes
    assert replica.command("SAVE", wait_ms=1000)
    first, second = (replica, master) if lead_ms > 0 else (master, replica)
    first.kill()
    world.run(abs(lead_ms))
    second.kill()
    tried_ms = time_of(world, "+try-failover")
    world.run(200)

    replica.start()

    world.run_until(lambda: "+promoted-slave" in events(world) and has_new_master(world), LIMIT_MS)
    assert (time_of(world, "+selected-slave") - tried_ms >= 6000) == (behavior == "redis")
