"""The likely causes of a failure to connect or log in, as advice for the user."""

from __future__ import annotations

import re
from typing import Final

from cluster.admin import environment
from cluster.admin.address import BUS_PORT_OFFSET, Address
from cluster.admin.connection import Credentials
from cluster.admin.errors import AdminError, CannotConnect, ConnectionLost, TlsError

_BY_REASON: Final = {
    "Connection refused": "Nothing listens on that port. Is the node running, and is this its 'port' or 'tls-port'?",
    "Connection timed out": "The machine does not answer. Check the address, and any firewall on the way.",
    "Name or service not known": "The host name does not resolve. Check its spelling.",
}
_LOGIN_ERROR: Final = re.compile(r"(?:Node \S+|with error:)\s(NOAUTH|WRONGPASS|ERR AUTH <password> called without)")


def likely_cause(error: AdminError, credentials: Credentials) -> str:
    """Return advice on a failure of the first exchange with a node, or nothing for any other failure."""
    if isinstance(error, TlsError) and (variables := environment.tls_variables()):
        return f"These variables supply TLS options: {', '.join(variables)}."
    if isinstance(error, CannotConnect):
        if error.reason.startswith("SSL_connect") and "alert" not in error.reason:
            return (
                "This port does not seem to use TLS. Leave out --tls and its variables, or give the node's 'tls-port'."
            )
        return _BY_REASON.get(error.reason, "")
    if isinstance(error, ConnectionLost):
        return _why_no_reply(error, credentials) if error.is_first_reply else ""
    found = _LOGIN_ERROR.search(str(error))
    if found is None:
        return ""
    if found[1] == "NOAUTH":
        return "The node needs a password. Give it with --askpass or -a, or in REDISCLI_AUTH."
    if found[1] == "WRONGPASS":
        of_user = "" if credentials.user else " If it is not the password of the user 'default', add --user."
        return f"The node refuses the password of -a, --askpass or REDISCLI_AUTH.{of_user}"
    return "The node has no password. Leave out -a, and unset REDISCLI_AUTH."


def _why_no_reply(error: ConnectionLost, credentials: Credentials) -> str:
    if "alert" in error.reason:
        return "The node requires a client certificate from a CA that it trusts. Give --cert and --key."
    host, port = error.address
    causes = ["This may not be the client port of a node."]
    if port > BUS_PORT_OFFSET:
        causes.append(f"If it is a cluster bus port, use {Address(host, port - BUS_PORT_OFFSET)}.")
    if error.reason.startswith("no answer"):
        causes.append("Otherwise the node may be paused or busy.")
    elif credentials.tls is None:
        causes.append("If it is a TLS port, add --tls.")
    return " ".join(causes)
