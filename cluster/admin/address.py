"""Addresses of nodes: ``host:port``, and URLs.

Based on parseClusterNodeAddress and getClusterHostFromCmdArgs in redis-cli.c.
"""

from __future__ import annotations

import socket
from typing import NamedTuple

from cluster.admin.errors import NotAnAddress, UsageError

# A node's bus listens this far above its client port unless cluster-port or cluster-announce-bus-port say otherwise.
BUS_PORT_OFFSET = 10000
_IS_TLS_BY_SCHEME = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}


class Address(NamedTuple):
    """The address of a node's client port. ``str()`` writes it as Redis does, with no brackets around an IPv6 host."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class Url(NamedTuple):
    """The parts of ``redis://user:password@host:port/database``."""

    address: Address
    user: str | None
    password: str | None
    database: int
    is_tls: bool
    names_database: bool = False  # It ends with a number, which may be 0.


def is_url(text: str) -> bool:
    """Return whether the text is meant as a URL. It can still be an invalid one."""
    return "://" in text


def parse_url(text: str) -> Url:
    """Parse a URL. Raises UsageError, whose text repeats no part of the URL, because any part can be a password.

    As in redis-cli, a single word before the ``@`` is the password, and the default address is 127.0.0.1:6379.
    """
    scheme, separator, rest = text.partition("://")
    if not separator or scheme.lower() not in _IS_TLS_BY_SCHEME:
        raise UsageError("[ERR] Invalid URI scheme. Use redis://, rediss://, valkey:// or valkeys://.")
    login, _, rest = rest.rpartition("@")
    user, colon, password = login.partition(":")
    if not colon:
        user, password = "", user
    netloc, _, database = rest.partition("/")
    if netloc.endswith("]") or ":" not in netloc:
        netloc += ":6379"
    address = parse_address("127.0.0.1" + netloc if netloc.rfind(":") == 0 else netloc)
    if address is None:
        raise UsageError("[ERR] Invalid host or port in the URL. Example: redis://127.0.0.1:7000")
    if database and not (database.isascii() and database.isdecimal() and len(database) < 10):
        raise UsageError("[ERR] Invalid database number in the URL.")
    is_tls = _IS_TLS_BY_SCHEME[scheme.lower()]
    return Url(address, _decoded(user), _decoded(password), int(database or 0), is_tls, bool(database))


def _decoded(text: str) -> str | None:
    from urllib.parse import unquote  # noqa: PLC0415 - Only a URL needs it, and each command imports this module.

    return unquote(text, errors="surrogateescape") or None


def parse_address(text: str) -> Address | None:
    """Parse ``host:port`` or ``host:port@busport``. Return None if the text is no address.

    The host can be a name, an IPv4 or an IPv6 address (``[::1]:7000``). The last colon separates the port, so that an
    IPv6 address needs no brackets.
    """
    if is_url(text):
        return None
    text, _, _bus_port = text.partition("@")
    host, colon, port_text = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    port = parse_port(port_text)
    if not colon or not host or port is None:
        return None
    return Address(host, port)


def require_address(text: str, redis_cli_error: str) -> Address:
    """Parse ``host:port``. Raises UsageError."""
    address = parse_address(text)
    if address is None:
        raise NotAnAddress(redis_cli_error, text)
    return address


def parse_port(text: str) -> int | None:
    """Parse a TCP port number in ASCII decimal digits. Return None for any other text."""
    if not (text.isascii() and text.isdecimal()) or len(text) > 5:
        return None
    port = int(text)
    return port if 1 <= port <= 65535 else None


def parse_contact(arguments: list[str]) -> Address | None:
    """Parse the address of the node that a command connects to first: ``host:port`` or ``host port``."""
    if len(arguments) == 1:
        return parse_address(arguments[0])
    if len(arguments) == 2:
        port = parse_port(arguments[1])
        host = arguments[0].removeprefix("[").removesuffix("]")
        return Address(host, port) if host and port is not None else None
    return None


def resolve_ip(host: str) -> str | None:
    """Return an IP address of ``host``, or None if it has none. CLUSTER MEET does not accept names.

    IPv4 addresses are preferred, because ``localhost`` can also be ``::1`` and most nodes listen on 127.0.0.1 only.
    """
    from cluster.base.machine import MACHINE  # noqa: PLC0415 - The parser of the command line imports this module.

    try:
        found = MACHINE.network.getaddrinfo(host, None)
    except (OSError, UnicodeError):
        return None
    found.sort(key=lambda info: info[0] != socket.AF_INET)
    return str(found[0][4][0]) if found else None
