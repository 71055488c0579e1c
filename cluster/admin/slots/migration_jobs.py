"""The reply of CLUSTER GETSLOTMIGRATIONS as values: the atomic slot migrations of a node."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

import attrs

from cluster.admin.amounts import short_bytes, short_count
from cluster.admin.connection import ErrorReply, Link, Reply, call_optional
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.view import ClusterNode, ClusterView
from cluster.slots.ranges import parse_range

_ENDS = ("success", "failed", "cancelled")
_TIMEOUT_S = 5.0
_UNKNOWN = -1


@attrs.frozen
class Job:
    """An atomic slot migration, as one end lists it. Valkey lists no keys, bytes or time; unknown numbers are -1."""

    name: str
    source_id: str
    target_id: str
    slot_ranges: tuple[tuple[int, int], ...]
    state: str
    message: str = ""
    created_s: int = 0
    keys_total: int = _UNKNOWN
    keys_done: int = _UNKNOWN
    bytes_done: int = _UNKNOWN
    remaining_ms: int = _UNKNOWN
    is_export: bool = attrs.field(default=True, kw_only=True)

    @property
    def slots(self) -> set[int]:
        return {slot for first, last in self.slot_ranges for slot in range(first, last + 1)}

    @property
    def is_open(self) -> bool:
        return self.state not in _ENDS

    @property
    def share_done(self) -> float:
        """The copied share of the keys, from 0 to 1."""
        return min(max(self.keys_done, 0) / self.keys_total, 1.0) if self.keys_total > 0 else 0.0


def progress_text(job: Job) -> str:
    """Return the keys, the bytes and the time left of an atomic slot migration, or its state if the source tells no
    more.
    """
    if job.keys_total < 0 or job.keys_done < 0:
        return job.state
    parts = [f"{short_count(job.keys_done)}/{short_count(job.keys_total)} keys"]
    if job.bytes_done >= 0:
        parts.append(short_bytes(job.bytes_done))
    if job.remaining_ms > 0:
        seconds = -(-job.remaining_ms // 1000)
        parts.append(f"{seconds} s left" if seconds < 100 else f"{round(seconds / 60)} min left")
    elif job.keys_done >= job.keys_total:
        parts.append(job.state.removeprefix("failover-"))
    return ", ".join(parts)


def parse_jobs(reply: Reply, *, with_imports: bool = False) -> list[Job] | None:
    """Return the exports in a reply. Return None for any other reply, such as the error of a node without them."""
    if not isinstance(reply, list):
        return None
    try:
        jobs = [_parse_job(dict(zip(words[::2], words[1::2], strict=True))) for words in reply]
        return [job for job in jobs if job.is_export or with_imports]
    except (ValueError, TypeError, KeyError, AttributeError):
        return None


def _parse_job(fields: dict[bytes, Reply]) -> Job:
    def text(name: bytes) -> str:
        return str(fields.get(name, b"").decode("utf-8", "replace"))

    numbers = (b"create_time", b"keys_total", b"keys_done", b"bytes_done", b"remaining_ms")
    return Job(
        text(b"name"),
        text(b"source_node"),
        text(b"target_node"),
        tuple(map(parse_range, text(b"slot_ranges").split())),
        text(b"state"),
        text(b"message").strip(),
        *(int(fields.get(name, _UNKNOWN)) for name in numbers),
        is_export=fields[b"operation"] == b"EXPORT",
    )


def read_jobs(link: Link) -> list[Job] | None:
    """Ask a node for its exports. Raises a temporary ReplyError.

    Return None if the node has no atomic slot migrations, or does not let this user see them.
    """
    return parse_jobs(call_optional(link, "CLUSTER", "GETSLOTMIGRATIONS", timeout_s=_TIMEOUT_S))


def jobs_of(masters: Iterable[ClusterNode]) -> list[Job]:
    """Return the exports of these masters, each with its master as the source. Raises a temporary ReplyError."""
    return [attrs.evolve(job, source_id=node.node_id) for node in masters for job in read_jobs(node.link) or ()]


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


def describe_ends(view: ClusterView, job: Job) -> str:
    nodes = (node.address if (node := view.by_id(one)) else one for one in (job.source_id, job.target_id))
    return "from " + " to ".join(str(node or "an unknown node") for node in nodes)


def describe_job(view: ClusterView, job: Job) -> str:
    """Return the beginning of a sentence about an open job."""
    return f"A migration of {len(job.slots)} slots {describe_ends(view, job)} is under way"
