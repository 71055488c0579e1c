"""The hosts that a node or a Sentinel may announce to peers and clients, and those of ``cluster-members``."""

from __future__ import annotations

import functools
import ipaddress
import re
from typing import Final, NamedTuple

MEMBERS_MAX: Final = 256
_BUS_PORT_INCREMENT: Final = 10000
_PORT_MAX: Final = 65535
_MEMBER: Final = re.compile(r"(?:\[([0-9a-f:.]+)\]|([\w.-]{1,253}|[0-9a-f:.]+)):(\d{1,5})(?:@(\d{1,5}))?", re.ASCII)
_NAME: Final = re.compile(r"[\w.-]*")
_PRIVATE_NETWORKS: Final = tuple(
    ipaddress.ip_network(network)
    for network in (
        *("127.0.0.0/8", "::1/128"),  # Loopback.
        *("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"),  # RFC 1918 and RFC 4193.
        *("169.254.0.0/16", "fe80::/10"),  # Link-local.
        *("100.64.0.0/10", "198.18.0.0/15", "240.0.0.0/4"),  # Reserved, and used for pods, VPNs and virtual machines.
    )
)
"""Unlike ``ipaddress``'s ``is_private``, this list is the same in every Python, and lacks tunnels such as Teredo."""


def without_colons(text: str) -> str:
    """Return a text with addresses as a value of CLUSTER INFO. redis-py refuses a line with a second colon."""
    return text.replace(": ", "; ").replace(":", "/")


def is_announceable(text: str) -> bool:
    """Return whether a text is one IP address or host name, without a port. An empty text announces no host."""
    if _NAME.fullmatch(text):
        return True
    try:
        zone = ipaddress.IPv6Address(text).scope_id
    except ValueError:
        return False
    return _NAME.fullmatch(zone or "") is not None


def as_server_name(host: str) -> str:
    """Return a host as TLS sends it in SNI (RFC 6066, 3), or "" for an IP address or a text that is no DNS name."""
    name = host.removesuffix(".")
    labels = name.split(".")
    is_name = len(name) <= 253 and all(re.fullmatch(r"[A-Za-z0-9_-]{1,63}", label) for label in labels)
    return name if is_name and not labels[-1].isdigit() else ""


@functools.lru_cache(maxsize=1024)
def is_loopback(host: str) -> bool:
    """Return whether an address, or ``localhost``, leads each machine to itself."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback


def is_private(ip: str) -> bool:
    """Return whether the Internet does not route this IP address. Raises ValueError."""
    address = ipaddress.ip_address(ip)
    address = getattr(address, "ipv4_mapped", None) or address
    return any(address in network for network in _PRIVATE_NETWORKS)


@functools.lru_cache(maxsize=1024)
def is_outer_address(host: str) -> bool:
    """Return whether a text is an IP address at which another machine may reach this one."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return not is_loopback(host)


@functools.lru_cache(maxsize=16)
def names_a_machine(entries: tuple[str, ...]) -> bool:
    """Return whether a list of members has an entry by which another machine may reach its node."""
    return not all(is_loopback(parse_member(entry).host) for entry in entries)


class Member(NamedTuple):
    """An entry of ``cluster-members``. Its text is the same for all spellings."""

    host: str
    port: int
    bus_port: int

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}" + f"@{self.bus_port}" * (self.bus_port != self.port + _BUS_PORT_INCREMENT)


def parse_member(text: str) -> Member:
    """Read ``host:port`` or ``host:port@bus-port``. Raises ValueError with the reason."""
    found = _MEMBER.fullmatch(text.lower())
    if found is None:
        raise ValueError(f"The member {text!a} is not host:port or host:port@bus-port")
    host, port = found[1] or found[2], int(found[3])
    bus_port = int(found[4] or port + _BUS_PORT_INCREMENT)
    if not 0 < port <= _PORT_MAX or not 0 < bus_port <= _PORT_MAX:
        raise ValueError(f"The port or the bus port of the member {text!a} is not from 1 to {_PORT_MAX}")
    return Member(str(ipaddress.IPv6Address(host)) if ":" in host else host, port, bus_port)
