"""A simulated process with descriptors, threads, signals and forked children. It can crash at any system call.

A forked child does all its work immediately, so that it sees the memory as of the fork. Its visible effects (output to
the parent, renames, its exit) are then spread over ``Host.child_ms``, and its writes never block. It dies if its parent
is killed, but outlives one that exits.
"""

from __future__ import annotations

import errno
import itertools
import math
import resource
import signal
import time
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final, NoReturn, TypeVar

from cluster.base.machine.process import Handler, Platform, Process
from cluster.simulation.system.descriptors import BROKEN, READ, WRITE, Console, Descriptor, os_error
from cluster.simulation.system.files import SimulatedFiles
from cluster.simulation.system.loop import SimulatedLoop
from cluster.simulation.system.sockets import SimulatedNetwork
from cluster.simulation.system.threads import NEVER_MS, BaseThread, Killed, Thread, swap_machine

if TYPE_CHECKING:
    from cluster.simulation.system.host import Host

SPINS_PER_MS: Final = 200
"""A process that polls so often without waiting has used a millisecond. Otherwise its loop would stop the time."""
_Result = TypeVar("_Result")


class SimulatedProcess(Process):
    owns_interpreter = False
    platform = Platform("Linux simulated x86_64", 64, "simulated", "3.0.0", 16 << 30)

    def __init__(self, host: Host) -> None:
        self.host = host
        self._pid = next(host.pids)
        self.console = Console()
        self.descriptors: dict[int, Descriptor] = {}
        for _ in range(3):
            self.add(self.console)
        self.files, self.loop = SimulatedFiles(self), SimulatedLoop(self)
        fields = {"process": self, "files": self.files, "loop": self.loop, "network": SimulatedNetwork(self)}
        self.parts = fields, host.monotonic_ns, host.unix_ns, host.monotonic_s, self.sleep
        """The fields of ``MACHINE`` and the clocks while this process runs."""
        self.threads: list[BaseThread] = []
        self.running: BaseThread | None = None
        self.is_alive = True
        self.is_stopped = False
        self.exit_code = 0
        """The exit code after the end, or the negated signal."""
        self.pending_signals: set[int] = set()
        """The signals whose handlers have yet to run."""
        self.calls_until_crash: int | None = None
        """The number of further calls with an effect (a write, a send, a sync, a rename) before ``on_crash``."""
        self.on_crash: Callable[[], None] = self.end
        self.on_wait: Callable[[], None] = lambda: None
        """Called whenever a thread has run and waits again."""
        self.on_call: Callable[[bool], None] = lambda _is_fork: None
        """Called before each fork, and each system call on a descriptor."""
        self.on_end: Callable[[], None] = lambda: None
        self.steps: list[tuple[int, Callable[[], object]]] | None = None
        """In a forked child: the effects that follow later, each with a delay of its own."""
        self.freed_objects = 0
        """The count of ``RECLAIMER`` for this process alone."""
        self._handlers: dict[int, Handler] = {}
        self.children: dict[int, SimulatedProcess] = {}
        self._spins, self._power_cuts = 0, host.power_cuts

    # -- the simulator's side ---------------------------------------------------------------------------

    def start(self, program: Callable[[], int]) -> None:
        """Run ``program``, which returns the exit code, until it waits for the first time."""
        Thread(self, lambda: self.exit(program())).resume()

    def run_now(self) -> None:
        """Let the main thread handle at once what has arrived."""
        if self.threads:
            self.threads[0].resume()

    def send_signal(self, number: int) -> None:
        """Send a signal. SIGSTOP and SIGCONT work too."""
        handler = self._handlers.get(number)
        if number in (signal.SIGSTOP, signal.SIGCONT):
            self.is_stopped = number == signal.SIGSTOP
            for thread in self.threads:
                thread.wake()
        elif callable(handler):
            self.pending_signals.add(number)
            self.loop.call_soon(lambda: self._deliver(number, handler))
        elif handler != signal.SIG_IGN:
            self.end(-number)

    def _deliver(self, number: int, handler: Callable[[int, None], object]) -> None:
        self.pending_signals.discard(number)
        handler(number, None)

    def end(self, code: int = -signal.SIGKILL) -> None:
        """End the process at once, and close its descriptors."""
        if not self.is_alive:
            return
        self.is_alive, self.is_stopped, self.exit_code = False, False, code
        for child in self.children.values() if code < 0 else ():
            child.end()
        self.host.scheduler.guarded(self.on_end)
        for fd in list(self.descriptors):
            self._release(self.descriptors.pop(fd))
        for thread in self.threads[::-1]:
            thread.resume()

    # -- the kernel's side ------------------------------------------------------------------------------

    def check_alive(self) -> None:
        if not self.is_alive:
            raise Killed

    def before_effect(self) -> None:
        """Let a planned crash happen, if its call has come."""
        if self.calls_until_crash is not None and self.is_alive:
            self.calls_until_crash -= 1
            if self.calls_until_crash < 0:
                self.on_crash()
        self.check_alive()

    def add(self, descriptor: Descriptor) -> int:
        """Return the lowest free number, which names ``descriptor`` from now on."""
        fd = next(number for number in itertools.count() if number not in self.descriptors)
        self.descriptors[fd] = descriptor
        descriptor.users += 1
        return fd

    def get(self, fd: int) -> Descriptor:
        self.check_alive()
        self.on_call(False)
        if fd not in self.descriptors:
            raise os_error(errno.EBADF)
        return self.descriptors[fd]

    def close(self, fd: int) -> None:
        self.get(fd)
        self._release(self.descriptors.pop(fd))

    @staticmethod
    def _release(descriptor: Descriptor) -> None:
        descriptor.users -= 1
        if not descriptor.users:
            descriptor.close()

    def read(self, source: Descriptor, size: int, timeout_ms: int = NEVER_MS) -> bytes:
        """Read, and wait for input if the descriptor blocks. A child gets a zero byte, and waits later."""
        if self.steps is not None and not source.events() & READ:
            self.steps.append((0, lambda: source.read(size)))
            return b"\0"
        return self.when_ready(source, READ, lambda: source.read(size), timeout_ms)

    def write(self, target: Descriptor, data: bytes, timeout_ms: int = NEVER_MS) -> int:
        """Write to a pipe or a socket, and wait for room if the descriptor blocks."""
        self.before_effect()
        if self.steps is None:
            return self.when_ready(target, WRITE, lambda: target.write(data), timeout_ms)
        half = len(data) // 2
        self.steps += [(0, lambda: target.write(data[:half])), (0, lambda: target.write(data[half:]))]
        return len(data)

    def when_ready(self, descriptor: Descriptor, mask: int, call: Callable[[], _Result], timeout_ms: int) -> _Result:
        self.check_alive()
        if descriptor.is_blocking and not self.wait_for(descriptor, mask, timeout_ms):
            raise TimeoutError("timed out")
        return call()

    def wait_for(self, descriptor: Descriptor, mask: int, timeout_ms: int) -> bool:
        """Block the running thread until one of these events. Return False after the timeout."""
        scheduler = self.host.scheduler
        end_ms = min(scheduler.now_ms + timeout_ms, NEVER_MS)
        while not descriptor.events() & (mask | BROKEN):
            if scheduler.now_ms >= end_ms:
                return False
            assert self.running is not None
            descriptor.watchers[self.running] = self.running.wake
            self.pause(end_ms)
            del descriptor.watchers[self.running]
            self.check_alive()
        return True

    def pause(self, until_ms: int) -> None:
        """Let the running thread wait until that time of the world, or until it is woken."""
        assert self.running is not None
        self._spins = 0
        if self.is_alive:
            self.running.pause(until_ms)

    def spin(self) -> None:
        """Count a poll, and let time pass after many."""
        self._spins += 1
        if self._spins > SPINS_PER_MS:
            self.pause(self.host.scheduler.now_ms + 1)

    def sleep(self, seconds: float) -> None:
        if self.steps is not None:
            self.steps.append((round(seconds * 1000), lambda: None))
            return
        end_ms = self.host.scheduler.now_ms + math.ceil(seconds * 1000)
        while self.host.scheduler.now_ms < end_ms:
            self.pause(end_ms)
            self.check_alive()

    def _take_steps(self, code: int, pace_ms: int) -> None:
        """Run a child's next step, and schedule the one after it."""
        if not self.is_alive:
            return
        if self.host.power_cuts != self._power_cuts:
            self.end()
            return
        if not self.steps:
            self.end(code)
            return
        delay_ms, step = self.steps[0]
        try:
            step()
            del self.steps[0]
        except BlockingIOError:
            delay_ms = 1
        except OSError:
            self.end(1)
        self.host.scheduler.after(pace_ms + delay_ms, lambda: self._take_steps(code, pace_ms))

    # -- the node's side --------------------------------------------------------------------------------

    def program(self) -> str:
        return "/usr/bin/redis-cluster-node"

    def local_time(self, unix_s: int) -> time.struct_time:
        return time.gmtime(unix_s)

    def descriptor_limit(self) -> int:
        return resource.RLIM_INFINITY

    def memory_limit_bytes(self) -> int:
        return 0

    def address_of(self, thing: object) -> int:
        return 0x7F00_0000_0000

    def pid(self) -> int:
        return self._pid

    def random_bytes(self, count: int) -> bytes:
        return self.host.rng.randbytes(count)

    def on_signal(self, number: int, handler: Handler) -> None:
        self._handlers[number] = handler

    def block_signals(self, numbers: Collection[int]) -> None:
        """Do nothing. The real call would block the signals of the simulator's own thread."""

    def unblock_signals(self, numbers: Collection[int]) -> None:
        pass

    def start_thread(self, work: Callable[[], object]) -> None:
        self.check_alive()
        Thread(self, work)

    def hold_reserve(self) -> None:
        """Do nothing, because a simulated machine never refuses memory."""

    def release_reserve(self) -> None:
        pass

    def can_allocate(self) -> bool:
        return True

    def kill_after(self, seconds: int) -> None:
        """Do nothing, because the signal would end the simulator, whose processes have no threads to wait for."""

    def end_at_signal(self, number: int) -> None:
        self._handlers.pop(number, None)

    def die_by_signal(self, number: int) -> NoReturn:
        self.exit(-number)

    def exit(self, code: int) -> NoReturn:
        self.end(code)
        raise Killed

    def abort(self) -> NoReturn:
        self.exit(-signal.SIGABRT)

    def fork(self, run: Callable[[], int], keep: Collection[int], title: str) -> int:
        self.before_effect()
        self.on_call(True)
        child = SimulatedProcess(self.host)
        child.steps, child.files.directory = [], self.files.directory
        for fd in keep:
            child.descriptors[fd] = self.get(fd)
            child.descriptors[fd].users += 1
        self.children[child.pid()] = child
        before = swap_machine(child.parts)
        try:
            code = run()
        finally:
            swap_machine(before)
        pace_ms = self.host.child_ms // (len(child.steps) + 1)
        self.host.scheduler.after(pace_ms, lambda: child._take_steps(code, pace_ms))
        return child.pid()

    def wait(self, pid: int, *, blocks: bool) -> int | None:
        self.check_alive()
        if pid not in self.children:
            raise os_error(errno.ECHILD)
        while blocks and self.children[pid].is_alive:
            self.sleep(0.001)
        return None if self.children[pid].is_alive else self.children.pop(pid).exit_code

    def kill(self, pid: int, number: int) -> None:
        self.before_effect()
        if pid not in self.children:
            raise os_error(errno.ESRCH)
        self.children[pid].send_signal(number)

    def usage(self, who: int) -> resource.struct_rusage:
        return resource.struct_rusage((0.0, 0.0, *[0] * 14))

    def resident_bytes(self) -> tuple[int, int]:
        return 0, 0

    def private_dirty_bytes(self) -> int:
        return 0
