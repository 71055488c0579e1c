"""Iterates over the keys and values of a set of slots in batches, for a forked child that writes them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from cluster.base.native.table import SlotsPart, Table

_KEYS_AT_ONCE: Final = 1024
WHOLE_SLOT_KEYS_MAX: Final = 50_000
"""The values of a larger slot are not copied at once, because that would take much memory."""


def parts_of_slots(
    table: Table, slots: Iterable[int], text_bytes: int = 0, chunk_bytes: int = 0
) -> Iterator[SlotsPart]:
    """Yield the keys of these slots, some at a time. Without the limits of ``Table.slots_part``, none is in a chunk."""
    group: list[int] = []
    count = 0
    for slot in slots:
        size = table.slot_size(slot)
        if size > WHOLE_SLOT_KEYS_MAX:
            yield from _parts_of_large_slot(table, slot)
        elif size:
            group.append(slot)
            count += size
            if count >= _KEYS_AT_ONCE:
                table.look_ahead_slots(group)
                yield table.slots_part(group, text_bytes, chunk_bytes)
                group, count = [], 0
    if group:
        yield table.slots_part(group, text_bytes, chunk_bytes)


def _parts_of_large_slot(table: Table, slot: int) -> Iterator[SlotsPart]:
    remaining = iter(table.slot_keys(slot, -1))
    while keys := list(islice(remaining, _KEYS_AT_ONCE)):
        expiries = {key: at_ms for key in keys if (at_ms := table.expire_at(key)) is not None}
        yield [], {key: table.peek(key) for key in keys}, expiries
