"""Deletes the files that retention.py selects."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.admin.continuous.archive import Damaged, PointFile, WritableArchive
from cluster.admin.continuous.catalog import Catalog, Position
from cluster.admin.continuous.retention import Summary, expired_files, summarise, unneeded_parts


class Pruner:
    def __init__(self, archive: WritableArchive, catalog: Catalog, keep_ms: int) -> None:
        self._archive, self._catalog, self._keep_ms = archive, catalog, keep_ms
        self._summaries: dict[PointFile, Summary] = {}

    def prune(self, unix_ms: int, live: Iterable[Position]) -> int:
        """Return the number of deleted files. ``live`` has the positions that later points can begin at.

        Raises OSError and Refused.
        """
        cutoff_ms, point_files = unix_ms - self._keep_ms, self._archive.point_files()
        if not any(file.last_ms < cutoff_ms for file in point_files):
            return 0
        self._summaries = {file: self._summary(file, cutoff_ms) for file in point_files}
        expired = expired_files(list(self._summaries.values()), cutoff_ms)
        kept = [summary for summary in self._summaries.values() if summary not in expired]
        parts = unneeded_parts(self._catalog, [*live, *(position for summary in kept for position in summary.oldest)])
        old_files = [file for file, summary in self._summaries.items() if summary in expired]
        if not self._archive.delete(old_files, parts):
            return 0
        for part in parts:
            self._catalog.remove(part)
        return len(old_files) + len(parts)

    def _summary(self, file: PointFile, cutoff_ms: int) -> Summary:
        """Read a closed file once. If none of its points was usable then, read it again when it expires."""
        known = self._summaries.get(file)
        if known and not file.is_open and (known.has_usable_point or file.last_ms >= cutoff_ms):
            return known
        try:
            return summarise(file.name, file.last_ms, self._archive.read_records(file), self._catalog)
        except Damaged:  # No restore can use its points.
            return Summary(file.name, file.last_ms, [], has_usable_point=False)
