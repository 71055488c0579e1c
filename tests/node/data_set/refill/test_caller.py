"""A replica whose link gets no answer calls its master on another connection."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from cluster.base import clock
from cluster.node.data_set.refill.caller import CALL_MS, UNANSWERED_MS
from cluster.store.replication.effects import SendToMaster
from cluster.store.replication.refill import ANSWER_MS
from cluster.store.replication.state import LinkState
from tests.node.data_set.harness import DURABLE, LIKE_REDIS, NO_KEYS, REPLICA, Home
from tests.support.situations import Facts, calls_of, rows

GREETING = REPLICA | {
    "replication.state.data_source": "10.0.0.7:7",
    "replication.state.has_complete_data": True,
    "replication.state.link": LinkState.RECEIVE_PING_REPLY,
}
LINKED = {"replication.state.link": LinkState.CONNECTED}


def calls_after(home: Home, *waits_ms: int) -> list[int]:
    """Return the number of calls so far, after each of these waits from the master's last byte."""
    home.server.replication.state.link_last_io_ms, counts = clock.monotonic_ms(), []
    for wait_ms in waits_ms:
        home.clock.pass_ms(wait_ms)
        home.server.data.caller.tick()
        counts.append(len(home.tasks))
    return counts


@pytest.mark.parametrize(
    ("facts", "calls"),
    [
        ({}, True),
        ({"replication.state.link": LinkState.CONNECTING}, True),
        ({"replication.state.link": LinkState.TRANSFER}, True),
        (LINKED | {"replication.is_link_retransmitting()": True}, True),
        (LINKED, False),
        ({"replication.state.link": LinkState.CONNECT}, False),
        ({"replication.state.data_source": "other:7"}, False),
        (NO_KEYS, False),
        (LIKE_REDIS, False),
        (DURABLE, False),
    ],
    ids=rows,
)
def test_replica_that_may_refill_calls_once_a_second_while_its_link_is_unanswered(
    home: Home, facts: Facts, calls: bool
) -> None:
    home.create(GREETING, facts, keys="k")

    assert calls_after(home, UNANSWERED_MS - 1, 1, CALL_MS - 1, 1) == ([0, 1, 1, 2] if calls else [0] * 4)


@pytest.mark.parametrize(("facts", "count"), [({}, 1), (LINKED | {"replication.is_link_retransmitting()": True}, 0)])
def test_unanswered_link_gets_an_empty_line_only_before_its_stream(home: Home, facts: Facts, count: int) -> None:
    performed = calls_of(home.create(GREETING, facts, keys="k"), "replication.perform")

    calls_after(home, UNANSWERED_MS)

    assert performed == [("perform", [SendToMaster(b"\n")])] * count


def test_replica_in_a_cluster_does_not_call(home: Home) -> None:
    home.create(GREETING, {"data.may_refill_master()": True})
    home.join()

    assert calls_after(home, UNANSWERED_MS) == [0]


def test_call_names_the_announced_address_and_ends_without_a_reply(home: Home) -> None:
    home.create(GREETING, keys="k", replica_announce_ip="b", replica_announce_port=8)
    heard: list[Sequence[bytes]] = []
    calls_after(home, UNANSWERED_MS)
    home.run(*home.tasks[0])  # A refused connection raises nothing.
    home.peers[7] = heard.append

    home.run(*home.tasks[0])

    assert heard == [b"REPLCONF listening-port 8 ip-address b capa eof capa psync2".split()]
    assert (home.took_s, home.links[0][2].is_closed) == (ANSWER_MS / 1000, True)
