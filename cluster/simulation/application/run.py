"""The state that all processes of an application share during one run."""

from __future__ import annotations

import random
import sys
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias

from cluster.simulation.application.services import Services

if TYPE_CHECKING:
    from cluster.simulation.application.clients import Shared
    from cluster.simulation.application.isolation import Isolation
    from cluster.simulation.application.locks import Hold
    from cluster.simulation.application.process import ApplicationProcess
    from cluster.simulation.application.scheduling import SpawnedThread
    from cluster.simulation.system.descriptors import Descriptor
    from cluster.simulation.system.scheduler import Scheduler

LocalPorts: TypeAlias = Mapping[int, Callable[[], tuple[str, int]]]
"""For each port of localhost, a function that returns the address to which a new connection goes."""


class Run:
    def __init__(
        self, scheduler: Scheduler, local_ports: LocalPorts, is_server_name: Callable[[str, int], bool]
    ) -> None:
        self.scheduler = scheduler
        self.local_ports = local_ports
        self.is_server_name = is_server_name
        """Tells whether a host outside the world stands for localhost at this port, which is 0 if unknown."""
        self.services = Services()
        self.isolation: Isolation | None = None
        self.processes: list[ApplicationProcess] = []
        """All processes that have started. The first one is the test's."""
        self.threads: dict[int, SpawnedThread] = {}
        """The threads that have not ended, also those of killed processes, by the id of their ``threading.Thread``."""
        self.holds: dict[object, dict[ApplicationProcess | None, Hold]] = {}
        """The holders of each lock that is held."""
        self.empty_queues: dict[object, Descriptor] = {}
        """For each ``SimpleQueue`` on which threads have waited since the last item, the object that wakes them."""
        self.clients: dict[int, Shared] | None = {}
        """The clients and pools that processes have used, by their ids. None after the run."""
        self.failure: BaseException | None = None
        """The first refusal, or the first failure of the world that has passed through the test's code."""
        self.is_ending = False
        """True while the threads of all processes unwind."""
        self.has_threaded_debugger = "pydevd" in sys.modules
        self._random_owner: ApplicationProcess | None = None
        self._random_states: dict[ApplicationProcess | None, Any] = {}

    def fail(self, failure: BaseException) -> None:
        """End the run as soon as the running thread waits."""
        self.failure = self.failure or failure
        self.scheduler.fail(failure)

    def every(self, period_ms: int, action: Callable[[], object]) -> None:
        """Call ``action`` after each period, until the run ends."""

        def repeat() -> None:
            if not self.is_ending:
                action()
                self.scheduler.after(period_ms, repeat)

        self.scheduler.after(period_ms, repeat)

    def switch_to(self, process: ApplicationProcess | None) -> None:
        """Put the random state and the module state of a process in place. None stands for the real process."""
        if process is not self._random_owner:
            self._random_states[self._random_owner], self._random_owner = random.getstate(), process
            if process is None or process in self._random_states:
                random.setstate(self._random_states[process])
            else:
                random.seed(process.random_seed)
            if self.isolation is not None:
                self.isolation.switch_to(process)
