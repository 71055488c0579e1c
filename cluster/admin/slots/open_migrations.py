"""The atomic slot migrations that have not ended, according to CLUSTER GETSLOTMIGRATIONS."""

from __future__ import annotations

import re

import attrs

from cluster.admin.nodes.node_table import slots_text
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.slots.hashing import SLOT_COUNT

_ENDS = frozenset({"success", "failed", "cancelled"})
_RANGE = re.compile(r"(\d{1,5})(?:-(\d{1,5}))?")


@attrs.frozen
class OpenMigration:
    """One atomic slot migration, as one of its ends reports it."""

    slots: frozenset[int]
    is_export: bool
    source: str
    target: str
    state: str
    message: str

    def __str__(self) -> str:
        state = f"{self.state}: {self.message}" if self.message else self.state
        return (
            f"Slots {slots_text(self.slots)} are being migrated atomically from {self.source} to {self.target} "
            f"({state})."
        )


def read_open_migrations(view: ClusterView) -> list[OpenMigration]:
    """Ask all masters for their open migrations. If both ends report one, only the source's report is listed."""
    moves = [move for node in view.masters for move in migrations_of(view, node)]
    exported = slots_in([move for move in moves if move.is_export])
    return [move for move in moves if move.is_export or not move.slots <= exported]


def slots_in(moves: list[OpenMigration]) -> frozenset[int]:
    """Return the slots of all these migrations."""
    return frozenset(slot for move in moves for slot in move.slots)


def migrations_of(view: ClusterView, node: ClusterNode) -> list[OpenMigration]:
    """Ask one node for its open migrations."""
    node.link.send("CLUSTER", "GETSLOTMIGRATIONS")
    reply = node.link.receive()
    if not isinstance(reply, list):  # Redis does not know the command.
        return []
    moves = []
    for job in reply:
        words = [word.decode(errors="replace") if isinstance(word, bytes) else str(word) for word in job]
        fields = dict(zip(words[::2], words[1::2], strict=False))
        if (state := fields.get("state", "")) in _ENDS:
            continue
        slots = frozenset(
            slot
            for first, last in _RANGE.findall(fields.get("slot_ranges", ""))
            for slot in range(int(first), min(int(last or first) + 1, SLOT_COUNT))
        )
        source, target = (_name(view, fields.get(end, "")) for end in ("source_node", "target_node"))
        is_export = fields.get("operation") == "EXPORT"
        moves.append(OpenMigration(slots, is_export, source, target, state, fields.get("message", "")))
    return moves


def _name(view: ClusterView, node_id: str) -> str:
    node = view.by_id(node_id)
    return str(node.address) if node else node_id or "an unknown node"
