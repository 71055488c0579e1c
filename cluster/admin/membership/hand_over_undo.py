"""The way back of a hand-over whose new nodes cannot copy the data.

Such a replica would ask for one snapshot after another, and its master would fork for each.
"""

from __future__ import annotations

from collections.abc import Sequence

from cluster.admin.cli_context import Context
from cluster.admin.errors import AdminError
from cluster.admin.membership.orders import order
from cluster.admin.nodes import durable_shards
from cluster.admin.nodes.view import ClusterNode, read_myself


def withdraw(context: Context, leaving: Sequence[ClusterNode], staying: Sequence[ClusterNode]) -> bool:
    """Make nodes without slots empty again, and let the others forget them. Return whether all nodes obeyed.

    They get new ids: the cluster ignores a forgotten id for a minute, which would delay the next attempt.
    """
    context.console.info(f">>> Removing {', '.join(str(node.address) for node in leaving)} from the cluster again")
    complaints: dict[str, None] = {}
    masters = []
    for node in staying:
        try:
            masters += [node] if read_myself(node.link).slots else []
        except AdminError as error:
            complaints[str(error)] = None
    for node in leaving:
        try:
            durable_shards.remove_member(context, masters, node.node_id)
        except AdminError as error:
            complaints[str(error)] = None
            continue
        orders = [(node, "RESET", "HARD"), *((other, "FORGET", node.node_id) for other in staying)]
        for receiver, subcommand, argument in orders:
            try:
                order(context, receiver, subcommand, argument)
            except AdminError as error:
                complaints[str(error)] = None
    for text in complaints:
        context.console.error(text)
    return not complaints
