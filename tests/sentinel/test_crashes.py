"""Sentinels and a master whose process is gone. The simulated machine refuses connections then."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base.errors import ConfigError
from cluster.sentinel import directives, info
from cluster.simulation.machines.sentinel import MASTER
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.sentinel.scenarios import break_link, connections, events, has_new_master, is_master, refresh, started, write

pytestmark = pytest.mark.ci

DOWN_AFTER_MS = 4000
WAIT_MS = 2000
"""A time in which a crash is noticed, and silence is not."""


def given_sentinels(seed: int = 1, *, has_crash_timeout: bool = True, **options: Any) -> World:
    usual = {"nodes": 2, "sentinels": 1, "down_after_milliseconds": DOWN_AFTER_MS}
    usual |= {"crash_timeout": 500} if has_crash_timeout else {}
    world = started(seed, **usual | options)
    world.run(1000)  # A Sentinel connects to a server only once a second.
    return world


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.slow)])
def test_a_master_that_has_crashed_is_replaced_within_a_second(seed: int) -> None:
    world = given_sentinels(seed, nodes=3, sentinels=3)
    world.nodes[0].kill()

    took_ms = world.run_until(lambda: has_new_master(world), 5000)

    assert 500 <= took_ms <= 1000
    world.run_until(lambda: "+switch-master" in events(world), 5000)
    assert {"+sdown", "+odown", "+promoted-slave"} <= events(world)
    assert "-sdown" not in events(world)


def test_a_master_that_restarts_sooner_is_not_down() -> None:
    world = given_sentinels()

    for _ in range(3):
        perform(world, "kill node0; wait 300; start node0; wait 1700")

    assert "+sdown" not in events(world)


@pytest.mark.parametrize("firewall", ["", "inbound", "inbound drop"])
def test_a_master_behind_a_firewall_that_refuses_connections_has_not_crashed(firewall: str) -> None:
    world = given_sentinels()
    perform(world, f"reject node0 {firewall}")

    world.run(DOWN_AFTER_MS * 3 // 4)

    assert "+sdown" not in events(world)


def test_a_master_whose_replicas_are_connected_has_not_crashed() -> None:
    """The proxy between it and the Sentinel has crashed."""
    world = given_sentinels()
    master, (sentinel,) = world.nodes[0], world.sentinels
    for end in connections(sentinel, master):
        world.network.end_proxy(end)
    world.network.rejected[sentinel.ip, master.ip] = True

    world.run(WAIT_MS)

    assert sentinel.watched.link.has_hung_up
    assert "+sdown" not in events(world)


def test_without_a_working_replica_the_master_has_the_usual_time_to_return() -> None:
    """A failover that fails would delay the next one by minutes."""
    world = given_sentinels(priorities=[0])
    world.nodes[0].kill()

    world.run(WAIT_MS)

    assert "+sdown" not in events(world)


@pytest.mark.parametrize("master_saves", [True, False])
def test_crash_timeout_promotes_a_replica_of_unknown_persistence_only_if_the_master_saves_nothing(
    master_saves: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Redis and Hashslot 0.7 report no persistence level."""
    receive = info.receive

    def receive_without_level(ctx: Any, to: Any, text: bytes) -> None:
        receive(ctx, to, text.replace(b"persistence_level", b"other") if b"role:slave" in text else text)

    monkeypatch.setattr(info, "receive", receive_without_level)
    world = given_sentinels()
    world.nodes[0].command("CONFIG", "SET", "appendonly", "no", "save", "3600 1" if master_saves else "")
    refresh(world)
    world.nodes[0].kill()

    world.run(WAIT_MS)

    assert has_new_master(world) is not master_saves


@pytest.mark.parametrize("down_ms", [700, 2500])
def test_a_master_whose_replicas_were_not_in_sync_has_the_usual_time_to_return(down_ms: int) -> None:
    world = given_sentinels()
    break_link(world, 1)
    world.run(down_ms)
    world.nodes[0].kill()

    world.run(WAIT_MS)

    assert "+sdown" not in events(world)


def test_a_replica_that_was_loading_its_snapshot_was_not_in_sync() -> None:
    """Its link comes up after the load, and so seems to have lasted until the crash."""
    world = given_sentinels(caches=[0])
    perform(world, "stop node1; erase node1 data; load-time node1 1000; start node1; until node1 received 9000")
    write(world.nodes[0])
    perform(world, "wait 300; kill node0")

    world.run(WAIT_MS + 1000)

    assert "+sdown" not in events(world)


def test_a_replica_that_lacks_what_the_master_has_reported_was_not_in_sync() -> None:
    """Its link seems to be up, but delivers nothing."""
    world = given_sentinels(caches=[0])
    master, replica = world.nodes
    world.network.cut.add((master.ip, replica.ip))
    write(master)
    refresh(world)
    master.kill()
    break_link(world, 1)

    world.run(WAIT_MS)

    assert "+sdown" not in events(world)


@pytest.mark.parametrize("master_saves", [True, False])
def test_crash_timeout_needs_the_whole_stream_also_if_the_master_saves_nothing(master_saves: bool) -> None:
    """The link ends with a reset, just after a write that has not arrived."""
    world = given_sentinels(caches=[] if master_saves else [0])
    master, replica = world.nodes
    refresh(world)
    world.network.cut.add((master.ip, replica.ip))
    write(master)
    master.kill()
    break_link(world, 1)

    world.run(WAIT_MS)

    assert not has_new_master(world)


def test_the_whole_stream_of_an_earlier_process_allows_no_early_failover() -> None:
    world = given_sentinels()
    master, replica = world.nodes
    perform(world, "kill node0; wait 50")
    world.network.rejected[replica.ip, master.ip] = True
    perform(world, "start node0; wait 5000")
    write(master)
    assert replica.replication.state.has_whole_stream
    master.kill()

    world.run(WAIT_MS)

    assert "+sdown" not in events(world)


def test_after_a_crash_a_replica_that_was_in_sync_wins_against_a_better_priority() -> None:
    world = given_sentinels(nodes=3, priorities=[1])
    break_link(world, 1)
    world.run(2000)
    world.nodes[0].kill()

    world.run_until(lambda: has_new_master(world), 1000)

    assert not is_master(world.nodes[1])


def test_by_default_a_master_that_restarts_stays_the_master() -> None:
    world = given_sentinels(has_crash_timeout=False)

    perform(world, f"kill node0; wait {WAIT_MS}; start node0; wait {DOWN_AFTER_MS + 500 - WAIT_MS}")

    assert "+sdown" not in events(world)
    assert not has_new_master(world)


def test_0_turns_it_off() -> None:
    world = given_sentinels()
    world.sentinels[0].command("SENTINEL", "SET", MASTER, "crash-timeout", 0)
    world.nodes[0].kill()

    took_ms = world.run_until(lambda: has_new_master(world), 2 * DOWN_AFTER_MS)

    assert took_ms > DOWN_AFTER_MS * 0.9


def test_the_directive_is_saved_only_if_it_is_not_at_its_default() -> None:
    """Redis-sentinel does not start with a file that has it."""
    (sentinel,) = given_sentinels(nodes=1, has_crash_timeout=False).sentinels

    assert not any(line.startswith("crash-timeout") for line in sentinel.saved_lines())
    sentinel.command("SENTINEL", "SET", MASTER, "crash-timeout", 700)
    sentinel.kill()
    sentinel.start()
    assert sentinel.watched.crash_timeout_ms == 700
    with pytest.raises(ConfigError, match="negative time parameter"):
        directives.apply(sentinel.sentinel_engine.ctx, ["crash-timeout", MASTER, "-1"])
