"""The atomic slot migrations that have not ended, according to CLUSTER GETSLOTMIGRATIONS."""

from __future__ import annotations

import re
from collections.abc import Callable

import attrs

from cluster.admin.connection import ErrorReply, call_optional
from cluster.admin.errors import ReplyError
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


def read_open_migrations(
    view: ClusterView, on_refusal: Callable[[ReplyError], None] | None = None
) -> list[OpenMigration]:
    """Ask all masters for their open migrations. If both ends report one, only the source's report is listed.

    ``on_refusal`` gets the error of each master that does not list them. Without it, a temporary error is raised.
    """
    moves: list[OpenMigration] = []
    for node in view.masters:
        try:
            moves += migrations_of(view, node)
        except ReplyError as error:
            if on_refusal is not None:
                on_refusal(error)
            elif error.is_temporary:
                raise
    exported = slots_in([move for move in moves if move.is_export])
    return [move for move in moves if move.is_export or not move.slots <= exported]


def slots_in(moves: list[OpenMigration]) -> frozenset[int]:
    """Return the slots of all these migrations."""
    return frozenset(slot for move in moves for slot in move.slots)


def describe_refusal(error: ReplyError) -> str:
    """Return a sentence, without its period, about an error of :func:`migrations_of`."""
    return f"{error.address} does not list its atomic slot migrations ({error.reason.removesuffix('.')})"


def migrations_of(view: ClusterView, node: ClusterNode) -> list[OpenMigration]:
    """Ask one node for its open migrations. Raises ReplyError if it may have some, but does not list them."""
    reply = call_optional(node.link, "CLUSTER", "GETSLOTMIGRATIONS")
    # Redis 6 also forbids subcommands that it lacks, but its error does not name them.
    if isinstance(reply, ErrorReply) and re.match(r"NOPERM .*'cluster\|", str(reply)):
        raise ReplyError(node.address, str(reply))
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
