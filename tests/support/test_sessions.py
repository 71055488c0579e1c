"""Tests of the clock of the in-process server."""

from __future__ import annotations

import time

from cluster.base import clock
from tests.support.sessions import ServerHarness


def test_only_the_test_advances_the_clock() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask("SET", "k", "v", "PX", 1)
        assert client.ask("TIME") == client.ask("TIME")
        assert client.ask("PTTL", "k") == b":1\r\n"

        bench.clock.pass_ms(2)

        assert client.ask("EXISTS", "k") == b":0\r\n"


def test_servers_share_the_clock_until_the_last_one_closes() -> None:
    first, second = ServerHarness(), ServerHarness()
    first.close()
    second.clock.pass_ms(5)
    assert clock.unix_ms() == first.clock.unix_ms

    second.close()

    with ServerHarness(real_clock=True):
        assert clock.SOURCE.unix_ns is time.time_ns
