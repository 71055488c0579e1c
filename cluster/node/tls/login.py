"""Logs a client in as the ACL user that its certificate names (``tls-auth-clients-user``; tlsGetPeerUser in Valkey)."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from cluster.node.tls.socket import TlsSocket
from cluster.store.acl.checks import Reason

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server
    from cluster.store.acl.users import User


def certificate_names(server: Server, sock: socket.socket) -> list[bytes]:
    """Return the candidate user names in the peer's verified certificate: its first common name, or all its URIs."""
    field = server.settings.tls_auth_clients_user
    if field == "off" or not isinstance(sock, TlsSocket):
        return []
    try:
        certificate: Any = sock.stream.tls.getpeercert() or {}  # Empty unless it was verified.
    except (OSError, ValueError):  # A field cannot be decoded.
        return []
    if field == "CN":
        names = [value for part in certificate.get("subject", ()) for key, value in part if key == "commonName"][:1]
    else:
        names = [value for key, value in certificate.get("subjectAltName", ()) if key == "URI"]
    return [name.encode() for name in names if name]


def named_user(server: Server, names: Sequence[bytes]) -> User | None:
    """Return the first enabled user among ``names``."""
    return next((user for user in map(server.acl.find, names) if user is not None and user.enabled), None)


def log_in(server: Server, client: Client, names: Sequence[bytes]) -> None:
    """Log a new client in. Without a matching user it stays the default user, and ACL LOG gets the last name."""
    client.certificate_names = tuple(names)
    user = named_user(server, names)
    if user is not None:
        client.user = user
        server.sessions.set_authenticated(client, authenticated=True)
        server.log.verbose("TLS: Auto-authenticated client as *redacted*")  # As Valkey does by default.
    elif names:
        server.acl_adapter.note_denial(client, Reason.TLS_CERT, b"", user_name=names[-1])
