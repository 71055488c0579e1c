"""Invalidates client-side caches (CLIENT TRACKING) when the shard hands slots over to a migration's target.

The target changes these keys before the source has deleted its copies, and it can create keys that a client has cached
as missing. Invalidating only on deletion would therefore be late and incomplete. The work runs in slices.

Units: monotonic ms. Sets of slots are integer bitmaps.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.slots.hashing import key_slot
from cluster.slots.ranges import bits_to_slots

if TYPE_CHECKING:
    from cluster.node.server import Server

KEYS_AT_ONCE: Final = 500


def invalidate_slots(server: Server, slots: int) -> None:
    """Begin to invalidate the remembered keys of these slots."""
    if slots and server.tracking.keys:
        _run_slice(server, set(bits_to_slots(slots)), [], 0)


def _run_slice(server: Server, slots: set[int], keys: list[bytes], next_block: int) -> None:
    blocks = server.tracking.keys.blocks
    while not keys and next_block < len(blocks):
        keys, next_block = list(blocks[next_block]), next_block + 1
    for key in keys[-KEYS_AT_ONCE:]:
        if key_slot(key) in slots:
            server.tracking.forget(key)
    del keys[-KEYS_AT_ONCE:]
    server.reactor.request_flush()
    if keys or next_block < len(blocks):
        server.timers.call_at(clock.monotonic_ms() + 1, partial(_run_slice, server, slots, keys, next_block))
