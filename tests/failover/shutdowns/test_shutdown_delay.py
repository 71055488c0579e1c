"""The wait between SIGTERM and the shutdown. The node under test has the id ``m``."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base.settings import Settings
from cluster.failover.shutdowns.shutdown_delay import (
    DEFAULT_S,
    HEARING_MS,
    LAST_COPY,
    LAST_MASTERS,
    LAST_MEMBERS,
    LISTENING,
    MASTER_FIRST,
    ShutdownDelay,
    limit_in_seconds,
)
from cluster.gossip.nodes import ClusterHealth
from cluster.gossip.wire.messages import MessageFlags, MessageType
from tests.support.engines import MY_ID, EngineHarness, logged, node_id, receivers, sent, third

LIMIT_S = 60


class Harness(EngineHarness):
    """This node with its ``partners``, and the masters a and b. The first partner is the master of a replica."""

    def __init__(self, partners: str, *, is_master: bool = True, is_durable: bool = False) -> None:
        slots = third(0) if is_master else ()
        super().__init__(slots=slots, cluster_stop_wait=LIMIT_S, cluster_replicas=len(partners))
        self.peer("a", slots=third(1))
        self.peer("b", slots=third(2))
        if not is_master:
            self.replicate(self.peer(partners[0], slots=third(0)))
        for letter in partners[not is_master :]:
            self.peer(letter, of=self.myself.shard_master)
        if is_durable:
            self.state.durable_members = (MY_ID, *map(node_id, partners))
        self.be_ok()
        self.data.offset = 100
        self.wait = ShutdownDelay(self.engine.context, self.now_ms)
        self.now_ms += HEARING_MS
        self.data.acknowledgements_ms = (self.now_ms,) * len(partners)
        self.change("ab" + partners, answered_ms=self.now_ms, repl_offset=100, health=ClusterHealth.OK)

    def change(self, letters: str, **fields: Any) -> None:
        for letter in letters:
            for name, value in fields.items():
                setattr(self.find(letter), name, value)

    def reason(self) -> str:
        assert self.wait.advance(self.now_ms, LIMIT_S) == bool(self.wait.reason)
        return self.wait.reason


def test_cluster_stop_wait_announces_sigterm_to_peers_and_waits_a_second_in_case_they_are_stopping_too() -> None:
    bench = Harness("r")
    bench.now_ms -= 1

    assert bench.reason() == LISTENING
    assert {MessageFlags.WAITS_TO_STOP in pong.header.mflags for pong in sent(bench.do([]), MessageType.PONG)} == {True}
    bench.now_ms += 1
    assert (bench.reason(), bench.myself.waits_to_stop) == ("", False)


@pytest.mark.parametrize(
    ("settings", "has_working_aof", "limit_s"),
    [
        ({}, True, DEFAULT_S),
        ({}, False, 0),
        ({"cluster_members": ()}, True, 0),
        ({"cluster_members": (), "cluster_stop_wait": 60}, True, 0),
        ({"cluster_stop_wait": 0}, True, 0),
        ({"cluster_stop_wait": 60, "shutdown_on_sigterm": ("now",)}, False, 60),
        ({"shutdown_on_sigterm": ("now",)}, True, 0),
        ({"shutdown_on_sigterm": ("save",)}, True, 0),
        ({"shutdown_on_sigterm": ("nosave",)}, True, DEFAULT_S),
        ({"shutdown_timeout": 0}, True, 0),
        ({"shutdown_timeout": 3}, True, 3),
    ],
)
def test_cluster_stop_wait_delays_sigterm_by_default_only_if_cluster_members_is_set_and_the_aof_works(
    settings: dict[str, Any], has_working_aof: bool, limit_s: int
) -> None:
    chosen = Settings(**{"cluster_members": ("a:1",), **settings})

    assert limit_in_seconds(chosen, has_working_aof=has_working_aof) == limit_s


@pytest.mark.parametrize(("away", "stopping", "reason"), [("", "", ""), ("r", "", LISTENING), ("r", "ab", "")])
def test_sigterm_is_delayed_by_default_only_if_the_masters_replica_is_down_and_other_masters_keep_running(
    away: str, stopping: str, reason: str
) -> None:
    bench = Harness("r")
    bench.engine.context.settings.cluster_stop_wait = -1
    bench.now_ms -= 1
    bench.change(away, link=None)
    bench.change(stopping, waits_to_stop=True)

    assert bench.reason() == reason


@pytest.mark.parametrize(
    "flaw",
    [
        {"link": None},
        {"answered_ms": 1},
        {"is_stopping": True},
        {"waits_to_stop": True},
        {"has_no_data": True},
        {"repl_offset": 99},
        {"health": ClusterHealth.FAIL},
    ],
)
def test_master_delays_its_shutdown_until_one_replica_is_healthy_and_in_sync(flaw: dict[str, Any]) -> None:
    bench = Harness("rs")

    bench.change("r", **flaw)
    assert bench.reason() == ""
    bench.change("s", **flaw)
    assert bench.reason() == LAST_COPY


def test_master_delays_its_shutdown_while_no_replica_acknowledges_its_replication_stream() -> None:
    bench = Harness("r")
    bench.data.acknowledgements_ms = ()

    assert bench.reason() == LAST_COPY


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"waits_to_stop": True}, ""),
        ({"is_stopping": True}, LAST_COPY),
        ({"link": None}, LAST_COPY),
    ],
)
def test_replica_delays_its_shutdown_only_if_it_has_the_data_and_its_master_is_stopping_gone_or_empty(
    change: dict[str, Any], reason: str
) -> None:
    bench = Harness("c", is_master=False)
    bench.change("c", **change)

    assert bench.reason() == reason
    bench.data.is_complete = False
    assert bench.reason() == ""


@pytest.mark.parametrize(
    ("partners", "away", "waiting", "reason"),
    [
        ("cd", "", "", ""),
        ("cd", "d", "", LAST_MEMBERS),
        ("cd", "", "d", LAST_MEMBERS),
        ("cz", "", "z", ""),
        ("cd", "cd", "", ""),
        ("c", "", "", ""),
    ],
)
def test_durable_shard_member_delays_its_shutdown_if_that_preserves_the_shards_majority(
    partners: str, away: str, waiting: str, reason: str
) -> None:
    bench = Harness(partners, is_master=False, is_durable=True)
    bench.change(away, link=None)
    bench.change(waiting, waits_to_stop=True)

    assert bench.reason() == reason


@pytest.mark.parametrize(("away", "reason"), [("", ""), ("a", LAST_MASTERS), ("ab", "")])
def test_master_without_replicas_delays_its_shutdown_only_to_preserve_the_majority_of_masters(
    away: str, reason: str
) -> None:
    bench = Harness("")
    bench.change(away, link=None)

    assert bench.reason() == reason


def test_shutdown_proceeds_with_a_log_line_when_cluster_stop_wait_expires() -> None:
    bench = Harness("r")
    bench.change("r", link=None)
    bench.now_ms += LIMIT_S * 1000 - HEARING_MS - 1

    assert bench.reason() == LAST_COPY
    bench.now_ms += 1
    assert bench.reason() == ""
    assert logged(bench.do([]))[-1] == f"cluster-stop-wait has expired. Shutting down although {LAST_COPY}."


def test_master_does_not_delay_its_shutdown_when_all_other_masters_are_shutting_down_too() -> None:
    bench = Harness("r")
    bench.change("r", link=None)
    bench.change("a", is_stopping=True)
    assert bench.reason() == LAST_COPY

    bench.change("b", waits_to_stop=True)

    assert (bench.reason(), bench.wait.is_cluster_shutdown, bench.myself.waits_to_stop) == ("", True, True)


def test_replica_delays_its_exit_in_a_cluster_shutdown_until_it_has_its_masters_last_write() -> None:
    bench = Harness("c", is_master=False)
    bench.change("abc", waits_to_stop=True)
    assert bench.reason() == MASTER_FIRST

    bench.change("c", is_stopping=True, repl_offset=101, ping_sent_ms=0)
    assert bench.reason() == MASTER_FIRST

    bench.data.offset = 101
    assert bench.reason() == ""


def test_waiting_node_pings_its_partners_logs_each_new_reason_once_and_withdraws_its_flag_when_it_gives_up() -> None:
    bench = Harness("r")
    bench.change("r", repl_offset=99)
    bench.do([])

    assert bench.reason() == bench.reason() == LAST_COPY
    effects = bench.do([])
    assert receivers(effects, MessageType.PING) == {bench.find("r")} and len(logged(effects)) == 1

    bench.wait.give_up()
    assert {MessageFlags.WAITS_TO_STOP in pong.header.mflags for pong in sent(bench.do([]), MessageType.PONG)} == {
        False
    }
