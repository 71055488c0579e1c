"""The fields of INFO and ROLE, and the directives, that have other values for a client of the plain port."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

_FIELDS: Final = {
    "redis_mode": "standalone",
    "server_mode": "standalone",
    "cluster_enabled": 0,
    "cluster_connections": 0,
}
_REPLICA: Final = re.compile(r"ip=(.*),port=(\d+)(,state=.*)")


def plain_field(client: Session, name: str, value: object) -> object:
    """Return the value that a server without cluster mode would show to this client in a field of INFO."""
    if name == "tcp_port":
        return _port(client)
    if name == "role" and client.is_shown_replica():
        return "slave"
    if name.startswith("slave") and (match := _REPLICA.fullmatch(str(value))):
        return f"ip={match[1]},port={port_of_replica(client.server, match[1], int(match[2]))}{match[3]}"
    return _FIELDS.get(name, value)


def port_of_replica(server: Server, host: str, port: int) -> int:
    """Return the plain port of the replica that has announced this address, or else ``port``.

    Some libraries send their reads to the replicas that INFO or ROLE names. A client port would answer MOVED.
    """
    if server.cluster is not None and server.plain is not None:
        for node in server.cluster.myself.replicas:
            if host in (node.ip, node.hostname) and port in (node.port, node.second_port):
                return server.plain.sentinel.addresses.port(node) or port
    return port


def plain_directives(client: Session) -> dict[bytes, bytes]:
    """Return the values that CONFIG GET of such a server would show, by name in lower case."""
    settings = client.server.settings
    port, off = b"%d" % _port(client), b"0"
    return {
        b"cluster-enabled": b"no",
        b"databases": b"%d" % settings.database_count(),
        b"port": off if settings.tls_cluster else port,
        b"tls-port": port if settings.tls_cluster else off,
    }


def _port(client: Session) -> int:
    """Return the port to which the client has connected. It is that of another node if the client was proxied."""
    text = client.local_address.rpartition(":")[2]
    return int(text) if text.isdecimal() and len(text) <= 5 else client.server.settings.cluster_plain_port
