"""Sentinels and a master whose process is gone. The simulated machine refuses connections then."""

from __future__ import annotations

import pytest

from cluster.errors import ConfigError
from cluster.sentinel import directives
from cluster.simulation.faults import KINDS
from cluster.simulation.sentinel.world import MASTER, SentinelWorld

DOWN_AFTER_MS = 30_000


def given_sentinels(seed: int = 1, crash_timeout: int = 500) -> SentinelWorld:
    world = SentinelWorld(seed, down_after_milliseconds=DOWN_AFTER_MS, crash_timeout=crash_timeout)
    world.create()
    world.run(3000)
    return world


def has_new_master(world: SentinelWorld) -> bool:
    return any(not server.replication.state.is_replica for server in world.nodes[1:])


def events(world: SentinelWorld) -> set[str]:
    return {name for sentinel in world.sentinels for _, name, _ in sentinel.events}


@pytest.mark.parametrize("seed", range(5))
def test_a_master_that_has_crashed_is_replaced_within_a_second(seed: int) -> None:
    world = given_sentinels(seed)
    world.nodes[0].kill()

    took_ms = world.run_until(lambda: has_new_master(world), 5000)

    assert 500 <= took_ms <= 1000
    world.run_until(lambda: "+switch-master" in events(world), 5000)
    assert {"+sdown", "+odown", "+promoted-slave"} <= events(world)
    assert "-sdown" not in events(world)


def test_a_master_that_restarts_sooner_is_not_down() -> None:
    world = given_sentinels()

    for _ in range(5):
        KINDS["crash"](world, [world.nodes[0]], 300)
        world.run(2000)

    assert "+sdown" not in events(world)


@pytest.mark.parametrize("firewall", [0, 1, 2])
def test_a_master_behind_a_firewall_that_refuses_connections_has_not_crashed(firewall: int) -> None:
    world = given_sentinels()
    KINDS["reject"](world, [world.nodes[0]], firewall)

    world.run(DOWN_AFTER_MS // 2)

    assert "+sdown" not in events(world)


def test_a_master_whose_replicas_are_connected_has_not_crashed() -> None:
    """The proxy between it and the Sentinels has crashed."""
    world = given_sentinels()
    master, sentinels = world.nodes[0], world.sentinels
    for sentinel in sentinels:
        for end in world.network.links_of(sentinel):
            if getattr(end, "port", 0) == master.settings.port:
                world.network.end_proxy(end)
        world.network.rejected[sentinel.ip, master.ip] = True

    world.run(DOWN_AFTER_MS // 2)

    assert "+sdown" not in events(world)


def test_without_a_working_replica_the_master_has_the_usual_time_to_return() -> None:
    """A failover that fails would delay the next one by minutes."""
    world = given_sentinels()
    for server in world.nodes:
        server.settings.replica_priority = 0
    world.run(11_000)  # Until the next INFO.
    world.nodes[0].kill()

    world.run(5000)

    assert "+sdown" not in events(world)


def break_link(world: SentinelWorld, index: int) -> None:
    """Disconnect a replica from the master, and keep it from connecting again."""
    master, replica = world.nodes[0], world.nodes[index]
    world.network.rejected[replica.ip, master.ip] = True
    replica.replication_adapter.perform(replica.replication.link_lost(replica.now_ms))


@pytest.mark.parametrize("down_ms", [700, 2500])
def test_a_master_whose_replicas_were_not_in_step_has_the_usual_time_to_return(down_ms: int) -> None:
    world = given_sentinels()
    break_link(world, 1)
    break_link(world, 2)
    world.run(down_ms)
    world.nodes[0].kill()

    world.run(5000)

    assert "+sdown" not in events(world)


def test_a_replica_that_lacks_what_the_master_has_reported_was_not_in_step() -> None:
    """Its link seems to be up, but delivers nothing."""
    world = given_sentinels()
    master = world.nodes[0]
    world.network.cut |= {(master.ip, replica.ip) for replica in world.nodes[1:]}
    world.run(11_000)  # Until the next INFO.
    master.kill()
    break_link(world, 1)
    break_link(world, 2)

    world.run(5000)

    assert "+sdown" not in events(world)


def test_after_a_crash_a_replica_that_was_in_step_wins_against_a_better_priority() -> None:
    world = given_sentinels()
    world.nodes[1].settings.replica_priority = 1
    break_link(world, 1)
    world.run(2000)
    world.nodes[0].kill()

    world.run_until(lambda: has_new_master(world), 1000)

    assert world.nodes[1].replication.state.is_replica


def test_by_default_a_master_that_restarts_stays_the_master() -> None:
    world = given_sentinels(crash_timeout=0)  # The file has no such line.

    KINDS["crash"](world, [world.nodes[0]], 5000)
    world.run(8000)

    assert "+sdown" not in events(world)
    assert world.history.losses() == {}


def test_0_turns_it_off() -> None:
    world = given_sentinels()
    for sentinel in world.sentinels:
        sentinel.engine.operations.set_options(MASTER, ["crash-timeout", "0"])
    world.nodes[0].kill()

    took_ms = world.run_until(lambda: has_new_master(world), 2 * DOWN_AFTER_MS)

    assert took_ms > DOWN_AFTER_MS * 0.9


def test_the_directive_is_saved_only_if_it_is_not_at_its_default() -> None:
    """Redis-sentinel does not start with a file that has it."""
    world = given_sentinels(crash_timeout=0)
    engine = world.sentinels[0].engine

    assert not any(name == "crash-timeout" for name, _, _ in directives.lines(engine.state))
    directives.apply(engine.ctx, ["crash-timeout", MASTER, "700"])
    assert ("crash-timeout", f"{MASTER} 700", True) in list(directives.lines(engine.state))
    with pytest.raises(ConfigError, match="negative time parameter"):
        directives.apply(engine.ctx, ["crash-timeout", MASTER, "-1"])
