"""A server of any kind keeps a probe's connection, logs nothing about it, and counts no client for it."""

from __future__ import annotations

import pytest

from cluster.base import clock, system
from cluster.base.settings import Settings
from cluster.gossip.transport.probes import Probe
from tests.support.certificates import shared_certificates
from tests.support.servers import OurNode, RealRedis, RealRedis8, RealValkey9, Server
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.real_redis,
    pytest.mark.skipif(not system.IS_LINUX, reason="only Linux tells which bytes are confirmed"),
]


@pytest.mark.parametrize("has_tls", [False, True], ids=["tcp", "tls"])
@pytest.mark.parametrize("product", [OurNode, RealRedis, RealRedis8, RealValkey9])
def test_a_probe_goes_unnoticed(product: type[Server], has_tls: bool) -> None:
    with product(cluster=True, tls=shared_certificates() if has_tls else None, loglevel="verbose") as server:
        probe = Probe("127.0.0.1", server.bus_port, Settings(tls_cluster=has_tls))
        with server.client() as client:
            received = client.info("stats")["total_connections_received"]
            try:
                for _ in range(30):
                    eventually(lambda: probe.poll(clock.monotonic_ms()))
                assert client.info("stats")["total_connections_received"] == received
                log = server.log_text()
            finally:
                probe.close()

    later = log.partition("Accepting cluster node connection")[2]
    assert later and not any(word in later for word in ("Error", "Bad message", "I/O error"))
