"""The commands that address every node: ``info`` and ``call``.

Based on clusterManagerShowClusterInfo, clusterManagerCommandCall and cliFormatReplyRaw in redis-cli.c.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import attrs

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


@attrs.frozen
class MasterSummary:
    """The content of one line of ``info``."""

    node: ClusterNode
    key_count: int
    slot_count: int
    replica_count: int

    def as_json(self) -> dict[str, object]:
        counts = {"keys": self.key_count, "slots": self.slot_count, "replicas": self.replica_count}
        return {"address": str(self.node.address), "id": self.node.node_id, **counts}


def summarise(view: ClusterView) -> list[MasterSummary]:
    """Ask every master for its number of keys."""
    return [
        MasterSummary(node, sum_over_databases(node, "DBSIZE"), len(node.slots), node.replica_count)
        for node in view.masters
    ]


def show_keys(context: Context, view: ClusterView) -> list[MasterSummary]:
    """Print and return the number of keys, slots and replicas of each master."""
    summaries = summarise(view)
    # Only a terminal gets aligned columns. A pipe gets redis-cli's exact spacing.
    width = _column_widths(summaries) if context.console.is_terminal else (0, 0, 0)
    for summary in summaries:
        name = f"{summary.node.address} ({summary.node.node_id[:8]}...)"
        context.console.line(
            f"{name:<{width[0]}} -> {summary.key_count:>{width[1]}} keys | "
            f"{summary.slot_count:>{width[2]}} slots | {summary.replica_count} slaves."
        )
    keys = sum(summary.key_count for summary in summaries)
    context.console.ok(f"[OK] {keys} keys in {len(summaries)} masters.")
    context.console.line(f"{keys / SLOT_COUNT:.2f} keys per slot on average.")
    return summaries


def _column_widths(summaries: Sequence[MasterSummary]) -> tuple[int, int, int]:
    return (
        max(len(f"{summary.node.address} ({summary.node.node_id[:8]}...)") for summary in summaries),
        max(len(str(summary.key_count)) for summary in summaries),
        max(len(str(summary.slot_count)) for summary in summaries),
    )


def call_everywhere(
    context: Context, view: ClusterView, command: Sequence[str], is_wanted: Callable[[ClusterNode], bool]
) -> bool:
    """Send one command to every node that ``is_wanted``, and print the replies. Return False if one failed."""
    console = context.console
    console.info(">>> Calling " + " ".join(shown_command(command)))
    all_well = True
    replies: dict[str, str] = {}
    console.result({"replies": replies})
    for node in [*view.nodes, *view.failed_nodes]:
        if not is_wanted(node):
            continue
        try:
            reply = exchange(node.link, *command, timeout_s=_CALL_TIMEOUT_S)
        except NodeError as error:
            console.line(f"{node.address}: Failed!")
            console.left_out("node", str(node.address), str(error))
            all_well = False
        else:
            text = without_arguments(raw_text(reply), command) if isinstance(reply, ErrorReply) else raw_text(reply)
            console.data(f"{printable_name(str(node.address))}: {text}")
            replies[str(node.address)] = text
            if isinstance(reply, ErrorReply):
                # Only the code word, because an error can repeat arguments, such as passwords.
                console.left_out("node", str(node.address), f"it refuses the command: {str(reply).partition(' ')[0]}")
                all_well = False
    return all_well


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
