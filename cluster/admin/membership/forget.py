"""An idempotent CLUSTER FORGET, so that an interrupted command can be repeated."""

from __future__ import annotations

from cluster.admin.cli_context import Context
from cluster.admin.connection import call, call_optional, read_info
from cluster.admin.errors import NodeError, ReplyError
from cluster.admin.nodes.versions import is_hashslot
from cluster.admin.nodes.view import ClusterNode


def forget(node: ClusterNode, node_id: str) -> None:
    """Make a node forget another one, unless an earlier run or the cluster's gossip has done that. Raises NodeError."""
    try:
        call(node.link, "CLUSTER", "FORGET", node_id)
    except ReplyError as error:
        if not error.text.startswith("ERR Unknown node"):
            raise


def end_subscriptions(context: Context, node: ClusterNode, *, is_reset: bool = True) -> None:
    """Disconnect the subscribers of a removed node, which gets no more messages.

    Hashslot does that by itself when it is reset, or told so, and then refuses new ones.
    """
    try:
        if not is_reset and is_hashslot(read_info(node.link, "server")):
            call_optional(node.link, "CLUSTER", "RESET", "PUBSUB")
        info = read_info(node.link, "stats")
        if any(info.get(name, "0") != "0" for name in ("pubsub_channels", "pubsub_patterns")):
            call(node.link, "CLIENT", "KILL", "TYPE", "pubsub")
    except NodeError as error:
        reason = f"its subscribers get no more messages, so stop it. {' '.join(str(error).split())}"
        context.console.left_out("node", str(node.address), reason)
