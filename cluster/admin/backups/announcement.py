"""Reports a completed backup to the nodes for their metrics, including replicas, so that it survives a failover."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator

from cluster.admin.address import Address
from cluster.admin.backups.plan import MasterState
from cluster.admin.backups.point_in_time import PointInTime
from cluster.admin.cli_context import Context
from cluster.admin.connection import call
from cluster.admin.errors import NodeError


def announce(context: Context, moment: PointInTime) -> None:
    """Tell the nodes of each shard whose master has a metrics port. A backup needs no answer."""
    for plan, _ in moment.shards:
        for address in _nodes_of(plan.state) if "hashslot_metrics_port" in plan.state.info else ():
            with contextlib.suppress(NodeError):
                call(context.connect(address), "REPLCONF", "BACKUP", "DONE", timeout_s=2)


def _nodes_of(master: MasterState) -> Iterator[Address]:
    yield master.address
    for name, value in master.info.items():
        if name.startswith("slave") and (replica := re.match(r"ip=(.+),port=(\d+),state=online", value)):
            yield Address(replica[1], int(replica[2]))
