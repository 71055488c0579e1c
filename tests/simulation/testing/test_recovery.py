"""Recovery faults. All sleeps are inside simulated runs, and pass only virtual time."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Callable

import pytest
import redis
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry

import hashslot
from cluster.simulation.tables.applications import COSTLY_KINDS, KINDS, RECOVERY_KINDS
from cluster.simulation.testing.plans import RequestCounts, generate_plan, text_of
from cluster.simulation.testing.search import Search
from cluster.simulation.testing.servers import Setup
from hashslot.simulation import USUAL_FAULTS

PAIR = Setup("replication", 1, 1, 0, False, {})
SENTINEL = Setup("sentinel", 1, 1, 1, False, {})
MASTERS = Setup("cluster", 2, 0, 0, False, {})
CLUSTER = Setup("cluster", 3, 1, 0, False, {})
SHARD = Setup("shard", 1, 2, 0, True, {})
IMPATIENT = {"socket_timeout": 0.5, "socket_connect_timeout": 0.5, "retry": Retry(NoBackoff(), 0)}
COUNTS = RequestCounts(Counter(GET=20, SET=20), {"SET"})


def replay(setup: Setup, faults: str, test: Callable[[hashslot.World], object]) -> str:
    """Run a test, and return what its faults have done."""
    run = Search(lambda stage: test(hashslot.World(stage)), setup, [], lambda: None).replay(1, faults).run
    if run.failure is not None:
        raise run.failure
    return "\n".join(line for account in run.accounts.values() for line in account)


def write(world: hashslot.World, count: int = 4) -> float:
    """Write with retries, and return the seconds that it took."""
    client, began, done = world.client(**IMPATIENT), time.monotonic(), 0
    while done < count:
        with contextlib.suppress(redis.RedisError, redis.RedisClusterException):
            done += client.set("k", done)
        time.sleep(0.2)
    return time.monotonic() - began


def kinds_of(monkeypatch: pytest.MonkeyPatch, **options: object) -> set[str]:
    seen = []
    monkeypatch.setattr(
        "hashslot.simulated_runs.run_test", lambda _test, _name, chosen, *_, **__: seen.extend(chosen.faults)
    )
    hashslot.simulate(**options)(lambda world: None)()
    return set(seen) & set(RECOVERY_KINDS)


def test_recovery_is_opt_in_and_follows_the_chosen_kinds(monkeypatch: pytest.MonkeyPatch) -> None:
    assert kinds_of(monkeypatch) == kinds_of(monkeypatch, faults="all") == set()
    assert kinds_of(monkeypatch, recovery=True) == set(RECOVERY_KINDS)
    assert kinds_of(monkeypatch, recovery=True, faults=["move_slot"]) == {"open_migration", "resize"}
    assert kinds_of(monkeypatch, faults=["resize"]) == {"resize"}


def test_the_default_seeds_keep_the_faults_of_version_0_3() -> None:
    assert [text_of(generate_plan(seed, USUAL_FAULTS, CLUSTER.words, COUNTS)) for seed in (1, 16, 99)] == [
        "lost-reply@SET:5,lag-and-power-cut@GET:20",
        "lag@SET:9,paused-copy@GET:8",
        "cut-copy@SET:8,cut-copy@GET:10",
    ]


def test_few_seeds_have_a_costly_fault() -> None:
    costly = {row for kind in COSTLY_KINDS for row in KINDS[kind]}
    plans = [generate_plan(seed, list(KINDS), CLUSTER.words, COUNTS) for seed in range(1, 101)]

    assert 4 <= sum(fault.row in costly for plan in plans for fault in plan) <= 8


@pytest.mark.slow
@pytest.mark.parametrize("row", ["lost-machine", "new-address"])
@pytest.mark.parametrize("setup", [PAIR, CLUSTER, SHARD], ids=lambda setup: setup.kind)
@pytest.mark.release(except_for=["replication-lost-machine", "cluster-new-address", "shard-lost-machine"])
def test_an_address_goes_away_but_the_data_and_the_redundancy_stay(setup: Setup, row: str) -> None:
    def test(world):
        before = set(world.addresses)
        world.run(write, world)
        assert len(before - set(world.addresses)) == len(set(world.addresses) - before) == 1
        assert world.client().get("k") == b"3"

    replay(setup, f"{row}@SET:1", test)


@pytest.mark.slow
def test_a_moved_cluster_node_announces_its_new_address() -> None:
    def test(world):
        world.run(lambda: redis.Redis().get("b"), allow=redis.RedisError)
        host = world.addresses[0].split(":")[0]
        assert redis.Redis(host).execute_command("CLUSTER", "SLOTS")[0][2][0].decode() == host != "10.0.0.1"

    replay(MASTERS, "new-address@GET:1", test)


@pytest.mark.slow
def test_a_client_that_never_fails_over_hangs() -> None:
    def main(host):
        client = redis.Redis(host, socket_timeout=1, retry=Retry(ConstantBackoff(0.5), -1))
        for _ in range(3):
            client.get("k")
            time.sleep(0.2)

    def test(world):
        world.run(main, world.addresses[0].split(":")[0], timeout=12)

    replay(PAIR, "power-cut@GET:1", test)
    with pytest.raises(TimeoutError, match="12 virtual seconds"):
        replay(PAIR, "lost-machine@GET:1", test)


@pytest.mark.slow
@pytest.mark.parametrize(
    "setup",
    [CLUSTER._replace(masters=1), PAIR._replace(directives={"replica-priority": ["0"]})],
    ids=["votes", "priority"],
)
def test_a_master_that_cannot_be_replaced_is_not_lost(setup: Setup) -> None:
    assert "not return" not in replay(setup, "lost-machine@SET:1", lambda world: world.run(write, world))


@pytest.mark.slow
def test_one_initial_address_always_stays() -> None:
    account = replay(PAIR, "lost-machine@SET:1,lost-process@SET:2", lambda world: world.run(write, world, 30))

    assert (account.count("sends"), account.count("will not return")) == (2, 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setup", "seconds"), [(PAIR, 30), (SENTINEL, 30), (CLUSTER, 15)], ids=["pair", "sentinel", "cluster"]
)
def test_a_slow_failover_takes_the_default_timeout_of_redis(setup: Setup, seconds: int) -> None:
    def test(world):
        assert seconds < world.run(write, world)[0] < 2 * seconds

    replay(setup, "slow-failover@SET:1", test)


@pytest.mark.slow
def test_failovers_repeat_while_the_application_runs() -> None:
    def promotions():
        for _ in range(20):
            client = redis.Redis()
            client.get("k")
            yield client.info("replication")["master_replid"]
            time.sleep(0.3)

    def test(world):
        assert len(set(world.run(promotions))) >= 5

    replay(PAIR, "many-failovers@GET:1", test)


@pytest.mark.slow
def test_an_open_migration_redirects_even_a_single_request() -> None:
    def test(world):
        world.client().set("b", 1)
        with pytest.raises(redis.exceptions.AskError) as redirect:
            world.run(lambda: redis.Redis().get("b"))
        assert (redirect.type, world.client().get("b")) == (redis.exceptions.AskError, b"1")

    replay(MASTERS, "open-migration@GET:1", test)


@pytest.mark.slow
@pytest.mark.parametrize(("row", "masters"), [("added-shard", 3), ("removed-shard", 1)])
def test_a_resized_cluster_keeps_its_keys_and_functions(row: str, masters: int) -> None:
    def test(world):
        world.client().function_load(
            "#!lua name=l\nredis.register_function('f', function(k) return redis.call('GET', k[1]) end)"
        )
        world.run(write, world)
        client = world.client()
        assert (len(client.cluster_nodes()), client.fcall("f", 1, "k")) == (masters, b"3")

    replay(MASTERS, f"{row}@SET:1", test)


@pytest.mark.slow
def test_a_client_can_be_asked_to_go_to_a_node_without_slots() -> None:
    def main():
        for _ in range(30):
            redis.Redis().get("b")
            time.sleep(0.1)

    with pytest.raises(redis.exceptions.AskError) as redirect:
        replay(MASTERS, "ask-new-node@GET:1", lambda world: world.run(main))

    assert (redirect.type, redirect.value.host) == (redis.exceptions.AskError, "10.0.0.3")


@pytest.mark.slow
@pytest.mark.parametrize("row", ["open-migration", "move-keys"])
@pytest.mark.parametrize(("key", "migrates"), [("a", False), ("b", True)])
def test_other_migrations_never_ask_for_a_new_address(row: str, key: str, migrates: bool) -> None:
    def test(world):
        world.run(lambda: redis.Redis(**IMPATIENT).get("b"), allow=redis.RedisError)  # The master of b moves.
        world.run(lambda: redis.Redis().set(key, 1), allow=redis.RedisError)

    account = replay(MASTERS, f"new-address@GET:1,{row}@SET:1", test)

    assert (account.count("sends"), "begins to" in account) == (2, migrates)


@pytest.mark.slow
def test_a_reconnect_breaks_too() -> None:
    def test(world):
        assert world.run(write, world, 1)[0] >= 0.6

    replay(PAIR, "broken-reconnect@SET:1", test)
