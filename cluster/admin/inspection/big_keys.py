"""``bigkeys``: scan all masters for the keys that need most memory.

No request stalls a node: SCAN returns small pages, and MEMORY USAGE estimates a collection from a few elements.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from typing import Any, Final

from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, call_each
from cluster.admin.console import Console
from cluster.admin.inspection.listing import left_out_on_error, node_fields, report_missing_masters, show_table
from cluster.admin.nodes.databases import scan_keys, selected, used_databases
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.admin.printable import printable_name
from cluster.slots.hashing import key_slot

_COLUMNS: Final = ("bytes", "type", "slot", "node", "db", "key")


def show_big_keys(context: Context, view: ClusterView, count: int) -> bool:
    console = context.console
    report_missing_masters(context, view)
    rows: list[dict[str, Any]] = []
    for node in console.track("Scanning the masters", view.masters):
        with left_out_on_error(console, node):
            for index in used_databases(node):
                with selected(node, index):
                    rows += [{**row, "db": index, **node_fields(node)} for row in _largest(console, node, count)]
    rows = heapq.nlargest(count, rows, key=lambda row: row["bytes"])
    console.result({"keys": rows})
    show_table(console, _COLUMNS, rows, "No key was found.")
    return True


def _largest(console: Console, node: ClusterNode, count: int) -> Iterator[dict[str, Any]]:
    """Yield the largest keys of the selected database."""
    sizes: dict[bytes, int] = {}
    refusal = None
    for keys in scan_keys(lambda: node.link):
        for key, reply in zip(keys, call_each(node.link, [("MEMORY", "USAGE", key) for key in keys]), strict=True):
            if isinstance(reply, int):
                sizes[key] = reply
            elif isinstance(reply, ErrorReply):  # The key's slot is moving, or this user may not read the key.
                refusal = reply
        sizes = dict(heapq.nlargest(count, sizes.items(), key=lambda item: item[1]))
    if refusal is not None:
        console.left_out("node", str(node.address), printable_name(f"some keys were not measured: {refusal}"))
    for (key, size), kind in zip(sizes.items(), call_each(node.link, [("TYPE", key) for key in sizes]), strict=True):
        type_name = printable_name(kind) if isinstance(kind, bytes) else "unknown"
        yield {"key": printable_name(key), "bytes": size, "type": type_name, "slot": key_slot(key)}
