"""Reaches the nodes in containers through their published ports, as ``redis-cli -c`` does.

With Docker Desktop, the host cannot reach the addresses at which containers reach each other. Node A at
172.18.0.2:7000 therefore announces the hostname 127.0.0.1 to clients, and its port is published under the same number.
On the host, the CLI must use that hostname. In A's own container it must not, because 127.0.0.1:7001 leads nowhere
there. The address at which A has accepted the CLI's connection tells the two places apart.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

import attrs

from cluster.admin.address import Address, parse_address
from cluster.admin.nodes.node_table import NodeRow
from cluster.base.net.hosts import is_loopback


def may_be_published(dialled: Address, rows: Iterable[NodeRow]) -> bool:
    """Return whether the CLI has reached a node at the loopback port to which that node also sends its clients.

    If port 7000 is published as 8000, then 127.0.0.1:7001 can belong to another cluster.
    """
    return is_loopback(dialled.host) and any(
        row.is_myself and is_loopback(row.announced_hostname) and row.port == dialled.port for row in rows
    )


def as_published(rows: Sequence[NodeRow], client_info: object) -> list[NodeRow]:
    """Give the rows the addresses of the published ports, unless CLIENT INFO shows that the CLI is beside the node."""
    accepted_at = accepting_ip(client_info)
    if accepted_at is None or is_loopback(accepted_at):
        return list(rows)
    return [attrs.evolve(row, is_published=is_loopback(row.announced_hostname)) for row in rows]


def accepting_ip(client_info: object) -> str | None:
    """Return the IP address at which a node has accepted the CLI's connection. CLIENT INFO has it since Redis 6.2."""
    text = client_info.decode(errors="replace") if isinstance(client_info, bytes) else ""
    found = re.search(r" laddr=(\S+)", text)
    address = parse_address(found[1]) if found else None
    return address.host if address else None
