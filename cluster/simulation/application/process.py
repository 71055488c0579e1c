"""A process of an application, and its machine."""

from __future__ import annotations

import itertools
import signal
import threading
import weakref
from collections import deque
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Any, Final

from cluster.base.machine.process import Handler
from cluster.simulation.application import seccomp
from cluster.simulation.application.refusals import CannotSimulate
from cluster.simulation.application.scheduling import ApplicationThread, SpawnedThread, call_unpatched, caller
from cluster.simulation.system.host import Host
from cluster.simulation.system.process import SimulatedProcess
from cluster.simulation.system.threads import Killed

if TYPE_CHECKING:
    import asyncio

    from cluster.simulation.application.run import Run
    from cluster.simulation.system.descriptors import Descriptor
    from cluster.simulation.system.network import Network

FIRST_PID: Final = 5_000_000
"""No real process has such a number, so a library that gets one cannot reach a real process."""
_IGNORED: Final = (signal.SIGCHLD, signal.SIGPIPE, signal.SIGURG, signal.SIGWINCH)


class ApplicationHost(Host):
    """A machine whose process runs Python code of the user."""

    process: ApplicationProcess

    def __init__(self, run: Run, network: Network, name: str, number: int) -> None:
        self._run = run
        self.on_uncaught: Callable[[BaseException, str], None] | None = None
        """Called with each exception that ends a further thread, task or callback, and with the name of that part.
        Without this function, Python prints the exception."""
        self.on_thread_return: Callable[[str], None] = lambda _name: None
        """Called with the name of each further thread that ends without an exception."""
        super().__init__(network, name, f"10.7.{number // 250}.{number % 250 + 1}")

    def new_process(self) -> ApplicationProcess:
        return ApplicationProcess(self, self._run)


class ApplicationProcess(SimulatedProcess):
    """One process. Its end stops its threads where they are; they unwind at the end of the run."""

    def __init__(self, host: ApplicationHost, run: Run) -> None:
        super().__init__(host)
        self.run, self._machine = run, host
        self._pid = FIRST_PID + len(run.processes)
        self.main: ApplicationThread
        self.rng = Random(host.rng.getrandbits(64))
        """The source of the order of threads."""
        self.entropy = Random(host.rng.getrandbits(64))
        """The source of ``os.urandom``."""
        self.module_entropy: dict[object, Random] = {}
        """Its source during the import of each module."""
        self.random_seed = host.rng.getrandbits(64)
        self.numbers = itertools.count(1)
        """The hashes of tasks, threads and the like."""
        self.numbered_names: dict[object, int] = {}
        """The numbers that replace names with memory addresses."""
        self.loops: list[asyncio.AbstractEventLoop] = []
        """The event loops that are open, or have tasks."""
        self.tasks: weakref.WeakValueDictionary[int, asyncio.Task[Any]] = weakref.WeakValueDictionary()
        """The tasks that exist, also those that have ended, by their numbers."""
        self.handlers: dict[int, Handler] = {signal.SIGINT: signal.default_int_handler}
        self.signals: deque[int] = deque()
        """The signals whose handlers the main thread has yet to call."""
        self.wakeup: tuple[int, Descriptor | None] = (-1, None)
        """The number and the object of ``signal.set_wakeup_fd``."""
        self.alarm_ms = 0
        """The time of the world at which SIGALRM comes; 0: never."""
        self.exit_functions: list[tuple[Callable[..., object], tuple[object, ...], dict[str, object]]] = []

    def start(self, program: Callable[[], int]) -> None:
        """Run ``program`` as soon as the scheduler comes to it."""
        self.run.processes.append(self)
        outer = threading.Thread(name="MainThread", daemon=False)
        self.main = call_unpatched(SpawnedThread, self, outer, lambda: self.end(program()))

    def check_alive(self) -> None:
        if not self.is_alive:
            if (thread := caller()) is not None and thread.process is self:
                thread.die()
            raise Killed

    def report_uncaught(self, failure: BaseException, part: str) -> bool:
        """Report the exception that has ended a further thread, task or callback. Return whether a listener has it."""
        self.check_seccomp_error(failure)
        if (listener := self._machine.on_uncaught) is not None:
            listener(failure, part)
        return listener is not None

    def report_return(self, outer: threading.Thread) -> None:
        """Report a further thread that has ended without an exception."""
        if self.is_alive and outer is not self.main.outer:
            self._machine.on_thread_return(outer.name)

    def check_seccomp_error(self, failure: BaseException) -> None:
        """End the run if an exception shows that code in C has tried to reach the real network."""
        if seccomp.has_caused(failure):
            action = "uses a real socket through a library in C or Rust"
            refusal = CannotSimulate(
                f"{self.host} {action}, which cannot be simulated. The kernel has refused the call"
            )
            refusal.__cause__ = failure
            self.run.fail(refusal)

    def send_signal(self, number: int) -> None:
        if not self.is_alive:
            return
        handler = self.handlers.get(number, signal.SIG_IGN if number in _IGNORED else signal.SIG_DFL)
        if number in (signal.SIGSTOP, signal.SIGCONT):
            super().send_signal(number)
        elif callable(handler):
            self.signals.append(number)
            if (wakeup := self.wakeup[1]) is not None and wakeup.users:
                wakeup.write(bytes([number]))
            self.main.wake()
        elif handler != signal.SIG_IGN:
            self.end(-number)

    def call_handlers(self) -> None:
        """Call the handlers of the signals that have come. Only the main thread may do that."""
        while self.signals:
            if callable(handler := self.handlers.get(number := self.signals.popleft())):
                handler(number, None)
