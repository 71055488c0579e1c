"""The fields of INFO, and the directives, that have other values for a client of the plain port."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.node.plain.port import PlainPort
    from cluster.store.sessions.session import Session

_FIELDS: Final = {
    "redis_mode": "standalone",
    "server_mode": "standalone",
    "cluster_enabled": 0,
    "cluster_connections": 0,
}
_REPLICA: Final = re.compile(r"ip=(.*),port=(\d+)(,state=.*)")


def plain_field(plain: PlainPort, client: Session, name: str, value: object) -> object:
    """Return the value that a server without cluster mode would show to this client in a field of INFO."""
    if name == "tcp_port":
        return _port(client)
    if name == "role" and client.is_shown_replica():
        return "slave"
    if name.startswith("slave") and (match := _REPLICA.fullmatch(str(value))):
        return f"ip={match[1]},port={plain.port_of_replica(match[1], int(match[2]))}{match[3]}"
    return _FIELDS.get(name, value)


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
