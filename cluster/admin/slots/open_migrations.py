"""The atomic slot migrations that have not ended, according to CLUSTER GETSLOTMIGRATIONS."""

from __future__ import annotations

import re
from collections.abc import Callable

from cluster.admin.connection import ErrorReply, call_optional
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.node_table import slots_text
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.admin.slots.migration_jobs import Job, parse_jobs


def read_open_migrations(view: ClusterView, on_refusal: Callable[[ReplyError], None] | None = None) -> list[Job]:
    """Ask all masters for their open migrations. If both ends report one, only the source's report is listed.

    ``on_refusal`` gets the error of each master that does not list them. Without it, a temporary error is raised.
    """
    moves: list[Job] = []
    for node in view.masters:
        try:
            moves += migrations_of(node)
        except ReplyError as error:
            if on_refusal is not None:
                on_refusal(error)
            elif error.is_temporary:
                raise
    exported = slots_in([move for move in moves if move.is_export])
    return [move for move in moves if move.is_export or not move.slots <= exported]


def slots_in(moves: list[Job]) -> frozenset[int]:
    """Return the slots of all these migrations."""
    return frozenset(slot for move in moves for slot in move.slots)


def describe_refusal(error: ReplyError) -> str:
    """Return a sentence, without its period, about an error of :func:`migrations_of`."""
    return f"{error.address} does not list its atomic slot migrations ({error.reason.removesuffix('.')})"


def migrations_of(node: ClusterNode) -> list[Job]:
    """Ask one node for its open migrations. Raises ReplyError if it may have some, but does not list them."""
    reply = call_optional(node.link, "CLUSTER", "GETSLOTMIGRATIONS")
    # Redis 6 also forbids subcommands that it lacks, but its error does not name them.
    if isinstance(reply, ErrorReply) and re.match(r"NOPERM .*'cluster\|", str(reply)):
        raise ReplyError(node.address, str(reply))
    return [job for job in parse_jobs(reply, with_imports=True) or () if job.is_open]


def describe_migration(view: ClusterView, job: Job) -> str:
    """Return a sentence about an open migration and its state."""
    source, target = _name(view, job.source_id), _name(view, job.target_id)
    state = f"{job.state}: {job.message}" if job.message else job.state
    return f"Slots {slots_text(job.slots)} are being migrated atomically from {source} to {target} ({state})."


def _name(view: ClusterView, node_id: str) -> str:
    node = view.by_id(node_id)
    return str(node.address) if node else node_id or "an unknown node"
