"""Finds the replication offset at which a truncated append-only file ends.

The file has no offsets, and its size does not give one: the stream also carries PING, GETACK and PUBLISH, and the file
also has timestamps. The node therefore keeps a few checkpoints, each a size with its offset. A truncated file ends
between two of them. It has reached the earlier offset plus the commands that it has after that size, and it falls short
of the later offset by at least the commands that it lacks.
"""

from __future__ import annotations

from typing import Final, NamedTuple

CHECKPOINTS_MAX: Final = 16


class Checkpoint(NamedTuple):
    """A moment at which the file had the whole data set. The sizes count across rewrites."""

    size_bytes: int
    unstreamed_bytes: int
    """The part of the size that the stream may lack."""
    offset: int
    last_write_offset: int
    """The earliest offset that is known to include all writes in the file."""

    def __str__(self) -> str:
        return ":".join(map(str, self))


def parse_checkpoints(words: list[str]) -> list[Checkpoint]:
    """Parse the text form. Raises ValueError."""
    numbers = (map(int, word.split(":")) for word in words)
    return [Checkpoint(size, unstreamed, offset, last_write) for size, unstreamed, offset, last_write in numbers]


def add_checkpoint(checkpoints: list[Checkpoint], latest: Checkpoint) -> None:
    """Append a checkpoint. Beyond the maximum, drop the one that adds the least precision for its depth in the file."""
    if checkpoints and _stream_only_bytes(checkpoints[-1], latest) < 0:
        checkpoints.clear()  # The file has commands that the stream lacks, as on a writable replica.
    elif checkpoints and checkpoints[-1].size_bytes == latest.size_bytes:
        latest = latest._replace(last_write_offset=checkpoints.pop().last_write_offset)
    checkpoints.append(latest)

    def imprecision_without(index: int) -> float:
        before, after = checkpoints[index - 1], checkpoints[index + 1]
        unknown_bytes = _stream_only_bytes(before, after) + after.unstreamed_bytes - before.unstreamed_bytes
        return unknown_bytes / (latest.size_bytes - after.size_bytes + 1)

    if len(checkpoints) > CHECKPOINTS_MAX:
        del checkpoints[min(range(1, CHECKPOINTS_MAX), key=imprecision_without)]


def _stream_only_bytes(before: Checkpoint, after: Checkpoint) -> int:
    streamed_bytes = after.size_bytes - before.size_bytes - (after.unstreamed_bytes - before.unstreamed_bytes)
    return after.offset - before.offset - streamed_bytes


def bounds_after_loss(checkpoints: list[Checkpoint], lost_bytes: int) -> tuple[int, int]:
    """Return an offset that the file has reached, or 0, and one after which it has no write."""
    size_bytes = checkpoints[-1].size_bytes - lost_bytes
    before = next((each for each in reversed(checkpoints) if each.size_bytes <= size_bytes), None)
    after = next(each for each in checkpoints if each.size_bytes > size_bytes)
    unstreamed_bytes = after.unstreamed_bytes - (before.unstreamed_bytes if before else 0)
    lower = before.offset + max(size_bytes - before.size_bytes - unstreamed_bytes, 0) if before else 0
    upper = after.last_write_offset - max(after.size_bytes - size_bytes - unstreamed_bytes, 0)
    return lower, max(lower, upper)
