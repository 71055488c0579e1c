"""Runs the handler of one command, and records the call: its duration and failure, the slow log, MONITOR, HOTKEYS.

Commands of clients, transactions, scripts, the master and the AOF run in :meth:`Handlers.call`.

Reading the clock takes a tenth of a quick command's time. Therefore consecutive calls of the same quick command form a
series, which is timed as a whole. Each call counts with the average. In a pipeline of other short requests, the end of
one call is also the beginning of the next.

Each reading of the clock also shows whether the time slice is over (time_slices.py). A quick command can be
slow, such as LPOP with a large count. So a series reads the clock after its second call, and then after every 32.

After an exception other than CommandError the caller gets INTERNAL_ERROR, unless the command had begun to write. In
that case the node exits (base/unexpected_exceptions.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from cluster.base import clock
from cluster.base.compat.wording import reworded
from cluster.base.errors import INTERNAL, CommandError
from cluster.base.native.members import ABANDONED
from cluster.base.resp.encode import error, request_bytes
from cluster.store.keyspace.reclaim import RECLAIMER
from cluster.store.sessions.registry import Command, Flag
from cluster.store.sessions.session import CLIENT_UNBLOCK_KINDS, Session

if TYPE_CHECKING:
    from cluster.node.server import Server

INTERNAL_ERROR: Final = error(INTERNAL)
"""The reply after a handler raised anything but CommandError. Callers recognize this object by its identity."""
_WAITING: Final = RECLAIMER.queue
_ABANDONED: Final = ABANDONED
"""Each write looks at both, which is faster than asking RECLAIMER."""
_SERIES_ARGS_MAX: Final = 16
"""A request with more arguments is timed by itself, because it may be slow."""
CLOCK_AGE_NS: Final = 1_000_000
"""How long commands may run before the cached time for expiry checks is refreshed."""


def _reply_bytes(session: Session, reply: bytes | None, first: int) -> int:
    """Return the size of a reply. Without ``reply``, the output from chunk ``first`` on counts."""
    return sum(map(len, session.out[first:])) if reply is None else len(reply)


@final
class Handlers:
    """The handlers of one server's commands."""

    def __init__(self, server: Server) -> None:
        self._server: Final = server
        self._conditions: Final = server.conditions
        self._keyspace: Final = server.keyspace
        self._time_slices: Final = server.time_slices
        self._clock_ns = clock.SOURCE.monotonic_ns
        self._now_ns = 0
        """The last reading of the clock. A series began at that time."""
        self.has_just_read = False
        """True if the next call of a pipeline may begin at the last reading. Other work in between resets it."""
        self.spent_ns = 0
        """The duration of the commands that ran since the time of the keyspace was set."""
        self._series_cmd: Command | None = None
        self._series_session: Session | None = None
        self._series_request: list[bytes] | None = None
        self._series_calls = 0

    def call(
        self, session: Session, cmd: Command, argv: list[bytes], *, is_counted: bool = True, in_series: bool = False
    ) -> bytes | None:
        """Run a command's handler and record the call: duration, failure, slow log, MONITOR.

        Errors are returned encoded, with ``session.has_failed`` set. ``is_counted`` is False for commands of the AOF,
        which the statistics leave out. A caller that passes ``in_series`` calls :meth:`end_series` before other work.
        """
        shares_time = in_series and len(argv) <= _SERIES_ARGS_MAX and not self._conditions.times_each_call
        in_series = shares_time and cmd.is_quick
        if is_counted and not (in_series and cmd is self._series_cmd):
            if not (shares_time and self.has_just_read):
                self._read_clock()
            self.has_just_read = False
            if self.spent_ns > CLOCK_AGE_NS:  # The duration of a series is known only now.
                self.renew_time(session)
            if in_series:
                self._series_cmd, self._series_session = cmd, session
        began_ns = self._now_ns
        earlier_chunks = len(session.out)
        session.begin_command()
        try:
            reply = cmd.handler(session, argv)  # type: ignore[misc]
            session.has_failed = False  # Set after the handler: EXEC runs other commands, which set it too.
        except CommandError as refusal:
            session.has_failed = True
            reply = self.refuse(cmd, refusal) if is_counted else error(refusal.message)
        except Exception:
            self.stop_if_writing(session, cmd, argv)
            self._server.exceptions.report(cmd.name, session.redacted is not None)
            session.has_failed, reply = True, INTERNAL_ERROR
        if self._keyspace.unpacked:
            self._keyspace.pack()
        if self._conditions.large_bytes >= 0 and is_counted:
            self._note_sizes(session, cmd, argv, reply, earlier_chunks)
        if in_series:
            self._series_calls += 1
            self._series_request = argv
            session.commands_run += 1
            if self._series_calls & 31 == 2 and self._clock_ns() > self._time_slices.ends_ns:
                self._time_slices.is_over = True
            return reply
        if _ABANDONED or (cmd.is_write and _WAITING):  # A read, such as ZUNION, can abandon a table too.
            RECLAIMER.keep_pace(self._keyspace.table_bytes())
        if cmd.concerns_node:
            self._server.event_loop.has_changes = True
        if is_counted:
            self._read_clock()
            if self._conditions.tracks_hot_keys:
                reply_bytes = _reply_bytes(session, reply, earlier_chunks)
                self._server.hot_keys.record(session, cmd, argv, self._now_ns - began_ns, reply_bytes)
            self._record(session, cmd, argv, self._now_ns - began_ns)
        self.has_just_read = shares_time
        return reply

    def record_frame(self, session: Session, cmd: Command, argv: list[bytes], began_ns: int = -1) -> int:
        """Record the MULTI or EXEC of a transaction that runs without their handlers, and return the time.

        EXEC has lasted since ``began_ns``, the time that MULTI has returned.
        """
        if not self.has_just_read:
            self._read_clock()
        self._record(session, cmd, argv, 0 if began_ns < 0 else self._now_ns - began_ns)
        self.has_just_read = True
        return self._now_ns

    def renew_time(self, session: Session) -> None:
        """Set the time of the keyspace if commands have taken long. It stands still in transactions and scripts."""
        if self.spent_ns > CLOCK_AGE_NS and not session.in_exec:  # A script's session has in_exec too.
            self.spent_ns = 0
            self._keyspace.now_ms = clock.unix_ms()

    def end_series(self) -> None:
        """Record the calls that are timed together, if there are any. The next call reads the clock."""
        self.has_just_read = False
        if self._series_cmd is not None:
            self._read_clock()

    def _read_clock(self) -> None:
        """Read the clock. This ends a series."""
        began_ns = self._now_ns
        self._now_ns = self._clock_ns()
        if self._now_ns > self._time_slices.ends_ns:
            self._time_slices.is_over = True
        cmd = self._series_cmd
        if cmd is None and not self._series_calls:
            return
        session, argv, calls = self._series_session, self._series_request, self._series_calls
        self._series_cmd = self._series_session = self._series_request = None
        self._series_calls = 0
        if cmd is not None and session is not None and argv is not None:
            elapsed_ns = self._now_ns - began_ns
            self.count(cmd, elapsed_ns, calls)
            if elapsed_ns // calls // 1000 >= self._conditions.slow_us:
                self._note_slow(session, cmd, argv, elapsed_ns // calls // 1000)

    def _record(self, session: Session, cmd: Command, argv: list[bytes], elapsed_ns: int) -> None:
        """Record a call that was timed by itself."""
        server = self._server
        blocked = session.blocked
        if blocked is None:
            session.commands_run += 1
        if (
            blocked is not None
            and blocked.kind in CLIENT_UNBLOCK_KINDS
            and server.settings.compat_mode.counts_after_wait
        ):
            blocked.uncounted = cmd, elapsed_ns
        else:
            self.count(cmd, elapsed_ns)
        # The handler may have replaced secret arguments.
        shown, session.redacted = session.redacted or argv, None
        if elapsed_ns // 1000 >= self._conditions.slow_us:
            self._note_slow(session, cmd, shown, elapsed_ns // 1000)
        if self._conditions.has_monitors and not cmd.flags & (Flag.SKIP_MONITOR | Flag.ADMIN):
            server.monitors.feed(session, shown)  # After the handler: MONITOR shows EXEC after its commands.

    def count(self, cmd: Command, elapsed_ns: int, calls: int = 1) -> None:
        """Count calls and their total duration for INFO."""
        self.spent_ns += elapsed_ns
        cmd.calls += calls
        cmd.note_durations(elapsed_ns, calls, self._conditions.tracks_latency)
        self._server.statistics.commands += calls

    def refuse(self, cmd: Command, refusal: CommandError) -> bytes:
        """Count a refused call, and return the encoded error."""
        cmd.failed_calls += 1
        self._server.statistics.count_error(refusal.message)
        return error(reworded(refusal.message, self._server.settings))

    def stop_if_writing(self, session: Session, cmd: Command, argv: list[bytes]) -> None:
        """End the node if the exception that is being handled has interrupted a write.

        A replica exits even if its master's command has changed nothing yet, because the master has applied it.
        """
        server = self._server
        may_write = cmd.is_may_replicate or cmd.is_exec or cmd.flags & Flag.ADMIN != 0
        is_replicated = session.is_master_link and server.replication.state.is_replica
        if is_replicated or (may_write and self._keyspace.has_begun_write):
            server.exceptions.fail_stop(cmd.name, session.redacted is not None, session, argv)

    def _note_sizes(self, session: Session, cmd: Command, argv: list[bytes], reply: bytes | None, first: int) -> None:
        """Record a large request or reply in COMMANDLOG."""
        server = self._server
        reply_bytes = _reply_bytes(session, reply, first)
        size = request_bytes(argv)
        if max(size, reply_bytes) < self._conditions.large_bytes or cmd.flags & Flag.SKIP_SLOWLOG:
            return
        shown = session.redacted or argv
        if size >= server.settings.commandlog_request_larger_than >= 0 and not session.is_script:
            server.large_requests.add(session, shown, size)
        if reply_bytes >= server.settings.commandlog_reply_larger_than >= 0:
            server.large_replies.add(session, shown, reply_bytes)

    def _note_slow(self, session: Session, cmd: Command, shown: list[bytes], elapsed_us: int) -> None:
        """Record a command that took long enough for LATENCY, the slow log, or both."""
        server = self._server
        server.latency.note(b"fast-command" if cmd.flags & Flag.FAST else b"command", elapsed_us)
        if session.blocked is not None and server.settings.compat_mode.counts_after_wait:
            return
        threshold_us = server.settings.slowlog_log_slower_than
        if elapsed_us >= threshold_us >= 0 and not cmd.flags & Flag.SKIP_SLOWLOG and not cmd.is_exec:
            server.slow_log.add(session, shown, elapsed_us)
