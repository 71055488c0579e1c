"""Copies one replication stream into segments, or takes one base, in a thread of its own.

A recorder lives as long as its connection. It announces no port, so no server takes it for a replica that could be
promoted. It reports through a queue, and shares only its public fields with the follower.

Times are monotonic milliseconds.
"""

from __future__ import annotations

import contextlib
from collections import deque
from typing import Final, NamedTuple, TypeAlias

from cluster.admin.backups.sync_reader import IDLE_TIMEOUT_S, SyncReader
from cluster.admin.cli_context import Context
from cluster.admin.connection import Connection, call, exchange
from cluster.admin.continuous.archive import WritableArchive
from cluster.admin.continuous.catalog import Base, Position, Segment, is_replid
from cluster.admin.continuous.frames import FrameLog
from cluster.admin.continuous.links import open_connection
from cluster.admin.continuous.steering import Kind, Recording, Start
from cluster.admin.continuous.unknown_commands import NameScanner
from cluster.admin.errors import ConnectionLost, UnexpectedReply
from cluster.admin.nodes.versions import is_valkey

SEGMENT_BYTES: Final = 64 << 20
SYNC_MS: Final = 1000
_FRAME_BYTES: Final = 1 << 20
_PAUSES_S: Final = (0.002, 0.016, 0.1)
"""The pauses after a large read, in which the stream collects in the kernel.

Reading each write as it comes would cost much CPU time, and long pauses under load would limit the throughput.
"""
_BUSY_BYTES: Final = 64 << 10


class Forked(NamedTuple):
    position: Position


class Stored(NamedTuple):
    part: Base | Segment


class NewCommand(NamedTuple):
    name: bytes


class Ended(NamedTuple):
    failure: Exception | None


Event: TypeAlias = Forked | Stored | NewCommand | Ended


class Recorder:
    def __init__(
        self,
        context: Context,
        archive: WritableArchive,
        start: Start,
        segment_ms: int,
        events: deque[tuple[Recorder, Event]],
    ) -> None:
        self._context, self._archive, self._segment_ms, self._events = context, archive, segment_ms, events
        self.start = start
        self.state = Recording(start, Position(start.source.replid, start.offset), start.kind is not Kind.CONTINUE)
        self.scanner: NameScanner | None = None
        self.started_ms = context.now_ms()
        self.has_stream = False
        self.is_stopping = False
        self._link: Connection | None = None
        self._branches = deque(start.branches)
        self._log: FrameLog | None = None
        self._synced = Segment("", 0, 0)
        """The open segment as far as it is on disk, or else the last one."""
        self._written_offset = self._opened_ms = 0

    def stop(self) -> None:
        """Let the thread store what has arrived, and end."""
        self.is_stopping = True
        if not self.has_stream and (link := self._link) is not None:
            link.interrupt()

    def run(self) -> None:
        failure = None
        try:
            with contextlib.closing(open_connection(self._context, self.start.source.address)) as link:
                self._link = link
                if not self.is_stopping:
                    self._record(link)
        except Exception as error:
            failure = error
        self._post(Ended(failure))

    def _post(self, event: Event) -> None:
        self._events.append((self, event))

    def _record(self, link: Connection) -> None:
        reader, source = SyncReader(link), self.start.source
        self._request(link)
        match reader.line(IDLE_TIMEOUT_S).split():
            case ["+FULLRESYNC", replid, offset] if is_replid(replid) and offset.isdecimal():
                position = Position(replid, int(offset))
                self._branches.clear()
                self.state = Recording(self.start, position, is_syncing=True)
                self._post(Forked(position))
                self._post(Stored(self._archive.write_base(position, reader.snapshot())))
            case ["+CONTINUE", replid] if self.start.kind is Kind.CONTINUE:
                if replid != source.replid:  # The branch of that id is not known yet.
                    raise ConnectionLost(source.address, "its replication id has changed")
                position = self.state.position
            case _:
                raise UnexpectedReply(source.address, "PSYNC")
        if self.start.kind is not Kind.BASE:
            self.has_stream, self.state = True, Recording(self.start, position, is_syncing=False)
            self._synced = Segment(position.replid, position.offset, position.offset)
            self._written_offset = position.offset
            try:
                # A promotion changes the id and disconnects us, so the same id means that this is still a replica.
                self._copy(link, reader.received, acknowledges=not source.is_master and replid == source.replid)
            finally:
                self._close_segment()

    def _request(self, link: Connection) -> None:
        start, info = self.start, self.start.source.info
        call(link, "REPLCONF", "capa", "eof", "capa", "psync2")
        # Valkey needs the version for a snapshot. But its CLUSTER SETSLOT waits for all replicas that name one.
        if is_valkey(info) and not (start.kind is Kind.CONTINUE and start.source.is_master):
            exchange(link, "REPLCONF", "version", info["valkey_version"])
        if start.kind is Kind.BASE:
            call(link, "REPLCONF", "rdb-only", 1)
        if start.kind is Kind.CONTINUE:
            is_shared = start.offset < start.source.number("second_repl_offset")
            link.send("PSYNC", info["master_replid2" if is_shared else "master_replid"], start.offset + 1)
        else:
            link.send("PSYNC", "?", -1)

    def _copy(self, link: Connection, data: bytes, *, acknowledges: bool) -> None:
        pending, due_ms, small_reads = bytearray(data), 0, 0
        try:
            while True:
                is_last = self.is_stopping
                if (now_ms := self._context.now_ms()) >= due_ms:
                    self._write(pending)
                    self._sync()
                    if now_ms - self._opened_ms >= self._segment_ms:
                        self._close_segment()
                    link.send("REPLCONF", "ACK", self._synced.end if acknowledges else 0)
                    due_ms = now_ms + SYNC_MS
                pending += (data := link.receive_available(_FRAME_BYTES))
                if len(pending) >= _FRAME_BYTES:
                    self._write(pending)
                position = Position(self.state.position.replid, self._written_offset + len(pending))
                self.state = Recording(self.start, position, is_syncing=False)
                if is_last:
                    break
                small_reads = small_reads + 1 if len(data) < _BUSY_BYTES else 0
                if small_reads:
                    self._context.sleep_s(_PAUSES_S[min(small_reads, len(_PAUSES_S)) - 1])
        except ConnectionLost:
            self._write(pending)
            raise
        self._write(pending)

    def _write(self, pending: bytearray) -> None:
        """Append the bytes to segments, and clear them. Those before a branch go into a segment of the parent."""
        data = bytes(pending)
        pending.clear()
        for name in self.scanner.new_names(data) if self.scanner else ():
            self._post(NewCommand(name))
        while data:
            offset = self._written_offset
            if self._branches and offset >= self._branches[0].offset:
                self._branches.popleft()
                self._close_segment()
                continue
            branch = self._branches[0] if self._branches else None
            if self._log is None:
                segment = Segment(branch.parent if branch else self.state.position.replid, offset, offset, is_open=True)
                self._log = FrameLog(self._archive.path_of(segment))
                self._synced, self._opened_ms = segment, self._context.now_ms()
            size = min(len(data), branch.offset - offset) if branch else len(data)
            self._append(self._log, data[:size])
            data = data[size:]
            if self._written_offset - self._synced.start >= SEGMENT_BYTES:
                self._close_segment()

    def _append(self, log: FrameLog, data: bytes) -> None:
        try:
            log.append(data)
        except OSError:
            self._written_offset = self._synced.end
            raise
        self._written_offset += len(data)

    def _sync(self) -> None:
        if self._log is not None and self._written_offset > self._synced.end:
            end, self._written_offset = self._written_offset, self._synced.end
            self._log.sync()
            self._written_offset, self._synced = end, self._synced._replace(end=end)
            self._post(Stored(self._synced))

    def _close_segment(self) -> None:
        if (log := self._log) is not None:
            try:
                self._sync()
            finally:
                self._log = None
                log.close()
                if closed := self._archive.close_segment(self._synced):
                    self._post(Stored(closed))
