"""The conventions of ``hotkeys``, ``bigkeys`` and ``slowlog``, which merge the nodes' answers into one ranking."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence

from cluster.admin.cli_context import Context
from cluster.admin.console import Console
from cluster.admin.errors import AdminError, ReplyError
from cluster.admin.nodes.view import ClusterNode, ClusterView, report_absent


def report_missing_masters(context: Context, view: ClusterView) -> None:
    """Report the masters that do not answer, or are marked as failed, as left out."""
    report_absent(context, view, replicas=False, given_up=False)
    for node in view.failed_nodes:
        if node.is_master:
            context.console.left_out("node", str(node.address), "it is marked as failed")


@contextlib.contextmanager
def left_out_on_error(console: Console, node: ClusterNode, if_unknown: str = "") -> Iterator[None]:
    """Leave out the node if the block fails. ``if_unknown`` replaces its error for a command that it lacks."""
    try:
        yield
    except AdminError as error:
        reason = error.reason if isinstance(error, ReplyError) else str(error)
        console.left_out(
            "node", str(node.address), if_unknown if if_unknown and "unknown command" in reason else reason
        )


def node_fields(node: ClusterNode) -> dict[str, str]:
    return {"node": str(node.address), "node_id": node.node_id}


def show_table(console: Console, fields: Sequence[str], rows: Sequence[Mapping[str, object]], empty: str) -> None:
    """Print these fields of the rows of ``--json``, or the sentence ``empty`` if there are no rows."""
    cells = [[row[field] for field in fields] for row in rows]
    for line in in_columns([[field.upper() for field in fields], *cells]) if rows else [empty]:
        console.line(line)


def in_columns(rows: Sequence[Sequence[object]]) -> list[str]:
    """Return a line for each row. Columns of numbers are aligned to the right, and the last column is not padded."""
    formats = [
        f"{'>' if isinstance(column[-1], int) else '<'}{max(len(str(cell)) for cell in column)}"
        for column in zip(*rows, strict=True)
    ]
    return ["  ".join([*map(format, row, formats[:-1]), str(row[-1])]) for row in rows]
