"""The slots that the files of a restore do not cover. ``--replace`` must not delete keys there.

A bare RDB file (one without a manifest) does not record its slots, so they are inferred from its keys unless the user
passes ``--slots``.
"""

from __future__ import annotations

from collections.abc import Set
from typing import Final

from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.restore_files import RestoreFiles
from cluster.admin.nodes.node_table import ALL_SLOTS, slot_ranges
from cluster.slots.hashing import SLOT_COUNT

_CHANCE: Final = 1e-9
_LONG_GAP: Final = SLOT_COUNT // 16
_LONG_GAP_IN_DISTANCES: Final = 32
"""A gap is long with so many slots, or with so many mean distances between the slots that have keys.

Keys with running numbers leave shorter gaps more often than random keys do.
"""


def uncovered_slots(files: RestoreFiles, router: KeyRouter, *, trusts_bare_files: bool) -> Set[int]:
    """Return the slots of which the files are known or likely to lack the keys."""
    described = {slot for file in files.files if file.owned is not None for slot in file.owned}
    if all(file.owned is not None for file in files.files):
        shards = [file.source[1] for file in files.files if file.source]
        migrating = {slot for shard in shards for slot in shard.migrating}
        halves = migrating.difference(*(shard.importing for shard in shards))  # Another file has the other keys.
        return (ALL_SLOTS - described) | halves
    if trusts_bare_files:
        return set()
    used = described.union(*(file.slots for file in files.files))
    if any(file.is_safety_snapshot for file in files.files):  # It may have only the few slots that its node has lost.
        return ALL_SLOTS - used
    owners = {router.owners[slot] for slot in used}
    return unlikely_gaps(used) | {slot for slot in ALL_SLOTS if router.owners[slot] not in owners}


def slots_to_spare(files: RestoreFiles) -> Set[int]:
    """Return the slots of which a skipped file has keys, or may have some."""
    if not files.skips_bare_file:
        return files.skipped_slots
    shown = (file.slots if file.owned is None else file.owned for file in files.files)
    return files.skipped_slots | set(ALL_SLOTS).difference(*shown)


def unlikely_gaps(used: Set[int]) -> set[int]:
    """Return the runs of slots without keys that are too long for the keys of a whole data set."""
    gaps = (range(first, last + 1) for first, last in slot_ranges(ALL_SLOTS - used))
    shortest = min(_LONG_GAP, _LONG_GAP_IN_DISTANCES * SLOT_COUNT // max(len(used), 1))
    long_gaps = (gap for gap in gaps if len(gap) >= shortest)
    return {slot for gap in long_gaps if (1 - len(gap) / SLOT_COUNT) ** len(used) < _CHANCE for slot in gap}
