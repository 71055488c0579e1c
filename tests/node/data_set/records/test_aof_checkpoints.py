"""The bounds that checkpoints give for the end of a truncated append-only file."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path
from random import Random

import pytest

from cluster.node.data_set.records.aof_checkpoints import (
    CHECKPOINTS_MAX,
    Checkpoint,
    add_checkpoint,
    bounds_after_loss,
    parse_checkpoints,
)
from cluster.store.recovery import sidecars


@pytest.mark.parametrize("seed", range(20))
def test_the_bounds_hold_for_every_truncation(seed: int) -> None:
    rng, checkpoints = Random(seed), [Checkpoint(0, 0, 0, 0)]
    size = unstreamed = offset = 0
    write_offsets = {}
    for _ in range(1000):
        match rng.choice(("write", "write", "timestamp", "message", "record")):
            case "message":
                offset += rng.choice((14, 150, 5000))
            case "record":
                add_checkpoint(checkpoints, Checkpoint(size, unstreamed, offset, offset))
            case event:
                size_bytes, own_bytes = rng.randint(18, 200), 16 * (event == "timestamp")
                offset, size, unstreamed = offset + size_bytes, size + own_bytes + size_bytes, unstreamed + own_bytes
                write_offsets[size] = offset - size_bytes, offset
    add_checkpoint(checkpoints, Checkpoint(size, unstreamed, offset, offset))
    assert len(checkpoints) == CHECKPOINTS_MAX
    assert parse_checkpoints(list(map(str, checkpoints))) == checkpoints

    for cut, following in pairwise(write_offsets):
        bounds = bounds_after_loss(checkpoints, size - cut)
        assert bounds[0] <= write_offsets[following][0] and write_offsets[cut][1] <= bounds[1]


def test_a_stream_of_only_writes_gives_the_exact_end() -> None:
    checkpoints = [Checkpoint(100, 0, 5000, 4000), Checkpoint(400, 0, 9000, 5300)]

    assert bounds_after_loss(checkpoints, 50) == (5250, 5250)
    assert bounds_after_loss(checkpoints, 301) == (0, 3999)


def test_writes_that_the_stream_lacks_invalidate_earlier_checkpoints() -> None:
    checkpoints, latest = [Checkpoint(0, 0, 0, 0)], Checkpoint(100, 0, 99, 99)

    add_checkpoint(checkpoints, latest)

    assert checkpoints == [latest]


def test_checkpoints_count_only_with_the_first_line_that_they_were_written_with(tmp_path: Path) -> None:
    base = str(tmp_path / "appendonly.aof")
    sidecars.ORIGIN.write(base, ["a", 1], appendix="x y")
    assert (sidecars.ORIGIN.read(base), sidecars.ORIGIN.read_appendix(base)) == (["a", "1"], ["x", "y"])

    sidecars.ORIGIN.write(base, ["a", 2])  # As Hashslot 0.4 does, which leaves the second line in place.

    assert (sidecars.ORIGIN.read(base), sidecars.ORIGIN.read_appendix(base)) == (["a", "2"], [])
