"""Tests of the stream commands of Redis 8.8 without a network: time, blocked clients, limits and settings.

tests/interop/test_streams_of_redis_8_8.py compares the replies with those of the real server.
"""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base import clock
from cluster.store.keyspace.producers import PRODUCERS_GROUP
from tests.commands.test_stream_commands import NOW_MS, told, waiting
from tests.support.sessions import HarnessClient, ServerHarness


class Time:
    """The clocks of a server, which stand still until the test moves them."""

    def __init__(self, bench: ServerHarness) -> None:
        self._bench = bench
        self.passed_ms = 0

    def advance(self, by_ms: int) -> None:
        self.passed_ms += by_ms
        self._bench.server.timers.run_due(clock.monotonic_ms())
        self._bench.run()


@pytest.fixture
def time(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> Time:
    time, began_ms = Time(bench), clock.monotonic_ms()
    monkeypatch.setattr(clock, "unix_ms", lambda: NOW_MS + time.passed_ms)
    monkeypatch.setattr(clock, "monotonic_ms", lambda: began_ms + time.passed_ms)
    return time


def ask(client: HarnessClient, *requests: str) -> bytes:
    """Send requests, and return the reply to the last one."""
    return [client.ask(*request.split()) for request in requests][-1]


def deliver_one(client: HarnessClient) -> None:
    ask(client, "XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")


def test_a_blocked_client_claims_an_entry_when_it_becomes_idle(
    bench: ServerHarness, client: HarnessClient, time: Time
) -> None:
    deliver_one(client)
    reader = waiting(bench, "XREADGROUP GROUP g d CLAIM 1500 BLOCK 0 STREAMS s >")
    units = told(bench)
    time.advance(1499)
    assert reader.read() == b""
    time.advance(1)
    assert reader.read().endswith(b"v\r\n:1500\r\n:1\r\n")
    assert units == [["XCLAIM s g d 0 1-0 TIME <now> RETRYCOUNT 2 FORCE JUSTID LASTID 1-0"]]
    assert not any(timer.is_pending for _at, _ticket, timer in bench.server.timers._heap)


def test_a_blocked_client_claims_nothing_while_writes_pause(
    bench: ServerHarness, client: HarnessClient, time: Time
) -> None:
    deliver_one(client)
    reader = waiting(bench, "XREADGROUP GROUP g d CLAIM 10 BLOCK 0 STREAMS s >")
    ask(client, "CLIENT PAUSE 100000 WRITE")
    time.advance(500)
    assert reader.read() == b""
    ask(client, "CLIENT UNPAUSE")
    time.advance(100)
    assert reader.read().endswith(b":600\r\n:1\r\n")


def test_xnack_wakes_only_clients_that_claim(bench: ServerHarness, client: HarnessClient, time: Time) -> None:
    deliver_one(client)
    plain = waiting(bench, "XREADGROUP GROUP g d BLOCK 0 STREAMS s >")
    claiming = waiting(bench, "XREADGROUP GROUP g e CLAIM 100000 BLOCK 0 STREAMS s >")
    assert ask(client, "XNACK s g SILENT IDS 1 1") == b":1\r\n"
    assert (plain.read(), claiming.read().endswith(b":%d\r\n:0\r\n" % NOW_MS)) == (b"", True)


def test_xnack_acknowledges_a_deleted_entry(bench: ServerHarness, client: HarnessClient) -> None:
    deliver_one(client)
    ask(client, "XDEL s 1")
    units = told(bench)
    assert ask(client, "XNACK s g FAIL IDS 1 1") == b":1\r\n"
    assert units == [["XACK s g 1-0"]]


@pytest.mark.slow
def test_deliveries_in_one_millisecond_are_claimed_once(client: HarnessClient, time: Time) -> None:
    deliver_one(client)
    for count in range(1, 200, 2):
        reply = ask(client, "XREADGROUP GROUP g d CLAIM 0 STREAMS s >")
        assert (reply.count(b"1-0"), reply.endswith(b":0\r\n:%d\r\n" % count)) == (1, True)
        ask(client, "XREADGROUP GROUP g d STREAMS s 0")


def test_records_expire_and_later_messages_remove_them(bench: ServerHarness, client: HarnessClient, time: Time) -> None:
    first = ask(client, "CONFIG SET stream-idmp-duration 5", "XADD s IDMP gone m * f v", "XADD s IDMP p m * f v")
    time.advance(4999)
    assert ask(client, "XADD s IDMP p m * f v") == first
    time.advance(1)
    assert ask(client, "XADD s IDMP p m * f v") != first
    assert len(bench.server.keyspace.databases[0].unpacked_value(b"s").groups[PRODUCERS_GROUP].consumers) == 1  # type: ignore[union-attr]


def test_the_effects_give_another_server_the_records_and_limits(
    bench: ServerHarness, client: HarnessClient, time: Time
) -> None:
    effects: list[list[bytes]] = []
    told(bench)
    bench.server.replication.feed.feed = lambda unit, _encoded=None: effects.extend(argv for _index, argv in unit)  # type: ignore[method-assign, assignment]
    ask(client, "XADD s IDMP p a * f v", "XCFGSET s IDMP-MAXSIZE 2")
    ids = [ask(client, f"XADD s IDMP p {message} * f v") for message in "abc"]
    with ServerHarness(strict_compatibility=True) as strict, ServerHarness() as other:
        assert b"-ERR" not in strict.connect().pipeline(*map(tuple, effects))
        successor = other.connect()
        successor.pipeline(*map(tuple, effects))
        again = [ask(successor, f"XADD s IDMP p {message} * f v") for message in "cbab"]
    assert [reply in ids for reply in again] == [True, True, False, False]


@pytest.mark.parametrize("settings", [{"strict_compatibility": True}, {"compatible_with": "valkey-9.1"}])
def test_servers_without_the_additions_refuse_them(settings: dict[str, Any]) -> None:
    with ServerHarness(**settings) as bench:
        client = bench.connect()
        deliver_one(client)
        assert ask(client, "XDELEX s IDS 1 1").startswith(b"-ERR unknown command")
        assert ask(client, "XADD s IDMPAUTO p * f v").startswith(b"-ERR Invalid stream ID")
        assert ask(client, "XTRIM s MAXLEN 0 ACKED") == b"-ERR syntax error\r\n"
        assert ask(client, "XREADGROUP GROUP g c CLAIM 0 STREAMS s >") == b"-ERR syntax error\r\n"


def test_xackdel_needs_the_permissions_for_xack_and_xdel(client: HarnessClient) -> None:
    deliver_one(client)
    assert ask(client, "ACL SETUSER default -xdel", "XACKDEL s g IDS 1 1").startswith(b"-NOPERM")
    assert ask(client, "ACL SETUSER default +xdel -xack", "XACKDEL s g IDS 1 1").startswith(b"-NOPERM")
    assert ask(client, "XDELEX s IDS 1 1") == b"*1\r\n:1\r\n"


def test_a_clients_group_with_the_name_for_records_stays_its_own(client: HarnessClient) -> None:
    ask(client, "XADD s 1 f v", "XGROUP CREATE s hashslot:producers 0")
    for request in ("XCFGSET s IDMP-MAXSIZE 2", "XADD s IDMP p m * f v", "XIDMPRECORD s p m 1"):
        assert ask(client, request).startswith(b"-ERR Idempotent producers need the name")
    assert b"hashslot:producers" in ask(client, "XINFO GROUPS s")
    assert b"groups\r\n:1\r\n" in ask(client, "XINFO STREAM s")
    assert ask(client, "XREADGROUP GROUP hashslot:producers c STREAMS s >").count(b"$1\r\nv") == 1


def test_a_clients_consumer_with_the_name_for_released_entries_keeps_its_own(client: HarnessClient, time: Time) -> None:
    ask(client, "XADD s 1 f v", "XADD s 2 f v", "XGROUP CREATE s g 0")
    ask(client, "XREADGROUP GROUP g hashslot:released STREAMS s >", "XNACK s g FAIL IDS 1 2")
    assert ask(client, "XCLAIM s g other 1000 1 2 JUSTID") == b"*1\r\n$3\r\n2-0\r\n"
    for request in ("XPENDING s g", "XPENDING s g - + 1", "XINFO CONSUMERS s g"):
        assert b"hashslot:released" in ask(client, request)


def test_long_names_of_producers_stay_distinct(client: HarnessClient) -> None:
    first, other, again = (ask(client, f"XADD s IDMP {'p' * 100}{end} m * f v") for end in "aba")
    assert first == again != other


def test_xdelex_acked_tells_a_missing_entry_from_an_unread_one(client) -> None:
    ask(client, "XADD jobs 1 a b")
    ask(client, "XGROUP CREATE jobs workers 0")
    assert ask(client, "XDELEX jobs ACKED IDS 2 1 5") == b"*2\r\n:2\r\n:-1\r\n"
