"""Reconnects a durable shard's replica after a partition, when TCP's retransmission backoff keeps its link stalled.

The replica reconnects only if it hears the master again while the link still makes no progress, so a busy master causes
no resync. It never interrupts a full sync, and keeps the link if the backlog is too small for a partial resync.
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.durability.shard import Shard
from cluster.store.replication.state import LinkState

SILENCE_MS: Final = 1000
"""A master sends at least two markers in this time."""
HEARD_MS: Final = 300
"""A message of the master shows for this long that the network works."""
CONFIRM_MS: Final = 90
"""The signs must last for this long. A process that was busy reads the stream in that time."""


class StreamWatchdog:
    """The observer of one replica's link to its master."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._suspected_ms = 0
        self._applied_offset = 0

    def tick(self, now_ms: int, *, is_retransmitting: bool) -> None:
        """Connect anew if that helps. ``is_retransmitting``: the master's kernel does not confirm this node's bytes."""
        replication = self._shard.replication
        if not self._is_stuck(now_ms, is_retransmitting):
            self._suspected_ms = 0
        elif not self._suspected_ms:
            self._suspected_ms = now_ms
        elif now_ms - self._suspected_ms >= CONFIRM_MS:
            self._suspected_ms = 0
            if replication.state.master is None:
                replication.role.retry_link(now_ms)
            else:
                self._shard.log("my master answers on the cluster bus, but not on the replication link. Reconnecting.")
                replication.role.link_lost(now_ms)

    def _is_stuck(self, now_ms: int, is_retransmitting: bool) -> bool:
        ctx, stream = self._shard.ctx, self._shard.replication.state
        master, link = ctx.state.myself.master, stream.master
        if not self._shard.is_active or master is None or stream.transfer is not None:
            return False
        is_heard = now_ms - max(master.data_received_ms, self._shard.heard_ms) <= HEARD_MS
        if link is None:
            bus = master.link
            is_bus_newer = bus is not None and bool(bus.peer_ip) and bus.created_ms > stream.link_last_io_ms
            return is_heard and (is_bus_newer if stream.link is LinkState.CONNECT else is_retransmitting)
        has_moved, self._applied_offset = link.applied_offset != self._applied_offset, link.applied_offset
        if not is_heard or master.repl_offset - link.applied_offset > ctx.settings.repl_backlog_size:
            return False
        is_unresponsive = not has_moved and now_ms - link.last_interaction_ms >= SILENCE_MS
        return is_retransmitting or (is_unresponsive and master.repl_offset > link.read_offset)
