"""The relay between servers, which checks.chaos uses to cut them off."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from tests.support.cuttable_links import RELAY_HOST, CuttableLinks, address_of
from tests.support.servers import OurNode

pytestmark = pytest.mark.slow


@pytest.fixture
def nodes() -> Iterator[list[OurNode]]:
    """Two servers with ports of their own. The test plays their part, so they are not started."""
    servers = [OurNode(cluster=True), OurNode(cluster=True)]
    yield servers
    for server in servers:
        server.close()


def test_a_cut_connection_keeps_its_data_until_it_is_repaired(nodes: list[OurNode]) -> None:
    with CuttableLinks(nodes) as links, socket.create_server(("127.0.0.1", nodes[1].port)) as listener:
        caller = socket.create_connection((RELAY_HOST, nodes[1].port), source_address=(address_of(0), 0))
        called, _ = listener.accept()
        with caller, called:
            caller.sendall(b"PING")
            assert called.recv(100) == b"PING"
            links.isolate(nodes[0])
            called.sendall(b"PONG")
            caller.settimeout(0.1)
            with pytest.raises(TimeoutError):
                caller.recv(100)

            links.repair()

            caller.settimeout(60)
            assert caller.recv(100) == b"PONG"
            caller.close()
            assert called.recv(100) == b""
