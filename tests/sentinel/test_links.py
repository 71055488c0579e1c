"""Tests of the commands that a Sentinel sends to servers and other Sentinels."""

from __future__ import annotations

import pytest

from tests.sentinel.scenarios import record_requests, started

pytestmark = pytest.mark.ci


def test_a_dead_server_owes_three_answers_and_a_dead_sentinel_two() -> None:
    """They are PING, PUBLISH and, for servers, INFO. Monitoring tools compare the number with Redis's."""
    world = started(nodes=2, sentinels=2, info_period=1000)
    watcher = world.sentinels[0]
    world.run_until(lambda: watcher.watched.link.pending_commands == 0, 1000)
    world.nodes[1].kill()
    world.sentinels[1].kill()

    world.run(4000)

    replica = next(each for each in watcher.watched.replicas.values() if each.address.ip == world.nodes[1].ip)
    sentinel = next(each for each in watcher.watched.sentinels.values() if each.address.ip == world.sentinels[1].ip)
    world.run_until(lambda: replica.link.commands is None, 1000)
    assert replica.link.pending_commands == 3
    world.run_until(lambda: sentinel.link.commands is None, 1000)
    assert sentinel.link.pending_commands == 2

    world.nodes[1].start()
    world.run_until(lambda: replica.link.pending_commands == 0, 3000)


def test_subscriptions_that_fail_again_and_again_do_not_stop_the_pings() -> None:
    world = started(nodes=1, sentinels=1, ping_period=10)
    link = world.sentinels[0].watched.link
    world.nodes[0].command("ACL", "SETUSER", "default", "resetchannels")  # Closes the subscription, and refuses others.
    requests = record_requests(world, world.nodes[0])

    world.run_until(lambda: requests.count(b"SUBSCRIBE") > 20, 10_000)

    assert link.pending_commands < 5


def test_a_hello_message_that_a_server_refuses_is_not_repeated_at_every_tick() -> None:
    world = started(nodes=1, sentinels=1)
    world.nodes[0].command("ACL", "SETUSER", "default", "-publish")
    requests = record_requests(world, world.nodes[0])

    world.run(7000)

    assert requests.count(b"PUBLISH") == 3  # One in two seconds.
