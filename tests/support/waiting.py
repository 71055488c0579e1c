"""Waiting for a condition instead of sleeping for a fixed time.

All waits in the tests use `eventually`. It polls and returns as soon as the condition is true. After the timeout it
fails, and shows the last value or error. Units: seconds, monotonic.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, TypeVar

T = TypeVar("T")

PATIENCE: Final = 60.0
"""The default timeout. It is long, because a machine with a dozen servers may be slow, and no test checks its speed."""


class Timeout(AssertionError):
    """The error for a condition that does not become true in time."""


def eventually(
    predicate: Callable[[], T],
    timeout: float = PATIENCE,
    *,
    interval: float = 0.02,
    message: str | Callable[[], str] = "",
    ignore: tuple[type[Exception], ...] = (OSError, AssertionError),
) -> T:
    """Poll `predicate` until it returns a true value, and return that. Raises `Timeout` after `timeout` seconds.

    The exceptions in `ignore` count as "not yet". For example, a starting node refuses connections, and the predicate
    may contain assertions. So does the reply LOADING, which a replica gives during every full synchronisation.
    The last exception is chained to the Timeout.
    """
    deadline = time.monotonic() + timeout
    last_error: Exception | None = None
    last_value: T | None = None
    while True:
        try:
            last_value = predicate()
            last_error = None
            if last_value:
                return last_value
        except ignore as error:
            last_error = error
        except Exception as error:
            if not str(error).startswith("LOADING "):
                raise
            last_error = error
        if time.monotonic() >= deadline:
            text = message() if callable(message) else message
            seen = f"last error: {last_error!r}" if last_error else f"last value: {last_value!r}"
            raise Timeout(
                f"not within {timeout} s: {text or getattr(predicate, '__qualname__', predicate)} ({seen})"
            ) from (last_error)
        time.sleep(interval)
