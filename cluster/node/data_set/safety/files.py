"""Lists a node's safety snapshots and lost-writes files: raises their alarms and warnings, and enforces retention.

The evidence (evidence.py) decides between alarm and warning. Which keys exist cannot decide it: a balance that was
rolled back still exists, and a job that was finished after a clean failover does not. The verdict waits until the node
has its shard's current data, because an aborted full sync drops nothing.

An alarm lasts until an operator acknowledges it by deleting the file. If the node has deleted the file itself, or could
not write it, the note remains in its place, and the operator deletes that.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, BinaryIO, Final

import attrs
import trio

from cluster.base import clock
from cluster.base.errors import RdbError, reason_of
from cluster.base.machine import MACHINE
from cluster.node.data_set.safety import directory
from cluster.node.data_set.safety.comparison import Comparison, DataUnavailable, has_present_data
from cluster.node.data_set.safety.samples import has_same_data
from cluster.slots.ranges import ALL_SLOT_BITS, bits_to_ranges
from cluster.store.recovery import lost_writes_file
from cluster.store.recovery.safety_snapshots import (
    INFO_FIELD,
    NOTE_SUFFIX,
    SNAPSHOT_SUFFIX,
    Reason,
    SafetySnapshot,
    State,
    flush_command,
    restore_command,
)
from cluster.store.replication.history import contains, parse_history

if TYPE_CHECKING:
    from cluster.node.server import Server

POLL_S: Final = 0.1
"""The interval for checking whether a comparison can begin."""
COUNTING_S: Final = 10
"""The longest time by which counting the missing keys delays a verdict."""
RETRY_S: Final = 1


@attrs.define
class _Watch:
    """A safety snapshot, and the task that compares it."""

    file: SafetySnapshot
    path: str
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    reader: BinaryIO | None = None
    is_noted: bool = False
    """True if the note on the disk is up to date."""

    def update(self, file: SafetySnapshot) -> None:
        self.file = file
        self.is_noted = directory.write_note(self.path, file)

    def stop(self) -> None:
        """End the task. The descriptor closes at once, because an open file still occupies disk space."""
        self.scope.cancel()
        if self.reader is not None:
            self.reader.close()


class SafetySnapshots:
    """The complete files of one server, and the alarms that have outlived theirs."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._watches: dict[str, _Watch] = {}
        """By file name."""
        self.dropped_deletions: dict[str, set[bytes]] = {}
        """If the last full sync has dropped only deletions: their keys, by the position of its safety snapshot."""

    def __len__(self) -> int:
        return len(self._watches)

    def all(self) -> list[SafetySnapshot]:
        """Return the safety snapshots and the alarms without a file, oldest first."""
        return [file for file in self._listed() if not file.is_lost_writes_file]

    def _listed(self) -> list[SafetySnapshot]:
        return [self._watches[name].file for name in sorted(self._watches)]

    def has(self, name: str) -> bool:
        """Return whether this file is still on the disk."""
        return name in self._watches and MACHINE.files.exists(self._watches[name].path)

    def info(self) -> str:
        """Return the lines for INFO persistence."""
        lines = [f"{INFO_FIELD}{number}:{file.describe()}\r\n" for number, file in enumerate(self.all())]
        if names := [file.name for file in self._listed() if file.is_lost_writes_file and self.has(file.name)]:
            lines.append(f"{lost_writes_file.INFO_FIELD}:{','.join(names)}\r\n")
        return "".join(lines)

    def add(self, path: str, file: SafetySnapshot) -> None:
        """Register a finished snapshot or update its state. An unchecked one gets its verdict later."""
        name = os.path.basename(path)
        if name in self._watches:
            self._watches[name].stop()
        watch = self._watches[name] = _Watch(file, path)
        watch.update(attrs.evolve(file, size_bytes=directory.size_of(path)))
        if file.state is State.UNCHECKED:
            self._server.nursery.start_soon(self._watch, watch)

    def discard(self, path: str, file: SafetySnapshot) -> None:
        """Delete a snapshot, or the remains of one that could not be written. Its alarm stays."""
        if file.needs_acknowledgement:
            file = attrs.evolve(file, is_on_disk=False, size_bytes=0)
            directory.write_note(path, file)  # First, or a crash would make the deletion look like an operator's.
            directory.remove_data(path)
            self.add(path, file)
        else:
            self._remove(path)

    # Limits -------------------------------------------------------------------------------------------------

    def prune(self) -> None:
        """Forget the files that an operator has deleted, and remove those beyond a limit."""
        with contextlib.suppress(OSError):
            for watch in list(self._watches.values()):
                self._refresh(watch)
            unix_s, reserve = clock.system_unix_ms() // 1000, self._server.data.erase_guard.disk_reserve
            while (paths := self._deletable()) and (found := directory.next_to_delete(paths, unix_s, reserve.room())):
                self._give_up(paths[found[0]], *found)
        for file in [file for file in self.all() if not file.is_on_disk][: -directory.NOTES_MAX]:
            self._remove(self._watches[file.name].path)

    def _refresh(self, watch: _Watch) -> None:
        """Notice an acknowledgement, and retry a note that could not be written. Raises OSError."""
        if not watch.is_noted:
            watch.update(watch.file)
        try:
            if watch.file.is_on_disk:
                MACHINE.files.stat(watch.path)
            elif watch.is_noted:
                MACHINE.files.stat(watch.path + NOTE_SUFFIX)
        except FileNotFoundError:
            self._remove(watch.path)

    def _deletable(self) -> dict[SafetySnapshot, str]:
        """Return the snapshots on the disk with their paths, except one that an operator has made the ``dbfilename``.

        A lost-writes file stays. It is the only copy of acknowledged writes, and would free little space.
        """
        in_use = self._server.settings.dbfilename
        files = (file for file in self.all() if file.is_on_disk and file.name != in_use)
        return {file: self._watches[file.name].path for file in files}

    def delete_one(self) -> bool:
        """Remove the least valuable file, because the disk is full. Return False if there is none."""
        if paths := self._deletable():
            file = directory.in_deletion_order(paths)[0]
            self._give_up(paths[file], file, "the disk is full")
        return bool(paths)

    def _give_up(self, path: str, file: SafetySnapshot, cause: str) -> None:
        self.discard(path, file)
        text = f"Removed the safety snapshot {os.path.basename(path)} because {cause}."
        if file.state is State.QUIET:
            self._server.log.notice(text)
        else:
            self._server.log.warning(f"{text} Its keys may be lost.")

    def _remove(self, path: str) -> None:
        if (watch := self._watches.pop(os.path.basename(path), None)) is not None:
            watch.stop()
        directory.remove(path)

    # The verdict --------------------------------------------------------------------------------------------

    async def _watch(self, watch: _Watch) -> None:
        with watch.scope:
            try:
                await self._decide(watch)
            except Exception:
                if not watch.scope.cancel_called:  # Otherwise the file was closed under its reader.
                    self._server.report_exception()

    async def _decide(self, watch: _Watch) -> None:
        server = self._server
        while True:
            await trio.sleep(POLL_S)
            if has_present_data(server):
                break
        await trio.lowlevel.checkpoint_if_cancelled()
        is_applied = watch.file.reason is Reason.BACKUP and has_same_data(watch.path, server.keyspace)
        if is_applied or self._are_deletions_in_effect(watch.file) or self._still_has_data_of(watch.file):
            watch.update(attrs.evolve(watch.file, state=State.QUIET, is_proven=False))
            if not watch.file.is_on_disk:
                self._remove(watch.path)
            return
        file = watch.file if watch.file.reason is Reason.BACKUP else await self._counted(watch)
        await trio.lowlevel.checkpoint_if_cancelled()
        # A master that was frozen can hear of a later migration before it hears of the failover that replaced it.
        is_proven = file.is_proven and not (file.reason is Reason.LOST_SLOTS and server.replication.state.is_replica)
        watch.update(attrs.evolve(file, state=State.MISSING if is_proven else State.UNVERIFIED, is_proven=is_proven))
        self.log_verdict(watch.path, watch.file)
        if is_proven and server.events is not None:
            server.events.note_safety_snapshot(file.name, file.missing)

    def _are_deletions_in_effect(self, file: SafetySnapshot) -> bool:
        """Return whether only deletions were dropped, and no key has returned.

        A replica gets an expiry as DEL. A master that lacks this DEL expires the key again, so nothing is lost.
        """
        names = self.dropped_deletions.pop(file.position, None)
        if names is None:
            return False
        databases, now_ms = filter(len, self._server.keyspace.databases), clock.unix_ms()
        expiries = (each.expire_at(name) for each in databases for name in names if each.peek(name) is not None)
        return all(at_ms is not None and at_ms <= now_ms for at_ms in expiries)

    def _still_has_data_of(self, file: SafetySnapshot) -> bool:
        """Return whether the node's data has every write of the file, as when it was promoted during its full sync."""
        server, saved = self._server, parse_history(file.position)
        return server.replication.has_keys() and contains(server.data.history_tracker.present(), saved) is True

    async def _counted(self, watch: _Watch) -> SafetySnapshot:
        """Return the file with the number of keys that the cluster lacks, or unchanged if they cannot be counted."""
        if not watch.file.is_on_disk or not watch.path.endswith(SNAPSHOT_SUFFIX):
            return watch.file
        reason = "it takes too long"
        with trio.move_on_after(COUNTING_S):
            while True:
                try:
                    watch.reader = MACHINE.files.open_file(watch.path, "rb")
                    with contextlib.closing(watch.reader) as reader, Comparison(self._server) as comparison:
                        keys, missing = await comparison.of_file(reader)
                    return attrs.evolve(watch.file, keys=keys, missing=missing)
                except RdbError as failure:
                    reason = ascii(str(failure))
                    break
                except DataUnavailable:
                    reason = "this node is not in sync"
                except OSError as failure:
                    reason = reason_of(failure)
                await trio.sleep(RETRY_S)
        self._server.log.notice(f"Cannot count the keys of {watch.path} that the cluster lacks: {reason}")
        return watch.file

    def log_verdict(self, path: str, file: SafetySnapshot) -> None:
        advice = "redis-cluster-cli lost-writes shows the next steps."
        if file.reason in (Reason.BACKUP, Reason.DELETED):
            advice = f"To apply it: {self.restore_command(path, is_empty=file.reason is Reason.DELETED)}"
        self._server.log.warning(f"Safety snapshot {path}: {file.verdict}. {advice}")

    def restore_command(self, path: str, *, is_empty: bool = False) -> str:
        """Return the command that replaces the data of this node's shard by that of a safety snapshot."""
        cluster, stream = self._server.cluster, self._server.replication.state
        host = stream.master_host or self._server.reactor.acceptor.local_host()
        port = stream.master_port or self._server.settings.port or self._server.settings.tls_port
        if is_empty:
            return flush_command(host, port)
        slots = bits_to_ranges((cluster.myself.master or cluster.myself).slot_bits if cluster else ALL_SLOT_BITS)
        return restore_command(f"[{host}]:{port}" if ":" in host else f"{host}:{port}", path, ",".join(map(str, slots)))
