"""Chooses masters for the slots that have neither an owner nor keys, so that they form few ranges."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import compress


def assign_ranges(free: Iterable[int], owners: Mapping[int, str], master_ids: Sequence[str]) -> dict[int, str]:
    """Return a master for each free slot, given the ``owners`` of the other slots.

    A gap within one master's slots goes to that master. The other slots go in consecutive runs to the masters that have
    the fewest.
    """
    sizes, eligible = Counter(owners.values()), set(master_ids)
    assigned: dict[int, str] = {}
    shared: list[int] = []
    for first, last in compress(free):
        gap, before = range(first, last + 1), owners.get(first - 1, "")
        if before in eligible and before == owners.get(last + 1):
            assigned.update(dict.fromkeys(gap, before))
            sizes[before] += len(gap)
        else:
            shared += gap
    # In the order of their slots, the masters' new runs tend to adjoin their old ones.
    lowest = {owners[slot]: slot for slot in sorted(owners, reverse=True)}
    ordered = sorted(master_ids, key=lambda node_id: lowest.get(node_id, SLOT_COUNT))
    smallest = sorted((sizes[node_id], index) for index, node_id in enumerate(ordered))
    takers = []
    for _ in shared:
        size, index = smallest[0]
        heapq.heapreplace(smallest, (size + 1, index))
        takers.append(index)
    return assigned | {slot: ordered[index] for slot, index in zip(shared, sorted(takers), strict=True)}
