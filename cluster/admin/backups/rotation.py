"""The retention policy of ``backup --keep``, as pure functions."""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from cluster.admin.backups.manifest import Manifest

_FEW_KEYS: Final = 10
"""A loss of fewer keys counts only if no key is left."""


class Backup(NamedTuple):
    name: str
    manifest: Manifest
    counts: bool = True  # It is complete, and its files have their sizes.


class Verdict(enum.Enum):
    """Whether an older backup is kept, and why."""

    RECENT = enum.auto()
    """It stays, because too few newer backups can take its place."""
    FULLER = enum.auto()
    """It is not among the last ones, but stays, because the new backup has far fewer keys."""
    FOREIGN = enum.auto()
    """It stays, because it is another cluster's."""
    DISPLACED = enum.auto()


def decide_retention(new: Backup, older: Sequence[Backup], keep: int) -> Iterator[tuple[Backup, Verdict]]:
    """Yield the verdict for each backup in ``older``, which is sorted newest first.

    A backup is deleted once ``keep`` newer ones of its cluster are retained, none of which has far fewer keys.
    Otherwise backups of an empty or half-restored cluster would push out those that can repair it.
    """
    lineage, staying = [new.manifest], [new.manifest]
    accepted = new.manifest if new.manifest.allows_shrinking else None
    for backup in older:
        if not any(is_same_cluster(backup.manifest, newer) for newer in lineage):
            yield backup, Verdict.FOREIGN
            continue
        lineage.append(backup.manifest)
        measures = [backup.manifest, *([accepted] if accepted else [])]
        too_empty = [all(is_much_fuller(measure, newer) for measure in measures) for newer in staying]
        if too_empty.count(False) >= keep:
            yield backup, Verdict.DISPLACED
        else:
            yield backup, Verdict.FULLER if too_empty[0] and len(staying) >= keep else Verdict.RECENT
            staying += [backup.manifest] * backup.counts
        accepted = backup.manifest if backup.manifest.allows_shrinking else accepted


def is_same_cluster(older: Manifest, newer: Manifest) -> bool:
    """Return whether most masters or most nodes of the older backup are nodes of the newer one.

    One common node is no proof, because a node keeps its id when it goes to another cluster.
    """
    if not (_masters(older) and _masters(newer)):
        return _is_same_server(older, newer)
    present = _masters(newer).union(newer.node_ids)
    return any(2 * len(ids & present) > len(ids) for ids in (_masters(older), set(older.node_ids)))


def _is_same_server(older: Manifest, newer: Manifest) -> bool:
    """Return whether two backups are from one process, or the newer one's process has continued the older one's data.

    An address is no proof, because each machine has its own 127.0.0.1:6379. A process that already ran during the older
    backup has only started from a copy of the same data.
    """
    if older.server is None or newer.server is None or not older.server.run_id:
        return False
    if older.server.run_id == newer.server.run_id:
        return True
    is_later = older.created_unix_ms <= newer.server.started_unix_ms
    descends = any(replid in newer.server.history for replid in older.server.history[:1])
    return is_later and descends and older.shards[0].address == newer.shards[0].address


def is_much_fuller(older: Manifest, newer: Manifest) -> bool:
    """Return whether the newer backup lacks over a third of the keys: of all, or of a shard with the same slots.

    One emptied shard among many changes the total little.
    """
    by_slots = {shard.slots: sum(shard.keys.values()) for shard in newer.shards}
    pairs = [(sum(shard.keys.values()), by_slots[shard.slots]) for shard in older.shards if shard.slots in by_slots]
    pairs.append((older.key_count, newer.key_count))
    is_emptied = older.key_count > 0 == newer.key_count
    return is_emptied or any(3 * after < 2 * before and before - after >= _FEW_KEYS for before, after in pairs)


def _masters(manifest: Manifest) -> set[str]:
    return {shard.node_id for shard in manifest.shards if shard.node_id}
