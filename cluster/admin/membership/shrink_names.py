"""The entries of ``cluster-members``, which ``shrink`` accepts besides the usual names of a node."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from cluster.admin.cli_context import Context
from cluster.admin.connection import call_text, info_field
from cluster.admin.errors import Refused
from cluster.admin.nodes.lookup import address_in, find_node
from cluster.admin.nodes.node_config import read_setting
from cluster.admin.nodes.view import ClusterNode, ClusterView, read_nodes
from cluster.base.net.hosts import parse_member, without_colons


def read_list(node: ClusterNode) -> list[str]:
    """Return a node's ``cluster-members``; nothing if it has none."""
    words = (read_setting(node.link, "cluster-members") or "").replace(",", " ").split()
    return [str(parse_member(word)) for word in words]


def read_entries(view: ClusterView) -> dict[str, ClusterNode | None]:
    """Return the entries of all nodes' lists, each with its node; None for one that no node reports as its own."""
    entries: dict[str, ClusterNode | None] = {entry: None for node in view.nodes for entry in read_list(node)}
    spelled = {without_colons(entry): entry for entry in entries}
    for node in view.nodes if entries else ():
        own = info_field(call_text(node.link, "CLUSTER", "INFO"), "cluster_members_entry") or ""
        entry = spelled.get(own, own.replace("/", ":"))
        if (twin := entries.get(entry)) is not None:
            raise Refused(f"[ERR] {twin.address} and {node.address} both have the entry {entry}. Nothing was changed.")
        if entry:
            entries[entry] = node
    return entries


def without_entry(view: ClusterView, entries: Mapping[str, ClusterNode | None]) -> list[ClusterNode]:
    """Return the nodes that have a list, and are not sure which entry they are."""
    return [node for node in view.nodes if entries and node not in entries.values() and read_list(node)]


def entry_named(name: str, entries: Collection[str]) -> str | None:
    """Return the entry with this text, host, or first label of a host. Raises Refused if several fit."""
    name = name.lower()

    def spellings(entry: str) -> tuple[str, ...]:
        member = parse_member(entry)
        label = member.host if member.host.replace(".", "").isdecimal() else member.host.partition(".")[0]
        return entry.partition("@")[0], member.host, label, f"{label}:{member.port}"

    found = [name] if name in entries else [entry for entry in entries if name in spellings(entry)]
    if len(found) > 1:
        raise Refused(f"[ERR] {name} matches several members: {', '.join(found)}. Nothing was changed.")
    return found[0] if found else None


def node_named(
    context: Context, view: ClusterView, entries: Mapping[str, ClusterNode | None], name: str
) -> ClusterNode | None:
    """Return the node with a name, or None if it is out of the cluster already. Raises Refused for an unknown name."""
    if (entry := entry_named(name, entries)) is not None:
        if entries[entry] is None and (unsure := without_entry(view, entries)):
            ids = ", ".join(f"{node.node_id} at {node.address}" for node in unsure)
            raise Refused(
                f"[ERR] It is unclear which node is {entry}. Nothing was changed.",
                hint="If addresses have just changed, wait until the old DNS records expire, and try again.\n"
                f"Or name the node by its id: {ids}",
            )
        return entries[entry]
    if (node := find_node(context, view, name)) is not None:
        return node
    if not entries and (address := address_in(name)) is not None:
        first, *others = read_nodes(context.connect(address))
        if not others and not first.slot_ranges:
            return None
    hint = f"The members are: {' '.join(entries)}" if entries else "Without cluster-members, name a node as host:port."
    raise Refused(f"[ERR] No such member: {name}. Nothing was changed.", hint=hint)
