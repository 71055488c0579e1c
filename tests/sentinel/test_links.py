"""Tests of the commands that a Sentinel sends to servers and other Sentinels."""

from __future__ import annotations

from tests.sentinel.stories import (
    discovered,
    started,
)


def test_a_dead_server_owes_three_answers_and_a_dead_sentinel_two() -> None:
    """They are PING, PUBLISH and, for servers, INFO. Monitoring tools compare the number with Redis's."""
    world = discovered(started())
    world.run(3000)
    watcher = world.sentinels[0]
    assert watcher.master.link.pending_commands == 0
    world.nodes[2].kill()
    world.sentinels[2].kill()

    world.run(12_000)

    replica = next(each for each in watcher.master.replicas.values() if each.address.ip == world.nodes[2].ip)
    sentinel = next(each for each in watcher.master.sentinels.values() if each.address.ip == world.sentinels[2].ip)
    world.run_until(lambda: replica.link.commands is None, 1000)
    assert replica.link.pending_commands == 3
    world.run_until(lambda: sentinel.link.commands is None, 1000)
    assert sentinel.link.pending_commands == 2

    world.nodes[2].start()
    world.run_until(lambda: replica.link.pending_commands == 0, 3000)


def test_subscriptions_that_fail_again_and_again_do_not_stop_the_pings() -> None:
    world = started(sentinels=1, quorum=1)
    world.run(3000)
    link = world.sentinels[0].master.link
    for _ in range(200):
        assert link.pubsub is not None
        world.sentinels[0].reset_connection(link.pubsub)
        world.run_until(lambda: link.pubsub is not None, 2000)

    assert link.pending_commands < 5


def test_a_hello_message_that_a_server_refuses_is_not_repeated_at_every_tick() -> None:
    world = started(sentinels=1, quorum=1)
    world.run(3000)
    refused = 0

    def refuse(argv: tuple[str, ...]) -> object:
        nonlocal refused
        if argv[0] != "PUBLISH":
            return None
        refused += 1
        return Exception("NOPERM this user has no permissions to access one of the channels used as arguments")

    world.nodes[0].intercept = refuse

    world.run(20_000)

    assert 8 <= refused <= 10  # One in two seconds.
