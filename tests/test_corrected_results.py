"""Tests of the wrong results of Redis 7.0 that no setting of ``compatible-with`` repeats."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from cluster.base.compat.table import COMPAT_MODES
from cluster.base.settings import Settings
from cluster.gossip.outgoing import announced_ports
from tests.support.sessions import HarnessClient, ServerHarness


@pytest.fixture(params=COMPAT_MODES)
def bench(request: pytest.FixtureRequest) -> Iterator[ServerHarness]:
    with ServerHarness(compatible_with=request.param) as harness:
        yield harness


def with_group(bench: ServerHarness) -> HarnessClient:
    client = bench.connect()
    for number in range(1, 6):
        client.ask("XADD", "s", number, "f", "v")
    client.ask("XGROUP", "CREATE", "s", "g", 0)
    return client


def test_a_group_that_has_read_all_entries_has_no_lag_after_a_deletion(bench: ServerHarness) -> None:
    client = with_group(bench)
    client.ask("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">")
    client.ask("XDEL", "s", 3)
    client.ask("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")

    assert client.ask("XINFO", "GROUPS", "s").endswith(b"entries-read\r\n:5\r\n$3\r\nlag\r\n:0\r\n")


def test_the_last_id_of_a_stream_stays_above_deleted_entries(bench: ServerHarness) -> None:
    client = with_group(bench)
    client.ask("XDEL", "s", 5)

    assert b"smaller than current max_deleted_entry_id" in client.ask("XSETID", "s", 4)


def test_a_script_passes_a_large_integer_without_an_exponent(bench: ServerHarness) -> None:
    script = "redis.call('INCRBY', 'n', 17e17) return redis.call('GET', 'n')"

    assert bench.connect().ask("EVAL", script, 0) == b"$19\r\n1700000000000000000\r\n"


def test_lpos_refuses_the_rank_without_a_positive_counterpart(bench: ServerHarness) -> None:
    assert bench.connect().ask("LPOS", "l", "a", "RANK", -(2**63)).startswith(b"-ERR value is out of range")


@pytest.mark.slow
def test_a_cached_result_of_a_script_is_invalidated_by_a_key_that_it_did_not_declare(bench: ServerHarness) -> None:
    client = bench.connect()
    client.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("EVAL_RO", "return redis.call('GET', 'k')", 0))
    bench.connect().ask("SET", "k", 1)

    assert client.read() == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"


def test_a_blocked_client_that_has_lost_its_permission_gets_no_element(bench: ServerHarness) -> None:
    admin, worker = bench.connect(), bench.connect()
    admin.ask("ACL", "SETUSER", "worker", "on", "nopass", "~*", "+@all")
    worker.pipeline(("AUTH", "worker", "x"), ("BLPOP", "jobs", 0))
    admin.pipeline(("ACL", "SETUSER", "worker", "resetkeys"), ("RPUSH", "jobs", "pay"))

    assert worker.read().startswith(b"-NOPERM")
    assert admin.ask("LLEN", "jobs") == b":1\r\n"


def test_a_selector_that_is_not_closed_before_the_next_one_is_refused(bench: ServerHarness) -> None:
    reply = bench.connect().ask("ACL", "SETUSER", "u", "(+get", "~a", "(+set", "~b)")

    assert reply == b"-ERR Error in ACL SETUSER modifier '(+get ~a (+set ~b)': Syntax error\r\n"


@pytest.mark.parametrize(
    ("announced", "ports"),
    [
        ({}, (7000, 7443)),
        ({"cluster_announce_port": 1, "cluster_announce_tls_port": 2}, (1, 2)),
        ({"cluster_announce_port": 1}, (1, 0)),
    ],
)
def test_the_default_announces_the_tls_port_without_tls_cluster(
    announced: dict[str, int], ports: tuple[int, int]
) -> None:
    assert announced_ports(Settings(port=7000, tls_port=7443, **announced))[:2] == ports


@pytest.mark.parametrize("mode", ["redis-8.0", "valkey-9.1"])
@pytest.mark.parametrize(("plain", "tls", "ports"), [(0, 0, (7000, 7443)), (1, 0, (1, 7443)), (0, 2, (7000, 2))])
def test_newer_modes_announce_each_port_on_its_own(mode: str, plain: int, tls: int, ports: tuple[int, int]) -> None:
    settings = Settings(
        compatible_with=mode, port=7000, tls_port=7443, cluster_announce_port=plain, cluster_announce_tls_port=tls
    )
    assert announced_ports(settings) == (*ports, 17000)
    settings.tls_cluster = True
    assert announced_ports(settings) == (*reversed(ports), 17443)
