"""Child processes that write the data set as it was at the time of the fork.

:func:`fork_child` forks the server; the child runs one function and exits. :class:`ChildProcess` is the parent's record
of the child. Such functions write snapshots to disk or to replicas, and rewrite the AOF.

The child closes all descriptors that it was not given, so a child that outlives the server keeps no port, lock or
client connection open. It logs through the parent. This module does not depend on an event loop. The parent waits for
``report_fd`` (readable, EOF at the end) or polls.

The exit status is 0 for success and 1 for failure. An end by SIGUSR1 does not count as a failure.

Reading a Python object changes its reference count, which copies its page. The compiled build avoids that for most
values (base/native/rdb_writing.c). INFO reports this copy-on-write memory.

See redisFork in server.c, childinfo.c. Log texts are Redis's.
"""

from __future__ import annotations

import contextlib
import enum
import select
import signal
import struct
from collections.abc import Callable, Collection
from typing import Final

import attrs

from cluster.base import clock, system
from cluster.base.machine import MACHINE

REPORT_INTERVAL_MS: Final = 1000
COW_DUTY_CYCLE: Final = 100
"""Measuring copy-on-write memory may take at most 1/100 of the child's time."""

_HEADER = struct.Struct("<BI")
_FIGURES = struct.Struct("<QQ")
_READ_BYTES: Final = 1 << 16


EXPECTED: Final[set[int]] = set()
"""The process ids of the children that this process has started. The code that started them collects their status."""


def collect_orphans() -> None:
    """Reap orphaned processes, which this one inherits as PID 1 of a container. Never blocks."""
    if MACHINE.process.owns_interpreter:
        system.collect_children(spared=EXPECTED)


class ChildKind(enum.Enum):
    """The purpose of a child. At most one child of the first three kinds runs at a time."""

    RDB_DISK = "rdb"
    RDB_SOCKET = "rdb to replicas"
    AOF = "aof"
    SLOTS = "slot migration"
    """Writes the keys of an atomic slot migration. It may run beside other children."""
    BACKUP = "backup"
    """Writes a snapshot for the CLI's backup. It may run beside other children."""
    KEPT = "safety snapshot"
    """Writes a safety snapshot of keys that the node is about to erase. It may run beside other children."""
    DEBUGGER = "lua debugger"
    """Runs a script in the debugger. Any number of these may run, beside one child of another kind."""


class _Report(enum.IntEnum):
    PROGRESS = 1
    FINAL = 2
    LOG = 3


@attrs.frozen
class ChildExit:
    """The way in which a child ended."""

    code: int
    """After a failed write, its error number."""
    signal: int = 0

    @property
    def success(self) -> bool:
        """True if the child completed its work."""
        return self.code == 0 and self.signal == 0

    @property
    def was_killed_on_purpose(self) -> bool:
        """True if the parent ended the child because it was not needed any more. This is no error."""
        return self.signal == signal.SIGUSR1


@attrs.define
class ChildProcess:
    """The parent's record of a child process."""

    pid: int
    kind: ChildKind
    fork_us: int
    """The time for which fork() blocked the server."""
    report_fd: int
    """Readable when the child reports something, and at its end. :meth:`poll` and :meth:`wait` close the descriptor and
    set -1 when they return the end, and never earlier. Code that waits for the descriptor therefore always wakes up."""
    keys_total: int = 0
    keys_processed: int = 0
    cow_bytes: int = 0
    cow_peak_bytes: int = 0
    cow_updated_ms: int = 0
    exit: ChildExit | None = None
    before_close: Callable[[int], object] | None = None
    """Called with ``report_fd`` before it is closed. Code that waits for the descriptor must stop, because the next
    child may get the same number."""
    data_fd: int = -1
    """For RDB_SOCKET: the non-blocking end of the pipe with the snapshot. Read it to its end before handling ``exit``.
    The reader closes it."""
    _partial: bytes = b""
    _log_lines: list[tuple[str, str]] = attrs.field(factory=list)

    def poll(self) -> ChildExit | None:
        """Return how the child ended, or None while it runs. Never waits."""
        self._read_reports()
        return self.exit or self._collect(blocks=False)

    def wait(self) -> ChildExit:
        """Wait for the end of the child (for a shutdown or a test)."""
        while self.exit is None:
            self._collect(blocks=True)
        return self.exit

    def _collect(self, *, blocks: bool) -> ChildExit | None:
        try:
            code = MACHINE.process.wait(self.pid, blocks=blocks)
        except ChildProcessError:  # Other code has taken the status, so success is unknown.
            self.exit = ChildExit(code=-1)
        else:
            if code is None:
                return None
            self.exit = ChildExit(code=-1, signal=-code) if code < 0 else ChildExit(code)
        self._read_reports()  # Read what the child reported between the last read and its end.
        self._close()
        return self.exit

    def kill(self, number: int = signal.SIGUSR1) -> None:
        """Send a signal to end the child. :meth:`poll` returns the end."""
        if self.exit is None:
            try:
                MACHINE.process.kill(self.pid, number)
            except ProcessLookupError:
                pass

    def log_lines(self) -> list[tuple[str, str]]:
        """Return the child's log lines since the last call: (level, text). Log them with its pid and role C."""
        self._read_reports()
        lines, self._log_lines = self._log_lines, []
        return lines

    def _read_reports(self) -> None:
        while self.report_fd != -1:
            try:
                chunk = MACHINE.files.read(self.report_fd, _READ_BYTES)
            except BlockingIOError:
                return
            if not chunk:
                return
            self._take_reports(chunk)

    def _take_reports(self, chunk: bytes) -> None:
        data = self._partial + chunk
        position = 0
        while len(data) - position >= _HEADER.size:
            code, size = _HEADER.unpack_from(data, position)
            end = position + _HEADER.size + size
            if end > len(data):
                break
            body = data[position + _HEADER.size : end]
            position = end
            if code == _Report.LOG:
                level, _, text = body.decode("utf-8", "backslashreplace").partition(" ")
                self._log_lines.append((level, text))
            else:
                keys, self.cow_bytes = _FIGURES.unpack(body)
                self.cow_peak_bytes = max(self.cow_peak_bytes, self.cow_bytes)
                if code == _Report.PROGRESS:
                    self.keys_processed = keys
                    self.cow_updated_ms = clock.monotonic_ms()
        self._partial = data[position:]

    def _close(self) -> None:
        EXPECTED.discard(self.pid)
        if self.report_fd != -1:
            if self.before_close is not None:
                self.before_close(self.report_fd)
            MACHINE.files.close(self.report_fd)
            self.report_fd = -1


class ParentGone(Exception):
    """The parent has closed the pipe, so it is dead and the child's work is useless."""


class ChildReporter:
    """The child's connection to its parent."""

    def __init__(self, descriptor: int, label: str) -> None:
        self._descriptor = descriptor
        self._label = label
        """The name in the log line about copy-on-write memory: "RDB" or "AOF rewrite"."""
        self._next_report_ms = clock.monotonic_ms() + REPORT_INTERVAL_MS
        self._next_cow_us = 0
        self._cow_bytes = 0
        self._peak_bytes = 0
        self._sum_bytes = 0
        self._samples = 0
        self.failure_code = 1

    def note_error(self, error_number: int | None) -> None:
        """Make the error number of a failed write the child's exit code."""
        self.failure_code = error_number or 1

    def log(self, level: str, text: str) -> None:
        """Send a line for the parent's log."""
        self._send(_Report.LOG, f"{level} {text}".encode("utf-8", "backslashreplace"))

    def progress(self, keys: int) -> None:
        """Report the number of finished keys. A report is sent about once a second."""
        now_ms = clock.monotonic_ms()
        if now_ms < self._next_report_ms:
            return
        self._next_report_ms = now_ms + REPORT_INTERVAL_MS
        now_us = clock.monotonic_us()
        if now_us >= self._next_cow_us:
            self._measure("verbose")
            ended_us = clock.monotonic_us()
            self._next_cow_us = ended_us + (ended_us - now_us) * COW_DUTY_CYCLE
        self._send(_Report.PROGRESS, _FIGURES.pack(keys, self._cow_bytes))

    def final(self) -> None:
        """Send the last report of a successful child."""
        self._measure("notice")
        self._send(_Report.FINAL, _FIGURES.pack(0, self._cow_bytes))

    def _measure(self, level: str) -> None:
        self._cow_bytes = MACHINE.process.private_dirty_bytes()
        self._peak_bytes = max(self._peak_bytes, self._cow_bytes)
        self._sum_bytes += self._cow_bytes
        self._samples += 1
        average = self._sum_bytes // self._samples
        self.log(
            level,
            f"Fork CoW for {self._label}: current {self._cow_bytes >> 20} MB, "
            f"peak {self._peak_bytes >> 20} MB, average {average >> 20} MB",
        )

    def _send(self, code: _Report, body: bytes) -> None:
        body = body[: select.PIPE_BUF - _HEADER.size]  # The pipe writes this size completely or not at all.
        try:
            MACHINE.files.write(self._descriptor, _HEADER.pack(code, len(body)) + body)
        except BlockingIOError:
            pass  # The parent reads too slowly. It loses a report, not the snapshot.
        except BrokenPipeError:
            raise ParentGone from None


def fork_child(
    kind: ChildKind,
    work: Callable[[ChildReporter], bool],
    *,
    label: str,
    title: str,
    keep_descriptors: Collection[int] = (),
    keys_total: int = 0,
) -> ChildProcess:
    """Fork a child that runs ``work`` and exits with 0 if that returns True. Raises OSError.

    The child keeps standard input, output and error, the pipe to the parent, and ``keep_descriptors``.
    """
    read_end, write_end = MACHINE.files.pipe()
    MACHINE.files.set_blocking(read_end, False)
    MACHINE.files.set_blocking(write_end, False)
    started_us = clock.monotonic_us()
    try:
        pid = MACHINE.process.fork(
            lambda: _work_as_child(work, write_end, label), {write_end, *keep_descriptors}, title
        )
    except OSError:
        MACHINE.files.close(read_end)
        raise
    finally:
        MACHINE.files.close(write_end)
    EXPECTED.add(pid)
    return ChildProcess(
        pid=pid,
        kind=kind,
        fork_us=clock.monotonic_us() - started_us,
        report_fd=read_end,
        keys_total=keys_total,
    )


def _work_as_child(work: Callable[[ChildReporter], bool], report_fd: int, label: str) -> int:
    """Do the child's work, and return its exit code."""
    reporter = ChildReporter(report_fd, label)
    with contextlib.suppress(ParentGone):
        try:
            if work(reporter):
                reporter.final()
                return 0
        except ParentGone:
            raise
        except (Exception, KeyboardInterrupt, SystemExit) as problem:
            reporter.log("warning", f"Child failed: {type(problem).__name__}: {problem}")
    return reporter.failure_code
