"""The reply of CLUSTER GETSLOTMIGRATIONS as values: the atomic slot migrations of a node."""

from __future__ import annotations

from collections.abc import Iterable

import attrs

from cluster.admin.amounts import short_bytes, short_count
from cluster.admin.connection import Link, Reply, call_optional
from cluster.admin.nodes.view import ClusterNode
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
