"""Reads the rows of the cluster table: every node that the contact lists, whether it answers or not."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from cluster.admin import cluster_table as table
from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.cluster_table import Member, Piece, Tone
from cluster.admin.connection import call_text, info_fields, read_info
from cluster.admin.errors import NodeError
from cluster.admin.nodes.absences import Absence
from cluster.admin.nodes.databases import total_keys
from cluster.admin.nodes.failing_replicas import failure_of
from cluster.admin.nodes.node_table import slot_ranges
from cluster.admin.nodes.view import ClusterNode, ClusterView

NO_ADDRESS: Final = "(no address)"
_STATES: Final = {
    Absence.NO_ANSWER: table.NO_ANSWER,
    Absence.LOGIN_REFUSED: table.LOGIN_REFUSED,
    Absence.LOADING: Piece("loading", Tone.WARNING),
    Absence.REFUSES: Piece("refuses the CLI", Tone.WARNING),
}


def read_members(context: Context, view: ClusterView) -> list[Member]:
    fields: dict[ClusterNode, Mapping[str, str]] = {}
    for node in context.console.track("Asking the nodes", [*view.nodes, *view.failed_nodes]):
        with contextlib.suppress(NodeError):
            fields[node] = read_info(node.link)
            fields[node] = {**fields[node], **info_fields(call_text(node.link, "CLUSTER", "INFO"))}
    return members_of(view, fields)


def members_of(view: ClusterView, fields: Mapping[ClusterNode, Mapping[str, str]]) -> list[Member]:
    """Return the members, given the fields of INFO and CLUSTER INFO of those that have told them."""
    members = []
    for node in (*view.nodes, *view.failed_nodes):
        own = fields.get(node)
        state = table.FAILED if node in view.failed_nodes else table.NO_ANSWER if own is None else _state(node, own)
        keys = None if own is None else total_keys(own)
        members.append(Member(str(node.address), node.node_id, node.master_id, slot_ranges(node.slots), keys, state))
    answering = {member.node_id for member in members}
    for row in view.absent:
        if row.node_id not in answering:
            state = table.FAILED if "fail" in row.flags else _STATES[view.absence_of(row)]
            address = str(row.address) if row.host and row.port else NO_ADDRESS
            master_id = (row.master_id or "") if row.is_replica else None
            members.append(Member(address, row.node_id, master_id, row.slot_ranges, None, state))
    return table.in_shards(members)


def _state(node: ClusterNode, fields: Mapping[str, str]) -> Piece:
    if node.is_replica:
        if fields.get("master_sync_in_progress") == "1":
            return table.SYNCING
        return (
            table.IN_SYNC if fields.get("master_link_status") == "up" and not failure_of(fields) else table.NOT_IN_SYNC
        )
    if not node.slots and not node.importing:
        return Piece("no slots", Tone.PLAIN)
    if fields.get("cluster_state") == "fail":
        return Piece("cluster down", Tone.BAD)
    if count := len({*node.migrating, *node.importing}):
        return Piece(f"{counted(count, 'slot')} open", Tone.WARNING)
    return table.OK


def show_members(context: Context, members: Sequence[Member], further: Sequence[str] = ()) -> None:
    context.console.table(table.draw(members, context.console.width, further))


def show_cluster(context: Context, view: ClusterView) -> None:
    """Print the table in the brief format. redis-cli's lines describe the nodes in their own way."""
    if context.console.is_brief:
        show_members(context, read_members(context, view))


def show_plan(context: Context, members: Sequence[Member], changes: Mapping[str, str]) -> None:
    """Print the table with ``changes`` such as ``will leave``, by node id. They replace a state that is no problem."""

    def state_of(member: Member) -> Piece | None:
        state, change = member.state, changes.get(member.node_id)
        if change is None:
            return state
        if state is not None and state.tone in (Tone.WARNING, Tone.BAD):
            return Piece(f"{state.text}, {change}", state.tone)
        return Piece(change, Tone.HEADING)

    show_members(context, [member._replace(state=state_of(member)) for member in members], ["MEMBER", "ZONE"])


def show_slot_changes(context: Context, view: ClusterView, moves: Mapping[tuple[str, str], Collection[int]]) -> None:
    show_members(context, with_slot_changes(read_members(context, view), moves))


def with_slot_changes(members: Sequence[Member], moves: Mapping[tuple[str, str], Collection[int]]) -> list[Member]:
    """Let the masters show their slots now and after the ``moves``, which are keyed by source and target id."""
    changes = Counter[str]()
    for (source_id, target_id), slots in moves.items():
        changes[source_id] -= len(slots)
        changes[target_id] += len(slots)
    return [
        member._replace(cells={"SLOTS": f"{member.slot_count} -> {member.slot_count + change}"})
        if (change := changes[member.node_id])
        else member
        for member in members
    ]


def totals(members: Sequence[Member]) -> str:
    """Return a text such as ``3 masters, 3 replicas, 1204 keys``."""
    masters = [member for member in members if member.master_id is None]
    keys = counted(sum(master.keys or 0 for master in masters), "key")
    if any(master.keys is None and master.slot_ranges for master in masters):
        keys = f"{keys} on the masters that answer"
    return f"{counted(len(masters), 'master')}, {counted(len(members) - len(masters), 'replica')}, {keys}"


def as_json(member: Member) -> dict[str, object]:
    return {
        "address": member.address,
        "id": member.node_id,
        "role": "master" if member.master_id is None else "replica",
        "master_id": member.master_id,
        "slots": list(member.slot_ranges),
        "keys": member.keys,
        "state": member.state and member.state.text,
    }
