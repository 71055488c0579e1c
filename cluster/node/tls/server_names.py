"""Chooses the server name (SNI) of an outgoing connection, by which a TLS router selects its backend.

Cluster nodes connect to IP addresses, which SNI cannot carry, so they look up the peer's host name.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cluster.base.net.hosts import as_server_name

if TYPE_CHECKING:
    from cluster.node.server import Server


def server_name_of(server: Server, host: str, port: int) -> str:
    """Return the server name for a connection to this address, or "" if the peer has no known host name."""
    return next(filter(None, map(as_server_name, _known_names(server, host, port))), "")


def _known_names(server: Server, host: str, port: int) -> Iterator[str]:
    yield host
    if server.cluster is not None:
        for node in list(server.cluster.nodes.values()):  # A copy, because MIGRATE may connect in a thread.
            if node.ip == host and port in (node.port, node.second_port, node.bus_port):
                yield node.hostname
    if server.bootstrap is not None:
        for contact in server.bootstrap.engine.discovery.contacts.values():
            if host in contact.addresses and port in (contact.member.port, contact.member.bus_port):
                yield contact.member.host
