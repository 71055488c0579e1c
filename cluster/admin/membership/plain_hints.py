"""The closing lines of ``create`` for nodes with plain ports."""

from __future__ import annotations

from collections.abc import Sequence

from cluster.admin.address import Address, parse_address
from cluster.admin.cli_context import Context
from cluster.admin.errors import AdminError
from cluster.admin.nodes.node_config import read_setting


def describe_plain_ports(context: Context, addresses: Sequence[Address], master_count: int) -> list[Address]:
    """Print the plain ports of a new cluster, and return those that serve clients."""
    plain: dict[Address, Address] = {}
    names = set()
    try:
        for address in addresses:
            link = context.connect(address)
            found = parse_address(f"{address.host}:{read_setting(link, 'cluster-plain-port')}")
            if found is not None and found.port:
                plain[address] = found
                names.add(read_setting(link, "cluster-plain-name"))
    except AdminError:
        return []  # The cluster was made nevertheless.
    if not plain:
        return []
    console = context.console
    if master_count > 1:
        console.warn(f"[WARNING] The plain ports refuse clients: they need one master, and there are {master_count}.")
        return []
    console.ok(f"[OK] Plain ports, for clients without cluster support: {' '.join(map(str, plain.values()))}")
    if len(names) == 1:
        console.line(f"   They also answer as Sentinels, for the master '{names.pop()}'.")
    else:
        console.warn("[WARNING] The nodes differ in cluster-plain-name. Sentinel clients need the same name on all.")
    return list(plain.values())
