"""The master's side of a proxied connection: ``REPLCONF PASSED-ON "<client> <local address>"``.

The request needs the permissions of replication. Afterwards the session is logged out, plain, never local, and has the
client's addresses. The answers are simple strings, so that they do not count as errors of clients. The option
``NODE <id>`` may follow, and names the proxying node. Before it, ``CERT-CN <name>`` or any number of
``CERT-URI <name>`` pass on the user names in the client's certificate.
"""

from __future__ import annotations

import ipaddress
import re
from typing import TYPE_CHECKING, Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import simple
from cluster.gossip.transport.sockets import prepare_connection
from cluster.node.clients.accepting import refusal_for_remote
from cluster.node.tls.login import log_in, named_user
from cluster.store.sessions.blocking import may_block

if TYPE_CHECKING:
    import socket

    from cluster.base.settings import Settings
    from cluster.node.clients.connection import Client
    from cluster.node.plain.port import PlainPort

OPTION: Final = b"passed-on"
NODE_OPTION: Final = b"node"
ACCEPTED: Final = b"ACCEPTED"
WAIT: Final = b"WAIT"
"""The first word of the answer of a node that does not serve now. The reason follows."""
REFUSED: Final = b"REFUSED"
"""The first word of a final refusal. The error for the client follows."""
_ADDRESS: Final = re.compile(r"(?:([0-9.]+)|\[([0-9a-f:.]+)(?:%[\w.-]{1,32})?\]):[0-9]{1,5}", re.ASCII)
_CANNOT_DELEGATE: Final = b"NOPERM To proxy a certificate login, the user of this node needs ACL SETUSER on the master"


def name_option(settings: Settings) -> bytes:
    """Return the option for a name in the client's certificate. A master ignores the names of another field."""
    return b"cert-" + settings.tls_auth_clients_user.lower().encode()


def accept_proxied(plain: PlainPort, client: Client, value: bytes, argv: list[bytes]) -> bytes:
    """Make a session that of another node's client; return the answer. Raises CommandError."""
    server = client.server
    address, _, local_address = value.decode("latin-1").partition(" ")
    host = _host_of(address)
    _host_of(local_address)
    if client.is_plain or client.replica is not None or not may_block(client):
        raise CommandError(b"ERR PASSED-ON is only for a new connection of another node")
    _require_replication(client)
    if server.cluster is not None and len(server.cluster.nodes) == 1 and not server.cluster.myself.slot_count:
        return simple(WAIT + b" the node is not in a cluster")  # It has the address of a master that has lost its disk.
    if refusal := refusal_for_remote(server, host) or plain.refusal():
        return simple(REFUSED + b" " + refusal)
    if cause := plain.roles.cause_to_wait():
        return simple(WAIT + b" " + cause)
    if refusal := plain.admission.refusal_for_replicas(len(server.reactor) - 1):
        server.statistics.rejected_connections += 1
        return simple(REFUSED + b" " + refusal)
    names = _certificate_names(server.settings, argv)
    if named_user(server, names) is not None and not _may_act_as_any_user(client):
        return simple(REFUSED + b" " + _CANNOT_DELEGATE)
    watch_machine(client.sock, server.settings)
    plain.closing.may_have_sessions = client.is_plain = client.is_proxied = client.suits_sentinel = True
    if argv[-2].lower() == NODE_OPTION:
        client.proxy_node_id = argv[-1].decode("latin-1")
    client.address, client.local_address = address, local_address
    client.user = server.acl.default
    server.sessions.set_authenticated(client, authenticated=server.acl.default.needs_no_password)
    log_in(server, client, names)
    return simple(ACCEPTED)


def _certificate_names(settings: Settings, argv: list[bytes]) -> list[bytes]:
    if settings.tls_auth_clients_user == "off":
        return []
    return [argv[at + 1] for at in range(1, len(argv), 2) if argv[at].lower() == name_option(settings)]


def _may_act_as_any_user(client: Client) -> bool:
    """Return whether the proxying node can change users anyway, and so gains nothing by naming one.

    The master cannot verify the names. Without this rule, a user that may only replicate could claim to be ``admin``.
    """
    server, words = client.server, [b"acl", b"setuser", b"default"]
    users = server.sharing.users if server.sharing is not None else None
    if users is not None and client.user is users.node_user:
        return True
    cmd = server.commands.resolve(words)
    return cmd is not None and server.acl.check(client.user, cmd, words) is None


def watch_machine(sock: socket.socket, settings: Settings) -> None:
    """Let TCP end a proxied connection after about cluster-node-timeout, if the other node's host has lost it.

    Otherwise a blocked BLPOP would pop an element that the master cannot deliver. On the replica, it would wait for a
    master whose host has restarted too quickly to count as failed.
    """
    seconds = max(settings.cluster_node_timeout // 2000, 1)  # The probes take as long again.
    prepare_connection(sock, keepalive_seconds=min(seconds, settings.tcp_keepalive or seconds))


def _host_of(address: str) -> str:
    """Return the IP address in ``ip:port`` or ``[ip6]:port``. Raises CommandError."""
    match = _ADDRESS.fullmatch(address)
    try:
        return str(ipaddress.ip_address((match[1] or match[2]) if match else ""))
    except ValueError:
        raise CommandError(errors.SYNTAX) from None


def _require_replication(client: Client) -> None:
    """Raise CommandError unless the client's user may replicate."""
    server, words = client.server, [b"psync", b"?", b"-1"]
    cmd = server.commands.resolve(words)
    if cmd is not None and (denial := server.acl.check(client.user, cmd, words)) is not None:
        server.acl_adapter.note_denial(client, denial.reason, denial.subject(words))
        raise CommandError(denial.reply_text())
