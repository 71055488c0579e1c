"""Orders to a node that may load a snapshot, as a node does that has just become a replica."""

from __future__ import annotations

from cluster.admin.cli_context import Context
from cluster.admin.connection import call
from cluster.admin.errors import AdminError, ReplyError
from cluster.admin.nodes.view import ClusterNode

_POLL_MS = 100
_LOADING_TIMEOUT_MS = 600_000


def order(context: Context, node: ClusterNode, subcommand: str, argument: str) -> None:
    """Send a subcommand of CLUSTER, and repeat it while the node loads a snapshot. Raises AdminError."""

    def is_obeyed() -> bool:
        try:
            call(node.link, "CLUSTER", subcommand, argument)
        except ReplyError as error:
            if error.text.startswith("LOADING"):
                return False
            if "Unknown node" not in error.text:
                raise
        return True

    if not context.wait_until(is_obeyed, _LOADING_TIMEOUT_MS, _POLL_MS):
        raise AdminError(f"[ERR] {node.address} still loads a snapshot, and has not run CLUSTER {subcommand}.")
