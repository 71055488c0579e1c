"""The last step of the commands that change the membership: the nodes must report the requested state.

An accepted request is not enough, because another operator, gossip or a replica migration can undo it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Set

from cluster.admin.cli_context import Context
from cluster.admin.errors import Refused
from cluster.admin.nodes.peer_address import reaches
from cluster.admin.nodes.view import ClusterNode, read_myself, read_nodes

_LINK_TIMEOUT_MS = 30_000
_POLL_MS = 100


def require_links(context: Context, first: ClusterNode, others: Iterable[ClusterNode]) -> None:
    """Wait until ``first`` and each other node reach each other. Raises Refused.

    Nodes that have all changed their addresses still list each other.
    """
    missing = [pair for node in others for pair in ((node, first), (first, node))]

    def are_linked() -> bool:
        missing[:] = [pair for pair in missing if not reaches(*pair)]
        return not missing

    if not context.wait_until(are_linked, _LINK_TIMEOUT_MS, _POLL_MS):
        peer, node = missing[0]
        raise Refused(
            f"[ERR] {peer.address} knows {node.address}, but does not reach it.",
            hint="Check that node's bus port and its announced address, and run the command again.",
        )


def require_master(replica: ClusterNode, master: ClusterNode) -> None:
    """Raise Refused unless ``replica`` replicates ``master``, or their shard has failed over since."""
    shard_id = read_myself(replica.link).master_id or replica.node_id
    if shard_id != master.node_id and shard_id != read_myself(master.link).master_id:
        raise Refused(
            f"[ERR] {replica.address} is no longer a replica of {master.address}.",
            hint="A failover, a replica migration or another command has changed its role. See its log.",
        )


def require_forgotten(context: Context, nodes: Collection[ClusterNode], removed_ids: Set[str]) -> None:
    for node in context.console.track("Asking the nodes", nodes):
        for row in read_nodes(node.link, only=removed_ids):
            if row.node_id in removed_ids:
                raise Refused(f"[ERR] {node.address} still knows node {row.node_id}.", hint="Run the command again.")
