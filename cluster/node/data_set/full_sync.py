"""Saves a replica's data set before a full sync replaces it, unless the master is known to have that data.

The master's RDB starts with its replication history. If that history does not cover the replica's data, a child process
writes a safety snapshot while the transfer continues, and the replica loads the new data only after the child has
exited.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

import trio

from cluster.node.data_set.evidence import Evidence
from cluster.node.data_set.records.history_tracker import history_of_snapshot
from cluster.node.data_set.refill.source import offers_data
from cluster.node.peer_commands import PeerConnection
from cluster.store.persistence.snapshot import HISTORY_FIELD, MISSED_DATA_FIELD, SAVED_POSITION_FIELD
from cluster.store.persistence.snapshot_head import SnapshotHead, parse_head
from cluster.store.recovery.safety_snapshots import Reason
from cluster.store.replication.history import ReplicationHistory, Span, contains, parse_history, with_ancestor
from cluster.store.replication.lost_writes import deleted_names

if TYPE_CHECKING:
    from cluster.node.data_set.safety.writing import Writing
    from cluster.node.replication.lost_writes import LostWrites
    from cluster.node.server import Server

HEAD_BYTES: Final = 64 << 10
"""The beginning of a snapshot in which its auxiliary fields are sought."""
INFO_TIMEOUT_S: Final = 0.9
"""The longest wait for the INFO of a master whose snapshots have no replication history."""
IDLE_BYTES_MAX: Final = 1 << 20
"""The maximum length of the replication stream's tail that is searched for writes."""


def evidence_of_histories(own: ReplicationHistory, master: ReplicationHistory, master_replid: str) -> Evidence | None:
    """Return what the histories say about replacing ``own`` by a snapshot of the master; None if they are unrelated."""
    if (is_contained := contains(master, own)) is not None:
        return Evidence.PREFIX if is_contained else Evidence.DROPPED_WRITES
    if own.position is None or master.span_of(own.position.replid) is None:
        return None
    # One of the two has crashed, so its AOF gives a range of offsets, and the other's offset is in that range.
    if own.position.replid == master_replid:
        return Evidence.PREFIX  # A master that still uses this id has every byte that was sent under it.
    return Evidence.NONE


class OldData:
    """The data set that one snapshot of the master is about to replace."""

    def __init__(
        self, server: Server, address: tuple[str, int], sync_point: Span, lost_writes: LostWrites | None
    ) -> None:
        """``sync_point`` is the snapshot's replication ID and offset; ``lost_writes`` is a demoted master's report."""
        self._server = server
        self._address = address
        self._sync_point = sync_point
        self._lost_writes = lost_writes
        self._head: bytes | None = b""
        """The first bytes of the snapshot; None after the decision."""
        self._writing: Writing | None = None
        self._had_keys = server.replication.has_keys()
        """With ``repl-diskless-load on-empty-db``, an empty node can have the master's keys before the decision."""
        self.master_history = ReplicationHistory()
        self.snapshot_position: Span | None = None
        """The position that the snapshot names, which can be earlier than the point of the sync."""
        server.data.discarded_files.keep()

    async def note_data(self, data: bytes) -> None:
        """Note the next bytes of the snapshot, and decide when its head is complete."""
        if self._head is not None:
            self._head += data[:HEAD_BYTES]
            if len(self._head) >= HEAD_BYTES:
                await self._decide(self._head)

    async def release(self, keep_alive: Callable[[], None]) -> None:
        """Return when the old data set may be erased. ``keep_alive`` is called during a wait."""
        if self._head is not None:
            await self._decide(self._head)
        while self._writing is not None and not self._writing.has_ended():
            keep_alive()
            with trio.move_on_after(0.1):
                await self._writing.wait()
            await trio.lowlevel.checkpoint_if_cancelled()  # The link can close just after the wake-up.

    async def _decide(self, data: bytes) -> None:
        self._head = None
        guard, head = self._server.data.erase_guard, parse_head(data)
        snapshot_history = history_of_snapshot(head.aux)
        ancestors, self.snapshot_position = snapshot_history.ancestors, snapshot_history.position
        # A master that knows only SYNC names no history.
        self.master_history = ReplicationHistory(
            None, with_ancestor(self._sync_point, ancestors) if self._sync_point.offset >= 0 else ()
        )
        if not (self._server.settings.save_lost_writes and self._had_keys and self._server.replication.has_keys()):
            return
        if HISTORY_FIELD not in head.aux and self._of_histories() is not Evidence.PREFIX:
            await self._ask_for_former_history()
        self._writing = guard.begin_safety_snapshot(Reason.FULL_SYNC, self._evidence(head))

    def _of_histories(self) -> Evidence | None:
        own = self._server.data.history_tracker.present()
        return evidence_of_histories(own, self.master_history, self._sync_point.replid)

    async def _ask_for_former_history(self) -> None:
        """Add the one former history that a master of Redis or Valkey names in INFO."""
        server, info = self._server, {}
        with trio.move_on_after(INFO_TIMEOUT_S), contextlib.suppress(OSError, ValueError):
            link = await PeerConnection.open(server, *self._address, uses_tls=server.settings.tls_replication)
            with link:
                info = await link.fields_of(b"INFO", b"replication")
        await trio.lowlevel.checkpoint_if_cancelled()
        first_foreign = info.get("second_repl_offset", "")
        if (
            info.get("master_replid") == self._sync_point.replid
            and first_foreign.isdecimal()
            and len(first_foreign) < 20
        ):
            former = parse_history(f"- {Span.exactly(info.get('master_replid2', ''), int(first_foreign) - 1)}")
            self.master_history = ReplicationHistory(None, with_ancestor(self._sync_point, former.ancestors))

    # The evidence, the strongest first ----------------------------------------------------------------------

    def _evidence(self, head: SnapshotHead) -> Evidence:
        evidence = self._of_histories()
        if evidence is None:
            return self._evidence_without_history(head)
        guard = self._server.data.erase_guard
        guard.files.dropped_deletions = {}
        deleted = self._deletions_that_master_lacks() if evidence is Evidence.DROPPED_WRITES else None
        if evidence is Evidence.PREFIX or deleted == set():
            return Evidence.PREFIX
        if self._has_reported_all():
            return Evidence.LOST_WRITES_FILE
        if self._is_of_same_durable_shard(head.aux):
            return Evidence.ELECTION
        if deleted:
            guard.files.dropped_deletions = {str(self._server.data.history_tracker.present().position): deleted}
        return evidence if guard.former_master.evidence() is Evidence.NONE else Evidence.FAILOVER

    def _has_reported_all(self) -> bool:
        """Return whether the lost-writes file is complete. It covers only a stream of which the master has a part."""
        position = self._server.data.history_tracker.present().position
        is_shared = position is not None and self.master_history.span_of(position.replid) is not None
        return is_shared and self._lost_writes is not None and self._lost_writes.has_all

    def _deletions_that_master_lacks(self) -> set[bytes] | None:
        """Return the deleted keys if the master lacks only deletions, pings and messages; otherwise None."""
        stream, feed = self._server.replication.state, self._server.replication.feed
        if shared := self.master_history.span_of(stream.replid):
            end = shared.offset
        elif shared := self.master_history.span_of(stream.replid2):
            end = min(shared.offset, stream.second_repl_offset - 1)
        else:
            return None
        feed.settle()
        if feed.backlog is None or end + 1 < feed.backlog.first_byte_offset:
            return None
        size = stream.master_repl_offset - end
        # Loaded data may be a restored backup, which the stream does not show.
        is_in_stream = shared.replid == stream.replid or stream.has_synchronised
        return deleted_names(feed.backlog.read(end + 1, size)) if is_in_stream and 0 < size <= IDLE_BYTES_MAX else None

    def _is_of_same_durable_shard(self, aux: Mapping[bytes, bytes]) -> bool:
        """Return whether both data sets have a position in one durable shard. A takeover begins another shard."""
        own = self._server.shard.snapshot_saved_position().partition(":")[0]
        return bool(own) and own.encode() == aux.get(SAVED_POSITION_FIELD, b"").partition(b":")[0]

    def _evidence_without_history(self, head: SnapshotHead) -> Evidence:
        guard = self._server.data.erase_guard
        if self._server.replication.state.master_is_empty:  # It has said so, although it may have new keys by now.
            return Evidence.EMPTY_MASTER
        if MISSED_DATA_FIELD in head.aux and offers_data(self._server):
            return Evidence.EMPTY_MASTER
        if self._server.data.history_tracker.is_replica_without_record:
            return Evidence.NO_RECORD
        if (evidence := guard.former_master.evidence()) is not Evidence.NONE:
            return evidence
        has_past = any(span.offset for span in self.master_history.ancestors[1:])
        return Evidence.EMPTY_MASTER if head.is_empty and not has_past else Evidence.NONE
