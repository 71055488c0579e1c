"""Tests of the addresses and the port on which the cluster bus listens, and of the engine's local effects."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from cluster.base import clock
from cluster.base.errors import ConfigError
from cluster.base.settings import Settings
from cluster.gossip.effects import EmptyDatabase, PauseClients, PublishLocal, UnpauseClients
from cluster.gossip.wire.messages import Publish
from cluster.node.cluster_mode import ClusterAdapter, bind_listeners, bus_port
from tests.support.ports import lease_port
from tests.support.sessions import ServerHarness


@contextmanager
def bound(settings: Settings) -> Iterator[list[socket.socket]]:
    listeners = bind_listeners(settings, print)
    try:
        yield listeners
    finally:
        for listener in listeners:
            listener.close()


class TestListening:
    @pytest.fixture
    def port(self) -> Iterator[int]:
        lease = lease_port()
        yield lease.port
        lease.release()

    @pytest.mark.linux
    def test_on_every_bind_address(self, port: int) -> None:
        with bound(Settings(bind=["127.0.0.1", "127.0.0.2"], cluster_port=port)) as listeners:
            assert [listener.getsockname() for listener in listeners] == [("127.0.0.1", port), ("127.0.0.2", port)]

    def test_an_optional_address_may_be_missing(self, port: int) -> None:
        with bound(Settings(bind=["127.0.0.1", "-203.0.113.9"], cluster_port=port)) as listeners:
            assert len(listeners) == 1

    def test_the_port_is_10000_above_the_clients(self) -> None:
        assert bus_port(Settings(port=7000)) == 17000
        assert bus_port(Settings(port=7000, cluster_port=555)) == 555
        assert bus_port(Settings(port=60000, cluster_port=555)) == 555

    def test_no_room_for_the_port(self) -> None:
        with pytest.raises(ConfigError, match="Redis port number too high"):
            bind_listeners(Settings(port=55536), print)

    def test_no_address(self) -> None:
        with pytest.raises(ConfigError, match="No bind address is configured, but it is required for the Cluster bus"):
            bind_listeners(Settings(bind=[]), print)

    def test_a_port_in_use(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            port = taken.getsockname()[1]
            with pytest.raises(ConfigError, match=rf"^Failed listening on port {port} \(cluster\), aborting\.$"):
                bind_listeners(Settings(bind=["127.0.0.1"], cluster_port=port), print)


def test_the_adapter_performs_local_effects_in_order(bench: ServerHarness) -> None:
    adapter, client, subscriber = ClusterAdapter(bench.server), bench.connect(), bench.connect()
    bench.server.settings.save_lost_writes = False
    client.ask("SET", "k", "v")
    subscriber.ask("SUBSCRIBE", "news")

    adapter.perform([UnpauseClients(), PauseClients(clock.monotonic_ms() + 60_000)])
    assert bench.server.pauses.holds_writes()

    adapter.perform([UnpauseClients(), EmptyDatabase(), PublishLocal((Publish(b"news", b"hello"),), False)])
    assert not bench.server.pauses.holds_writes()
    assert b"hello" in b"".join(subscriber.session.out)
    assert client.ask("DBSIZE") == b":0\r\n"
