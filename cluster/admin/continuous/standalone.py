"""Finds the master of a server outside a cluster, through failovers by Sentinels or by hand.

The arguments hold the INFO of the servers that have answered.
"""

from __future__ import annotations

from collections.abc import Mapping

from cluster.admin.address import Address, parse_port

Infos = Mapping[Address, Mapping[str, str]]


def next_master(master: Address, replid: str, infos: Infos) -> Address:
    """Return the server to treat as the master from now on. ``replid`` is the last id of the present one.

    A master that answers as one stays, so a replica that somebody detaches for a test does not take the backup along.
    """
    if master in infos:
        return master_named_by(infos[master]) or master
    if promoted := successors(replid, infos):
        return promoted[0]
    for info in infos.values():
        if info.get("master_link_status") == "up" and replid == info.get("master_replid2"):
            return master_named_by(info) or master
    return master


def successors(replid: str, infos: Infos) -> list[Address]:
    """Return the former replicas that continue a master's history as masters."""
    return [one for one, info in infos.items() if (info.get("role"), info.get("master_replid2")) == ("master", replid)]


def master_named_by(info: Mapping[str, str]) -> Address | None:
    port = parse_port(info.get("master_port", ""))
    return Address(info["master_host"], port) if port and "master_host" in info else None
