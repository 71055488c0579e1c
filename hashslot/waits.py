"""Makes a long wait say what it waits for, on standard error or to the function given to ``reporting_to``."""

from __future__ import annotations

import contextlib
import select
import sys
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Final

from hashslot import real_time
from hashslot.errors import ReplyError

EXPLAIN_AFTER_S: Final = 5.0
_REPEAT_AFTER_S: Final = 15.0
_SLICE_S: Final = 1.0


def _print(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


_reporter: ContextVar[Callable[[str], None]] = ContextVar("reporter", default=_print)


def report(text: str) -> None:
    """Show the explanation of a wait. The wait goes on if nobody reads it."""
    with contextlib.suppress(OSError, ValueError):
        _reporter.get()(text)


@contextlib.contextmanager
def reporting_to(reporter: Callable[[str], None]) -> Iterator[None]:
    """Send this thread's explanations to a function."""
    token = _reporter.set(reporter)
    try:
        yield
    finally:
        _reporter.reset(token)


class Wait:
    """One wait for ``what``. Only a long one calls ``cause``, which may therefore ask the servers."""

    def __init__(self, what: str, cause: Callable[[], str] = str, *, extra_s: float = 0) -> None:
        """``extra_s`` delays the explanation, for a wait whose other side usually gives a better one."""
        self._what, self._cause = what, cause
        self._since_s = real_time.monotonic()
        self._explain_at_s = self._since_s + EXPLAIN_AFTER_S + extra_s

    @property
    def elapsed_s(self) -> float:
        """The time since the wait began."""
        return real_time.monotonic() - self._since_s

    def sleep(self, seconds: float) -> None:
        """Pause between two checks."""
        self._explain_if_due()
        real_time.sleep(seconds)

    def until(self, is_done_within: Callable[[float], object], timeout_s: float = float("inf")) -> bool:
        """Repeat a call that blocks for the given seconds at most, until it returns true or the time is over."""
        while not is_done_within(_SLICE_S):
            if self.elapsed_s > timeout_s:
                return False
            self._explain_if_due()
        return True

    def until_readable(self, descriptor: int, timeout_s: float = float("inf")) -> bool:
        """Wait for data or the end of a stream. Return False if the time is over."""
        poller = select.poll()  # Unlike select(), it takes any descriptor number.
        poller.register(descriptor, select.POLLIN)
        return self.until(lambda seconds: poller.poll(seconds * 1000), timeout_s)

    def _explain_if_due(self) -> None:
        if real_time.monotonic() < self._explain_at_s:
            return
        self._explain_at_s = real_time.monotonic() + _REPEAT_AFTER_S
        try:
            cause = self._cause()
        except (OSError, ReplyError, LookupError) as failure:
            cause = str(failure)
        report(f"Still waiting after {self.elapsed_s:.0f} s for {self._what}{f': {cause}' if cause else ''}")
