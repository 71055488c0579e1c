"""The findings of ``check`` in redis-cli's lines. Slots are listed in ascending order; there the order is random."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.admin.console import Console
from cluster.admin.inspection.check_findings import Findings
from cluster.admin.nodes.view import ClusterView, describe_node
from cluster.slots.hashing import SLOT_COUNT

_DISAGREEMENT: Final = "[ERR] Nodes don't agree about configuration!"
_UNCOVERED: Final = f"[ERR] Not all {SLOT_COUNT} slots are covered by nodes.\n"


def error_lines(view: ClusterView, findings: Findings) -> list[str]:
    """Return the lines that make the check fail."""
    return [
        *(f"[ERR] {text}." for text, is_temporary in findings.hidden_migrations if is_temporary),
        *([] if findings.do_nodes_agree else [_DISAGREEMENT]),
        *_open_slot_lines(view),
        *([_UNCOVERED] if findings.uncovered else []),
    ]


def show_migrations(console: Console, findings: Findings) -> None:
    """Print the atomic slot migrations, which redis-cli does not know."""
    for text, is_temporary in findings.hidden_migrations:
        if is_temporary:
            console.error(f"[ERR] {text}.")
        else:
            console.warn(f"*** WARNING: {text}. Slots may be changing their owner.")
    for text in findings.migrations:
        console.finding(f"*** {text}")


def show_lines(console: Console, view: ClusterView, findings: Findings, *, lists_nodes: bool) -> None:
    console.info(f">>> Performing Cluster Check (using node {view.contact.address})")
    for node in view.nodes if lists_nodes else ():
        console.line(describe_node(node))
    show_migrations(console, findings)
    if findings.do_nodes_agree:
        console.ok("[OK] All nodes agree about slots configuration.")
    else:
        console.error(_DISAGREEMENT)
    console.info(">>> Check for open slots...")
    for line in _open_slot_lines(view):
        console.error(line)
    if findings.open_slots:
        console.error(f"[WARNING] The following slots are open: {_listed(findings.open_slots)}.")
    console.info(">>> Check slots coverage...")
    if findings.uncovered:
        console.error(_UNCOVERED)
    else:
        console.ok(f"[OK] All {SLOT_COUNT} slots covered.")
    if findings.has_searched_owners:
        console.info(">>> Check for multiple slot owners...")
        for slot, owners in findings.multiple_owners.items():
            addresses = "".join(f"\n    {node.address}" for node in owners)
            console.error(f"[WARNING] Slot {slot} has {len(owners)} owners:{addresses}")
        if not findings.multiple_owners:
            console.ok("[OK] No multiple owners found.")


def _open_slot_lines(view: ClusterView) -> list[str]:
    return [
        f"[WARNING] Node {node.address} has slots in {state} state {_listed(slots)}."
        for node in view.nodes
        for state, slots in (("migrating", node.migrating), ("importing", node.importing))
        if slots
    ]


def _listed(slots: Iterable[int]) -> str:
    return ",".join(str(slot) for slot in sorted(slots))
