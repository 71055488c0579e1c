"""The commands that address every node: ``info`` and ``call``.

Based on clusterManagerShowClusterInfo, clusterManagerCommandCall and cliFormatReplyRaw in redis-cli.c.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, Reply, exchange
from cluster.admin.errors import NodeError
from cluster.admin.nodes.databases import sum_over_databases
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.admin.passwords import shown_command, without_arguments
from cluster.admin.printable import printable_name
from cluster.slots.hashing import SLOT_COUNT

# The user's command can be a slow one.
_CALL_TIMEOUT_S = 600.0


def show_keys(context: Context, view: ClusterView) -> dict[ClusterNode, int]:
    """Print the number of keys, slots and replicas of each master. Return the numbers of keys."""
    counts = {node: sum_over_databases(node, "DBSIZE") for node in view.masters}
    rows = {
        node: (f"{node.address} ({node.node_id[:8]}...)", str(count), str(len(node.slots)))
        for node, count in counts.items()
    }
    # Only a terminal gets aligned columns. A pipe gets redis-cli's exact spacing.
    columns = zip(*rows.values(), strict=True)
    width = [max(map(len, column)) for column in columns] if context.console.is_terminal else [0, 0, 0]
    for node, (name, keys, slots) in rows.items():
        context.console.line(
            f"{name:<{width[0]}} -> {keys:>{width[1]}} keys | {slots:>{width[2]}} slots | {node.replica_count} slaves."
        )
    total = sum(counts.values())
    context.console.ok(f"[OK] {total} keys in {len(counts)} masters.")
    context.console.line(f"{total / SLOT_COUNT:.2f} keys per slot on average.")
    return counts


def show_info(context: Context, view: ClusterView) -> None:
    masters = []
    for node, keys in show_keys(context, view).items():
        counts = {"keys": keys, "slots": len(node.slots), "replicas": node.replica_count}
        masters.append({"address": str(node.address), "id": node.node_id, **counts})
    context.console.result({"masters": masters})


def call_everywhere(
    context: Context, view: ClusterView, command: Sequence[str], is_wanted: Callable[[ClusterNode], bool]
) -> bool:
    """Send one command to every node that ``is_wanted``, and print the replies. A node that fails is left out."""
    console = context.console
    console.info(">>> Calling " + " ".join(shown_command(command)))
    replies: dict[str, str] = {}
    console.result({"replies": replies})
    for node in filter(is_wanted, [*view.nodes, *view.failed_nodes]):
        try:
            reply = exchange(node.link, *command, timeout_s=_CALL_TIMEOUT_S)
        except NodeError as error:
            console.line(f"{node.address}: Failed!")
            console.left_out("node", str(node.address), str(error))
        else:
            text = without_arguments(raw_text(reply), command) if isinstance(reply, ErrorReply) else raw_text(reply)
            console.data(f"{printable_name(str(node.address))}: {text}")
            replies[str(node.address)] = text
            if isinstance(reply, ErrorReply):
                # Only the code word, because an error can repeat arguments, such as passwords.
                console.left_out("node", str(node.address), f"it refuses the command: {str(reply).partition(' ')[0]}")
    return not console.has_left_out


def raw_text(reply: Reply) -> str:
    """Format a reply as ``redis-cli --raw`` does."""
    if reply is None:
        return ""
    if isinstance(reply, ErrorReply):
        return f"{reply}\n"
    if isinstance(reply, bytes):
        return reply.decode("utf-8", "surrogateescape")
    if isinstance(reply, bool):
        return "(true)" if reply else "(false)"
    if isinstance(reply, list):
        return "\n".join(raw_text(element) for element in reply)
    if isinstance(reply, dict):
        return "\n".join(f"{raw_text(key)} {raw_text(value)}" for key, value in reply.items())
    return str(reply)
