"""Ctrl-C that takes effect between two steps, and other signals that act like Ctrl-C.

After the first Ctrl-C, long work stops at the end of its present step. The second Ctrl-C stops it at once.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator
from types import FrameType

from cluster.admin.console import Console


class StopAtNextStep:
    """A context manager in which ``is_requested`` becomes True when the user presses Ctrl-C."""

    def __init__(self, console: Console, step: str = "slot") -> None:
        self._console = console
        self._notice = f"Stopping after this {step}"
        self.is_requested = False
        self._undo = contextlib.ExitStack()

    def __enter__(self) -> StopAtNextStep:
        with contextlib.suppress(ValueError):  # Not the main thread. The program that runs the CLI handles signals.
            self._undo.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, self._on_signal))
        return self

    def __exit__(self, *_exception: object) -> None:
        self._undo.close()

    @contextlib.contextmanager
    def announcing(self, notice: str) -> Iterator[None]:
        """Answer the first Ctrl-C with another text within the block."""
        usual, self._notice = self._notice, notice
        try:
            yield
        finally:
            self._notice = usual

    def _on_signal(self, _number: int, _frame: FrameType | None) -> None:
        if self.is_requested:
            raise KeyboardInterrupt
        self.is_requested = True
        self._console.complain(f"\n*** {self._notice}. Press Ctrl-C again to stop at once.")


@contextlib.contextmanager
def interrupted_by_signals() -> Iterator[None]:
    """Raise KeyboardInterrupt at SIGTERM and SIGHUP. An ignored signal, as under nohup, stays ignored."""
    with contextlib.ExitStack() as stack:
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is not signal.SIG_IGN:
                with contextlib.suppress(ValueError):  # Not the main thread.
                    stack.callback(signal.signal, number, signal.signal(number, signal.default_int_handler))
        yield
