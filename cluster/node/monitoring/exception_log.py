"""Logs unexpected exceptions, and ends the process after those that it cannot survive (base/unexpected_exceptions.py).

A periodic job may fail ten times a second. An exception of the same type from the same lines of code is therefore
logged again only after REPEAT_MS. INFO (``unexpected_error_replies``) counts every exception.
"""

from __future__ import annotations

import contextlib
import sys
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NoReturn

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.monitoring.failed_requests import describe_failed_work

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

REPEAT_MS: Final = 3_600_000
_CAUSES_MAX: Final = 1000
_OUT_OF_MEMORY: Final = "Out Of Memory: the system refuses further memory. Exiting without saving."
_HALF_WRITTEN: Final = "An unexpected error may have left a write incomplete. Exiting without saving."


class ExceptionLog:
    """The two ways to handle an unexpected exception. Call them in the ``except`` clause.

    ``command`` names the command that raised it. ``is_secret`` omits the exception's text, which may quote a password.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._log = server.log
        self.describe_position: Callable[[], str] | None = None
        """While commands of the append-only file run: returns the sentence that names their file and offset."""
        self._logged_ms: dict[object, int] = {}

    def report(self, command: bytes = b"", is_secret: bool = False) -> None:
        """Log the exception and continue, unless it shows that the node has run out of memory.

        The refusal of one large allocation, such as 500 MB for SETRANGE, does not show that.
        """
        if isinstance(sys.exception(), MemoryError) and not MACHINE.process.can_allocate():
            self.fail_stop(command, is_secret)
        self._server.statistics.internal_errors += 1
        kind, _exception, trace = sys.exc_info()
        cause = kind, command, tuple((frame.f_code, line) for frame, line in traceback.walk_tb(trace))
        now_ms = clock.monotonic_ms()
        logged_ms = self._logged_ms.get(cause)
        if logged_ms is not None and now_ms - logged_ms < REPEAT_MS:
            return
        if len(self._logged_ms) >= _CAUSES_MAX:
            self._logged_ms.clear()
        self._logged_ms[cause] = now_ms
        self._log_traceback(command, is_secret)

    def fail_stop(
        self,
        command: bytes = b"",
        is_secret: bool = False,
        session: Session | None = None,
        argv: list[bytes] | None = None,
        key: bytes | None = None,
    ) -> NoReturn:
        """Log the exception and exit at once with status 1, so that nothing more is saved, replicated or answered.

        The caller passes what it knows about the interrupted work: a session, and its request or a key.
        """
        try:
            MACHINE.process.release_reserve()
            self._log_traceback(command, is_secret)
            with contextlib.suppress(Exception):
                if self.describe_position is not None:
                    self._log.warning(self.describe_position())
                for line in describe_failed_work(self._server, session, argv or [], [] if key is None else [key]):
                    self._log.warning(line)
            self._log.warning(_OUT_OF_MEMORY if isinstance(sys.exception(), MemoryError) else _HALF_WRITTEN)
        finally:
            self._exit()

    def fail_stop_at(self, key: bytes) -> NoReturn:
        """Exit like :meth:`fail_stop` after a change of a key that no request has asked for, such as its expiry."""
        self.fail_stop(key=key)

    def exit_if_out_of_memory(self) -> None:
        """Exit like :meth:`fail_stop` if the system refuses memory. This needs no exception."""
        if not MACHINE.process.can_allocate():
            try:
                self._log.warning(_OUT_OF_MEMORY)
            finally:
                self._exit()

    def _exit(self) -> NoReturn:
        MACHINE.process.exit(1)

    def _log_traceback(self, command: bytes, is_secret: bool) -> None:
        if command:
            self._log.warning(f"Internal error while running '{command.decode()}':")
        kind, _exception, trace = sys.exc_info()
        text = "".join([*traceback.format_tb(trace), kind.__name__]) if is_secret and kind else traceback.format_exc()
        for line in text.splitlines():
            self._log.warning(line)
