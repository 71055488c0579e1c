"""Tracks a node's safety snapshots: compares them with the cluster, reports missing keys, and enforces retention.

A snapshot starts as unchecked, or as quiet (no alert) if the evidence allows that (evidence.py). The comparison makes
an unchecked snapshot quiet, or raises an alarm if keys are missing from the cluster. The alarm clears when the file is
deleted or the keys are back. A quiet snapshot never raises an alarm later, because clients may have deleted its keys.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, BinaryIO, Final

import attrs
import trio

from cluster import clock
from cluster.errors import RdbError, reason_of
from cluster.machine import MACHINE
from cluster.node.erase_guard import directory
from cluster.node.erase_guard.comparison import Comparison, DataUnavailable, Finding, Key, has_present_data
from cluster.recovery.safety_snapshots import INFO_FIELD, SNAPSHOT_SUFFIX, SafetySnapshot, State

if TYPE_CHECKING:
    from cluster.node.server import Server

POLL_S: Final = 0.1
"""The interval for checking whether a comparison can begin."""
RETRY_S: Final = 2
"""The interval for rechecking the missing keys, and for retrying an unreachable master."""
ALARM_AFTER_MS: Final = 10_000
"""The time after which a file that cannot be compared raises an alarm."""


@attrs.define
class _Watch:
    """A safety snapshot, and the task that compares it."""

    file: SafetySnapshot
    path: str
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    reader: BinaryIO | None = None

    def stop(self) -> None:
        """End the task. The descriptor closes at once, because an open file still occupies disk space."""
        self.scope.cancel()
        if self.reader is not None:
            self.reader.close()


class SafetySnapshots:
    """The complete safety snapshots of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._watches: dict[str, _Watch] = {}

    def __len__(self) -> int:
        return len(self._watches)

    def all(self) -> list[SafetySnapshot]:
        """Return the files, oldest first."""
        return [self._watches[name].file for name in sorted(self._watches)]

    def has(self, name: str) -> bool:
        """Return whether this file is still on the disk."""
        return name in self._watches and MACHINE.files.exists(self._watches[name].path)

    def info(self) -> str:
        """Return the lines for INFO persistence."""
        return "".join(f"{INFO_FIELD}{number}:{file.describe()}\r\n" for number, file in enumerate(self.all()))

    def add(self, path: str, file: SafetySnapshot) -> None:
        """Register a finished snapshot or update its state, and compare it with the cluster unless it is quiet."""
        if file.name in self._watches:
            self._watches[file.name].stop()
        watch = self._watches[file.name] = _Watch(attrs.evolve(file, size_bytes=directory.size_of(path)), path)
        directory.write_note(path, watch.file)
        if file.state is not State.QUIET and file.name.endswith(SNAPSHOT_SUFFIX):
            self._server.nursery.start_soon(self._watch, watch)

    # Limits -------------------------------------------------------------------------------------------------

    def prune(self, needed_bytes: int) -> None:
        """Forget the files that an operator has deleted, and remove those beyond a limit.

        See disk_reserve.py for the size.
        """
        for watch in list(self._watches.values()):
            try:
                MACHINE.files.stat(watch.path)
            except FileNotFoundError:
                self._remove(watch)
            except OSError:
                return
        while self._watches:
            try:
                free_bytes = MACHINE.files.free_bytes(self._server.settings.dir)
            except OSError:
                return
            found = directory.surplus(self.all(), clock.system_unix_ms() // 1000, free_bytes, needed_bytes)
            if found is None:
                return
            self._give_up(*found)

    def delete_one(self) -> bool:
        """Remove the least valuable file, because the disk is full. Return False if there is none."""
        if not self._watches:
            return False
        self._give_up(directory.in_deletion_order(self.all())[0], "the disk is full")
        return True

    def _give_up(self, file: SafetySnapshot, cause: str) -> None:
        self._remove(self._watches[file.name])
        if file.state is State.QUIET:
            self._server.log.notice(f"Removed the kept file {file.name}, because {cause}.")
        else:
            self._server.log.warning(f"Removed the kept file {file.name}, because {cause}. Its keys may be lost.")

    def _remove(self, watch: _Watch) -> None:
        watch.stop()
        del self._watches[watch.file.name]
        directory.remove(watch.path)

    # Comparing ----------------------------------------------------------------------------------------------

    async def _watch(self, watch: _Watch) -> None:
        with watch.scope:
            try:
                await self._compare_until_quiet(watch)
            except Exception:
                if not watch.scope.cancel_called:  # Otherwise the file was closed under its reader.
                    self._server.report_exception()

    async def _compare_until_quiet(self, watch: _Watch) -> None:
        sample: list[Key] = []
        failing_since_ms: int | None = None
        while watch.file.state is not State.QUIET:
            await trio.sleep(RETRY_S if sample or failing_since_ms is not None else POLL_S)
            if not has_present_data(self._server):
                continue
            try:
                if (finding := await self._compare(watch, sample)) is not None:
                    sample = finding.sample
                    self._note_finding(watch, finding)
                failing_since_ms = None
            except DataUnavailable:
                continue
            except RdbError as failure:
                self._note_failure(watch, ascii(str(failure)))
                return
            except OSError as failure:
                failing_since_ms = failing_since_ms or clock.monotonic_ms()
                if clock.monotonic_ms() - failing_since_ms >= ALARM_AFTER_MS:
                    self._note_failure(watch, reason_of(failure))

    async def _compare(self, watch: _Watch, sample: list[Key]) -> Finding | None:
        """Compare the whole file, unless a key of the last sample is still missing."""
        with Comparison(self._server) as comparison:
            if sample and await comparison.missing_of(sample):
                return None
            watch.reader = MACHINE.files.open_file(watch.path, "rb")
            with contextlib.closing(watch.reader) as reader:
                return await comparison.of_file(reader)

    def _note_finding(self, watch: _Watch, finding: Finding) -> None:
        before = watch.file
        state = State.MISSING if finding.missing else State.QUIET
        watch.file = attrs.evolve(before, state=state, keys=finding.keys, missing=finding.missing)
        directory.write_note(watch.path, watch.file)
        if not finding.missing:
            self._server.log.notice(f"The cluster has every key of {watch.path}. Their values were not compared.")
        elif before.state is not State.MISSING or not before.missing:
            self.raise_alarm(watch.path, watch.file, f"has {finding.missing} keys that the cluster lacks")

    def _note_failure(self, watch: _Watch, reason: str) -> None:
        if watch.file.state is not State.MISSING:
            watch.file = attrs.evolve(watch.file, state=State.MISSING)
            directory.write_note(watch.path, watch.file)
            text = f"may have keys that the cluster lacks, and cannot be compared with it: {reason}"
            self.raise_alarm(watch.path, watch.file, text)

    def raise_alarm(self, path: str, file: SafetySnapshot, text: str) -> None:
        """Report a file in the log and among the events. ``text`` continues a sentence about the file."""
        self._server.log.warning(f"The kept file {path} {text}. redis-cluster-cli lost-writes shows the next steps.")
        if self._server.events is not None:
            self._server.events.note_safety_snapshot(os.path.basename(path), file.missing)
