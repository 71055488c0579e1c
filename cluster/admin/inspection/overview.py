"""The commands that address every node: ``info`` and ``call``.

Based on clusterManagerShowClusterInfo, clusterManagerCommandCall and cliFormatReplyRaw in redis-cli.c.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, Reply, exchange
from cluster.admin.console import Console
from cluster.admin.errors import NodeError
from cluster.admin.inspection.check_causes import absent_nodes, show_causes
from cluster.admin.nodes.databases import sum_over_databases
from cluster.admin.nodes.members import as_json, read_members, show_members, totals
from cluster.admin.nodes.view import ClusterNode, ClusterView, report_absent
from cluster.admin.passwords import shown_command, without_arguments
from cluster.admin.printable import printable_name
from cluster.slots.hashing import SLOT_COUNT

# The user's command can be a slow one.
_CALL_TIMEOUT_S = 600.0


def show_keys(context: Context, view: ClusterView) -> None:
    """Print redis-cli's lines with the number of keys, slots and replicas of each master."""
    _show_key_lines(context.console, _count_keys(view))


def _count_keys(view: ClusterView) -> dict[ClusterNode, int]:
    return {node: sum_over_databases(node, "DBSIZE") for node in view.masters}


def _show_key_lines(console: Console, counts: Mapping[ClusterNode, int]) -> None:
    for node, keys in counts.items():
        console.line(
            f"{node.address} ({node.node_id[:8]}...) -> {keys} keys | {len(node.slots)} slots | "
            f"{node.replica_count} slaves."
        )
    total = sum(counts.values())
    console.ok(f"[OK] {total} keys in {len(counts)} masters.")
    console.line(f"{total / SLOT_COUNT:.2f} keys per slot on average.")


def show_info(context: Context, view: ClusterView, *, as_table: bool) -> None:
    """Run the command ``info``, or ``status`` with an address."""
    console, counts, members = context.console, _count_keys(view), read_members(context, view)
    masters = [
        {"address": str(node.address), "id": node.node_id}
        | {"keys": keys, "slots": len(node.slots), "replicas": node.replica_count}
        for node, keys in counts.items()
    ]
    console.result({"masters": masters, "nodes": list(map(as_json, members))})
    if as_table:
        show_members(context, members)
    else:
        _show_key_lines(console, counts)
    with console.redis_cli_lines():
        report_absent(context, view, replicas=False, given_up=False)
    if console.is_brief:
        show_causes(console, absent_nodes(view))
    if as_table:
        console.line(f"{totals(members)}.")


def call_everywhere(
    context: Context, view: ClusterView, command: Sequence[str], is_wanted: Callable[[ClusterNode], bool]
) -> bool:
    """Send one command to every node that ``is_wanted``, and print the replies. A node that fails is left out."""
    console = context.console
    console.step(">>> Calling " + " ".join(shown_command(command)))
    replies: dict[str, str] = {}
    console.result({"replies": replies})
    for node in filter(is_wanted, [*view.nodes, *view.failed_nodes]):
        try:
            reply = exchange(node.link, *command, timeout_s=_CALL_TIMEOUT_S)
        except NodeError as error:
            with console.redis_cli_lines():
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
