"""The clocks of the servers. Each set gives its servers the test's time, plus its own ``advance``.

A server receives its time before it loads data, and catches up on a missed change at the next opportunity. Sentinels
stay on real time. Each update uses its own connection, so any thread may send one.
"""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable
from typing import Final, NamedTuple

from hashslot.errors import ReplyError, Unsupported
from hashslot.server import Server

_VARIABLE: Final = "HASHSLOT_TEST_TIME"
_REFUSALS: Final = ("ERR unknown", "ERR Unknown", "ERR DEBUG command not allowed")


class Setting(NamedTuple):
    """The state of a clock, as arguments of DEBUG FAULT TIME."""

    mode: str
    number: int
    """After RUNS, the lead over the system's clock in ms. After STOPS, the Unix time in µs."""

    @property
    def runs(self) -> bool:
        """False if the clock is stopped."""
        return self.mode == "RUNS"

    def later(self, by_ms: int) -> Setting:
        """Return the setting of a clock that is ahead of this one."""
        return Setting(self.mode, self.number + by_ms * (1 if self.runs else 1000))


REAL: Final = Setting("RUNS", 0)


class _Followers:
    """The sets of this process that are in use, and the source of their time."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.sets: weakref.WeakSet[ServerClocks] = weakref.WeakSet()
        self.sources: list[Callable[[], Setting]] = []
        """The function of each open ``Clock`` that reads the test's time. The oldest one counts."""

    def setting(self) -> Setting:
        """Return the time that the servers follow."""
        return self.sources[0]() if self.sources else REAL

    def update(self) -> None:
        """Send the current setting to every set, even if one of them rejects it."""
        with self.lock:
            setting, failure = self.setting(), None
            for clocks in list(self.sets):
                try:
                    clocks.update(setting)
                except (ReplyError, Unsupported) as refusal:
                    failure = refusal
            if failure is not None:
                raise failure

    def forget(self) -> None:
        """Leave the sets to the parent of this forked process."""
        self.lock, self.sets = threading.RLock(), weakref.WeakSet()


FOLLOWERS: Final = _Followers()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=FOLLOWERS.forget)


class ServerClocks:
    """The clocks of one set."""

    def __init__(self, nodes: Callable[[], list[Server]], require_hashslot: Callable[[str], None]) -> None:
        self._nodes = nodes
        self._require_hashslot = require_hashslot
        self.ahead_ms = 0
        """The sum of the set's calls of ``advance``."""
        self._given: dict[Server, Setting | None] = {}
        """The setting of each server that was started. None: unknown."""

    def join(self) -> None:
        """Follow the test's clock, without the lead from ``advance``."""
        with FOLLOWERS.lock:
            self.ahead_ms = 0
            FOLLOWERS.sets.add(self)

    def leave(self) -> None:
        """Ignore the test's clock until :meth:`join`."""
        with FOLLOWERS.lock:
            FOLLOWERS.sets.discard(self)

    def environment(self, node: Server) -> dict[str, str] | None:
        """Return the environment for the start of a server, or None for the usual one."""
        with FOLLOWERS.lock:
            FOLLOWERS.sets.add(self)
            wanted = self._wanted(FOLLOWERS.setting()) if node in self._nodes() else REAL
            self._given[node] = REAL if wanted == REAL else None  # A server without DEBUG ignores the variable.
        return None if wanted == REAL else {**os.environ, _VARIABLE: f"{wanted.mode} {wanted.number}"}

    def update(self, setting: Setting | None = None) -> bool:
        """Give the time to the reachable servers that lack it. Return False if one of them has not taken it."""
        with FOLLOWERS.lock:
            wanted = self._wanted(setting or FOLLOWERS.setting())
            behind = [node for node in self._nodes() if node.is_reachable and self._given.get(node, REAL) != wanted]
            return all([self._give(node, wanted) for node in behind])  # noqa: C419 - must not short-circuit

    def _wanted(self, setting: Setting) -> Setting:
        wanted = setting.later(self.ahead_ms)
        if wanted != REAL:
            self._require_hashslot("setting the clock")
        return wanted

    def _give(self, node: Server, wanted: Setting) -> bool:
        before, self._given[node] = self._given.get(node, REAL), None
        try:
            if not node.call_on_new_connection("DEBUG", "FAULT", "TIME", *wanted):
                return False
        except OSError:  # The server is starting, or has ended.
            return False
        except ReplyError as refusal:
            if refusal.text.startswith("BUSY"):
                return False
            if not refusal.text.startswith(_REFUSALS):
                raise
            self._given[node] = before or REAL
            raise Unsupported(f"setting the clock needs DEBUG FAULT TIME; {node!r} answers: {refusal.text}") from None
        self._given[node] = wanted
        return True
