"""The follower's metric in its directory, which node_exporter and ``doctor --backup`` read.

Hashslot's nodes export the same metric. Redis and Valkey have no place for it, so this file is their only report.
"""

from __future__ import annotations

import os
import re
from typing import Final, NamedTuple

from cluster.admin.continuous.archive import METRICS_NAME, Archive
from cluster.admin.continuous.points import Point, Shard
from cluster.admin.errors import refusing_os_errors
from cluster.base.clock import unix_ms
from cluster.base.machine import MACHINE

_METRIC: Final = "hashslot_restore_point_timestamp_seconds"
_SAMPLE: Final = re.compile(rf"^{_METRIC} (\d{{1,12}})$".encode(), re.MULTILINE)


class Health(NamedTuple):
    directory: str
    point_age_s: int | None
    """The age of the last restore point that the follower has reported, if there is one."""
    shards: tuple[Shard, ...]
    """The masters of the last recorded point."""


def metrics_text(point_unix_ms: int) -> str:
    return f"# TYPE {_METRIC} gauge\n{_METRIC} {point_unix_ms // 1000}\n"


def read_health(directory: str) -> Health:
    """Raises Refused."""
    archive = Archive(directory)
    records = (record for file in reversed(archive.point_files()) for record in reversed(archive.read_records(file)))
    shards = next((record.shards for record in records if isinstance(record, Point)), ())
    return Health(directory, _point_age_s(os.path.join(directory, METRICS_NAME)), shards)


def _point_age_s(path: str) -> int | None:
    with refusing_os_errors(f"Cannot read {path}"):
        try:
            with MACHINE.files.open_file(path, "rb") as file:
                sample = _SAMPLE.search(file.read(4096))
        except FileNotFoundError:
            return None
    return max(unix_ms() // 1000 - int(sample[1]), 0) if sample else None
