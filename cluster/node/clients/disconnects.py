"""Disconnects clients that violate the protocol or a limit, and logs why.

Source: networking.c (afterErrorReply, setProtocolError, processInputBuffer, securityWarningCommand). Redis logs what
such a client sent. It can hold a password, so it is not shown here.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from cluster.base.errors import ProtocolError
from cluster.base.resp.encode import error

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server


def end_after_protocol_error(server: Server, client: Client, failure: ProtocolError) -> None:
    """Answer a client that broke the protocol with an error, and close its connection."""
    if server.log.level_enabled("verbose"):
        unread_bytes = len(client.parser.unread(sys.maxsize))
        server.log.verbose(
            f"Protocol error ({client.parser.error_reason}) from client: {server.sessions.describe(client)}. "
            f"Query buffer during protocol error: {unread_bytes} bytes, not shown"
        )
    message = b"ERR Protocol error: " + failure.message
    server.statistics.count_error(message)
    client.out.append(error(message))
    server.sessions.close(client, after_reply=True)


def drop_replying_replica(server: Server, client: Client, reply: bytes) -> None:
    """Disconnect a replica whose request produced a reply. Replicas send only requests without a reply."""
    name = client.last_command.decode("latin-1")
    if reply[:1] == b"-":
        server.statistics.internal_errors += 1
        text = reply[1:].split(b"\r\n", 1)[0].decode("utf-8", "backslashreplace")
        server.log.warning(
            f"== CRITICAL == This master is sending an error to its replica: '{text}' after processing the command "
            f"'{name}'"
        )
    server.log.warning(
        f"Replica generated a reply to command '{name}', disconnecting it: {server.sessions.describe(client)}"
    )
    server.reactor.disconnect(client)


def drop_large_request(server: Server, client: Client) -> None:
    """Disconnect a client whose unfinished request is larger than client-query-buffer-limit."""
    server.statistics.query_limit_disconnections += 1
    server.log.warning(
        f"Closing client that reached max query buffer length: {server.sessions.describe(client)} (qbuf initial bytes:"
        " not shown)"
    )
    server.reactor.disconnect(client)


def drop_http_client(server: Server, client: Client) -> None:
    """Disconnect, without a reply, a client that sends HTTP.

    The request probably comes from a web page that attacks the server through a user's browser.
    """
    server.log.warning(
        "Possible SECURITY ATTACK detected. It looks like somebody is sending POST or Host: commands to Redis. "
        "This is likely due to an attacker attempting to use Cross Protocol Scripting to compromise your Redis "
        f"instance. Connection from {client.address} aborted."
    )
    server.reactor.disconnect(client)
