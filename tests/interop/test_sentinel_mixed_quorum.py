"""Tests of a quorum of our Sentinels and redis-sentinel. After each failure, all agree on one master."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import encode

pytestmark = [pytest.mark.real_redis, pytest.mark.slow]


@pytest.fixture(scope="module")
def group() -> Iterator[SentinelGroup]:
    """Provide one group for all tests. Each test begins after the group has settled."""
    with SentinelGroup(
        sentinels=["ours", "real", "ours"],
        nodes=["ours", "real", "ours"],
        is_relayed=True,
        sentinel_lines=[f"failover-timeout {NAME} 3000"],
    ) as group:
        yield group


Fault = tuple[Callable[[SentinelGroup, Server], None], Callable[[SentinelGroup, Server], None]]

FAULTS: dict[str, Fault] = {
    "killed": (lambda _group, node: node.kill9(), lambda _group, node: node.start() and None),
    "frozen": (lambda _group, node: node.pause(), lambda _group, node: node.resume()),
    "cut off": (lambda group, node: group.relays[node].cut(), lambda group, node: group.relays[node].repair()),
}


def settle(group: SentinelGroup) -> Server:
    """Wait until all Sentinels report the group as healthy, with the same master. Return the master."""
    return eventually(
        lambda: group.current_master() if group.is_known_to_all() else None,
        message=lambda: (
            "everything to be in its place\n" + "\n".join(each.log_text()[-2000:] for each in group.sentinels)
        ),
    )


def count_events(group: SentinelGroup, name: str) -> int:
    """Return how often the Sentinels have logged an event."""
    return sum(sentinel.log_text().count(f" {name} ") for sentinel in group.sentinels)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.release(except_for=["frozen", "cut off"])
def test_a_master_that_is_gone_is_replaced(group: SentinelGroup, fault: str) -> None:
    old = settle(group)
    begin, end = FAULTS[fault]
    begin(group, old)
    group.await_new_master(old)
    end(group, old)
    group.await_replica(old)
    settle(group)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_replica_that_is_gone_changes_nothing(group: SentinelGroup, fault: str) -> None:
    master = settle(group)
    replica = next(node for node in group.nodes if node is not master)
    begin, end = FAULTS[fault]
    times_down = count_events(group, "+odown")
    begin(group, replica)
    eventually(
        lambda: all(
            any(b"s_down" in field for each in sentinel.call("SENTINEL", "REPLICAS", NAME) for field in each)
            for sentinel in group.sentinels
        ),
        message="the Sentinels to notice",
    )
    end(group, replica)
    # On a busy machine, the master may seem down for a moment. Only then may it be replaced.
    assert settle(group) is master or count_events(group, "+odown") > times_down


@pytest.mark.parametrize("fault", ["killed", "frozen"])
@pytest.mark.release(except_for=["frozen"])
def test_a_leading_sentinel_that_is_gone_is_replaced(group: SentinelGroup, fault: str) -> None:
    old = settle(group)
    attempts = {sentinel: sentinel.log_text().count("+try-failover") for sentinel in group.sentinels}
    old.kill9()
    leader = eventually(
        lambda: next((each for each in attempts if each.log_text().count("+try-failover") > attempts[each]), None),
        message="a Sentinel to begin a failover",
        interval=0.005,
    )
    assert leader is not None
    begin, end = FAULTS[fault]
    begin(group, leader)
    group.await_new_master(old)
    end(group, leader)
    old.start()
    group.await_replica(old)
    settle(group)


def test_a_leading_sentinel_that_is_partitioned_is_replaced(group: SentinelGroup) -> None:
    """Its own connections are refused right after the beginning of the failover. The other Sentinels still reach it."""
    old = settle(group)
    leader, *others = group.sentinels
    ports = [*(relay.port for relay in group.relays.values()), *(sentinel.port for sentinel in others)]
    with leader.raw() as connection:
        connection.sendall(encode("SENTINEL", "FAILOVER", NAME) + encode("SENTINEL", "DEBUG", "REFUSE-PEERS", *ports))
        assert [connection.reply(), connection.reply()] == [b"OK", b"OK"]
    old.kill9()
    group.await_new_master(old)
    leader.call("SENTINEL", "DEBUG", "REFUSE-PEERS")
    old.start()
    group.await_replica(old)
    settle(group)
