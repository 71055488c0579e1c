"""The findings of ``doctor`` about settings that work until a node restarts or reconnects."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cluster.admin.inspection.doctor_diagnostics import Diagnostics, Finding, Severity
from cluster.admin.nodes.replica_links import Access, sync_obstacle


def sync_obstacles(reports: Sequence[Diagnostics]) -> Iterator[Finding]:
    """Find the replicas that cannot connect to their master, even if they are still connected, or the reverse."""
    access = {one.node.node_id: Access({**one.settings, **one.login_settings}, one.users) for one in reports}
    addresses = {report.node.node_id: report.node.address for report in reports}
    for report in reports:
        node = report.node
        if obstacle := report.text("refill_obstacle"):
            yield Finding(
                Severity.WARNING,
                f"after a restart, {node.address} could not take the data of its replicas: {obstacle}",
                "allow it +replicaof"
                if "REPLICAOF" in obstacle
                else "set masterauth, and masteruser if needed, on all nodes",
                nodes=(node.address,),
            )
        if node.master_id in access and (cause := sync_obstacle(access[node.node_id], access[node.master_id])):
            verb = "cannot reconnect to" if report.text("master_link_status") == "up" else "cannot sync from"
            yield Finding(
                Severity.ERROR,
                f"the replica {node.address} {verb} {addresses[node.master_id]}: {cause}",
                "correct that on all nodes, because any node can become a replica",
                nodes=(node.address,),
            )
