"""``bigkeys``: scan all masters for the keys, or the prefixes of keys, that need most memory.

No request stalls a node: SCAN returns small pages, and MEMORY USAGE estimates a collection from a few elements.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from typing import Any, Final, TypeAlias

from cluster.admin.cli_context import Context
from cluster.admin.connection import ErrorReply, call_each
from cluster.admin.console import Console
from cluster.admin.inspection.key_prefixes import PrefixSums
from cluster.admin.inspection.listing import left_out_on_error, node_fields, report_missing_masters, show_table
from cluster.admin.nodes.databases import scan_keys, selected, used_databases
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.admin.printable import printable_name
from cluster.slots.hashing import key_slot

_COLUMNS: Final = ("bytes", "type", "slot", "node", "db", "key")
_Reader: TypeAlias = Callable[[Console, ClusterNode, int], Iterator[dict[str, Any]]]


def show_big_keys(context: Context, view: ClusterView, count: int) -> bool:
    rows = _ranking(context, view, count, _largest)
    context.console.result({"keys": rows})
    show_table(context.console, _COLUMNS, rows, "No key was found.")
    return True


def show_big_prefixes(context: Context, view: ClusterView, count: int) -> bool:
    """List the prefixes whose keys need most memory, for each master apart. Many small keys can fill a shard."""
    rows = _ranking(context, view, count, _largest_prefixes)
    context.console.result({"prefixes": rows})
    shown = [row | {"prefix": f"{row['prefix']}*" if row["prefix"] else "(other keys)"} for row in rows]
    show_table(context.console, ("bytes", "keys", "node", "db", "prefix"), shown, "No key was found.")
    return True


def _ranking(context: Context, view: ClusterView, count: int, read: _Reader) -> list[dict[str, Any]]:
    console = context.console
    report_missing_masters(context, view)
    rows: list[dict[str, Any]] = []
    for node in console.track("Scanning the masters", view.masters):
        with left_out_on_error(console, node):
            for index in used_databases(node):
                with selected(node, index):
                    rows += [{**row, "db": index, **node_fields(node)} for row in read(console, node, count)]
    return heapq.nlargest(count, rows, key=lambda row: row["bytes"])


def _sizes(console: Console, node: ClusterNode) -> Iterator[dict[bytes, int]]:
    """Yield the sizes of the keys of the selected database, page by page."""
    refusal = None
    for keys in scan_keys(lambda: node.link):
        replies = call_each(node.link, [("MEMORY", "USAGE", key) for key in keys])
        # The key's slot is moving, or this user may not read the key.
        refusal = next((reply for reply in replies if isinstance(reply, ErrorReply)), refusal)
        yield {key: reply for key, reply in zip(keys, replies, strict=True) if isinstance(reply, int)}
    if refusal is not None:
        console.left_out("node", str(node.address), printable_name(f"some keys were not measured: {refusal}"))


def _largest_prefixes(console: Console, node: ClusterNode, count: int) -> Iterator[dict[str, Any]]:
    sums = PrefixSums()
    for page in _sizes(console, node):
        for key, size in page.items():
            sums.add(key, size)
    for prefix, keys, size in heapq.nlargest(count, sums, key=lambda row: row[2]):
        yield {"prefix": printable_name(prefix), "keys": keys, "bytes": size}


def _largest(console: Console, node: ClusterNode, count: int) -> Iterator[dict[str, Any]]:
    """Yield the largest keys of the selected database."""
    sizes: dict[bytes, int] = {}
    for page in _sizes(console, node):
        sizes = dict(heapq.nlargest(count, (sizes | page).items(), key=lambda item: item[1]))
    for (key, size), kind in zip(sizes.items(), call_each(node.link, [("TYPE", key) for key in sizes]), strict=True):
        type_name = printable_name(kind) if isinstance(kind, bytes) else "unknown"
        yield {"key": printable_name(key), "bytes": size, "type": type_name, "slot": key_slot(key)}
