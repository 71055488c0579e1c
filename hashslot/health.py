"""Says why a set of servers is not healthy yet."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from hashslot.cluster_views import NodeLine, parse_nodes, views_of
from hashslot.server import Server, fields
from hashslot.slots import SLOT_COUNT


def _lines_of(server: Server) -> list[NodeLine]:
    return parse_nodes(server.call("CLUSTER", "NODES").decode())


def added_nodes(server: Server, own_ids: Collection[str]) -> list[NodeLine]:
    """Return the nodes that a user has added to the set's cluster, as one server sees them."""
    return [line for line in _lines_of(server) if line.id not in own_ids]


def absent_masters(server: Server, own_ids: Collection[str]) -> str:
    """Name the added masters that have failed, if the cluster needs them for their slots or as a server's master."""
    lines = _lines_of(server)
    followed = {line.master for line in lines if line.id in own_ids}
    return "; ".join(
        f"the master {line.address}, which was added to this cluster, does not answer. It has "
        f"{f'the slots {slots}' if (slots := ' '.join(line.slots)) else 'a replica here'}, so start it"
        for line in lines
        if line.id not in own_ids and {"fail", "fail?"}.intersection(line.flags) and (line.slots or line.id in followed)
    )


def cluster_problems(servers: Sequence[Server]) -> list[str]:
    """Return what the running nodes of a cluster lack."""
    problems = []
    views = views_of(servers)
    for server, view in views.items():
        for line in _lines_of(server):
            if line.id in view.missing or (line.slots and "fail" in line.flags):
                problems.append(f"the node {line.address} does not answer")
        if unassigned := SLOT_COUNT - sum(slots.bit_count() for slots in view.slots_of.values()):
            problems.append(f"{unassigned} slots have no master")
        if fields(server.call("CLUSTER", "INFO")).get("durable_state", "ok") != "ok":
            problems.append(f"the durable shard of {server!r} is not ready")
    if len({view.owners for view in views.values()}) > 1:
        problems.append("the nodes disagree on the cluster's nodes, roles or slots")
    return problems
