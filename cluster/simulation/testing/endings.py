"""Notes the workers, threads and tasks that end without failing the test. A later failure often follows from that."""

from __future__ import annotations

import functools
import traceback
from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.simulation.application.call_sites import CallSite, site_of
from cluster.simulation.application.instance import AppInstance
from cluster.simulation.recording.events import Event, TraceKind
from cluster.simulation.recording.texts import printable, shortened
from cluster.simulation.system.scheduler import EPOCH_MS
from cluster.simulation.world import World

_POOL_THREADS: Final = ("ThreadPoolExecutor-", "asyncio_")
_MESSAGE_LENGTH_MAX: Final = 160


class Ending(NamedTuple):
    """The end of one part of the application."""

    at_ms: int
    sentence: str
    is_routine: bool
    """True for a thread that has simply returned. A report with little room drops these first."""


class Endings:
    """The endings of one run. Only a recorded run collects them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.all: list[Ending] = []
        self.returned_workers: dict[str, int] = {}
        """The time at which each worker's function has returned. Every run collects these."""

    def watch(self, instance: AppInstance, main: Callable[..., object], *, is_worker: bool) -> None:
        """Name the lane of an instance after its function, and listen for its endings."""
        while isinstance(main, functools.partial):
            main = main.func
        if (recording := self._world.recording) is not None:
            recording.functions[instance.name] = getattr(main, "__name__", type(main).__name__)

        def main_ends() -> None:
            if is_worker and instance.failure is None:
                self.returned_workers[instance.name] = self._world.now_ms - EPOCH_MS
            if is_worker or instance.failure is not None:
                self.note(instance, "worker" if is_worker else "instance", instance.failure)

        def thread_returns(name: str) -> None:
            if (is_worker or not instance.has_finished) and not name.startswith(_POOL_THREADS):
                self.note(instance, f"thread {name} of", None, is_routine=True)

        instance.on_finish, instance.on_thread_return = main_ends, thread_returns

    def note(
        self, instance: AppInstance, part: str, failure: BaseException | None, *, is_routine: bool = False
    ) -> None:
        """Note that a part of an instance has returned or raised."""
        if (recording := self._world.recording) is None:
            return
        cause = "without an exception"
        if failure is not None:
            message = recording.passwords.hide(traceback.format_exception_only(failure)[0].strip())
            cause = f"with {shortened(printable(message), _MESSAGE_LENGTH_MAX)}"
            if (site := raising_site(failure)) is not None:
                cause += f" ({str(site).partition(': ')[0]})"
        sentence = f"The {part} {instance} ({recording.function_of(instance.name)}) ended {cause}"
        self.all.append(Ending(recording.now_ms, sentence, is_routine))
        recording.events.append(Event(TraceKind.ENDING, recording.now_ms, instance.name, sentence))


def raising_site(failure: BaseException) -> CallSite | None:
    """Return the innermost line of the user's code in a traceback, or else of a framework."""
    sites = [site for frame, line in traceback.walk_tb(failure.__traceback__) if (site := site_of(frame, line))]
    return min(reversed(sites), key=lambda site: site.is_installed, default=None)
