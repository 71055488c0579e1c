"""An idempotent CLUSTER FORGET, so that an interrupted command can be repeated."""

from __future__ import annotations

from cluster.admin.connection import call
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.view import ClusterNode


def forget(node: ClusterNode, node_id: str) -> None:
    """Make a node forget another one, unless an earlier run or the cluster's gossip has done that. Raises NodeError."""
    try:
        call(node.link, "CLUSTER", "FORGET", node_id)
    except ReplyError as error:
        if not error.text.startswith("ERR Unknown node"):
            raise
