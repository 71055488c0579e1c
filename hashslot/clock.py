"""One clock for a test and all its servers."""

from __future__ import annotations

import contextlib
import datetime
import functools
import inspect
from collections.abc import Callable
from importlib import import_module
from typing import Any, Final, Self

from hashslot import freezers, real_time
from hashslot.errors import ReplyError, Unsupported
from hashslot.server_clocks import FOLLOWERS, REAL, Setting

Moment = datetime.datetime | datetime.date | str | float
"""A date, its text in ISO 8601, or a Unix time in seconds. A time without a zone is UTC."""
_SENDERS: Final = (
    ("hashslot.server", "Server", "call"),
    ("redis.connection", "Connection", "send_packed_command"),
    ("redis.asyncio.connection", "Connection", "send_packed_command"),
    ("valkey.connection", "Connection", "send_packed_command"),
    ("valkey.asyncio.connection", "Connection", "send_packed_command"),
    ("redis.client", "PubSub", "parse_response"),
    ("redis.asyncio.client", "PubSub", "parse_response"),
    ("valkey.client", "PubSub", "parse_response"),
    ("valkey.asyncio.client", "PubSub", "parse_response"),
)
"""The methods that send requests, or wait for a message such as the event ``expired``: module, class and name."""


class Clock:
    """Controls the time in the test's process, and on all servers that this process has started, except Sentinels.

    A Clock is open inside a ``with`` block, or between the calls of ``open`` and ``close``. While it is open,
    the servers follow the test's time. The test changes that time with the methods here, or with freezegun,
    time-machine or a mock of ``time.time``. You may open a Clock while another one is open.
    """

    def __init__(self) -> None:
        self._freezer = freezers.Freezer()
        self._known = REAL
        self._patches: list[tuple[type, str, Any, Any]] = []
        """The class, the name, the original and the replacement of each method that sends requests."""

    def __enter__(self) -> Self:
        return self.open()

    def __exit__(self, *_: object) -> None:
        self.close()

    def open(self) -> Self:
        """Send the test's time to the servers now, and again before each request of redis-py or valkey-py."""
        with FOLLOWERS.lock:
            if self._read in FOLLOWERS.sources:
                raise RuntimeError("this Clock is already open")
            FOLLOWERS.sources.append(self._read)
        try:
            self._watch_requests()
            self.sync()
        except BaseException:
            self.close()
            raise
        return self

    def close(self) -> None:
        """Undo this object's changes to the test's time. If no other Clock is open, give the servers the real time."""
        with FOLLOWERS.lock:
            if self._read not in FOLLOWERS.sources:
                return
            FOLLOWERS.sources.remove(self._read)
            self._freezer.release()
            while self._patches:
                owner, name, original, replacement = self._patches.pop()
                if vars(owner).get(name) is replacement:  # Otherwise another patch wraps ours.
                    setattr(owner, name, original)
            with contextlib.suppress(ReplyError, Unsupported):  # A reset restarts a server that keeps its time.
                FOLLOWERS.update()

    def set(self, moment: Moment, *, running: bool = False) -> None:
        """Set all clocks to a time in the past or future. They stay frozen there, unless ``running`` is true."""
        unix_us = _unix_us(moment)
        self._change(lambda _now_us, _runs: (unix_us, running))

    def shift(self, by: float | datetime.timedelta) -> None:
        """Move all clocks forwards or backwards. Stopped clocks stay stopped."""
        by_us = round((by.total_seconds() if isinstance(by, datetime.timedelta) else by) * 1_000_000)
        self._change(lambda now_us, runs: (now_us + by_us, runs))

    def stop(self) -> None:
        """Stop all clocks at their present time."""
        self._change(lambda now_us, _runs: (now_us, False))

    def resume(self) -> None:
        """Restart all clocks from their current time."""
        self._change(lambda now_us, _runs: (now_us, True))

    def sync(self) -> None:
        """Send the test's time to the servers now.

        This happens by itself before each request of redis-py or valkey-py. Call it after changing the time if you use
        another client library, or send requests from another process.
        """
        self._require_open()
        FOLLOWERS.update()

    def _change(self, plan: Callable[[int, bool], tuple[int, bool]]) -> None:
        """Set all clocks. ``plan`` maps the Unix time in µs, and whether the clock runs, to their new values."""
        with FOLLOWERS.lock:
            self._require_open()
            self._freezer.require_control()
            now = self._read()
            unix_us, runs = plan(real_time.unix_us() + now.number * 1000 if now.runs else now.number, now.runs)
            if not 0 <= unix_us < _unix_us("9999-01-01"):
                raise ValueError("the clocks show times from 1970 to 9998")
            self._freezer.move_to(unix_us, runs=runs)
            FOLLOWERS.update()

    def _read(self) -> Setting:
        self._known = freezers.read(self._known)
        return self._known

    def _require_open(self) -> None:
        if self._read not in FOLLOWERS.sources:
            raise RuntimeError("this Clock is not open: use it in a with statement")

    def _watch_requests(self) -> None:
        for owner, name in _senders():
            original = vars(owner)[name]
            replacement = _after_update(original)
            setattr(owner, name, replacement)
            self._patches.append((owner, name, original, replacement))


@functools.cache
def _senders() -> list[tuple[type, str]]:
    """Return the methods that send requests in the installed libraries, each with the class that defines it."""
    found = []
    for module, kind, name in _SENDERS:
        with contextlib.suppress(ImportError):
            bases = getattr(import_module(module), kind).__mro__
            found.append((next(base for base in bases if name in vars(base)), name))
    return found


def _after_update(send: Callable[..., Any]) -> Callable[..., Any]:
    """Return a method that first hands the test's time to the servers."""

    def method(*arguments: Any, **options: Any) -> Any:
        FOLLOWERS.update()
        return send(*arguments, **options)

    async def coroutine(*arguments: Any, **options: Any) -> Any:
        return await method(*arguments, **options)

    return functools.wraps(send)(coroutine if inspect.iscoroutinefunction(send) else method)


def _unix_us(moment: Moment) -> int:
    if isinstance(moment, int | float):
        return round(moment * 1_000_000)
    return freezers.unix_us_of(
        datetime.datetime.fromisoformat(moment if isinstance(moment, str) else moment.isoformat())
    )
