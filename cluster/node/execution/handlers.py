"""Runs the handler of one command, and records the call: its duration and failure, the slow log, MONITOR.

Role        Commands of clients, transactions, scripts, the master and the AOF run in :meth:`Handlers.call`. The fast
            path (dispatch.py) calls handlers itself, because its requests share a look at the clock.
Invariants  An exception other than CommandError is a bug in this program: the log shows its traceback, and the
            caller gets INTERNAL_ERROR.
"""

from __future__ import annotations

import sys
import time
import traceback
from typing import TYPE_CHECKING, Final

from cluster.dialects.wording import reworded
from cluster.errors import CommandError
from cluster.keyspace.reclaim import RECLAIMER
from cluster.native.members import ABANDONED
from cluster.resp.encode import error
from cluster.sessions.registry import Command, Flag
from cluster.sessions.session import CLIENT_UNBLOCK_KINDS, Session

if TYPE_CHECKING:
    from cluster.node.server import Server

INTERNAL_ERROR: Final = error(b"ERR internal error, see the server's log")
"""The reply after a handler raised anything but CommandError. Callers recognize this object by its identity."""
_WAITING: Final = RECLAIMER.queue
_ABANDONED: Final = ABANDONED
"""Each write looks at both, which is faster than asking RECLAIMER."""
_FRAMING_BYTES_MAX: Final = 16
"""The most that RESP adds to one argument."""


class Handlers:
    """The handlers of one server's commands."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._clock_ns = time.perf_counter_ns

    def call(self, session: Session, row: Command, argv: list[bytes], *, is_counted: bool = True) -> bytes | None:
        """Run a command's handler and record the call: duration, failure, slow log, MONITOR.

        Errors are returned encoded, with ``session.has_failed`` set. ``is_counted`` is False for commands of the AOF,
        which the statistics leave out.
        """
        session.begin_command()
        server = self._server
        has_failed = True
        clock_ns = self._clock_ns
        began_ns = clock_ns()
        try:
            reply = row.handler(session, argv)  # type: ignore[misc]
            has_failed = False
        except CommandError as refusal:
            reply = self.refuse(row, refusal) if is_counted else error(refusal.message)
        except Exception:
            reply = self.report_bug(session, argv)
        if server.keyspace.unpacked:
            server.keyspace.pack()
        if row.is_write and (_WAITING or _ABANDONED):
            RECLAIMER.keep_pace(server.keyspace.table_bytes())
        session.has_failed = has_failed  # Set after the handler: EXEC runs other commands, which set it too.
        if not is_counted:
            return reply
        elapsed_ns = clock_ns() - began_ns
        blocked = session.blocked
        if blocked is None:
            session.commands_run += 1
        if blocked is not None and blocked.kind in CLIENT_UNBLOCK_KINDS and server.settings.dialect.counts_after_wait:
            blocked.uncounted = row, elapsed_ns
        else:
            self.count(row, elapsed_ns)
        if server.fast_path.large_bytes >= 0:
            self.note_sizes(session, row, argv, 0 if reply is None else len(reply))
        if server.fast_path.is_open and elapsed_ns < 1_000_000 and session.redacted is None:
            return reply  # No client is in MONITOR mode, and no threshold is below a millisecond: see dispatch.py.
        # The handler may have replaced secret arguments.
        shown, session.redacted = session.redacted or argv, None
        if elapsed_ns >= server.fast_path.slow_us * 1000:
            self.note_slow(session, row, shown, elapsed_ns // 1000)
        if server.monitors and not row.flags & (Flag.SKIP_MONITOR | Flag.ADMIN):
            server.monitors.feed(session, shown)  # After the handler: MONITOR shows EXEC after its commands.
        return reply

    def count(self, row: Command, elapsed_ns: int) -> None:
        """Count a call and its duration for INFO."""
        row.calls += 1
        row.note_durations(elapsed_ns, 1, self._server.fast_path.tracks_latency)
        self._server.statistics.commands += 1

    def refuse(self, row: Command, refusal: CommandError) -> bytes:
        """Count a refused call, and return the encoded error."""
        row.failed_calls += 1
        self._server.statistics.count_error(refusal.message)
        return error(reworded(refusal.message, self._server.settings))

    def report_bug(self, session: Session, argv: list[bytes]) -> bytes:
        """Log a handler's unexpected exception with its traceback, and return the error for the client.

        The exception's text is left out if the command has secret arguments, because it may quote them.
        """
        self._server.statistics.internal_errors += 1
        self._server.log.warning(f"Internal error while running {argv[0]!r} for client id={session.id}:")
        text = traceback.format_exc()
        if session.redacted is not None:
            kind, _, trace = sys.exc_info()
            text = "".join([*traceback.format_tb(trace), kind.__name__ if kind else ""])
        for line in text.splitlines():
            self._server.log.warning(line)
        return INTERNAL_ERROR

    def note_sizes(self, session: Session, row: Command, argv: list[bytes], reply_bytes: int) -> None:
        """Record a command in COMMANDLOG if its request or its reply is large."""
        server = self._server
        most_bytes = _FRAMING_BYTES_MAX
        for word in argv:
            most_bytes += len(word) + _FRAMING_BYTES_MAX
        if max(most_bytes, reply_bytes) < server.fast_path.large_bytes or row.flags & Flag.SKIP_SLOWLOG:
            return
        request_bytes = len(b"*%d\r\n" % len(argv)) + sum(
            [len(b"$%d\r\n" % len(word)) + len(word) + 2 for word in argv]
        )
        shown = session.redacted or argv
        if request_bytes >= server.settings.commandlog_request_larger_than >= 0 and not session.is_script:
            server.large_requests.add(session, shown, request_bytes)
        if reply_bytes >= server.settings.commandlog_reply_larger_than >= 0:
            server.large_replies.add(session, shown, reply_bytes)

    def note_slow(self, session: Session, row: Command, shown: list[bytes], elapsed_us: int) -> None:
        """Record a command that took long enough for LATENCY, the slow log, or both."""
        server = self._server
        server.latency.note(b"fast-command" if row.flags & Flag.FAST else b"command", elapsed_us)
        if session.blocked is not None and server.settings.dialect.counts_after_wait:
            return
        threshold_us = server.settings.slowlog_log_slower_than
        if elapsed_us >= threshold_us >= 0 and not row.flags & Flag.SKIP_SLOWLOG and row.name != b"exec":
            server.slow_log.add(session, shown, elapsed_us)
