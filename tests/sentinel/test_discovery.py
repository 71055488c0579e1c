"""Tests of the discovery of Sentinels by hello messages, including invalid ones. They need only the engine."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.sentinel import directives, hello, info, operations
from cluster.sentinel.effects import Close, Event, Request, RequestKind, SaveConfig
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import Connection
from cluster.simulation.machines.node import PORT
from cluster.simulation.machines.sentinel import MASTER
from tests.sentinel.scenarios import HOST, NOW_MS, alone


def tell(sentinel: SentinelEngine, run_id: str, port: int, *, epoch: int = 0, master: str = f"{PORT},0") -> list[str]:
    """Send a hello message. Return the names of the events that it causes. Each change must be saved."""
    effects = sentinel.hello_received(f"{HOST},{port},{run_id},{epoch},{MASTER},{HOST},{master}", NOW_MS)
    names = [effect.name for effect in effects if isinstance(effect, Event)]
    assert (SaveConfig() in effects) == bool(names)
    return names


def test_a_sentinel_that_moves_keeps_its_id() -> None:
    sentinel = alone()
    assert tell(sentinel, "a" * 40, 1) == ["+sentinel"]
    assert tell(sentinel, "a" * 40, 1) == []
    assert tell(sentinel, "a" * 40, 2) == ["+sentinel-address-switch"]
    assert [each.address.port for each in sentinel.state.masters[MASTER].sentinels.values()] == [2]


def test_a_new_sentinel_at_an_old_address_replaces_the_old_one() -> None:
    sentinel = alone()
    tell(sentinel, "a" * 40, 1)
    assert tell(sentinel, "b" * 40, 1) == ["+sentinel-invalid-addr", "+sentinel"]
    assert list(sentinel.state.masters[MASTER].sentinels) == ["b" * 40]


def test_a_reader_of_the_stream_with_port_0_is_not_monitored() -> None:
    sentinel = alone()
    master = sentinel.state.masters[MASTER]
    listed = {f"slave{n}": f"ip={HOST},port={port},state=online" for n, port in enumerate((0, 7009))}
    info._find_replicas(sentinel.ctx, master, listed)
    assert [replica.address.port for replica in master.replicas.values()] == [7009]


def test_the_newest_configuration_wins() -> None:
    sentinel = alone()
    assert tell(sentinel, "a" * 40, 1, epoch=5, master="7001,5") == [
        *("+sentinel", "+new-epoch", "+config-update-from", "+switch-master", "+slave"),
    ]
    assert sentinel.state.masters[MASTER].address.port == 7001
    assert ("config-epoch", "mymaster 5", True) in directives.lines(sentinel.state)
    assert tell(sentinel, "a" * 40, 1, epoch=5, master="7002,5") == []
    assert tell(sentinel, "a" * 40, 1, epoch=5, master="7002,4") == []


@pytest.mark.parametrize("password", [None, "secret"])
def test_a_message_on_a_servers_channel_does_not_send_the_password_to_an_unknown_server(password: str | None) -> None:
    sentinel = alone()
    master = sentinel.state.masters[MASTER]
    master.auth_pass = password

    def publish(port: int, epoch: int) -> int:
        hello.receive(sentinel.ctx, f"{HOST},1,{'a' * 40},{epoch},{MASTER},{HOST},{port},{epoch}", hello.Origin.CHANNEL)
        return master.address.port

    assert publish(7001, 5) == (PORT if password else 7001)
    tell(sentinel, "a" * 40, 1, epoch=5, master="7001,5")
    assert master.address.port == 7001
    assert publish(PORT, 6) == PORT, "the former master is a known replica"


def test_hello_without_a_login_switches_to_an_unknown_master_only_once_a_known_server_names_it() -> None:
    sentinel = alone()
    master = sentinel.state.masters[MASTER]
    master.auth_pass = "secret"

    def publish() -> list[str]:
        effects = sentinel.hello_received(f"{HOST},1,{'a' * 40},5,{MASTER},{HOST},7001,5", NOW_MS, is_trusted=False)
        return [effect.name for effect in effects if isinstance(effect, Event)]

    assert publish() == ["+sentinel", "+new-epoch", "+unconfirmed-master"]
    assert (publish(), master.address.port) == ([], PORT)
    info.receive(sentinel.ctx, master, f"role:slave\r\nmaster_host:{HOST}\r\nmaster_port:7001\r\n".encode())
    assert "+switch-master" in publish()
    assert master.address.port == 7001


def test_hello_without_a_login_introduces_no_sentinel_that_would_get_sentinel_pass() -> None:
    sentinel = alone()
    sentinel.state.auth_pass = "secret"
    tell(sentinel, "a" * 40, 1)
    for run_id in ("a" * 40, "b" * 40):
        sentinel.hello_received(f"{HOST},2,{run_id},0,{MASTER},{HOST},{PORT},0", NOW_MS, is_trusted=False)
    assert [each.address.port for each in sentinel.state.masters[MASTER].sentinels.values()] == [1]


def test_sentinels_that_share_two_masters_share_one_link() -> None:
    sentinel = alone()
    operations.monitor(sentinel.ctx, "other", HOST, 7002, 1)
    sentinel.ctx.take()
    tell(sentinel, "a" * 40, 1)
    payload = f"{HOST},1,{'a' * 40},0,other,{HOST},7002,0"
    sentinel.hello_received(payload, NOW_MS)
    masters = sentinel.state.masters
    one, other = (masters[name].sentinels["a" * 40] for name in (MASTER, "other"))
    assert one.link is other.link
    assert len(one.link.owners) == 2

    tell(sentinel, "a" * 40, 2)
    assert masters["other"].sentinels["a" * 40].address.port == 2

    operations.remove(sentinel.ctx, "other")
    effects = sentinel.ctx.take()
    assert sum(isinstance(effect, Close) for effect in effects) <= 2
    assert masters[MASTER].sentinels["a" * 40].link.owners == [masters[MASTER].sentinels["a" * 40]]


WORDS = st.sampled_from(["", "1", "-1", HOST, "x", "a" * 40, MASTER, "9" * 30, str(PORT), "\n", "\r\nx", "é"])


@given(st.one_of(st.lists(WORDS, min_size=7, max_size=9).map(",".join), st.text(max_size=40)))
def test_no_hello_message_does_harm(payload: str) -> None:
    sentinel = alone()
    effects = sentinel.hello_received(payload, NOW_MS)
    assert not any("\n" in effect.text for effect in effects if isinstance(effect, Event))
    assert all("\n" not in value for _, value, _ in directives.lines(sentinel.state))


REPLIES = st.recursive(
    st.one_of(st.none(), st.integers(), st.binary(max_size=8), st.builds(Exception, st.text(max_size=8))),
    lambda inner: st.lists(inner, max_size=4),
    max_leaves=6,
)
INFO = st.lists(
    st.sampled_from(
        [
            *("role:master", "role:slave", "role:", "run_id:" + "c" * 40, "run_id:x", "slave0:ip=,port=", "slave0:"),
            *("slave0:127.0.0.1,7001,online", "slave1:ip=127.0.0.1,port=70000", "slave2:ip=x,port=1", "master_port:x"),
            *("master_host:", "master_link_down_since_seconds:-1", "slave_priority:x", "slave_repl_offset:" + "9" * 30),
        ]
    ),
    max_size=6,
).map(lambda lines: "\r\n".join(lines).encode())


@pytest.mark.ci
@given(st.lists(st.tuples(st.sampled_from(list(RequestKind)), st.one_of(REPLIES, INFO)), max_size=5))
def test_no_answer_does_harm(answers: list[tuple[RequestKind, Any]]) -> None:
    sentinel = alone(f"known-replica {MASTER} 10.0.0.2 {PORT}", f"known-sentinel {MASTER} 10.1.0.2 26379 {'a' * 40}")
    master = sentinel.state.masters[MASTER]
    connections = [
        (each, each.link.commands) for each in (master, *master.replicas.values(), *master.sentinels.values())
    ]
    for instance, connection in connections:
        assert isinstance(connection, Connection)
        for kind, reply in answers:
            sentinel.answered(connection, Request(kind, instance), reply, NOW_MS)
    for now_ms in range(NOW_MS, NOW_MS + 1000, 100):
        sentinel.tick(now_ms)
    assert all("\n" not in value for _, value, _ in directives.lines(sentinel.state))
