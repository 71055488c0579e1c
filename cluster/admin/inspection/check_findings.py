"""The examination behind ``check``: whether the nodes agree, and whether a slot is open, uncovered, or has two owners.

It prints nothing. check_lines.py renders its result as redis-cli does, and check_causes.py for the brief format.
An open atomic slot migration is no error, because it ends by itself. The other checks leave its slots out.

Based on clusterManagerCheckCluster in redis-cli.c.
"""

from __future__ import annotations

from collections.abc import Set

import attrs

from cluster.admin.cli_context import Context
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.node_table import ALL_SLOTS, NodeRow, slots_text
from cluster.admin.nodes.view import ClusterNode, ClusterView, read_myself, read_tables, tables_agree
from cluster.admin.slots.migration_jobs import describe_ends, describe_refusal, read_open_migrations, slots_in
from cluster.admin.slots.slot_costs import count_keys
from cluster.slots.hashing import SLOT_COUNT


@attrs.define
class Findings:
    """The findings of a check."""

    open_slots: list[int] = attrs.field(factory=list)
    uncovered: set[int] = attrs.field(factory=set)
    multiple_owners: dict[int, list[ClusterNode]] = attrs.field(factory=dict)
    do_nodes_agree: bool = True
    has_searched_owners: bool = False
    moving: frozenset[int] = frozenset()
    """The slots of open atomic slot migrations."""
    migrations: list[str] = attrs.field(factory=list)
    """A sentence for each of those migrations."""
    hidden_migrations: list[tuple[str, bool]] = attrs.field(factory=list)
    """The description of each master that refuses to list its migrations, and whether the refusal is temporary."""
    tables: dict[ClusterNode, list[NodeRow]] = attrs.field(factory=dict)
    """The CLUSTER NODES of each node."""
    one_sided: list[tuple[str, str]] = attrs.field(factory=list)
    """Membership that needs a CLUSTER MEET or FORGET, which ``fix`` does not send, each with its advice."""
    errors: list[str] = attrs.field(factory=list)
    """The lines of all errors, as ``--json`` has them. With any of them, a reshard is refused."""

    @property
    def is_healthy(self) -> bool:
        return not self.errors and not self.multiple_owners


def examine(context: Context, view: ClusterView, search_multiple_owners: bool = False) -> Findings:
    """Run redis-cli's checks. The caller fills ``errors``."""
    findings = Findings(has_searched_owners=search_multiple_owners)

    def note_refusal(error: ReplyError) -> None:
        findings.hidden_migrations.append((describe_refusal(error), error.is_temporary))

    moves = read_open_migrations(view, note_refusal)
    findings.moving = slots_in(moves)
    for move in moves:
        state = f"{move.state}: {move.message}" if move.message else move.state
        slots, ends = slots_text(move.slots), describe_ends(view, move)
        findings.migrations.append(f"Slots {slots} are being migrated atomically {ends} ({state}).")
    findings.tables = read_tables(context, view.nodes)
    findings.do_nodes_agree = tables_agree(findings.tables.values(), findings.moving)
    findings.open_slots = sorted({slot for node in view.nodes for slot in (*node.migrating, *node.importing)})
    findings.uncovered = uncovered_slots(view, findings.moving)
    if search_multiple_owners:
        findings.multiple_owners = _multiple_owners(context, view, findings.moving)
    return findings


def uncovered_slots(view: ClusterView, moving: Set[int]) -> set[int]:
    """Return the slots that no master claims, and that are not ``moving``."""
    missing = set(ALL_SLOTS - view.covered_slots() - moving)
    if missing:  # An atomic slot migration may have ended after the view was loaded.
        for node in view.masters:
            missing -= read_myself(node.link).slots
    return missing


def _multiple_owners(context: Context, view: ClusterView, moving: Set[int]) -> dict[int, list[ClusterNode]]:
    """Find slots that several masters own, and slots with keys in a master that does not own them."""
    claims: dict[int, list[ClusterNode]] = {}
    for node in context.console.track("Counting keys", view.masters):
        for slot in (node.slots | count_keys(node, range(SLOT_COUNT)).keys()) - moving:
            claims.setdefault(slot, []).append(node)
    return {slot: owners for slot, owners in sorted(claims.items()) if len(owners) > 1}
