"""An application instance: a simulated machine whose process runs the user's function."""

from __future__ import annotations

import asyncio
import bdb
import inspect
from collections.abc import Callable
from typing import Any

from cluster.simulation.application import code_locations
from cluster.simulation.application.clients import executors_of
from cluster.simulation.application.loops import report_failed_tasks
from cluster.simulation.application.process import ApplicationHost
from cluster.simulation.application.run import Run
from cluster.simulation.application.scheduling import SpawnedThread, run_reporting
from cluster.simulation.application.threads import join_others
from cluster.simulation.system.network import Network


class AppInstance(ApplicationHost):
    """A machine with the application. After ``main``, its process waits for its other threads, as Python does."""

    def __init__(self, run: Run, network: Network, name: str, number: int, main: Callable[[], object]) -> None:
        super().__init__(run, network, name, number)
        self._main = main
        self.on_yield: Callable[[object], None] = lambda _value: None
        """Called in the instance's thread with each value that ``main`` yields."""
        self.on_return: Callable[[object], None] = lambda _value: None
        """Called in the instance's thread with the value that ``main`` returns, unless that is None."""
        self.on_finish: Callable[[], None] = lambda: None
        """Called when ``main`` has returned or raised."""
        self.has_finished = False
        """True if ``main`` has returned or raised since the last start. A kill does not count."""
        self.failure: BaseException | None = None
        """The exception of ``main`` since the last start. ``sys.exit(0)`` is none."""

    def start(self) -> None:
        """Run ``main`` from its beginning, within the next ``thread_ms`` of virtual time."""
        self.has_finished, self.failure = False, None
        self.run(self._program)

    def where(self) -> str:
        """Return the lines at which the threads and tasks wait. Nothing if the process does not run."""
        if not self.is_running:
            return ""
        threads = [thread for thread in self.process.threads if isinstance(thread, SpawnedThread)]
        tasks = [task for loop in self.process.loops for task in sorted(asyncio.all_tasks(loop), key=hash)]
        found = [(f"thread {thread.outer.name}", code_locations.of_thread(thread.ident)) for thread in threads]
        found += [(f"task {task.get_name()}", code_locations.of_coroutine(task.get_coro())) for task in tasks]
        return "\n".join(f"{self}, {name}:\n{lines}" for name, lines in found)

    def _program(self) -> int:
        process = self.process
        failure: BaseException | None = None
        try:
            process.check_alive()
            self._run_main()
        except SystemExit as end:
            failure = end if end.code else None
        except bdb.BdbQuit as end:
            process.run.fail(end)
        except BaseException as error:
            failure = error
        process.check_alive()
        if failure is not None:
            process.check_seccomp_error(failure)
        self.has_finished, self.failure = True, failure
        self.on_finish()
        run_reporting(process.main.outer, self._clean_up, process)
        return int(failure is not None)

    def _run_main(self) -> None:
        result = self._main()
        if inspect.isasyncgen(result) or inspect.isawaitable(result):
            asyncio.run(self._run_async(result))
            return
        if inspect.isgenerator(result):
            try:
                while True:
                    self._report(self.on_yield, next(result))
            except StopIteration as end:
                result = end.value
        if result is not None:
            self._report(self.on_return, result)

    async def _run_async(self, main: Any) -> None:
        if inspect.isasyncgen(main):
            async for value in main:
                self._report(self.on_yield, value)
        elif (result := await main) is not None:
            self._report(self.on_return, result)

    def _report(self, listener: Callable[[object], None], value: object) -> None:
        if not self._run.is_ending and self.is_running:
            listener(value)

    def _clean_up(self) -> None:
        process = self.process
        for executor in executors_of(process):
            executor.shutdown(wait=False)
        join_others(process.main)
        while process.exit_functions:
            call, args, options = process.exit_functions.pop()
            call(*args, **options)
        report_failed_tasks(process)
