"""Reports a completed backup to the nodes for their metrics, including replicas, so that it survives a failover."""

from __future__ import annotations

import contextlib

from cluster.admin.backups.point_in_time import PointInTime
from cluster.admin.cli_context import Context
from cluster.admin.connection import call
from cluster.admin.errors import NodeError
from cluster.admin.nodes.node_config import followers


def announce(context: Context, moment: PointInTime) -> None:
    """Tell the nodes of each shard whose master has a metrics port. A backup needs no answer."""
    for plan, _ in moment.shards:
        if "hashslot_metrics_port" not in plan.state.info:
            continue
        nodes = {plan.state.address: plan.node_id}
        if plan.node_id:
            replicas = (row for row in plan.state.rows if row.master_id == plan.node_id)
            nodes |= {row.address: row.node_id for row in replicas if row.is_connected}
        else:
            nodes |= dict.fromkeys(followers(plan.state.info), "")
        for address, node_id in nodes.items():
            with contextlib.suppress(NodeError):
                call(context.connect(address, node_id), "REPLCONF", "BACKUP", "DONE", timeout_s=2)
