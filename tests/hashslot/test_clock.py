"""Tests of the clock that a test shares with its servers."""

from __future__ import annotations

import asyncio
import datetime
import os
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import freezegun
import pytest
import redis
import redis.asyncio
import time_machine

import hashslot
from hashslot import freezers, real_time
from tests.support.wheels import run

NEW_YEAR_S = 1_577_836_800
NEW_YEAR_MS = NEW_YEAR_S * 1000


@pytest.fixture(scope="module")
def lasting() -> Iterator[hashslot.Node]:
    with hashslot.Node(password="secret") as started:
        yield started


@pytest.fixture
def node(lasting: hashslot.Node) -> Iterator[hashslot.Node]:
    lasting.reset()
    yield lasting
    lasting.clocks.leave()


@pytest.fixture
def client(node: hashslot.Node) -> Iterator[redis.Redis]:
    with node.client() as client:
        yield client


@pytest.fixture
def clock() -> Iterator[hashslot.Clock]:
    with hashslot.Clock() as clock:
        yield clock


def told_s(server: hashslot.Server) -> float:
    """Return the server's TIME, as a client sees it that the Clock does not watch."""
    server.send("TIME")
    seconds, microseconds = map(int, server.receive())
    return seconds + microseconds / 1e6


def is_real(server: hashslot.Server) -> bool:
    return real_time.unix_us() / 1e6 - 0.001 <= told_s(server) <= real_time.unix_us() / 1e6 + 0.001


@pytest.mark.parametrize("library", ["time_machine", "freezegun"])
@pytest.mark.slow
def test_the_clocks_are_set_shifted_resumed_and_stopped_together(
    node: hashslot.Node, clock: hashslot.Clock, library: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(freezers, "find_spec", {library: True}.get)
    server, zone = node.node(), os.environ.get("TZ")
    clock.set("2020-01-01")
    assert time.time() == told_s(server) == NEW_YEAR_S
    clock.shift(datetime.timedelta(days=-1, milliseconds=250))
    assert round(time.time(), 6) == told_s(server) == NEW_YEAR_S - 86_400 + 0.25
    assert os.environ.get("TZ") == zone

    clock.resume()
    clock.shift(86_400)
    node.wait_for(lambda: told_s(server) > NEW_YEAR_S + 0.3, timeout=60)
    assert time.time() - 0.003 <= told_s(server) <= time.time() + 0.003
    clock.stop()
    assert NEW_YEAR_S + 0.29 < time.time() == pytest.approx(told_s(server), abs=1e-6, rel=0)
    clock.set(0)
    assert time.time() == told_s(server) == 0

    clock.close()
    assert is_real(server)
    assert time.time() == pytest.approx(real_time.unix_us() / 1e6, abs=60)


def test_the_data_follows_a_stopped_clock(node: hashslot.Node, client: redis.Redis, clock: hashslot.Clock) -> None:
    clock.set(datetime.date(2020, 1, 1))
    client.set("lock", "mine", exat=NEW_YEAR_S + 60)
    client.execute_command("HSETEX", "sessions", "EX", 60, "FIELDS", 1, "ann", "token")
    client.xgroup_create("jobs", "workers", mkstream=True)
    assert client.xadd("jobs", {"do": "it"}) == b"%d-0" % NEW_YEAR_MS
    client.xreadgroup("workers", "one", {"jobs": ">"})
    assert client.blpop(["queue"], 0.01) is None  # Timeouts run in real time.
    assert client.pttl("lock") == 60_000

    clock.shift(59)
    node.advance(0.998)  # Under a stopped clock, it adds a millisecond.
    assert client.pttl("lock") == 1
    assert client.execute_command("HPTTL", "sessions", "FIELDS", 1, "ann") == [1]
    assert client.xinfo_consumers("jobs", "workers")[0]["idle"] == 59_999
    assert client.eval("return redis.call('TIME')", 0) == [b"%d" % (NEW_YEAR_S + 59), b"999000"]
    clock.shift(0.001)
    assert (client.pttl("lock"), client.hgetall("sessions"), client.dbsize()) == (0, {b"ann": b"token"}, 3)
    clock.shift(0.001)
    assert client.dbsize() == 1

    clock.shift(-3600)
    assert client.xadd("jobs", {"do": "more"}) == b"%d-1" % NEW_YEAR_MS
    assert client.save()
    assert node.call("LASTSAVE") > NEW_YEAR_S + 86_400


def test_advance_by_its_ttl_ends_a_key(node: hashslot.Node, client: redis.Redis, clock: hashslot.Clock) -> None:
    for change in (clock.stop, clock.sync, clock.resume):
        change()
        assert client.set("lock", "mine", nx=True, ex=10)
        node.advance(10)
        assert client.dbsize() == 0


def test_a_step_forward_ends_a_timeout(node: hashslot.Node, client: redis.Redis, clock: hashslot.Clock) -> None:
    clock.set("2020-01-01")
    worker = redis.Connection(**node.node().client_options, socket_timeout=60)
    worker.send_command("BLPOP", "queue", 3600)
    node.wait_for(lambda: client.info("clients")["blocked_clients"] == 1)
    clock.shift(-7200)
    assert not worker.can_read()
    clock.shift(3600)
    assert worker.read_response() is None
    worker.disconnect()


@pytest.mark.usefixtures("clock")
def test_the_servers_follow_the_tools_of_the_test(node: hashslot.Node, client: redis.Redis) -> None:
    async def ask() -> int:
        async with redis.asyncio.Redis(**node.node().client_options) as other:
            frozen.tick(1)
            return await other.pttl("lock")

    with freezegun.freeze_time("2020-01-01") as frozen:
        client.set("lock", "mine", ex=60)
        assert asyncio.run(ask()) == 59_000
        frozen.tick(1)
        answers = []
        thread = threading.Thread(target=lambda: answers.append(client.pttl("lock")))
        thread.start()
        thread.join()
        assert answers == [58_000]
    with time_machine.travel(NEW_YEAR_S + 3, tick=False) as traveller:
        assert client.pipeline().pttl("lock").execute() == [57_000]
        traveller.shift(1)
        assert node.call("PTTL", "lock") == 56_000
    with mock.patch("time.time", return_value=NEW_YEAR_S + 5):
        assert client.pttl("lock") == 55_000
        with mock.patch("time.time"):
            assert client.pttl("lock") == 55_000
    with freezegun.freeze_time("2020-01-01 00:00:06", auto_tick_seconds=1):
        assert node.call("PTTL", "lock") == node.call("PTTL", "lock") == 54_000
    assert client.get("lock") is None


@pytest.mark.usefixtures("clock")
def test_a_subscriber_gets_the_expiry_without_a_further_request(client: redis.Redis) -> None:
    client.config_set("notify-keyspace-events", "Ex")
    with time_machine.travel(NEW_YEAR_S, tick=False) as traveller, client.pubsub() as subscriber:
        subscriber.subscribe("__keyevent@0__:expired")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        client.set("lock", "mine", ex=60)
        traveller.shift(61)
        assert subscriber.get_message(timeout=60)["data"] == b"lock"


def test_a_running_clock_is_not_sent_with_each_request(
    node: hashslot.Node, client: redis.Redis, clock: hashslot.Clock
) -> None:
    with time_machine.travel(NEW_YEAR_S, tick=True):
        clock.sync()
        assert NEW_YEAR_S <= told_s(node.node()) < NEW_YEAR_S + 60
        orders = node.node().own_debug_calls
        assert all(client.ping() for _ in range(50))
        assert node.node().own_debug_calls == orders


def test_a_reset_restarts_nothing_and_leaves_no_trace(node: hashslot.Node) -> None:
    pid, send = node.node().pid, redis.Connection.send_packed_command
    with hashslot.Clock() as clock:
        clock.set("2040-01-01")
        node.advance(5)
        node.reset()
        assert told_s(node.node()) == time.time()
        node.advance(5)
    node.reset()
    assert node.node().pid == pid
    assert is_real(node.node())
    assert redis.Connection.send_packed_command is send


def test_the_servers_follow_until_the_last_clock_closes(node: hashslot.Node, client: redis.Redis) -> None:
    send = redis.Connection.send_packed_command
    with hashslot.Clock(), time_machine.travel(NEW_YEAR_S, tick=False) as traveller:
        client.set("lock", "mine", ex=60)
        with hashslot.Clock():
            traveller.shift(1)
            assert client.pttl("lock") == 59_000
        traveller.shift(1)
        assert client.pttl("lock") == 58_000
    assert is_real(node.node())
    assert redis.Connection.send_packed_command is send


def test_a_server_that_holds_requests_keeps_no_time_beyond_a_reset(node: hashslot.Node) -> None:
    with hashslot.Clock() as clock:
        clock.set("2020-01-01")
        node.call("CLIENT", "PAUSE", 10**9)
    node.reset()
    assert is_real(node.node())


def test_a_server_has_the_time_before_it_loads_its_data(clock: hashslot.Clock) -> None:
    clock.set("2020-01-01")
    with hashslot.Node(directives={"save": "1 1"}) as node:
        node.call("SET", "lock", "mine", "EX", 60)
        node.wait_for(lambda: node.node().info()["rdb_changes_since_last_save"] == "0", "a save point", 60)
        node.kill()
        clock.shift(1)
        node.restart()
        assert node.call("PTTL", "lock") == 59_000


@pytest.mark.parametrize("set_name", ["Cluster", "Sentinel", "Shard"])
@pytest.mark.slow
def test_replicas_agree_and_take_over_under_a_stopped_clock(set_name: str, clock: hashslot.Clock) -> None:
    clock.set("2020-01-01")
    with getattr(hashslot, set_name)() as servers:
        client = servers.client()
        client.set("lock", "mine", ex=60)
        servers.wait_for_replicas()
        master = servers.kill(servers.master_of("lock"))
        servers.wait_until_ok()
        clock.shift(1)
        servers.restart(master)
        servers.heal()
        assert servers.master_of("lock") is not master
        assert client.pttl("lock") == 59_000
        assert {told_s(node) for node in [*servers.masters, *servers.replicas]} == {NEW_YEAR_S + 1}
        assert master.call("DBSIZE") == 1


def test_slots_migrate_atomically_under_a_stopped_clock(clock: hashslot.Clock) -> None:
    with hashslot.Cluster(2, 0) as cluster:
        clock.set("2020-01-01")
        client = cluster.client()
        client.set("lock", "mine", ex=60)
        source, slot = cluster.master_of("lock"), cluster.slot_of("lock")
        (target,) = (node for node in cluster.nodes if node is not source)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.call("CLUSTER", "MYID"))
        cluster.wait_for(lambda: cluster.master_of("lock") is target, "the move", 60)
        assert client.pttl("lock") == 60_000


def test_mistakes_get_clear_errors(clock: hashslot.Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(RuntimeError, match="is already open"):
        clock.open()
    with pytest.raises(RuntimeError, match="not open"):
        hashslot.Clock().stop()
    with pytest.raises(ValueError, match="from 1970"):
        clock.set("1969-12-31")
    with freezegun.freeze_time("2020-01-01"), pytest.raises(RuntimeError, match="frozen time itself"):
        clock.shift(1)
    monkeypatch.setitem(sys.modules, "time_machine", None)
    monkeypatch.setitem(sys.modules, "freezegun", None)
    with pytest.raises(ImportError, match="install time-machine or freezegun"):
        clock.stop()


def test_a_server_without_the_order_is_unsupported(clock: hashslot.Clock) -> None:
    with hashslot.Node(directives={"enable-debug-command": "no"}) as node:
        with pytest.raises(hashslot.Unsupported, match=r"needs DEBUG FAULT TIME; .* DEBUG command not allowed"):
            clock.set("2020-01-01")
        node.kill(noticed=False)
        with pytest.raises(hashslot.Unsupported):
            node.restart()
        assert is_real(node.node())


SUITE = """\
import os, time
import freezegun, redis

client, idle = redis.Redis.from_url(os.environ["REDIS_URL"]), []


def test_another_set(hashslot_replication):
    idle.append(hashslot_replication.master)


@freezegun.freeze_time("2020-01-01")
def test_only_sets_in_use_follow():
    assert client.time() == (time.time(), 0)
    assert int(idle[0].call("TIME")[0]) > time.time()


def test_advance(hashslot_node):
    hashslot_node.advance(86_400)


def test_the_next_test_has_the_real_time():
    assert abs(client.time()[0] - time.time()) < 3600
"""


@pytest.mark.slow
def test_a_suite_follows_its_frozen_time_by_its_ini_file(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nhashslot_environment = node\nusefixtures = hashslot_clock\n")
    (tmp_path / "test_suite.py").write_text(SUITE)
    done = run(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", cwd=tmp_path)
    assert "4 passed" in done.stdout, done.stdout + done.stderr
