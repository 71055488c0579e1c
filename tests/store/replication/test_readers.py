"""A tool that reads the replication stream counts for nothing, even if it acknowledges everything."""

from __future__ import annotations

import pytest

from tests.support.sessions import HarnessClient, ServerHarness

SERVER = [("listening-port", 7001), ("capa", "eof", "capa", "psync2")]
READERS = {
    "no port": [("capa", "eof", "capa", "psync2")],
    "RedisShake": [("listening-port", 6479), ("capa", "eof")],
}


@pytest.fixture(autouse=True)
def _own_directory(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)


def attach(bench: ServerHarness, handshake: list[tuple]) -> HarnessClient:
    state, link = bench.server.replication.state, bench.connect()
    bench.server.replication.feed.create_backlog()
    bench.server.conditions.refresh()
    for options in handshake:
        link.ask("REPLCONF", *options)
    assert link.ask("PSYNC", state.replid, state.master_repl_offset + 1).startswith(b"+CONTINUE")
    return link


def acknowledge(bench: ServerHarness, link: HarnessClient) -> None:
    offset = bench.server.replication.state.master_repl_offset
    link.ask("REPLCONF", "ACK", offset, "FACK", offset)


@pytest.fixture(params=READERS.values(), ids=READERS)
def reader(bench: ServerHarness, request: pytest.FixtureRequest) -> HarnessClient:
    return attach(bench, request.param)


def test_reader_gets_the_stream(client: HarnessClient, reader: HarnessClient) -> None:
    client.ask("SET", "key", "value")
    assert reader.read().endswith(b"$5\r\nvalue\r\n")


@pytest.mark.parametrize(
    ("wait", "counted"), [(("WAIT", 0, 0), b":%d\r\n"), (("WAITAOF", 0, 0, 0), b"*2\r\n:0\r\n:%d\r\n")]
)
def test_wait_counts_a_replica_but_no_reader(bench, client, reader, wait, counted) -> None:
    replica = attach(bench, SERVER)
    client.ask("SET", "key", "value")
    acknowledge(bench, reader)
    assert client.ask(*wait) == counted % 0
    acknowledge(bench, replica)
    assert client.ask(*wait) == counted % 1


def test_min_replicas_to_write_counts_a_replica_but_no_reader(bench, client, reader) -> None:
    acknowledge(bench, reader)
    client.ask("CONFIG", "SET", "min-replicas-to-write", 1)
    assert client.ask("SET", "key", "value").startswith(b"-NOREPLICAS")
    attach(bench, SERVER)
    assert client.ask("SET", "key", "value") == b"+OK\r\n"


def test_failover_and_role_know_no_reader(client, reader) -> None:
    assert client.ask("FAILOVER") == b"-ERR FAILOVER requires connected replicas.\r\n"
    assert client.ask("ROLE").endswith(b"*0\r\n")


def test_shutdown_waits_for_a_lagging_replica_but_no_reader(bench, client, reader) -> None:
    replica = attach(bench, SERVER)
    client.ask("SET", "key", "value")
    assert not bench.server.stopping._replicas_are_in_sync()
    acknowledge(bench, replica)
    assert bench.server.stopping._replicas_are_in_sync()


def test_lost_writes_include_what_only_a_reader_has_acknowledged(bench, client, reader) -> None:
    client.ask("SET", "key", "value")
    acknowledge(bench, reader)
    assert bench.server.replication.feed.confirmed_offset == 0


def test_info_lists_a_reader_last_with_port_0_and_not_to_a_sentinel(bench, client, reader) -> None:
    attach(bench, SERVER)
    text = client.ask("INFO", "replication")
    assert b"connected_slaves:1\r\nslave0:ip=10.0.0.1,port=7001," in text
    assert b"slave1:ip=10.0.0.1,port=0,state=online" in text
    client.ask("CLIENT", "SETNAME", "sentinel-0123abcd-cmd")
    text = client.ask("INFO")
    assert b"slave0:" in text and b"slave1:" not in text
