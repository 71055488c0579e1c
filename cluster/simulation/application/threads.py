"""The module ``threading`` for an application: a thread starts in the process of its starter. See scheduling.py."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.scheduling import ApplicationThread, SpawnedThread, call_unpatched, run_reporting
from cluster.simulation.system.threads import RealThread


def _start(thread: ApplicationThread, real: Callable[[threading.Thread], None], outer: threading.Thread) -> None:
    if isinstance(outer, RealThread) or outer.ident is not None:
        call_unpatched(real, outer)
        return
    thread.handle_signals()
    work, process = outer.run, thread.process
    call_unpatched(SpawnedThread, process, outer, lambda: run_reporting(outer, work, process))


def _join(
    thread: ApplicationThread, real: Callable[..., None], outer: threading.Thread, timeout: float | None = None
) -> None:
    other = thread.run.threads.get(id(outer))
    if other is None or other is thread:
        call_unpatched(real, outer, timeout)
    else:
        thread.wait(lambda: other.has_ended, timeout, [other.end])


def _is_alive(thread: ApplicationThread, real: Callable[[threading.Thread], bool], outer: threading.Thread) -> bool:
    thread.count_call()
    other = thread.run.threads.get(id(outer))
    return call_unpatched(real, outer) if other is None else other.process.is_alive


def _is_set(thread: ApplicationThread, real: Callable[[threading.Event], bool], event: threading.Event) -> bool:
    thread.count_call()
    return real(event)


def _all_of(thread: ApplicationThread) -> list[threading.Thread]:
    return [other.outer for other in thread.process.threads if isinstance(other, ApplicationThread)]


def join_others(thread: ApplicationThread) -> None:
    """Wait for all other threads of the process that are no daemons, as Python does at its exit."""
    while others := [outer for outer in _all_of(thread) if not outer.daemon and outer is not thread.outer]:
        threading.Thread.join(others[0])


PATCHES: Final[Patches] = {
    "threading:Thread.start": around(_start),
    "threading:Thread.join": around(_join),
    "threading:Thread.is_alive": around(_is_alive),
    "threading:Event.is_set": around(_is_set),
    "threading:main_thread": instead(lambda thread: thread.process.main.outer),
    "threading:enumerate": instead(_all_of),
    "threading:active_count": instead(lambda thread: len(thread.process.threads)),
}
