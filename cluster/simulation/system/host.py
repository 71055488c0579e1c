"""A simulated machine with one process at a time: address, clocks, disk and power.

Units: milliseconds. Every machine has its own monotonic clock and its own wall clock.
"""

from __future__ import annotations

import itertools
import signal
from collections.abc import Callable
from random import Random
from typing import Final

from cluster.simulation.system.disk import Disk
from cluster.simulation.system.failing_calls import LATE_MS, Call, FailingCalls, Failure, Outcome
from cluster.simulation.system.network import LOCAL_PORTS, Endpoint, Network
from cluster.simulation.system.process import SimulatedProcess
from cluster.simulation.system.threads import NEVER_MS

UNIX_OFFSET_MS: Final = 1_700_000_000_000
CLOCK_STEP_MS: Final = 1_000_003
"""The difference between the monotonic clocks of two machines. A time of another machine means nothing."""


class Host:
    """A machine. ``stop`` and ``resume`` act on its process as SIGSTOP and SIGCONT, ``kill`` as SIGKILL."""

    def __init__(self, network: Network, name: str, ip: str) -> None:
        self.network = network
        self.scheduler = network.scheduler
        self.name = name
        self.ip = ip
        self.rng = Random(network.rng.getrandbits(64))
        self.clock_offset_ms = len(network.hosts) * CLOCK_STEP_MS
        self.unix_offset_ms = UNIX_OFFSET_MS - self.clock_offset_ms
        self._clock_gain = self._gains_since_ms = 0
        self.disk = Disk(self.unix_ns)
        self.failing_calls = FailingCalls(self.scheduler, self.rng)
        self.names: dict[str, str] = {}
        """The names that have another address on this machine than in the network, as in a second deployment."""
        self.child_ms = 20
        """The time for which a forked child runs."""
        self.thread_ms = 2
        """The longest time before a new thread runs."""
        self.pids, self.ports = itertools.count(100), itertools.cycle(LOCAL_PORTS)
        self.listeners: dict[int, Endpoint] = {}
        self.endpoints: dict[Endpoint, None] = {}
        """The open ends of the connections with other machines, oldest first."""
        self.is_powered = True
        """False after a power cut: the machine does not even refuse connections."""
        self.power_cuts = 0
        self.process = self.new_process()
        """The latest process, which may have ended."""
        self.process.end()
        self.incarnation = 0
        """The number of starts."""
        self.started_ms = self.ended_ms = self.resumed_ms = 0
        """The times of the last start, of the last end, and of the last end of a stop, in the world's time."""
        network.hosts[ip] = self

    def __repr__(self) -> str:
        return self.name

    # -- clocks -------------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        """The monotonic clock of this machine."""
        now_ms = self.scheduler.now_ms
        return now_ms + self.clock_offset_ms + (now_ms - self._gains_since_ms) * self._clock_gain // 1000

    def monotonic_ns(self) -> int:
        return self.now_ms * 1_000_000

    def monotonic_s(self) -> float:
        return self.now_ms / 1000

    def unix_ns(self) -> int:
        return (self.now_ms + self.unix_offset_ms) * 1_000_000

    def world_time_of(self, at_ms: int) -> int:
        """Return the global simulated time at which this machine's clock shows a later time."""
        if at_ms == NEVER_MS:
            return at_ms
        return self.scheduler.now_ms - (self.now_ms - at_ms) * 1000 // (1000 + self._clock_gain)

    def set_clock_gain(self, per_mille: int) -> None:
        """Let the clocks of this machine run faster than the world's time from now on."""
        self.clock_offset_ms = self.now_ms - self.scheduler.now_ms
        self._clock_gain, self._gains_since_ms = per_mille, self.scheduler.now_ms

    # -- the process --------------------------------------------------------------------------------------

    @property
    def is_running(self) -> bool:
        return self.process.is_alive

    @property
    def is_stopped(self) -> bool:
        return self.process.is_stopped

    @property
    def is_awake(self) -> bool:
        return self.process.is_alive and not self.process.is_stopped

    def new_process(self) -> SimulatedProcess:
        """Return a process that has no thread yet."""
        return SimulatedProcess(self)

    def run(self, program: Callable[[], int]) -> None:
        """Switch the machine on, and start a process. ``program`` returns its exit code."""
        assert not self.is_running
        self.is_powered, self.started_ms = True, self.scheduler.now_ms
        self.incarnation += 1
        self.process = self.new_process()
        self.process.on_wait, self.process.on_end = self.process_waits, self.process_ends
        self.process.start(program)

    def process_waits(self) -> None:
        """React to a process that has run, and waits again."""

    def process_ends(self) -> None:
        """React to the end of the process, whose memory is still as it was."""
        self.ended_ms = self.scheduler.now_ms

    def kill(self) -> None:
        """End the process at once. Its kernel closes the connections, and resets them if there is unread data."""
        self.process.end()

    def crash_later(self, calls: int, *, cuts_power: bool = False) -> None:
        """End the process after so many further writes, sends, syncs and renames."""
        self.process.calls_until_crash, self.process.on_crash = calls, self.cut_power if cuts_power else self.kill

    def fail_call(self, call: Call, outcome: Outcome, after: int = 0, *, late_ms: int = LATE_MS) -> Failure:
        """Give one call this outcome, after so many others of its kind.

        The result tells later whether the call has come. Raises ValueError for a pair such as a short sync.
        """
        failure = Failure(call, outcome, after, late_ms)
        self.failing_calls.plan(failure)
        return failure

    def cut_power(self) -> None:
        """Switch the machine off. Its connections are not closed, and what was not synced may be lost."""
        self.is_powered, self.power_cuts = False, self.power_cuts + 1
        for end in self.endpoints:
            end.vanish()
        self.kill()
        self.disk.lose_power(self.rng)

    def stop(self) -> None:
        """Stop the process. Its kernel goes on receiving."""
        if self.is_running:
            self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Continue the process, which then gets all that its kernel has received."""
        if self.is_stopped:
            self.resumed_ms = self.scheduler.now_ms
            self.process.send_signal(signal.SIGCONT)
