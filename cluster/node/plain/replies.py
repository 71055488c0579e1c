"""The fields of INFO and the directives that have other values for a client of the plain port."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.sessions.session import Session


def plain_fields(client: Session) -> dict[str, object]:
    """Return the fields of INFO that a server without cluster mode would show to this client."""
    return {"redis_mode": "standalone", "server_mode": "standalone", "cluster_enabled": 0, "tcp_port": _port(client)}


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
    """Return the port to which the client has connected. It is that of another node if the client was passed on."""
    text = client.local_address.rpartition(":")[2]
    return int(text) if text.isdecimal() and len(text) <= 5 else client.server.settings.cluster_plain_port
