"""Replicas that could not run a command of their master, or load its snapshot. Nodes of Hashslot say so in INFO."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from cluster.admin.cli_context import Context
from cluster.admin.connection import exchange, info_fields
from cluster.admin.nodes.view import ClusterView

ADVICE: Final = "delete the keys that it cannot hold on its master, then start it without its data files"


def failure_of(info: Mapping[str, str]) -> str:
    """Return the end of a sentence about a replica that lacks data of its master, or nothing."""
    if name := info.get("replica_failed_command"):
        return f"could not run the command {name.upper()} of its master"
    if reason := info.get("replica_failed_snapshot"):
        return f"could not load the snapshot of its master: {reason.rstrip('.')}"
    return ""


def report(context: Context, view: ClusterView) -> list[str]:
    """Print an error for each such replica, and return these lines."""
    errors = []
    for node in view.nodes:
        if not node.is_master:
            reply = exchange(node.link, "INFO", "replication")
            if isinstance(reply, bytes) and (failure := failure_of(info_fields(reply.decode("utf-8", "replace")))):
                errors.append(f"[ERR] The replica {node.address} {failure}.")
                context.console.error(errors[-1])
                context.console.line(f"   To repair it, {ADVICE}.")
    return errors
