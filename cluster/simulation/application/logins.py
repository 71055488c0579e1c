"""Lets an application log in with the credentials of its settings, although the simulated servers have none."""

from __future__ import annotations

import re
from typing import Final

from cluster.simulation.machines.node import Node
from cluster.simulation.system.network import Endpoint

_WORD: Final = rb"\$\d+\r\n[^\r]*\r\n"
_LOGIN: Final = re.compile(
    rb"\*2\r\n\$4\r\nAUTH\r\n|(\*\d\r\n(?:\$5\r\nHELLO\r\n%b)?\$4\r\nAUTH\r\n)%b" % (_WORD, _WORD), re.IGNORECASE
)
"""``AUTH`` or ``HELLO`` up to the password."""


def server_of(end: Endpoint) -> Node | None:
    """Return the simulated server at the other end of a connection, if it is one."""
    return end.peer.host if end.peer is not None and isinstance(end.peer.host, Node) else None


def as_default_user(end: Endpoint, data: bytes) -> bytes:
    """Turn a login into one of the user ``default``, who accepts any password, unless the test has set up ACLs."""
    if (login := _LOGIN.match(data)) is None or (node := server_of(end)) is None:
        return data
    if not node.server.acl.default.nopass or len(node.server.acl.users()) > 1:
        return data
    return (login[1] or b"*3\r\n$4\r\nAUTH\r\n") + b"$7\r\ndefault\r\n" + data[login.end() :]
