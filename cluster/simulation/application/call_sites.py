"""Finds the source lines of the application that are responsible for the running code, such as a request."""

from __future__ import annotations

import asyncio
import itertools
import linecache
import os
import sys
import traceback
from types import FrameType
from typing import Final, NamedTuple

from cluster.simulation.application.packages import dependency_at

_CLIENTS: Final = frozenset({"redis", "valkey", "coredis", "rediscluster", "aioredis"})
_NOT_THE_APPLICATION: Final = sys.stdlib_module_names | _CLIENTS | {"cluster", "hashslot"}
_STACK_BOTTOMS: Final = (
    "asyncio.events",
    "cluster.simulation.application.instance",
    "cluster.simulation.testing.stage",
)
"""The frames beyond these modules have started the loop, the instance or the test, and say nothing about a request."""
_SITES_MAX: Final = 3


class CallSite(NamedTuple):
    """A source line outside the standard library and the Redis client."""

    path: str
    line: int
    function: str

    @property
    def is_installed(self) -> bool:
        """True for a line of one of the project's dependencies."""
        return bool(dependency_at(self.path))

    def __str__(self) -> str:
        _, is_in_packages, path = self.path.rpartition(f"-packages{os.sep}")
        path = path if is_in_packages else os.path.relpath(path)
        code = linecache.getline(self.path, self.line).strip()
        return f"{path}:{self.line} in {self.function}" + f": {code}" * bool(code)


def site_of(frame: FrameType, line: int) -> CallSite | None:
    """Return a frame as a call site, unless it belongs to Python, a Redis client or the simulator."""
    if str(frame.f_globals.get("__name__")).partition(".")[0] in _NOT_THE_APPLICATION:
        return None
    return CallSite(frame.f_code.co_filename, line, frame.f_code.co_name)


def current_sites() -> tuple[CallSite, ...]:
    """Return the innermost lines of the user's code, followed by the line of a framework that calls the client.

    Async clients send from helper tasks, whose stacks lack the caller, so a task continues with the lines that made it.
    """
    stack = traceback.walk_stack(sys._getframe())
    inner = itertools.takewhile(lambda entry: entry[0].f_globals.get("__name__") not in _STACK_BOTTOMS, stack)
    sites = [site for frame, line in inner if (site := site_of(frame, line))]
    if (loop := asyncio._get_running_loop()) is not None and all(site.is_installed for site in sites):
        sites += getattr(asyncio.current_task(loop), "call_sites", ())
    own = [site for site in sites if not site.is_installed][:_SITES_MAX]
    return tuple(dict.fromkeys([*own, *sites[:1]] if own else sites[:_SITES_MAX]))
