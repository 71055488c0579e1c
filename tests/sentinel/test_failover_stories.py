"""Tests of failovers by Sentinels in virtual time."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.sentinel.state import FailoverState, Flag
from cluster.simulation.faults import inject
from cluster.simulation.runs import HEAL_MS, plan_run
from cluster.simulation.sentinel.world import MASTER, SentinelWorld, SimulatedSentinel
from tests.sentinel.stories import (
    HOST,
    LIMIT_MS,
    PORT,
    cut,
    discovered,
    is_master,
    is_settled,
    names,
    order_failover,
    reset_connections_to_master,
    settle,
    started,
)


def ready(**options: Any) -> SentinelWorld:
    """Return a simulation in which all Sentinels know each other and all nodes."""
    world = discovered(started(**options))
    world.run(12_000)
    return world


def test_a_dead_master_is_replaced_within_seconds_and_comes_back_as_a_replica() -> None:
    world = ready()
    began_ms = world.now_ms
    world.nodes[0].kill()

    settle(world)

    assert world.now_ms - began_ms < 5000
    world.run(5000)
    leader = next(sentinel for sentinel in world.sentinels if "+elected-leader" in names(sentinel))
    told = [name for name in names(leader, began_ms) if name not in ("-sdown", "-odown", "-role-change")]
    assert told[:19] == [
        *("+sdown", "+odown", "+new-epoch", "+try-failover", "+vote-for-leader", "+elected-leader"),
        *("+failover-state-select-slave", "+selected-slave", "+failover-state-send-slaveof-noone"),
        *("+failover-state-wait-promotion", "+promoted-slave", "+failover-state-reconf-slaves"),
        *("+slave-reconf-sent", "+slave-reconf-inprog", "+slave-reconf-done"),
        *("+failover-end", "+switch-master", "+slave", "+slave"),
    ]

    world.nodes[0].start()
    assert is_master(world.nodes[0])
    settle(world)
    assert not is_master(world.nodes[0])
    assert any("+convert-to-slave" in names(sentinel) for sentinel in world.sentinels)


def test_a_master_that_refuses_connections_is_replaced_after_down_after_milliseconds() -> None:
    """Each step begins with the answer it needs. The time counts from the last answer, up to a tenth earlier."""
    for seed in range(10):
        world = ready(seed=seed)
        for sentinel in world.sentinels:
            sentinel.engine.operations.set_options(MASTER, ["down-after-milliseconds", "5000"])
            sentinel.perform(sentinel.engine.take())
        world.run(world.rng.randrange(1000))
        began_ms = world.now_ms
        world.nodes[0].kill()
        world.run_until(lambda world=world: any(is_master(node) for node in world.nodes[1:]), LIMIT_MS)
        assert 4500 <= world.now_ms - began_ms <= 5300


def test_a_new_master_is_not_taken_for_the_dead_one() -> None:
    """The Sentinel connects to the new master at once, and forgets the reports about the old one."""
    for seed in range(10):
        world = ready(seed=seed)
        world.network.delay_ms = (1, 60)
        world.nodes[0].kill()
        settle(world)
        world.run(5000)
        for sentinel in world.sentinels:
            assert names(sentinel).count("+switch-master") == 1
            assert not any(
                name == "+sdown" and "master" in text[:6] and f" {HOST} " not in text
                for _, name, text in sentinel.events
            )


def test_a_server_that_refuses_the_subscription_counts_as_disconnected() -> None:
    """Redis shows it so, and opens a new connection each second until the password is right."""
    world = ready()
    link = world.sentinels[0].master.link
    world.network.delay_ms = (30, 30)  # The refused subscription lasts long enough for run_until to see it.
    world.nodes[0].intercept = lambda _argv: Exception("NOAUTH Authentication required.")
    reset_connections_to_master(world)

    world.run_until(lambda: link.pubsub is not None, 2000)
    world.run_until(lambda: link.is_disconnected, 200)
    world.nodes[0].intercept = None
    world.run(2500)
    assert not link.is_disconnected


def test_a_connection_that_is_lost_for_a_moment_is_no_silence() -> None:
    world = ready()
    began_ms = world.now_ms
    for _ in range(50):
        reset_connections_to_master(world)
        world.run(world.rng.randrange(2500, 4500))
    assert not any("+sdown" in names(sentinel, began_ms) for sentinel in world.sentinels)


def test_split_votes_cost_a_second_election_and_no_more() -> None:
    """With slow messages, several Sentinels ask for votes at the same time, and none wins."""
    elections = []
    for seed in range(8):
        world = ready(seed=seed, sentinels=5, quorum=3, lines=[f"crash-timeout {MASTER} 500"])
        began_ms = world.now_ms
        world.network.delay_ms = (50, 250)
        world.nodes[0].kill()
        settle(world)
        assert world.now_ms - began_ms < 7000
        elections.append(max(world.leaders))
    assert max(elections) > 1, "no votes were split"


def test_a_dead_master_stays_down_while_the_sentinel_tries_to_connect() -> None:
    """A leader that takes the master for up ends its failover, and the next one waits for twice failover-timeout."""
    world = ready(seed=4, sentinels=5, quorum=3)
    began_ms = world.now_ms
    world.network.delay_ms = (50, 250)
    world.nodes[0].kill()

    settle(world)

    assert world.now_ms - began_ms < 7000
    assert not any("-sdown" in names(sentinel, began_ms) for sentinel in world.sentinels)


def test_a_minority_of_sentinels_replaces_nobody() -> None:
    world = ready(sentinels=5)
    for sentinel in world.sentinels[2:]:
        sentinel.kill()
    world.nodes[0].kill()

    world.run(60_000)

    assert any("+odown" in names(sentinel) for sentinel in world.sentinels[:2])
    assert any("-failover-abort-not-elected" in names(sentinel) for sentinel in world.sentinels[:2])
    assert not any("+elected-leader" in names(sentinel) for sentinel in world.sentinels)


def test_a_master_that_only_one_sentinel_cannot_reach_stays() -> None:
    world = ready()
    cut(world, world.nodes[0], world.sentinels[0])

    world.run(30_000)

    assert "+sdown" in names(world.sentinels[0])
    assert "+odown" not in names(world.sentinels[0])
    assert is_master(world.nodes[0])


@pytest.mark.parametrize("stall_ms", [400, 1500, 10_000])
def test_a_sentinel_that_stood_still_holds_nobody_for_down(stall_ms: int) -> None:
    world = ready()
    sentinel = world.sentinels[0]
    began_ms = world.now_ms
    sentinel.stop()
    world.run(stall_ms)
    sentinel.resume()

    world.run(40_000)

    assert [name for name in names(sentinel, began_ms) if "down" in name] == []
    assert ("+tilt" in names(sentinel)) == (stall_ms > 2000)


@pytest.mark.parametrize("stall_ms", [3000, 60_000])
def test_a_leader_that_stood_still_does_not_go_on_with_old_votes(stall_ms: int) -> None:
    """The Sentinel stops between its election and the choice of a replica. Meanwhile the master comes back."""
    world = ready()
    for replica in world.nodes[1:]:
        world.network.rejected[replica.ip, HOST] = True
    world.run(25_000)  # The data of the replicas is too old now, so the leader waits for a better one.
    world.nodes[0].kill()
    world.run_until(lambda: any("+elected-leader" in names(sentinel) for sentinel in world.sentinels), LIMIT_MS)
    leader = next(sentinel for sentinel in world.sentinels if "+elected-leader" in names(sentinel))
    assert leader.master.failover_state is FailoverState.SELECT_SLAVE
    leader.stop()
    world.mend_network()
    world.nodes[0].start()
    world.run(stall_ms)
    leader.resume()

    world.run(45_000)

    assert "-failover-abort-slave-timeout" in names(leader)
    assert is_settled(world) and is_master(world.nodes[0])


def test_an_order_to_a_sentinel_in_tilt_is_not_executed_half_a_minute_later() -> None:
    world = ready()
    sentinel = world.sentinels[0]
    sentinel.stop()
    world.run(3000)
    sentinel.resume()
    world.run_until(lambda: "+tilt" in names(sentinel), LIMIT_MS)
    assert order_failover(sentinel)

    world.run(45_000)

    assert "-failover-abort-not-elected" in names(sentinel)
    assert is_settled(world) and is_master(world.nodes[0])


def test_the_replica_with_the_lowest_priority_number_and_the_most_data_wins() -> None:
    world = ready(nodes=5)
    for node, priority in zip(world.nodes[1:], (0, 50, 20, 20), strict=True):
        node.settings.replica_priority = priority
    world.nodes[3].run_id = "0" * 40  # With equal data, the smallest run id would win.
    world.run(12_000)  # INFO reports it by then.
    world.history.run_clients()
    cut(world, world.nodes[0], world.nodes[3])
    world.run(300)
    world.nodes[0].kill()

    settle(world)

    assert [is_master(node) for node in world.nodes[1:]] == [False, False, False, True]


@pytest.mark.parametrize("all_missed", [False, True])
def test_a_replica_that_missed_a_command_is_the_last_resort(all_missed: bool) -> None:
    world = ready()
    world.nodes[1].settings.replica_priority = 1
    for node in world.nodes[1:] if all_missed else world.nodes[1:2]:
        node.replication.state.failed_command = b"arset"
    world.run(12_000)  # INFO reports it by then.
    if all_missed:
        assert not order_failover(world.sentinels[0])
    world.nodes[0].kill()

    settle(world)

    assert [is_master(node) for node in world.nodes[1:]] == [all_missed, not all_missed]


def test_a_coordinated_failover_loses_no_write() -> None:
    world = ready()
    world.history.run_clients()
    assert order_failover(world.sentinels[1], FailoverMode.NORMAL)
    world.run_until(lambda: any(map(is_master, world.nodes[1:])), LIMIT_MS)

    new = next(filter(is_master, world.nodes[1:]))
    assert not is_master(world.nodes[0])
    assert new.replication.state.master_repl_offset >= world.nodes[0].replication.state.master_repl_offset
    settle(world)
    assert world.history.losses() == {}
    assert not any("+sdown" in names(sentinel, world.now_ms - 5000) for sentinel in world.sentinels)


def test_a_coordinated_failover_ends_when_the_master_refuses() -> None:
    world = ready()
    sentinel = world.sentinels[0]
    for node in world.nodes[1:]:
        node.follow("10.0.9.9", PORT)  # The Sentinels do not know this yet.
    world.run(10)
    assert order_failover(sentinel, FailoverMode.NORMAL)

    world.run(1000)

    assert "-failover-abort-master-refused" in names(sentinel)
    assert is_master(world.nodes[0])
    assert not sentinel.master.flags & Flag.FAILOVER_IN_PROGRESS


def test_a_failover_that_an_operator_asks_for_needs_a_replica_and_is_one_at_a_time() -> None:
    world = ready()
    assert order_failover(world.sentinels[0])
    with pytest.raises(CommandError, match="INPROG Failover already in progress"):
        world.sentinels[0].engine.operations.fail_over(MASTER, is_coordinated=False)
    world.run_until(lambda: is_settled(world) and not is_master(world.nodes[0]), LIMIT_MS)

    alone = ready(nodes=1)
    with pytest.raises(CommandError, match="NOGOODSLAVE No suitable replica to promote"):
        alone.sentinels[0].engine.operations.fail_over(MASTER, is_coordinated=False)


def cache_without_master(seed: int = 0, caches: tuple[int, ...] = (0, 1, 2)) -> SentinelWorld:
    """Return a simulation in which the master is dead, and all replicas were restarted without their data."""
    world = ready(seed=seed, caches=caches)
    for node in world.nodes:
        node.kill()
    for node in world.nodes[1:]:
        node.start()
    return world


def test_a_replica_without_data_is_promoted_when_the_master_has_been_down_for_failover_timeout() -> None:
    for seed in range(5):
        world = cache_without_master(seed=seed)
        began_ms = world.now_ms

        world.run_until(lambda world=world: any(is_master(node) for node in world.nodes[1:]), LIMIT_MS)

        assert 5900 <= world.now_ms - began_ms < 8000  # Down after 0.9 to 1 s, and failover-timeout is 5 s.
        settle(world)
        assert sum(names(sentinel, began_ms).count("+try-failover") for sentinel in world.sentinels) <= 4


@pytest.mark.parametrize("away_ms", [2500, 4500])
def test_a_master_that_returns_with_its_data_in_time_stays_the_master(away_ms: int) -> None:
    world = cache_without_master(caches=(1, 2))
    world.run(away_ms)
    world.nodes[0].start()

    world.run(60_000)

    assert is_settled(world) and is_master(world.nodes[0])


def test_a_replica_without_data_is_not_promoted_while_another_one_has_data() -> None:
    """The other replica must never be promoted. It would lose its data to an empty master."""
    world = ready(caches=[2])
    backup, empty = world.nodes[1:]
    backup.settings.replica_priority = 0
    world.run(12_000)
    world.nodes[0].kill()
    empty.kill()
    empty.start()

    world.run(60_000)

    assert not is_master(empty)
    assert not order_failover(world.sentinels[0])


def test_an_operator_promotes_a_replica_without_data_at_once() -> None:
    world = cache_without_master()
    world.run(500)  # No Sentinel holds the master for down yet.

    assert order_failover(world.sentinels[0])
    world.run_until(lambda: any(is_master(node) for node in world.nodes[1:]), 1000)


def test_no_order_replaces_a_living_master_by_a_replica_without_data() -> None:
    world = ready(caches=[1, 2])
    for node in world.nodes[1:]:
        cut(world, node, world.nodes[0])
        node.kill()
        node.start()
    world.run(12_000)

    assert not order_failover(world.sentinels[0])


def test_replicas_turn_to_the_new_master_one_after_the_other() -> None:
    """A replica that does not answer delays the others for slave-reconf-timeout at most."""
    world = discovered(started(nodes=6, sentinels=1, quorum=1, lines=[f"parallel-syncs {MASTER} 1"]))
    (sentinel,) = world.sentinels
    sentinel.engine.state.timings.slave_reconf_timeout = 1000
    sentinel.master.failover_timeout_ms = 60_000
    deaf = world.nodes[3]
    deaf.intercept = lambda argv: b"OK" if argv[0] == "SLAVEOF" else None
    world.nodes[0].kill()
    most = 0
    busy = Flag.RECONF_SENT | Flag.RECONF_INPROG

    def note() -> bool:
        nonlocal most
        most = max(most, sum(bool(replica.flags & busy) for replica in sentinel.master.replicas.values()))
        return "+switch-master" in names(sentinel)

    world.run_until(note, 20_000)

    assert most == 1
    assert "-slave-reconf-sent-timeout" in names(sentinel)
    deaf.intercept = None
    sentinel.master.failover_timeout_ms = 5000
    settle(world)
    assert "+fix-slave-config" in names(sentinel)


def test_the_script_that_keeps_a_master_busy_is_killed_once_the_master_is_down() -> None:
    world = ready()
    master = world.nodes[0]

    def run_script(argv: tuple[str, ...]) -> object:
        if argv != ("SCRIPT", "KILL"):
            return Exception("BUSY Redis is busy running a script.")
        master.intercept = None
        return b"OK"

    master.intercept = run_script

    world.run(900)
    assert master.intercept is run_script
    world.run_until(lambda: master.intercept is None, 5000)


def test_a_master_that_restarts_again_and_again_is_replaced() -> None:
    world = discovered(started(lines=[f"master-reboot-down-after-period {MASTER} 1500"]))
    world.run(3000)
    loading = Exception("LOADING Redis is loading the dataset in memory")
    world.nodes[0].intercept = lambda argv: loading if argv == ("PING",) else None
    world.nodes[0].run_id = "f" * 40
    for sentinel in world.sentinels:
        sentinel.engine.state.timings.info_period = 1000

    world.run_until(lambda: is_settled(world) and not is_master(world.nodes[0]), 20_000)

    assert any("+reboot" in names(sentinel) for sentinel in world.sentinels)


def test_a_sentinel_that_only_watches_holds_no_master_for_down() -> None:
    world = ready()
    sentinel = world.sentinels[0]
    cut(world, world.nodes[0], sentinel)
    world.run_until(lambda: sentinel.master.flags & Flag.S_DOWN, LIMIT_MS)
    operations = sentinel.engine.operations

    assert operations.is_master_down(HOST, PORT, 0, "*").is_down
    sentinel.engine.state.tilt_since_ms = sentinel.now_ms
    assert not operations.is_master_down(HOST, PORT, 0, "*").is_down


def test_two_operators_who_replace_a_master_at_once_leave_one_master() -> None:
    """The two Sentinels promote different replicas in the same epoch."""
    world = ready(nodes=3, sentinels=4)
    first, second = world.sentinels[:2]
    cut(world, first, world.nodes[1])
    cut(world, second, world.nodes[2])
    world.run(3000)
    assert order_failover(first)
    world.run_until(lambda: is_master(world.nodes[2]), LIMIT_MS)
    first.stop()  # The second Sentinel must not notice the failover.
    assert order_failover(second)
    world.run_until(lambda: is_master(world.nodes[1]), LIMIT_MS)
    assert is_master(world.nodes[2])
    first.resume()
    world.mend_network()

    settle(world)
    assert len({sentinel.master.config_epoch for sentinel in world.sentinels}) == 1
    assert "+promoted-slave" in names(first) and "+promoted-slave" in names(second)


def test_servers_that_follow_one_another_get_a_master_again() -> None:
    world = ready()
    world.nodes[0].follow(world.nodes[1].ip, PORT)
    world.nodes[0].disconnect_replicas()  # No server is in step with its master then, so all refuse PSYNC.

    settle(world)


def test_a_master_is_replaced_although_no_sentinel_can_save_its_state() -> None:
    world = ready()
    for sentinel in world.sentinels:
        sentinel.disk_is_full = True
    began_ms = world.now_ms
    world.nodes[0].kill()

    settle(world)

    assert world.now_ms - began_ms < 5000
    assert not any("config-epoch mymaster 1" in sentinel.disk for sentinel in world.sentinels)
    for sentinel in world.sentinels:
        sentinel.disk_is_full = False
    world.run(11_000)
    assert all("config-epoch mymaster 1" in sentinel.disk for sentinel in world.sentinels)


def vote(sentinel: SimulatedSentinel, candidate: str, epoch: int) -> str | None:
    """Ask a Sentinel for its vote. Return the candidate that it has voted for."""
    reply = sentinel.answer_command(("SENTINEL", "is-master-down-by-addr", HOST, str(PORT), str(epoch), candidate))
    assert isinstance(reply, list)
    return None if reply[1] == b"*" else reply[1].decode()


def test_a_sentinel_that_may_have_forgotten_its_vote_does_not_vote_again() -> None:
    """It cannot save its votes, and was restarted."""
    world = ready(sentinels=1, quorum=1)
    (sentinel,) = world.sentinels
    operations = sentinel.engine.operations
    sentinel.disk_is_full = True
    assert vote(sentinel, "a" * 40, 5) == "a" * 40
    assert operations.usable_sentinels(sentinel.master) == 1

    sentinel.kill()
    sentinel.start()
    assert vote(sentinel, "b" * 40, 5) is None
    assert sentinel.engine.operations.usable_sentinels(sentinel.master) == 0, "CKQUORUM must tell that it cannot vote"
    world.run(6000)
    assert vote(sentinel, "b" * 40, 5) is None
    assert vote(sentinel, "b" * 40, 6) == "b" * 40
    assert sentinel.engine.operations.usable_sentinels(sentinel.master) == 1


def test_a_failover_waits_some_seconds_for_sentinels_that_may_have_forgotten_their_votes() -> None:
    world = ready()
    for sentinel in world.sentinels:
        sentinel.disk_is_full = True
        sentinel.kill()
        sentinel.start()
    began_ms = world.now_ms
    world.nodes[0].kill()

    settle(world)

    assert 5000 <= world.now_ms - began_ms < 7000


def test_time_that_the_disk_needs_is_no_stall() -> None:
    """Redis enters TILT after an fsync of more than two seconds, and replaces no master for half a minute."""
    world = SentinelWorld(1)
    world.create()
    for sentinel in world.sentinels:
        sentinel.disk_ms = 2500
    world.nodes[0].kill()

    world.run_until(lambda: not all(node.replication.state.is_replica for node in world.nodes[1:]), 25_000)

    assert not any(name == "+tilt" for sentinel in world.sentinels for _, name, _ in sentinel.events)


@pytest.mark.parametrize("seed", range(12))
def test_whatever_fails_there_is_one_master_in_the_end(seed: int) -> None:
    plan = plan_run("sentinels", seed, sentinels=3 if seed % 2 else 5, duration_ms=40_000)
    world = plan.create(None)
    world.load_ms = plan.load_ms
    inject(world, plan.faults, plan.duration_ms)
    world.heal()

    world.check_healed(HEAL_MS)

    world.history.is_writing = False
    world.run(20_000)
    assert world.is_healed()
